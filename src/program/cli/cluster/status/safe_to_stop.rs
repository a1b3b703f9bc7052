//! `raftkv status --safe-to-stop`: whether the cluster goes on without a node.

use std::thread;
use std::time::{Duration, Instant};

use raftkv_base::NodeId;
use raftkv_client::{Client, Deadline, Error};
use raftkv_health::stop_safety::{StopSafety, assess};
use serde_json::json;

use super::{CATCH_UP, LOOK_AGAIN};
use crate::arguments::client::ServerArgs;
use crate::output::{complain, emit, emit_json};
use crate::{Exit, output};

const CONNECT_AGAIN: Duration = Duration::from_secs(1);
/// A wait ends only if it has been useless for this long. The leader remembers for 5 s that a member has waited, also if that member has
/// restarted since. And a growing cluster has two voters for a moment.
const NEVER_SAFE_MIN: Duration = Duration::from_secs(10);
/// Each waiting member asks again within this time.
const OTHERS_ASK_WITHIN: Duration = Duration::from_secs(3);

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
        let safety = ask(&mut server.client(), id, wait);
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
                    complain(&format!("waiting: {why}"));
                }
                thread::sleep(CONNECT_AGAIN);
            }
            Ok(
                StopSafety::Unsafe(why)
                | StopSafety::NotYet(why)
                | StopSafety::NoMember(why)
                | StopSafety::NeverSafe(why),
            ) => break (false, why),
            Err(error) if output::is_from_older_node(&error) => {
                let said = "the leader runs an older version of raftkv, which can't tell; raftkv status shows whether all nodes \
                            are up and have applied the same entries";
                return output::fail(&error, said, json);
            }
            Err(error) => return output::fail(&error, &output::sentence(&error), json),
        }
    };
    let said = match (json, is_safe) {
        (true, _) => emit_json(&json!({ "id": id.get(), "safe_to_stop": is_safe, "reason": why })),
        (false, true) => emit(format!("{why}\n").as_bytes()),
        (false, false) => {
            complain(&why);
            Exit::Done
        }
    };
    said.max(if is_safe { Exit::Done } else { Exit::Refused })
}

/// Asks the leader, and repeats the question for as long as `wait` and the client's timeout allow.
fn ask(client: &mut Client, id: NodeId, wait: Wait) -> Result<StopSafety, Error> {
    let timeout = client.settings().timeout;
    let waits = wait == Wait::UntilTimeout;
    let until = Instant::now() + if waits { timeout } else { CATCH_UP.min(timeout / 2) };
    let mut goal = None;
    loop {
        let list = if wait == Wait::WhileNeeded { client.members_before_stop(id)? } else { client.members()? };
        let safety = assess(&list, id, *goal.get_or_insert(list.commit));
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
