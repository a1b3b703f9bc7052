//! The commands in log entries. The state machine decodes them when it applies an entry.

mod of_request;

use std::sync::Arc;

use bytes::Bytes;
use raftkv_base::limits::{
    ACCESS_ENVELOPE_VERSION, ACCESS_LEVEL, CALLERS_ENVELOPE_VERSION, CHANGE_METADATA_LEVEL, COMMAND_OVERHEAD_BYTES,
    COMPARISONS_ENVELOPE_VERSION, COMPARISONS_LEVEL, ENVELOPE_VERSION, ETCD_ENVELOPE_VERSION, ETCD_LEVEL,
    EXPIRED_KEYS_MAX, EXPIRY_ENVELOPE_VERSION, EXPIRY_LEVEL, KEY_LISTS_ENVELOPE_VERSION, KEY_LISTS_LEVEL,
    LOGGED_RENEWALS_ENVELOPE_VERSION, LOGGED_RENEWALS_LEVEL, MARKED_LEASES_ENVELOPE_VERSION, MARKED_LEASES_LEVEL,
    NUMBER_CONDITIONS_ENVELOPE_VERSION, NUMBER_CONDITIONS_LEVEL, NUMBERED_ROUTINES_ENVELOPE_VERSION,
    NUMBERED_ROUTINES_LEVEL, OLD_VALUE_BYTES_MAX, PAST_QUERIES_ENVELOPE_VERSION, PIPELINES_ENVELOPE_VERSION,
    PIPELINES_LEVEL, REDIS_ENVELOPE_VERSION, REDIS_LEVEL, REDIS_ONLY_ENVELOPE_VERSION, REDIS_ONLY_LEVEL,
    REDIS_PREFIX_ENVELOPE_VERSION, ROUTINES_ENVELOPE_VERSION, ROUTINES_LEVEL, SESSION_OVERHEAD_BYTES,
    TRANSACTIONS_ENVELOPE_VERSION, TRANSACTIONS_LEVEL, WRITE_ORDER_ENVELOPE_VERSION, WRITE_ORDER_LEVEL,
};
use raftkv_base::{LeaseId, Revision, SessionId};
use smallvec::SmallVec;

use crate::access::Caller;
use crate::access::limits::CALLER_BYTES_MAX;
use crate::{LeaseCommand, Routine, Transaction};

/// The data of a `Commands` entry: a batch of commands from several clients, in the order in which they take effect.
///
/// The fields group, principal and auth revision of a [`Command`] are always empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// Tells which operations a reader must know: the highest [`Command::version`].
    pub version: u32,
    /// Cluster time in milliseconds. The history ages by it, and keys expire by it. 0: the leader did not know it yet.
    pub cluster_time_ms: u64,
    pub commands: Vec<Command>,
    /// The leader's wall clock, in ms since 1970, or 0. It only dates the changes. The state ignores it below [`CHANGE_METADATA_LEVEL`], so
    /// an envelope of any version may have it.
    pub date_ms: u64,
    /// Each command that may put a key comes from a client of Redis. The state ignores it below [`REDIS_ONLY_LEVEL`], so an
    /// envelope of any version may have it.
    pub is_from_redis: bool,
}

/// The two times of a new [`Envelope`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EntryTimes {
    pub cluster_time_ms: u64,
    pub date_ms: u64,
}

/// The fields of a new [`Envelope`] besides its commands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EnvelopeHead {
    /// It must be high enough for all commands.
    pub version: u32,
    pub times: EntryTimes,
    pub is_from_redis: bool,
}

impl Envelope {
    /// The feature level that the log must have before an envelope of this version.
    #[inline]
    pub fn level_of(version: u32) -> u32 {
        match version {
            ..=ENVELOPE_VERSION => 0,
            TRANSACTIONS_ENVELOPE_VERSION => TRANSACTIONS_LEVEL,
            EXPIRY_ENVELOPE_VERSION => EXPIRY_LEVEL,
            ROUTINES_ENVELOPE_VERSION => ROUTINES_LEVEL,
            NUMBERED_ROUTINES_ENVELOPE_VERSION => NUMBERED_ROUTINES_LEVEL,
            ETCD_ENVELOPE_VERSION => ETCD_LEVEL,
            CALLERS_ENVELOPE_VERSION | ACCESS_ENVELOPE_VERSION => ACCESS_LEVEL,
            REDIS_ENVELOPE_VERSION | REDIS_PREFIX_ENVELOPE_VERSION => REDIS_LEVEL,
            PAST_QUERIES_ENVELOPE_VERSION => CHANGE_METADATA_LEVEL,
            KEY_LISTS_ENVELOPE_VERSION => KEY_LISTS_LEVEL,
            COMPARISONS_ENVELOPE_VERSION => COMPARISONS_LEVEL,
            MARKED_LEASES_ENVELOPE_VERSION => MARKED_LEASES_LEVEL,
            WRITE_ORDER_ENVELOPE_VERSION => WRITE_ORDER_LEVEL,
            LOGGED_RENEWALS_ENVELOPE_VERSION => LOGGED_RENEWALS_LEVEL,
            PIPELINES_ENVELOPE_VERSION => PIPELINES_LEVEL,
            NUMBER_CONDITIONS_ENVELOPE_VERSION => NUMBER_CONDITIONS_LEVEL,
            REDIS_ONLY_ENVELOPE_VERSION.. => REDIS_ONLY_LEVEL,
        }
    }

