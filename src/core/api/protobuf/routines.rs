//! Routines and their results as bytes, inside frames and log entries. `crate::encoding::packing` describes the single values.
//!
//! prost could not limit the elements of nested branches before it allocates them, so this codec is written by hand.
//!
//! ```text
//! instruction  | 0 if | list of conditions | list of instructions | list of instructions |
//!              | 1 refuse | sentence |
//!              | 2 get, 3 length, 4 time left, 14 delete | key |      | 5 count keys, 18 leases |
//!              | 6 scan, 7 page | scan | option: revision |      | 8 put | key | value | expiry |      | 9 retime | key | expiry |
//!              | 10 copy, 20 move | from | to |      | 11 splice | key | option: offset | bytes |      | 12 add | key | amount |
//!              | 13 add decimal | key | i128 |      | 15 delete range | range |      | 16 grant | id | ms |
//!              | 17 lease | id | with keys, one byte |      | 19 trim, 23 require, 24 compact | revision |
//!              | 21 clear | range |      | 22 hold history, 25 begin revisions |      | 26 extend leases | ms |
//!              | 27 note URL | node | URL |      | 28 count, 29 require read | range |
//!              | 30 | change |      | 31 | query |                          see `access::codec`
//!              | 32 begin script |      | 33 publish | channel | message |      | 34 scan on | scan | key |
//!              | 35 scan on | scan | cursor |      | 36 past | query |        | 37 survey | prefix |
//!              | 38 delete list | id of the list | number of the part | is the last one, one byte | list of keys |
//!              | 39 compare in slices |      | 40 remove marks | list of leases |      | 41 remove all marks |
//!              | 42 list leases | id |      | 43 keep write order |
//!              | 44 note renewals | list of: lease, time to live in ms, cluster time in ms |
//!              | 45 scan on | scan | key | cursor |
//! expiry       | 0 never, 1 kept |      | 2 after, 4 at | ms |      | 3 | lease |
//! condition        | 0 exists, 1 absent | key |      | 2 ttl | key | comparison, one byte | option: ms |
//!              | 3 unchanged | key | revision |      | 4 each | range | comparison | attribute |
//!              | 5 holds | key | hash |      | 6 lists, 7 counts | range | number |      | 8 prefix of Redis | prefix |
//!              | 9 previous held |      | 10 Redis only |
//! attribute    | 0 | value |      | 1 version, 2 created, 3 modified, 4 lease | number |
//! result       | revision before | oldest revision | instruction result |
//! instruction result
//!              | 0 done, 1 nothing |      | 2 | number |      | 3 | value |      | 4 | fault, one byte |
//!              | 5 branch | held, one byte | list of instruction results |      | 6 | page | list of: option: lease |
//!              | 7 lease | ms left | time to live in ms | list of keys |      | 8 | list of leases |      | 9 | report |
//!              | 10 | answer about the past |      | 11 | survey |          see `past` and `survey`
//!              | 12 | page of leases |                                    see `lease_list`
//! ```

use std::cell::Cell;

use bytes::Bytes;
use raftkv_base::limits::{FOUND_OVERHEAD_BYTES, ROUTINE_ANSWER_BYTES_MAX, ROUTINE_DEPTH_MAX, ROUTINE_PARTS_MAX};
use raftkv_base::{LeaseId, NodeId, Revision};

use super::fields::{Fields, Message};
use crate::access::{PackAccess, UnpackAccess};
use crate::encoding::decimal::Decimal;
use crate::encoding::packing::{Pack, Unpacker};
use crate::history::past::{PastAnswer, PastQuery};
use crate::keys::lease_list::LeasePage;
use crate::requests::redis::{Cursor, Resume};
use crate::requests::routine::{LISTED_LEASES_MAX, ListPart, Renewal};
use crate::{
    Attribute, Comparison, Expiry, Instruction, InstructionFault, InstructionResult, Routine, RoutineCondition,
    RoutineResult, SimpleWrite,
};

pub fn encode(routine: &Routine) -> Bytes {
    let mut out = Vec::with_capacity(routine.demands().cost_bytes);
    pack_instruction(&mut out, routine.root());
    out.into()
}

