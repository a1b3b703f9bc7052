//! The store: the current record of each key, the history, the sessions and the lifetimes.
//!
//! Only the consensus thread writes. Other threads read under the lock of `reads::Served`. Keys and values are copied
//! into memory of their exact size: a slice of a network buffer would keep the whole buffer in memory for one small
//! value.

mod freezing;

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::Caller;
use raftkv_api::protobuf::{LoggedCommand, NumberedOperation};
use raftkv_api::views::OperationView;
use raftkv_api::{Action, Command, CommandKind, Operation, Record, RecordMaker, WriteId, Written, prefetch};
use raftkv_auth::{Access, QuotaDelta};
use raftkv_base::limits::{CHANGE_METADATA_LEVEL, ETCD_LEVEL, KEY_WORK_BYTES, LEAN_STORAGE_LEVEL, TRANSACTIONS_LEVEL};
use raftkv_base::{NodeId, Revision, SessionId};

use super::access::CurrentCaller;
use super::auxiliary;
use super::backlog::Backlog;
use super::digest::Digest;
use super::expiry::tables::{Expiries, KeyExpiry};
use super::fingerprint::{fingerprint, operation_fingerprint};
use super::history::metadata::{AuthorId, ChangeMetadata};
use super::history::{History, Lineage, Replaced};
use super::key_lists::StagedLists;
use super::quotas::value_bytes;
use super::result::CommandResult;
use super::retention::Retention;
use super::sessions::Sessions;
use super::size::record_bytes;
use super::tree::{PREFETCHED_MAX, Path, Tree};
use super::view::View;

/// Most URLs of members that the state keeps. A format constant.
const URLS_MAX: usize = 64;

/// The changes of keys since a store was made or loaded. They are no part of the state: only the metrics read them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ChangeCounts {
    pub puts: u64,
    pub deletes: u64,
}

/// The current state. Starts empty, at revision 0.
#[derive(Debug, Default)]
pub struct Store {
    pub(super) records: Tree<Record>,
    pub(super) revision: Revision,
    /// See [`View::readable_from`].
    pub(super) readable_from: Revision,
    /// Covers `records` alone.
    pub(super) digest: Digest,
    pub(super) maker: RecordMaker,
    /// See [`View::bytes`].
    pub(super) bytes: u64,
    /// `None` below [`TRANSACTIONS_LEVEL`], where the digest must equal that of older versions.
    pub(super) history: Option<History>,
    pub(super) retention: Retention,
    /// The URL of each member's HTTP port, so that all nodes know it while that member is down.
    pub(super) urls: BTreeMap<NodeId, Bytes>,
    /// The digest of `urls`.
    urls_digest: Digest,
    /// The applied feature level. It decides the limits of `apply`.
    pub(super) level: u32,
    pub(super) backlog: Option<Box<Backlog>>,
    pub(super) staged: StagedLists,
    pub(super) sessions: Sessions,
    pub(super) expiries: Expiries,
    pub(super) access: Access,
    pub(super) current_caller: CurrentCaller,
    /// See [`Store::take_messages`].
    pub(super) messages: Vec<(Bytes, Bytes)>,
    /// The latest cluster time of the applied entries.
    pub(super) time_ms: u64,
    /// The date of the entry whose commands run. It is no part of the state.
    date_ms: u64,
    /// See [`Store::hidden_work`].
    pub(super) hidden_work: u64,
    pub(super) change_counts: ChangeCounts,
    /// The probable path in `records` to the key of the next put. It is no part of the state.
    pub(super) next_path: Path,
    /// See [`Store::apply_until`]. It is no part of the state.
    pub(super) last_revision: Option<Revision>,
    /// Each frozen copy of this state has a clone.
    pub(super) copies: Arc<()>,
}

impl Store {
    pub fn new() -> Store {
        Store::default()
    }

    /// Applies an entry that announces a feature level.
    pub fn on_level(&mut self, level: u32) {
        self.level = self.level.max(level);
        if level >= TRANSACTIONS_LEVEL && self.history.is_none() {
            let is_new = self.revision == self.readable_from;
            self.history = Some(if is_new { History::from_start(self.revision) } else { History::new(self.revision) });
        }
        if level >= LEAN_STORAGE_LEVEL {
            self.settle();
            self.history.iter_mut().for_each(History::fix_digest_origin);
        }
    }

