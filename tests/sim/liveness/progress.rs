//! Nothing stands still after its cause has gone: each begun job ends, each request gets its answer, and a write is quick.
//!
//! The rule knows no job's code. A job shows as an unfinished file, or as a log that has outgrown its snapshot.

use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_disk::OBSOLETE_ENDING;

use crate::bounds::{ANSWER_MAX, JOB_PAUSE_MAX, JOBS_END_MAX, WRITE_DELAY_MAX, write_max};
use crate::client::greedy::Burst;
use crate::prelude::*;

pub const ANSWERS: &str = "after the faults, each request gets its answer";
const JOBS_END: &str = "each begun job ends";
const QUICK: &str = "a healed cluster writes quickly";

const LOOK_INTERVAL: Time = 250 * MILLI;
const BACKLOG_ENTRIES_MIN: u64 = 50;
const THROTTLE_PERIOD: Time = 120 * MILLI;

#[derive(Default)]
pub struct NodeJobs {
    /// By job: the size of its file, and since when it has that size.
    sizes: BTreeMap<String, (usize, Time)>,
    /// The name of the newest snapshot, and the number of the last segment when that snapshot was first seen.
    snapshot: Option<(Option<String>, u64)>,
}

impl World {
    /// The jobs of a fit node must advance, even while other nodes have faults.
    pub fn check_jobs(&mut self) -> Verdict {
        for at in 0..self.plan.nodes {
            if !self.availability.conditions[at].is_fit || self.liveness.slow_election.is_some() {
                self.liveness.jobs.remove(&at);
            } else if self.now.is_multiple_of(LOOK_INTERVAL) {
                self.check_jobs_of(at)?;
            }
        }
        Ok(())
    }

    fn check_jobs_of(&mut self, at: usize) -> Verdict {
        // A receipt also depends on its sender.
        let mut jobs = self.jobs_of(at);
        jobs.retain(|job, _| !job.ends_with(".received.new"));
        // A snapshot also waits for its history files, and an obsolete file for the older ones. So these files advance together.
        let disk = &self.nodes[at].disk;
        let is_related = |name: &str| name.starts_with("snapshot/") || name.ends_with(OBSOLETE_ENDING);
        let related_bytes = disk.files().iter().filter(|name| is_related(name)).map(|name| disk.file_bytes(name)).sum();
        jobs.iter_mut().filter(|(job, _)| is_related(job)).for_each(|(_, bytes)| *bytes = related_bytes);
        let before = std::mem::take(&mut self.liveness.jobs.entry(at).or_default().sizes);
        for (job, bytes) in jobs {
            let since = before.get(&job).filter(|(known, _)| *known == bytes).map_or(self.now, |(_, since)| *since);
            let describe = || format!("{job} of node {} stands still; {}", at + 1, self.describe_nodes());
            ensure(JOBS_END, self.now < since + JOB_PAUSE_MAX, describe)?;
            self.liveness.jobs.entry(at).or_default().sizes.insert(job, (bytes, since));
        }
        Ok(())
    }

    /// Each job with the size of its file.
    fn jobs_of(&mut self, at: usize) -> BTreeMap<String, usize> {
        let disk = &self.nodes[at].disk;
        let files = disk.files();
        // The log keeps some dropped segments as spares. A crash may leave the draft of a small file outside the folders.
        let unfinished = files
            .iter()
            .filter(|name| name.contains('/') && name.ends_with(".new") && !name.ends_with(".seg.obsolete.new"));
        let mut jobs = BTreeMap::from_iter(unfinished.map(|name| (name.clone(), disk.file_bytes(name))));
        if self.is_snapshot_overdue(at, &files) && !jobs.keys().any(|job| job.starts_with("snapshot/")) {
            // A node with little memory postpones its snapshot while it applies a backlog, which must advance instead.
            let has_backlog = |replica: &Replica| replica.view().commit.0 > replica.applied().0 + BACKLOG_ENTRIES_MIN;
            let is_postponed =
                self.plan.memory_bytes_min.is_some() && self.nodes[at].replica().is_some_and(has_backlog);
            let progress = if is_postponed { self.applied_by(at).0 as usize } else { 0 };
            jobs.insert("the overdue snapshot".to_string(), progress);
        }
        jobs
    }

