//! Passes the result of each turn of consensus to the checkers.

use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_replica::jobs::NodeRequest;
use raftkv_workers::wal::WalEvent;

use super::Seen;
use crate::checkers::retention::{Decision, decisions_in};
use crate::checkers::transactions::CommitPosition;
use crate::checkers::{completeness, durable, lease, levels, members, memory, state};
use crate::prelude::*;

/// A node evicts no history if it would stay below this share of its memory, even with a delete that copies all data into the history.
const EVICTION_PERCENT_MIN: u64 = 75;

impl World {
    /// Checks the entries that consensus has just handed to the wal. Adds the trims and compactions of new entries to `decisions`.
    pub(super) fn observe_queued(&mut self, at: usize, decisions: &mut Vec<Decision>) -> Verdict {
        let Some(running) = self.nodes[at].running() else { return Ok(()) };
        let Some((_, WalEvent::Persist { persists })) = running.channels.wal[0].back() else { return Ok(()) };
        let last = persists.last().map(|persist| persist.seq);
        if last <= self.checks.queued_seq[at] {
            return Ok(());
        }
        self.checks.queued_seq[at] = last;
        let installs = persists.iter().any(|persist| persist.install.is_some());
        let mut appended = Vec::new();
        for persist in persists {
            if let Some(install) = persist.install {
                let terms = self.checks.commit.terms(install.last.index);
                self.checks.shadows[at].on_install(&install, &terms);
            }
            for entry in &persist.entries {
                levels::on_entry(self.nodes[at].id, self.nodes[at].program.level, entry)?;
                if self.plan.has_expiry() {
                    self.checks.early.on_queued(self.clocks.fastest(self.now), entry);
                }
                let is_new = self.checks.matching.entry(entry.index, entry.term).is_none();
                if is_new && entry.kind == EntryKind::Members {
                    appended.extend(Members::decode(&entry.data));
                }
                if is_new {
                    decisions.extend(decisions_in(entry));
                }
                let before = durable::term_at(&self.checks.shadows[at].queued, entry.index.prev());
                self.checks.on_queued(entry, before.unwrap_or_default())?;
                self.checks.shadows[at].on_queued(entry.index, entry.term);
            }
        }
        if installs {
            self.on_install_queued(at);
        }
        for members in appended {
            self.on_members_appended(at, &members);
            self.aim_at_rejoin(at, &members);
        }
        Ok(())
    }

    /// Compares the node with everything that the checkers know.
    pub(super) fn observe(&mut self, at: usize, has_ended: bool) -> Verdict {
        let node = &mut self.nodes[at];
        let ProcessState::Up(running) = &mut node.process_state else { return Ok(()) };
        let replica = running.actors.consensus.replica();
        let view = replica.view();
        let (id, seen) = (replica.id(), running.seen);
        ensure("no leader contradicts a committed entry", !replica.has_history_conflict(), || {
            format!("node {id} has met a second history")
        })?;
        // Nobody may see the state in the middle of a long command. A node that ends finishes that command, and does not count its entry.
        let is_settled = replica.store().is_settled() && !has_ended;
        let (applied, start) = (if is_settled { replica.applied() } else { seen.applied }, replica.log_start().index);
        // Only entries of a new term and snapshots replace entries. A damaged log may lack its last members.
        let members_checked_at = replica.term_at(view.last).map(|term| (term, start));
        if members_checked_at != seen.members_checked_at && !node.is_damaged {
            members::on_log(id, &view.members, self.checks.members_in_log_of(at))?;
        }
        running.seen = Seen { role: view.role, term: view.term, commit: view.commit, applied, members_checked_at };
        let is_elected = view.role == Role::Leader && (seen.role, seen.term) != (Role::Leader, view.term);
        if is_elected {
            note!(self, at + 1, Kind::Lead, view.term.0, "term {}", view.term);
            let instance = self.checks.shadows[at].instance.expect("a running node has a directory");
            self.checks.leaders.on_leader(id, instance, view.term)?;
            members::on_leader(id, view.term, &view.members)?;
            completeness::on_leader(replica, view.term, &self.checks.commit)?;
        }
        let mut has_raised_level = false;
        if view.commit != seen.commit {
            let new = self.checks.commit.on_commit(replica, seen.commit)?;
            note!(self, at + 1, Kind::Commit, view.commit.0, "up to {}", view.commit);
            self.tally.count_if(Fault::OlderVersionCommitted, node.program.level < PEER_PROTOCOL_LEVEL);
            self.tally.count_if(Fault::DistantNodeCommitted, self.plan.distant.is_some_and(|distant| distant.at == at));
            let new = view.commit.0 + 1 - new..=view.commit.0;
            let deciding = if new.is_empty() { Vec::new() } else { self.checks.deciding(new.clone(), &view.members) };
            for index in new.map(LogIndex) {
                let position = CommitPosition { index, installed: node.installed };
                let kind = self.checks.on_committed(self.clocks.fastest(self.now), position, &deciding)?;
                self.checks.retention.on_committed(self.clocks.fastest(self.now), &self.checks.model);
                has_raised_level |= kind == EntryKind::Level;
            }
        }
        if !is_settled && self.checks.has_freed_data(replica.applied().next()) {
            self.tally.count(Fault::DeletedInSlices);
        }
        if !is_settled && view.role == Role::Leader {
            let revision = self.checks.model.after(replica.applied()).revision;
            self.checks.keep_alives.on_unfinished_entry(self.now, revision);
        }
        if applied != seen.applied {
            let shares = running.actors.net.shared.memory.shares();
            ensure("a node applies entries only after a sample of its memory", shares != shares.assured(), || {
                format!("node {id}")
            })?;
            self.checks.on_applied(seen.applied, replica)?;
            let digest = state::digest(replica, &self.keys);
            // A node that has applied its way here has loaded no wrong snapshot. If all nodes were doubted, none would set the digests.
            let has_loaded = seen.applied == LogIndex::ZERO;
            if node.is_wrong || (has_loaded && self.checks.states.wrong_snapshots.contains(&applied)) {
                let was_wrong = node.is_wrong;
                let states = &self.checks.states;
                let was_right = node.doubted_state.is_some_and(|(applied, digest)| states.is_known(applied, digest));
                let is_right = was_right && !states.wrong_snapshots.contains(&applied);
                node.is_wrong = !is_right && !states.is_known(applied, digest);
                node.doubted_state = node.is_wrong.then_some((applied, digest));
                self.tally.count_if(Fault::StateRepaired, was_wrong && !node.is_wrong);
            } else {
                self.checks.states.on_applied(id, applied, digest)?;
            }
        }
        if view.role == Role::Leader {
            self.checks.late.on_leader_turn(self.now, replica, &self.checks.model.latest.lifetimes)?;
        }
        if self.plan.has(Feature::KeptLeases) && view.role == Role::Leader {
            self.checks.holders.on_leader_turn(self.clocks.fastest(self.now), at, replica);
        }
        memory::on_log(id, replica.log_bytes(), self.plan.log_memory_bytes_max)?;
        self.checks.roster.end_turn(&self.checks.commit)?;
        for change in std::mem::take(&mut self.checks.roster.completed) {
            self.on_members_changed(&change);
        }
        if has_raised_level {
            self.check_holds()?;
        }
        self.observe_memory(at)?;
        if is_settled {
            self.check_shown_state(at)?;
            self.check_history(at)?;
        } else {
            self.on_drill_slice(at)?;
        }
        self.check_lease(at)?;
        if is_elected {
            (0..self.plan.nodes).try_for_each(|other| self.check_lease(other))?;
            self.on_drill_leader(at);
        }
        Ok(())
    }

