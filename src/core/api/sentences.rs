//! Reads facts from sentences. No other code may search a sentence.
//!
//! Some released fields hold only a sentence: the message of an error, the problems in a status, and the reason why a link or a
//! connection is down. Older nodes send nothing else. So each phrase here is frozen, and its writer takes it from this module.

use std::fmt;

use crate::{ChangeRefusal, PeerStatus};

/// The beginning of a problem about the refusals at a [`CapacityLimit`](crate::CapacityLimit). The name of the limit follows.
pub const REFUSALS_AT: &str = "it has refused clients at its limit on";
pub const USER_RATE: &str = "the rate of a user";
/// The beginning of [`PeerStatus::down_because`], if the peer has refused the link.
pub const PEER_REFUSES: &str = "it refuses";
/// The beginning of every message about two processes with one id.
pub const TWO_PROCESSES: &str = "two processes run as node ";

/// The limit at which a node has refused clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalCause {
    UserRate,
    Load,
}

/// `None`: this problem of a status reports no refusals.
pub fn refusal_cause(problem: &str) -> Option<RefusalCause> {
    let limit = problem.strip_prefix(REFUSALS_AT)?.trim_start();
    Some(if limit.starts_with(USER_RATE) { RefusalCause::UserRate } else { RefusalCause::Load })
}

pub fn has_refused_link(peer: &PeerStatus) -> bool {
    peer.down_because.starts_with(PEER_REFUSES)
}

/// If a peer has refused a link because two processes have one id: the description of both, without the advice for the operator.
/// The peer's flag `is_duplicate_id` decides. Only an older peer omits the flag.
pub fn two_processes(refusal: &str, is_duplicate_id: Option<bool>) -> Option<&str> {
    let is_duplicate_id = is_duplicate_id.unwrap_or_else(|| refusal.starts_with(TWO_PROCESSES));
    is_duplicate_id.then(|| refusal.split(". ").next().unwrap_or(refusal))
}

/// Whether a client's connection has failed because a certificate or its authority has expired, on either side.
pub fn names_expired_certificate(failure: &str) -> bool {
    failure.contains("certificate") && failure.contains("has expired")
}

/// Older nodes send and read no code for a [`ChangeRefusal`]. So the leader's sentence must still contain the reason's phrase.
pub(crate) const CHANGE_PHRASES: [(ChangeRefusal, &str); 11] = [
    (ChangeRefusal::Changing, "another change of the members is not complete yet"),
    (ChangeRefusal::LeaderNotReady, "the leader can't change the members yet"),
    (ChangeRefusal::UnknownMember, "is no member; the members are"),
    (ChangeRefusal::IdTaken, "is the id of a present or former member"),
    (ChangeRefusal::UrlTaken, "already has the address of the peer URL"),
    (ChangeRefusal::TooManyLearners, "learners, which is the limit"),
    (ChangeRefusal::Unstarted, "its votes could not count"),
    (ChangeRefusal::Lagging, "does not keep up with the log yet"),
    (ChangeRefusal::OnlyVoter, "is the only voter"),
    (ChangeRefusal::VotersMissing, "can't be reached, or only with another data directory"),
    (ChangeRefusal::OtherDirectory, "by another data directory than"),
];

pub(crate) fn change_refusal(message: &str) -> Option<ChangeRefusal> {
    CHANGE_PHRASES.into_iter().find(|(_, phrase)| message.contains(phrase)).map(|(reason, _)| reason)
}

impl fmt::Display for ChangeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = CHANGE_PHRASES.into_iter().find(|(refusal, _)| refusal == self);
        f.write_str(row.expect("each refusal has a phrase").1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_phrase_about_two_processes_decides_only_without_the_flag() {
        let released = "two processes run as node 2. Stop one";
        assert_eq!(two_processes(released, None), Some("two processes run as node 2"));
        assert_eq!(two_processes(released, Some(false)), None);
        assert_eq!(two_processes("other words. Stop one", Some(true)), Some("other words"));
    }

    #[test]
    fn the_refusals_of_released_versions_are_recognized() {
        let rate = "it has refused clients at its limit on the rate of a user, 6 times since its start: raftkv user list shows the rates";
        let load = "it has refused clients at its limit on open files, 1 time since its start: raise it (ulimit -n)";
        let causes = [rate, load, "its disk is full"].map(refusal_cause);
        assert_eq!(causes, [Some(RefusalCause::UserRate), Some(RefusalCause::Load), None]);
    }
}