/// The keys and values of puts share the memory of `code`. The caller checks the limits of keys and values.
pub fn decode(code: &Bytes) -> Option<Routine> {
    let mut from = Unpacker(code);
    let root = ElementBudget(Cell::new(ROUTINE_PARTS_MAX)).instruction(code, &mut from, 0)?;
    from.end(Routine::new(root))
}

/// The code of a [`SimpleWrite`] that is a routine.
pub(super) enum SimpleRoutine<'a> {
    PutExpiring { key: &'a [u8], value: &'a [u8], ttl_ms: u64 },
    Add { key: &'a [u8], amount: i64 },
}

impl Message for SimpleRoutine<'_> {
    #[inline(always)]
    fn write(&self, out: &mut impl Fields) {
        let out = &mut FieldPacker(out);
        match *self {
            SimpleRoutine::PutExpiring { key, value, ttl_ms } => {
                out.tag(8).sized(key).sized(value).tag(2).number(ttl_ms)
            }
            SimpleRoutine::Add { key, amount } => out.tag(12).sized(key).signed(amount),
        };
    }
}

/// Packs values as the content of a field.
struct FieldPacker<'a, F>(&'a mut F);

impl<F: Fields> Pack for FieldPacker<'_, F> {
    #[inline(always)]
    fn raw(&mut self, bytes: &[u8]) -> &mut Self {
        self.0.raw(bytes);
        self
    }
}

/// `None`: the routine is no simple write. The caller checks the limits of the key and the value.
#[inline]
pub(super) fn decode_simple(code: &[u8]) -> Option<SimpleWrite<'_>> {
    let mut from = Unpacker(code);
    let write = match from.tag()? {
        8 => {
            let (key, value) = (from.sized()?, from.sized()?);
            let Expiry::AfterMs(ttl_ms) = unpack_expiry(&mut from)? else { return None };
            SimpleWrite::PutExpiring { key, value, ttl_ms }
        }
        12 => SimpleWrite::Add { key: from.sized()?, amount: from.signed()? },
        _ => return None,
    };
    from.end(write)
}

/// Leaves out the revision, which the answer has.
pub fn encode_result(result: &RoutineResult) -> Bytes {
    let mut out = Vec::new();
    pack_result(out.number(result.began.0).number(result.oldest.0), &result.returned);
    out.into()
}

pub fn decode_result(revision: Revision, bytes: &[u8]) -> Option<RoutineResult> {
    let mut from = Unpacker(bytes);
    let allowance = ElementBudget(Cell::new(ROUTINE_PARTS_MAX + ROUTINE_ANSWER_BYTES_MAX / FOUND_OVERHEAD_BYTES));
    let (began, oldest, returned) = (from.revision()?, from.revision()?, allowance.returned(&mut from, 0)?);
    from.end(RoutineResult { began, revision, oldest, returned })
}

