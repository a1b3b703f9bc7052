//! Defines the sentences that code must recognize, and reads facts from them.
//!
//! No other code may search a sentence, and new code passes a value instead.
//!
//! | sentence | why no value is at hand |
//! |---|---|
//! | a problem in a status | a node whose disk hangs sends no code |
//! | why a link or a client's connection is down | the released structs have only the sentence, and can't gain a field |
//! | a script's answer | the leader sends it in Redis's protocol |
//! | a line of the command line | its first word is a label, which the user sees too |
//! | an error of a library, or of a backup key's provider | the error has only its text |
//!
//! Nodes and clients of 0.3.5 search the sentences of current nodes too, so the phrases in a node's answers are frozen.

use std::fmt;

use crate::monitoring::health::StalledStage;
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

/// Keep these sentences as they are. A node whose disk hangs may send no codes, and [`stalled_stage`] then compares the sentence.
pub fn stall(stage: StalledStage) -> &'static str {
    match stage {
        StalledStage::Persist => {
            "its disk is stalled, and has completed no write of the log for several seconds: check the disk"
        }
        StalledStage::Commit => {
            "its log is stalled, and no pending entry has been committed for several seconds: check the disks of all nodes, and \
             the network"
        }
        StalledStage::Apply => {
            "its log is stalled, and it has applied no committed entry for several seconds: check whether its disk can be read"
        }
    }
}

pub fn stalled_stage(problem: &str) -> Option<StalledStage> {
    StalledStage::ALL.into_iter().find(|stage| stall(*stage) == problem)
}

pub fn has_refused_link(peer: &PeerStatus) -> bool {
    peer.down_because.starts_with(PEER_REFUSES)
}

/// Takes a peer's refusal of a link because two processes have one id. Returns the description of both, without the advice for the
/// operator.
pub fn two_processes(refusal: &str) -> &str {
    refusal.split(". ").next().unwrap_or(refusal)
}

/// Whether a client's connection has failed because a certificate or its authority has expired, on either side.
pub fn names_expired_certificate(failure: &str) -> bool {
    failure.contains("certificate") && failure.contains("has expired")
}

/// Whether a client's connection has failed in TLS. `raftkv_tls` writes this label.
pub fn names_tls_failure(failure: &str) -> bool {
    failure.contains("TLS: ")
}

/// Whether a script has failed to compile. The words are those of Redis.
pub fn is_compile_error(answer: &[u8]) -> bool {
    answer.starts_with(b"-ERR Error compiling")
}

pub fn is_warning(line: &str) -> bool {
    line.starts_with("warning: ")
}

/// Whether a tip of the command line consists only of a command to use.
pub fn is_command_tip(tip: &str) -> bool {
    tip.starts_with("use: ")
}

/// Whether the error of a backup names the file that it concerns. The error of a key's provider may name no file.
pub fn names_file(error: &str, file: &str) -> bool {
    error.starts_with(file)
}

/// The text of an `io::Error` before its error number. `None`: the error does not come from the operating system.
pub fn before_os_error_number(error: &str) -> Option<&str> {
    error.split_once(" (os error").map(|(sentence, _)| sentence)
}

/// The text of a JSON parser's error without its position.
pub fn without_json_position(error: &str) -> &str {
    error.split(" at line ").next().unwrap_or(error)
}

/// Whether the TOML parser has refused a value that fits none of its types.
pub fn is_toml_type_error(error: &str) -> bool {
    error.starts_with("invalid type")
}

/// A node of 0.3.5 searches an error without a code for these phrases.
fn phrase(reason: ChangeRefusal) -> &'static str {
    match reason {
        ChangeRefusal::Changing => "another change of the members is not complete yet",
        ChangeRefusal::LeaderNotReady => "the leader can't change the members yet",
        ChangeRefusal::UnknownMember => "is no member; the members are",
        ChangeRefusal::IdTaken => "is the id of a present or former member",
        ChangeRefusal::UrlTaken => "already has the address of the peer URL",
        ChangeRefusal::TooManyLearners => "learners, which is the limit",
        ChangeRefusal::Unstarted => "its votes could not count",
        ChangeRefusal::Lagging => "does not keep up with the log yet",
        ChangeRefusal::OnlyVoter => "is the only voter",
        ChangeRefusal::VotersMissing => "can't be reached, or only with another data directory",
        ChangeRefusal::OtherDirectory => "by another data directory than",
    }
}

impl fmt::Display for ChangeRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(phrase(*self))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusals_of_released_versions_are_recognized() {
        let rate = "it has refused clients at its limit on the rate of a user, 6 times since its start: raftkv user list shows the rates";
        let load = "it has refused clients at its limit on open files, 1 time since its start: raise it (ulimit -n)";
        let causes = [rate, load, "its disk is full"].map(refusal_cause);
        assert_eq!(causes, [Some(RefusalCause::UserRate), Some(RefusalCause::Load), None]);
    }
}
