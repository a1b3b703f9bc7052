//! All checkers of a run, and the data that they share.

use std::ops::RangeInclusive;

use raftkv_api::{Command, CommandKind};
use raftkv_base::PersistSeq;
use raftkv_base::limits::LEVEL_FLOOR;

use crate::agents::EtcdLedger;
use crate::checkers::durable::term_at;
use crate::checkers::transactions::{CommitPosition, Effect, Transactions};
use crate::checkers::{
    audit, commit, contents, durable, early, holders, keep_alives, late, leaders, levels, linear, locks, log_order,
    matching, members, past, refusals, replies, restarts, retention, rights, scripts, state,
};
use crate::prelude::*;

/// A comparison with the model takes time for each key. So a node applies this many entries, and one more for each key, between two
/// comparisons.
const ENTRIES_BETWEEN_COMPARISONS: u64 = 4;

#[derive(Default)]
pub struct Checks {
    pub leaders: leaders::Leaders,
    pub matching: matching::Matching,
    pub commit: commit::Commit,
    pub roster: members::Roster,
    /// The highest committed feature level.
    pub level: u32,
    /// For each node.
    pub shadows: Vec<durable::Shadow>,
    /// For each node: the number of the last request that consensus has handed to the wal.
    pub queued_seq: Vec<Option<PersistSeq>>,
    pub states: state::States,
    /// The store after all committed entries.
    pub model: Model,
    pub replies: replies::Replies,
    pub log_order: log_order::LogOrder,
    pub restarts: restarts::Restarts,
    pub transactions: Transactions,
    pub scripts: scripts::Scripts,
    pub past: past::Past,
    pub retention: retention::Retention,
    pub etcd: EtcdLedger,
    pub linear: linear::Linear,
    pub history: linearizability::History,
    pub early: early::Early,
    pub late: late::Late,
    pub keep_alives: keep_alives::KeepAliveHistory,
    pub locks: locks::Locks,
    pub holders: holders::Holders,
    pub refusals: refusals::Refusals,
    pub audit: audit::Audit,
    has_audit_log: bool,
    /// Old images have returned. Most checkers know only one history, so they get no further facts.
    pub has_two_histories: bool,
    pub logins: rights::Logins,
    /// Values of puts that were certainly not applied, according to the answers.
    pub refused: Vec<Bytes>,
}

/// Each feature level has such a write.
fn is_plain(command: &Command) -> bool {
    matches!(command.kind, CommandKind::Plain | CommandKind::List) && command.session == 0
}

fn revision_of_write(outcome: &Outcome) -> Revision {
    match outcome {
        Outcome::Transaction(result) => result.revision,
        Outcome::Writes { revision, .. } | Outcome::Lease { revision, .. } | Outcome::Session { revision, .. } => {
            *revision
        }
        other => revision_of(other).expect("each other write names its revision"),
    }
}

impl Checks {
    pub fn new(plan: &Plan) -> Checks {
        Checks {
            shadows: vec![durable::Shadow::default(); plan.slots()],
            queued_seq: vec![None; plan.slots()],
            roster: members::Roster::new(plan.changes.is_none()),
            model: Model::new(plan.sessions_max),
            refusals: refusals::Refusals::new(plan),
            has_audit_log: plan.has(Feature::AuditLog),
            ..Checks::default()
        }
    }

