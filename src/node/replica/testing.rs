//! A replica without threads for unit tests. The tests write the other members' messages by hand.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Envelope, IfNotLeading, Operation, Request};
use raftkv_base::limits::{LEVEL_FLOOR, PEER_PROTOCOL_LEVEL, PROMISE_MAX};
use raftkv_base::{
    ClusterId, Entry, EntryKind, HardState, InstanceId, LogIndex, Member, Members, Moment, NodeId, PersistSeq, Role,
    Term, limits,
};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{ConnectionId, FromNet, Origin, ToNet};
use raftkv_interthread::watch_index::EngineId;
use raftkv_raft::{Body, Check, DiskEvent, LogTail, Message, Recovered, StateDigest};
use raftkv_watch::{WatchBudget, WatchEngine, WatchRoute};

use super::{ApplyPolicy, Effects, Recipient, Replica, ReplicaConfig};

pub const CLIENT: ConnectionId = ConnectionId { slot: 0, generation: 0 };

pub fn node(id: u32) -> NodeId {
    NodeId::new(id).unwrap()
}

/// The recipient of a request on the connection [`CLIENT`].
pub fn client(sequence: u64) -> Recipient {
    Recipient::Client(Origin::single(CLIENT, sequence), IfNotLeading::Forward)
}

pub fn instance(id: u32) -> InstanceId {
    InstanceId(id.into())
}

pub fn put_entry(index: u64, term: u64, value_bytes: usize) -> Entry {
    let commands = vec![Operation::Put { key: "k".into(), value: vec![0; value_bytes].into() }.into()];
    let data = raftkv_api::protobuf::encode_envelope(&Envelope { version: 1, commands, ..Envelope::default() });
    entry(index, term, EntryKind::Commands, data)
}

pub fn entry(index: u64, term: u64, kind: EntryKind, data: Bytes) -> Entry {
    Entry { index: LogIndex(index), term: Term(term), kind, data }
}

pub fn noop(index: u64, term: u64) -> Entry {
    entry(index, term, EntryKind::Noop, Bytes::new())
}

pub fn put() -> Request {
    Request::Write(Operation::Put { key: "k".into(), value: "v".into() })
}

pub fn get() -> Request {
    Request::Get { key: "k".into(), revision: None }
}

/// The link to a peer is up. The peer agrees only to the floor, so the leader appends no entry with a higher feature level.
pub fn link_up(peer: u32) -> FromNet {
    link_up_with(peer, LEVEL_FLOOR, 0)
}

/// The link to a peer that belongs to no cluster yet is up.
pub fn link_up_to_founder(peer: u32) -> FromNet {
    let level = PEER_PROTOCOL_LEVEL;
    FromNet::LinkUp { peer: node(peer), level, hold: None, data_bytes_max: 0, instance: instance(peer), is_new: true }
}

pub fn link_up_with(peer: u32, level: u32, data_bytes_max: u64) -> FromNet {
    FromNet::LinkUp { peer: node(peer), level, hold: None, data_bytes_max, instance: instance(peer), is_new: false }
}

pub fn members() -> Members {
    let member = |id| Member { id: node(id), instance: Some(instance(id)), address: format!("h:{id}").into() };
    let voters = (1..=5).map(member).collect();
    Members::new(ClusterId(1), voters)
}

pub fn config(seed: u64, shared: Arc<SharedState>) -> ReplicaConfig {
    ReplicaConfig {
        retires_ids: false,
        raft: raft_config(members(), seed),
        cluster_name: "test".to_string(),
        cluster: None,
        request_timeout: Duration::from_secs(5),
        level: PEER_PROTOCOL_LEVEL,
        state: None,
        shared,
    }
}

/// Node 1 of five. The cluster has formed, and the log contains only the members.
pub struct Rig {
    pub replica: Replica,
    pub shared: Arc<SharedState>,
    /// Stands between the clients and the replica, as in an event loop.
    pub engine: WatchEngine,
    pub now: Moment,
    sequence: u64,
}

impl Rig {
    pub fn start(seed: u64) -> Rig {
        Rig::start_as(1, seed)
    }

    /// Most methods address their messages to node 1, whatever this `id` is.
    pub fn start_as(id: u32, seed: u64) -> Rig {
        Rig::from_members(id, members(), seed)
    }

    /// Node 1 of three.
    pub fn with_three_nodes() -> Rig {
        Rig::from_members(1, Members::new(ClusterId(1), members().voters[..3].to_vec()), 0)
    }

    pub fn from_members(id: u32, bootstrap: Members, seed: u64) -> Rig {
        let log = LogTail {
            term_runs: vec![(LogIndex(1), Term(1))],
            last_index: LogIndex(1),
            entries: vec![entry(1, 1, EntryKind::Members, bootstrap.encode())],
            ..LogTail::default()
        };
        let hard_state = HardState { term: Term(1), vote: None };
        let members = vec![(LogIndex(1), Arc::new(bootstrap.clone()))];
        Rig::with_bootstrap(id, bootstrap, Recovered { hard_state, log, members, ..Recovered::default() }, seed)
    }

