//! Random scans, transactions, leases, polls and routines, with their results.

use super::*;
use crate::encoding::decimal::Decimal;
use crate::keys::lease_list::{LeasePage, ListedLease};
use crate::keys::survey::{KeyGroup, Survey};
use crate::requests::redis::{Cursor, DATABASES, Resume, ScriptCall, ScriptForm};
use crate::{
    Attribute, Change, ChangePage, Expiry, Instruction, InstructionFault, InstructionResult, LeaseCommand, LeaseResult,
    Lifetime, RoutineCondition, RoutineResult, TimeLeft, Watch, WatchPoll,
};

pub(super) fn range(random: &mut Random) -> KeyRange {
    KeyRange { start: bytes(random, 0), end: maybe(random, |random| bytes(random, 0)) }
}

pub fn scan(random: &mut Random) -> Scan {
    let scan = [Scan::pairs, Scan::keys, Scan::count][random.below(3) as usize](range(random)).limit(number(random));
    if flag(random) { scan.descending() } else { scan }
}

pub fn transaction(random: &mut Random) -> Transaction {
    let condition = |random: &mut Random| {
        let how =
            [Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater][random.below(4) as usize];
        let expected = match random.below(7) {
            0 => Expected::Exists,
            1 => Expected::Absent,
            2 => Expected::Value(how, bytes(random, 0)),
            3 => Expected::Version(how, number(random)),
            4 => Expected::Revision(how, revision(random)),
            5 => Expected::Number(how, number(random).cast_signed()),
            _ => Expected::Created(how, revision(random)),
        };
        Condition::new(bytes(random, 1), expected)
    };
    let action = |random: &mut Random| match random.below(8) {
        0 => Action::add(bytes(random, 1), random.next().cast_signed() >> random.below(64)),
        1 => Action::DeleteRange(range(random)),
        2 => Action::get(bytes(random, 1)),
        3 => Action::Scan(scan(random)),
        4 => Action::put_expiring(bytes(random, 1), bytes(random, 0), lifetime(random)),
        _ => operation(random).into(),
    };
    let mut made = Transaction::new();
    (made.conditions, made.then, made.otherwise) =
        (several(random, condition), several(random, action), several(random, action));
    made
}

pub fn once(random: &mut Random) -> Request {
    let write = match random.below(4) {
        3 => Request::Lease(lease_command(random)),
        0 => Request::Write(operation(random)),
        1 => Request::Writes(vec![operation(random), operation(random)]),
        _ => transaction(random).into(),
    };
    let (session, number) = (SessionId(number(random).max(1)), number(random).max(1));
    Request::Once { id: WriteId { session, number, confirmed: random.below(number) }, write: Box::new(write) }
}

pub fn found(random: &mut Random) -> Found {
    let (create_revision, mod_revision) = (revision(random), revision(random));
    Found { value: bytes(random, 0).into(), create_revision, mod_revision, version: number(random) }
}

pub fn page(random: &mut Random) -> ScanPage {
    let pairs = several(random, |random| (bytes(random, 1), found(random)));
    let next = maybe(random, |random| bytes(random, 1));
    ScanPage { content: scan(random).content, pairs, count: number(random), next }
}

pub fn transaction_result(random: &mut Random) -> TransactionResult {
    let unmet = |random: &mut Random| {
        let [condition, value_bytes] = [(); 2].map(|()| random.below(5000) as usize);
        Unmet { condition, found: maybe(random, found), value_bytes }
    };
    let result = |random: &mut Random| match random.below(6) {
        0 => ActionResult::Put,
        1 => ActionResult::Deleted { existed: flag(random) },
        2 => ActionResult::Number(random.next().cast_signed()),
        3 => ActionResult::DeletedRange { count: number(random) },
        4 => ActionResult::Value(maybe(random, found)),
        _ => ActionResult::Scanned(page(random)),
    };
    TransactionResult { revision: revision(random), unmet: maybe(random, unmet), results: several(random, result) }
}

fn ttl(random: &mut Random) -> Duration {
    Duration::from_millis(100 + number(random) % (1 << 33))
}

fn lifetime(random: &mut Random) -> Lifetime {
    if flag(random) { Lifetime::Ttl(ttl(random)) } else { Lifetime::Lease(LeaseId(number(random))) }
}

pub fn lease_command(random: &mut Random) -> LeaseCommand {
    let id = LeaseId(number(random));
    [LeaseCommand::Grant { ttl: ttl(random) }, LeaseCommand::Keep(id), LeaseCommand::End(id)][random.below(3) as usize]
}

