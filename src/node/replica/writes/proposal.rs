//! The writes of one request, from their admission until they are in a log entry. Pure; runs on the consensus thread.
//!
//! A *write group* is a series of independent writes that the net thread has joined into one request. It usually stays encoded,
//! and its bytes are copied into the entry. The leader decodes a group only if it must complete or check each write, for
//! example while memory or disk space is short.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::limits::CALLER_BYTES_MAX;
use raftkv_api::protobuf::{
    LARGE_WRITE_BYTES_MIN, append_command, encode_envelope_with, encoded_bytes_max, try_each_command,
};
use raftkv_api::{Command, CommandKind, EntryTimes, EnvelopeHead, Error, GroupAdmission, Request, Routine, WriteGroup};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{
    BATCH_BYTES_MAX, CALLERS_ENVELOPE_VERSION, ENTRY_DATA_BYTES_MAX, ENVELOPE_OPERATIONS_MAX, ENVELOPE_VERSION,
    REDIS_ONLY_LEVEL, SESSION_OVERHEAD_BYTES, TRANSACTION_BYTES_MAX, TRANSACTION_KEYS_MAX, WRITES_BYTES_MAX,
    WRITES_MAX,
};
use raftkv_base::{Moment, Term, lowered};
use raftkv_raft::Proposed;
use smallvec::SmallVec;

use crate::effects::Recipient;
use crate::state_machine::StateMachine;
use crate::writes::pending::PendingWrite;
use crate::writes::range_deletes;

/// The form of a write request, and so of its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteKind {
    Single,
    /// The commands get one reply. One entry contains the whole list, so a change of the leader can't split it.
    List,
    /// Each command gets its own reply.
    WriteGroup,
    /// The effects of a script, or of the scripts of a pipeline. Each command gets its own reply, but a limit refuses all or none.
    Scripts,
    /// A transaction that only deletes one range, before the leader has chosen its form. A write in a write group does not count,
    /// because the writes of a group share one entry.
    LoneRangeDelete,
    /// Such a transaction, which `range_deletes` has turned into a routine.
    RangeDelete,
}

#[derive(Debug)]
pub struct Proposal {
    /// This node has accepted the request as the leader of this term.
    term: Term,
    recipient: Recipient,
    kind: WriteKind,
    /// The commands that are not refused. Empty while `group` is not decoded.
    commands: SmallVec<Command, 1>,
    group: Option<Box<WriteGroup>>,
    /// One element for each write of a decoded write group: its error if the leader has refused it.
    refusals: Box<[Option<Error>]>,
    /// The number of interleaved reads that have arrived before this request. None of them may see its writes.
    pub earlier_reads: u64,
}

impl Proposal {
    #[inline]
    pub fn new(term: Term, recipient: Recipient, write: Request) -> Proposal {
        let Request::Writes(operations) = write else { return Proposal::undivided(term, recipient, write) };
        let commands = operations.into_iter().map(Command::from).collect();
        Proposal {
            term,
            recipient,
            kind: WriteKind::List,
            commands,
            group: None,
            refusals: Box::default(),
            earlier_reads: 0,
        }
    }

    /// Like [`Proposal::new`], but a list of writes stays one command. So a missing right or a quota refuses the whole
    /// list.
    #[inline]
    pub fn undivided(term: Term, recipient: Recipient, write: Request) -> Proposal {
        let refusals = Box::default();
        let Request::WriteGroup(group) = write else {
            let kind =
                if write.describe().is_lone_range_delete() { WriteKind::LoneRangeDelete } else { WriteKind::Single };
            let commands = SmallVec::inline([Command::from_write(write)]);
            return Proposal { term, recipient, kind, commands, group: None, refusals, earlier_reads: 0 };
        };
        let changes_leases = group.grants_lease() || group.revokes_lease();
        let mut proposal = Proposal {
            term,
            recipient,
            kind: WriteKind::WriteGroup,
            commands: SmallVec::new(),
            group: Some(group),
            refusals,
            earlier_reads: 0,
        };
        if changes_leases {
            proposal.decode();
        }
        proposal
    }

    pub fn from_scripts(term: Term, recipient: Recipient, effects: Vec<Routine>) -> Proposal {
        let commands =
            effects.into_iter().map(|routine| Command::from_write(Request::Routine(Arc::new(routine)))).collect();
        Proposal {
            term,
            recipient,
            kind: WriteKind::Scripts,
            commands,
            group: None,
            refusals: Box::default(),
            earlier_reads: 0,
        }
    }

    pub fn term(&self) -> Term {
        self.term
    }

    pub fn recipient(&self) -> Recipient {
        self.recipient
    }

    /// The write group, while its bytes can be copied into the entry.
    fn encoded_group(&self) -> Option<&WriteGroup> {
        self.group.as_deref().filter(|_| self.commands.is_empty())
    }

