//! The consensus thread: takes events from its inbox, passes them to the replica, and passes the effects on.
//!
//! Each turn first handles events from the disk and from peers, and then a bounded number of client requests. The other
//! requests stay in a queue of their own, so they never delay a heartbeat. The thread waits only for its inbox, at most
//! until its timer expires. Its sends never block.
//!
//! If a follower's turn holds only appends and completed fsyncs, it passes the entries to the wal, and may *defer*
//! applying. A later turn applies the entries of many appends together, while the store is in the processor's cache.
//! Every other kind of turn begins by applying the deferred entries, so no read, election or snapshot sees the delay.
//!
//! | file | content |
//! |---|---|
//! | `events`, `handling`, `dispatching` | the events of a turn; their way to the replica; the effects' way to the other threads |
//! | `thread` | the loop that waits for the inbox, and runs the turns |
//! | `timer` | when a turn includes a tick, and how long the thread may sleep |
//! | `commit_recorder` | when the node records its commit index |
//! | `compression` | the pace at which the thread compresses the history |
//! | `incidents`, `tracer` | the evidence about slow requests; the steps of traced requests |

mod commit_recorder;
mod compression;
mod dispatching;
mod events;
mod handling;
mod incidents;
mod thread;
mod timer;
mod tracer;

use std::collections::VecDeque;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::ErrorCode;
use raftkv_base::limits::TURN_REQUESTS_MAX;
use raftkv_base::{Entry, Moment, Revision, lowered};
use raftkv_interthread::SharedState;
use raftkv_interthread::events::{FromNet, PeerCredit, ToNet};
pub use raftkv_kv::CompressionPolicy;
use raftkv_metrics::{ConsensusMeter, Stages};
use raftkv_raft::{Body, DiskEvent};
use raftkv_replica::{ApplyPolicy, Effects, Replica};
use raftkv_threads::WokenBy;

use self::commit_recorder::CommitRecorder;
use self::compression::CompressionPacer;
pub use self::events::ConsensusEvent;
use self::incidents::IncidentDetector;
pub use self::thread::ConsensusLoop;
use self::timer::TickTimer;
use self::tracer::Tracer;
use super::end::End;
use super::logging::journal::OperatorLog;
use crate::event_sink::EventSink;
use crate::limits::{APPLY_DEFERRED_BYTES_MAX, TURN_INBOX_EVENTS_MAX};

/// A tick that is this late shows that the process was stopped.
const PAUSE_MIN: Duration = Duration::from_millis(500);

/// The state of the consensus thread, without its channels and its clock, so that the simulator can run it.
pub struct Consensus {
    replica: Replica,
    peer_credit: PeerCredit,
    operator_log: OperatorLog,
    timer: TickTimer,
    /// While the node stops: the time at which it gives up on the open requests.
    stop_at: Option<Moment>,
    /// The requests of clients that the replica has not got yet.
    requests: VecDeque<FromNet>,
    /// The events of this turn, without the requests. The vector keeps its memory between turns.
    taken: Vec<ConsensusEvent>,
    /// Between turns, only the deferred entries stay here, in `raft.committed`.
    effects: Effects,
    meter: ConsensusMeter,
    /// `None`: the node does not measure.
    observers: Option<(IncidentDetector, Tracer)>,
    /// `None`: the history stays plain.
    compression: Option<CompressionPacer>,
    /// A volatile node does not use it.
    commit_recorder: CommitRecorder,
    /// The last trim of the history that was reported to the snapshot in progress. `None`: no snapshot is in progress.
    reported_trim: Option<Revision>,
    /// The node keeps its data only in memory: see [`Consensus::volatile`].
    is_volatile: bool,
}

/// The loop's next action after a turn.
#[derive(Debug, PartialEq, Eq)]
pub enum AfterTurn {
    Another,
    /// The thread ends at once, as if killed, and reports no reason.
    Abandoned,
    /// The node ends.
    End(End),
}

/// The content of a turn, which decides the steps that the turn may skip.
///
/// | kind | applies the committed entries | reports changed conditions in the operator's log |
/// |---|---|---|
/// | `Tick`, `Mixed` | now | yes |
/// | `Requests` | now | no |
/// | `Appends` | may defer | yes |
/// | `Fsyncs` | may defer | no |
#[derive(Clone, Copy, PartialEq, Eq)]
enum TurnKind {
    /// The periodic tick, with any events and requests.
    Tick,
    /// Nothing but completed fsyncs.
    Fsyncs,
    /// The leader's appends, and maybe completed fsyncs.
    Appends,
    /// Requests of clients, and maybe completed fsyncs.
    Requests,
    /// Any other events.
    Mixed,
}

