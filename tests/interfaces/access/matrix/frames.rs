//! Frames, which can carry each request that a node has.

use std::time::Duration;

use bytes::Bytes;
use raftkv::api::{
    Action, Comparison, Condition, Credentials, ErrorCode, Expected, IfNotLeading, KeyRange, LeaseCommand, Lifetime,
    MemberChange, Request, Scan, SlowCommand, TraceCommand, Transaction, Watch, WatchPoll, WriteId,
};
use raftkv::base::access::{AccessChange, AccessMode, AccessQuery, Permission, Quota, Rule, Secret};
use raftkv::base::decimal::Decimal;
use raftkv::base::past::PastQuery;
use raftkv::base::redis::{Cursor, Resume, ScriptCall};
use raftkv::base::routine::ListPart;
use raftkv::base::{
    Attribute, Expiry, GroupAdmission, Instruction, LeaseId, LogIndex, Operation, Revision, RoutineCondition,
    SessionId, WriteGroup,
};

use super::{Attempt, Case, Verdict, assert_covered, run};
use crate::access::guarded::{PASSWORD, get, put, user};
use crate::common::id;

const A: Bytes = Bytes::from_static(b"a");
const B: Bytes = Bytes::from_static(b"b");
const ONE: Bytes = Bytes::from_static(b"1");

/// What a request may name.
#[derive(Clone, Copy)]
struct Known {
    lease: LeaseId,
    session: SessionId,
    revision: Revision,
    leader: u32,
}