    /// Whether an envelope of this version changes users, roles, quotas or the prefix of Redis's clients.
    #[inline]
    pub fn changes_access(version: u32) -> bool {
        matches!(version, ACCESS_ENVELOPE_VERSION | REDIS_PREFIX_ENVELOPE_VERSION)
    }
}

/// One step of the state machine. It takes effect as a whole or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    pub group: u64,
    /// The session that makes the command take effect once. 0: none.
    pub session: u64,
    /// The number of the write in its session.
    pub sequence: u64,
    /// The session may forget the results up to this number.
    pub confirmed: u64,
    pub kind: CommandKind,
    pub principal: Bytes,
    pub auth_revision: u64,
    /// Nearly always one operation, which needs no separate allocation. An allocation for each command would lower the
    /// rate of pipelined writes. The results of a command are stored in the same way.
    pub operations: SmallVec<Operation, 1>,
}

/// The action of a [`Command`]. Only the first two kinds have operations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CommandKind {
    /// Runs the operations at one new revision.
    #[default]
    Plain,
    /// Runs each operation at a revision of its own. A session keeps one result for the whole list.
    List,
    Transaction(Arc<Transaction>),
    /// Opens a session whose id is greater than `after` and than all earlier ids.
    OpenSession {
        after: SessionId,
    },
    /// Drops the history before `oldest`.
    Trim {
        oldest: Revision,
    },
    /// A granted lease takes its id from the series of the sessions, with the same meaning of `after`.
    Lease {
        command: LeaseCommand,
        after: SessionId,
    },
    /// Deletes a bounded number of the expired keys and leases.
    Expire,
    Routine(Arc<Routine>),
    /// Names the caller of the following commands of this envelope. The commands before the first one are anonymous. It has no
    /// result. So a write group keeps the bytes that its client has sent, and can't name a caller.
    Caller(Caller),
}

impl From<CommandKind> for Command {
    #[inline]
    fn from(kind: CommandKind) -> Command {
        Command { kind, ..Command::default() }
    }
}

impl From<Operation> for Command {
    #[inline]
    fn from(operation: Operation) -> Command {
        Command { operations: [operation].into(), ..Command::default() }
    }
}

impl Command {
    /// The most bytes that the command takes in a log entry.
    pub fn cost_bytes(&self) -> usize {
        let operations: usize = self.operations.iter().map(Operation::cost_bytes).sum();
        match self.version_of_kind() {
            ENVELOPE_VERSION => operations,
            CALLERS_ENVELOPE_VERSION => CALLER_BYTES_MAX,
            ROUTINES_ENVELOPE_VERSION.. => {
                self.routine().map_or(0, |routine| routine.demands().cost_bytes) + SESSION_OVERHEAD_BYTES
            }
            _ => operations + self.transaction().map_or(0, Transaction::cost_bytes) + SESSION_OVERHEAD_BYTES,
        }
    }

    /// The lowest version of an envelope with this command.
    #[inline]
    pub fn version(&self) -> u32 {
        let needs_etcd_level = match &self.kind {
            CommandKind::Transaction(transaction) if transaction.compares_numbers() => {
                return NUMBER_CONDITIONS_ENVELOPE_VERSION;
            }
            CommandKind::Transaction(transaction) => transaction.needs_etcd_level(),
            CommandKind::Routine(routine) => return self.version_of_kind().max(routine.demands().version),
            _ => self.operations.iter().any(Operation::needs_etcd_level),
        };
        if needs_etcd_level { ETCD_ENVELOPE_VERSION } else { self.version_of_kind() }
    }

