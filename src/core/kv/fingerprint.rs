//! A hash of the content of a write. Pure.
//!
//! A session compares it when a number comes again. A different write with a used number would otherwise get `OK` without
//! taking effect. The hash is a format constant, because snapshots contain it.

use raftkv_api::packing::Pack;
use raftkv_api::protobuf::{NumberedOperation, routines};
use raftkv_api::views::{ActionView, ExpectedView, LeaseCommandView, LifetimeView, OperationView};
use raftkv_api::{Action, Command, CommandKind, Condition, Transaction};
use raftkv_base::whole_ms;
use xxhash_rust::xxh3::xxh3_64_with_seed;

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
    hasher.list(&command.operations, |hasher, operation| match operation.view() {
        OperationView::Put { key, value } => hasher.operation(key, Some(value)),
        OperationView::Delete { key } => hasher.operation(key, None),
    });
    if let Some(Transaction { conditions, then, otherwise, .. }) = command.transaction() {
        hasher.list(conditions, Hasher::condition).list(then, Hasher::action).list(otherwise, Hasher::action);
    }
    if let CommandKind::Lease { command, .. } = command.kind {
        match command.view() {
            LeaseCommandView::Grant { ttl } => hasher.tag(0).number(whole_ms(ttl)),
            LeaseCommandView::Keep(id) => hasher.tag(1).number(id.0),
            LeaseCommandView::End(id) => hasher.tag(2).number(id.0),
        };
    }
    if let Some(routine) = command.routine() {
        hasher.tag(3).sized(&routines::encode(routine));
    }
    hasher.0
}

/// Equals the [`fingerprint`] of the general form.
pub fn operation_fingerprint(operation: &NumberedOperation<'_>) -> u64 {
    Hasher(0).number(1).operation(operation.key, operation.value).0
}

impl Hasher {
    #[inline(always)]
    fn operation(&mut self, key: &[u8], value: Option<&[u8]>) -> &mut Hasher {
        match value {
            Some(value) => self.tag(0).sized(key).sized(value),
            None => self.tag(1).sized(key),
        }
    }

    fn condition(&mut self, condition: &Condition) -> &mut Hasher {
        self.sized(&condition.key);
        match condition.expected.view() {
            ExpectedView::Exists => self.tag(0),
            ExpectedView::Absent => self.tag(1),
            ExpectedView::Value(how, value) => self.tag(2).tag(*how as u8).sized(value),
            ExpectedView::Version(how, version) => self.tag(3).tag(*how as u8).number(*version),
            ExpectedView::Revision(how, revision) => self.tag(4).tag(*how as u8).number(revision.0),
            ExpectedView::Created(how, revision) => self.tag(5).tag(*how as u8).number(revision.0),
            ExpectedView::Number(how, number) => self.tag(6).tag(*how as u8).signed(*number),
        }
    }

    fn action(&mut self, action: &Action) -> &mut Hasher {
        match action.view() {
            ActionView::Put { key, value } => self.tag(0).sized(key).sized(value),
            ActionView::Delete { key } => self.tag(1).sized(key),
            ActionView::Add { key, amount } => self.tag(2).sized(key).number(amount.cast_unsigned()),
            ActionView::DeleteRange(range) => self.tag(3).range(range),
            ActionView::Get { key } => self.tag(4).sized(key),
            ActionView::Scan(scan) => self.tag(5).scan(scan),
            ActionView::PutExpiring { key, value, lifetime } => match lifetime.view() {
                LifetimeView::Ttl(ttl) => self.tag(6).sized(key).sized(value).number(whole_ms(ttl)),
                LifetimeView::Lease(id) => self.tag(7).sized(key).sized(value).number(id.0),
            },
        }
    }
}