type Rows = Vec<(&'static str, Request)>;

fn range() -> KeyRange {
    KeyRange::prefix("p/")
}

fn scan() -> Box<Scan> {
    Box::new(Scan::pairs(range()))
}

fn requests(Known { lease, session, revision, leader }: Known) -> Rows {
    let mut write_group = WriteGroup::new(GroupAdmission::AllOrNone);
    [put("a", "1"), put("b", "1")].into_iter().for_each(|write| write_group.push(write).unwrap());
    let script =
        ScriptCall { commands: vec![vec!["eval".into(), "return 1".into(), "0".into()]], ..ScriptCall::default() };
    let mut poll = WatchPoll::default();
    poll.watch = Watch::range(range()).from_revision(revision);
    let set = raftkv::base::WatchSetCall { add: vec![(1, poll.watch.clone())], ..Default::default() };
    vec![
        ("", Request::Login(Box::new(Credentials::password("root", PASSWORD)))),
        ("login", Request::Status),
        ("login", Request::Members),
        ("login", Request::MembersBeforeStop { node: id(1) }),
        ("login", Request::OpenSession),
        ("monitor", Request::Latency),
        ("monitor", Request::Load { after_ms: 0 }),
        ("monitor", Request::Storage),
        ("monitor", Request::Slow(SlowCommand::List)),
        ("root", Request::Slow(SlowCommand::Reset)),
        ("login", Request::Trace(TraceCommand::Begin)),
        ("backup", Request::Image { prefix: A }),
        ("backup", Request::ImageChunk { image: 1, chunk: 0 }),
        ("backup", Request::ExportImage { prefix: A }),
        ("backup", Request::WholeImage),
        ("backup", Request::EtcdImage { taken_ms: 0, cluster_name: String::new(), may_be_stale: false }),
        ("monitor read:p/", Instruction::Survey("p/".into()).into()),
        ("monitor", Request::OfMember { node: id(leader), question: raftkv::api::MemberRequest::Status }),
        ("backup", Request::Log(Box::default())),
        ("read:a", Instruction::from(PastQuery::Versions { key: A, until: None }).into()),
        (
            "read:p/",
            Instruction::from(PastQuery::Differences { range: range(), from: None, to: Some(revision) }).into(),
        ),
        ("login", Instruction::from(PastQuery::RevisionAt { date_ms: 1 }).into()),
        ("login", Instruction::ListLeases { after: raftkv::base::LeaseId(0) }.into()),
        ("scripts", Request::Script(script.into())),
        ("root", Request::Report),
        ("root", Request::Scrub),
        ("root", Request::Snapshot { at_least: LogIndex(1) }),
        ("root", Request::ChangeMembers { change: MemberChange::Remove { id: id(9) }, force: false }),
        ("root", Request::ChangeMembersWithReason { change: MemberChange::Remove { id: id(9) }, force: false }),
        ("root", Request::Transfer { to: Some(id(leader)) }),
        ("root", Request::HashPassword(Secret::new("new"))),
        ("read:a", get("a")),
        ("read:a", Request::Get { key: A, revision: Some(revision) }),
        ("read:a", Request::GetAt { key: A, revision }),
        ("read:a", Request::KeyTimeLeft(A)),
        ("read:p/", Request::List { prefix: "p/".into(), after: None, limit: 1, revision: None }),
        ("read:p/", Request::Scan { scan: scan(), revision: None }),
        ("read:p/", Request::WatchSet(Box::new(set))),
        ("read:p/", Request::Changes(Box::new(poll))),
        ("write:a", put("a", "1")),
        ("write:a write:b", Request::Writes(vec![Operation::Put { key: A, value: ONE }, Operation::Delete { key: B }])),
        ("write:a write:b", Request::WriteGroup(Box::new(write_group))),
        ("write:a", put("a", "1").numbered(Some(WriteId { session, number: 1, confirmed: 0 }))),
        ("login", Request::Lease(LeaseCommand::Grant { ttl: Duration::from_secs(600) })),
        ("lease", Request::Lease(LeaseCommand::Keep(lease))),
        ("lease", Request::Lease(LeaseCommand::End(lease))),
        ("lease", Request::LeaseTimeLeft(lease)),
    ]
}

/// Each action stands in the branch that does not run.
fn transactions(Known { lease, .. }: Known) -> Rows {
    let actions = [
        ("write:a", Action::Put { key: A, value: ONE }),
        ("write:a lease", Action::PutExpiring { key: A, value: ONE, lifetime: Lifetime::Lease(lease) }),
        ("write:a", Action::Delete { key: A }),
        ("read:a write:a", Action::Add { key: A, amount: 1 }),
        ("write:p/", Action::DeleteRange(range())),
        ("read:a", Action::Get { key: A }),
        ("read:p/", Action::Scan(*scan())),
    ];
    let compare = Transaction::new().when(Condition::new(A, Expected::Value(Comparison::Less, ONE)));
    let rows = actions.into_iter().map(|(needs, action)| (needs, Transaction::new().otherwise(action).into()));
    rows.chain([("read:a", compare.into())]).collect()
}

/// Each instruction stands alone, and also deep in a branch that does not run.
fn routines(Known { lease, revision, .. }: Known) -> Rows {
    use Instruction::*;
    let compare = |condition| Instruction::when(vec![condition], Vec::new());
    let how = Comparison::Less;
    let nestable = [
        ("login", Refuse(ONE)),
        ("read:a", Get(A)),
        ("read:a", Length(A)),
        ("read:a", TimeLeft(A)),
        ("read:*", CountKeys),
        ("read:p/", Count(range())),
        ("read:p/", RequireRead(range())),
        ("read:p/", Scan { scan: scan(), at: None }),
        ("read:p/", Page { scan: scan(), at: None }),
        ("write:a lease", Put { key: A, value: ONE, expiry: Expiry::Lease(lease) }),
        ("write:a lease", Retime { key: A, expiry: Expiry::Lease(lease) }),
        ("read:a write:b", Copy { from: A, to: B }),
        ("read:a write:a write:b", Move { from: A, to: B }),
        ("read:a write:a", Splice { key: A, offset: None, bytes: ONE }),
        ("read:a write:a", Add { key: A, amount: 1 }),
        ("read:a write:a", AddDecimal { key: A, amount: Decimal::parse(b"0.5").unwrap() }),
        ("write:a", Delete(A)),
        ("write:p/", DeleteRange(range())),
        ("write:p/", Clear(range())),
        ("login", Grant { id: LeaseId(lease.0 + (1 << 40)), ttl_ms: 600_000 }),
        ("lease", Lease { id: lease, with_keys: false }),
        ("lease", Lease { id: lease, with_keys: true }),
        ("login", Leases),
        ("login", HoldHistory),
        ("login", RequireRevision(revision)),
        ("login", BeginRevisions),
        ("login", CompareInSlices),
        ("login", KeepWriteOrder),
        ("compact", Trim(Revision(1))),
        ("compact", Compact(Revision(2))),
        ("node", ExtendLeases { now_ms: 1 }),
        ("node", RemoveMarks(vec![lease])),
        ("node", RemoveAllMarks),
        ("node", NoteRenewals(vec![raftkv::api::routine::Renewal { lease, ttl_ms: 1, at_ms: 1 }])),
        ("node", NoteUrl { node: id(1), url: ONE }),
        ("scripts", BeginScript),
        ("write:a", Publish { channel: A, message: ONE }),
        ("write:a", Put { key: A, value: ONE, expiry: Expiry::AtMs(1 << 40) }),
        ("read:p/", ScanOn { scan: scan(), from: Resume::Key(A) }),
        ("read:p/", ScanOn { scan: scan(), from: Resume::KeyOfCursor(A, Cursor(1)) }),
        ("read:p/", ScanOn { scan: scan(), from: Resume::Cursor(Cursor(1)) }),
        ("read:a", compare(RoutineCondition::Holds { key: A, hash: 1 })),
        ("read:p/", compare(RoutineCondition::Lists { range: range(), hash: 1 })),
        ("read:p/", compare(RoutineCondition::Counts { range: range(), keys: 1 })),
        ("login", compare(RoutineCondition::RedisPrefix(A))),
        ("login", compare(RoutineCondition::PreviousHeld)),
        ("login", compare(RoutineCondition::RedisOnly)),
        ("read:a", compare(RoutineCondition::Exists(A))),
        ("read:a", compare(RoutineCondition::Absent(A))),
        ("read:a", compare(RoutineCondition::Ttl { key: A, how, ms: None })),
        ("read:a", compare(RoutineCondition::Unchanged { key: A, since: revision })),
        ("read:p/", compare(RoutineCondition::Each { range: range(), how, attribute: Attribute::Value(ONE) })),
    ];
    let hidden =
        |inner| If { conditions: Vec::new(), then: Vec::new(), otherwise: vec![Instruction::all(vec![inner])] };
    let both = |(needs, instruction): (_, Instruction)| {
        [(needs, hidden(instruction.clone()).into()), (needs, instruction.into())]
    };
    let unnested = DeleteList(Box::new(ListPart { list: 1, number: 0, is_last: true, keys: vec![A, B] }));
    nestable.into_iter().flat_map(both).chain([("write:a write:b", unnested.into())]).collect()
}

/// The changes name what does not exist, or repeat what holds.
fn access() -> Rows {
    use AccessChange::*;
    let (name, rule) = (|| "unknown".to_string(), Rule { permission: Permission::Read, range: range() });
    let changes = [
        SetMode(AccessMode::On),
        AddUser(user("root", &[])),
        RemoveUser { user: name() },
        SetPassword { user: name(), hash: None },
        SetHome { user: name(), home: A },
        SetRate { user: name(), requests_per_second: 1 },
        GrantRole { user: name(), role: name() },
        RevokeRole { user: name(), role: name() },
        AddToken { user: name(), label: name(), digest: Secret::new([0; 32]) },
        RemoveToken { user: name(), label: name() },
        AddRole { role: "root".into() },
        RemoveRole { role: name() },
        AddRule { role: name(), rule: rule.clone() },
        RemoveRule { role: name(), range: range() },
        SetQuota { prefix: ONE, quota: Quota { bytes: 1, keys: 1 } },
        RemoveQuota { prefix: A },
        SetRedisPrefix(Bytes::new()),
    ];
    let queries = [
        ("", AccessQuery::Status),
        ("login", AccessQuery::RedisPrefix),
        ("monitor", AccessQuery::Quotas),
        ("root", AccessQuery::Users),
        ("root", AccessQuery::Roles),
        ("root", AccessQuery::User("root".into())),
        ("root", AccessQuery::Role("root".into())),
        ("root", AccessQuery::Explain { user: "root".into(), rule }),
    ];
    let changes =
        changes.map(|change| ("root", change)).into_iter().chain([("node", SetSigningKey(Secret::new([0; 32])))]);
    let queries = queries.map(|(needs, query)| (needs, Instruction::DescribeAccess(Box::new(query)).into()));
    changes.map(|(needs, change)| (needs, Instruction::from(change).into())).chain(queries).collect()
}

fn rows(known: Known) -> Rows {
    [requests(known), transactions(known), routines(known), access()].concat()
}

const SAMPLE: Known = Known { lease: LeaseId(1), session: SessionId(1), revision: Revision(1), leader: 1 };

fn send(attempt: &Attempt<'_>, row: usize, route: IfNotLeading) -> (Verdict, String) {
    let sample = format!("{:?}", rows(SAMPLE)[row].1);
    let known = Known {
        lease: if sample.contains("Lease") { attempt.new_lease() } else { SAMPLE.lease },
        session: if sample.contains("Once") { attempt.new_session() } else { SAMPLE.session },
        revision: attempt.revision,
        leader: attempt.cluster.leader as u32,
    };
    let answer = attempt.cluster.link(attempt.node, attempt.user).ask_by(&rows(known)[row].1, route);
    let verdict = match answer.as_ref().map_err(|error| error.code) {
        Err(ErrorCode::LoginRequired) => Verdict::NeedsLogin,
        Err(ErrorCode::PermissionDenied) => Verdict::Denied,
        _ => Verdict::Served,
    };
    (verdict, format!("{answer:?}"))
}

fn variants(source: &'static str, name: &str) -> impl Iterator<Item = &'static str> + use<> {
    let (_, body) = source.split_once(&format!("pub enum {name} {{\n")).expect(name);
    let lines = body.lines().take_while(|line| *line != "}").filter_map(|line| line.strip_prefix("    "));
    lines.filter(|line| line.starts_with(char::is_uppercase)).filter_map(|line| line.split([' ', '(', ',']).next())
}

#[test]
fn each_request_needs_exactly_its_rights() {
    let mut cases = Vec::new();
    for (row, (needs, request)) in rows(SAMPLE).into_iter().enumerate() {
        let routes = [IfNotLeading::Forward, IfNotLeading::Read];
        for route in routes.into_iter().take(if request.is_write() { 1 } else { 2 }) {
            cases.push(Case::new(needs, format!("{request:?} by {route:?}"), move |attempt| send(attempt, row, route)));
        }
    }
    let (routine, changes) = (
        include_str!("../../../../src/core/api/requests/routine.rs"),
        include_str!("../../../../src/core/api/access/changes.rs"),
    );
    for (source, name) in [
        (include_str!("../../../../src/core/api/requests/request.rs"), "Request"),
        (include_str!("../../../../src/core/api/requests/transaction/mod.rs"), "Action"),
        (include_str!("../../../../src/core/api/keys/expiry.rs"), "LeaseCommand"),
        (routine, "Instruction"),
        (routine, "RoutineCondition"),
        (changes, "AccessChange"),
        (changes, "AccessQuery"),
    ] {
        assert_covered(&cases, variants(source, name));
    }
    run(&cases);
}