fn pack_instruction<'o>(out: &'o mut Vec<u8>, instruction: &Instruction) -> &'o mut Vec<u8> {
    use Instruction::*;
    match instruction {
        If { conditions, then, otherwise } => {
            out.tag(0).list(conditions, pack_condition).list(then, pack_instruction).list(otherwise, pack_instruction)
        }
        Refuse(sentence) => out.tag(1).sized(sentence),
        Get(key) => out.tag(2).sized(key),
        Length(key) => out.tag(3).sized(key),
        TimeLeft(key) => out.tag(4).sized(key),
        CountKeys => out.tag(5),
        Scan { scan, at } => out.tag(6).scan(scan).option(at.map(|at| at.0), Pack::number),
        Page { scan, at } => out.tag(7).scan(scan).option(at.map(|at| at.0), Pack::number),
        Put { key, value, expiry } => pack_expiry(out.tag(8).sized(key).sized(value), *expiry),
        Retime { key, expiry } => pack_expiry(out.tag(9).sized(key), *expiry),
        Copy { from, to } => out.tag(10).sized(from).sized(to),
        Splice { key, offset, bytes } => out.tag(11).sized(key).option(*offset, Pack::number).sized(bytes),
        Add { key, amount } => out.tag(12).sized(key).signed(*amount),
        AddDecimal { key, amount } => out.tag(13).sized(key).raw(&amount.0.to_be_bytes()),
        Delete(key) => out.tag(14).sized(key),
        DeleteRange(range) => out.tag(15).range(range),
        Grant { id, ttl_ms } => out.tag(16).number(id.0).number(*ttl_ms),
        Lease { id, with_keys } => out.tag(17).number(id.0).tag((*with_keys).into()),
        Move { from, to } => out.tag(20).sized(from).sized(to),
        Leases => out.tag(18),
        Trim(oldest) => out.tag(19).number(oldest.0),
        Clear(range) => out.tag(21).range(range),
        HoldHistory => out.tag(22),
        RequireRevision(revision) => out.tag(23).number(revision.0),
        Compact(revision) => out.tag(24).number(revision.0),
        BeginRevisions => out.tag(25),
        ExtendLeases { now_ms } => out.tag(26).number(*now_ms),
        NoteUrl { node, url } => out.tag(27).number(node.get().into()).sized(url),
        Count(range) => out.tag(28).range(range),
        RequireRead(range) => out.tag(29).range(range),
        ChangeAccess(change) => out.tag(30).change(change),
        DescribeAccess(query) => out.tag(31).query(query),
        BeginScript => out.tag(32),
        Publish { channel, message } => out.tag(33).sized(channel).sized(message),
        ScanOn { scan, from: Resume::Key(key) } => out.tag(34).scan(scan).sized(key),
        ScanOn { scan, from: Resume::Cursor(cursor) } => out.tag(35).scan(scan).number(cursor.0),
        ScanOn { scan, from: Resume::KeyOfCursor(key, cursor) } => out.tag(45).scan(scan).sized(key).number(cursor.0),
        QueryPast(query) => query.pack(out.tag(36)),
        Survey(prefix) => out.tag(37).sized(prefix),
        DeleteList(part) => {
            out.tag(38).number(part.list).number(part.number).tag(part.is_last.into());
            out.list(&part.keys, |out, key| out.sized(key))
        }
        CompareInSlices => out.tag(39),
        RemoveMarks(leases) => out.tag(40).list(leases, |out, id| out.number(id.0)),
        RemoveAllMarks => out.tag(41),
        ListLeases { after } => out.tag(42).number(after.0),
        KeepWriteOrder => out.tag(43),
        NoteRenewals(renewals) => out
            .tag(44)
            .list(renewals, |out, renewal| out.number(renewal.lease.0).number(renewal.ttl_ms).number(renewal.at_ms)),
    }
}

fn unpack_renewal(from: &mut Unpacker<'_>) -> Option<Renewal> {
    Some(Renewal { lease: unpack_lease(from)?, ttl_ms: from.number()?, at_ms: from.number()? })
}

fn pack_expiry(out: &mut Vec<u8>, expiry: Expiry) -> &mut Vec<u8> {
    match expiry {
        Expiry::Never => out.tag(0),
        Expiry::Kept => out.tag(1),
        Expiry::AfterMs(ms) => out.tag(2).number(ms),
        Expiry::Lease(id) => out.tag(3).number(id.0),
        Expiry::AtMs(ms) => out.tag(4).number(ms),
    }
}

fn pack_condition<'o>(out: &'o mut Vec<u8>, condition: &RoutineCondition) -> &'o mut Vec<u8> {
    match condition {
        RoutineCondition::Exists(key) => out.tag(0).sized(key),
        RoutineCondition::Absent(key) => out.tag(1).sized(key),
        RoutineCondition::Ttl { key, how, ms } => out.tag(2).sized(key).tag(*how as u8).option(*ms, Pack::signed),
        RoutineCondition::Unchanged { key, since } => out.tag(3).sized(key).number(since.0),
        RoutineCondition::Holds { key, hash } => out.tag(5).sized(key).number(*hash),
        RoutineCondition::Lists { range, hash } => out.tag(6).range(range).number(*hash),
        RoutineCondition::Counts { range, keys } => out.tag(7).range(range).number(*keys),
        RoutineCondition::RedisPrefix(prefix) => out.tag(8).sized(prefix),
        RoutineCondition::PreviousHeld => out.tag(9),
        RoutineCondition::RedisOnly => out.tag(10),
        RoutineCondition::Each { range, how, attribute } => {
            out.tag(4).range(range).tag(*how as u8);
            match attribute {
                Attribute::Value(value) => out.tag(0).sized(value),
                Attribute::Version(number) => out.tag(1).signed(*number),
                Attribute::Created(number) => out.tag(2).signed(*number),
                Attribute::Modified(number) => out.tag(3).signed(*number),
                Attribute::Lease(number) => out.tag(4).signed(*number),
            }
        }
    }
}

