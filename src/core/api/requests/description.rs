//! The one table that describes each request: who handles it, which keys it touches, its feature level and its cost.
//!
//! [`Request::describe`] and the matches here have no wildcard arm, so the compiler asks for a row for each new
//! request. Other code asks the description, and does not classify requests itself.

use std::time::Duration;

use bytes::Bytes;
use raftkv_base::Revision;
use raftkv_base::limits::{
    NUMBER_CONDITIONS_LEVEL, POLL_WAIT_MAX, ROUTINE_ANSWER_BYTES_MAX, TRANSACTION_ANSWER_BYTES_MAX,
    TRANSACTION_KEYS_MAX, TURN_REQUESTS_MAX, TURN_SCANS_MAX, VALUE_BYTES_MAX,
};

use crate::access::limits::SECRET_BYTES_MAX;
use crate::limits::SHORT_READ_KEYS_MAX;
use crate::requests::redis::ScriptCall;
use crate::requests::routine::RoutineBounds;
use crate::{Action, Request, Scan, Transaction, WatchPoll};
use crate::{Envelope, Instruction, LeaseCommand, Operation, Routine, WatchSetCall, WriteGroup};

/// The memory of a waiting request without its keys and values.
const REQUEST_OVERHEAD_BYTES: usize = 128;

/// The facts that a node needs before it runs a request. Making a description takes constant time.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub struct Description<'a> {
    pub handling: Handling,
    pub subject: Subject<'a>,
    /// The memory of the request without its subject.
    overhead_bytes: usize,
    /// A get names a revision. It may decompress a chain of large values.
    pub gets_past_value: bool,
}

/// Which node handles a request, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Handling {
    /// The leader appends it to the log as a command. [`Request::Once`] can carry it.
    Write,
    /// The leader appends it to the log. The client library adds no session number; the request may already have one.
    UnnumberedWrite,
    /// The leader changes the members, or hands over the lead.
    ChangeMembers,
    /// The leader lists the members.
    ListMembers,
    /// A read of the store. The leader answers it, or any node if the client allows that.
    Read,
    /// A read that needs the cluster time, which only the leader knows.
    TimedRead,
    /// A read that the receiving node always answers from its own state.
    LocalRead,
    /// A request about the receiving node, which never forwards it.
    AboutNode,
}