    /// Takes the cluster time of the entry whose commands follow.
    pub fn on_time(&mut self, cluster_time_ms: u64) {
        self.time_ms = self.time_ms.max(cluster_time_ms);
    }

    /// Takes the date of the entry whose commands follow.
    #[inline]
    pub fn on_date(&mut self, date_ms: u64) {
        self.date_ms = date_ms;
    }

    /// Notes the date and the author of the revisions after `began`.
    #[inline]
    pub(super) fn note_metadata(&mut self, began: Revision, author: AuthorId) {
        if let Some(history) = self.history.as_mut().filter(|_| self.level >= CHANGE_METADATA_LEVEL) {
            history.note_metadata(ChangeMetadata { from: began.next(), date_ms: self.date_ms, author });
        }
    }

    /// Counts the work that the size of the commands does not show, in keys: ranges, trims and large stored values. The
    /// count is no part of the state.
    pub fn hidden_work(&self) -> u64 {
        self.hidden_work
    }

    pub fn change_counts(&self) -> ChangeCounts {
        self.change_counts
    }

    /// The channels and messages that the commands since the last call have published. They are no part of the state.
    #[inline]
    pub fn take_messages(&mut self) -> Vec<(Bytes, Bytes)> {
        std::mem::take(&mut self.messages)
    }

    /// Runs a command of a client without a user, unless its session has run it before.
    pub fn apply(&mut self, command: &Command) -> CommandResult {
        self.apply_as(Caller::ANONYMOUS, command)
    }

    pub fn apply_as(&mut self, caller: Caller, command: &Command) -> CommandResult {
        let began = self.revision;
        let author = if command.kind == CommandKind::Expire { AuthorId::EXPIRY } else { self.author_of(caller) };
        let mut result = self.begin_as(caller, command);
        self.note_metadata(began, author);
        self.settle_of(Some(&mut result));
        result
    }

    /// Runs a command whose caller has been judged. It may leave a backlog.
    pub(super) fn begin(&mut self, command: &Command) -> CommandResult {
        if command.session == 0 {
            return self.run(command);
        }
        let id =
            WriteId { session: SessionId(command.session), number: command.sequence, confirmed: command.confirmed };
        self.run_once(id, fingerprint(command), |store| store.run(command))
    }

    /// Like [`Store::begin`] with the general form. The key must be under no quota.
    #[inline(never)]
    pub(super) fn write_numbered(&mut self, operation: &NumberedOperation<'_>) -> CommandResult {
        self.run_once(operation.id, operation_fingerprint(operation), |store| {
            let written = match operation.value {
                Some(value) => {
                    store.put(operation.key, value);
                    Written::Put
                }
                None => store.delete(operation.key),
            };
            CommandResult::Written { revision: store.revision, written: [written].into() }
        })
    }

    /// Calls `run`, unless the session refuses the write or has its result.
    #[inline(always)]
    fn run_once(
        &mut self,
        id: WriteId,
        fingerprint: u64,
        run: impl FnOnce(&mut Store) -> CommandResult,
    ) -> CommandResult {
        let result =
            self.sessions.answer_without_running(id, fingerprint, self.current_caller.owner).unwrap_or_else(|| {
                let result = run(self);
                self.sessions.keep(id, fingerprint, &result);
                result
            });
        self.hidden_work += (result.read_bytes() / KEY_WORK_BYTES) as u64;
        result
    }