    pub fn recovered(recovered: Recovered, seed: u64) -> Rig {
        Rig::with_bootstrap(1, members(), recovered, seed)
    }

    /// An empty node that waits until a cluster takes it in.
    pub fn joining() -> Rig {
        Rig::with_bootstrap(1, Members::new(ClusterId(1), Vec::new()), Recovered::default(), 0)
    }

    fn with_bootstrap(id: u32, bootstrap: Members, recovered: Recovered, seed: u64) -> Rig {
        let (now, shared) = (Moment(1_000_000_000), Arc::<SharedState>::default());
        let raft = raftkv_raft::Config { id: node(id), instance: instance(id), ..raft_config(bootstrap, seed) };
        let config = ReplicaConfig { raft, ..config(seed, Arc::clone(&shared)) };
        let engine = WatchEngine::new(EngineId(0), Arc::clone(&shared));
        Rig { replica: Replica::new(config, recovered, now), shared, engine, now, sequence: 0 }
    }

    /// Runs one turn with one event. Its persists are durable at once, and the next turns report them to the replica.
    pub fn turn(&mut self, event: impl FnOnce(&mut Replica, &mut Effects)) -> Effects {
        let mut effects = Effects::default();
        self.replica.begin_turn(self.now);
        event(&mut self.replica, &mut effects);
        self.replica.end_turn(ApplyPolicy::Now, &mut effects);
        #[cfg(test)]
        self.replica.check_invariants();
        if let Some(seq) = effects.raft.persists.last().map(|persist| persist.seq) {
            self.persisted(seq, &mut effects);
        }
        self.run_engine(Vec::new(), &mut effects);
        effects
    }

    /// Adds the replies of the watch engine to `effects`. Each of its events for the replica takes a further turn.
    fn run_engine(&mut self, mut passed: Vec<FromNet>, effects: &mut Effects) {
        effects.net.retain(|event| match event {
            ToNet::WatchSignal(_) => {
                self.engine.on_signal();
                false
            }
            ToNet::Reply { origin, reply, .. } => !self.engine.takes_reply(origin, reply),
            _ => true,
        });
        let mut replies = Vec::new();
        self.engine.serve(self.now, WatchBudget::UNLIMITED, &mut replies, &mut |event| passed.push(event));
        effects.net.extend(replies.into_iter().map(|(origin, reply)| ToNet::Reply {
            origin,
            reply,
            ready: Moment::ZERO,
        }));
        for event in passed {
            effects.net.extend(self.turn(|replica, effects| replica.on_net(event, effects)).net);
        }
    }

    pub fn on_net(&mut self, event: FromNet) -> Effects {
        let mut passed = Vec::new();
        match WatchRoute::from_event(event) {
            WatchRoute::Engine(origin, request) => {
                self.engine.on_request(self.now, origin, request, &mut |event| passed.push(event));
            }
            WatchRoute::Consensus(event) => {
                return self.turn(|replica, effects| replica.on_net(event, effects));
            }
        }
        let mut effects = self.turn(|_, _| {});
        self.run_engine(passed, &mut effects);
        effects
    }

    pub fn on_disk(&mut self, event: DiskEvent) -> Effects {
        self.turn(|replica, effects| replica.on_disk(event, effects))
    }

    /// The sentences of the status.
    pub fn problems(&self) -> Vec<String> {
        raftkv_health::status_sentences(&self.replica.find_problems(raftkv_base::OptionNames::OF_NODE)).collect()
    }

    pub fn tick(&mut self) -> Effects {
        self.turn(|replica, effects| replica.tick(effects))
    }

    /// Reports stops by the CPU quota, until this leader paces its batches.
    pub fn throttle(&mut self) {
        for _ in 0..6 {
            self.now = self.now + Duration::from_millis(1);
            self.shared.status.add_throttled_time(Duration::from_millis(40));
            self.tick();
        }
    }

    pub fn persisted(&mut self, seq: PersistSeq, effects: &mut Effects) {
        let later = self.on_disk(DiskEvent::Persisted { seq });
        effects.raft.persists.extend(later.raft.persists);
        effects.net.extend(later.net);
        effects.script_job = effects.script_job.take().or(later.script_job);
    }

    pub fn receive(&mut self, from: u32, term: u64, body: Body) -> Effects {
        let message = Message { from: node(from), to: node(1), instance: instance(from), term: Term(term), body };
        self.on_net(FromNet::Raft { message })
    }

    pub fn append(&mut self, from: u32, term: u64, prev: (u64, u64), entries: Vec<Entry>, commit: u64) -> Effects {
        let (prev_index, prev_term, commit) = (LogIndex(prev.0), Term(prev.1), LogIndex(commit));
        self.receive(from, term, Body::Append { prev_index, prev_term, entries, commit, round: 0 })
    }

    pub fn ask(&mut self, request: Request) -> Effects {
        self.ask_with(request, IfNotLeading::Forward)
    }

    pub fn ask_with(&mut self, request: Request, if_not_leading: IfNotLeading) -> Effects {
        self.sequence += 1;
        let origin = Origin::single(CLIENT, self.sequence);
        self.on_net(FromNet::Request { origin, request, if_not_leading, delivered_at: Moment::ZERO })
    }