    /// Decodes a write group, so that [`Proposal::commands`] returns its commands.
    pub fn decode(&mut self) {
        if let Some(group) = self.encoded_group() {
            self.commands = SmallVec::from(group.commands());
            self.refusals = vec![None; self.commands.len()].into();
        }
    }

    /// Empty for a write group that is not decoded. The checks of leases and copies may skip such a group, because it grants and
    /// revokes no lease, and copies no value.
    pub fn commands(&self) -> &[Command] {
        &self.commands
    }

    pub fn commands_mut(&mut self) -> &mut [Command] {
        &mut self.commands
    }

    /// Whether this is a lone range delete that still has the limits of a transaction.
    #[inline]
    pub fn has_limited_range(&self) -> bool {
        self.kind == WriteKind::LoneRangeDelete
    }

    /// See [`range_deletes::lift_limit`].
    pub fn lift_limit_of_range_delete(&mut self, state: &StateMachine) {
        if self.has_limited_range() && range_deletes::lift_limit(&mut self.commands[0], state) {
            self.kind = WriteKind::RangeDelete;
        }
    }

    /// The lowest version of an envelope with these writes.
    pub fn version(&self) -> u32 {
        match self.encoded_group() {
            Some(group) => group.version(),
            None => self.commands.iter().map(Command::version).fold(ENVELOPE_VERSION, u32::max),
        }
    }

    /// Whether each write has a number in a session, and so takes effect once however often it is sent.
    pub fn is_numbered(&self) -> bool {
        match self.encoded_group() {
            Some(group) => group.is_numbered(),
            None => self.commands.iter().all(|command| command.session != 0),
        }
    }

    pub fn cost_bytes(&self) -> usize {
        match self.encoded_group() {
            Some(group) => group.cost_bytes(),
            None => self.commands.iter().map(Command::cost_bytes).sum(),
        }
    }

    /// The most keys that the commands may touch. It counts against an entry's limit on keys.
    fn keys_max(&self) -> usize {
        let keys_max = |command: &Command| if mutant(Guard::EntryKeysBounded) { 1 } else { command.keys_max() };
        match self.encoded_group() {
            Some(group) => group.keys_max(),
            None => self.commands.iter().map(keys_max).sum(),
        }
    }

    /// Whether a write may give a key a value.
    fn may_put(&self) -> bool {
        let Some(group) = self.encoded_group() else { return self.commands.iter().any(Command::may_grow) };
        try_each_command(group.encoded(), |command| if command.may_put() { Err(()) } else { Ok(()) }).is_err()
    }

    /// The bytes that the routines may copy.
    pub fn copied_bytes(&self) -> u64 {
        self.commands.iter().filter_map(Command::routine).map(|routine| routine.demands().copied_bytes as u64).sum()
    }

    fn encoded_bytes_max(&self) -> usize {
        match self.encoded_group() {
            Some(group) => group.encoded().len(),
            None => self.commands.iter().map(encoded_bytes_max).sum(),
        }
    }

    fn append_to(&self, data: &mut Vec<u8>) {
        match self.encoded_group() {
            Some(group) => data.extend_from_slice(group.encoded()),
            None => self.commands.iter().for_each(|command| append_command(command, data)),
        }
    }

    #[inline]
    pub fn grants_lease(&self) -> bool {
        self.commands.iter().any(|command| command.grants() > 0)
    }

    /// Lets `refusal_of` check the writes. It gets each write of a write group alone, in order, and any other request as a
    /// whole.
    ///
    /// Returns the refusal if no write is left. If a group keeps some writes, the refused writes get their errors later,
    /// in the reply to the group.
    pub fn judge(&mut self, mut refusal_of: impl FnMut(&[Command]) -> Option<Error>) -> Option<Error> {
        self.decode();
        if self.group.as_ref().is_none_or(|group| group.admission != GroupAdmission::EachWrite) {
            return refusal_of(&self.commands);
        }
        // The writes that an earlier check has refused have no command any more.
        let mut refusals = self.refusals.iter_mut().filter(|refusal| refusal.is_none());
        self.commands.retain(|command| {
            let refusal = refusals.next().expect("each command has an element");
            *refusal = refusal_of(std::slice::from_ref(command));
            refusal.is_none()
        });
        if self.commands.is_empty() { self.refusals.last().cloned().flatten() } else { None }
    }