pub fn lease_result(random: &mut Random) -> LeaseResult {
    let (ttl, keys) = (ttl(random), number(random));
    [LeaseResult::Granted(LeaseId(keys)), LeaseResult::Kept { ttl }, LeaseResult::Ended { keys }]
        [random.below(3) as usize]
}

pub fn time_left(random: &mut Random) -> TimeLeft {
    let mut made = TimeLeft::default();
    (made.time, made.lease, made.keys) = (ttl(random), maybe(random, number).map(LeaseId), number(random));
    made
}

pub fn poll(random: &mut Random) -> WatchPoll {
    let mut watch = Watch::range(range(random));
    (watch.from, watch.with_previous) = (maybe(random, revision), flag(random));
    let mut made = WatchPoll::default();
    (made.watch, made.from_key, made.wait) = (watch, bytes(random, 0), maybe(random, ttl).unwrap_or_default());
    made
}

pub fn change_page(random: &mut Random) -> ChangePage {
    let change = |random: &mut Random| {
        Change::new(revision(random), bytes(random, 1), maybe(random, found), maybe(random, found))
    };
    let mut made = ChangePage::default();
    (made.changes, made.next, made.next_key) = (several(random, change), revision(random), bytes(random, 0));
    made
}

pub fn one_of<T, const N: usize>(choices: [T; N], random: &mut Random) -> T {
    choices.into_iter().nth(random.below(N as u64) as usize).expect("the index is in the range")
}

fn condition(random: &mut Random) -> RoutineCondition {
    let (key, signed) = (bytes(random, 1), random.next().cast_signed());
    let how = one_of([Comparison::Equal, Comparison::NotEqual, Comparison::Less, Comparison::Greater], random);
    let numeric = one_of::<fn(_) -> _, _>(
        [Attribute::Version, Attribute::Created, Attribute::Modified, Attribute::Lease],
        random,
    );
    match random.below(10) {
        0 => one_of::<fn(_) -> _, _>([RoutineCondition::Exists, RoutineCondition::Absent], random)(key),
        1 => RoutineCondition::Ttl { key, how, ms: flag(random).then_some(signed) },
        2 => RoutineCondition::Unchanged { key, since: revision(random) },
        3 => RoutineCondition::Holds { key, hash: random.next() },
        4 => RoutineCondition::Lists { range: range(random), hash: random.next() },
        5 => RoutineCondition::Counts { range: range(random), keys: number(random) },
        6 => RoutineCondition::RedisPrefix(bytes(random, 0)),
        7 => one_of([RoutineCondition::PreviousHeld, RoutineCondition::RedisOnly], random),
        _ => RoutineCondition::Each {
            range: range(random),
            how,
            attribute: one_of([numeric(signed), Attribute::Value(key)], random),
        },
    }
}

pub fn instruction(random: &mut Random) -> Instruction {
    use Instruction::*;
    let (key, id, amount) = (bytes(random, 1), LeaseId(number(random)), random.next().cast_signed());
    let expiry =
        one_of([Expiry::Never, Expiry::Kept, Expiry::AfterMs(id.0), Expiry::Lease(id), Expiry::AtMs(id.0)], random);
    match random.below(14) {
        0 => If {
            conditions: several(random, condition),
            then: several(random, instruction),
            otherwise: several(random, instruction),
        },
        1 => Instruction::Scan { scan: scan(random).into(), at: maybe(random, revision) },
        2 => Page { scan: scan(random).into(), at: maybe(random, revision) },
        3 => Put { key, value: bytes(random, 0), expiry },
        4 => Retime { key, expiry },
        5 if flag(random) => Move { from: key, to: bytes(random, 1) },
        5 => Copy { from: key, to: bytes(random, 1) },
        6 => Splice { key, offset: maybe(random, number), bytes: bytes(random, 0) },
        7 => Add { key, amount },
        8 => AddDecimal { key, amount: Decimal(i128::from(amount) << 40) },
        9 => one_of([Grant { id, ttl_ms: number(random) }, Lease { id, with_keys: flag(random) }, Leases], random),
        10 if flag(random) => {
            let (at, url) = (revision(random), key);
            let extend = ExtendLeases { now_ms: number(random) };
            let note = NoteUrl { node: super::node(3), url };
            one_of(
                [Clear(range(random)), HoldHistory, RequireRevision(at), Compact(at), BeginRevisions, extend, note],
                random,
            )
        }
        10 if flag(random) => one_of::<fn(_) -> _, _>([Count, RequireRead], random)(range(random)),
        10 => one_of(
            [
                CountKeys,
                CompareInSlices,
                KeepWriteOrder,
                RemoveMarks(vec![id]),
                RemoveAllMarks,
                NoteRenewals(vec![crate::requests::routine::Renewal {
                    lease: id,
                    ttl_ms: amount.unsigned_abs(),
                    at_ms: !id.0,
                }]),
                DeleteRange(range(random)),
                Trim(revision(random)),
            ],
            random,
        ),
        11 => one_of([BeginScript, Publish { channel: key, message: bytes(random, 0) }], random),
        12 => {
            let cursor = Cursor(random.next());
            let from =
                one_of([Resume::Key(key.clone()), Resume::Cursor(cursor), Resume::KeyOfCursor(key, cursor)], random);
            ScanOn { scan: scan(random).into(), from }
        }
        _ => one_of::<fn(_) -> _, _>([Refuse, Get, Length, TimeLeft, Delete], random)(key),
    }
}

