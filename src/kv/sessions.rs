//! Sessions, which make each numbered write take effect once (Raft dissertation, section 6.3). Pure.
//!
//! | the write's session | its number | the store |
//! |---|---|---|
//! | is unknown, has expired, or belongs to another user | | refuses the write |
//! | is known | is confirmed, or its result was dropped | refuses the write |
//! | is known | has a result of the same write | answers with that result |
//! | is known | has a result of another write | refuses the write |
//! | is known | is new | runs the write, and keeps its result |
//!
//! Numbers may arrive in any order and with gaps. Sessions expire only to make room, the least recently used first. A
//! user with many sessions makes room among its own. The limits are format constants, so all nodes drop the same sessions at the same entry.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use raftkv_api::Command;
use raftkv_api::access::UserId;
use raftkv_api::access::limits::USER_SESSIONS_SHARE;
use raftkv_base::SessionId;
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{
    RESULT_OVERHEAD_BYTES, SESSION_BYTES_MAX, SESSION_RESULTS_MAX, SESSIONS_BYTES_MAX, SESSIONS_MAX,
};

use super::auxiliary::{self, AuxiliaryItem};
use super::digest::Digest;
use super::fingerprint::fingerprint;
use super::keys::Keyed;
use super::result::{CommandResult, SessionRefusal};
use super::tree::Tree;

/// All sessions together are above their limit only if one of them has more than this.
const SHARE_BYTES: usize = SESSIONS_BYTES_MAX / SESSIONS_MAX;

#[derive(Debug, Default)]
pub struct Sessions {
    table: Tree<Arc<StoredSession>>,
    /// The id of each session by its [`SessionHead::used`].
    by_use: BTreeMap<u64, u64>,
    /// The same for the sessions with more than [`SHARE_BYTES`] of results.
    large_by_use: BTreeMap<u64, u64>,
    /// The same for the sessions of each user. Sessions without an owner are left out.
    owned_by_use: BTreeMap<UserId, BTreeMap<u64, u64>>,
    /// The greatest id so far.
    pub last_id: u64,
    /// The memory of all results.
    bytes: usize,
    digest: Digest,
}

#[derive(Clone, Copy, Debug)]
pub struct SessionHead {
    pub id: u64,
    /// Orders the sessions by their last write.
    pub used: u64,
    /// The session refuses all numbers up to this one.
    pub forgotten: u64,
    pub owner: UserId,
}

#[derive(Clone, Debug)]
pub struct StoredSession {
    key: [u8; 8],
    pub head: SessionHead,
    /// In ascending order of their numbers.
    pub results: VecDeque<CachedResult>,
    results_bytes: usize,
    results_digest: Digest,
}

#[derive(Clone, Debug)]
pub struct CachedResult {
    number: u64,
    /// An [`AuxiliaryItem::Result`], packed.
    pub item: Arc<[u8]>,
    digest: Digest,
}

impl Keyed for Arc<StoredSession> {
    fn key(&self) -> &[u8] {
        &self.key
    }
}

impl StoredSession {
    fn digest(&self) -> Digest {
        self.results_digest.plus(auxiliary::session_digest(self.head))
    }

    fn place_of(&self, number: u64) -> Result<usize, usize> {
        self.results.binary_search_by_key(&number, |result| result.number)
    }

    fn add(&mut self, number: u64, item: &[u8]) {
        let Err(at) = self.place_of(number) else { return };
        let digest = auxiliary::item_digest(item);
        self.results_bytes += item.len() + RESULT_OVERHEAD_BYTES;
        self.results_digest = self.results_digest.plus(digest);
        self.results.insert(at, CachedResult { number, item: item.into(), digest });
    }

    /// Drops the results up to `confirmed`, and further ones while the session is above its limits.
    fn forget(&mut self, confirmed: u64) {
        self.head.forgotten = self.head.forgotten.max(confirmed);
        while let Some(CachedResult { number, item, digest }) = self.results.front()
            && (*number <= confirmed
                || self.results.len() > SESSION_RESULTS_MAX
                || self.results_bytes > SESSION_BYTES_MAX)
        {
            self.head.forgotten = self.head.forgotten.max(*number);
            self.results_bytes -= item.len() + RESULT_OVERHEAD_BYTES;
            self.results_digest = self.results_digest.minus(*digest);
            self.results.pop_front();
        }
        if self.results.len() < self.results.capacity() / 4 {
            self.results.shrink_to_fit();
        }
    }
}

impl Sessions {
    pub fn digest(&self) -> Digest {
        self.digest
    }

    pub fn freeze(&self) -> Tree<Arc<StoredSession>> {
        self.table.clone()
    }

    /// Opens a session whose id is greater than `after` and than all earlier ids.
    pub fn open(&mut self, after: SessionId, owner: UserId) -> SessionId {
        let id = self.next_id(after);
        self.insert(SessionHead { id, used: self.next_use(), forgotten: 0, owner });
        let own = self.owned_by_use.get(&owner).filter(|own| own.len() > USER_SESSIONS_SHARE);
        if let Some((_, &oldest)) = own.filter(|_| self.table.len() > SESSIONS_MAX).and_then(BTreeMap::first_key_value)
        {
            self.remove(oldest);
        }
        self.make_room();
        SessionId(id)
    }

