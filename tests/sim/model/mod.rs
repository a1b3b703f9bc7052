//! The one naive model of the store. It runs each committed command of every client, and forgets nothing: it keeps every version
//! of every key, and the rest of the state after every entry.
//!
//! The model must call no logic of the production code, or both could have the same bug. The one exception is `record_bytes`,
//! so no run finds a mistake in the size of a record. The model has no limits on the size of a request, because all requests are small.
//!
//! | file | content |
//! |---|---|
//! | `versions`, `sizes` | the keys at each revision, and their memory |
//! | `lifetimes`, `users`, `sessions` | leases and TTLs; users, roles and quotas; numbered writes |
//! | `lists` | the deletes that come in several parts |
//! | `traced` | the effects of the writes of the client library |
//! | `permissions` | the rights that each request needs |
//! | `draft`, `routines`, `reads` | the meaning of writes and transactions, of routines, and of reads |

mod draft;
pub mod lifetimes;
mod lists;
mod permissions;
mod reads;
mod routines;
pub mod sessions;
pub mod sizes;
mod traced;
pub mod users;
mod versions;

use std::rc::Rc;

use raftkv_api::{RoutineResult, TransactionResult, Written};
use raftkv_base::limits::TRANSACTIONS_LEVEL;

use self::draft::Draft;
use self::lifetimes::Lifetimes;
use self::lists::StagedLists;
pub use self::permissions::reads_figures;
use self::sessions::{Handling, SessionModel};
use self::sizes::Sizes;
use self::traced::TracedWrites;
use self::users::Users;
use self::versions::Version;
pub use self::versions::is_in;
use crate::prelude::*;

pub type Answer = Result<Outcome, ErrorCode>;

/// The store after one entry. Its keys are the versions at its revision.
#[derive(Clone, Default)]
pub struct State {
    pub revision: Revision,
    pub lifetimes: Lifetimes,
    pub users: Rc<Users>,
    pub lists: Rc<StagedLists>,
    /// The oldest revision of the history. `None`: the feature level has no history yet.
    pub trimmed: Option<Revision>,
    /// The revision of the last compaction.
    pub compacted: Option<Revision>,
}

#[derive(Default)]
pub struct Model {
    /// After the last committed command.
    pub latest: State,
    /// After each committed entry, by its index. The first state is that of the empty log.
    states: Vec<State>,
    /// Each state that has denied a command, with the index of that entry. A later command of the entry may remove the reason.
    denials: Vec<(LogIndex, State)>,
    /// The versions of each key have ascending revisions.
    versions: BTreeMap<Bytes, Vec<Version>>,
    pub sizes: Sizes,
    pub traced: TracedWrites,
    pub sessions: SessionModel,
    /// Sessions and leases share one series of ids.
    last_id: u64,
    /// The keys that the last command of a client has changed.
    pub changed_keys: Vec<Bytes>,
}

pub fn range_of_prefix(prefix: &[u8]) -> KeyRange {
    let raised = prefix.iter().rposition(|byte| *byte < u8::MAX);
    let end = raised.map(|position| [&prefix[..position], &[prefix[position] + 1]].concat().into());
    KeyRange { start: Bytes::copy_from_slice(prefix), end }
}

impl Model {
    pub fn new(sessions_max: Option<u64>) -> Model {
        Model { states: vec![State::default()], sessions: SessionModel::new(sessions_max), ..Model::default() }
    }

    pub fn revision(&self) -> Revision {
        self.latest.revision
    }

    /// `index` must be committed.
    pub fn after(&self, index: LogIndex) -> &State {
        &self.states[index.0 as usize]
    }

    /// The states after the committed entry `index`, and after each later one.
    pub fn states_since(&self, index: LogIndex) -> &[State] {
        &self.states[index.0 as usize..]
    }

    /// The states that have denied a command in an entry after `index`.
    pub fn denials_since(&self, index: LogIndex) -> impl Iterator<Item = &State> {
        self.denials.iter().rev().take_while(move |(at, _)| *at > index).map(|(_, state)| state)
    }

    /// Whether the committed feature level has a history.
    pub fn has_history(&self) -> bool {
        self.latest.trimmed.is_some()
    }

    /// The oldest readable revision. Without a history, that is the current one.
    pub fn oldest(&self) -> Revision {
        self.latest.trimmed.unwrap_or(self.revision())
    }

    /// Like [`Model::oldest`], after the last entry that has left the store at `revision` or before.
    pub fn oldest_at(&self, revision: Revision) -> Revision {
        let count = self.states.partition_point(|state| state.revision <= revision);
        self.states[count - 1].trimmed.unwrap_or(revision)
    }

    /// The number of entries that have shortened the history.
    pub fn trims(&self) -> u64 {
        self.states.windows(2).filter(|pair| pair[0].trimmed.is_some() && pair[0].trimmed < pair[1].trimmed).count()
            as u64
    }

    /// Call this after each committed entry.
    pub fn end_entry(&mut self) {
        self.states.push(self.latest.clone());
    }

    pub fn on_level(&mut self, level: u32) {
        if level >= TRANSACTIONS_LEVEL {
            self.latest.trimmed.get_or_insert(self.latest.revision);
        }
    }

    pub fn trim(&mut self, oldest: Revision) {
        self.latest.trimmed = self.latest.trimmed.max(Some(oldest.min(self.revision())));
    }

    pub fn expire(&mut self) {
        self.end(&Vec::from_iter(self.latest.lifetimes.overdue().cloned()));
    }