pub fn script_call(random: &mut Random) -> ScriptCall {
    let command = |random: &mut Random| (0..1 + random.below(3)).map(|_| bytes(random, 0)).collect();
    let form = one_of([ScriptForm::Single, ScriptForm::Transaction, ScriptForm::Pipeline], random);
    let watched = several(random, |random| (bytes(random, 1), revision(random)));
    ScriptCall {
        commands: match form {
            ScriptForm::Single => vec![command(random)],
            ScriptForm::Transaction => several(random, command),
            ScriptForm::Pipeline => vec![command(random), command(random)],
        },
        form,
        watched: if form == ScriptForm::Pipeline { Vec::new() } else { watched },
        key_prefix: bytes(random, 0),
        has_home: flag(random),
        database: random.below(DATABASES.into()) as u8,
        is_resp3: flag(random),
        client: None,
    }
}

fn returned(random: &mut Random) -> InstructionResult {
    let lease = |random: &mut Random| LeaseId(number(random));
    match random.below(8) {
        0 => InstructionResult::Branch { held: flag(random), results: several(random, returned) },
        1 => InstructionResult::Page {
            page: page(random).into(),
            leases: several(random, |random| maybe(random, lease)),
        },
        2 => InstructionResult::Lease {
            left_ms: number(random),
            ttl_ms: number(random),
            keys: several(random, |random| bytes(random, 1)),
        },
        3 => InstructionResult::Leases(several(random, lease)),
        4 => InstructionResult::Fault(one_of(
            [
                InstructionFault::NoInteger,
                InstructionFault::NoDecimal,
                InstructionFault::Overflow,
                InstructionFault::ValueTooLarge,
            ],
            random,
        )),
        _ => one_of(
            [
                InstructionResult::Done,
                InstructionResult::Nothing,
                InstructionResult::Number(random.next().cast_signed()),
                InstructionResult::Value(bytes(random, 0).into()),
            ],
            random,
        ),
    }
}

pub fn routine_result(random: &mut Random) -> RoutineResult {
    RoutineResult {
        began: revision(random),
        revision: revision(random),
        oldest: revision(random),
        // A report must be the whole result.
        returned: if random.below(9) == 0 {
            InstructionResult::Access(access_report(random).into())
        } else if random.below(9) == 0 {
            InstructionResult::Survey(survey(random).into())
        } else if random.below(9) == 0 {
            InstructionResult::LeasePage(lease_page(random).into())
        } else if random.below(9) == 0 {
            InstructionResult::Past(super::past_answer(random).into())
        } else {
            returned(random)
        },
    }
}

fn survey(random: &mut Random) -> Survey {
    let group = |random: &mut Random| {
        let [keys, size, writes, reads] = [0; 4].map(|_| number(random));
        KeyGroup { prefix: bytes(random, 0), keys, bytes: size, writes, reads }
    };
    Survey { groups: several(random, group) }
}

fn lease_page(random: &mut Random) -> LeasePage {
    let lease = |random: &mut Random| {
        let [id, ttl_ms, left_ms, keys] = [0; 4].map(|_| number(random));
        let owner = flag(random).then(|| format!("user {keys}"));
        ListedLease { id: LeaseId(id), ttl_ms, left_ms, keys, owner }
    };
    LeasePage { leases: several(random, lease), next_after: flag(random).then(|| LeaseId(number(random))) }
}
