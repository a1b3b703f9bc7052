//! A node: the production code of its threads and of its network. Each is an actor with its own inbox.
//!
//! ```text
//! actor       inbox (channels)                  runs                              then
//! net         from consensus, from wal       the event loops (see `network`)   bytes to clients and peers
//! consensus   from net, wal, background      node::consensus::Consensus::turn  channels to all others
//! wal         from consensus, background     node::wal::WalWork                takes a random time; then channels
//! background  from consensus, from wal       node::background::Background      takes a random time; then channels
//! scripts     from consensus                 redis::ScriptWork                 a channel to consensus, after a random time
//! ```
//!
//! Events in one channel arrive in order. Chance decides the order between channels, and between actors. The wal writes a
//! batch at the end of the time that the batch takes. If the node is killed before that, the wal does a part of the
//! work, up to one of its disk operations. Nothing that depends on the batch is sent then.

mod channels;
mod end;
mod history;
mod memory;
mod observe;
mod scripts;
mod settings;
mod shortages;
mod start;
mod turns;

use raftkv_disk::{DiskRates, MemoryDisk};
use raftkv_redis::ScriptWork;
use raftkv_workers::background::{Background, BackgroundEvent};
use raftkv_workers::consensus::Consensus;
use raftkv_workers::wal::WalWork;

pub use self::channels::{Channels, SimEventSink};
use self::history::HistoryFacts;
use self::memory::{AMPLE_MEMORY_BYTES, ModelledMemory};
pub use self::settings::url_of;
use self::shortages::Shortages;
use crate::checkers::commit::Commit;
use crate::clock::Clock;
use crate::network::NodeNet;
use crate::plan::Program;
use crate::prelude::*;
use crate::rejoins::Directory;

pub const CLUSTER_NAME: &str = "sim";

listed_enum! {
    pub enum Actor {
        Net,
        Consensus,
        Wal,
        Background,
        Scripts,
    }
}

pub struct Node {
    pub id: NodeId,
    /// All addresses that the node has had. The last one is the current one.
    pub addresses: Vec<Arc<str>>,
    pub disk: MemoryDisk,
    pub clock: Clock,
    /// Counts the processes of this node. Events for an earlier process are dropped.
    pub epoch: u32,
    pub process_state: ProcessState,
    /// Some nodes begin with an older program or a hold, and get the newest one at a later start.
    pub program: Program,
    pub memory: Arc<ModelledMemory>,
    pub shortages: Shortages,
    history: HistoryFacts,
    /// The last entry of the last snapshot that the node has installed from another node.
    pub installed: LogIndex,
    pub paused_until: Time,
    /// When consensus continues after a pause. The net thread may continue earlier.
    pub consensus_paused_until: Time,
    /// The disk has lost something. The next start may find less than the disk had, or may be refused.
    pub is_damaged: bool,
    /// Entries that damage has destroyed on the disk. The disk may have them again.
    pub lost: BTreeSet<(LogIndex, Term)>,
    /// The state in memory has a wrong value, or a snapshot had it.
    pub is_wrong: bool,
    /// The last state of a node that may be wrong. A leader applies each entry first, so only a later turn can show that it is right.
    pub doubted_state: Option<(LogIndex, u64)>,
    /// A part of the state changes in memory just before the next snapshot, and its digest does not.
    pub spoils_snapshot: bool,
    /// The data directory was emptied, so this node counts in no quorum.
    pub is_wiped: bool,
    /// The disk completes no operation before this time.
    pub stalled_until: Time,
    /// The operator runs no process in this slot.
    pub is_absent: bool,
    /// The operator's options name a cluster that the node joins. Those of a founder name the other founders.
    pub joins: bool,
    /// The directory with which the node was removed from the cluster, until it is deleted.
    pub removed: Option<InstanceId>,
    /// The directories that the operator has taken from this node, the latest last.
    pub kept: Vec<Directory>,
}

pub enum ProcessState {
    /// No process runs.
    Down,
    Starting,
    Up(Box<Running>),
    /// It refused to start.
    Refused,
}

/// A running process.
pub struct Running {
    pub actors: Actors,
    pub channels: Channels,
    wakes: [Wakes; 5],
    seen: Seen,
}

/// The scheduled wakes of an actor.
#[derive(Default)]
struct Wakes {
    /// The next time at which the actor has something to do. Its other wakes do nothing.
    next: Option<Time>,
    /// All wakes in the queue of events. An actor that wants to wake up at one of these times needs no second wake.
    scheduled: Vec<Time>,
}

/// The production code of a process.
pub struct Actors {
    consensus: Consensus,
    wal: WalWork,
    wal_busy_until: Option<Time>,
    background: Background,
    /// The task that is being done, and its end. The task is `None` for work that is due by the clock.
    background_busy: Option<(Time, Option<BackgroundEvent>)>,
    task_begun_at: Moment,
    scripts: ScriptWork,
    pub net: NodeNet,
    /// While the threads are stalled: the time that the clock showed at the start of the stall. Each thread stalls in
    /// the middle of a turn.
    pub stood_since: Option<Moment>,
}