    /// Runs any kind of write. A new lease or session gets an id above `after`. The rights come before the session, so that a kept
    /// answer never outlives its right.
    pub fn run(&mut self, caller: Caller, request: &Request, after: SessionId) -> (Handling, Answer) {
        self.changed_keys.clear();
        if !self.latest.allows(caller, request) {
            self.denials.push((LogIndex(self.states.len() as u64), self.latest.clone()));
            return (Handling::Executed, Err(ErrorCode::PermissionDenied));
        }
        let Request::Once { id, write } = request else {
            return (Handling::Executed, self.execute(caller, request, after));
        };
        self.sessions.recognize(*id, self.latest.users.id_of(caller)).unwrap_or_else(|| {
            let answer = self.execute(caller, write, after);
            self.sessions.keep(*id, LogIndex(self.states.len() as u64), answer.clone());
            (Handling::Executed, answer)
        })
    }

    fn execute(&mut self, caller: Caller, request: &Request, after: SessionId) -> Answer {
        let began = self.revision();
        let outcome = match request {
            Request::Write(operation) => match self.write(std::slice::from_ref(operation))?[0] {
                Written::Deleted { existed } => Outcome::Deleted { revision: self.revision(), existed },
                _ => Outcome::Put { revision: self.revision() },
            },
            Request::Writes(operations) => {
                let written = self.write(operations)?;
                Outcome::Writes { revision: self.revision(), written }
            }
            Request::OpenSession => {
                let id = SessionId(self.next_id(after));
                self.sessions.open(id, self.latest.users.id_of(caller));
                Outcome::Session { revision: began, id }
            }
            Request::Lease(command) => {
                let result = self.run_lease(caller, *command, after)?;
                Outcome::Lease { revision: self.revision(), result }
            }
            Request::Transaction(transaction) => {
                let (unmet, results) = self.step(caller, |draft| {
                    let unmet = draft.first_unmet(&transaction.conditions);
                    let actions = if unmet.is_none() { &transaction.then } else { &transaction.otherwise };
                    let results = actions.iter().map(|action| draft.act(action)).collect::<Result<_, _>>()?;
                    draft.check_quotas().map(|()| (unmet, results))
                })?;
                Outcome::Transaction(Box::new(TransactionResult { revision: self.revision(), unmet, results }))
            }
            Request::Routine(routine) => {
                let returned = self.step(caller, |draft| {
                    let returned = draft.perform(routine.root())?;
                    draft.check_quotas().map(|()| returned)
                })?;
                let oldest = self.latest.trimmed.unwrap_or_default();
                Outcome::Routine(Box::new(RoutineResult { began, revision: self.revision(), oldest, returned }))
            }
            other => unreachable!("{other:?} is no write"),
        };
        self.traced.on_applied(request, &outcome);
        Ok(outcome)
    }

    /// The quotas judge the whole list. Then each plain write makes a revision, even if it changes nothing.
    fn write(&mut self, operations: &[Operation]) -> Result<Vec<Written>, ErrorCode> {
        let mut whole = Draft::new(self, &self.latest, Caller::ANONYMOUS);
        let written = operations.iter().map(|operation| whole.write(operation)).collect();
        whole.check_quotas()?;
        for operation in operations {
            let revision = self.revision().next();
            self.step(Caller::ANONYMOUS, |draft| Ok(draft.write(operation)))?;
            self.latest.revision = revision;
        }
        Ok(written)
    }

    fn next_id(&mut self, after: SessionId) -> u64 {
        self.last_id = self.last_id.max(after.0) + 1;
        self.last_id
    }

    fn run_lease(&mut self, caller: Caller, command: LeaseCommand, after: SessionId) -> Result<LeaseResult, ErrorCode> {
        Ok(match command {
            LeaseCommand::Grant { ttl } => {
                let mut id = LeaseId(self.next_id(after));
                // A client of etcd may have chosen this id.
                while self.latest.lifetimes.lease(id).is_some() {
                    id = LeaseId(self.next_id(after));
                }
                self.latest.lifetimes.begin(Mortal::Lease(id), ttl, self.latest.users.id_of(caller));
                LeaseResult::Granted(id)
            }
            LeaseCommand::Keep(id) => LeaseResult::Kept { ttl: self.latest.lifetimes.keep_alive(id)? },
            LeaseCommand::End(id) => {
                self.latest.lifetimes.live(id)?;
                LeaseResult::Ended { keys: self.end(&[Mortal::Lease(id)]) }
            }
            other => unreachable!("no client sends {other:?}"),
        })
    }

    /// Deletes the keys of `ended` at one revision, and returns their number.
    fn end(&mut self, ended: &[Mortal]) -> u64 {
        let keys = self.latest.lifetimes.end(ended);
        self.step(Caller::NODE, |draft| Ok(draft.delete_all(&keys))).expect("a delete can't fail")
    }

    /// Takes the draft of `run`, unless `run` fails. Its changes of keys make one revision.
    fn step<T>(
        &mut self,
        caller: Caller,
        run: impl FnOnce(&mut Draft) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        let mut draft = Draft::new(self, &self.latest, caller);
        let result = run(&mut draft)?;
        let Draft { state, mut changes, cleared, .. } = draft;
        for key in cleared {
            changes.entry(key).or_insert(None);
        }
        self.latest = state;
        self.latest.revision.0 += u64::from(!changes.is_empty());
        let revision = self.revision();
        for (key, found) in changes {
            let old = self.get(&key, revision).cloned();
            if old.is_some() || found.is_some() {
                self.sizes.on_change(revision, &key, old.as_ref(), found.as_ref());
                let lease = self.latest.lifetimes.lease_of(&key);
                self.versions.entry(key.clone()).or_default().push(Version { revision, found, lease });
                self.changed_keys.push(key);
            }
        }
        Ok(result)
    }
}
