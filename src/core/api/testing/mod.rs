//! Random values of every request, reply and command, for the tests of the codecs and for `tests/fuzz`.

mod access;
mod data;
mod load;
mod past;
pub mod slow;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use raftkv_base::{InstanceId, LeaseId, LogIndex, NodeId, Random, Revision, Role, SessionId, Stage, Term};

pub use self::access::*;
pub use self::data::*;
pub use self::past::*;
use crate::access::Caller;
use crate::monitoring::health::{HealthReport, ProblemReport, Severity};
use crate::{
    Action, ActionResult, Command, CommandKind, Comparison, Condition, Envelope, Error, ErrorCode, Expected, Found,
    GroupAdmission, IfNotLeading, ImageChunk, KeyRange, Latency, Leader, MemberChange, MemberList, MemberRole,
    MemberStatus, Operation, OperationProgress, Outcome, PeerStatus, Percentiles, ReadBy, Reply, Report, Request, Scan,
    ScanPage, ScrubStatus, SimpleExpected, SimpleWrite, SlowCommand, StageLatency, Status, StoredData, StoredSnapshot,
    TakenBackup, TraceCommand, Transaction, TransactionResult, Unmet, WriteGroup, WriteId, Written,
};

pub const fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// Returns the only frame in `out`, without its length.
pub fn only_frame(mut out: BytesMut) -> Bytes {
    let frame = crate::protobuf::take_frame(&mut out, usize::MAX).unwrap().expect("one whole frame");
    assert!(out.is_empty(), "more than one frame");
    frame
}

/// The buffer of a connection that has received `message` as a frame.
pub fn framed(message: &[u8]) -> BytesMut {
    let length = u32::try_from(message.len()).unwrap();
    BytesMut::from(&[&length.to_be_bytes()[..], message].concat()[..])
}

