//! Random scans, transactions, leases and polls, with their results.

use super::*;
use crate::api::{Change, ChangePage, LeaseCommand, LeaseResult, Lifetime, TimeLeft, Watch, WatchPoll};

fn range(random: &mut Random) -> KeyRange {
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
        let expected = match random.below(6) {
            0 => Expected::Exists,
            1 => Expected::Absent,
            2 => Expected::Value(how, bytes(random, 0)),
            3 => Expected::Version(how, number(random)),
            4 => Expected::Revision(how, revision(random)),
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
