//! Scripts between a leader and its worker. Each script is a transaction of plain commands, so it needs no Lua.

use std::collections::BTreeMap;
use std::sync::Arc;

use raftkv_api::redis::{ScriptCall, ScriptClient, ScriptForm};
use raftkv_base::limits::PIPELINES_LEVEL;
use raftkv_interthread::events::{ConnectionId, Origin, Requester};
use raftkv_redis::{Abort, CommandRunner, Interpreter, RespValue, Script, ScriptWork};

use super::*;
use raftkv_interthread::script_jobs::{ScriptJob, ScriptResult};

struct NoLua;

impl Interpreter for NoLua {
    fn compile(&mut self, _: &Bytes) -> Result<(), RespValue> {
        unreachable!("no test sends Lua")
    }

    fn run(&mut self, _: Script<'_>, _: &mut CommandRunner<'_>) -> Result<RespValue, Abort> {
        unreachable!("no test sends Lua")
    }
}

fn script(command: &'static str) -> Request {
    let commands = vec![command.split(' ').map(Bytes::from).collect()];
    Request::Script(Arc::new(ScriptCall { commands, form: ScriptForm::Transaction, ..ScriptCall::default() }))
}

fn pipeline(commands: &[&'static str]) -> Request {
    let commands = commands.iter().map(|command| command.split(' ').map(Bytes::from).collect()).collect();
    Request::Script(Arc::new(ScriptCall { commands, form: ScriptForm::Pipeline, ..ScriptCall::default() }))
}

/// Node 1, which has begun as the leader of term 2, with its worker.
struct Scripting {
    rig: Rig,
    work: ScriptWork,
    job: Option<ScriptJob>,
    /// The last line of each script's reply, or the error of any request, by the number of the request.
    replies: BTreeMap<u64, Result<String, ErrorCode>>,
    forwarded: Vec<Request>,
    /// The last round of heartbeats.
    round: u64,
}

impl Scripting {
    fn new() -> Scripting {
        let mut rig = leader_at(PIPELINES_LEVEL);
        rig.replica = rig.replica.running_scripts(true);
        let work = ScriptWork::new(Arc::clone(&rig.shared), Arc::default(), Box::new(NoLua));
        Scripting { rig, work, job: None, replies: BTreeMap::new(), forwarded: Vec::new(), round: 0 }
    }

    fn step(&mut self, turn: impl FnOnce(&mut Rig) -> Effects) {
        let effects = turn(&mut self.rig);
        if let Some(job) = effects.script_job {
            assert!(self.job.replace(job).is_none(), "the worker has one job at a time");
        }
        for event in effects.net {
            match event {
                ToNet::Reply { origin, reply, .. } => self.note_reply(origin.sequence, reply),
                ToNet::Forward { request: Request::Script(mut call), .. } => {
                    assert!(Arc::make_mut(&mut call).client.take().is_some(), "a forwarded script names its client");
                    self.forwarded.push(Request::Script(call));
                }
                ToNet::Send { message: Message { body: Body::Heartbeat { round, .. }, .. } } => self.round = round,
                ToNet::ForwardReply { .. } => panic!("the result of the effects leaves the node: {event:?}"),
                _ => {}
            }
        }
    }

    fn note_reply(&mut self, sequence: u64, reply: Reply) {
        let shown = |result: &raftkv_api::ReplyResult| match result {
            Ok(Outcome::Script(text)) => str::from_utf8(text).unwrap().lines().last().unwrap().to_string(),
            other => other.as_ref().expect_err("a script has no other outcome").code.as_str().to_string(),
        };
        let text = match reply.result {
            Ok(Outcome::Script(_)) => Ok(shown(&reply.result)),
            Ok(Outcome::WriteGroup(results)) => Ok(Vec::from_iter(results.iter().map(shown)).join(" ")),
            Ok(_) => return,
            Err(error) => Err(error.code),
        };
        assert_eq!(self.replies.insert(sequence, text), None, "request {sequence} has two answers");
    }

    fn replies(&self) -> Vec<Result<&str, ErrorCode>> {
        self.replies.values().map(|reply| reply.as_deref().map_err(|code| *code)).collect()
    }

    fn ask(&mut self, command: &'static str) {
        self.step(|rig| rig.ask(script(command)));
    }

    fn ask_pipeline(&mut self, commands: &[&'static str]) {
        self.step(|rig| rig.ask(pipeline(commands)));
    }

    fn put(&mut self, value: impl Into<Bytes>) {
        self.step(|rig| rig.ask(Request::Write(Operation::Put { key: "k".into(), value: value.into() })));
    }

    fn stored(&self) -> Option<String> {
        self.rig.replica.store().view().get(b"k").map(|record| String::from_utf8_lossy(record.value()).into())
    }

    fn work(&mut self) -> Vec<ScriptResult> {
        self.work.run(&self.job.take().expect("the worker has a job"), 0, || true)
    }

    fn report(&mut self, results: Vec<ScriptResult>) {
        self.step(|rig| rig.turn(|replica, effects| replica.on_script_results(results, effects)));
    }

    fn run_job(&mut self) {
        let results = self.work();
        self.report(results);
    }

    /// A plain put arrives while the worker runs its job.
    fn run_job_against_put(&mut self, value: &'static str) {
        let results = self.work();
        self.put(value);
        self.report(results);
    }

    /// Nodes 2 and 3 confirm the lead, and the log up to `matched`.
    fn acknowledge(&mut self, matched: LogIndex) {
        let round = self.round;
        for from in [2, 3] {
            self.step(|rig| rig.receive(from, 2, Body::AppendAccepted { matched, round }));
        }
    }

    fn commit(&mut self) {
        self.acknowledge(self.rig.replica.view().last);
    }

    /// Runs all jobs, and commits their effects.
    fn finish(&mut self) {
        for _ in 0..10 {
            if self.job.is_some() {
                self.run_job();
            }
            self.commit();
        }
        assert!(!self.rig.replica.scripts().is_busy());
    }

    /// Time passes. The majority answers, but stores no entry.
    fn stall(&mut self, time: Duration) {
        let end = self.rig.now + time;
        while self.rig.now < end {
            self.rig.now = self.rig.now + Duration::from_millis(20);
            self.step(Rig::tick);
            self.acknowledge(self.rig.replica.view().commit);
        }
    }

    /// Node 3 leads term 3. It keeps the log up to `kept`, and has committed its first entry.
    fn lose_lead(&mut self, kept: LogIndex) {
        self.step(|rig| rig.append(3, 3, (kept.0, 2), vec![noop(kept.0 + 1, 3)], kept.0 + 1));
        self.step(Rig::tick);
    }
}

#[test]
fn scripts_on_one_key_follow_each_other_within_one_commit() {
    let mut node = Scripting::new();
    (0..3).for_each(|_| node.ask("INCR k"));
    (0..2).for_each(|_| node.run_job());
    assert_eq!(node.replies(), []);
    node.commit();
    assert_eq!(node.replies(), [Ok(":1"), Ok(":2"), Ok(":3")]);
}

#[test]
fn a_script_runs_again_if_a_write_has_changed_its_key() {
    let mut node = Scripting::new();
    node.ask("INCR k");
    node.run_job_against_put("10");
    node.finish();
    assert_eq!((node.replies(), node.stored()), (vec![Ok(":11")], Some("11".into())));
}

#[test]
fn a_refused_script_voids_the_scripts_that_have_seen_its_effects() {
    let mut node = Scripting::new();
    node.ask("SETNX k 1");
    node.run_job_against_put("10");
    for command in ["GET k", "COPY k copy"] {
        node.ask(command);
        node.run_job();
    }
    node.commit();
    assert_eq!((node.replies(), node.rig.replica.store().view().len()), (vec![], 1));
    node.finish();
    assert_eq!(node.replies(), [Ok(":0"), Ok("10"), Ok(":1")]);
    assert_eq!(node.rig.replica.store().view().get(b"copy").unwrap().value(), b"10");
}

#[test]
fn a_script_never_runs_again_after_an_unknown_outcome() {
    let mut node = Scripting::new();
    node.ask("INCR k");
    node.run_job();
    node.stall(Duration::from_secs(6));
    node.commit();
    node.finish();
    assert_eq!((node.stored(), node.replies()), (Some("1".into()), vec![Err(ErrorCode::OutcomeUnknown)]));
}

#[test]
fn a_script_that_only_reads_needs_no_entry_but_a_confirmed_lead() {
    for (keeps_lead, expected) in [(true, Ok("$-1")), (false, Err(ErrorCode::NoLeader))] {
        let mut node = Scripting::new();
        let last = node.rig.replica.view().last;
        node.ask("GET k");
        node.run_job();
        assert_eq!((node.replies(), node.rig.replica.view().last), (vec![], last));
        if keeps_lead {
            node.commit();
        } else {
            node.lose_lead(last);
        }
        assert_eq!(node.replies(), [expected]);
    }
}

/// A follower may have applied these entries, and have shown them to the script's client.
#[test]
fn a_script_sees_all_entries_that_were_committed_before_it_came() {
    let mut node = Scripting::new();
    let large = Bytes::from(vec![b'x'; 64 * 1024]);
    (0..200).for_each(|_| node.put(large.clone()));
    node.put("last");
    node.commit();
    node.ask("STRLEN k");
    assert!(node.rig.replica.applied() < node.rig.replica.view().commit, "a turn applies only some megabytes");
    node.finish();
    assert_eq!(node.replies(), [Ok(":4")]);
}

/// Two plain puts have made a script fail. The worker has its third job.
fn after_two_failures() -> Scripting {
    let mut node = Scripting::new();
    node.ask("INCR k");
    for value in ["10", "20"] {
        node.run_job_against_put(value);
        node.commit();
    }
    node
}

#[test]
fn plain_writes_wait_for_a_script_that_they_have_made_fail_twice() {
    let mut node = after_two_failures();
    node.run_job_against_put("30");
    node.commit();
    assert_eq!((node.replies(), node.stored()), (vec![Ok(":21")], Some("30".into())));
}

#[test]
fn a_slow_script_holds_plain_writes_only_until_the_end_of_its_write_pause() {
    let mut node = after_two_failures();
    node.put("30");
    node.stall(Duration::from_millis(60));
    node.commit();
    assert_eq!(node.stored(), Some("30".into()));
}

#[test]
fn a_script_that_outlasts_each_write_pause_gets_busy() {
    let mut node = after_two_failures();
    for value in ["30", "40", "50"] {
        let results = node.work();
        node.put(value);
        node.stall(Duration::from_millis(60));
        node.report(results);
        node.commit();
    }
    assert_eq!((node.replies(), node.stored()), (vec![Err(ErrorCode::Busy)], Some("50".into())));
}

#[test]
fn a_script_that_waits_too_long_for_the_worker_gets_busy_and_never_runs() {
    let mut node = Scripting::new();
    node.ask("GET other");
    node.ask("INCR k");
    node.stall(Duration::from_secs(6));
    node.finish();
    assert_eq!((node.replies(), node.stored()), (vec![Ok("$-1"), Err(ErrorCode::Busy)], None));
}

#[test]
fn queued_and_running_scripts_go_to_the_next_leader() {
    let mut node = Scripting::new();
    node.ask("INCR running");
    // A connection has only one request with scripts in flight.
    let origin = Origin::single(ConnectionId { slot: 1, generation: 0 }, 1);
    let (request, if_not_leading) = (script("INCR queued"), IfNotLeading::Forward);
    node.step(|rig| rig.on_net(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO }));
    let results = node.work();
    node.lose_lead(node.rig.replica.view().last);
    assert_eq!(node.forwarded, [script("INCR queued")]);
    node.report(results);
    node.step(Rig::tick);
    assert_eq!(node.forwarded, [script("INCR queued"), script("INCR running")]);
    assert!(node.replies.is_empty() && node.job.is_none());
}

#[test]
fn a_proposed_script_goes_to_the_next_leader_only_if_that_leader_has_replaced_its_entry() {
    let after_change = |kept: fn(raftkv_raft::RaftView) -> LogIndex| {
        let mut node = Scripting::new();
        node.ask("INCR k");
        node.run_job();
        node.lose_lead(kept(node.rig.replica.view()));
        node
    };
    let (replaced, kept) = (after_change(|view| view.commit), after_change(|view| view.last));
    assert_eq!(
        (replaced.replies(), replaced.stored(), &replaced.forwarded[..]),
        (vec![], None, &[script("INCR k")][..])
    );
    assert_eq!((kept.replies(), kept.stored(), &kept.forwarded[..]), (vec![Ok(":1")], Some("1".into()), &[][..]));
}

/// Another leader may have written meanwhile.
#[test]
fn a_node_that_leads_again_uses_no_result_from_its_earlier_term() {
    let mut node = Scripting::new();
    node.ask("GET k");
    let results = node.work();
    node.lose_lead(node.rig.replica.view().last);
    node.step(|rig| rig.win_term(4, [(2, false), (3, false)]));
    let matched = node.rig.replica.view().last;
    for from in [2, 3] {
        node.step(|rig| rig.receive(from, 4, Body::AppendAccepted { matched, round: 0 }));
    }
    node.report(results);
    node.step(Rig::tick);
    assert!(node.replies.is_empty() && node.job.is_some());
}

#[test]
fn at_a_stop_only_a_proposed_script_has_an_unknown_outcome() {
    let mut node = Scripting::new();
    node.ask("INCR proposed");
    node.run_job();
    node.ask("INCR running");
    node.ask("INCR queued");
    node.step(|rig| rig.turn(|replica, effects| replica.give_up(effects)));
    let last = node.rig.replica.view().last;
    node.run_job();
    assert_eq!(node.replies(), [ErrorCode::OutcomeUnknown, ErrorCode::ShuttingDown, ErrorCode::ShuttingDown].map(Err));
    assert_eq!(node.rig.replica.view().last, last);
}

impl Scripting {
    /// A client of this node, at an address that ends with `host`. The number of its request is that of its connection.
    fn ask_from(&mut self, host: u8, connection: u32, command: &'static str) {
        let requester = Requester::new(Default::default(), [127, 0, 0, host].into());
        let id = ConnectionId { slot: connection, generation: 0 };
        let origin = Origin { requester, ..Origin::single(id, connection.into()) };
        let if_not_leading = IfNotLeading::Forward;
        let event = FromNet::Request { origin, request: script(command), if_not_leading, delivered_at: Moment::ZERO };
        self.step(|rig| rig.on_net(event));
    }

    /// The same for a client of node 2.
    fn forward_from(&mut self, host: u8, connection: u32, command: &'static str) {
        let Request::Script(mut call) = script(command) else { unreachable!() };
        let id = connection.into();
        Arc::make_mut(&mut call).client = Some(ScriptClient { address: [127, 0, 0, host].into(), connection: id });
        let request = Request::Script(call);
        let event = FromNet::Forwarded {
            from: node(2),
            instance: crate::testing::instance(2),
            id,
            term: Term(2),
            caller: Default::default(),
            request,
            is_interleaved: false,
            redis_mark: RedisMark::NONE,
        };
        self.step(|rig| rig.on_net(event));
    }

    /// Runs the first script of the job. Its key is its time in milliseconds, which this returns.
    fn run_timed(&mut self) -> u64 {
        let job = self.job.take().expect("the worker has a job");
        let time_ms = str::from_utf8(&job.scripts[0].call.commands[0][1]).unwrap().parse().unwrap();
        let mut results = self.work.run(&job, 0, || false);
        results[0].time = Duration::from_millis(time_ms);
        self.report(results);
        time_ms
    }
}

#[test]
fn a_light_client_waits_for_one_script_of_a_flood_also_through_a_follower() {
    for ask in [Scripting::ask_from, Scripting::forward_from] {
        let mut node = Scripting::new();
        (0..100).for_each(|connection| ask(&mut node, 1, connection, "GET 10"));
        for connection in 100..105 {
            assert_eq!(node.run_timed(), 10);
            ask(&mut node, 2, connection, "GET 0");
            assert_eq!([node.run_timed(), node.run_timed()], [10, 0]);
        }
    }
}

#[test]
fn two_floods_of_scripts_get_equal_time_and_the_operator_sees_it() {
    let mut node = Scripting::new();
    (0..50).for_each(|connection| node.ask_from(1, connection, "GET 12"));
    (50..100).for_each(|connection| node.forward_from(2, connection, "GET 3"));
    let slow = (0..51).filter(|_| node.run_timed() == 12).count() as u64;
    assert_eq!(slow, 11, "the first script has run alone");
    let costs = node.rig.shared.client_shares.recent(node.rig.now).clients;
    let costs = Vec::from_iter(costs.iter().map(|(client, bytes)| format!("{} {bytes}", client.address())));
    assert_eq!(costs, ["127.0.0.1 33000000", "127.0.0.2 30000000"]);
}

#[test]
fn a_backlog_of_scripts_keeps_its_deadlines_and_follows_the_lead() {
    let with_backlog = || {
        let mut node = Scripting::new();
        (0..5).for_each(|connection| node.ask_from(1, connection, "GET 10"));
        node.run_timed();
        node
    };
    let mut late = with_backlog();
    late.stall(Duration::from_secs(6));
    late.finish();
    assert_eq!(late.replies()[2..], [Err(ErrorCode::Busy); 3]);
    let mut replaced = with_backlog();
    replaced.lose_lead(replaced.rig.replica.view().last);
    assert_eq!(replaced.forwarded.len(), 3);
}

#[test]
fn large_effects_wait_for_the_commit_of_earlier_ones() {
    let mut node = Scripting::new();
    node.put(vec![b'x'; 600 * 1024]);
    node.commit();
    (0..8).for_each(|_| node.ask("COPY k copy REPLACE"));
    while node.job.is_some() {
        node.run_job();
    }
    (0..2).for_each(|_| node.commit());
    assert_eq!(node.replies().len(), 5);
    node.finish();
    assert_eq!(node.replies(), [Ok(":1"); 8]);
}

#[test]
fn the_scripts_of_a_pipeline_share_an_entry_and_each_has_its_own_revision() {
    let mut node = Scripting::new();
    let (last, revision) = (node.rig.replica.view().last, node.rig.replica.store().view().revision());
    node.ask_pipeline(&["incr k", "get k", "incr k", "incr other"]);
    node.finish();
    assert_eq!(node.replies(), [Ok(":1 1 :2 :1")]);
    assert_eq!(node.rig.replica.view().last, last.next());
    assert_eq!(node.rig.replica.store().view().revision(), Revision(revision.0 + 3));
}

#[test]
fn no_script_of_a_pipeline_takes_effect_before_an_earlier_one_that_must_run_again() {
    let mut node = Scripting::new();
    node.ask_pipeline(&["incr before", "incr k", "incr after"]);
    let results = node.work();
    node.put("5");
    node.report(results);
    node.finish();
    assert_eq!(node.replies(), [Ok(":1")]);
    assert_eq!(node.stored().as_deref(), Some("5"));
    assert!(node.rig.replica.store().view().get(b"after").is_none());
}

#[test]
fn a_pipeline_whose_first_script_fails_runs_again_as_a_whole() {
    let mut node = Scripting::new();
    node.ask_pipeline(&["incr k", "incr after"]);
    node.run_job_against_put("5");
    node.finish();
    assert_eq!(node.replies(), [Ok(":6 :1")]);
}

#[test]
fn a_pipeline_that_begins_with_reads_ends_before_its_first_write_and_needs_no_entry() {
    let mut node = Scripting::new();
    let last = node.rig.replica.view().last;
    node.ask_pipeline(&["exists k", "exists other", "incr k", "exists k"]);
    node.finish();
    assert_eq!((node.replies(), node.rig.replica.view().last), (vec![Ok(":0 :0")], last));
    node.ask("incr k");
    node.finish();
    assert_eq!(node.stored().as_deref(), Some("1"), "the dropped run has left no pending effect");
}

#[test]
fn a_nearly_full_disk_judges_the_first_script_of_a_refused_pipeline_alone() {
    let mut node = Scripting::new();
    node.put("5");
    node.commit();
    node.step(|rig| rig.on_disk(DiskEvent::Space(Space::Low)));
    node.ask_pipeline(&["del k", "incr other"]);
    node.finish();
    node.ask_pipeline(&["incr other", "del k"]);
    node.finish();
    assert_eq!(node.replies(), [Ok(":1"), Ok("no_space")]);
}

#[test]
fn a_pipeline_ends_before_the_script_whose_result_would_make_its_reply_large() {
    let mut node = Scripting::new();
    node.put(vec![b'7'; limits::SMALL_CLIENT_BYTES]);
    node.commit();
    node.ask_pipeline(&["incr before", "get k", "incr after"]);
    node.finish();
    assert_eq!(node.replies(), [Ok(":1")]);
}
