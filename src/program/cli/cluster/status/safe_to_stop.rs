//! `raftkv status --safe-to-stop`: whether the cluster goes on without a node.

use std::thread;
use std::time::{Duration, Instant};

use raftkv_api::{MemberList, MemberRole, Status, StoredData};
use raftkv_base::NodeId;
use raftkv_client::{ClientSettings, Deadline, Error};
use raftkv_health::stop_safety::{StopSafety, add_own_problem, assess};
use serde_json::json;

use super::{CATCH_UP, LOOK_AGAIN};
use crate::arguments::client::ServerArgs;
use crate::output::{emit, emit_json, print_error};
use crate::{Exit, output};

const CONNECT_AGAIN: Duration = Duration::from_secs(1);
/// A wait ends only if it has been useless for this long. The leader remembers for 5 s that a member has waited, also if that member has
/// restarted since. And a growing cluster has two voters for a moment.
const NEVER_SAFE_MIN: Duration = Duration::from_secs(10);
/// Each waiting member asks again within this time.
const OTHERS_ASK_WITHIN: Duration = Duration::from_secs(3);
/// The command may reach only the leader. For a member that does not answer within this time, the leader's list alone counts.
const STATUS_TIMEOUT: Duration = Duration::from_secs(1);

/// How long the command waits while the cluster needs the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wait {
    No,
    UntilTimeout,
    /// Without a limit. The command's timeout holds for each question to the leader.
    WhileNeeded,
}

pub fn run(server: &ServerArgs, id: NodeId, wait: Wait) -> Exit {
    let json = server.answers.json;
    let mut has_explained = false;
    let mut never_safe_since = None;
    let (is_safe, why) = loop {
        // Each round connects anew. An open connection would hide that the nodes' names are gone with their Service.
        let safety = ask(server, id, wait);
        let is_never_safe = matches!(safety, Ok(StopSafety::NeverSafe(_)));
        never_safe_since = is_never_safe.then(|| never_safe_since.unwrap_or_else(Instant::now));
        match safety {
            Ok(StopSafety::Safe(why)) => break (true, why),
            Ok(StopSafety::NeverSafe(why))
                if never_safe_since.is_some_and(|since| since.elapsed() >= NEVER_SAFE_MIN) =>
            {
                // The stop of this node may end the quorum. The other waiting members must reach the same verdict before that.
                thread::sleep(OTHERS_ASK_WITHIN);
                break (false, why);
            }
            Ok(StopSafety::Unsafe(why) | StopSafety::NotYet(why) | StopSafety::NeverSafe(why))
                if wait == Wait::WhileNeeded =>
            {
                if !std::mem::replace(&mut has_explained, true) {
                    print_error(&format!("waiting: {why}"));
                }
                thread::sleep(CONNECT_AGAIN);
            }
            Ok(
                StopSafety::Unsafe(why)
                | StopSafety::NotYet(why)
                | StopSafety::NoMember(why)
                | StopSafety::NeverSafe(why),
            ) => break (false, why),
            Err(error) => return output::fail(&error, &output::sentence(&error), json),
        }
    };
    let said = match (json, is_safe) {
        (true, _) => emit_json(&json!({ "id": id.get(), "safe_to_stop": is_safe, "reason": why })),
        (false, true) => emit(format!("{why}\n").as_bytes()),
        (false, false) => {
            print_error(&why);
            Exit::Done
        }
    };
    said.max(if is_safe { Exit::Done } else { Exit::Refused })
}

/// Asks the leader, and repeats the question for as long as `wait` and the client's timeout allow.
fn ask(server: &ServerArgs, id: NodeId, wait: Wait) -> Result<StopSafety, Error> {
    let mut client = server.client();
    let timeout = client.settings().timeout;
    let waits = wait == Wait::UntilTimeout;
    let until = Instant::now() + if waits { timeout } else { CATCH_UP.min(timeout / 2) };
    let mut goal = None;
    loop {
        let mut list = if wait == Wait::WhileNeeded { client.members_before_stop(id)? } else { client.members()? };
        let goal = *goal.get_or_insert(list.commit);
        let mut statuses = Vec::new();
        if matches!(assess(&list, &[], id, goal), StopSafety::Safe(_)) {
            for (status, stored) in ask_other_voters(server, &list, id) {
                add_own_problem(&mut list, &status, stored.as_ref());
                statuses.push(status);
            }
        }
        let safety = assess(&list, &statuses, id, goal);
        let asks_again = match safety {
            StopSafety::Safe(_) => false,
            StopSafety::NotYet(_) => true,
            StopSafety::Unsafe(_) | StopSafety::NoMember(_) | StopSafety::NeverSafe(_) => waits,
        };
        if !asks_again || Instant::now() >= until {
            return Ok(safety);
        }
        Deadline::until(until).pause(LOOK_AGAIN);
    }
}