/// The keys that a request touches.
#[derive(Clone, Copy, Debug)]
#[doc(hidden)]
pub enum Subject<'a> {
    /// The request names no key. Revoking a lease still deletes the keys of that lease.
    NoKey,
    /// The current or an earlier value of a key, in an answer for which the connection reserves buffer space.
    Value(&'a Bytes),
    /// Any other read of one key.
    Key(&'a Bytes),
    /// All keys with a prefix.
    Prefix(&'a Bytes),
    List {
        prefix: &'a Bytes,
        after: Option<&'a Bytes>,
        limit: usize,
        revision: Option<Revision>,
    },
    Scan(&'a Scan),
    Changes(&'a WatchPoll),
    WatchSet(&'a WatchSetCall),
    Operation(&'a Operation),
    Operations(&'a [Operation]),
    Transaction(&'a Transaction),
    Routine(&'a Routine),
    WriteGroup(&'a WriteGroup),
    /// Any keys that the caller has rights for.
    Script(&'a ScriptCall),
}

impl Request {
    /// Inlining lets each caller keep only the column that it reads.
    #[doc(hidden)]
    #[inline(always)]
    pub fn describe(&self) -> Description<'_> {
        use Handling::*;
        let row = |handling, subject| Description {
            handling,
            subject,
            overhead_bytes: REQUEST_OVERHEAD_BYTES,
            gets_past_value: false,
        };
        match self {
            Request::Write(operation) => row(Write, Subject::Operation(operation)),
            Request::Writes(operations) => row(Write, Subject::Operations(operations)),
            Request::Transaction(transaction) => row(Write, Subject::Transaction(transaction)),
            Request::Lease(_) => row(Write, Subject::NoKey),
            Request::OpenSession => row(UnnumberedWrite, Subject::NoKey),
            Request::Once { write, .. } => {
                let numbered = row(UnnumberedWrite, write.describe_carried().subject);
                // The write is a second request, in a box.
                Description { overhead_bytes: 2 * REQUEST_OVERHEAD_BYTES, ..numbered }
            }
            Request::Routine(routine) => row(handling_of(routine.demands()), Subject::Routine(routine)),
            Request::WriteGroup(group) => row(UnnumberedWrite, Subject::WriteGroup(group)),
            Request::Script(call) => row(UnnumberedWrite, Subject::Script(call)),

            Request::Get { key, revision } => {
                Description { gets_past_value: revision.is_some(), ..row(Read, Subject::Value(key)) }
            }
            Request::GetAt { key, .. } => Description { gets_past_value: true, ..row(Read, Subject::Key(key)) },
            Request::List { prefix, after, limit, revision } => {
                row(Read, Subject::List { prefix, after: after.as_ref(), limit: *limit, revision: *revision })
            }
            Request::Scan { scan, .. } => row(Read, Subject::Scan(scan)),
            Request::KeyTimeLeft(key) => row(TimedRead, Subject::Key(key)),
            Request::LeaseTimeLeft(_) => row(TimedRead, Subject::NoKey),
            Request::Changes(poll) => row(LocalRead, Subject::Changes(poll)),
            Request::WatchSet(call) => row(LocalRead, Subject::WatchSet(call)),
            Request::Image { prefix } | Request::ExportImage { prefix } => row(LocalRead, Subject::Prefix(prefix)),
            Request::WholeImage | Request::EtcdImage { .. } | Request::Log(_) => row(LocalRead, Subject::NoKey),

            Request::Login(_) | Request::HashPassword(_) => Description {
                overhead_bytes: REQUEST_OVERHEAD_BYTES + SECRET_BYTES_MAX,
                ..row(AboutNode, Subject::NoKey)
            },
            Request::ChangeMembers { .. } | Request::ChangeMembersWithReason { .. } | Request::Transfer { .. } => {
                row(ChangeMembers, Subject::NoKey)
            }
            Request::Members | Request::MembersBeforeStop { .. } => row(ListMembers, Subject::NoKey),
            Request::Status
            | Request::Scrub
            | Request::Latency
            | Request::Load { .. }
            | Request::Slow(_)
            | Request::Trace(_)
            | Request::Snapshot { .. }
            | Request::ImageChunk { .. }
            | Request::Storage
            | Request::OfMember { .. }
            | Request::Report => row(AboutNode, Subject::NoKey),
        }
    }

    /// Whether the request revokes a lease. Its keys may then disappear at any time until the answer, so a later write of the same
    /// client must wait for that answer.
    #[doc(hidden)]
    #[inline]
    pub fn revokes_lease(&self) -> bool {
        let write = if let Request::Once { write, .. } = self { write } else { self };
        if let Request::WriteGroup(group) = write {
            group.revokes_lease()
        } else {
            matches!(write, Request::Lease(LeaseCommand::End(_)))
        }
    }

    /// Whether the request is a keep-alive without a number in a session. The leader may answer it without a log entry, so
    /// the log does not order it among the client's other writes. It is safe to apply twice.
    #[doc(hidden)]
    #[inline]
    pub fn is_unnumbered_keep_alive(&self) -> bool {
        matches!(self, Request::Lease(LeaseCommand::Keep(_)))
    }

    /// The write in a [`Request::Once`], or else the request itself.
    #[doc(hidden)]
    #[inline]
    pub fn unnumbered(&self) -> &Request {
        if let Request::Once { write, .. } = self { write } else { self }
    }

    /// Describes the write in a [`Request::Once`]. A recursive call would keep [`Request::describe`] from being
    /// inlined.
    #[inline(never)]
    fn describe_carried(&self) -> Description<'_> {
        self.describe()
    }
}

fn handling_of(demands: &RoutineBounds) -> Handling {
    if demands.writes {
        Handling::UnnumberedWrite
    } else if demands.needs_only_store() {
        Handling::Read
    } else {
        Handling::TimedRead
    }
}

impl<'a> Description<'a> {
    /// The other requests name no key. Operators need them most at a node that can't catch up, and so lacks the homes.
    pub fn depends_on_home(self) -> bool {
        !matches!(self.handling, Handling::AboutNode | Handling::ListMembers | Handling::ChangeMembers)
    }

    #[inline]
    pub fn is_write(self) -> bool {
        match self.handling {
            Handling::Write | Handling::UnnumberedWrite | Handling::ChangeMembers => true,
            Handling::ListMembers
            | Handling::Read
            | Handling::TimedRead
            | Handling::LocalRead
            | Handling::AboutNode => false,
        }
    }

    /// Whether [`Request::Once`] can carry the request.
    #[inline]
    pub fn fits_session(self) -> bool {
        self.handling == Handling::Write
    }

    /// The feature level that a leader needs for the request. A request that all supported peers know may name a lower level.
    #[inline]
    pub fn level(self) -> u32 {
        match self.subject {
            Subject::Transaction(transaction) if transaction.compares_numbers() => NUMBER_CONDITIONS_LEVEL,
            Subject::Routine(routine) => Envelope::level_of(routine.demands().version),
            Subject::WriteGroup(group) => Envelope::level_of(group.version()),
            Subject::NoKey
            | Subject::Value(_)
            | Subject::Key(_)
            | Subject::Prefix(_)
            | Subject::List { .. }
            | Subject::Scan(_)
            | Subject::Changes(_)
            | Subject::WatchSet(_)
            | Subject::Operation(_)
            | Subject::Operations(_)
            | Subject::Script(_)
            | Subject::Transaction(_) => 0,
        }
    }

    #[inline]
    pub fn transaction(self) -> Option<&'a Transaction> {
        if let Subject::Transaction(transaction) = self.subject { Some(transaction) } else { None }
    }

    /// Whether the request only deletes one range. It may take long and needs its own log entry, so it must join no write group.
    #[inline]
    pub fn is_lone_range_delete(self) -> bool {
        self.transaction().and_then(Transaction::lone_range_delete).is_some()
    }

    #[inline]
    pub fn demands(self) -> Option<&'a RoutineBounds> {
        if let Subject::Routine(routine) = self.subject { Some(routine.demands()) } else { None }
    }

    /// How long the node may delay the answer on purpose. `None`: the request is no waiting poll.
    #[inline]
    pub fn wait(self) -> Option<Duration> {
        if let Subject::WatchSet(call) = self.subject {
            return call.is_poll().then(|| call.wait.min(POLL_WAIT_MAX));
        }
        let Subject::Changes(poll) = self.subject else { return None };
        poll.waits().then(|| poll.wait.min(POLL_WAIT_MAX))
    }

    /// Whether the request is a short read. Consensus can't apply entries while another thread reads, so other threads may
    /// only do short reads.
    #[inline]
    pub fn is_short_read(self) -> bool {
        if self.handling != Handling::Read {
            return false;
        }
        let Subject::List { limit, .. } = self.subject else { return true };
        (1..=SHORT_READ_KEYS_MAX).contains(&limit)
    }

    /// Whether the answer comes from a scan, which may visit many more keys than it returns.
    #[inline]
    pub fn scans(self) -> bool {
        match self.subject {
            Subject::Scan(_) | Subject::Changes(_) | Subject::WatchSet(_) => true,
            Subject::List { revision, .. } => revision.is_some(),
            Subject::Routine(routine) => {
                !routine.demands().writes && routine.demands().keys() > TRANSACTION_KEYS_MAX / TURN_SCANS_MAX
            }
            Subject::NoKey
            | Subject::Value(_)
            | Subject::Key(_)
            | Subject::Prefix(_)
            | Subject::Operation(_)
            | Subject::Operations(_)
            | Subject::Transaction(_)
            | Subject::Script(_)
            | Subject::WriteGroup(_) => false,
        }
    }

    /// The most bytes of keys and values in the answer to a write, a get or a routine.
    #[inline]
    pub fn reply_bytes_max(self) -> usize {
        match self.subject {
            Subject::Value(_) => VALUE_BYTES_MAX,
            Subject::Script(_) => ROUTINE_ANSWER_BYTES_MAX,
            Subject::Routine(routine) => routine.demands().reply_bytes,
            Subject::Transaction(transaction) if transaction.reads() => TRANSACTION_ANSWER_BYTES_MAX,
            Subject::Transaction(_)
            | Subject::NoKey
            | Subject::Key(_)
            | Subject::Prefix(_)
            | Subject::List { .. }
            | Subject::Scan(_)
            | Subject::Changes(_)
            | Subject::WatchSet(_)
            | Subject::Operation(_)
            | Subject::Operations(_)
            | Subject::WriteGroup(_) => 0,
        }
    }

    /// The memory of the request while it waits.
    #[inline]
    pub fn memory_bytes(self) -> usize {
        let held = match self.subject {
            Subject::NoKey => 0,
            Subject::Value(key) | Subject::Key(key) | Subject::Prefix(key) => key.len(),
            Subject::List { prefix, after, .. } => prefix.len() + after.map_or(0, Bytes::len),
            Subject::Scan(scan) => scan.range.bytes() + size_of::<Scan>(),
            Subject::Changes(poll) => poll.watch.range.bytes() + poll.from_key.len() + size_of::<WatchPoll>(),
            Subject::WatchSet(call) => call.memory_bytes(),
            Subject::Operation(Operation::Put { key, value }) => key.len() + value.len(),
            Subject::Operation(Operation::Delete { key }) => key.len(),
            Subject::Operations(operations) => {
                operations.iter().map(|operation| operation.cost_bytes() + size_of::<Operation>()).sum()
            }
            Subject::Transaction(transaction) => transaction.cost_bytes() + transaction.parts() * size_of::<Action>(),
            Subject::Routine(routine) => {
                routine.demands().cost_bytes + routine.demands().parts * size_of::<Instruction>()
            }
            Subject::Script(call) => call.cost_bytes() + size_of::<ScriptCall>(),
            Subject::WriteGroup(group) => group.cost_bytes() + size_of::<WriteGroup>(),
        };
        held + self.overhead_bytes
    }

    /// The request's share of the [`TURN_REQUESTS_MAX`] requests in a turn of consensus. Each write of a list and each
    /// part of a transaction counts as one request. A scan counts as many.
    #[inline]
    pub fn turn_share(self) -> usize {
        // `Polls` bounds the work for waiting polls.
        if self.gets_past_value || (self.scans() && self.wait().is_none()) {
            return TURN_REQUESTS_MAX / TURN_SCANS_MAX;
        }
        match self.subject {
            Subject::Operations(operations) => operations.len(),
            Subject::Transaction(transaction) => transaction.parts().max(1),
            Subject::Routine(routine) => routine.demands().parts.min(TURN_REQUESTS_MAX),
            Subject::WriteGroup(group) => group.keys_max().min(TURN_REQUESTS_MAX),
            Subject::NoKey
            | Subject::Value(_)
            | Subject::Key(_)
            | Subject::Prefix(_)
            | Subject::List { .. }
            | Subject::Scan(_)
            | Subject::Changes(_)
            | Subject::WatchSet(_)
            | Subject::Script(_)
            | Subject::Operation(_) => 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{Random, SessionId};

    use super::*;
    use crate::{Command, Lifetime, WriteId, testing};

    const ID: WriteId = WriteId { session: SessionId(1), number: 1, confirmed: 0 };

    #[test]
    fn each_request_that_is_described_as_a_command_becomes_one_and_comes_back() {
        let mut commands = 0;
        for seed in 0..2000 {
            let request = testing::request(&mut Random::new(seed));
            let is_logged = matches!(request.describe().handling, Handling::Write | Handling::UnnumberedWrite);
            if is_logged && !matches!(request, Request::WriteGroup(_) | Request::Script(_)) {
                let command = Command::from_write(request.clone());
                assert_eq!(command.into_request(), request, "seed {seed}");
                commands += 1;
            }
        }
        assert!(commands > 100, "{commands}");
    }

    #[test]
    fn a_read_with_a_number_is_no_short_read() {
        let list = Request::List { prefix: "a".into(), after: None, limit: 1, revision: None };
        assert!(list.describe().is_short_read());
        assert!(!list.numbered(Some(ID)).describe().is_short_read());
    }

    #[test]
    fn a_numbered_write_has_the_costs_of_its_write() {
        let put = Request::Write(Operation::Put { key: "key".into(), value: "value".into() });
        let lifetime = Lifetime::Ttl(Duration::from_secs(1));
        let expiring = Transaction::new().then(Action::put_expiring("a", "b", lifetime)).then(Action::get("a"));
        for write in [put, expiring.into()] {
            let numbered = write.clone().numbered(Some(ID));
            let costs = |it: Description<'_>| (it.reply_bytes_max(), it.turn_share());
            assert_eq!(numbered.describe().memory_bytes(), write.describe().memory_bytes() + REQUEST_OVERHEAD_BYTES);
            assert_eq!(costs(numbered.describe()), costs(write.describe()));
            assert!(numbered.is_write() && write.describe().fits_session() && !numbered.describe().fits_session());
        }
    }
}
