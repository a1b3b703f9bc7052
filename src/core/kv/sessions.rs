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
//! Numbers may arrive in any order and with gaps. The store evicts sessions only at its limits, the least recently used
//! first. A user with many sessions evicts its own. The limits are format constants, so all nodes drop the same sessions at
//! the same entry.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use raftkv_api::WriteId;
use raftkv_api::access::UserId;
use raftkv_api::access::limits::USER_SESSIONS_SHARE;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{
    RESULT_OVERHEAD_BYTES, SESSION_BYTES_MAX, SESSION_RESULTS_MAX, SESSIONS_BYTES_MAX, SESSIONS_MAX,
};
use raftkv_base::{SessionId, lowered};

use super::auxiliary::{self, AuxiliaryItem};
use super::digest::Digest;
use super::keys::Keyed;
use super::result::{CommandResult, SessionRefusal};
use super::tree::{Path, Tree};

/// All sessions together are above their limit only if one of them has more than this.
const SHARE_BYTES: usize = SESSIONS_BYTES_MAX / SESSIONS_MAX;
const KEPT_BUFFER_BYTES: usize = 4096;

/// The deduplication table that makes a client's retries idempotent: a repeated write gets its first result again.
#[derive(Debug, Default)]
pub struct Sessions {
    table: Tree<Arc<StoredSession>>,
    /// The id of each session by its [`StoredSession::rank`].
    by_use: BTreeMap<u64, u64>,
    /// The same for the sessions with more than [`SHARE_BYTES`] of results.
    large_by_use: BTreeMap<u64, u64>,
    /// The same for the sessions of each user. Sessions without an owner are left out.
    owned_by_use: BTreeMap<UserId, BTreeMap<u64, u64>>,
    /// The greatest id so far.
    last_id: u64,
    /// The memory of all results.
    bytes: usize,
    digest: Digest,
    /// One more than the greatest [`SessionHead::used`]. That session never expires, because the others are older.
    next_use: u64,
    /// The probable path in `table` to the session of the next write.
    next_path: Path,
    /// The buffer for packing a result.
    item: Vec<u8>,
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
    head_digest: Digest,
    /// A recent [`SessionHead::used`] that gives the same order. Consecutive writes of one session leave it as it is.
    rank: u64,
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
        self.results_digest.plus(self.head_digest)
    }

    fn position_of(&self, number: u64) -> Result<usize, usize> {
        if self.results.back().is_none_or(|last| last.number < number) {
            return Err(self.results.len());
        }
        self.results.binary_search_by_key(&number, |result| result.number)
    }

    fn add(&mut self, number: u64, item: &[u8]) {
        let Err(at) = self.position_of(number) else { return };
        let digest = auxiliary::item_digest(item);
        self.results_bytes += item.len() + RESULT_OVERHEAD_BYTES;
        self.results_digest = self.results_digest.plus(digest);
        let result = CachedResult { number, item: item.into(), digest };
        if at == self.results.len() {
            self.results.push_back(result);
        } else {
            self.results.insert(at, result);
        }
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

    /// The greatest id of a session or a lease so far.
    pub fn last_id(&self) -> u64 {
        self.last_id
    }

    /// Opens a session whose id is greater than `after` and than all earlier ids.
    pub fn open(&mut self, after: SessionId, owner: UserId) -> SessionId {
        let id = self.next_id(after);
        self.insert(SessionHead { id, used: self.next_use, forgotten: 0, owner });
        let own = self.owned_by_use.get(&owner).filter(|own| own.len() > USER_SESSIONS_SHARE);
        if let Some((_, &oldest)) = own.filter(|_| self.table.len() > SESSIONS_MAX).and_then(BTreeMap::first_key_value)
        {
            self.remove(oldest);
        }
        self.evict_excess();
        SessionId(id)
    }

    /// Takes an id for a session or a lease.
    pub fn next_id(&mut self, after: SessionId) -> u64 {
        self.last_id = self.last_id.max(after.0) + 1;
        self.last_id
    }

    /// The answer to a write that must not run. `None`: run it, and call [`Sessions::keep`].
    #[inline]
    pub fn answer_without_running(&mut self, id: WriteId, fingerprint: u64, user: UserId) -> Option<CommandResult> {
        let number = id.number;
        let barred = |why| CommandResult::SessionRefusal { session: id.session, number, why };
        let Some(session) = self.locate(id.session.0) else {
            return (!mutant(Guard::UnknownSessionRefused)).then(|| barred(SessionRefusal::UnknownSession));
        };
        if session.head.owner != user && !mutant(Guard::SessionOwned) {
            return Some(barred(SessionRefusal::UnknownSession));
        }
        if number <= session.head.forgotten {
            return (!mutant(Guard::ForgottenNumberRefused)).then(|| barred(SessionRefusal::Forgotten));
        }
        let at = session.position_of(number).ok().filter(|_| !mutant(Guard::ResendRecognized))?;
        let Some(AuxiliaryItem::Result { write, result, .. }) = AuxiliaryItem::unpack(&session.results[at].item) else {
            unreachable!("the item was packed here, or checked when it was loaded")
        };
        Some(if write == fingerprint { result } else { barred(SessionRefusal::NumberTaken) })
    }

    /// Whether the session keeps a result under this number, for a write with this `fingerprint`.
    pub fn has_result(&self, session: u64, number: u64, fingerprint: u64) -> bool {
        let kept = self.get(session).and_then(|session| session.results.get(session.position_of(number).ok()?));
        let item = kept.and_then(|kept| AuxiliaryItem::unpack(&kept.item));
        matches!(item, Some(AuxiliaryItem::Result { write, .. }) if write == fingerprint)
    }

    /// Keeps the result of a write that has just run.
    pub fn keep(&mut self, id: WriteId, fingerprint: u64, result: &CommandResult) {
        let mut item = std::mem::take(&mut self.item);
        auxiliary::pack_result_item(id.session.0, id.number, fingerprint, result, &mut item);
        let used = self.next_use;
        self.change(id.session.0, |session| {
            session.head.used = used;
            session.add(id.number, &item);
            session.forget(id.confirmed);
        });
        if item.capacity() <= KEPT_BUFFER_BYTES {
            item.clear();
            self.item = item;
        }
        self.evict_excess();
    }

    /// Takes the greatest id of a snapshot. Returns false if no state can have it.
    pub fn restore_last_id(&mut self, last_id: u64) -> bool {
        let is_possible = (self.last_id..=u64::MAX / 2).contains(&last_id);
        if is_possible {
            self.last_id = last_id;
        }
        is_possible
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

    /// Like [`Sessions::get`]. It notes the path, so that [`Sessions::change`] and the session's next write need no search.
    #[inline]
    fn locate(&mut self, id: u64) -> Option<&Arc<StoredSession>> {
        let key = id.to_be_bytes();
        self.table.get_at(self.next_path, &key).or_else(|| {
            let (session, path) = self.table.locate(&key);
            self.next_path = path;
            session
        })
    }

    fn insert(&mut self, head: SessionHead) {
        let session = StoredSession {
            key: head.id.to_be_bytes(),
            head,
            head_digest: auxiliary::session_digest(head),
            rank: head.used,
            results: VecDeque::new(),
            results_bytes: 0,
            results_digest: Digest::default(),
        };
        self.next_use = self.next_use.max(head.used + 1);
        self.digest = self.digest.plus(session.digest());
        self.by_use.insert(head.used, head.id);
        if head.owner != UserId::NOBODY {
            self.owned_by_use.entry(head.owner).or_default().insert(head.used, head.id);
        }
        self.table.insert(&Arc::new(session));
    }

    /// Changes a session if it exists, and keeps the totals right.
    fn change(&mut self, id: u64, change: impl FnOnce(&mut StoredSession)) {
        self.table.upsert_at(self.next_path, &id.to_be_bytes(), |session| {
            let session = Arc::make_mut(session?);
            let (digest, bytes) = (session.digest(), session.results_bytes);
            let (used_before, rank_before) = (session.head.used, session.rank);
            change(session);
            session.head_digest = auxiliary::session_digest(session.head);
            self.next_use = self.next_use.max(session.head.used + 1);
            // A step of 1 passes no other session.
            if session.head.used > used_before + 1 {
                session.rank = session.head.used;
                for by_use in [&mut self.by_use].into_iter().chain(self.owned_by_use.get_mut(&session.head.owner)) {
                    by_use.remove(&rank_before);
                    by_use.insert(session.rank, id);
                }
            }
            let is_large = session.results_bytes > SHARE_BYTES;
            if session.rank != rank_before || is_large != (bytes > SHARE_BYTES) {
                self.large_by_use.remove(&rank_before);
                if is_large {
                    self.large_by_use.insert(session.rank, id);
                }
            }
            self.digest = self.digest.minus(digest).plus(session.digest());
            self.bytes = self.bytes - bytes + session.results_bytes;
            None
        });
    }

    fn remove(&mut self, id: u64) {
        let session = self.table.remove(&id.to_be_bytes()).expect("all maps have the same sessions");
        let StoredSession { rank, head: SessionHead { owner, .. }, .. } = *session;
        self.digest = self.digest.minus(session.digest());
        self.bytes -= session.results_bytes;
        self.by_use.remove(&rank);
        self.large_by_use.remove(&rank);
        if self.owned_by_use.get_mut(&owner).is_some_and(|own| own.remove(&rank).is_some() && own.is_empty()) {
            self.owned_by_use.remove(&owner);
        }
    }

    fn evict_excess(&mut self) {
        while self.table.len() > lowered!(SESSIONS_MAX) {
            let (_, &id) = self.by_use.first_key_value().expect("a session exceeds the limit");
            self.remove(id);
        }
        // Small sessions would free next to nothing, so a few large answers must not evict them.
        while self.bytes > SESSIONS_BYTES_MAX {
            let (_, &id) = self.large_by_use.first_key_value().expect("a session exceeds its share");
            self.change(id, |session| session.forget(session.results.back().map_or(0, |result| result.number)));
        }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Written;
    use raftkv_base::{Random, Revision};

    use super::*;

    #[test]
    fn each_index_lists_its_sessions_in_the_order_of_their_last_use() {
        let (mut sessions, mut random) = (Sessions::default(), Random::new(1));
        let ids = [0, 1, 1, 1].map(|owner| sessions.open(SessionId(0), UserId(owner)));
        for number in 1..2000 {
            let id = WriteId { session: ids[random.below(4) as usize], number, confirmed: number - 1 };
            let written = vec![Written::Put; random.below(2) as usize * SHARE_BYTES];
            sessions.keep(id, 0, &CommandResult::List { revision: Revision(1), written });
            let mut all = ids.map(|id| sessions.get(id.0).unwrap());
            all.sort_by_key(|session| session.head.used);
            assert_eq!((all[3].head.id, all[3].head.used), (id.session.0, number + 3));
            let listed = |is_listed: fn(&StoredSession) -> bool| {
                all.iter().filter(move |session| is_listed(session)).map(|session| (&session.rank, &session.head.id))
            };
            assert!(listed(|_| true).eq(&sessions.by_use));
            assert!(listed(|session| session.results_bytes > SHARE_BYTES).eq(&sessions.large_by_use));
            assert!(listed(|session| session.head.owner == UserId(1)).eq(&sessions.owned_by_use[&UserId(1)]));
        }
    }
}
