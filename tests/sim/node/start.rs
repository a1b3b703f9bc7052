//! How a process starts. The production code recovers the log, and the actors are built around the result. The checkers
//! compare the result with what was durable.

use raftkv_disk::{DataDir, OpenError, OpenedLog, WalSettings, Wanted};
use raftkv_interthread::SharedState;
use raftkv_net::Me;
use raftkv_redis::ScriptWork;
use raftkv_workers::assembly::{AssembledCore, assemble, members_at_start};
use raftkv_workers::host::memory_watch::MemoryWatch;

use super::history::StateOrigin;
use super::scripts::NoLua;
use super::{Actors, CLUSTER_NAME, Channels, Running, Seen, log_terms};
use crate::checkers::backups::check_time;
use crate::checkers::disk_record::DiskStep;
use crate::checkers::levels;
use crate::checkers::recovery::Start;
use crate::network::NodeNet;
use crate::plan::Program;
use crate::prelude::*;

impl World {
    pub fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        if node.is_absent || !matches!(node.process_state, ProcessState::Down | ProcessState::Refused) {
            return;
        }
        node.process_state = ProcessState::Starting;
        let delay = self.plan.delays.start.draw(&mut self.random);
        self.schedule_for(at, delay, ProcessEvent::Started);
    }

    /// Gives the node the newest program, without a hold, at one restart in three.
    pub fn on_restart(&mut self, at: usize) {
        self.tally.count(Fault::Restarted);
        // Another event may have started the node meanwhile, and a running process keeps its program.
        let may_upgrade = self.nodes[at].program != Program::NEWEST && self.nodes[at].replica().is_none();
        if self.faults_are_on && may_upgrade && self.random.one_in(3) {
            self.upgrade(at);
        }
        self.start(at);
    }

    /// Two processes with one id keep the same program, because their peers can't tell their announcements apart.
    pub fn upgrade(&mut self, at: usize) {
        if self.second_process_of() != Some(slot_of(self.nodes[at].id)) {
            self.nodes[at].program = Program::NEWEST;
            self.tally.count(Fault::Upgraded);
        }
    }

    pub(super) fn open(&mut self, at: usize, memory_watch: &MemoryWatch) -> Result<(DataDir, OpenedLog), OpenError> {
        let node = &self.nodes[at];
        let wanted = Wanted { node: node.id, cluster_name: CLUSTER_NAME.to_string() };
        let fresh = InstanceId(u128::from(self.random.next()) << 64 | u128::from(self.random.next()));
        let data_dir = DataDir::on(node.disk.attach(), &wanted, fresh)?;
        let load_budget = memory_watch.load_budget().map(|budget| budget as _);
        let opened = data_dir.open_log(WalSettings { load_budget, ..self.wal_settings() }, &mut |_| {})?;
        Ok((data_dir, opened))
    }

    pub fn wal_settings(&self) -> WalSettings {
        WalSettings {
            segment_bytes: self.plan.segment_bytes,
            log_memory_bytes_max: self.plan.log_memory_bytes_max,
            entry_bytes_max: crate::limits::ENTRY_BYTES_MAX,
            load_budget: None,
        }
    }

    pub fn on_started(&mut self, at: usize) -> Verdict {
        self.nodes[at].memory.change(|figures| figures.state_bytes = 0);
        let memory_watch = self.memory_watch(at);
        // The faults of the previous process excuse no failure of this start.
        self.causes_after(at, DiskStep::Other);
        let (data_dir, mut log) = match self.open(at, &memory_watch) {
            Ok(opened) => opened,
            Err(error) => return self.on_start_failed(at, error),
        };
        self.causes_after(at, DiskStep::Other);
        if log.recovered.lacks_state() && log.recovered.members.is_empty() && self.nodes[at].joins {
            // The damage leaves the node without a way to go on.
            note!(self, at + 1, Kind::Refuse, 1, "it knows no other node that could send it the data");
            self.nodes[at].end_process(ProcessState::Refused);
            self.tally.count(Fault::StartRefused);
            return self.causes_after(at, DiskStep::Other).check_start_without_members();
        }
        let loaded_bytes = log.state.as_ref().map_or(0, |state| state.store.view().data_and_history_bytes());
        self.nodes[at].memory.change(|figures| figures.state_bytes = loaded_bytes);
        log.snapshots.part_bytes = self.plan.snapshots.part_bytes;
        if !self.checks.has_two_histories {
            log.state.iter().try_for_each(|state| check_time(&self.checks, &state.about))?;
            self.check_recovery(at, &data_dir, &log)?;
        }

        let (seed, now) = (self.random.next(), self.nodes[at].clock.now(self.now));
        let bootstrap = self.bootstrap(at, data_dir.cluster_id().is_some());
        let asks = self.nodes[at].joins && data_dir.cluster_id().is_none();
        let net = self.start_net(at, &data_dir, &log, &bootstrap);
        let settings = self.core_settings(at, &data_dir, bootstrap, memory_watch, seed);
        let AssembledCore { consensus, wal, background, first_events } =
            assemble(settings, data_dir, log, &net.shared, net.credit.clone(), now);

        let replica = consensus.replica();
        let view = replica.view();
        let applied = replica.applied();
        let seen = Seen { role: view.role, term: view.term, commit: view.commit, applied, members_checked_at: None };
        let scripts = ScriptWork::new(Arc::clone(&net.shared), Arc::clone(&net.redis), Box::new(NoLua));
        let actors = Actors {
            consensus,
            wal,
            wal_busy_until: None,
            background: background.preparing_segments_at_once(),
            background_busy: None,
            task_begun_at: now,
            scripts,
            net,
            stood_since: None,
        };
        let mut channels = Channels::default();
        channels.consensus[Actor::Net as usize].extend(first_events.into_iter().map(|event| (self.now, event)));
        let running = Running { actors, channels, wakes: Default::default(), seen };
        self.nodes[at].process_state = ProcessState::Up(Box::new(running));
        self.nodes[at].history.origin = StateOrigin::Start;
        self.check_history(at)?;
        // Before its first sleep, the wal asks for another segment.
        self.run_wal(at)?;
        self.arm(at);
        self.tell_agents_of_start(at);
        if asks && at < self.plan.nodes {
            self.ask_to_join(at);
        }
        Ok(())
    }

    /// Compares the recovered log with what was durable.
    fn check_recovery(&mut self, at: usize, data_dir: &DataDir, opened: &OpenedLog) -> Verdict {
        let (recovered, instance) = (&opened.recovered, data_dir.instance());
        let met_damage = opened.report.warnings.iter().any(|warning| warning.starts_with("a snapshot is damaged"));
        self.tally.count_if(Fault::StateLost, recovered.lacks_state());
        self.tally.count_if(Fault::OlderSnapshotUsed, met_damage && !recovered.lacks_state());
        let (id, is_damaged) = (self.nodes[at].id, self.nodes[at].is_damaged);
        let log = log_terms(&recovered.log, &self.checks.commit);
        levels::on_start(id, data_dir.format(), &recovered.log.entries)?;
        let start = Start { id, recovered, log: &log, is_damaged };
        let shadow = &mut self.checks.shadows[at];
        start.check(shadow, &self.checks.commit)?;
        start.check_content(&recovered.log.entries, &self.checks.matching)?;
        if !shadow.disk.may_fail_reads() {
            let read = |first, last| opened.reader.read(first, last, usize::MAX).unwrap_or_default();
            start.check_older_content(read, &self.checks.matching)?;
        }
        shadow.disk.on_start(&self.nodes[at].disk, recovered);
        self.checks.shadows[at].restart(instance, recovered.hard_state, log);
        self.checks.queued_seq[at] = None;
        self.checks.roster.on_directory(instance, data_dir.cluster_id().is_some());
        let last = recovered.log.last_index;
        note!(self, at + 1, Kind::Start, last.0, "with {last} entries, {:?}", recovered.hard_state);
        Ok(())
    }

    fn start_net(&mut self, at: usize, data_dir: &DataDir, log: &OpenedLog, bootstrap: &Members) -> NodeNet {
        let node = &self.nodes[at];
        let me = Me {
            id: node.id,
            instance: data_dir.instance(),
            cluster_name: CLUSTER_NAME.to_string(),
            cluster: data_dir.cluster_id(),
            advertise: node.address(),
            data_bytes_max: node.memory.limits().data_bytes,
            known: members_at_start(&log.recovered, bootstrap),
            http_url: String::new(),
            hold: self.hold_of(at, data_dir),
        };
        let mut shared = SharedState::default();
        shared.call_limits.progress_interval = self.plan.etcd_progress_interval;
        self.open_ports(at, me, Arc::new(shared))
    }

    fn on_start_failed(&mut self, at: usize, error: OpenError) -> Verdict {
        let is_disk_limited = self.nodes[at].shortages.disk.lasts_at(self.now);
        self.causes_after(at, DiskStep::Other).check_failed_start(&error, is_disk_limited)?;
        note!(self, at + 1, Kind::Refuse, 0, "{error}");
        if matches!(error, OpenError::Io(_)) {
            self.nodes[at].end_process(ProcessState::Down);
            let delay = self.random.within(SECOND / 10, 2 * SECOND);
            self.schedule_for(at, delay, ProcessEvent::Restart);
        } else {
            // The disk has lost so much that recovery can't tell what. The node stays down.
            self.nodes[at].end_process(ProcessState::Refused);
            self.tally.count(Fault::StartRefused);
        }
        Ok(())
    }
}