    fn is_snapshot_overdue(&mut self, at: usize, files: &[String]) -> bool {
        let number = |name: &String| u64::from_str_radix(name.strip_circumfix("wal/", ".seg")?, 16).ok();
        let segment = files.iter().filter_map(number).max().unwrap_or_default();
        let newest = files.iter().filter(|name| name.ends_with(".snap")).max();
        let seen = &mut self.liveness.jobs.entry(at).or_default().snapshot;
        seen.take_if(|(name, _)| name.as_ref() != newest || self.checks.level < SNAPSHOTS_LEVEL);
        let (_, first_segment) = *seen.get_or_insert((newest.cloned(), segment));
        // The interval grows with the size of the snapshot and its history. The last three segments may still be empty.
        let stored = files.iter().filter(|name| name.starts_with("snapshot/"));
        let stored_bytes: u64 = stored.map(|name| self.nodes[at].disk.file_bytes(name) as u64).sum();
        let interval_bytes = self.plan.snapshots.log_bytes_min.max(2 * stored_bytes);
        segment > first_segment + 3 + interval_bytes.div_ceil(self.plan.segment_bytes)
    }

    /// Call this when the cluster has healed. No job may need further requests for its end.
    pub fn check_progress(&mut self) -> Verdict {
        self.begin_silent_phase(NEVER);
        if self.plan.has_rests && self.plan.nemeses.contains(&Nemesis::DiskHang) {
            self.hang_disk_within_job()?;
        }
        let healed_at = self.now;
        for at in 0..self.plan.nodes {
            for job in self.jobs_of(at).into_keys() {
                while self.availability.conditions[at].is_fit && self.jobs_of(at).contains_key(&job) {
                    ensure(JOBS_END, self.now < healed_at + JOBS_END_MAX, || format!("node {} keeps {job}", at + 1))?;
                    self.run_for(LOOK_INTERVAL)?;
                }
            }
        }
        self.check_quick_writes()?;
        let asked_at = self.now;
        while !self.greedy.connections.is_empty() || self.clients.iter().any(|client| client.open_operations() > 0) {
            ensure(ANSWERS, self.now < asked_at + ANSWER_MAX, || format!("a client waits; {}", self.describe_nodes()))?;
            self.run_for(LOOK_INTERVAL)?;
        }
        Ok(())
    }

    /// Some seeds first throttle the disks, so that the leader paces its batches, and then keep it busy.
    fn check_quick_writes(&mut self) -> Verdict {
        let plan = &mut self.plan;
        for delay in [&mut plan.network.delay, &mut plan.delays.persist, &mut plan.delays.background] {
            delay.tail_rate = 0;
        }
        self.network.follow_plan(plan);
        let trip = plan.network.delay.high + plan.distant.map_or(0, |distant| distant.delay);
        let bound = write_max(trip, plan.delays.persist.high);
        self.run_for(SECOND)?;
        let (Some(at), elections) = (self.leader_slot(), self.checks.leaders.count()) else { return excuse(QUICK) };
        let mut interval = bound / 4;
        if bound < 2 * WRITE_DELAY_MAX && self.random.one_in(4) {
            self.begin_burst(Burst::wide(at, 60, THROTTLE_PERIOD / 10));
            for _ in 0..6 {
                (0..self.plan.nodes).for_each(|at| self.stall_disk(at, self.now + THROTTLE_PERIOD * 2 / 3));
                self.run_for(THROTTLE_PERIOD)?;
            }
            interval = MILLI;
        }
        self.begin_burst(Burst::wide(at, 3 * bound / 2 / interval, interval));
        self.run_for(bound / 2)?;
        let answers = self.tally.times(Fault::GreedyAnswered);
        self.run_for(bound)?;
        if self.leader_slot() != Some(at) || self.checks.leaders.count() > elections {
            return excuse(QUICK);
        }
        ensure(QUICK, self.tally.times(Fault::GreedyAnswered) > answers, || {
            format!("no write has succeeded for {} ms; {}", bound / MILLI, self.describe_nodes())
        })
    }
}
