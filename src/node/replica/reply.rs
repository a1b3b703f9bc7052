//! Step 8: builds the replies.
//!
//! Every accepted request gets exactly one reply. Pure; runs on the consensus thread.

use raftkv_api::views::WrittenView;
use raftkv_api::{Error, ErrorCode, Leader, Outcome, Reply};
use raftkv_base::{NodeId, Revision, SessionId, Space, SpaceShortage};
use raftkv_interthread::reads::{routine_error, transaction_error};
use raftkv_kv::{CommandResult, SessionRefusal};

use crate::reads::ConfirmedBy;
use crate::writes::range_deletes;

pub const LOG_NOT_APPLIED: &str = "the new leader has not applied its log yet";

/// Joins the results of a list's writes into one reply.
///
/// The leader splits a list into several commands only while the cluster has no users and no quotas. But the first user
/// or quota may be applied just before the list's entry, and may refuse only some of its writes.
pub fn for_list(results: impl Iterator<Item = CommandResult>) -> Result<Outcome, Error> {
    let mut revision = Revision::ZERO;
    let mut written = Vec::with_capacity(results.size_hint().0);
    let mut refusal = None;
    for result in results {
        if let CommandResult::Written { revision: last, written: one } = result {
            revision = last;
            written.extend(one);
        } else {
            refusal = for_command(result).err();
        }
    }
    match refusal {
        None => Ok(Outcome::Writes { revision, written }),
        Some(refusal) if written.is_empty() => Err(refusal),
        Some(Error { message, .. }) => {
            Err(Error::new(ErrorCode::OutcomeUnknown, format!("only some writes of the list were applied: {message}")))
        }
    }
}

#[inline]
pub fn for_command(result: CommandResult) -> Result<Outcome, Error> {
    match result {
        CommandResult::Written { revision, written } => Ok(match written.first().map(|written| written.view()) {
            Some(WrittenView::Deleted { existed }) => Outcome::Deleted { revision, existed },
            Some(WrittenView::Put) | None => Outcome::Put { revision },
        }),
        CommandResult::List { revision, written } => Ok(Outcome::Writes { revision, written }),
        CommandResult::Transaction(result) => Ok(Outcome::Transaction(result)),
        CommandResult::Session { revision, id } => Ok(Outcome::Session { revision, id }),
        CommandResult::Lease { revision, result } => Ok(Outcome::Lease { revision, result }),
        CommandResult::Routine(result) => result.map(Outcome::Routine).map_err(|error| routine_error(*error)),
        CommandResult::Refused(refusal) => Err(range_deletes::with_advice(transaction_error(&refusal))),
        CommandResult::Denied(denial) => Err(*denial),
        CommandResult::SessionRefusal { session, number, why } => Err(for_session_refusal(session, number, why)),
    }
}

fn for_session_refusal(session: SessionId, number: u64, why: SessionRefusal) -> Error {
    const UNCERTAIN: &str = "nothing was done now, but an earlier copy of the write may have been applied";
    let (code, message) = match why {
        SessionRefusal::UnknownSession => (
            ErrorCode::SessionExpired,
            format!("session {session} is unknown or has expired; {UNCERTAIN}; open a new session"),
        ),
        SessionRefusal::Forgotten => (
            ErrorCode::SessionExpired,
            format!(
                "session {session} keeps no result for number {number} any more; {UNCERTAIN}; new writes need higher numbers"
            ),
        ),
        SessionRefusal::NumberTaken => (
            ErrorCode::BadArguments,
            format!("session {session} has used number {number} for another write; nothing was done; use a new number"),
        ),
    };
    Error::new(code, message)
}

/// A write reached its time limit.
pub fn write_expired(leader: Option<Leader>) -> Reply {
    #[cfg(feature = "mutants")]
    if let Some(reply) = crate::mutants::expired_write_as_timeout(&leader) {
        return reply;
    }
    let message = "the write was not confirmed in time and may still take effect, even after a later read; see raftkv manual \
                   clients#safe-retries";
    Reply::refused(ErrorCode::OutcomeUnknown, message, leader)
}

/// Another leader's entry has replaced the write for good, or the write was never proposed.
pub fn write_replaced(id: NodeId, leader: Option<Leader>) -> Reply {
    let message = format!("node {id} lost its leadership and the write was certainly not applied; send it again");
    Reply::refused(ErrorCode::NoLeader, message, leader)
}

/// This node took the request as the leader, and had done nothing when another node took over.
pub fn request_returned(id: NodeId, leader: Option<Leader>) -> Reply {
    let message = format!("node {id} lost its leadership before it did anything; send the request again");
    Reply::refused(ErrorCode::NoLeader, message, leader)
}

/// A request was to be repeated, but a later request of its connection has its reply already.
pub fn overtaken(leader: Option<Leader>) -> Reply {
    let message =
        "the leader has changed, and a later request of this connection went first; nothing was done; try again";
    Reply::refused(ErrorCode::NoLeader, message.to_string(), leader)
}

/// A read reached its time limit. `why` is the cause, if this node knows it.
pub fn read_expired(why: Option<&str>, leader: Option<Leader>) -> Reply {
    let message = match why {
        Some(why) => format!("the read was not answered in time, because {why}, and send it again"),
        None => "no majority confirmed the read in time; try again".to_string(),
    };
    Reply::refused(ErrorCode::Timeout, message, leader)
}