fn pack_result<'o>(out: &'o mut Vec<u8>, returned: &InstructionResult) -> &'o mut Vec<u8> {
    match returned {
        InstructionResult::Done => out.tag(0),
        InstructionResult::Nothing => out.tag(1),
        InstructionResult::Number(number) => out.tag(2).signed(*number),
        InstructionResult::Value(value) => out.tag(3).sized(value),
        InstructionResult::Fault(fault) => out.tag(4).tag(*fault as u8),
        InstructionResult::Branch { held, results } => out.tag(5).tag((*held).into()).list(results, pack_result),
        InstructionResult::Page { page, leases } => {
            out.tag(6).page(page).list(leases, |out, lease| out.option(lease.map(|id| id.0), Pack::number))
        }
        InstructionResult::Lease { left_ms, ttl_ms, keys } => {
            out.tag(7).number(*left_ms).number(*ttl_ms).list(keys, |out, key| out.sized(key))
        }
        InstructionResult::Leases(ids) => out.tag(8).list(ids, |out, id| out.number(id.0)),
        InstructionResult::Access(report) => out.tag(9).report(report),
        InstructionResult::Past(answer) => answer.pack(out.tag(10)),
        InstructionResult::Survey(survey) => survey.pack(out.tag(11)),
        InstructionResult::LeasePage(page) => page.pack(out.tag(12)),
    }
}

/// The number of elements that all further lists may have together.
struct ElementBudget(Cell<usize>);

impl ElementBudget {
    fn list<'a, T>(&self, from: &mut Unpacker<'a>, unpack: impl Fn(&mut Unpacker<'a>) -> Option<T>) -> Option<Vec<T>> {
        from.list(self.0.get(), |from| {
            self.0.set(self.0.get().checked_sub(1)?);
            unpack(from)
        })
    }

    /// `from` reads a part of `code`.
    fn instruction(&self, code: &Bytes, from: &mut Unpacker<'_>, depth: usize) -> Option<Instruction> {
        use Instruction::*;
        let inner = |from: &mut Unpacker<'_>| self.instruction(code, from, depth + 1);
        Some(match from.tag().filter(|_| depth <= ROUTINE_DEPTH_MAX)? {
            0 => If {
                conditions: self.list(from, unpack_condition)?,
                then: self.list(from, inner)?,
                otherwise: self.list(from, inner)?,
            },
            1 => Refuse(from.bytes()?),
            2 => Get(from.bytes()?),
            3 => Length(from.bytes()?),
            4 => TimeLeft(from.bytes()?),
            5 => CountKeys,
            6 => Scan { scan: from.scan()?.into(), at: from.option(Unpacker::revision)? },
            7 => Page { scan: from.scan()?.into(), at: from.option(Unpacker::revision)? },
            8 => Put {
                key: code.slice_ref(from.sized()?),
                value: code.slice_ref(from.sized()?),
                expiry: unpack_expiry(from)?,
            },
            9 => Retime { key: from.bytes()?, expiry: unpack_expiry(from)? },
            10 => Copy { from: from.bytes()?, to: from.bytes()? },
            11 => Splice { key: from.bytes()?, offset: from.option(Unpacker::number)?, bytes: from.bytes()? },
            12 => Add { key: from.bytes()?, amount: from.signed()? },
            13 => AddDecimal { key: from.bytes()?, amount: Decimal(i128::from_be_bytes(from.array()?)) },
            14 => Delete(from.bytes()?),
            15 => DeleteRange(from.range()?),
            16 => Grant { id: unpack_lease(from)?, ttl_ms: from.number()? },
            17 => Lease { id: unpack_lease(from)?, with_keys: from.flag()? },
            18 => Leases,
            19 => Trim(from.revision()?),
            20 => Move { from: from.bytes()?, to: from.bytes()? },
            21 => Clear(from.range()?),
            22 => HoldHistory,
            23 => RequireRevision(from.revision()?),
            24 => Compact(from.revision()?),
            25 => BeginRevisions,
            26 => ExtendLeases { now_ms: from.number()? },
            27 => NoteUrl { node: NodeId::new(from.number()?.try_into().ok()?)?, url: from.bytes()? },
            28 => Count(from.range()?),
            29 => RequireRead(from.range()?),
            30 if depth == 0 => from.change()?.into(),
            31 if depth == 0 => from.query()?.into(),
            32 => BeginScript,
            33 => Publish { channel: from.bytes()?, message: from.bytes()? },
            34 => ScanOn { scan: from.scan()?.into(), from: Resume::Key(from.bytes()?) },
            35 => ScanOn { scan: from.scan()?.into(), from: Resume::Cursor(Cursor(from.number()?)) },
            45 => {
                ScanOn { scan: from.scan()?.into(), from: Resume::KeyOfCursor(from.bytes()?, Cursor(from.number()?)) }
            }
            36 if depth == 0 => PastQuery::unpack(from)?.into(),
            37 if depth == 0 => Survey(from.bytes()?),
            38 if depth == 0 => DeleteList(Box::new(ListPart {
                list: from.number()?,
                number: from.number()?,
                is_last: from.flag()?,
                keys: self.list(from, Unpacker::bytes)?,
            })),
            39 => CompareInSlices,
            40 => RemoveMarks(self.list(from, unpack_lease)?),
            41 => RemoveAllMarks,
            42 if depth == 0 => ListLeases { after: unpack_lease(from)? },
            43 => KeepWriteOrder,
            44 => NoteRenewals(self.list(from, unpack_renewal)?),
            _ => return None,
        })
    }