impl TurnKind {
    fn apply_policy(self) -> ApplyPolicy {
        match self {
            TurnKind::Fsyncs | TurnKind::Appends => ApplyPolicy::MayDefer,
            TurnKind::Tick | TurnKind::Requests | TurnKind::Mixed => ApplyPolicy::Now,
        }
    }

    fn may_change_conditions(self) -> bool {
        !matches!(self, TurnKind::Fsyncs | TurnKind::Requests)
    }
}

impl Consensus {
    /// The replica gets a tick once every `tick`, unless it is idle.
    pub fn new(replica: Replica, peer_credit: PeerCredit, tick: Duration, now: Moment) -> Consensus {
        Consensus {
            operator_log: OperatorLog::new(),
            replica,
            peer_credit,
            timer: TickTimer::new(tick, now),
            stop_at: None,
            requests: VecDeque::new(),
            taken: Vec::new(),
            effects: Effects::default(),
            meter: ConsensusMeter::default(),
            observers: None,
            compression: None,
            commit_recorder: CommitRecorder::default(),
            reported_trim: None,
            is_volatile: false,
        }
    }

    /// A volatile node keeps its data only in memory, and so has no wal thread. This struct then acknowledges each
    /// persist at once.
    pub fn volatile(self, is_volatile: bool) -> Consensus {
        Consensus { is_volatile, ..self }
    }

    /// Compresses the history in `shared`, which must be the state of the replica.
    pub fn compressing(self, shared: Arc<SharedState>, policy: CompressionPolicy) -> Consensus {
        Consensus { compression: Some(CompressionPacer::new(shared, policy)), ..self }
    }

    /// Measures the stages of requests.
    pub fn measured(self, stages: Option<Arc<Stages>>) -> Consensus {
        // A volatile node commits within its turn, and has no port. So it has no slow requests to explain or to trace.
        let observed = stages.clone().filter(|_| !self.is_volatile);
        let observers =
            observed.map(|stages| (IncidentDetector::new(stages.clone()), Tracer::new(stages, self.replica.id())));
        Consensus { meter: stages.map(ConsensusMeter::new).unwrap_or_default(), observers, ..self }
    }

    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// The latest time for the next turn, if no event arrives. `None`: now, because requests wait.
    pub fn sleeps_until(&self) -> Option<Moment> {
        let tick_at = self.timer.wake_at();
        self.requests.is_empty().then(|| self.replica.collects_until().map_or(tick_at, |at| at.min(tick_at)))
    }

    /// The events for which the thread must wake before [`Consensus::sleeps_until`]. A completed fsync wakes it only if
    /// the replica waits for the disk. Otherwise the next turn takes that event along.
    fn woken_by(&self) -> WokenBy {
        if self.replica.awaits_disk() { WokenBy::AllEvents } else { WokenBy::UrgentEvents }
    }

    /// Runs one turn: handles a bounded number of `events`, and passes the effects on.
    ///
    /// The turn reads the clock only after it has taken the last event. A follower's promise to its leader begins at
    /// this time. With an earlier reading, the promise could begin before the leader sent its heartbeat, and so end
    /// before the leader's lease.
    pub fn turn(
        &mut self,
        clock: impl Fn() -> Moment,
        events: impl Iterator<Item = ConsensusEvent>,
        outbox: &mut impl EventSink,
    ) -> AfterTurn {
        #[cfg(feature = "mutants")]
        let clock = clock_read_early(clock);
        let had_waiting_requests = !self.requests.is_empty();
        self.take_events(events);
        let now = clock();
        self.replica.begin_turn(now);
        let kind = self.kind_of_turn(now);
        if kind == TurnKind::Tick {
            self.check_tick_delay(now, had_waiting_requests);
        }
        if self.run_replica(now, kind).is_break() {
            return AfterTurn::Abandoned;
        }
        self.measure(now);
        self.schedule_next_turn(now);
        self.operator_log.on_turn(&self.replica, &self.effects);
        if kind.may_change_conditions() {
            self.operator_log.report_conditions(now, &self.replica);
        }
        if let Some(end) = self.take_failure() {
            return AfterTurn::End(end);
        }
        if self.is_ready_to_stop(now) {
            self.replica.give_up(&mut self.effects);
            self.dispatch_effects(outbox);
            if !self.is_volatile {
                self.commit_recorder.record(now, &self.replica, outbox);
            }
            return AfterTurn::End(End::Stopped);
        }
        self.dispatch_effects(outbox);
        // No reply waits for the steps below.
        if kind == TurnKind::Tick {
            self.report_trim(outbox);
            if !self.is_volatile {
                self.commit_recorder.on_tick(now, &self.replica, outbox);
            }
        }
        self.compress_history(now, kind);
        AfterTurn::Another
    }

