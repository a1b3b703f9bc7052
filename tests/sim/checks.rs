//! All checkers of a run, and the data that they share.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::Transaction;
use raftkv_api::access::Caller;
use raftkv_api::{Command, CommandKind};
use raftkv_base::limits::{KEPT_GRACE_LEVEL, MARKED_LEASES_LEVEL, TRANSACTIONS_LEVEL};
use raftkv_base::{Entry, EntryKind, LogIndex, Members, NodeId, PersistSeq, Revision, Term};

use super::checkers::audit::Audit;
use super::checkers::bulk::Bulk;
use super::checkers::commit::Commit;
use super::checkers::durable::{self, Shadow};
use super::checkers::early::Early;
use super::checkers::holders::Holders;
use super::checkers::keep_alives::KeepAliveHistory;
use super::checkers::late::Late;
use super::checkers::leaders::Leaders;
use super::checkers::linear::Linear;
use super::checkers::locks::Locks;
use super::checkers::matching::Matching;
use super::checkers::members::Roster;
use super::checkers::model::Model;
use super::checkers::past::Past;
use super::checkers::reconnections::Reconnections;
use super::checkers::refusals::Refusals;
use super::checkers::replies::Replies;
use super::checkers::rights::{Rights, SharedModel};
use super::checkers::scripts::{Scripts, effects_of};
use super::checkers::sessions::SessionModel;
use super::checkers::state::States;
use super::checkers::transactions::{CommitPosition, Transactions};
use super::checkers::{Verdict, Violation, ensure, levels};
use super::features::Feature;
use super::plan::Plan;
use super::world::Time;

#[derive(Default)]
pub struct Checks {
    pub leaders: Leaders,
    pub matching: Matching,
    pub commit: Commit,
    pub roster: Roster,
    /// The highest committed feature level.
    pub level: u32,
    /// For each node.
    pub shadows: Vec<Shadow>,
    /// For each node: the number of the last request that consensus has handed to the wal.
    pub queued_seq: Vec<Option<PersistSeq>>,
    pub states: States,
    /// The store after all committed entries.
    pub model: Model,
    pub replies: Replies,
    pub transactions: Transactions,
    pub scripts: Scripts,
    pub past: Past,
    pub linear: Linear,
    pub early: Early,
    pub late: Late,
    pub keep_alives: KeepAliveHistory,
    pub locks: Locks,
    pub holders: Holders,
    pub refusals: Refusals,
    pub reconnections: Reconnections,
    pub bulk: Bulk,
    pub audit: Audit,
    /// In a run with users, this checker takes the commands of the limited users.
    pub rights: Option<Rights>,
    /// Whether the history stays until a compaction.
    has_retention: bool,
    /// The revision after each committed entry with commands.
    revisions: BTreeMap<LogIndex, Revision>,
    /// The cluster time after each committed entry with commands.
    times_ms: BTreeMap<LogIndex, u64>,
    /// Values of puts that were certainly not applied, according to the answers.
    pub refused: Vec<Bytes>,
}

impl Checks {
    pub fn new(plan: &Plan) -> Checks {
        Checks {
            shadows: vec![Shadow::default(); plan.slots()],
            queued_seq: vec![None; plan.slots()],
            roster: Roster::new(plan.changes.is_none()),
            transactions: Transactions::new(SessionModel::new(plan.sessions_max)),
            refusals: Refusals::new(plan),
            rights: plan.has(Feature::Users).then(Rights::default),
            has_retention: plan.retention.is_some(),
            ..Checks::default()
        }
    }

    /// A node hands `entry` to its wal. `before`: the term of the entry before it.
    pub fn on_queued(&mut self, entry: &Entry, before: Term) -> Verdict {
        if self.matching.entry(entry.index, entry.term).is_none() {
            self.roster.on_appended(entry, &self.shadows)?;
            if let Some(oldest) = trim_of(entry) {
                self.past.on_trim_proposed(oldest);
            }
        }
        self.matching.on_entry(entry, before)
    }

