//! Routines: the atomic steps into which a node translates the commands of Redis and etcd. `kv::routine` runs them.
//!
//! A routine differs from a [`Transaction`](crate::Transaction) in these ways:
//!
//! - Its branches nest, and some conditions see the changes of earlier instructions.
//! - An instruction can return an [`InstructionFault`] while the others take effect, as in Redis's `EXEC`.
//! - A routine without a writing instruction is a read, and needs no log entry.
//! - It is no part of the interface for programs.

use bytes::Bytes;
use raftkv_base::limits::{FOUND_OVERHEAD_BYTES, ROUTINE_ANSWER_BYTES_MAX};
use raftkv_base::{LeaseId, NodeId, Revision};

use super::redis::Resume;
pub use super::routine_bounds::RoutineBounds;
use crate::access::{AccessChange, AccessQuery, AccessReport, PackAccess};
use crate::encoding::decimal::Decimal;
use crate::history::past::{PastAnswer, PastQuery};
use crate::keys::lease_list::LeasePage;
use crate::keys::survey::Survey;
use crate::{Comparison, KeyRange, Scan, ScanPage, Value};

/// Most ids that fit into the answer to [`Instruction::Leases`].
pub const LISTED_LEASES_MAX: usize = ROUTINE_ANSWER_BYTES_MAX / FOUND_OVERHEAD_BYTES;

/// Each comment names the [`InstructionResult`], unless that is [`InstructionResult::Done`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Instruction {
    /// Runs `then` if all conditions hold. Returns a branch.
    If {
        conditions: Vec<RoutineCondition>,
        then: Vec<Instruction>,
        otherwise: Vec<Instruction>,
    },
    /// Fails the whole routine with `bad_arguments` and this sentence.
    Refuse(Bytes),
    /// Returns the value, or nothing.
    Get(Bytes),
    /// Returns the length of the value, or nothing.
    Length(Bytes),
    /// Returns the remaining TTL of the key in ms, -1 for a permanent key, or nothing.
    TimeLeft(Bytes),
    /// Returns the number of all keys.
    CountKeys,
    /// Returns a page with all keys up to the scan's limit. With `at`, it reads that revision.
    Scan {
        scan: Box<Scan>,
        at: Option<Revision>,
    },
    /// Returns the first page of a scan of any length. It sees no changes of this routine.
    Page {
        scan: Box<Scan>,
        at: Option<Revision>,
    },
    Put {
        key: Bytes,
        value: Bytes,
        expiry: Expiry,
    },
    /// Writes the present value again, with another expiry. Returns 1, or 0 for an absent key.
    Retime {
        key: Bytes,
        expiry: Expiry,
    },
    /// Copies the value and its expiry. Another user's lease gives only its deadline. Returns 1, or 0 for an absent key.
    Copy {
        from: Bytes,
        to: Bytes,
    },
    /// The same, and deletes `from`.
    Move {
        from: Bytes,
        to: Bytes,
    },
    /// Overwrites the value from `offset` on, or appends to it. Zero bytes fill a gap. Returns the new length.
    Splice {
        key: Bytes,
        offset: Option<u64>,
        bytes: Bytes,
    },
    /// Returns the sum as a number.
    Add {
        key: Bytes,
        amount: i64,
    },
    /// Returns the sum as a value.
    AddDecimal {
        key: Bytes,
        amount: Decimal,
    },
    /// Returns the number of deleted keys.
    Delete(Bytes),
    /// Returns the number of deleted keys.
    DeleteRange(KeyRange),
    /// Begins a lease with an id of the client's choice, after the routine. Returns 1, or 0 if the id is taken.
    Grant {
        id: LeaseId,
        ttl_ms: u64,
    },
    /// Returns the state of a live lease, or nothing.
    Lease {
        id: LeaseId,
        with_keys: bool,
    },
    /// Returns the ids of all live leases. Fails the routine if there are more than [`LISTED_LEASES_MAX`].
    Leases,
    /// Drops a bounded part of the history before this revision, after the routine.
    Trim(Revision),
    // All later instructions need `ETCD_LEVEL`.
    /// Deletes any number of keys, and returns their number. The node may need several turns for it.
    Clear(KeyRange),
    /// The leader keeps the history from the revision before this routine for some seconds, so that the caller can read it.
    HoldHistory,
    /// Fails the routine unless etcd's clients may read this revision.
    RequireRevision(Revision),
    /// Hides the revisions before this one from etcd's clients, and keeps the later ones. Fails unless it raises that bound.
    Compact(Revision),
    /// Moves a store from revision 0 to revision 1, at which etcd begins.
    BeginRevisions,
    /// Gives each live lease some time from `now_ms` on, once between two keep-alives. Only a new leader proposes it.
    ExtendLeases {
        now_ms: u64,
    },
    /// Notes the URL of a member's HTTP port. Only the leader proposes it.
    NoteUrl {
        node: NodeId,
        url: Bytes,
    },
    // All later instructions need `ACCESS_LEVEL`.
    /// Returns the number of keys in a range.
    Count(KeyRange),
    /// Does nothing, but needs the right to read the range. The caller reads it from the history afterwards.
    RequireRead(KeyRange),
    /// Returns a report only if it has failed. It must be the whole routine.
    ChangeAccess(Box<AccessChange>),
    /// Returns a report. It must be the whole routine.
    DescribeAccess(Box<AccessQuery>),
    // All later instructions need `REDIS_LEVEL`.
    /// Does nothing, but needs the right to run scripts. The effects of each script begin with it.
    BeginScript,
    /// Passes the message to the subscribers at each node, after the routine. It makes no revision, and no state keeps it.
    Publish {
        channel: Bytes,
        message: Bytes,
    },
    /// Returns a branch with one page of the scan's keys, and the number of the next [`Cursor`](super::redis::Cursor).
    ScanOn {
        scan: Box<Scan>,
        from: Resume,
    },
    /// Returns an answer about the past. It must be the whole routine, and needs `CHANGE_METADATA_LEVEL`.
    QueryPast(Box<PastQuery>),
    /// Returns the survey of a prefix. It has the same restrictions.
    Survey(Bytes),
    /// Takes one part of a list of keys. The last part deletes all keys of the list, and returns their number. A part returns
    /// nothing if the store has dropped the earlier parts. It must be the whole routine, and needs `KEY_LISTS_LEVEL`.
    DeleteList(Box<ListPart>),
    /// Lets the [`RoutineCondition::Each`] of all branches visit `COMPARED_KEYS_MAX` keys together. The node decides them before
    /// it runs the routine, and may need several turns for that. It needs `COMPARISONS_LEVEL`.
    CompareInSlices,
    // The next two instructions need `MARKED_LEASES_LEVEL`. Only the leader proposes them, and only with a timestamp.
    /// Removes the marks of these leases, which are then over. It spares a lease whose deadline has not passed.
    RemoveMarks(Vec<LeaseId>),
    /// Removes the marks of all leases, and gives each of these leases its full TTL.
    RemoveAllMarks,
    /// Returns a page of the live leases whose ids follow `after`. It must be the whole routine, so it never enters the
    /// log. Any client may send it to a leader that knows `MARKED_LEASES_LEVEL`.
    ListLeases {
        after: LeaseId,
    },
    /// Makes the history keep the order of the routine's writes, for the watches of etcd's clients. It holds for the whole routine,
    /// whichever branch runs. It needs `WRITE_ORDER_LEVEL`.
    KeepWriteOrder,
    /// Raises the deadlines of marked leases to the ends that the leader has in its memory. Only the leader proposes it, before
    /// a write that reads the remaining time of these leases. It needs `LOGGED_RENEWALS_LEVEL`.
    NoteRenewals(Vec<Renewal>),
}