    /// A node hands `entry` to its wal. `before`: the term of the entry before it.
    pub fn on_queued(&mut self, entry: &Entry, before: Term) -> Verdict {
        if self.matching.entry(entry.index, entry.term).is_none() {
            self.refusals.on_proposed(entry);
            self.roster.on_appended(entry, &self.shadows)?;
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
        let is_in_a_log =
            |entry: &&Entry| self.shadows.iter().any(|shadow| term_at(&shadow.queued, entry.index) == Some(entry.term));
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
        let wrong = |what| Violation { property: "log matching", what };
        let Some(entry) = self.matching.entry(index, term) else {
            return Err(wrong(format!("entry {index} of term {term} is committed, and no node ever persisted it")));
        };
        let kind = entry.kind;
        if kind == EntryKind::Members {
            self.roster.on_committed(Members::decode(&entry.data).map_err(wrong)?)?;
        }
        // A leader never counts by members that its log has replaced before this entry, or with it.
        let outdated = deciding.iter().position(|members| Some(members) == self.roster.members()).unwrap_or_default();
        durable::on_committed(index, term, &deciding[outdated..], &self.shadows)?;
        if kind == EntryKind::Level {
            self.level = self.level.max(levels::announced_by(entry));
            self.model.on_level(self.level);
        }
        if kind == EntryKind::Commands {
            let envelope = raftkv_wire::decode_envelope(entry.data.clone()).map_err(wrong)?;
            self.on_stamp(now, index, term, envelope.cluster_time_ms)?;
            self.on_commands(envelope.commands, position)?;
            // The removal of a mark ends its lease without a further stamp.
            self.early.on_time(now, &self.model.latest.lifetimes)?;
        }
        self.model.end_entry();
        self.etcd.on_committed(&self.model)?;
        Ok(kind)
    }

    fn on_stamp(&mut self, now: Time, index: LogIndex, term: Term, stamp_ms: u64) -> Verdict {
        let lifetimes = &mut self.model.latest.lifetimes;
        lifetimes.time_ms = lifetimes.time_ms.max(stamp_ms);
        self.early.on_time(now, lifetimes)?;
        self.early.on_stamp(index, term, stamp_ms)
    }

    fn on_commands(&mut self, commands: Vec<Command>, position: CommitPosition) -> Verdict {
        let mut caller = Caller::ANONYMOUS;
        for command in commands {
            let is_allowed = is_plain(&command) || self.level >= LEVEL_FLOOR;
            ensure("only plain writes precede the floor", is_allowed, || {
                format!("entry {} has {command:?}", position.index)
            })?;
            match command.kind {
                CommandKind::Caller(named) => caller = named,
                CommandKind::Trim { oldest } => self.model.trim(oldest),
                CommandKind::Expire => {
                    self.late.on_expiry(&self.model.latest.lifetimes);
                    self.model.expire();
                }
                _ => self.on_write(caller, &command, position)?,
            }
        }
        Ok(())
    }

    fn on_write(&mut self, caller: Caller, command: &Command, position: CommitPosition) -> Verdict {
        let (before, root) = (self.model.revision(), command.routine().map(|routine| routine.root()));
        let succeeded_at = match root.and_then(scripts::effects_of) {
            Some((conditions, effects)) => {
                self.scripts.on_committed(&mut self.model, conditions, effects)?;
                Some(self.model.revision()).filter(|revision| *revision > before)
            }
            None => self.run_request(caller, command, position)?,
        };
        if self.model.revision() > before {
            self.log_order.on_effect(position.index, command)?;
        }
        root.into_iter().for_each(|root| self.keep_alives.on_routine(root));
        if let Some(Instruction::Trim(oldest)) = root {
            retention::check_client_trim(&self.model, *oldest)?;
        }
        if let Some(Instruction::ChangeAccess(_)) = root {
            self.logins.on_users(&self.model.latest.users);
        }
        if self.has_audit_log {
            let write = succeeded_at.map(|revision| audit::ModelledWrite::last_of(&self.model, caller, revision, root));
            self.audit.on_command(position.index, write);
        }
        Ok(())
    }

    /// Runs a command on the model, and keeps the answer that its client must get. Returns the revision of a successful answer.
    fn run_request(
        &mut self,
        caller: Caller,
        command: &Command,
        position: CommitPosition,
    ) -> Result<Option<Revision>, Violation> {
        let after = match command.kind {
            CommandKind::OpenSession { after } | CommandKind::Lease { after, .. } => after,
            _ => SessionId(0),
        };
        let (request, sender, before) =
            (command.clone().into_request(), self.logins.sender_of(caller), self.model.revision());
        let (handling, answer) = self.model.run(caller, &request, after);
        if is_plain(command) && sender == UNLIMITED {
            answer.iter().try_for_each(|outcome| self.replies.on_committed(&command.operations, outcome))?;
        } else {
            let revision = self.model.revision();
            let effect = Effect { position, handling, revision, made_revision: revision > before };
            self.transactions.on_committed(sender, &request, effect, &answer)?;
        }
        let is_refused_change =
            matches!(&answer, Ok(Outcome::Routine(result)) if result.returned == InstructionResult::Nothing);
        Ok(answer.ok().filter(|_| !is_refused_change).map(|outcome| revision_of_write(&outcome)))
    }

    /// The number of the filler's keys.
    pub fn bulk_keys(&self) -> usize {
        self.model.use_of(BULK_PREFIX.as_bytes(), self.model.revision()).keys as usize
    }

    pub fn has_freed_data(&self, entry: LogIndex) -> bool {
        let bytes_after = |index| self.model.sizes.data_bytes(self.model.after(index));
        entry <= self.commit.last() && bytes_after(entry) < bytes_after(entry.prev())
    }

    /// A node has applied the entries after `before`, or has loaded a snapshot.
    pub fn on_applied(&mut self, before: LogIndex, replica: &Replica) -> Verdict {
        let (id, applied) = (replica.id(), replica.applied());
        let (revision, expected) = (replica.store().view().revision(), self.model.after(applied).revision);
        ensure("each entry has the effect that it has in the model", revision == expected, || {
            format!("after entry {applied}, node {id} has revision {revision}, and the model has {expected}")
        })?;
        self.audit.on_applied(applied)?;
        // The nodes take turns, so that together they compare more states.
        let interval = ENTRIES_BETWEEN_COMPARISONS + replica.store().view().len() as u64;
        let round_of = |index: LogIndex| (index.0 + ENTRIES_BETWEEN_COMPARISONS * u64::from(id.get())) / interval;
        if round_of(applied) == round_of(before) { Ok(()) } else { self.compare_contents(replica) }
    }

    pub fn compare_contents(&self, replica: &Replica) -> Verdict {
        let (store, applied) = (replica.store(), replica.applied());
        if applied == LogIndex::ZERO {
            return Ok(());
        }
        let property = "each node has the contents of the model";
        if !store.is_settled() {
            return excuse(property); // the node is in the middle of a long command
        }
        let (name, state) = (&format!("node {} after entry {applied}", replica.id()), self.model.after(applied));
        contents::Contents { property, name, store: store.view(), model: &self.model, state }.compare_all()
    }
}