    /// The members by which a leader may have counted when it committed the entries `new`: those before, those that the
    /// entries name, and those that it knows now.
    pub fn deciding(&self, new: RangeInclusive<u64>, known: &Arc<Members>) -> Vec<Arc<Members>> {
        let named = new.map(LogIndex).filter_map(|index| {
            let entry = self.matching.entry(index, self.commit.term(index)?)?;
            if entry.kind == EntryKind::Members { Members::decode(&entry.data).ok().map(Arc::new) } else { None }
        });
        self.roster.members().cloned().into_iter().chain(named).chain([Arc::clone(known)]).collect()
    }

    /// The members without which no entry may be committed any more: the committed ones, and those in later entries of some
    /// log.
    pub fn needed(&self) -> Vec<Members> {
        let is_in_a_log = |entry: &&Entry| {
            let position = entry.index.0 as usize - 1;
            self.shadows.iter().any(|shadow| shadow.queued.get(position) == Some(&entry.term))
        };
        let later = self.matching.after(self.commit.last()).filter(|entry| entry.kind == EntryKind::Members);
        let later = later.filter(is_in_a_log).filter_map(|entry| Members::decode(&entry.data).ok());
        self.roster.members().map(|members| Members::clone(members)).into_iter().chain(later).collect()
    }

    /// The latest members in the log of the node in slot `at`.
    pub fn members_in_log_of(&self, at: usize) -> Option<Members> {
        let log = self.shadows[at].queued.iter().enumerate().rev();
        let mut entries = log.filter_map(|(position, term)| self.matching.entry(LogIndex(position as u64 + 1), *term));
        Members::decode(&entries.find(|entry| entry.kind == EntryKind::Members)?.data).ok()
    }

    /// The entry at `position` is now known to be committed, for the first time. Returns its kind. See [`Checks::deciding`].
    /// `now` comes from the fastest clock.
    pub fn on_committed(
        &mut self,
        now: Time,
        position: CommitPosition,
        deciding: &[Arc<Members>],
    ) -> Result<EntryKind, Violation> {
        let index = position.index;
        let term = self.commit.term(index).expect("it was just committed");
        let Some(entry) = self.matching.entry(index, term) else {
            return Err(Violation {
                property: "log matching",
                what: format!("entry {index} of term {term} is committed, and no node ever persisted it"),
            });
        };
        let (kind, wrong) = (entry.kind, |what| Violation { property: "log matching", what });
        if kind == EntryKind::Members {
            self.roster.on_committed(Members::decode(&entry.data).map_err(wrong)?)?;
        }
        // A leader never counts by members that its log has replaced before this entry, or with it.
        let outdated = deciding.iter().position(|members| Some(members) == self.roster.members()).unwrap_or_default();
        durable::on_committed(index, term, &deciding[outdated..], &self.shadows)?;
        if kind == EntryKind::Level {
            self.level = self.level.max(levels::announced_by(entry));
            self.model.lifetimes.marks_leases = self.level >= MARKED_LEASES_LEVEL;
            self.model.lifetimes.keeps_grace = self.level >= KEPT_GRACE_LEVEL;
        }
        match kind {
            EntryKind::Level if levels::announced_by(entry) >= TRANSACTIONS_LEVEL => {
                self.past.begin(self.model.revision())
            }
            EntryKind::Commands => {
                let envelope = raftkv_wire::decode_envelope(entry.data.clone()).map_err(wrong)?;
                self.on_stamp(now, index, term, envelope.cluster_time_ms)?;
                self.on_commands(envelope.commands, position)?;
                // The removal of a mark ends its lease without a further stamp.
                self.early.on_time(now, &self.model.lifetimes)?;
            }
            _ => {}
        }
        self.keep_alives.on_committed(index, &self.model);
        Ok(kind)
    }

