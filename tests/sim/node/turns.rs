//! When an actor wakes up, and what it does then: it takes the events from its channels and runs one production turn.

use raftkv_base::guard;
use raftkv_interthread::events::FromNet;
use raftkv_raft::Persist;
use raftkv_workers::consensus::{AfterTurn, ConsensusEvent};
use raftkv_workers::end::End;

use super::channels::take_due;
use super::history::StateOrigin;
use crate::chance::PerMillion;
use crate::checkers::disk_record::DiskStep;
use crate::checkers::retention::compaction_of;
use crate::checkers::{durable, recovery};
use crate::disk::{has_unfinished_snapshot, holds_acknowledged_data};
use crate::plan::SnapshotPlan;
use crate::prelude::*;

fn request_of(event: &ConsensusEvent) -> Option<&Request> {
    let ConsensusEvent::FromNet(FromNet::Request { request, .. } | FromNet::Forwarded { request, .. }) = event else {
        return None;
    };
    Some(request)
}

fn is_interleaved_read(event: &ConsensusEvent) -> bool {
    matches!(event, ConsensusEvent::FromNet(FromNet::Request { origin, .. }) if origin.is_interleaved)
}

fn is_script_pipeline(event: &ConsensusEvent) -> bool {
    matches!(request_of(event), Some(Request::Script(call)) if call.form == raftkv_api::redis::ScriptForm::Pipeline)
}

fn kept_lease(event: &ConsensusEvent) -> Option<LeaseId> {
    if let Request::Lease(LeaseCommand::Keep(id)) = request_of(event)? { Some(*id) } else { None }
}

fn requested_compactions(request: &Request) -> Vec<Revision> {
    match request {
        Request::Routine(routine) => Vec::from_iter(compaction_of(routine.root())),
        Request::WriteGroup(group) => {
            group.commands().iter().filter_map(|command| compaction_of(command.routine()?.root())).collect()
        }
        _ => Vec::new(),
    }
}

impl World {
    /// Call this when the node's clock has changed. Events that are due at a clock time then have another simulated
    /// time.
    pub fn rearm(&mut self, at: usize) {
        self.clocks.follow(self.now, self.nodes.iter().map(|node| &node.clock));
        if let ProcessState::Up(running) = &mut self.nodes[at].process_state {
            running.wakes.iter_mut().for_each(|wakes| wakes.next = None);
            self.arm(at);
            self.arm_loops(at);
        }
    }

    /// Schedules a wake for each actor that has something to do.
    pub fn arm(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let (epoch, stands_until) = (node.epoch, Actor::ALL.map(|actor| node.stands_until(actor)));
        let ProcessState::Up(running) = &mut node.process_state else { return };
        let actors = &running.actors;
        let tick = actors.consensus.sleeps_until().map_or(self.now, |moment| node.clock.when(moment));
        for actor in Actor::ALL {
            let channels = running.channels.due(actor);
            let due = match actor {
                Actor::Consensus => Some(channels.map_or(tick, |due| due.min(tick))),
                Actor::Wal => actors.wal_busy_until.or(channels),
                Actor::Background => {
                    let by_clock = actors.background.sleeps_until().map(|moment| node.clock.when(moment));
                    let busy = actors.background_busy.as_ref().map(|(until, _)| *until);
                    busy.or_else(|| channels.into_iter().chain(by_clock).min())
                }
                Actor::Net | Actor::Scripts => channels,
            };
            let Some(due) = due else { continue };
            let due = due.max(self.now).max(stands_until[actor as usize]);
            let wakes = &mut running.wakes[actor as usize];
            if wakes.next.is_none_or(|at| due < at) {
                wakes.next = Some(due);
                if !wakes.scheduled.contains(&due) {
                    wakes.scheduled.push(due);
                    self.queue.push(due, Event::Process(ProcessId { at, epoch }, ProcessEvent::Wake(actor)));
                }
            }
        }
    }