    fn returned(&self, from: &mut Unpacker<'_>, depth: usize) -> Option<InstructionResult> {
        const FAULTS: [InstructionFault; 4] = [
            InstructionFault::NoInteger,
            InstructionFault::NoDecimal,
            InstructionFault::Overflow,
            InstructionFault::ValueTooLarge,
        ];
        Some(match from.tag().filter(|_| depth <= ROUTINE_DEPTH_MAX)? {
            0 => InstructionResult::Done,
            1 => InstructionResult::Nothing,
            2 => InstructionResult::Number(from.signed()?),
            3 => InstructionResult::Value(from.sized()?.into()),
            4 => InstructionResult::Fault(*FAULTS.get(usize::from(from.tag()?))?),
            5 => InstructionResult::Branch {
                held: from.flag()?,
                results: self.list(from, |from| self.returned(from, depth + 1))?,
            },
            6 => InstructionResult::Page {
                page: from.page()?.into(),
                leases: self.list(from, |from| from.option(unpack_lease))?,
            },
            7 => InstructionResult::Lease {
                left_ms: from.number()?,
                ttl_ms: from.number()?,
                keys: self.list(from, Unpacker::bytes)?,
            },
            8 => InstructionResult::Leases(from.list(LISTED_LEASES_MAX, unpack_lease)?),
            9 if depth == 0 => InstructionResult::Access(from.report()?.into()),
            10 if depth == 0 => InstructionResult::Past(PastAnswer::unpack(from)?.into()),
            11 if depth == 0 => InstructionResult::Survey(crate::keys::survey::Survey::unpack(from)?.into()),
            12 if depth == 0 => InstructionResult::LeasePage(LeasePage::unpack(from)?.into()),
            _ => return None,
        })
    }
}

fn unpack_lease(from: &mut Unpacker<'_>) -> Option<LeaseId> {
    from.number().map(LeaseId)
}

fn unpack_expiry(from: &mut Unpacker<'_>) -> Option<Expiry> {
    match from.tag()? {
        0 => Some(Expiry::Never),
        1 => Some(Expiry::Kept),
        2 => from.number().map(Expiry::AfterMs),
        3 => unpack_lease(from).map(Expiry::Lease),
        4 => from.number().map(Expiry::AtMs),
        _ => None,
    }
}