/// A keep-alive that the leader has answered without a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    pub lease: LeaseId,
    /// An earlier entry may revoke the lease, and grant its id again. The renewal must not lengthen such a lease with another TTL.
    pub ttl_ms: u64,
    /// In cluster time.
    pub at_ms: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListPart {
    /// A random number that all parts of the list share.
    pub list: u64,
    /// The parts count from 0.
    pub number: u64,
    pub is_last: bool,
    /// At least one key, in any order.
    pub keys: Vec<Bytes>,
}

/// When a written key expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    Never,
    Kept,
    AfterMs(u64),
    Lease(LeaseId),
    /// In cluster time. It needs `REDIS_LEVEL`.
    AtMs(u64),
}

/// The first three kinds see the earlier changes of the routine. The others see the state before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoutineCondition {
    Exists(Bytes),
    Absent(Bytes),
    /// Compares the remaining TTL of an existing key. `None` stands for a permanent key, and is the longest TTL.
    Ttl {
        key: Bytes,
        how: Comparison,
        ms: Option<i64>,
    },
    /// No revision after `since` has changed the key. An absent key fails if the history no longer reaches back so far.
    Unchanged {
        key: Bytes,
        since: Revision,
    },
    /// Compares each key of the range. An empty range has the number 0, and meets no condition on a value.
    Each {
        range: KeyRange,
        how: Comparison,
        attribute: Attribute,
    },
    // All later conditions need `REDIS_LEVEL`. A script's effects hold under the first three.
    /// The key exists, and its value and its expiry have this hash.
    Holds {
        key: Bytes,
        hash: u64,
    },
    /// The keys of the range, without their values, have this hash.
    Lists {
        range: KeyRange,
        hash: u64,
    },
    Counts {
        range: KeyRange,
        keys: u64,
    },
    /// The cluster confines Redis's clients to this prefix, or with an empty one to none.
    RedisPrefix(Bytes),
    /// The command directly before this one is a routine whose conditions have held. It must have the same log entry and the same caller. So the
    /// scripts of a pipeline take effect only up to the first one that must run again. It needs `PIPELINES_LEVEL`.
    PreviousHeld,
    /// The store knows that only Redis's clients have written its keys. It needs `REDIS_ONLY_LEVEL`.
    RedisOnly,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    Value(Bytes),
    Version(i64),
    Created(i64),
    Modified(i64),
    Lease(i64),
}