/// The statuses and the storage reports of the voters on which a stop of node `id` would rely.
fn ask_other_voters(server: &ServerArgs, list: &MemberList, id: NodeId) -> Vec<(Status, Option<StoredData>)> {
    let settings = server.answers.settings();
    let client = server.list.client(ClientSettings { timeout: STATUS_TIMEOUT.min(settings.timeout / 2), ..settings });
    let voters = list.members.iter().filter(|member| member.role == MemberRole::Voter);
    let others = voters.filter(|voter| voter.id != id && voter.problem.is_empty());
    let ask_voter = |address: &str| Some((client.status(address).ok()?, client.storage(address).ok()));
    thread::scope(|scope| {
        let threads = Vec::from_iter(others.map(|voter| scope.spawn(|| ask_voter(&voter.address))));
        threads.into_iter().filter_map(|thread| thread.join().expect("asking for a status does not panic")).collect()
    })
}

#[cfg(test)]
mod tests {
    use raftkv_api::{MemberStatus, PeerStatus};
    use raftkv_base::{LogIndex, Role};
    use raftkv_health::{Problem, StalledStage};

    use super::*;
    use crate::cluster::status::tests::{id, node, status};

    fn voters(count: u32) -> MemberList {
        let mut list = MemberList::default();
        list.members =
            (1..=count).map(|number| MemberStatus::new(id(number), "h:1".into(), MemberRole::Voter)).collect();
        list
    }

    /// The verdict on node 1. Only the first node of each pair in `down` reports that link.
    fn with_links(list: &MemberList, answering: &[u32], down: &[(u32, u32)]) -> StopSafety {
        let status_of = |&from: &u32| {
            let link = |to| {
                let down_because = if down.contains(&(from, to)) { "refused".into() } else { String::new() };
                PeerStatus { id: id(to), address: "h:1".into(), down_because, matched: None, counted: true }
            };
            let peers = list.members.iter().map(|member| member.id.get()).filter(|to| *to != from);
            Status { peers: peers.map(link).collect(), ..status(from) }
        };
        assess(list, &Vec::from_iter(answering.iter().map(status_of)), id(1), LogIndex::ZERO)
    }

    #[test]
    fn a_remaining_voter_must_reach_a_quorum_in_both_directions() {
        let is_safe = |list: &MemberList, down: &[(u32, u32)]| {
            matches!(with_links(list, &[2, 3, 4, 5], down), StopSafety::Safe(_))
        };
        assert!(is_safe(&voters(3), &[(2, 1), (3, 1)]));
        assert!(!is_safe(&voters(3), &[(2, 3)]) && !is_safe(&voters(3), &[(3, 2)]));
        assert!(!is_safe(&voters(5), &[(2, 4), (5, 2), (3, 4), (5, 3)]), "two pairs remain");
        let star_around_2 = [(3, 4), (3, 5), (4, 5)];
        let mut list = voters(5);
        assert!(is_safe(&list, &star_around_2));
        list.members[1].problem = "its disk is full".into();
        assert!(!is_safe(&list, &star_around_2));
        let mut list = voters(5);
        list.members[1].role = MemberRole::Learner;
        assert!(!is_safe(&list, &star_around_2));
    }

    #[test]
    fn unknown_links_allow_a_stop_and_are_named_if_the_quorum_needs_them() {
        let verdict = with_links(&voters(3), &[2], &[]);
        assert!(
            matches!(&verdict, StopSafety::Safe(why) if why.contains("links of node 3 are unknown")),
            "{verdict:?}"
        );
        let verdict = with_links(&voters(5), &[2, 3, 4], &[]);
        assert!(matches!(&verdict, StopSafety::Safe(why) if why.ends_with("go on with all data")), "{verdict:?}");
        assert!(matches!(with_links(&voters(3), &[2], &[(2, 3)]), StopSafety::NotYet(_)));
    }

    #[test]
    fn a_stall_that_only_the_member_itself_reports_forbids_the_stop_of_another_voter() {
        let stalls = StalledStage::ALL.map(|stage| (Problem::Stalled(stage), false));
        for (problem, is_safe) in stalls.into_iter().chain([(Problem::MemberStalled(id(3)), true)]) {
            let mut list = voters(3);
            let mut status = node(2, Role::Follower, 4).status.unwrap();
            status.problems.push(problem.to_string());
            add_own_problem(&mut list, &status, None);
            assert_eq!(matches!(assess(&list, &[], id(3), LogIndex::ZERO), StopSafety::Safe(_)), is_safe, "{problem}");
        }
    }
}
