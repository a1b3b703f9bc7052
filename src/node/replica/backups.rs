//! Gives images of the state, and pages of the committed log, to backups.
//!
//! A backup must include every write that was acknowledged before its request. So the request first waits like a read, and a node
//! that is cut off can't claim that the backup is complete. The state is that of this node, so no other node can answer in its place.
//!
//! Only etcd's method Snapshot also takes a *stale* image, which no leader has confirmed. etcd's runbooks begin the recovery of a lost
//! quorum with it.
//!
//! The node keeps no log for a continuous backup that lags. Such a backup takes a new image.

use raftkv_api::{ErrorCode, LogPage, LogPoll, Outcome, Reply};
use raftkv_base::limits::FETCH_BYTES_MAX;
use raftkv_base::{counted, lowered};

use crate::access::auditing::Auditor;
use crate::cluster::availability::why_no_member;
use crate::context::TurnContext;
use crate::effects::Recipient;
use crate::jobs::{ImageFormat, ImageStart, NodeRequest, StateCopy};
use crate::log_pages::{LogRead, blank_signing_keys, checksum_of_first};
use crate::reply;
use crate::snapshots::freeze::why_no_image;
use crate::writes::budget::DataBudget;

/// The next step for a confirmed request of a backup.
pub enum BackupStep {
    Reply(Reply),
    AskBackground(NodeRequest),
}

pub fn begin_image(
    turn: &TurnContext,
    budget: &DataBudget,
    auditor: &mut Auditor,
    recipient: Recipient,
    format: ImageFormat,
    freeze: fn(&TurnContext) -> Option<StateCopy>,
) -> BackupStep {
    // Even a copy that the background thread refuses at once could make the leader refuse all puts: see `budget`.
    if budget.is_short_of_memory() {
        let why = "the memory of this node is nearly full, so it begins no image";
        return BackupStep::Reply(reply::busy(why, turn.cluster.leader()));
    }
    if let Some(frozen) = freeze(turn) {
        auditor.on_image(&turn.state, recipient, &format.prefix());
        let start = ImageStart { format, state: frozen, data_bytes: turn.state.data_bytes() };
        return BackupStep::AskBackground(NodeRequest::Image(Box::new(start)));
    }
    BackupStep::Reply(match why_no_image(&turn.cluster) {
        Some(why) => Reply::refused(ErrorCode::NoSnapshot, why, turn.cluster.leader()),
        None => reply::busy("the cluster is still agreeing on the format of images", turn.cluster.leader()),
    })
}

/// Why the applied state is no fit result for a client that accepts a stale image. The state may then lack far more than the last
/// writes, or be wrong.
pub fn why_no_stale_image(turn: &TurnContext) -> Option<String> {
    let id = turn.cluster.id();
    if let Some(why) =
        why_no_image(&turn.cluster).filter(|_| !turn.state.is_replaying()).or_else(|| why_no_member(&turn.cluster))
    {
        return Some(why);
    }
    if turn.cluster.raft().is_suspect() {
        return Some(format!("the log of node {id} is damaged, and its repair needs the other nodes"));
    }
    turn.state.is_replaying().then(|| {
        format!(
            "node {id} has not caught up with a leader since its start, so its state may lack writes that its disk has"
        )
    })
}

pub fn warn_of_stale_image(turn: &TurnContext) {
    log::warn!(
        "a client saves a snapshot without a quorum: it has the state of node {} at revision {}, may lack acknowledged \
         writes, and does not count as the last backup. The node's log has {} after that state, which raftkv recover would keep",
        turn.cluster.id(),
        turn.state.revision(),
        counted(turn.cluster.raft().view().last.0.saturating_sub(turn.state.applied().0), "entry", "entries")
    );
}

pub fn read_log_page(
    turn: &mut TurnContext,
    auditor: &mut Auditor,
    recipient: Recipient,
    poll: &LogPoll,
) -> BackupStep {
    auditor.on_log_poll(&turn.state, recipient, poll.after.index);
    turn.state.shared().status.publish_backup_poll(turn.now, poll);
    let applied_term =
        turn.cluster.raft().term_at(poll.after.index).filter(|_| poll.after.index <= turn.state.applied());
    let is_continued = applied_term == Some(poll.after.term);
    let mut page = Box::new(LogPage {
        cluster: turn.cluster.raft().view().members.cluster,
        entries: Vec::new(),
        applied: turn.state.applied(),
        revision: turn.state.revision(),
        digest: turn.state.store().view().digest_for_log(),
        date_ms: turn.time.date_ms(turn.now),
        is_gone: !is_continued,
        after_checksum: None,
    });
    let (after, held) = (poll.after.index, turn.cluster.raft().first_held());
    // An entry of another term gets its checksum too. The backup can then tell another history from a gap.
    if applied_term.is_some() && after >= held {
        page.after_checksum = checksum_of_first(turn.cluster.raft().held_entries(after, 0));
    }
    if applied_term.is_some() && !is_continued && after < held {
        return BackupStep::AskBackground(NodeRequest::Log(LogRead { page, after, hi: after }));
    }
    if is_continued && after < turn.state.applied() {
        if after.next() >= held {
            page.entries = turn.cluster.raft().held_entries(after.next(), lowered!(FETCH_BYTES_MAX));
            page.entries.retain(|entry| entry.index <= turn.state.applied());
            blank_signing_keys(&mut page.entries);
        }
        if after < held {
            // The disk may still have replaced entries at the indexes of those in memory.
            let read = LogRead { page, after, hi: turn.state.applied().min(held.prev()) };
            return BackupStep::AskBackground(NodeRequest::Log(read));
        }
    }
    BackupStep::Reply(turn.cluster.reply(Ok(Outcome::Log(page))))
}