    /// Gives the state the floor without an entry, so that a leader need not append one.
    pub fn assume_floor(&mut self) {
        self.replica.turn.cluster.levels_mut().on_applied(LEVEL_FLOOR);
        self.shared.served.write().store.on_level(LEVEL_FLOOR);
    }

    /// Nodes 2 and 3 elect this node in term 2, and its first entry, entry 2, is committed. The cluster is at the floor.
    pub fn lead(&mut self) {
        self.assume_floor();
        self.lead_below_floor();
    }

    /// Like [`Rig::lead`], in a new cluster.
    pub fn lead_below_floor(&mut self) {
        self.win([(2, false), (3, false)]);
        for voter in [2, 3] {
            self.receive(voter, 2, Body::AppendAccepted { matched: LogIndex(2), round: 0 });
        }
        assert_eq!(self.replica.view().commit, LogIndex(2), "{:?}", self.replica.view());
    }

    /// The nodes in `voters` elect this node in term 2. The flag says whether a voter is suspect. Returns the effects
    /// of the vote that decides.
    pub fn win<const N: usize>(&mut self, voters: [(u32, bool); N]) -> Effects {
        self.win_term(2, voters)
    }

    /// Like [`Rig::win`], in another term.
    pub fn win_term<const N: usize>(&mut self, term: u64, voters: [(u32, bool); N]) -> Effects {
        let effects = self.elect(term, voters);
        assert_eq!(self.replica.view().role, Role::Leader, "{:?}", self.replica.view());
        let elected = |effects: &Effects| effects.raft.role_changes.iter().any(|change| change.role == Role::Leader);
        effects.into_iter().find(elected).expect("one vote makes it leader")
    }

    /// The nodes in `voters` elect this node. Returns the effects of each vote.
    pub fn elect<const N: usize>(&mut self, term: u64, voters: [(u32, bool); N]) -> Vec<Effects> {
        // After the first step, promises from before the start have ended, and so has the election timeout. The second
        // tick is on time, so the node knows that it has read all messages.
        for time in [PROMISE_MAX + Duration::from_millis(400), Duration::from_millis(25)] {
            self.now = self.now + time;
            self.tick();
        }
        let (granted, log_is_empty) = (true, false);
        for (voter, suspect) in voters {
            let reply = Body::PreVoteReply { proposed: Term(term), granted, log_is_empty, suspect, wait_ms: 0 };
            self.receive(voter, term - 1, reply);
        }
        let vote = |(voter, suspect)| {
            self.receive(voter, term, Body::VoteReply { granted, log_is_empty, suspect, candidate: None })
        };
        voters.map(vote).into()
    }

    /// Node 2 leads term 2, and entries 2 to 4 are applied.
    pub fn following_to_entry_4() -> Rig {
        let mut rig = Rig::start(0);
        rig.follow();
        rig.append(2, 2, (1, 1), (2..=4).map(|index| noop(index, 2)).collect(), 4);
        assert_eq!(rig.replica.applied(), LogIndex(4));
        rig
    }

    /// The majority says that it has the same state as this node after entry 4.
    pub fn confirm_entry_4(&mut self) -> Effects {
        let agreed = Some(StateDigest { index: LogIndex(4), digest: self.replica.store().view().digest() });
        let check = Check { asked: LogIndex::ZERO, agreed };
        self.receive(2, 2, Body::Heartbeat { commit: LogIndex(4), round: 1, check, promise_ms: 0 })
    }

    /// Node 2 leads term 2. This node has links to it and to node 3.
    pub fn follow(&mut self) {
        for peer in [2, 3] {
            self.on_net(link_up(peer));
        }
        self.receive(
            2,
            2,
            Body::Heartbeat { commit: LogIndex::ZERO, round: 0, check: Check::default(), promise_ms: 0 },
        );
        assert_eq!(self.replica.view().leader, Some(node(2)));
    }
}

/// The default settings of node 1.
fn raft_config(bootstrap: Members, seed: u64) -> raftkv_raft::Config {
    raftkv_raft::Config {
        id: node(1),
        instance: instance(1),
        bootstrap,
        election_timeout_min: limits::ELECTION_TIMEOUT_MIN,
        election_timeout_max: limits::ELECTION_TIMEOUT_MAX,
        heartbeat: limits::HEARTBEAT_INTERVAL,
        lease: Some(raftkv_raft::LeaderLeaseConfig {
            promise: limits::ELECTION_TIMEOUT_MIN * limits::LEASE_PROMISE_PERCENT / 100,
            drift_percent: limits::LEASE_DRIFT_PERCENT,
        }),
        promise_max: PROMISE_MAX,
        persist_stall: limits::PERSIST_STALL,
        append_bytes_max: limits::APPEND_BYTES_MAX,
        window_bytes_max: limits::WINDOW_BYTES_MAX,
        window_messages_max: limits::WINDOW_MESSAGES_MAX,
        log_memory_bytes_max: limits::LOG_MEMORY_BYTES_MAX,
        uncommitted_bytes_max: limits::UNCOMMITTED_BYTES_MAX,
        seed,
    }
}
