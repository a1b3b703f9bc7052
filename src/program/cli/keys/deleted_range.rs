//! Advises a person after the delete of a prefix or range.

use std::thread;
use std::time::{Duration, Instant};

use bytes::Bytes;
use raftkv_api::{Action, ActionResult, ErrorCode, HistoryLimitKind, HistoryRetention, HistorySize, Outcome, Request};
use raftkv_base::Revision;
use raftkv_base::words::shell_word;
use raftkv_client::{Client, ClientSettings, Error};

use crate::access::own;
use crate::arguments::pasted::warn_about_pattern;
use crate::output::print_error;
use crate::output::readable::Style;

/// From this number of keys on, a terminal shows the way back.
const LARGE_KEYS_MIN: u64 = 100;
/// The least that a deleted key adds to the size of the history.
const DELETED_KEY_BYTES_MIN: u64 = 256;
/// The longest wait for each request about the history, and for the leader's trim.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OldValues {
    Kept,
    /// They are gone, or will be within a minute.
    Dropped,
}

/// What the range deletes of one write have deleted.
pub struct DeletedRange {
    count: u64,
    revision: Revision,
    /// The start of the first range.
    first: Bytes,
}

impl DeletedRange {
    /// `None`: the write has run no range delete.
    pub fn new(request: &Request, outcome: &Outcome) -> Option<DeletedRange> {
        let (Request::Transaction(transaction), Outcome::Transaction(result)) = (request.unnumbered(), outcome) else {
            return None;
        };
        let actions = if result.is_committed() { &transaction.then } else { &transaction.otherwise };
        let first = actions.iter().find_map(|action| match action {
            Action::DeleteRange(range) => Some(range.start.clone()),
            _ => None,
        })?;
        let count_of =
            |result: &ActionResult| if let ActionResult::DeletedRange { count } = result { *count } else { 0 };
        Some(DeletedRange { count: result.results.iter().map(count_of).sum(), revision: result.revision, first })
    }

    pub fn count(&self) -> u64 {
        self.count
    }

    /// The advice of `raftkv delete`. `prefix` is `None` for a range between two keys.
    pub fn advise(&self, client: &Client, prefix: Option<&[u8]>) {
        if let Some(prefix) = prefix
            && self.count == 0
        {
            warn_about_pattern(prefix);
        }
        let has_warned = self.warn_about_dropped_values(client);
        if !has_warned && self.count >= LARGE_KEYS_MIN && Style::for_stderr() == Style::Terminal {
            print_error(&self.way_back(prefix));
        }
    }

    /// Warns if the history does not keep the old values, and returns whether it has warned.
    pub fn warn_about_dropped_values(&self, client: &Client) -> bool {
        if self.count == 0 {
            return false;
        }
        let mut client = client.sibling(ClientSettings { timeout: CHECK_TIMEOUT, ..client.settings().clone() });
        // The delete has succeeded, so a failed check is no error of the command.
        let are_dropped = matches!(self.ask_about_old_values(&mut client), Ok(Some(OldValues::Dropped)));
        if are_dropped {
            print_error(
                "warning: the old values don't fit into the history, so raftkv revert can't bring them back, except from a \
                 backup; see raftkv manual backups#undo-and-undelete",
            );
        }
        are_dropped
    }

    /// `None`: the cluster does not tell. No request is refused, so none appears in the audit log.
    /// A user without the role `root` or `monitor` learns only whether the old values are gone already.
    fn ask_about_old_values(&self, client: &mut Client) -> Result<Option<OldValues>, Error> {
        if !own::may_monitor(client)? {
            let key = if self.first.is_empty() { &[0] } else { &self.first[..] };
            let is_gone = own::may_read(client, key)?
                && client.get_at(key, self.revision.prev()).is_err_and(|error| error.is(ErrorCode::RevisionCompacted));
            return Ok(is_gone.then_some(OldValues::Dropped));
        }
        let Some(leader) = client.leader().map(|leader| leader.address.to_string()) else { return Ok(None) };
        let deadline = Instant::now() + CHECK_TIMEOUT;
        loop {
            let stored = client.storage(&leader)?;
            let Some((size, retention)) = stored.history.zip(stored.history_retention) else { return Ok(None) };
            let verdict = self.judge(size, &retention);
            if verdict.is_some() || Instant::now() >= deadline {
                return Ok(verdict);
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// `None`: the history is over its limit, and the leader's trim of the earlier revisions may still make room.
    fn judge(&self, size: HistorySize, retention: &HistoryRetention) -> Option<OldValues> {
        if retention.oldest_revision >= self.revision {
            return Some(OldValues::Dropped);
        }
        // etcd's quota refuses puts, and trims nothing.
        let bytes_max = retention.plain_bytes_max.filter(|_| retention.limited_by != HistoryLimitKind::Quota);
        let Some(bytes_max) = bytes_max.filter(|bytes_max| size.plain_bytes > *bytes_max) else {
            return Some(OldValues::Kept);
        };
        let is_next = retention.oldest_revision == self.revision.prev();
        (is_next || self.count.saturating_mul(DELETED_KEY_BYTES_MIN) > bytes_max).then_some(OldValues::Dropped)
    }

    fn way_back(&self, prefix: Option<&[u8]>) -> String {
        let before = self.revision.0 - 1;
        let undo = match prefix.and_then(|prefix| str::from_utf8(prefix).ok()) {
            Some(prefix) => {
                format!(
                    "to undo this, run raftkv revert {} --to {before} with the same --server and login",
                    shell_word(prefix)
                )
            }
            None => format!("raftkv revert can bring these keys back from revision {before}"),
        };
        format!(
            "{undo}. If the old values exceed the history limit, they are gone within a minute; see raftkv manual backups#undo-and-undelete"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_old_values_are_dropped_if_the_history_lacks_them_or_has_no_room_for_them_alone() {
        use HistoryLimitKind::{HistoryMib, Quota};
        for (count, oldest, plain_bytes, limited_by, expected) in [
            (2, 10, 0, Quota, Some(OldValues::Dropped)),
            (2, 9, 1000, HistoryMib, Some(OldValues::Kept)),
            (2, 9, 1001, HistoryMib, Some(OldValues::Dropped)),
            (2, 9, 1001, Quota, Some(OldValues::Kept)),
            (2, 5, 1001, HistoryMib, None),
            (4, 5, 1100, HistoryMib, Some(OldValues::Dropped)),
        ] {
            let mut retention = HistoryRetention::default();
            retention.oldest_revision = Revision(oldest);
            retention.plain_bytes_max = Some(1000);
            retention.limited_by = limited_by;
            let deleted = DeletedRange { count, revision: Revision(10), first: Bytes::new() };
            assert_eq!(deleted.judge(HistorySize::new(plain_bytes, 0, 0), &retention), expected);
        }
    }
}