    #[inline(always)]
    fn kind_of_turn(&self, now: Moment) -> TurnKind {
        let is_fsync = |event: &ConsensusEvent| matches!(event, ConsensusEvent::Persisted { .. });
        if self.timer.is_due(now) && !self.passes_writes_before_tick(now) {
            TurnKind::Tick
        } else if self.taken.iter().all(is_fsync) {
            if self.requests.is_empty() { TurnKind::Fsyncs } else { TurnKind::Requests }
        } else if self.requests.is_empty() && self.taken.iter().all(ConsensusEvent::only_replicates) {
            TurnKind::Appends
        } else {
            TurnKind::Mixed
        }
    }

    /// Whether new writes have ended an idle sleep. They then go to the disk and the peers first, and the due tick gets the next turn.
    /// No deadline of the idle replica has passed, and a tick with cold caches would delay the writes on each node.
    ///
    /// Other requests follow the tick, because a status must show its results.
    fn passes_writes_before_tick(&self, now: Moment) -> bool {
        let is_write = |event: &ConsensusEvent| matches!(event, ConsensusEvent::FromNet(event) if brings_writes(event));
        now < self.timer.wake_at()
            && self.requests.iter().all(brings_writes)
            && (!self.requests.is_empty() || self.taken.iter().any(is_write))
    }

    /// Gives the replica the events, the tick and the requests, in this order, and ends its turn. Returns `Break` if the thread
    /// must end at once.
    #[inline(always)]
    fn run_replica(&mut self, now: Moment, kind: TurnKind) -> ControlFlow<()> {
        if kind.apply_policy() == ApplyPolicy::Now {
            self.replica.apply_deferred(&mut self.effects);
        }
        let mut taken = std::mem::take(&mut self.taken);
        taken.drain(..).try_for_each(|event| self.on_event(now, event))?;
        self.taken = taken;
        if kind == TurnKind::Tick {
            self.replica.tick(&mut self.effects);
            self.timer.on_tick(now);
        }
        self.take_requests(now);
        if self.is_volatile {
            self.end_volatile_turn();
        } else {
            self.end_turn(now, kind.apply_policy());
        }
        ControlFlow::Continue(())
    }

    /// The reason why the node can't go on, if this turn has found one.
    #[inline(always)]
    fn take_failure(&mut self) -> Option<End> {
        let out_of_memory = self.effects.out_of_memory.take().map(End::Io);
        out_of_memory.or_else(|| self.effects.fatal.take().map(|error| End::Damaged(error.to_string())))
    }

    /// Whether a stopping node has answered all requests, or has waited long enough for that.
    #[inline(always)]
    fn is_ready_to_stop(&self, now: Moment) -> bool {
        self.stop_at.is_some_and(|at| now >= at || (self.replica.is_idle() && self.requests.is_empty()))
    }

    #[inline(always)]
    fn compress_history(&mut self, now: Moment, kind: TurnKind) {
        let Some(pacer) = &mut self.compression else { return };
        if kind != TurnKind::Tick {
            pacer.after_turn();
        } else if let Some(step_at) = pacer.after_tick(now) {
            self.timer.tick_by(step_at);
        }
    }

    /// Takes a bounded number of events from the inbox. The requests of clients go into their queue, and the rest into `taken`.
    #[inline(always)]
    fn take_events(&mut self, mut events: impl Iterator<Item = ConsensusEvent>) {
        let mut budget = TURN_INBOX_EVENTS_MAX;
        while budget > 0
            && let Some(event) = events.next()
        {
            let share = match &event {
                ConsensusEvent::FromNet(event) => turn_share_of(event),
                _ => 1,
            };
            budget = budget.saturating_sub(share);
            match event {
                ConsensusEvent::FromNet(request @ FromNet::Request { .. }) => self.requests.push_back(request),
                other => self.taken.push(other),
            }
        }
    }

    /// A late tick shows that this thread was overloaded, or that the whole process was stopped.
    fn check_tick_delay(&mut self, now: Moment, had_waiting_requests: bool) {
        self.replica.on_tick_postponed(self.timer.postponement(now));
        let planned_at = now.min(self.timer.wake_at());
        let delay = now.since(planned_at);
        if delay >= PAUSE_MIN {
            self.replica.on_pause(delay);
        }
        if let Some((detector, _)) = &mut self.observers {
            detector.on_tick(now, planned_at, had_waiting_requests, &self.replica, &mut self.effects.net);
        }
    }