    #[inline]
    fn version_of_kind(&self) -> u32 {
        match (&self.kind, self.session) {
            (CommandKind::Plain, 0) => ENVELOPE_VERSION,
            (CommandKind::Caller(_), _) => CALLERS_ENVELOPE_VERSION,
            (CommandKind::Routine(_), 0) => ROUTINES_ENVELOPE_VERSION,
            (CommandKind::Routine(_), _) => NUMBERED_ROUTINES_ENVELOPE_VERSION,
            (CommandKind::Lease { .. } | CommandKind::Expire, _) => EXPIRY_ENVELOPE_VERSION,
            (CommandKind::Transaction(transaction), _) if transaction.has_lifetimes() => EXPIRY_ENVELOPE_VERSION,
            _ => TRANSACTIONS_ENVELOPE_VERSION,
        }
    }

    /// The feature level that the log must have before this command.
    #[inline]
    pub fn level(&self) -> u32 {
        Envelope::level_of(self.version())
    }

    pub fn transaction(&self) -> Option<&Transaction> {
        if let CommandKind::Transaction(transaction) = &self.kind { Some(transaction) } else { None }
    }

    pub fn routine(&self) -> Option<&Routine> {
        if let CommandKind::Routine(routine) = &self.kind { Some(routine) } else { None }
    }

    /// The most leases that the command grants.
    #[inline]
    pub fn grants(&self) -> usize {
        match &self.kind {
            CommandKind::Lease { command: LeaseCommand::Grant { .. }, .. } => 1,
            CommandKind::Routine(routine) => routine.demands().grants,
            _ => 0,
        }
    }

    /// The lease that the command revokes.
    #[inline]
    pub fn revoked_lease(&self) -> Option<LeaseId> {
        if let CommandKind::Lease { command: LeaseCommand::End(id), .. } = self.kind { Some(id) } else { None }
    }

    /// The share of an entry's limit on keys that the command takes.
    pub fn keys_max(&self) -> usize {
        match &self.kind {
            CommandKind::Transaction(transaction) => transaction.keys_max(),
            CommandKind::Routine(routine) => routine.demands().keys(),
            CommandKind::Lease { command: LeaseCommand::End(_), .. } | CommandKind::Expire => EXPIRED_KEYS_MAX,
            _ => self.operations.len().max(1),
        }
    }

    /// Each key that may get a value, and the greatest length of that value.
    pub fn puts(&self) -> impl Iterator<Item = (&[u8], usize)> {
        let puts = self.operations.iter().filter_map(|operation| match operation {
            Operation::Put { key, value } => Some((&key[..], value.len())),
            Operation::Delete { .. } => None,
        });
        puts.chain(self.transaction().into_iter().flat_map(Transaction::puts))
    }

    /// Whether the data may grow. [`Command::puts`] leaves routines out, because their sizes depend on the stored values.
    pub fn may_grow(&self) -> bool {
        self.puts().next().is_some() || self.routine().is_some_and(|routine| routine.demands().grows)
    }
}

/// One change of the key-value state.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Operation {
    Put { key: Bytes, value: Bytes },
    Delete { key: Bytes },
}

impl Operation {
    pub fn key(&self) -> &[u8] {
        let (Operation::Put { key, .. } | Operation::Delete { key }) = self;
        key
    }

    /// Whether it exceeds the limits of the versions before [`ETCD_LEVEL`].
    #[inline]
    pub(crate) fn needs_etcd_level(&self) -> bool {
        matches!(self, Operation::Put { value, .. } if value.len() > OLD_VALUE_BYTES_MAX)
    }

    /// The most bytes that a command with only this operation takes in a log entry.
    pub fn cost_bytes(&self) -> usize {
        match self {
            Operation::Put { key, value } => Operation::cost_bytes_of(key, value),
            Operation::Delete { key } => Operation::cost_bytes_of(key, &[]),
        }
    }

    /// [`Operation::cost_bytes`] of a put that is not built yet.
    #[doc(hidden)]
    #[inline]
    pub fn cost_bytes_of(key: &[u8], value: &[u8]) -> usize {
        key.len() + value.len() + COMMAND_OVERHEAD_BYTES
    }
}

/// The result of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Written {
    /// The key now has the value.
    Put,
    /// The key is absent now. `existed` tells whether it was there before.
    Deleted { existed: bool },
}

impl Written {
    /// The numbers are part of the disk and wire formats.
    #[doc(hidden)]
    pub fn to_byte(self) -> u8 {
        match self {
            Written::Put => 0,
            Written::Deleted { existed: true } => 1,
            Written::Deleted { existed: false } => 2,
        }
    }

    #[doc(hidden)]
    pub fn from_byte(byte: u8) -> Option<Written> {
        match byte {
            0 => Some(Written::Put),
            1 | 2 => Some(Written::Deleted { existed: byte == 1 }),
            _ => None,
        }
    }
}