    /// Turns the proposal into a pending write, after its commands have entered the entry `proposed` from `position`
    /// on.
    #[inline]
    pub fn into_pending(self, proposed: Proposed, position: usize, deadline: Moment) -> PendingWrite {
        let length = self.encoded_group().map_or(self.commands.len(), WriteGroup::len);
        let Proposed { index, term } = proposed;
        let mut revoked_leases = Vec::new();
        for (position, command) in self.commands.iter().enumerate() {
            if let Some(lease) = command.revoked_lease() {
                revoked_leases.push((position, lease));
            }
        }
        PendingWrite {
            index,
            term,
            position,
            length,
            kind: self.kind,
            refusals: self.refusals,
            revoked_leases,
            recipient: Some(self.recipient),
            deadline,
            repeatable: None,
        }
    }

    /// The reverse of [`Proposal::new`]. Nobody sends the effects of scripts again, so their last command stands for them.
    pub fn into_request(mut self) -> Request {
        match self.kind {
            WriteKind::Single | WriteKind::LoneRangeDelete | WriteKind::Scripts => {
                self.commands.pop().expect("a write has a command").into_request()
            }
            WriteKind::RangeDelete => {
                let mut command = self.commands.pop().expect("a write has a command");
                range_deletes::restore(&mut command);
                command.into_request()
            }
            WriteKind::List => {
                Request::Writes(self.commands.into_iter().flat_map(|command| command.operations).collect())
            }
            WriteKind::WriteGroup => Request::WriteGroup(self.group.expect("a group keeps its bytes")),
        }
    }
}

/// See [`raftkv_api::Envelope::is_from_redis`]. Other clients' deletes and keep-alives may share such an entry.
#[inline]
fn are_from_redis(proposals: &[Proposal]) -> bool {
    let is_from_redis = |proposal: &Proposal| proposal.recipient.redis_mark().is_from_redis();
    proposals.iter().any(is_from_redis)
        && proposals.iter().all(|proposal| is_from_redis(proposal) || !proposal.may_put())
}

/// Encodes the data of an entry that will be applied at the feature level `level`. If any request has a user, a `Caller` command
/// comes before the first request, and before each request whose caller differs from the previous one.
pub fn encode_entry(level: u32, times: EntryTimes, proposals: &[Proposal]) -> Bytes {
    let version = proposals.iter().map(Proposal::version).fold(ENVELOPE_VERSION, u32::max);
    let head = EnvelopeHead { version, times, is_from_redis: level >= REDIS_ONLY_LEVEL && are_from_redis(proposals) };
    let bytes_max: usize = proposals.iter().map(Proposal::encoded_bytes_max).sum();
    if proposals.iter().all(|proposal| proposal.recipient.caller().is_anonymous()) {
        return encode_envelope_with(head, bytes_max, |data| {
            proposals.iter().for_each(|proposal| proposal.append_to(data))
        });
    }
    let by_caller = proposals.chunk_by(|one, next| one.recipient.caller() == next.recipient.caller());
    let bytes_max = bytes_max + by_caller.clone().count() * CALLER_BYTES_MAX;
    encode_envelope_with(EnvelopeHead { version: version.max(CALLERS_ENVELOPE_VERSION), ..head }, bytes_max, |data| {
        for same_caller in by_caller {
            append_command(&CommandKind::Caller(same_caller[0].recipient.caller()).into(), data);
            same_caller.iter().for_each(|proposal| proposal.append_to(data));
        }
    })
}

/// How many of the first proposals share an entry: 1 or more. A request above the limits gets its own entry. No request is split.
pub fn fitting_into_entry(proposals: &[Proposal]) -> usize {
    let (mut bytes, mut keys) = (0, 0);
    let fitting = proposals.iter().take_while(|proposal| {
        // A user's request may add three `Caller` commands to the entry: its own, and one for the anonymous requests on
        // each side.
        let callers = if proposal.recipient.caller().is_anonymous() { 0 } else { 3 };
        let own_bytes = proposal.cost_bytes();
        // A retry finds its first attempt only if that write is alone in its entry: see `retries`.
        let stands_alone = own_bytes >= LARGE_WRITE_BYTES_MIN && proposal.group.is_none() && proposal.is_numbered();
        bytes += own_bytes + callers * CALLER_BYTES_MAX;
        keys += proposal.keys_max() + callers;
        !stands_alone && bytes <= lowered!(BATCH_BYTES_MAX) && keys <= ENVELOPE_OPERATIONS_MAX
    });
    fitting.count().max(1)
}

// The largest list and the largest transaction fit into one entry. The header of an envelope has less than 64 bytes.
const _: () = assert!(WRITES_MAX <= ENVELOPE_OPERATIONS_MAX && TRANSACTION_KEYS_MAX <= ENVELOPE_OPERATIONS_MAX);
const _: () = assert!(WRITES_BYTES_MAX <= TRANSACTION_BYTES_MAX);
const _: () = assert!(TRANSACTION_BYTES_MAX + SESSION_OVERHEAD_BYTES + CALLER_BYTES_MAX + 64 <= ENTRY_DATA_BYTES_MAX);