    /// Plans the sleep. Moves the next tick forward if the replica has work left, or has an earlier deadline.
    #[inline(always)]
    fn schedule_next_turn(&mut self, now: Moment) {
        if !self.effects.raft.role_changes.is_empty() {
            self.timer.on_role_change(now);
        }
        let plan = self.replica.plan_ticks();
        self.timer.plan_sleep(now, plan.idle_until);
        if let Some(at) = plan.extra_tick_at {
            self.timer.tick_by(at);
        }
    }

    /// If the replica has deferred many entries, the next turn follows at once, and applies them during the wal's fsync.
    fn end_turn(&mut self, now: Moment, policy: ApplyPolicy) {
        self.replica.end_turn(policy, &mut self.effects);
        if self.effects.raft.committed.iter().map(Entry::cost_bytes).sum::<usize>()
            >= lowered!(APPLY_DEFERRED_BYTES_MAX)
        {
            self.timer.tick_by(now);
        }
    }

    /// A volatile node acknowledges its own persists and sends their messages, so its writes commit within the same turn.
    fn end_volatile_turn(&mut self) {
        self.replica.end_turn(ApplyPolicy::Now, &mut self.effects);
        while let Some(seq) = self.effects.raft.persists.last().map(|persist| persist.seq) {
            let messages = self.effects.raft.persists.drain(..).flat_map(|persist| persist.messages);
            self.effects.net.extend(messages.map(|message| ToNet::Send { message }));
            self.replica.on_disk(DiskEvent::Persisted { seq }, &mut self.effects);
            self.replica.end_turn(ApplyPolicy::Now, &mut self.effects);
        }
        if self.effects.snapshot_wanted.take().is_some() {
            let why = "this node keeps its data only in memory, so it takes no snapshots";
            self.replica.refuse_snapshots(ErrorCode::NoSnapshot, why, &mut self.effects);
        }
    }

    /// Passes a bounded number of client requests to the replica.
    fn take_requests(&mut self, now: Moment) {
        let mut budget = lowered!(TURN_REQUESTS_MAX);
        while budget > 0
            && let Some(request) = self.requests.pop_front()
        {
            budget = budget.saturating_sub(turn_share_of(&request));
            if let FromNet::Request { origin, delivered_at, .. } = request {
                self.meter.on_request(now, delivered_at, origin.requests.into());
                if origin.in_flight.is_traced()
                    && let Some((_, tracer)) = &mut self.observers
                {
                    tracer.on_request(now, origin.in_flight, delivered_at);
                }
            }
            self.replica.on_net(request, &mut self.effects);
        }
    }

    /// Measures the stages of this turn, and writes into each reply the time at which it was ready.
    fn measure(&mut self, now: Moment) {
        let Effects { raft, net, .. } = &mut self.effects;
        self.meter.on_persist(now, &raft.persists);
        let has_replies = net.iter().any(|event| matches!(event, ToNet::Reply { .. }));
        let at = self.meter.end_turn(now, self.replica.applied(), &mut raft.acked, has_replies);
        if has_replies && at > Moment::ZERO {
            for event in net {
                if let ToNet::Reply { ready, .. } = event {
                    *ready = at;
                }
            }
        }
        if let Some((detector, tracer)) = &mut self.observers {
            detector.end_turn(now, at, &self.replica, &self.effects);
            if tracer.is_busy() {
                tracer.end_turn(now, at, &self.replica, &mut self.effects);
            }
        }
    }
}

/// Plants a bug for a mutant: the clock stands still from this call on.
#[cfg(feature = "mutants")]
fn clock_read_early(clock: impl Fn() -> Moment) -> impl Fn() -> Moment {
    use raftkv_base::guard::{Guard, mutant};
    let early = mutant(Guard::ClockAfterEvents).then(&clock);
    move || early.unwrap_or_else(&clock)
}

fn brings_writes(event: &FromNet) -> bool {
    match event {
        FromNet::Request { request, .. } | FromNet::Forwarded { request, .. } => request.describe().is_write(),
        FromNet::Raft { message } => matches!(&message.body, Body::Append { entries, .. } if !entries.is_empty()),
        _ => false,
    }
}

/// The share of a turn's limit that an event uses.
fn turn_share_of(event: &FromNet) -> usize {
    match event {
        FromNet::Request { request, .. } | FromNet::Forwarded { request, .. } => request.describe().turn_share(),
        _ => 1,
    }
}

#[cfg(test)]
mod tests;