fn unpack_condition(from: &mut Unpacker<'_>) -> Option<RoutineCondition> {
    let how = |from: &mut Unpacker<'_>| Comparison::ALL.get(usize::from(from.tag()?)).copied();
    Some(match from.tag()? {
        0 => RoutineCondition::Exists(from.bytes()?),
        1 => RoutineCondition::Absent(from.bytes()?),
        2 => RoutineCondition::Ttl { key: from.bytes()?, how: how(from)?, ms: from.option(Unpacker::signed)? },
        3 => RoutineCondition::Unchanged { key: from.bytes()?, since: from.revision()? },
        4 => RoutineCondition::Each { range: from.range()?, how: how(from)?, attribute: unpack_attribute(from)? },
        5 => RoutineCondition::Holds { key: from.bytes()?, hash: from.number()? },
        6 => RoutineCondition::Lists { range: from.range()?, hash: from.number()? },
        7 => RoutineCondition::Counts { range: from.range()?, keys: from.number()? },
        8 => RoutineCondition::RedisPrefix(from.bytes()?),
        9 => RoutineCondition::PreviousHeld,
        10 => RoutineCondition::RedisOnly,
        _ => return None,
    })
}

fn unpack_attribute(from: &mut Unpacker<'_>) -> Option<Attribute> {
    match from.tag()? {
        0 => from.bytes().map(Attribute::Value),
        1 => from.signed().map(Attribute::Version),
        2 => from.signed().map(Attribute::Created),
        3 => from.signed().map(Attribute::Modified),
        4 => from.signed().map(Attribute::Lease),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KeyRange;
    use crate::requests::redis::ScriptCall;
    use crate::testing::from_hex;

    /// The golden directories hold the other instructions.
    #[test]
    fn a_move_keeps_its_bytes() {
        let routine = Routine::new(Instruction::Move { from: "a".into(), to: "b".into() });
        assert_eq!(encode(&routine), &b"\x14\0\0\0\x01a\0\0\0\x01b"[..]);
    }

    /// Logs of format 10 hold these bytes.
    #[test]
    fn the_instructions_for_redis_keep_their_bytes() {
        use Instruction::*;
        let (key, scan) = (|| Bytes::from("k"), Box::new(crate::Scan::keys(KeyRange::prefix("a")).limit(3)));
        let golden = [
            (BeginScript, "20"),
            (Publish { channel: key(), message: "m".into() }, "21 000000016b 000000016d"),
            (Retime { key: key(), expiry: Expiry::AtMs(5) }, "09 000000016b 04 0000000000000005"),
            (
                ScanOn { scan: scan.clone(), from: Resume::Key(key()) },
                "22 0000000161 01 0000000162 00 01 0000000000000003 000000016b",
            ),
            (
                ScanOn { scan: scan.clone(), from: Resume::KeyOfCursor(key(), Cursor(5)) },
                "2d 0000000161 01 0000000162 00 01 0000000000000003 000000016b 0000000000000005",
            ),
            (
                ScanOn { scan, from: Resume::Cursor(Cursor(5)) },
                "23 0000000161 01 0000000162 00 01 0000000000000003 0000000000000005",
            ),
        ];
        for (instruction, digits) in golden {
            assert_eq!(*pack_instruction(&mut Vec::new(), &instruction), from_hex(digits), "{instruction:?}");
        }
    }

    #[test]
    fn the_conditions_for_redis_keep_their_bytes() {
        use RoutineCondition::*;
        let golden = [
            (Holds { key: "k".into(), hash: 9 }, "05 000000016b 0000000000000009"),
            (Lists { range: KeyRange::prefix("a"), hash: 9 }, "06 0000000161 01 0000000162 0000000000000009"),
            (Counts { range: KeyRange::default(), keys: 9 }, "07 00000000 00 0000000000000009"),
            (RedisPrefix("p".into()), "08 0000000170"),
            (PreviousHeld, "09"),
            (RedisOnly, "0a"),
        ];
        for (condition, digits) in golden {
            assert_eq!(*pack_condition(&mut Vec::new(), &condition), from_hex(digits), "{condition:?}");
        }
    }

    /// Nodes of different versions forward such calls to each other.
    #[test]
    fn the_call_of_a_script_keeps_its_bytes() {
        let call = ScriptCall {
            commands: vec![vec!["w".into()]],
            form: crate::requests::redis::ScriptForm::Transaction,
            watched: vec![("k".into(), Revision(5))],
            key_prefix: "b".into(),
            has_home: false,
            database: 7,
            is_resp3: true,
            client: None,
        };
        let digits = "07 03 01 00 0000000162 0000000000000001 000000016b 0000000000000005 0000000000000001 0000000000000001 0000000177";
        assert_eq!(call.encode(), from_hex(digits));
    }
}