/// The result of one instruction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InstructionResult {
    Done,
    Nothing,
    Number(i64),
    Value(Value),
    /// The instruction has changed nothing.
    Fault(InstructionFault),
    Branch {
        held: bool,
        results: Vec<InstructionResult>,
    },
    /// `leases` has one element for each pair. The history has no leases, so a replaced version has none.
    Page {
        page: Box<ScanPage>,
        leases: Vec<Option<LeaseId>>,
    },
    Lease {
        left_ms: u64,
        ttl_ms: u64,
        keys: Vec<Bytes>,
    },
    Leases(Vec<LeaseId>),
    Access(Box<AccessReport>),
    Past(Box<PastAnswer>),
    Survey(Box<Survey>),
    LeasePage(Box<LeasePage>),
}

/// The numbers are part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstructionFault {
    NoInteger = 0,
    NoDecimal = 1,
    Overflow = 2,
    ValueTooLarge = 3,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoutineResult {
    /// The revisions before and after the routine.
    pub began: Revision,
    pub revision: Revision,
    /// The first readable revision after the routine.
    pub oldest: Revision,
    pub returned: InstructionResult,
}

impl InstructionResult {
    /// Whether it is a branch whose conditions have held.
    pub fn has_held(&self) -> bool {
        matches!(self, InstructionResult::Branch { held: true, .. })
    }

    /// The most bytes that the keys, values and ids take in an answer.
    pub fn read_bytes(&self) -> usize {
        match self {
            InstructionResult::Done
            | InstructionResult::Nothing
            | InstructionResult::Number(_)
            | InstructionResult::Fault(_) => 0,
            InstructionResult::Value(value) => value.len(),
            InstructionResult::Branch { results, .. } => {
                results.iter().map(|inner| inner.read_bytes() + FOUND_OVERHEAD_BYTES).sum()
            }
            InstructionResult::Page { page, .. } => page.cost_bytes(),
            InstructionResult::Lease { keys, .. } => keys.iter().map(|key| key.len() + FOUND_OVERHEAD_BYTES).sum(),
            InstructionResult::Leases(ids) => ids.len() * FOUND_OVERHEAD_BYTES,
            InstructionResult::Access(report) => Vec::new().report(report).len(),
            InstructionResult::Past(answer) => answer.cost_bytes(),
            InstructionResult::Survey(survey) => survey.cost_bytes(),
            InstructionResult::LeasePage(page) => page.cost_bytes(),
        }
    }
}