    fn on_stamp(&mut self, now: Time, index: LogIndex, term: Term, stamp_ms: u64) -> Verdict {
        let lifetimes = &mut self.model.lifetimes;
        lifetimes.time_ms = lifetimes.time_ms.max(stamp_ms);
        self.times_ms.insert(index, lifetimes.time_ms);
        self.early.on_time(now, lifetimes)?;
        self.early.on_stamp(index, term, stamp_ms)
    }

    pub fn cluster_time_ms(&self, applied: LogIndex) -> u64 {
        self.times_ms.range(..=applied).next_back().map_or(0, |(_, time_ms)| *time_ms)
    }

    fn on_commands(&mut self, commands: Vec<Command>, position: CommitPosition) -> Verdict {
        let mut caller = Caller::ANONYMOUS;
        for command in commands {
            if let CommandKind::Caller(named) = command.kind {
                caller = named;
                continue;
            }
            // A node sends this to get a new entry for its next snapshot.
            if command.session == 0
                && matches!(&command.kind, CommandKind::Transaction(transaction) if **transaction == Transaction::default())
            {
                continue;
            }
            let mut store = SharedModel { model: &mut self.model, sessions: &mut self.transactions.sessions };
            if let Some(rights) = &mut self.rights
                && rights.on_committed(&mut store, position.index, caller, &command)?
            {
                continue;
            }
            if !self.bulk.on_committed(&mut self.model, position.index, &command) {
                self.on_command(command, position)?;
            }
        }
        self.revisions.insert(position.index, self.model.revision());
        Ok(())
    }

    pub fn revision_after(&self, entry: LogIndex) -> Revision {
        self.revisions.range(..=entry).next_back().map_or(Revision::ZERO, |(_, revision)| *revision)
    }

    /// Each write with an effect makes a revision, also if its client never gets an answer.
    pub fn on_applied(&self, id: NodeId, applied: LogIndex, revision: Revision) -> Verdict {
        let expected = self.revision_after(applied);
        ensure("each entry has the effect that it has in the model", revision == expected, || {
            format!("after entry {applied}, node {id} has revision {revision}, and the model has {expected}")
        })
    }

    fn on_command(&mut self, command: Command, position: CommitPosition) -> Verdict {
        if matches!(command.kind, CommandKind::Plain | CommandKind::List) && command.session == 0 {
            return command.operations.into_iter().try_for_each(|write| self.replies.on_write(&mut self.model, write));
        }
        ensure("a new kind of command follows its feature level", self.past.has_begun(), || {
            format!("entry {} has {command:?}", position.index)
        })?;
        if let CommandKind::Trim { oldest } = command.kind {
            self.past.on_trim(self.model.revision(), oldest);
            return if self.has_retention { self.past.check_retention(oldest, self.model.compacted) } else { Ok(()) };
        }
        if command.kind == CommandKind::Expire {
            self.late.on_expiry(&self.model.lifetimes);
            self.model.expire();
            return Ok(());
        }
        if let CommandKind::Transaction(transaction) = &command.kind
            && self.model.run_empty_revision(transaction)
        {
            return Ok(());
        }
        if let CommandKind::Routine(routine) = &command.kind
            && self.model.run_unsent(routine.root())
        {
            self.keep_alives.on_routine(routine.root());
            return Ok(());
        }
        if let CommandKind::Routine(routine) = &command.kind
            && let Some(effects) = effects_of(routine.root())
        {
            return self.scripts.on_committed(&mut self.model, effects);
        }
        self.transactions.on_committed(&mut self.model, &command, position)
    }

    /// Call this when the run is over.
    pub fn finish(&self) -> Verdict {
        self.refused.iter().try_for_each(|value| self.replies.check_refused(value))
    }
}

/// The revision up to which `entry` trims the history.
fn trim_of(entry: &Entry) -> Option<Revision> {
    let data = (entry.kind == EntryKind::Commands).then(|| entry.data.clone())?;
    let commands = raftkv_wire::decode_envelope(data).ok()?.commands;
    commands
        .into_iter()
        .find_map(|command| if let CommandKind::Trim { oldest } = command.kind { Some(oldest) } else { None })
}
