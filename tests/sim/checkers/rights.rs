//! Each request is judged by rules that are at least as new as the last acknowledged change before it.
//!
//! The committed log gives only the order. The model judges each write for the credential of its sender, and not for the caller
//! that the log names. An *era* is the time between two changes of the users.
//!
//! The limited users have keys and leases of their own. They share the revisions, the ids and the sessions with all other clients.

use std::collections::BTreeMap;

use bytes::Bytes;
use raftkv_api::access::{AccessChange, Caller, Credentials, Permission};
use raftkv_api::{Command, CommandKind, Instruction, LeaseCommand, Operation};
use raftkv_base::{LeaseId, LogIndex, Revision, SessionId};

use super::model::Model;
use super::sessions::SessionModel;
use super::transactions::tag_of;
use super::users::{Credential, Users};
use super::{Verdict, Violation, ensure};

const REMOVED: &str = "no answer uses a right after its acknowledged removal";
const GRANTED: &str = "an acknowledged right is not refused";
const JUDGED: &str = "a write is judged by the rules of its entry";
const REFUSED: &str = "a refused write has no effect";

#[derive(Clone, Debug)]
pub enum Write {
    Put(Bytes),
    Delete(Bytes),
    PutInLease(Bytes, LeaseId),
    PutInSession(Bytes, SessionId),
    EndLease(LeaseId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Done(Revision),
    Denied,
    /// Its lease, its session or its quota has refused the write.
    Failed,
}

#[derive(Debug)]
struct Sent {
    credential: Credential,
    write: Write,
    committed: Option<Fate>,
    is_refused: bool,
}

#[derive(Debug)]
struct Era {
    users: Users,
    began: LogIndex,
    /// The revision at which the era has ended, or the greatest one.
    until: Revision,
    change: Option<AccessChange>,
}

#[derive(Debug)]
pub struct Rights {
    eras: Vec<Era>,
    /// The last era whose change root knows to be done.
    pub acknowledged: usize,
    /// The login data for each credential that root has asked for.
    pub issued: Vec<(Credential, Credentials)>,
    /// The leases and sessions that their clients know, each with the id of its user.
    pub leases: BTreeMap<LeaseId, u64>,
    pub sessions: BTreeMap<SessionId, u64>,
    /// The credential behind the number by which the log names a limited user.
    pub callers: BTreeMap<u64, Credential>,
    pub denied_at_apply: u64,
    /// By their tags.
    sent: BTreeMap<Bytes, Sent>,
    /// The present keys, each with its lease.
    keys: BTreeMap<Bytes, Option<LeaseId>>,
    values: BTreeMap<(Bytes, Revision), Option<Bytes>>,
}

impl Default for Rights {
    fn default() -> Rights {
        Rights {
            eras: vec![Era { users: Users::default(), began: LogIndex::ZERO, until: Revision(u64::MAX), change: None }],
            acknowledged: 0,
            issued: Vec::new(),
            leases: BTreeMap::new(),
            sessions: BTreeMap::new(),
            denied_at_apply: 0,
            sent: BTreeMap::new(),
            keys: BTreeMap::new(),
            values: BTreeMap::new(),
            callers: BTreeMap::new(),
        }
    }
}

/// The parts of the model that all clients share.
pub struct SharedModel<'a> {
    pub model: &'a mut Model,
    pub sessions: &'a mut SessionModel,
}

/// A new session or lease of a limited user takes the next id.
fn take_id(store: &mut SharedModel<'_>, kind: &CommandKind) {
    match kind {
        CommandKind::OpenSession { after } => _ = store.sessions.open(SessionId(store.model.next_id(*after))),
        CommandKind::Lease { command: LeaseCommand::Grant { .. }, after } => _ = store.model.next_id(*after),
        _ => {}
    }
}

/// The value that identifies a write in the log. Only one request ends each lease.
pub fn tag_in(command: &Command) -> Option<Bytes> {
    match (&command.kind, command.operations.first()) {
        (_, Some(Operation::Put { value, .. })) => Some(value.clone()),
        (CommandKind::Transaction(transaction), _) => tag_of(transaction).cloned(),
        (CommandKind::Lease { command: LeaseCommand::End(id), .. }, _) => Some(tag_of_end(*id)),
        _ => None,
    }
}

fn tag_of_end(id: LeaseId) -> Bytes {
    format!("end {id}").into()
}