    pub fn on_wake(&mut self, at: usize, actor: Actor) -> Verdict {
        let node = &mut self.nodes[at];
        let stands_until = node.stands_until(actor);
        let ProcessState::Up(running) = &mut node.process_state else { return Ok(()) };
        let wakes = &mut running.wakes[actor as usize];
        wakes.scheduled.retain(|due| *due != self.now);
        if wakes.next != Some(self.now) {
            return Ok(()); // another wake came first, so this one does nothing
        }
        wakes.next = None;
        if stands_until <= self.now {
            match actor {
                Actor::Net => self.post_due(at, self.now)?,
                Actor::Consensus => self.run_consensus(at)?,
                Actor::Wal => self.run_wal(at)?,
                Actor::Background => self.run_background(at)?,
                Actor::Scripts => self.run_scripts(at),
            }
        }
        self.arm(at);
        Ok(())
    }

    fn run_consensus(&mut self, at: usize) -> Verdict {
        self.observe_leaderless(at);
        let now = self.nodes[at].clock.now(self.now);
        let Some((actors, mut outbox)) = self.turn(at, Actor::Consensus) else { return Ok(()) };
        // Sometimes the actor reads its inbox while more events arrive.
        let most = if outbox.random.one_in(16) { 1 + outbox.random.index(4) } else { 4096 };
        let events = take_due(&mut outbox.channels.consensus, outbox.now, outbox.random, most);
        let count = events.len();
        let kept = Vec::from_iter(events.iter().filter_map(kept_lease));
        let compactions = Vec::from_iter(events.iter().filter_map(request_of).flat_map(requested_compactions));
        let has_loaded = events.iter().any(|event| matches!(event, ConsensusEvent::StateLoaded(_)));
        let applied = actors.consensus.replica().applied();
        // If the thread stalled before it took its events, a clock that was read too early shows the time before the
        // stall.
        let before = actors.stood_since.filter(|_| count > 0).unwrap_or(now);
        let has_interleaved_read = events.iter().any(is_interleaved_read);
        let has_script_pipeline = events.iter().any(is_script_pipeline);
        let has_taken = Cell::new(false);
        let clock = || if has_taken.get() { now } else { before };
        let taken = events.into_iter().inspect(|_| has_taken.set(true));
        let after = actors.consensus.turn(clock, taken, &mut outbox);
        // A node that ends leaves its work unfinished, and no further turn relies on its state.
        if guard::asserting() && matches!(after, AfterTurn::Another) {
            actors.consensus.replica().check_invariants();
        }
        let audited = std::mem::take(&mut outbox.channels.audit);
        let is_collecting = actors.consensus.replica().collects_writes_until().is_some();
        let collects_reads = actors.consensus.replica().collects_reads_until().is_some();
        self.tally.count_if(Fault::WritesCollected, is_collecting);
        self.tally.count_if(Fault::ReadsCollected, collects_reads);
        self.tally.count_if(Fault::ReadInterleaved, has_interleaved_read);
        self.tally.count_if(Fault::ScriptsPipelined, has_script_pipeline);
        note!(self, at + 1, Kind::Turn, count as u64, "of {count} events");
        if self.checks.has_two_histories {
            return self.after_consensus(at, after);
        }
        kept.into_iter().for_each(|id| self.checks.late.on_keep_alive(id));
        self.tally.add(Fault::Audited, audited.len() as u64);
        self.checks.audit.on_events(self.nodes[at].id, audited)?;
        compactions.into_iter().for_each(|revision| self.checks.retention.on_request(revision));
        if has_loaded {
            self.nodes[at].history.origin = StateOrigin::Install;
        }
        let mut decisions = Vec::new();
        self.observe_queued(at, &mut decisions)?;
        self.observe(at, matches!(after, AfterTurn::End(_)))?;
        decisions.into_iter().try_for_each(|decision| self.check_decision(at, applied, decision))?;
        self.after_consensus(at, after)
    }