/// Ignores spaces.
pub fn from_hex(digits: &str) -> Vec<u8> {
    let digits = digits.replace(' ', "");
    (0..digits.len()).step_by(2).map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

/// Small numbers, and numbers at the ends of ranges. None is above the limit for counters.
pub fn number(random: &mut Random) -> u64 {
    let edges = [0, 1, 127, 128, u64::from(u32::MAX), 1 << 32, u64::MAX / 2];
    match random.below(2) {
        0 => random.below(1000),
        _ => edges[random.below(edges.len() as u64) as usize],
    }
}

/// Half of the bytes have a meaning for a decoder, and half are random.
pub fn bytes(random: &mut Random, length_min: u64) -> Bytes {
    const TELLING: &[u8] = b"\0\x01 \"\\(\n\r\t\x1b\x7f\x80\xc2\x85\xffENDERROKx";
    let length = length_min + random.below(12);
    let byte = |random: &mut Random| match random.below(2) {
        0 => TELLING[random.below(TELLING.len() as u64) as usize],
        _ => random.next() as u8,
    };
    (0..length).map(|_| byte(random)).collect()
}

pub fn flag(random: &mut Random) -> bool {
    random.below(2) == 0
}

pub fn maybe<T>(random: &mut Random, make: impl FnOnce(&mut Random) -> T) -> Option<T> {
    flag(random).then(|| make(random))
}

pub fn several<T>(random: &mut Random, make: impl FnMut(&mut Random) -> T) -> Vec<T> {
    let mut make = make;
    (0..random.below(4)).map(|_| make(random)).collect()
}

pub fn text(random: &mut Random) -> String {
    String::from_utf8_lossy(&bytes(random, 0)).into_owned()
}

pub fn any_node(random: &mut Random) -> NodeId {
    NodeId::new(1 + random.below(u64::from(u32::MAX)) as u32).unwrap()
}

fn revision(random: &mut Random) -> Revision {
    Revision(number(random))
}

pub fn operation(random: &mut Random) -> Operation {
    let key = bytes(random, 1);
    match random.below(2) {
        0 => Operation::Put { key, value: bytes(random, 0) },
        _ => Operation::Delete { key },
    }
}

pub fn simple_write<'a>(random: &mut Random, key: &'a [u8], value: &'a [u8]) -> SimpleWrite<'a> {
    let (how, at) = (Comparison::ALL[random.below(Comparison::ALL.len() as u64) as usize], revision(random));
    let expected = [
        SimpleExpected::Exists,
        SimpleExpected::Absent,
        SimpleExpected::Version(how, at.0),
        SimpleExpected::Revision(how, at),
        SimpleExpected::Created(how, at),
    ];
    match random.below(5) {
        4 => SimpleWrite::PutIf { key, value, expected: expected[random.below(5) as usize] },
        0 => SimpleWrite::Put { key, value },
        1 => SimpleWrite::Delete { key },
        2 => SimpleWrite::PutExpiring { key, value, ttl_ms: number(random) },
        _ => SimpleWrite::Add { key, amount: number(random).cast_signed() * if flag(random) { 1 } else { -1 } },
    }
}

fn group(random: &mut Random) -> WriteGroup {
    let mut group = WriteGroup::new(if flag(random) { GroupAdmission::EachWrite } else { GroupAdmission::AllOrNone });
    let (key, value) = (bytes(random, 1), bytes(random, 0));
    assert!(group.push_simple(&simple_write(random, &key, &value)));
    for request in several(random, request) {
        // The write group declines most requests.
        let _ = group.push(request);
    }
    group
}

fn group_result(random: &mut Random) -> Result<Outcome, Error> {
    let revision = revision(random);
    match random.below(4) {
        0 => Err(Error::new(ErrorCode::NoSpace, text(random))),
        1 => Ok(Outcome::Put { revision }),
        2 => Ok(Outcome::Deleted { revision, existed: flag(random) }),
        _ => Ok(Outcome::Lease { revision, result: lease_result(random) }),
    }
}

pub fn request(random: &mut Random) -> Request {
    match random.below(33) {
        31 => Request::Slow(if flag(random) { SlowCommand::List } else { SlowCommand::Reset }),
        32 => Request::Trace(if flag(random) { TraceCommand::Begin } else { TraceCommand::End }),
        9 if flag(random) => one_of(
            [
                Request::WholeImage,
                Request::ExportImage { prefix: bytes(random, 0) },
                Request::EtcdImage { taken_ms: 7, cluster_name: "name".into(), may_be_stale: false },
                Request::Log(Box::new(log_poll(random))),
            ],
            random,
        ),
        30 => Request::Script(script_call(random).into()),
        29 => Request::HashPassword(secret(random)),
        28 => Request::Login(Box::new(credentials(random))),
        27 if random.below(4) == 0 => crate::Instruction::Survey(bytes(random, 0)).into(),
        27 if random.below(4) == 0 => {
            crate::Instruction::ListLeases { after: raftkv_base::LeaseId(number(random)) }.into()
        }
        27 if flag(random) => crate::Instruction::from(past_query(random)).into(),
        27 => access_instruction(random).into(),
        26 => Request::WriteGroup(Box::new(group(random))),
        25 if random.below(4) == 0 => {
            let keys = vec![bytes(random, 1), bytes(random, 1)];
            let part =
                crate::requests::routine::ListPart { list: random.next(), number: 0, is_last: flag(random), keys };
            crate::Instruction::DeleteList(Box::new(part)).into()
        }
        25 => instruction(random).into(),
        21 => Request::Lease(lease_command(random)),
        22 => Request::LeaseTimeLeft(LeaseId(number(random))),
        23 => Request::KeyTimeLeft(bytes(random, 1)),
        24 if flag(random) => Request::WatchSet(Box::new(watch_set_call(random))),
        24 => Request::Changes(Box::new(poll(random))),
        16 => Request::GetAt { key: bytes(random, 1), revision: revision(random) },
        17 => Request::Scan { scan: Box::new(scan(random)), revision: maybe(random, revision) },
        18 => transaction(random).into(),
        19 => Request::OpenSession,
        20 => once(random),
        0 | 1 => Request::Write(operation(random)),
        9 => Request::Image { prefix: bytes(random, 0) },
        10 => Request::ImageChunk { image: random.next(), chunk: random.next() as u32 },
        11 if flag(random) => {
            use crate::MemberRequest::{Load, Slow, Status, Storage};
            let questions = [Status, Storage, Slow, Load { after_ms: number(random) }];
            Request::OfMember { node: any_node(random), question: one_of(questions, random) }
        }
        11 => Request::Storage,
        12 => Request::Report,
        13 if flag(random) => Request::ChangeMembersWithReason { change: member_change(random), force: flag(random) },
        13 => Request::ChangeMembers { change: member_change(random), force: flag(random) },
        14 => maybe(random, any_node).map_or(Request::Members, |node| Request::MembersBeforeStop { node }),
        15 => Request::Transfer { to: maybe(random, any_node) },
        7 => Request::Writes((0..1 + random.below(4)).map(|_| operation(random)).collect()),
        2 => Request::Get { key: bytes(random, 1), revision: maybe(random, revision) },
        3 => Request::List {
            prefix: bytes(random, 0),
            after: maybe(random, |random| bytes(random, 0)),
            limit: number(random) as usize,
            revision: maybe(random, revision),
        },
        4 => Request::Scrub,
        5 if flag(random) => Request::Load { after_ms: number(random) },
        5 => Request::Latency,
        8 => Request::Snapshot { at_least: LogIndex(number(random)) },
        _ => Request::Status,
    }
}

/// A value that is valid for `request`.
pub fn if_not_leading(random: &mut Random, request: &Request) -> IfNotLeading {
    match random.below(3) {
        _ if request.is_for_backup() || matches!(request, Request::Changes(_) | Request::WatchSet(_)) => {
            IfNotLeading::Read
        }
        0 => IfNotLeading::Refuse,
        1 => IfNotLeading::Forward,
        _ => ReadBy::Any.if_not_leading(request),
    }
}

fn watch_set_call(random: &mut Random) -> crate::WatchSetCall {
    let add = several(random, |random| (number(random), poll(random).watch));
    crate::WatchSetCall { number: number(random), add, remove: several(random, number), wait: poll(random).wait }
}

fn watch_set_page(random: &mut Random) -> crate::WatchSetPage {
    let changes = change_page(random).changes;
    crate::WatchSetPage {
        events: changes.into_iter().map(|change| (change, several(random, number))).collect(),
        is_unfinished: flag(random),
        complete: revision(random),
        ended: several(random, |random| {
            (number(random), crate::Error::new(ErrorCode::RevisionCompacted, text(random)))
        }),
    }
}

fn leader(random: &mut Random) -> Leader {
    Leader { id: any_node(random), address: text(random).into() }
}

pub fn reply(random: &mut Random) -> Reply {
    let result = match random.below(4) {
        0 => {
            let code = ErrorCode::ALL[random.below(ErrorCode::ALL.len() as u64) as usize];
            Err(Error::new(code, text(random)))
        }
        _ => Ok(outcome(random)),
    };
    Reply { result, leader: maybe(random, leader) }
}

fn outcome(random: &mut Random) -> Outcome {
    let at = revision(random);
    match random.below(25) {
        23 => Outcome::Slow(Box::new(slow::slow_list(random))),
        24 => Outcome::Trace(several(random, slow::timeline)),
        22 => Outcome::Script(bytes(random, 0)),
        21 => Outcome::Hashed(secret(random)),
        20 => Outcome::LoggedIn(identity(random).into()),
        19 => Outcome::WriteGroup(several(random, group_result)),
        18 => Outcome::Routine(Box::new(routine_result(random))),
        15 => Outcome::Lease { revision: at, result: lease_result(random) },
        16 => Outcome::TimeLeft { revision: at, left: maybe(random, time_left) },
        17 if flag(random) => Outcome::WatchSet { revision: at, page: Box::new(watch_set_page(random)) },
        17 => Outcome::Changes { revision: at, page: Box::new(change_page(random)) },
        0 => Outcome::Put { revision: at },
        8 if flag(random) => Outcome::Log(Box::new(log_page(random))),
        8 => Outcome::ImageChunk(Box::new(image_chunk(random))),
        9 => Outcome::Storage(Box::new(storage(random))),
        10 => Outcome::Report(Box::new(report(random))),
        11 => Outcome::Members(Box::new(member_list(random))),
        6 => Outcome::Writes { revision: at, written: several(random, written) },
        1 => Outcome::Deleted { revision: at, existed: flag(random) },
        2 => Outcome::Value { revision: at, found: maybe(random, found) },
        12 => Outcome::Scanned { revision: at, page: Box::new(page(random)) },
        13 => Outcome::Transaction(Box::new(transaction_result(random))),
        14 => Outcome::Session { revision: at, id: SessionId(number(random)) },
        3 => Outcome::Keys { revision: at, keys: several(random, |random| bytes(random, 1)), more: flag(random) },
        4 if flag(random) => Outcome::Load(Box::new(load::node_load(random))),
        4 => Outcome::Latency(Box::new(latency(random))),
        7 => Outcome::Snapshot {
            revision: at,
            index: LogIndex(number(random)),
            bytes: number(random),
            keys: number(random),
        },
        _ => Outcome::Status(Box::new(status(random))),
    }
}

fn member_change(random: &mut Random) -> MemberChange {
    let (id, address) = (any_node(random), format!("h{}:1", random.below(100)).into());
    let peer_urls = ["http://a:1", "https://b:2"].map(|url| url.parse().unwrap()).into();
    match random.below(9) {
        0 => MemberChange::Add { id, address },
        1 => MemberChange::Join { id, address, instance: InstanceId(u128::from(random.next())) },
        2 => MemberChange::Remove { id },
        3 => MemberChange::Replace { old: id, new: any_node(random), address: flag(random).then_some(address) },
        4 => MemberChange::Promote { id },
        5 => MemberChange::Demote { id },
        6 => MemberChange::AddByUrls { id, peer_urls, stays_learner: flag(random) },
        7 => MemberChange::SetPeerUrls { id, peer_urls },
        _ => MemberChange::Move { id, address },
    }
}

fn member_list(random: &mut Random) -> MemberList {
    let member = |random: &mut Random| {
        let roles = [MemberRole::Voter, MemberRole::Learner, MemberRole::Joining, MemberRole::Leaving];
        let mut member = MemberStatus::new(any_node(random), text(random).into(), roles[random.below(4) as usize]);
        (member.replaces, member.problem) = (maybe(random, any_node), text(random));
        member.matched = LogIndex(number(random));
        member.problem_code = text(random);
        member.waits_to_stop = flag(random);
        member
    };
    let mut list = MemberList::default();
    (list.members, list.is_changing, list.commit) = (several(random, member), flag(random), LogIndex(number(random)));
    list
}

fn written(random: &mut Random) -> Written {
    if flag(random) { Written::Put } else { Written::Deleted { existed: flag(random) } }
}

// The fuzz tests can't write down structs that may get more fields. So these functions fill the fields of a default
// value.

fn image_chunk(random: &mut Random) -> ImageChunk {
    let mut made = ImageChunk::default();
    let ImageChunk { image, chunk, data, is_last, index, revision: at, keys, bytes: size, .. } = &mut made;
    (*image, *chunk, *data, *is_last) = (random.next(), random.next() as u32, bytes(random, 0), flag(random));
    (*index, *at, *keys, *size) = (LogIndex(number(random)), revision(random), number(random), number(random));
    made
}

fn problem(random: &mut Random) -> ProblemReport {
    ProblemReport {
        code: text(random),
        severity: Severity::ALL[random.below(3) as usize],
        member: maybe(random, any_node),
        message: text(random),
        next_step: text(random),
    }
}

fn storage(random: &mut Random) -> StoredData {
    let mut made = StoredData::default();
    let StoredData { snapshot, backup, log_bytes, disk_free, disk_total, data_bytes, data_bytes_max, .. } = &mut made;
    (*snapshot, *backup) = (maybe(random, stored_snapshot), maybe(random, taken_backup));
    (*log_bytes, *data_bytes, *data_bytes_max) = (number(random), number(random), number(random));
    (*disk_free, *disk_total) = (maybe(random, number), maybe(random, number));
    made.certificate_expires_ms = maybe(random, number);
    made.memory_bytes_max = maybe(random, number);
    made.history = maybe(random, |random| crate::HistorySize::new(number(random), number(random), number(random)));
    made.history_retention = maybe(random, history_retention);
    made.quotas = maybe(random, quota_summary);
    made.compatibility = maybe(random, |random| crate::cluster::release::Compatibility {
        oldest_reader: release(random),
        holds: several(random, |random| (any_node(random), release(random))),
    });
    made.rejoins =
        several(random, |random| crate::Rejoin::new(any_node(random), Duration::from_millis(number(random))));
    made.leadership = maybe(random, |random| crate::PlacementStatus {
        priority: random.next() as u32,
        are_priorities_suspended: flag(random),
        back_off: Duration::from_millis(number(random)),
        last_hand_over: maybe(random, |random| {
            crate::HandOver::new(any_node(random), Duration::from_millis(number(random)), text(random))
        }),
    });
    made.quorum = maybe(random, |random| crate::QuorumFacts {
        last_term: raftkv_base::Term(number(random)),
        voters: vec![any_node(random), any_node(random)],
        outgoing_voters: Vec::from_iter(maybe(random, any_node)),
        has_history_conflict: random.below(2) == 0,
        rejoining_voters: Vec::from_iter(maybe(random, any_node)),
        runs_as_etcd: flag(random),
        directory: maybe(random, |random| InstanceId(random.next().into())),
        member_directories: [(any_node(random), InstanceId(random.next().into()))].into(),
    });
    made.continuous_backup = maybe(random, |random| crate::ContinuousBackup {
        since_poll: Duration::from_millis(number(random)),
        lag: Duration::from_millis(number(random)),
        is_stopped: flag(random),
    });
    made.health = maybe(random, |random| HealthReport { node: any_node(random), problems: several(random, problem) });
    let OperationProgress { snapshot, backup, install, defragmentation } = &mut made.progress;
    for percent in [snapshot, backup, install, defragmentation] {
        *percent = maybe(random, |random| random.below(101) as u32);
    }
    made
}

fn history_retention(random: &mut Random) -> crate::HistoryRetention {
    crate::HistoryRetention {
        oldest_revision: revision(random),
        oldest_date_ms: maybe(random, number),
        plain_bytes_max: maybe(random, number),
        limited_by: crate::HistoryLimitKind::ALL[random.below(3) as usize],
        age_max: maybe(random, number).map(Duration::from_millis),
        revisions_max: maybe(random, number),
    }
}

pub fn release(random: &mut Random) -> crate::cluster::release::Release {
    crate::cluster::release::Release::new(random.next() as u32, random.next() as u32, random.next() as u32)
}

fn quota_summary(random: &mut Random) -> crate::QuotaSummary {
    let quota = |random: &mut Random| crate::access::Quota { bytes: number(random), keys: number(random) };
    let usage = |random: &mut Random| crate::access::QuotaInfo {
        prefix: bytes(random, 0),
        quota: quota(random),
        used: quota(random),
    };
    crate::QuotaSummary { count: number(random), nearly_full: number(random), fullest: several(random, usage) }
}

fn stored_snapshot(random: &mut Random) -> StoredSnapshot {
    let mut made = StoredSnapshot::default();
    let StoredSnapshot { index, revision: at, keys, bytes: size, taken_ms, .. } = &mut made;
    (*index, *at, *keys) = (LogIndex(number(random)), revision(random), number(random));
    (*size, *taken_ms) = (number(random), number(random));
    made
}

fn taken_backup(random: &mut Random) -> TakenBackup {
    let mut made = TakenBackup::default();
    let TakenBackup { index, revision: at, ended_ms, .. } = &mut made;
    (*index, *at, *ended_ms) = (LogIndex(number(random)), revision(random), number(random));
    made
}

fn report(random: &mut Random) -> Report {
    let mut made = Report::default();
    let Report { facts, log, .. } = &mut made;
    (*facts, *log) = (several(random, |random| (text(random), text(random))), several(random, text));
    made
}

fn latency(random: &mut Random) -> Latency {
    let percentiles = |random: &mut Random| {
        let lengths: [Duration; 5] = std::array::from_fn(|_| Duration::from_nanos(number(random)));
        let [p50, p90, p99, p999, max] = lengths;
        Percentiles { count: number(random), p50, p90, p99, p999, max }
    };
    let stage = |random: &mut Random| StageLatency {
        stage: Stage::ALL[random.below(Stage::ALL.len() as u64) as usize],
        peer: maybe(random, any_node),
        lately: percentiles(random),
        total: percentiles(random),
    };
    Latency { id: any_node(random), stages: several(random, stage) }
}

pub fn status(random: &mut Random) -> Status {
    let roles = [Role::Follower, Role::PreCandidate, Role::Candidate, Role::Leader, Role::Uncounted];
    let peer = |random: &mut Random| PeerStatus {
        id: any_node(random),
        address: text(random).into(),
        down_because: text(random),
        matched: maybe(random, |random| LogIndex(number(random))),
        counted: flag(random),
    };
    Status {
        id: any_node(random),
        cluster: text(random),
        role: roles[random.below(5) as usize],
        term: Term(number(random)),
        leader: maybe(random, leader),
        commit: LogIndex(number(random)),
        applied: LogIndex(number(random)),
        last: LogIndex(number(random)),
        revision: revision(random),
        keys: number(random),
        digest: number(random),
        peers: several(random, peer),
        problems: several(random, text),
        scrub: ScrubStatus {
            passes: number(random),
            bytes_done: number(random),
            bytes_total: number(random),
            damaged: number(random),
        },
        version: text(random),
        uptime: Duration::from_millis(number(random)),
        holds_lease: flag(random),
    }
}

pub fn envelope(random: &mut Random) -> Envelope {
    let mut commands = several(random, command);
    if random.below(4) == 0 {
        let as_caller = |command| [CommandKind::Caller(Caller(random.next() >> random.below(64))).into(), command];
        commands = commands.into_iter().flat_map(as_caller).collect();
    }
    let version = commands.iter().map(Command::version).max().unwrap_or(1);
    Envelope { version, cluster_time_ms: random.next(), commands, date_ms: number(random), is_from_redis: flag(random) }
}

fn command(random: &mut Random) -> Command {
    let operations = (0..1 + random.below(3)).map(|_| operation(random)).collect();
    let (kind, operations) = match random.below(20) {
        16.. => {
            let (key, value) = (bytes(random, 1), bytes(random, 0));
            return simple_write(random, &key, &value).to_command();
        }
        0 => return CommandKind::OpenSession { after: SessionId(random.next() >> 2) }.into(),
        1 => return CommandKind::Trim { oldest: revision(random) }.into(),
        2..5 => (CommandKind::Transaction(transaction(random).into()), Default::default()),
        6 => (
            CommandKind::Lease { command: lease_command(random), after: SessionId(random.next() >> 2) },
            Default::default(),
        ),
        8 => return CommandKind::Routine(crate::Routine::new(instruction(random)).into()).into(),
        9 => return CommandKind::Routine(crate::Routine::new(access_instruction(random)).into()).into(),
        7 => return CommandKind::Expire.into(),
        5 => (CommandKind::List, operations),
        _ => (CommandKind::Plain, operations),
    };
    let [session, sequence, confirmed, auth_revision] = [(); 4].map(|()| number(random));
    let (group, principal) = (random.next(), bytes(random, 0));
    Command { group, session, sequence, confirmed, kind, principal, auth_revision, operations }
}

// ---- transactions and scans --------------------------------------------------------------------------------
