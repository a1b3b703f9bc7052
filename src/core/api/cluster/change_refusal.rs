//! The reasons for which a leader refuses a change of the members. etcd's status codes and the rejoin depend on them.
//!
//! The reasons share two error codes, and the released [`Error`] can't gain a field. So a caller that needs the reason sends
//! [`Request::ChangeMembersWithReason`], and gets [`Outcome::ChangeRefused`] in place of the error. In a frame, that outcome is
//! the usual error with one more field.

use crate::{Error, ErrorCode, Outcome, ReplyResult, Request};

/// Frames carry these numbers, so they never change. `Display` writes the reason's phrase for a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeRefusal {
    Changing = 1,
    LeaderNotReady = 2,
    UnknownMember = 3,
    IdTaken = 4,
    UrlTaken = 5,
    TooManyLearners = 6,
    Unstarted = 7,
    Lagging = 8,
    OnlyVoter = 9,
    VotersMissing = 10,
    OtherDirectory = 11,
}

impl ChangeRefusal {
    pub(crate) const ALL: [ChangeRefusal; 11] = [
        Self::Changing,
        Self::LeaderNotReady,
        Self::UnknownMember,
        Self::IdTaken,
        Self::UrlTaken,
        Self::TooManyLearners,
        Self::Unstarted,
        Self::Lagging,
        Self::OnlyVoter,
        Self::VotersMissing,
        Self::OtherDirectory,
    ];

    pub(crate) fn from_number(number: u32) -> Option<ChangeRefusal> {
        ChangeRefusal::ALL.into_iter().find(|reason| *reason as u32 == number)
    }

    /// Whether an error with this code has a reason. The other codes explain themselves.
    pub(crate) fn refines(code: ErrorCode) -> bool {
        matches!(code, ErrorCode::BadArguments | ErrorCode::Busy)
    }
}

/// The error of a change of the members, with its reason.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedChange {
    pub error: Error,
    /// `None`: the reason has no code, or this version does not know the code.
    pub reason: Option<ChangeRefusal>,
}

impl RefusedChange {
    /// A refusal with the error `bad_arguments`.
    pub fn new(reason: ChangeRefusal, message: String) -> RefusedChange {
        RefusedChange { reason: Some(reason), ..RefusedChange::other(message) }
    }

    /// A refusal with the error `bad_arguments`, for a reason that no caller needs to recognize.
    pub fn other(message: String) -> RefusedChange {
        RefusedChange { error: Error::new(ErrorCode::BadArguments, message), reason: None }
    }

    /// Takes an error that has arrived without a reason.
    pub fn from_plain_error(error: Error) -> RefusedChange {
        RefusedChange { error, reason: None }
    }

    /// The result in the form that `request` asks for.
    pub fn into_result(self, request: &Request) -> ReplyResult {
        if matches!(request, Request::ChangeMembersWithReason { .. }) && ChangeRefusal::refines(self.error.code) {
            Ok(Outcome::ChangeRefused(Box::new(self)))
        } else {
            Err(self.error)
        }
    }
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use super::*;
    use crate::protobuf::convert::{reply_from_proto, reply_to_proto};
    use crate::protobuf::generated::ClientResponse;
    use crate::testing::node;
    use crate::{MemberChange, Reply};

    fn request() -> Request {
        Request::ChangeMembersWithReason { change: MemberChange::Remove { id: node(1) }, force: false }
    }

    fn sent(refused: RefusedChange) -> ClientResponse {
        reply_to_proto(0, &Reply { result: refused.into_result(&request()), leader: None }).unwrap()
    }

    fn received(response: &impl Message) -> RefusedChange {
        match reply_from_proto(ClientResponse::decode(&response.encode_to_vec()[..]).unwrap()).unwrap().1.result {
            Ok(Outcome::ChangeRefused(refused)) => *refused,
            answer => RefusedChange::from_plain_error(answer.unwrap_err()),
        }
    }

    #[test]
    fn a_reworded_sentence_keeps_its_reason() {
        for reason in ChangeRefusal::ALL {
            let refused = RefusedChange::new(reason, "other words".into());
            assert_eq!(received(&sent(refused.clone())), refused);
        }
    }

    #[test]
    fn an_unknown_code_keeps_the_error_and_names_no_reason() {
        let refused = RefusedChange::other("a new reason".into());
        assert_eq!(received(&ClientResponse { change_refusal: Some(999), ..sent(refused.clone()) }), refused);
    }

    #[test]
    fn errors_that_a_follower_handles_stay_errors() {
        for code in [ErrorCode::NoLeader, ErrorCode::PermissionDenied] {
            assert!(RefusedChange { error: Error::new(code, ""), reason: None }.into_result(&request()).is_err());
        }
    }
}