    fn after_consensus(&mut self, at: usize, after: AfterTurn) -> Verdict {
        match after {
            AfterTurn::Another => Ok(()),
            AfterTurn::Abandoned => unreachable!("a simulated thread is never abandoned"),
            AfterTurn::End(End::Stopped) => {
                self.tally.count(Fault::StoppedCleanly);
                self.post_due(at, Time::MAX)?;
                self.stop_ports(at);
                self.end_core(at, "stopped");
                Ok(())
            }
            // Consensus uses no disk. It ends in this way only before its memory runs out.
            AfterTurn::End(End::Io(why)) => {
                self.causes_after(at, DiskStep::Other).check_out_of_memory(&why)?;
                self.end(at, &why);
                Ok(())
            }
            AfterTurn::End(end) => {
                ensure("what is committed can be applied", false, || format!("node {} ends: {end:?}", at + 1))
            }
        }
    }

    pub(super) fn run_wal(&mut self, at: usize) -> Verdict {
        let (now, disk_due) = (self.now, self.nodes[at].stalled_until.max(self.now));
        let last_act = self.dies_voting_in_drill(at);
        let Some((actors, _)) = self.turn(at, Actor::Wal) else { return Ok(()) };
        match actors.wal_busy_until {
            Some(until) if until > now => return Ok(()),
            Some(_) => {
                actors.wal_busy_until = None;
                if !self.finish_persist(at)? {
                    return Ok(());
                }
            }
            None => {}
        }
        let (persist, dies_voting) = (self.plan.delays.persist, self.plan.dies_voting);
        let slow_fsync =
            self.liveness.slow_election.as_ref().map_or(self.fsync_delay_in_drill(), |election| election.fsyncs[at]);
        let Some((actors, mut outbox)) = self.turn(at, Actor::Wal) else { return Ok(()) };
        for event in take_due(&mut outbox.channels.wal, now, outbox.random, usize::MAX) {
            assert!(actors.wal.take(event), "a simulated wal is never abandoned");
        }
        if actors.wal.persists().is_empty() {
            actors.wal.before_sleep(&mut outbox);
            return Ok(());
        }
        let votes = |persist: &Persist| persist.hard_state.is_some_and(|state| state.vote.is_some());
        let is_vote = actors.wal.persists().iter().any(votes);
        let installs = actors.wal.persists().iter().any(|persist| persist.install.is_some());
        let last_act = last_act.filter(|_| is_vote);
        let slowness = slow_fsync * super::super::slow_election::fsyncs_for(actors.wal.persists());
        let until = disk_due + persist.draw(outbox.random) + slowness + last_act.unwrap_or_default();
        actors.wal_busy_until = Some(until);
        let is_shot = is_vote && dies_voting > 0 && self.faults_are_on && self.random.happens(dies_voting);
        if is_shot || last_act.is_some() {
            self.shoot_before(at, until, Fault::KilledVoting);
        } else if installs {
            self.maybe_shoot_saving(at, until, self.plan.snapshots.dies_installing);
        }
        Ok(())
    }

    fn shoot_before(&mut self, at: usize, until: Time, while_it: Fault) {
        let delay = self.random.within(0, until - self.now);
        self.schedule_for(at, delay, ProcessEvent::Shot(while_it));
    }

    /// The node works on a snapshot until `until`.
    fn maybe_shoot_saving(&mut self, at: usize, until: Time, rate: PerMillion) {
        if self.faults_are_on && self.random.happens(rate) {
            self.shoot_before(at, until, Fault::KilledSaving);
        }
    }