/// Bytes of a client in an instruction or a condition. Each kind has its own limit.
#[derive(Clone, Copy)]
pub enum Operand<'a> {
    Key(&'a Bytes),
    Value(&'a Bytes),
    Range(&'a KeyRange),
}

impl RoutineCondition {
    pub fn operands<'a>(&'a self, visit: &mut impl FnMut(Operand<'a>)) {
        match self {
            RoutineCondition::Exists(key)
            | RoutineCondition::Absent(key)
            | RoutineCondition::Ttl { key, .. }
            | RoutineCondition::Holds { key, .. }
            | RoutineCondition::Unchanged { key, .. } => visit(Operand::Key(key)),
            RoutineCondition::Lists { range, .. } | RoutineCondition::Counts { range, .. } => {
                visit(Operand::Range(range))
            }
            RoutineCondition::RedisPrefix(prefix) => visit(Operand::Value(prefix)),
            RoutineCondition::PreviousHeld | RoutineCondition::RedisOnly => {}
            RoutineCondition::Each { range, attribute, .. } => {
                visit(Operand::Range(range));
                if let Attribute::Value(value) = attribute {
                    visit(Operand::Value(value));
                }
            }
        }
    }
}

impl Instruction {
    pub fn when(conditions: Vec<RoutineCondition>, then: Vec<Instruction>) -> Instruction {
        Instruction::If { conditions, then, otherwise: Vec::new() }
    }

    /// As a whole routine, it reads only the revisions.
    pub fn nothing() -> Instruction {
        Instruction::all(Vec::new())
    }

    /// Runs the instructions in order.
    pub fn all(instructions: Vec<Instruction>) -> Instruction {
        Instruction::when(Vec::new(), instructions)
    }

    /// Visits this instruction and all in its branches, each with its depth.
    pub(crate) fn walk<'a>(&'a self, depth: usize, visit: &mut impl FnMut(&'a Instruction, usize)) {
        visit(self, depth);
        if let Instruction::If { then, otherwise, .. } = self {
            then.iter().chain(otherwise).for_each(|inner| inner.walk(depth + 1, visit));
        }
    }

    /// Without those of its branches.
    pub fn operands<'a>(&'a self, visit: &mut impl FnMut(Operand<'a>)) {
        use Instruction::*;
        match self {
            If { conditions, .. } => conditions.iter().for_each(|condition| condition.operands(visit)),
            Refuse(sentence) => visit(Operand::Value(sentence)),
            Get(key) | Length(key) | TimeLeft(key) | Delete(key) => visit(Operand::Key(key)),
            Retime { key, .. } | Add { key, .. } | AddDecimal { key, .. } => visit(Operand::Key(key)),
            Put { key, value, .. } | Splice { key, bytes: value, .. } | Publish { channel: key, message: value } => {
                [Operand::Key(key), Operand::Value(value)].into_iter().for_each(visit)
            }
            Copy { from, to } | Move { from, to } => [from, to].map(Operand::Key).into_iter().for_each(visit),
            Scan { scan, .. } | Page { scan, .. } => visit(Operand::Range(&scan.range)),
            ScanOn { scan, from } => {
                visit(Operand::Range(&scan.range));
                if let Resume::Key(key) | Resume::KeyOfCursor(key, _) = from {
                    visit(Operand::Key(key));
                }
            }
            DeleteRange(range) | Clear(range) | Count(range) | RequireRead(range) => visit(Operand::Range(range)),
            QueryPast(query) => match &**query {
                PastQuery::Versions { key, .. } => visit(Operand::Key(key)),
                PastQuery::Differences { range, .. } => visit(Operand::Range(range)),
                PastQuery::RevisionAt { .. } => {}
            },
            Survey(prefix) => visit(Operand::Value(prefix)),
            DeleteList(part) => part.keys.iter().map(Operand::Key).for_each(visit),
            NoteUrl { url, .. } => visit(Operand::Key(url)),
            CountKeys | Grant { .. } | Lease { .. } | Leases | Trim(_) => {}
            HoldHistory | RequireRevision(_) | Compact(_) | BeginRevisions | ExtendLeases { .. } => {}
            ChangeAccess(_) | DescribeAccess(_) | BeginScript | CompareInSlices => {}
            RemoveMarks(_) | RemoveAllMarks | ListLeases { .. } | KeepWriteOrder | NoteRenewals(_) => {}
        }
    }
}

impl From<AccessChange> for Instruction {
    fn from(change: AccessChange) -> Instruction {
        Instruction::ChangeAccess(Box::new(change))
    }
}

impl From<AccessQuery> for Instruction {
    fn from(query: AccessQuery) -> Instruction {
        Instruction::DescribeAccess(Box::new(query))
    }
}

impl From<PastQuery> for Instruction {
    fn from(query: PastQuery) -> Instruction {
        Instruction::QueryPast(Box::new(query))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Routine {
    root: Instruction,
    demands: RoutineBounds,
}

impl Routine {
    pub fn new(root: Instruction) -> Routine {
        let demands = RoutineBounds::from_instruction(&root);
        Routine { root, demands }
    }

    pub fn root(&self) -> &Instruction {
        &self.root
    }

    pub fn demands(&self) -> &RoutineBounds {
        &self.demands
    }

    /// Returns the first error of `check` for the operands of all branches.
    pub fn try_each_operand<E>(&self, check: impl Fn(Operand<'_>) -> Result<(), E>) -> Result<(), E> {
        let mut result = Ok(());
        self.root.walk(0, &mut |instruction, _| {
            instruction.operands(&mut |operand| {
                if result.is_ok() {
                    result = check(operand);
                }
            });
        });
        result
    }

    pub fn has_operand(&self, is_wanted: impl Fn(Operand<'_>) -> bool) -> bool {
        self.try_each_operand(|operand| if is_wanted(operand) { Err(()) } else { Ok(()) }).is_err()
    }

    /// The instructions of all branches.
    pub fn instructions(&self) -> Vec<&Instruction> {
        let mut instructions = Vec::new();
        self.root.walk(0, &mut |instruction, _| instructions.push(instruction));
        instructions
    }
}