/// The disks are too full for the first entry of the leader's term, and reads must wait for this entry.
pub fn read_without_space(why: &str, leader: Option<Leader>) -> Reply {
    Reply::refused(ErrorCode::NoSpace, format!("{why}, and send it again"), leader)
}

pub fn not_leader(leader: Leader) -> Reply {
    let Leader { id, address } = &leader;
    let message = format!("the node that was asked does not lead, node {id} at {address} does; ask there");
    Reply::refused(ErrorCode::NotLeader, message, Some(leader))
}

pub fn scripts_off(id: NodeId, leader: Option<Leader>) -> Reply {
    let message = format!("node {id} runs no scripts: it has --scripts off, or was built without the feature scripts");
    Reply::refused(ErrorCode::BadArguments, message, leader)
}

/// Another node forwarded the request for a term in which this node does not lead.
pub fn forwarded_too_late(leader: Option<Leader>) -> Reply {
    let message = "the request was forwarded to a node that no longer leads; nothing was done; try again";
    Reply::refused(ErrorCode::NoLeader, message, leader)
}

/// The read was not confirmed.
pub fn read_failed(id: NodeId, confirmed_by: ConfirmedBy, leader: Option<Leader>) -> Reply {
    let message = match confirmed_by {
        ConfirmedBy::Majority => format!("node {id} lost its leadership before the read; try again"),
        ConfirmedBy::Leader => format!("no leader confirmed the read for node {id}; try again"),
    };
    Reply::refused(ErrorCode::NoLeader, message, leader)
}

/// An interleaved read has lost its place, and later writes of its connection may take effect. A node would repeat the read after
/// `no_leader`, and could then show these writes.
pub fn interleaved_read_failed(why: &str, leader: Option<Leader>) -> Reply {
    let message = format!("a read between pipelined writes has failed, because {why}; try again");
    Reply::refused(ErrorCode::Busy, message, leader)
}

/// The state of this node is wrong, so it must not answer reads.
pub fn read_of_wrong_state(id: NodeId, leader: Option<Leader>) -> Reply {
    let message = format!("the state of node {id} differs from the majority's; ask another node");
    Reply::refused(ErrorCode::NoLeader, message, leader)
}

/// The leader to which this node had forwarded the request can't answer any more, or did not in time.
pub fn forward_failed(is_write: bool, why: &str, leader: Option<Leader>) -> Reply {
    if is_write {
        let message = format!("the write was forwarded to the leader, and {why}; it may have been applied");
        Reply::refused(ErrorCode::OutcomeUnknown, message, leader)
    } else {
        Reply::refused(
            ErrorCode::NoLeader,
            format!("the read was forwarded to the leader, and {why}; try again"),
            leader,
        )
    }
}

pub fn shutting_down(id: NodeId, leader: Option<Leader>) -> Reply {
    Reply::refused(ErrorCode::ShuttingDown, format!("node {id} is stopping; ask another one"), leader)
}

/// This node knows no leader.
pub fn no_leader(id: NodeId, why: &str) -> Reply {
    Reply::refused(ErrorCode::NoLeader, format!("no leader is known to node {id}: {why}"), None)
}

/// This node knows the leader, and has had no connection to it for a while.
pub fn leader_unreachable(id: NodeId, leader: Leader) -> Reply {
    let message =
        format!("node {id} has no connection to node {}, which leads; nothing was done; ask there", leader.id);
    Reply::refused(ErrorCode::NoLeader, message, Some(leader))
}

/// Refuses a write for the disks of the nodes in `short`: the leader's disk, or those of a majority. `own` is the
/// reason for this node's disk.
pub fn no_space(space: Space, short: Vec<NodeId>, own: Option<&SpaceShortage>, leader: Option<Leader>) -> Reply {
    let ids: Vec<String> = short.iter().map(NodeId::to_string).collect();
    let (how, what) = match space {
        Space::Exhausted => ("full", "no write is accepted"),
        _ => ("nearly full", "only deletes are accepted"),
    };
    let why = own.map_or(String::new(), |own| format!(" ({})", own.what));
    let is_full = own.is_none_or(|own| own.is_full);
    let whose = match &ids[..] {
        [id] if is_full => format!("the disk of node {id} is {how}{why}"),
        [id] => format!("node {id} can't create the next part of its log{why}"),
        ids => format!("the disks of nodes {} are {how}{why}", ids.join(", ")),
    };
    let way_out = if is_full { "make room there" } else { "fix that" };
    let message = format!("{whose}, and {what}; nothing was done; {way_out} and send it again");
    Reply::refused(ErrorCode::NoSpace, message, leader)
}

/// The net thread answers requests for latencies. Such a request reaches consensus only from another node, or in an
/// embedded cluster.
pub fn not_measured_here(leader: Option<Leader>) -> Reply {
    let message = "a node reports its latencies only on its own port; ask it there";
    Reply::refused(ErrorCode::BadArguments, message, leader)
}

/// Another node has forwarded a request that is about that node itself. No version does this.
pub fn only_for_own_clients(leader: Option<Leader>) -> Reply {
    Reply::refused(ErrorCode::BadArguments, "a node answers this request only on its own port; ask it there", leader)
}

pub fn busy(what: &str, leader: Option<Leader>) -> Reply {
    Reply::refused(ErrorCode::Busy, format!("{what}; nothing was done; try again in a moment"), leader)
}