impl Running {
    pub fn replica(&self) -> &Replica {
        self.actors.consensus.replica()
    }
}

/// The state of this process when the checkers last looked at it.
#[derive(Clone, Copy)]
struct Seen {
    role: Role,
    term: Term,
    commit: LogIndex,
    applied: LogIndex,
    /// The last term and the start of the log when the node's members were last compared with its log.
    members_checked_at: Option<(Term, LogIndex)>,
}

impl Node {
    pub fn new(at: usize, plan: &Plan, random: &mut Random) -> Node {
        Node {
            id: NodeId::new(at as u32 + 1).expect("it is not 0"),
            addresses: vec![format!("sim:{}", at + 1).into()],
            disk: MemoryDisk::seeded(random.split()),
            clock: Clock::new(random.below(1000 * SECOND)),
            epoch: 0,
            process_state: ProcessState::Down,
            program: plan.programs.get(at).copied().unwrap_or(Program::NEWEST),
            memory: Arc::new(ModelledMemory::new(plan.memory_bytes_min.unwrap_or(AMPLE_MEMORY_BYTES))),
            shortages: Shortages::default(),
            history: HistoryFacts::default(),
            installed: LogIndex::ZERO,
            paused_until: 0,
            consensus_paused_until: 0,
            is_damaged: false,
            lost: BTreeSet::new(),
            is_wrong: false,
            doubted_state: None,
            spoils_snapshot: false,
            is_wiped: false,
            stalled_until: 0,
            is_absent: at >= plan.nodes,
            joins: false,
            removed: None,
            kept: Vec::new(),
        }
    }

    pub fn address(&self) -> Arc<str> {
        Arc::clone(self.addresses.last().expect("a node has an address"))
    }

    /// An address that no node has had.
    pub fn unused_address(&self) -> Arc<str> {
        format!("sim{}:{}", self.addresses.len(), self.id).into()
    }

    pub fn running(&self) -> Option<&Running> {
        if let ProcessState::Up(running) = &self.process_state { Some(running) } else { None }
    }

    pub fn running_mut(&mut self) -> Option<&mut Running> {
        if let ProcessState::Up(running) = &mut self.process_state { Some(running) } else { None }
    }

    pub fn replica(&self) -> Option<&Replica> {
        self.running().map(Running::replica)
    }

    pub fn has_refused(&self) -> bool {
        matches!(self.process_state, ProcessState::Refused)
    }

    fn end_process(&mut self, next: ProcessState) {
        self.disk.kill();
        self.epoch += 1;
        self.process_state = next;
    }

    /// When this actor's pause ends, if there is one.
    fn stands_until(&self, actor: Actor) -> Time {
        if actor == Actor::Consensus { self.consensus_paused_until } else { self.paused_until }
    }

    /// Ends a pause at once, if there is one.
    pub fn end_pause(&mut self) {
        self.paused_until = 0;
        self.consensus_paused_until = 0;
    }

    /// The disk has space again, and its operations succeed. Damaged data stays damaged.
    pub fn repair_disk(&self) {
        self.disk.set_rates(DiskRates::default());
        self.disk.set_capacity(u64::MAX);
    }

    pub fn is_up(&self) -> bool {
        matches!(self.process_state, ProcessState::Up(_))
    }

    pub fn leads(&self) -> bool {
        self.replica().is_some_and(|replica| replica.view().role == Role::Leader)
    }
}

/// The term of each entry from 1 on. The entries before the beginning of the log are committed.
pub fn log_terms(log: &raftkv_raft::LogTail, commit: &Commit) -> Vec<Term> {
    let mut terms = commit.terms(log.start.index);
    let first = log.term_runs.first().map_or(log.last_index.next(), |(first, _)| *first);
    terms.resize(first.prev().0 as usize, log.start.term);
    for (at, (first, term)) in log.term_runs.iter().enumerate() {
        let end = log.term_runs.get(at + 1).map_or(log.last_index.next(), |(next, _)| *next);
        terms.resize(terms.len() + (end.0 - first.0) as usize, *term);
    }
    terms
}

impl World {
    /// The process of node `at`, if it runs, and the outbox for a turn of its actor `from`.
    pub fn turn(&mut self, at: usize, from: Actor) -> Option<(&mut Actors, SimEventSink<'_>)> {
        let Running { actors, channels, .. } = self.nodes[at].running_mut()?;
        let (now, wake) = (self.now, self.plan.delays.wake);
        Some((actors, SimEventSink { channels, from, now, wake, random: &mut self.random }))
    }
}
