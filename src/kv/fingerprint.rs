//! A hash of the content of a write. Pure.
//!
//! A session compares it when a number comes again. A different write with a used number would otherwise get `OK` without
//! taking effect. The hash is a format constant, because snapshots contain it.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::base::packing::Pack;
use crate::base::{
    Action, Command, CommandKind, Condition, Expected, LeaseCommand, Lifetime, Operation, Transaction, whole_ms,
};

/// The hash of each value is the seed for the next.
struct Hasher(u64);

impl Pack for Hasher {
    fn raw(&mut self, bytes: &[u8]) -> &mut Hasher {
        self.0 = xxh3_64_with_seed(bytes, self.0);
        self
    }
}

pub fn fingerprint(command: &Command) -> u64 {
    let mut hasher = Hasher(u64::from(command.kind == CommandKind::List));
    hasher.list(&command.operations, |hasher, operation| match operation {
        Operation::Put { key, value } => hasher.tag(0).sized(key).sized(value),
        Operation::Delete { key } => hasher.tag(1).sized(key),
    });
    if let Some(Transaction { conditions, then, otherwise }) = command.transaction() {
        hasher.list(conditions, Hasher::condition).list(then, Hasher::action).list(otherwise, Hasher::action);
    }
    if let CommandKind::Lease { command, .. } = command.kind {
        match command {
            LeaseCommand::Grant { ttl } => hasher.tag(0).number(whole_ms(ttl)),
            LeaseCommand::Keep(id) => hasher.tag(1).number(id.0),
            LeaseCommand::End(id) => hasher.tag(2).number(id.0),
        };
    }
    hasher.0
}

impl Hasher {
    fn condition(&mut self, condition: &Condition) -> &mut Hasher {
        self.sized(&condition.key);
        match &condition.expected {
            Expected::Exists => self.tag(0),
            Expected::Absent => self.tag(1),
            Expected::Value(how, value) => self.tag(2).tag(*how as u8).sized(value),
            Expected::Version(how, version) => self.tag(3).tag(*how as u8).number(*version),
            Expected::Revision(how, revision) => self.tag(4).tag(*how as u8).number(revision.0),
            Expected::Created(how, revision) => self.tag(5).tag(*how as u8).number(revision.0),
        }
    }

    fn action(&mut self, action: &Action) -> &mut Hasher {
        match action {
            Action::Put { key, value } => self.tag(0).sized(key).sized(value),
            Action::Delete { key } => self.tag(1).sized(key),
            Action::Add { key, amount } => self.tag(2).sized(key).number(amount.cast_unsigned()),
            Action::DeleteRange(range) => self.tag(3).range(range),
            Action::Get { key } => self.tag(4).sized(key),
            Action::Scan(scan) => self.tag(5).scan(scan),
            Action::PutExpiring { key, value, lifetime } => match lifetime {
                Lifetime::Ttl(ttl) => self.tag(6).sized(key).sized(value).number(whole_ms(*ttl)),
                Lifetime::Lease(id) => self.tag(7).sized(key).sized(value).number(id.0),
            },
        }
    }
}