impl Rights {
    /// After all committed entries.
    pub fn users(&self) -> &Users {
        &self.eras.last().expect("the first era has no change").users
    }

    pub fn is_ending(&self, id: LeaseId) -> bool {
        self.sent.contains_key(&tag_of_end(id))
    }

    /// The id of the user who has had `credential`.
    pub fn owner_of(&self, credential: &Credential) -> Option<u64> {
        self.eras.iter().rev().find_map(|era| era.users.user_of(credential)).map(|user| user.id)
    }

    // ---- the log -----------------------------------------------------------------------------------------------

    /// Returns false if the command belongs to another checker, because the leader or a user with all rights has sent it.
    pub fn on_committed(
        &mut self,
        store: &mut SharedModel<'_>,
        index: LogIndex,
        caller: Caller,
        command: &Command,
    ) -> Result<bool, Violation> {
        if let Some(tag) = tag_in(command).filter(|tag| self.sent.contains_key(tag)) {
            return self.commit(store, &tag).map(|()| true);
        }
        match (&command.kind, command.routine().map(|routine| routine.root())) {
            (CommandKind::Trim { .. } | CommandKind::Expire, _) => return Ok(false),
            // A request without a user may come late, or through a node that knows no users yet.
            _ if caller.is_anonymous() && self.users().is_on => {}
            (_, Some(Instruction::ChangeAccess(change))) => self.change(store.model.revision(), index, change),
            (kind, _) => match self.callers.get(&caller.0) {
                Some(credential) if self.users().user_of(credential).is_some() => take_id(store, kind),
                Some(_) => {}
                None => return Ok(false),
            },
        }
        Ok(true)
    }

    /// The removal of a user ends its leases without keys.
    fn change(&mut self, revision: Revision, began: LogIndex, change: &AccessChange) {
        let Some(users) = self.users().clone().after(change) else { return };
        if let AccessChange::RemoveUser { user } = change {
            let removed = self.users().users[user].id;
            self.leases.retain(|id, owner| *owner != removed || self.keys.values().any(|lease| *lease == Some(*id)));
        }
        self.eras.last_mut().expect("the first era has no change").until = revision;
        self.eras.push(Era { users, began, until: Revision(u64::MAX), change: Some(change.clone()) });
    }

    fn commit(&mut self, store: &mut SharedModel<'_>, tag: &Bytes) -> Verdict {
        let mut sent = self.sent.remove(tag).expect("only the agents write");
        ensure(REFUSED, !sent.is_refused && sent.committed.is_none(), || format!("the log has {tag:?}: {sent:?}"))?;
        let fate = self.run(store, &sent, tag);
        self.denied_at_apply += u64::from(fate == Fate::Denied);
        sent.committed = Some(fate);
        self.sent.insert(tag.clone(), sent);
        Ok(())
    }

    fn keys_of(&self, id: LeaseId) -> Vec<Bytes> {
        self.keys.iter().filter(|(_, lease)| **lease == Some(id)).map(|(key, _)| key.clone()).collect()
    }

    fn run(&mut self, store: &mut SharedModel<'_>, Sent { credential, write, .. }: &Sent, tag: &Bytes) -> Fate {
        let users = self.users();
        let Some(user) = users.user_of(credential).map(|user| user.id) else { return Fate::Denied };
        let may_write = |key: &Bytes| users.allows(credential, Permission::writes, key);
        match write {
            Write::Put(key) | Write::Delete(key) | Write::PutInLease(key, _) | Write::PutInSession(key, _)
                if !may_write(key) =>
            {
                Fate::Denied
            }
            Write::PutInLease(_, id) | Write::EndLease(id) if !self.leases.contains_key(id) => Fate::Failed,
            Write::PutInLease(_, id) | Write::EndLease(id) if self.leases[id] != user => Fate::Denied,
            Write::EndLease(id) if !self.keys_of(*id).iter().all(may_write) => Fate::Denied,
            Write::PutInSession(_, id) if self.sessions[id] != user || !store.sessions.is_open(*id) => Fate::Failed,
            Write::PutInSession(key, id) => {
                store.sessions.note_use(*id);
                self.put(store.model, key, tag, None)
            }
            Write::Put(key) => self.put(store.model, key, tag, None),
            Write::PutInLease(key, id) => self.put(store.model, key, tag, Some(*id)),
            Write::Delete(key) => {
                self.delete(store.model, Vec::from_iter(self.keys.contains_key(key).then(|| key.clone())))
            }
            Write::EndLease(id) => {
                self.leases.remove(id);
                self.delete(store.model, self.keys_of(*id))
            }
        }
    }