    /// Takes an id for a session or a lease.
    pub fn next_id(&mut self, after: SessionId) -> u64 {
        self.last_id = self.last_id.max(after.0) + 1;
        self.last_id
    }

    /// The answer to a write that must not run. `None`: run it, and call [`Sessions::keep`].
    pub fn answer_without_running(&self, command: &Command, user: UserId) -> Option<CommandResult> {
        let number = command.sequence;
        let barred = |why| CommandResult::SessionRefusal { session: SessionId(command.session), number, why };
        let Some(session) = self.get(command.session) else {
            return holds(Guard::UnknownSessionRefused).then(|| barred(SessionRefusal::UnknownSession));
        };
        if session.head.owner != user && holds(Guard::SessionOwned) {
            return Some(barred(SessionRefusal::UnknownSession));
        }
        if number <= session.head.forgotten {
            return holds(Guard::ForgottenNumberRefused).then(|| barred(SessionRefusal::Forgotten));
        }
        let at = session.place_of(number).ok().filter(|_| holds(Guard::ResendRecognized))?;
        let Some(AuxiliaryItem::Result { write, result, .. }) = AuxiliaryItem::unpack(&session.results[at].item) else {
            unreachable!("the item was packed here, or checked when it was loaded")
        };
        Some(if write == fingerprint(command) { result } else { barred(SessionRefusal::NumberTaken) })
    }

    /// Keeps the result of a write that has just run.
    pub fn keep(&mut self, command: &Command, result: &CommandResult) {
        let item = auxiliary::result_item(command.session, command.sequence, fingerprint(command), result);
        let used = self.next_use();
        self.change(command.session, |session| {
            session.head.used = used;
            session.add(command.sequence, &item);
            session.forget(command.confirmed);
        });
        self.make_room();
    }

    /// Takes a session of a snapshot. Returns false if no state can have it.
    pub fn restore(&mut self, head: SessionHead) -> bool {
        let is_new = self.get(head.id).is_none() && !self.by_use.contains_key(&head.used);
        let is_possible = is_new && head.id <= self.last_id && head.used <= u64::MAX / 2;
        if is_possible {
            self.insert(head);
        }
        is_possible
    }

    /// Takes a result of a snapshot. Returns false if its session is unknown.
    pub fn restore_result(&mut self, session: u64, number: u64, item: &[u8]) -> bool {
        self.change(session, |session| session.add(number, item));
        self.get(session).is_some()
    }

    fn get(&self, id: u64) -> Option<&Arc<StoredSession>> {
        self.table.get(&id.to_be_bytes())
    }

    fn next_use(&self) -> u64 {
        self.by_use.last_key_value().map_or(0, |(used, _)| used + 1)
    }

    fn insert(&mut self, head: SessionHead) {
        let (results, results_bytes, results_digest) = Default::default();
        let session = StoredSession { key: head.id.to_be_bytes(), head, results, results_bytes, results_digest };
        self.digest = self.digest.plus(session.digest());
        self.by_use.insert(head.used, head.id);
        if head.owner != UserId::NOBODY {
            self.owned_by_use.entry(head.owner).or_default().insert(head.used, head.id);
        }
        self.table.insert(&Arc::new(session));
    }

    /// Changes a session if it exists, and keeps the totals right.
    fn change(&mut self, id: u64, change: impl FnOnce(&mut StoredSession)) {
        self.table.upsert(&id.to_be_bytes(), |session| {
            let session = Arc::make_mut(session?);
            let (digest, bytes) = (session.digest(), session.results_bytes);
            self.by_use.remove(&session.head.used);
            self.large_by_use.remove(&session.head.used);
            let used_before = session.head.used;
            change(session);
            if let Some(own) = self.owned_by_use.get_mut(&session.head.owner) {
                own.remove(&used_before);
                own.insert(session.head.used, id);
            }
            if session.results_bytes > SHARE_BYTES {
                self.large_by_use.insert(session.head.used, id);
            }
            self.by_use.insert(session.head.used, id);
            self.digest = self.digest.minus(digest).plus(session.digest());
            self.bytes = self.bytes - bytes + session.results_bytes;
            None
        });
    }

    fn remove(&mut self, id: u64) {
        let session = self.table.remove(&id.to_be_bytes()).expect("all maps have the same sessions");
        let SessionHead { used, owner, .. } = session.head;
        self.digest = self.digest.minus(session.digest());
        self.bytes -= session.results_bytes;
        self.by_use.remove(&used);
        self.large_by_use.remove(&used);
        if self.owned_by_use.get_mut(&owner).is_some_and(|own| own.remove(&used).is_some() && own.is_empty()) {
            self.owned_by_use.remove(&owner);
        }
    }

    fn make_room(&mut self) {
        while self.table.len() > SESSIONS_MAX {
            let (_, &id) = self.by_use.first_key_value().expect("a session exceeds the limit");
            self.remove(id);
        }
        // Small sessions would free next to nothing, so a few large answers must not end them.
        while self.bytes > SESSIONS_BYTES_MAX {
            let (_, &id) = self.large_by_use.first_key_value().expect("a session exceeds its share");
            self.change(id, |session| session.forget(session.results.back().map_or(0, |result| result.number)));
        }
    }
}