    /// A hold that a member has had since the cluster has formed keeps the feature level down.
    fn check_holds(&mut self) -> Verdict {
        self.tally.count(Fault::LevelRaised);
        let members = self.checks.roster.members().expect("the first entry names the members");
        // A new learner under the id of a held node has told nobody of its hold before it starts.
        let started = members.all().filter(|member| member.instance.is_some() || members.is_voter(member.id));
        for node in started.map(|member| &self.nodes[slot_of(member.id)]) {
            let Some(hold) = node.program.hold else { continue };
            levels::on_raised(self.checks.level, node.id, hold)?;
            self.tally.count_if(Fault::LevelHeld, self.checks.level == hold.level);
        }
        Ok(())
    }

    /// Updates the model of the node's memory, and tells the checkers how full its store is. A node that catches up may end
    /// each turn within a long command, so the growth counts in such turns too.
    fn observe_memory(&mut self, at: usize) -> Verdict {
        let node = &self.nodes[at];
        let Some(running) = node.running() else { return Ok(()) };
        let replica = running.replica();
        let store = replica.store();
        let (data_bytes, state_bytes) = (store.view().bytes(), store.view().data_and_history_bytes());
        let log_bytes = replica.log_bytes().0 as u64;
        let (limit_bytes, touched_bytes) = node.memory.change(|figures| {
            figures.touched_bytes += state_bytes.saturating_sub(figures.state_bytes);
            figures.state_bytes = state_bytes;
            figures.log_growth_bytes += log_bytes.saturating_sub(figures.log_bytes);
            figures.log_bytes = log_bytes;
            (figures.limit_bytes, figures.touched_bytes + log_bytes.max(figures.log_growth_bytes))
        });
        let is_short = touched_bytes + data_bytes >= limit_bytes / 100 * EVICTION_PERCENT_MIN;
        let is_settled = store.is_settled();
        if is_settled && running.seen.role == Role::Leader {
            self.checks.refusals.on_leader_turn(self.now, replica, &self.checks.model)?;
        }
        drop(store);
        if (raftkv_replica::MemoryUse { resident: state_bytes, limit: limit_bytes }).is_short() {
            self.checks.refusals.on_memory_short(self.now);
        }
        if is_short {
            self.note_short_memory(at, self.now);
        }
        if is_settled { memory::on_state(self.nodes[at].id, state_bytes, limit_bytes) } else { Ok(()) }
    }

    fn check_shown_state(&mut self, at: usize) -> Verdict {
        let node = &self.nodes[at];
        let Some((running, directory)) = node.running().zip(self.checks.shadows[at].instance) else { return Ok(()) };
        let (restarts, applied) = (&mut self.checks.restarts, running.replica().applied());
        if node.is_damaged || node.is_wrong || !running.replica().is_intact() {
            return restarts.on_fault(directory);
        }
        let newest_task = running.channels.background[0].back().map(|(_, event)| event);
        let begins_image = matches!(newest_task, Some(BackgroundEvent::Request { request: NodeRequest::Image(_), .. }));
        if begins_image || running.actors.net.shared.served.intact_revision().is_some() {
            restarts.on_shown(directory, applied)?;
        }
        restarts.on_applied(directory, applied.min(running.replica().view().durable));
        Ok(())
    }

    fn check_lease(&self, at: usize) -> Verdict {
        let node = &self.nodes[at];
        let Some(running) = node.running() else { return Ok(()) };
        let until = running.actors.net.shared.served.until();
        if node.clock.now(self.now) < until { lease::check_holder(&self.checks, running.replica()) } else { Ok(()) }
    }
}
