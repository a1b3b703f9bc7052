//! The wait until a new node votes, for `raftkv member add` and `replace`. It changes nothing: the cluster takes the node in
//! even if nobody waits.

use std::time::{Duration, Instant};

use raftkv_api::{MemberList, MemberRole, MemberStatus};
use raftkv_base::{LogIndex, NodeId, counted};
use raftkv_client::{Client, Deadline, Error};

use super::sentence;
use crate::Exit;
use crate::output::progress::Progress;

/// Pause between two requests about a new node.
const LOOK_AGAIN: Duration = Duration::from_millis(200);
/// The wait for a new node ends when the cluster has not answered for this long.
const WITHOUT_ANSWER_MAX: Duration = Duration::from_secs(30);

/// The wait has ended before the new node votes.
pub struct Ended {
    pub exit: Exit,
    pub why: String,
}

/// Waits until `new` votes and `old` is no member any more. Without `until`, it waits as long as the cluster answers.
pub fn await_vote(client: &mut Client, new: NodeId, old: Option<NodeId>, until: Option<Instant>) -> Result<(), Ended> {
    let mut progress = Progress::new("member");
    let mut answered_at = Instant::now();
    let by_itself = "it goes on by itself, and raftkv member list shows when it votes";
    loop {
        let is_late = until.is_some_and(|until| Instant::now() >= until);
        match client.members() {
            Ok(list) => {
                answered_at = Instant::now();
                let member = joining(&list, new)?;
                let has_old_left = !list.members.iter().any(|member| Some(member.id) == old);
                if member.role == MemberRole::Voter && has_old_left && !list.is_changing {
                    return Ok(());
                }
                if is_late {
                    let why = format!("{} does not vote yet; {by_itself}", state(client, member, list.commit));
                    return Err(Ended { exit: Exit::Unreachable, why });
                }
                progress.say(|| state(client, member, list.commit));
            }
            Err(Error::Interrupted) => {
                let why = format!("interrupted: only the wait for node {new} has ended; {by_itself}");
                return Err(Ended { exit: Exit::Unreachable, why });
            }
            Err(error) if is_late || answered_at.elapsed() >= WITHOUT_ANSWER_MAX => {
                let why = format!("the wait for node {new} has ended; {by_itself}: {}", sentence(&error));
                return Err(Ended { exit: Exit::from(&error), why });
            }
            Err(error) => progress.say(|| sentence(&error)),
        }
        let end = Instant::now() + LOOK_AGAIN;
        Deadline { until: end, interrupt: client.settings().interrupt.as_deref() }.pause(LOOK_AGAIN);
    }
}

/// The new node, unless no wait will make it a voter.
fn joining(list: &MemberList, new: NodeId) -> Result<&MemberStatus, Ended> {
    let why = match list.members.iter().find(|member| member.id == new) {
        Some(member) if member.role != MemberRole::Learner => return Ok(member),
        Some(_) => format!("node {new} stays a learner; to let it vote, run raftkv member promote {new}"),
        None => format!("node {new} is no member any more, because another command has removed it"),
    };
    Err(Ended { exit: Exit::Refused, why })
}

/// The reason why the new node still waits.
fn state(client: &Client, member: &MemberStatus, commit: LogIndex) -> String {
    let MemberStatus { id, address, problem, matched, .. } = member;
    let behind = counted(commit.0.saturating_sub(matched.0), "entry", "entries");
    let what = match client.status(address) {
        Err(_) if !problem.is_empty() => format!("{problem}; start it with an empty directory if it does not run"),
        _ if !problem.is_empty() => problem.clone(),
        Ok(status) if !status.problems.is_empty() => format!("{}; {behind} behind", status.problems.join("; ")),
        _ => format!("{behind} behind"),
    };
    format!("node {id} at {address} ({what})")
}