    /// Applies the commands of an entry in order. Appends their results to `results`, if somebody waits for them. The last
    /// command may leave the store unsettled: see [`Store::settle_some`].
    #[inline]
    pub fn apply_all(&mut self, commands: &[LoggedCommand<'_>], results: Option<&mut Vec<CommandResult>>) {
        let began = self.revision;
        // An envelope with callers begins with one. A change of users has an entry of its own.
        if self.access.is_in_use() || commands.first().and_then(LoggedCommand::named_caller).is_some() {
            self.apply_authorized(commands, results);
        } else {
            self.apply_unchecked(commands, results);
            self.note_metadata(began, author_without_caller(commands));
        }
    }

    /// The store prefetches the records of several commands together, so that their cache misses overlap. A busy node has
    /// such misses with few keys too, because the history and the other threads empty the processor's cache.
    pub(super) fn apply_unchecked(
        &mut self,
        commands: &[LoggedCommand<'_>],
        mut results: Option<&mut Vec<CommandResult>>,
    ) {
        for chunk in commands.chunks(PREFETCHED_MAX) {
            let paths = if chunk.len() > 1 && prefetch::IS_KNOWN {
                self.records.prefetch(chunk.iter().map(|command| first_key(command).unwrap_or_default()))
            } else {
                Default::default()
            };
            for (command, path) in chunk.iter().zip(paths) {
                self.settle();
                self.next_path = path;
                match (command, &mut results) {
                    (LoggedCommand::Simple(write), results) => {
                        let began = self.revision;
                        let result = self.write_simple(write);
                        if let Some(results) = results {
                            results.push(self.result_of(result, began));
                        }
                    }
                    (LoggedCommand::Numbered(operation), Some(results)) => results.push(self.write_numbered(operation)),
                    (LoggedCommand::Numbered(operation), None) => drop(self.write_numbered(operation)),
                    (LoggedCommand::Other(command), Some(results)) => results.push(self.begin(command)),
                    (LoggedCommand::Other(command), None) => drop(self.begin(command)),
                }
            }
        }
    }

    fn run(&mut self, command: &Command) -> CommandResult {
        if let Err(refusal) = self.check_quotas(&command.operations) {
            return CommandResult::Refused(Box::new(refusal));
        }
        match &command.kind {
            CommandKind::Plain => {
                let written = match &command.operations[..] {
                    [operation] => [self.write(operation)].into(),
                    operations => self.write_together(operations),
                };
                CommandResult::Written { revision: self.revision, written }
            }
            CommandKind::List => {
                let mut written = Vec::with_capacity(command.operations.len());
                for chunk in self.wanted_part(&command.operations).chunks(PREFETCHED_MAX) {
                    for (operation, path) in chunk.iter().zip(self.records.prefetch(chunk.iter().map(Operation::key))) {
                        self.next_path = path;
                        written.push(self.write(operation));
                    }
                }
                CommandResult::List { revision: self.revision, written }
            }
            CommandKind::Transaction(transaction) => match self.transact(transaction) {
                Ok(result) => CommandResult::Transaction(Box::new(result)),
                Err(refusal) => CommandResult::Refused(Box::new(refusal)),
            },
            CommandKind::OpenSession { after } => CommandResult::Session {
                revision: self.revision,
                id: self.sessions.open(*after, self.current_caller.owner),
            },
            CommandKind::Lease { command, after } => match self.run_lease(*command, *after) {
                Ok(result) => CommandResult::Lease { revision: self.revision, result },
                Err(refusal) => CommandResult::Refused(Box::new(refusal)),
            },
            CommandKind::Routine(routine) if routine.demands().compares_in_slices => self.begin_comparisons(routine),
            CommandKind::Routine(routine) => {
                CommandResult::Routine(self.run_routine(routine).map(Box::new).map_err(Box::new))
            }
            CommandKind::Expire => {
                self.expire();
                CommandResult::Written { revision: self.revision, written: Default::default() }
            }
            CommandKind::Caller(_) => CommandResult::Written { revision: self.revision, written: Default::default() },
            CommandKind::Trim { oldest } => {
                self.trim(self.revision.min(*oldest));
                CommandResult::Written { revision: self.revision, written: Default::default() }
            }
        }
    }

    pub(super) fn trim(&mut self, oldest: Revision) {
        self.settle();
        self.staged.drop_idle(self.time_ms);
        if let Some(history) = &mut self.history {
            history.begin_trim(oldest);
            self.begin_backlog(Backlog::Trim);
        }
    }

    pub(super) fn note_url(&mut self, node: NodeId, url: Bytes) {
        self.urls.insert(node, url);
        // Members mostly get ascending ids.
        if self.urls.len() > URLS_MAX {
            self.urls.pop_first();
        }
        let items = self.urls.iter().map(|(node, url)| auxiliary::item_digest(&auxiliary::url_item(*node, url)));
        self.urls_digest = items.fold(Digest::default(), Digest::plus);
    }

    /// Makes `key` permanent. Returns the expiry that the history notes for its present version.
    #[inline]
    pub(super) fn detach(&mut self, key: &[u8]) -> Option<KeyExpiry> {
        noted_expiry(self.expiries.detach(key), self.level)
    }

    /// Runs one operation at a new revision.
    fn write(&mut self, operation: &Operation) -> Written {
        match operation.view() {
            OperationView::Put { key, value } => {
                self.put(key, value);
                Written::Put
            }
            OperationView::Delete { key } => self.delete(key),
        }
    }

    /// Gives `key` a record of the current revision, or deletes it. Returns whether the key existed. The calls for one
    /// revision must come in ascending order of their keys, because the history relies on that order.
    pub(super) fn set(&mut self, key: &[u8], new: Option<&Record>) -> bool {
        let expiry = self.detach(key);
        self.set_detached(key, new, expiry)
    }

    /// Like [`Store::set`], after [`Store::detach`] has returned `expiry`.
    pub(super) fn set_detached(&mut self, key: &[u8], new: Option<&Record>, expiry: Option<KeyExpiry>) -> bool {
        let old = match new {
            Some(new) => {
                self.change_counts.puts += 1;
                self.digest.add(new.parts());
                self.bytes += record_bytes(key.len(), new.value().len());
                self.records.insert_at(std::mem::take(&mut self.next_path), new)
            }
            None => self.records.remove(key),
        };
        if let (Some(history), Some(new)) =
            (&mut self.history, new.filter(|new| new.create_revision() == self.revision))
        {
            history.add_creation(new, self.time_ms);
        }
        if !self.access.quotas().is_empty() {
            self.access
                .quotas_mut()
                .count(key, QuotaDelta::of(key, old.as_ref().map(value_bytes), new.map(value_bytes)));
        }
        let Some(old) = old else { return false };
        self.change_counts.deletes += u64::from(new.is_none());
        let hash = self.digest.remove(old.parts());
        self.bytes -= record_bytes(key.len(), old.value().len());
        self.hidden_work += (old.value().len() / KEY_WORK_BYTES) as u64;
        if let Some(history) = &mut self.history {
            history.add(Replaced { record: &old, hash, expiry }, new.map(Lineage::of), self.revision, self.time_ms);
        }
        true
    }

    /// Frees the memory for the state of a snapshot. The users stay, so that the node is protected until that state is loaded.
    pub fn take_data(&mut self) -> Store {
        let access = std::mem::take(&mut self.access);
        std::mem::replace(self, Store { access, ..Store::default() })
    }

    /// Whether a value may be too large for the versions before [`ETCD_LEVEL`].
    pub fn may_exceed_old_limit(&self) -> bool {
        self.maker.has_exceeded_old_limit()
    }

    /// Whether a frozen copy exists. Then every write needs memory, because the copy keeps the old record.
    pub fn has_copies(&self) -> bool {
        Arc::strong_count(&self.copies) > 1
    }

    /// A read-only view of the current state.
    pub fn view(&self) -> View<'_> {
        View { store: self }
    }
}

/// The expiry that the history notes for a version that had this `expiry`.
#[inline]
pub(super) fn noted_expiry(expiry: Option<KeyExpiry>, level: u32) -> Option<KeyExpiry> {
    expiry.filter(|expiry| level >= if expiry.lease().is_some() { ETCD_LEVEL } else { CHANGE_METADATA_LEVEL })
}

/// The leader gives each expiry an entry of its own.
#[inline]
pub(super) fn author_without_caller(commands: &[LoggedCommand<'_>]) -> AuthorId {
    if LoggedCommand::is_expiry(commands) { AuthorId::EXPIRY } else { AuthorId::ANONYMOUS }
}

#[inline]
fn first_key<'a>(command: &'a LoggedCommand<'_>) -> Option<&'a [u8]> {
    let command = match command {
        LoggedCommand::Simple(write) => return Some(write.key()),
        LoggedCommand::Numbered(operation) => return Some(operation.key),
        LoggedCommand::Other(command) => command,
    };
    match command.transaction() {
        Some(transaction) => transaction.then.first().and_then(Action::key).map(|key| &key[..]),
        None => command.operations.first().map(Operation::key),
    }
}

#[cfg(test)]
mod tests;