    fn put(&mut self, model: &mut Model, key: &Bytes, value: &Bytes, lease: Option<LeaseId>) -> Fate {
        if let Some((prefix, keys_max)) = &self.users().quota
            && key.starts_with(prefix)
            && !self.keys.contains_key(key)
            && self.keys.keys().filter(|key| key.starts_with(prefix)).count() as u64 >= *keys_max
        {
            return Fate::Failed;
        }
        model.write(&Operation::Put { key: key.clone(), value: value.clone() });
        self.keys.insert(key.clone(), lease);
        self.values.insert((key.clone(), model.revision()), Some(value.clone()));
        Fate::Done(model.revision())
    }

    fn delete(&mut self, model: &mut Model, keys: Vec<Bytes>) -> Fate {
        model.delete_keys(&keys);
        for key in keys {
            self.keys.remove(&key);
            self.values.insert((key, model.revision()), None);
        }
        Fate::Done(model.revision())
    }

    // ---- answers -----------------------------------------------------------------------------------------------

    /// Root has sent `change` when `committed` was the last committed entry, and is told that the change is done.
    pub fn on_acknowledged(&mut self, change: &AccessChange, committed: LogIndex) -> Verdict {
        let era = self.eras.iter().position(|era| era.began > committed && era.change.as_ref() == Some(change));
        self.acknowledged = self.acknowledged.max(era.unwrap_or(0));
        ensure(JUDGED, era.is_some(), || format!("{change:?} is acknowledged, and the model has not made it"))
    }

    /// If the owner has been removed since the grant, the lease has ended.
    pub fn on_granted(&mut self, id: LeaseId, owner: u64) {
        if self.users().users.values().any(|user| user.id == owner) {
            self.leases.insert(id, owner);
        }
    }

    pub fn on_sent(&mut self, tag: Bytes, credential: Credential, write: Write) {
        self.sent.insert(tag, Sent { credential, write, committed: None, is_refused: false });
    }

    /// The client is told that the write never enters the log.
    pub fn on_refused(&mut self, tag: &Bytes) -> Verdict {
        let sent = self.sent.get_mut(tag).expect("it was sent");
        sent.is_refused = true;
        ensure(REFUSED, sent.committed.is_none(), || format!("the log has {tag:?}: {sent:?}"))
    }

    /// `floor`, here and below: the acknowledged era when the request began.
    pub fn on_written(&mut self, tag: &Bytes, floor: usize, fate: Fate) -> Verdict {
        let sent = &self.sent[tag];
        if sent.committed.is_some() || fate != Fate::Denied {
            return ensure(JUDGED, sent.committed == Some(fate), || format!("{tag:?} is answered {fate:?}: {sent:?}"));
        }
        // The keys and the owner of a lease may be the reason too.
        if let Write::Put(key) | Write::Delete(key) | Write::PutInSession(key, _) = &sent.write {
            self.on_denied(floor, |users| users.allows(&sent.credential, Permission::writes, key))?;
        }
        self.on_refused(tag)
    }

    pub fn on_denied(&self, floor: usize, allows: impl Fn(&Users) -> bool) -> Verdict {
        ensure(GRANTED, self.eras[floor..].iter().any(|era| !allows(&era.users)), || {
            format!("a request is denied that all rules from entry {} on allow", self.eras[floor].began)
        })
    }

    /// An answer shows the state at `revision`. An era that has seen this revision must allow that.
    pub fn on_allowed(&self, floor: usize, revision: Revision, allows: impl Fn(&Users) -> bool) -> Verdict {
        ensure(REMOVED, self.eras[floor..].iter().any(|era| era.until >= revision && allows(&era.users)), || {
            format!("no rules from entry {} on allow an answer at revision {revision}", self.eras[floor].began)
        })
    }

    pub fn on_value(&self, key: &Bytes, revision: Revision, value: Option<Bytes>) -> Verdict {
        let mut versions = self.values.range((key.clone(), Revision::ZERO)..=(key.clone(), revision));
        let expected = versions.next_back().and_then(|(_, value)| value.clone());
        ensure(JUDGED, value == expected, || {
            format!("{key:?} at revision {revision} is {value:?}, and not {expected:?}")
        })
    }
}