    /// Returns false if the node has ended.
    fn finish_persist(&mut self, at: usize) -> Result<bool, Violation> {
        let Some((actors, mut outbox)) = self.turn(at, Actor::Wal) else { return Ok(false) };
        let installed = |persist: &Persist| persist.install.filter(|install| install.replaces_log);
        let entries = |persist: &Persist| {
            persist.entries.len() + installed(persist).map_or(0, |install| install.last.index.0 as usize)
        };
        let of = |persist: &Persist| (persist.seq.0, entries(persist), persist.hard_state);
        let mut persists: Vec<_> = actors.wal.persists().iter().map(of).collect();
        match actors.wal.persist(&mut outbox) {
            Ok(()) => {
                actors.wal.before_sleep(&mut outbox);
                // On a full disk, the other requests wait.
                persists.truncate(persists.len() - actors.wal.persists().len());
                let seq = persists.last().map_or(0, |(seq, ..)| *seq);
                let hard_state = persists.iter().rev().find_map(|(.., hard_state)| *hard_state);
                let entries = persists.iter().map(|(_, entries, _)| entries).sum();
                self.causes_after(at, DiskStep::Append).check_wal_success()?;
                let node = &self.nodes[at];
                durable::on_persisted(node.id, node.disk.awaiting_sync(holds_acknowledged_data))?;
                if !self.checks.has_two_histories {
                    self.checks.shadows[at].on_persisted(entries, hard_state);
                }
                note!(self, at + 1, Kind::Persist, seq, "{seq}, {entries} entries");
                Ok(true)
            }
            Err(error) => {
                self.causes_after(at, DiskStep::Append).check_wal_error(&error)?;
                self.end(at, &error.to_string());
                Ok(false)
            }
        }
    }

    fn run_background(&mut self, at: usize) -> Verdict {
        let now = self.now;
        let Some((actors, _)) = self.turn(at, Actor::Background) else { return Ok(()) };
        match actors.background_busy.take() {
            Some((until, event)) if until > now => actors.background_busy = Some((until, event)),
            Some((_, event)) => {
                if self.finish_task(at, event)? {
                    self.begin_task(at);
                }
            }
            None => self.begin_task(at),
        }
        Ok(())
    }

    /// Returns false if the node has ended.
    fn finish_task(&mut self, at: usize, event: Option<BackgroundEvent>) -> Result<bool, Violation> {
        self.observe_task(at, event.as_ref())?;
        let receiver = if let Some(BackgroundEvent::ReadSnapshot(read)) = &event { Some(read.to) } else { None };
        let moment = self.nodes[at].clock.now(self.now);
        let Some((actors, mut outbox)) = self.turn(at, Actor::Background) else { return Ok(false) };
        let kind = event.as_ref().and_then(counted);
        let installed =
            if let Some(BackgroundEvent::Installed(snapshot)) = &event { Some(snapshot.last().index) } else { None };
        // The real thread reads its clock before the work.
        let begun_at = actors.task_begun_at;
        raftkv_clock::simulated::set(moment);
        raftkv_clock::simulated::set_step_time(moment.since(begun_at));
        let done = match event {
            Some(event) => actors.background.on_event(begun_at, event, &mut outbox),
            None => actors.background.on_time(begun_at, &mut outbox),
        };
        let causes = self.causes_after(at, DiskStep::Other);
        if let Err(failure) = done {
            causes.check_task_failure(&failure)?;
            self.end(at, &failure.to_string());
            return Ok(false);
        }
        if let Some(to) = receiver {
            self.on_snapshot_part_sent(at, to);
        }
        self.nodes[at].installed = installed.unwrap_or(self.nodes[at].installed);
        kind.into_iter().for_each(|kind| self.tally.count(kind));
        if kind == Some(Fault::SnapshotPart) {
            self.on_drill_part(at);
        }
        Ok(true)
    }

