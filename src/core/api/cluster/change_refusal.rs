//! The reasons for which a leader refuses a change of the members. etcd's status codes and the rejoin depend on them.
//!
//! The reasons share two error codes, and the released [`Error`] can't gain a field. So a caller that needs the reason sends
//! [`Request::ChangeMembersWithReason`], and gets [`Outcome::ChangeRefused`] in place of the error. In a frame, that outcome is
//! the usual error with one more field, which older nodes skip.

use crate::monitoring::sentences;
use crate::{Error, ErrorCode, Outcome, ReplyResult, Request};

/// Frames carry these numbers, so they never change. `Display` writes the phrase by which older nodes recognize the reason.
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

    /// Takes an error that has arrived without a reason. It may come from an older node, whose sentence names the reason.
    pub fn from_plain_error(error: Error) -> RefusedChange {
        let reason = sentences::change_refusal(&error.message).filter(|_| ChangeRefusal::refines(error.code));
        RefusedChange { error, reason }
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

    use super::ChangeRefusal::{OnlyVoter, UrlTaken};
    use super::*;
    use crate::protobuf::convert::{reply_from_proto, reply_to_proto, request_to_proto};
    use crate::protobuf::generated::{ClientResponse, client_request};
    use crate::testing::node;
    use crate::{IfNotLeading, MemberChange, Reply};

    const RELEASED_SENTENCE: &str = "node 1 is the only voter, and a cluster needs one";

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

    /// The fields of an error in the released versions.
    #[derive(PartialEq, Message)]
    struct OldResponse {
        #[prost(bool, tag = "1")]
        success: bool,
        #[prost(string, tag = "3")]
        error: String,
        #[prost(uint32, tag = "18")]
        error_code: u32,
    }

    fn old_response(code: ErrorCode) -> OldResponse {
        OldResponse { success: false, error: RELEASED_SENTENCE.into(), error_code: code as u32 }
    }

    #[test]
    fn a_reworded_sentence_keeps_its_reason() {
        for reason in ChangeRefusal::ALL {
            let refused = RefusedChange::new(reason, "other words".into());
            assert_eq!(received(&sent(refused.clone())), refused);
        }
    }

    #[test]
    fn a_phrase_decides_nothing_beside_a_code() {
        assert_eq!(received(&sent(RefusedChange::new(UrlTaken, RELEASED_SENTENCE.into()))).reason, Some(UrlTaken));
        assert_eq!(received(&sent(RefusedChange::other(RELEASED_SENTENCE.into()))).reason, None);
    }

    #[test]
    fn the_sentence_of_an_older_node_names_the_reason() {
        assert_eq!(received(&old_response(ErrorCode::BadArguments)).reason, Some(OnlyVoter));
        assert_eq!(received(&old_response(ErrorCode::PermissionDenied)).reason, None);
    }

    #[test]
    fn an_unknown_code_keeps_the_error_and_names_no_reason() {
        let refused = RefusedChange::other(RELEASED_SENTENCE.into());
        assert_eq!(received(&ClientResponse { change_refusal: Some(999), ..sent(refused.clone()) }), refused);
    }

    #[test]
    fn an_older_node_skips_both_new_fields() {
        let bytes = sent(RefusedChange::new(OnlyVoter, RELEASED_SENTENCE.into())).encode_to_vec();
        assert_eq!(OldResponse::decode(&bytes[..]), Ok(old_response(ErrorCode::BadArguments)));

        #[derive(PartialEq, Message)]
        struct OldChange {
            #[prost(uint32, tag = "2")]
            id: u32,
        }
        let operation = request_to_proto(0, &request(), IfNotLeading::Forward).operation;
        let Some(client_request::Operation::ChangeMembers(change)) = operation else { panic!("{operation:?}") };
        assert!(change.wants_reason);
        assert_eq!(OldChange::decode(&change.encode_to_vec()[..]), Ok(OldChange { id: 1 }));
    }

    #[test]
    fn errors_that_a_follower_handles_stay_errors() {
        for code in [ErrorCode::NoLeader, ErrorCode::PermissionDenied] {
            assert!(RefusedChange { error: Error::new(code, ""), reason: None }.into_result(&request()).is_err());
        }
    }
}