    /// Tells the checkers about a task before it runs.
    fn observe_task(&mut self, at: usize, event: Option<&BackgroundEvent>) -> Verdict {
        self.follow_history_files(at, event);
        let (node, shadow) = (&mut self.nodes[at], &mut self.checks.shadows[at]);
        match event {
            None if node.consensus_paused_until <= self.now => node.shortages.on_work(self.now),
            Some(BackgroundEvent::RemoveSuspectFile) => recovery::on_suspect_file_removed(node.id, shadow)?,
            _ => {}
        }
        Ok(())
    }

    /// The background thread takes the next event, or does what is due by the clock.
    fn begin_task(&mut self, at: usize) {
        let node = &self.nodes[at];
        let (now, moment, disk_due) = (self.now, node.clock.now(self.now), node.stalled_until.max(self.now));
        let (work, spoils, is_wrong) = (self.plan.delays.background, node.spoils_snapshot, node.is_wrong);
        let Some((actors, outbox)) = self.turn(at, Actor::Background) else { return };
        let delay = actors.background.sleeps_until().filter(|at| *at <= moment).map(|at| moment.since(at));
        // The real thread does the due work after each event, so a queue of events can't starve its jobs.
        let is_overdue = delay.is_some_and(|delay| delay.as_nanos() as Time > 2 * work.high);
        let mut event = take_due(&mut outbox.channels.background, now, outbox.random, usize::from(!is_overdue)).pop();
        if event.is_none() && delay.is_none() {
            return;
        }
        // A notice of a trim needs no disk. Each tick may send one, so with the time of a task they would queue up without end.
        let is_notice = matches!(event, Some(BackgroundEvent::HistoryTrimmed { .. }));
        let until = if is_notice { now } else { disk_due + work.draw(outbox.random) };
        let begun = event.as_ref().and_then(counted);
        let is_spoiled = spoils && begun == Some(Fault::SnapshotBegun);
        let mut wrong = None;
        if let Some(BackgroundEvent::WriteSnapshot(state)) = &mut event {
            state.about.digest ^= u64::from(is_spoiled);
            wrong = is_wrong.then_some(state.about.last.index);
        }
        let drops_snapshots = matches!(event, Some(BackgroundEvent::StateIsWrong { .. }));
        actors.background_busy = Some((until, event));
        actors.task_begun_at = moment;
        self.checks.states.wrong_snapshots.extend(wrong);
        if drops_snapshots && self.plan.nemeses.contains(&Nemesis::Memory) {
            self.checks.shadows[at].disk.on_snapshots_dropped(self.checks.model.revision());
        }
        if is_spoiled {
            self.nodes[at].spoils_snapshot = false;
            note!(self, at + 1, Kind::Nemesis, 1, "the state of a snapshot has changed");
            self.tally.count(Fault::StateSpoiled);
        }
        let SnapshotPlan { dies_saving, dies_installing, .. } = self.plan.snapshots;
        if matches!(begun, Some(Fault::SnapshotPart | Fault::SnapshotInstalled)) {
            self.maybe_shoot_saving(at, until, dies_installing);
        } else if dies_saving > 0 && (begun.is_some() || has_unfinished_snapshot(&self.nodes[at].disk)) {
            self.maybe_shoot_saving(at, until, dies_saving);
        }
    }

    fn post_due(&mut self, at: usize, until: Time) -> Verdict {
        let Some((_, outbox)) = self.turn(at, Actor::Net) else { return Ok(()) };
        let mut events = take_due(&mut outbox.channels.net, until, outbox.random, usize::MAX);
        self.post(at, &mut events)
    }
}

/// How the totals of a run count a task of the background thread.
fn counted(event: &BackgroundEvent) -> Option<Fault> {
    match event {
        BackgroundEvent::WriteSnapshot(_) => Some(Fault::SnapshotBegun),
        BackgroundEvent::DropLog { .. } => Some(Fault::LogDropped),
        BackgroundEvent::StorePart { .. } => Some(Fault::SnapshotPart),
        BackgroundEvent::Installed(_) => Some(Fault::SnapshotInstalled),
        _ => None,
    }
}
