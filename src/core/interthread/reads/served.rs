//! The applied state, which other threads may read under a lease, or after a confirmation by consensus.
//!
//! Consensus is the only writer. It holds the lock while it applies a bounded slice of committed entries. A reader
//! holds the lock for one bounded batch or page. So neither waits long for the other.
//!
//! Consensus also publishes the end of the lease, as a time on the node's clock. Before this time, no other node can be
//! elected. Consensus publishes the time after it has applied the entries of a turn, and before any message of this
//! turn leaves the thread. It publishes a time only if the node holds a lease, has applied the first entry of its term,
//! is intact, and is not stopping.
//!
//! The net thread and the threads of embedded clients read by lease in these steps:
//!
//! ```text
//! 1. take the request
//! 2. load the published end of the lease
//! 3. take the lock, and read
//! 4. sample the clock
//! 5. load the published end of the lease again
//! ```
//!
//! The reader sees the state at the moment of step 3, since consensus changes nothing while a reader holds the lock. At
//! that moment, this was the newest state of the cluster if the clock sample is before both ends:
//!
//! - The first load is needed because this node may lose its lead and win it again during the read. The second load
//!   then returns the end of a new lease, but the value may be older than that lease.
//! - The second load is needed because a node can lose its lead before the lease ends. It withdraws the published end
//!   before its vote can help another node.
//!
//! The time between step 5 and the reply does not matter. But the clock must be sampled after the lock was taken.
//! After an earlier sample, the process could stall for longer than any lease, and then read an old state.
//!
//! The lock gives all the memory ordering that this needs. A reader that holds it sees all earlier changes of the
//! writer, and its later steps can't move before it. So the clock sample and the second load are never older than the
//! value.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};

use parking_lot::MappedRwLockReadGuard;
use raftkv_api::access::{AccessMode, Caller, Identity, Needs, UserId};
use raftkv_api::{Error, Leader, Record, Reply, Request};
use raftkv_auth::Access;
use raftkv_auth::secrets::TokenRules;
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_base::{Moment, Revision};
use raftkv_kv::{Store, View};

use super::sharded_lock::{ShardKey, ShardedLock, WriteGuard};
use super::{CallerView, Permit};
use crate::users::login_gate::{self, CLOSED_GATE_BIT, LoginDemand};

/// The applied state, with the conditions under which another thread may read it. The atomics repeat parts of the state for
/// readers that take no lock.
#[derive(Debug, Default)]
pub struct Served {
    state: ShardedLock<AppliedState>,
    /// The end of the lease in nanoseconds, or 0 if only consensus may confirm reads.
    until: AtomicU64,
    /// The applied feature level.
    level: AtomicU32,
    /// The state is *intact*: complete, and not known to be wrong. It may lag.
    is_intact: AtomicBool,
    /// See [`Served::access_changes`] and [`Served::access_mode`].
    access_changes: AtomicU64,
    access_mode: AtomicU32,
    /// The node has applied the log as far as it was at the start.
    has_caught_up: AtomicBool,
    token_rules: OnceLock<TokenRules>,
    login_demand: OnceLock<LoginDemand>,
}

#[derive(Debug, Default)]
pub struct AppliedState {
    pub store: Store,
    /// This node's id and address. Replies name it as the leader, because only a leader holds a lease.
    pub me: Option<Leader>,
}

/// A value that was read, but may be out of date. [`Served::confirm`] decides whether it can be used.
#[derive(Debug)]
#[must_use]
pub struct Unconfirmed<T> {
    read: T,
    /// The end of the lease that was published before the read.
    until: Moment,
}

impl Served {
    // ---- consensus -------------------------------------------------------------------------------------------

    /// Locks the state for changes. Only consensus may call this. Readers wait until it drops the guard or calls
    /// [`WriteGuard::let_readers_in`].
    pub fn write(&self) -> WriteGuard<'_, AppliedState> {
        self.state.write()
    }

    /// Publishes the end of the lease. `None` withdraws it, so that only consensus may confirm reads.
    pub fn publish(&self, until: Option<Moment>) {
        let until = until.unwrap_or(Moment::ZERO).0;
        if self.until.load(Ordering::Relaxed) != until {
            self.until.store(until, Ordering::Release);
        }
    }

    pub fn publish_level(&self, level: u32) {
        if self.level() != level {
            self.level.store(level, Ordering::Relaxed);
        }
    }

    pub fn publish_access(&self, access: &Access) {
        let (mode, is_demanded) = match self.login_demand.get() {
            None => (access.mode(), false),
            Some(LoginDemand::Always) => (AccessMode::On, true),
            Some(LoginDemand::UntilCaughtUp) => (access.mode(), !self.has_caught_up()),
        };
        let gate = if is_demanded && access.mode() != AccessMode::On { CLOSED_GATE_BIT } else { 0 };
        self.access_mode.store(mode as u32, Ordering::Relaxed);
        self.access_changes.store(access.changes() | gate, Ordering::Release);
    }

    /// Gives the node a [gate](login_gate), before it serves clients.
    pub fn demand_logins(&self, demand: LoginDemand) {
        self.login_demand.set(demand).expect("a node has one demand");
        self.publish_access(&self.access());
    }

    pub fn publish_integrity(&self, is_intact: bool) {
        if self.is_intact.load(Ordering::Relaxed) != is_intact {
            self.is_intact.store(is_intact, Ordering::Relaxed);
        }
    }

    pub fn publish_catching_up(&self) {
        self.has_caught_up.store(true, Ordering::Release);
        if self.login_demand.get() == Some(&LoginDemand::UntilCaughtUp) {
            self.access_changes.fetch_and(!CLOSED_GATE_BIT, Ordering::Release);
        }
    }

    // ---- readers ---------------------------------------------------------------------------------------------

    /// Adds a shard to the lock of the state, for one more thread that reads much.
    pub fn add_reader(&self) -> ShardKey {
        self.state.add_shard()
    }

    /// `None`: the state is incomplete or wrong, or it is *unsettled*: consensus has applied only a part of an entry.
    fn intact_store(&self) -> Option<MappedRwLockReadGuard<'_, Store>> {
        Some(self.store()).filter(|store| store.is_settled() && self.is_intact.load(Ordering::Relaxed))
    }

    /// Calls `read` if `caller` has the rights in `needs`. `read` must look only at the keys that `needs` names. The
    /// state may lag, so the reader must check its revision, or must accept an old state. `None`: the state is
    /// incomplete, wrong or unsettled.
    pub fn read_intact<T>(
        &self,
        caller: Caller,
        needs: &(impl Needs + ?Sized),
        read: impl FnOnce(View<'_>) -> T,
    ) -> Option<Result<T, Error>> {
        let store = self.intact_store()?;
        let permit = self.check_gate(store.view(), caller).and_then(|()| Permit::new(store.view(), caller, needs));
        Some(permit.map(|permit| read(permit.view())))
    }

    /// Whether the [gate](login_gate) is closed.
    #[inline]
    pub fn is_gate_closed(&self) -> bool {
        self.access_changes() & CLOSED_GATE_BIT != 0
    }

    /// Fails if the [gate](login_gate) keeps `caller` out. Consensus closes the gate under the lock of the state. So the
    /// holder of `view` never sees an open gate beside a state that needs a closed one.
    #[inline]
    pub fn check_gate(&self, view: View<'_>, caller: Caller) -> Result<(), Error> {
        if !self.is_gate_closed() {
            return Ok(());
        }
        self.login_demand.get().expect("only a demand closes the gate").admit(view.access(), caller)
    }

    /// The user of a verified certificate with this common name.
    pub fn identify_certificate(&self, common_name: &str) -> Option<Identity> {
        let access = self.access();
        if self.is_gate_closed() {
            return login_gate::identify_certificate(&access, common_name);
        }
        access.identify_certificate(common_name)
    }

    /// Whether the caller has the rights for `request`, by the rules that this node has applied. It takes no lock while
    /// the cluster has never had a user.
    pub fn allows(&self, caller: Caller, request: &Request) -> bool {
        self.access_changes() == 0 || self.enforce(caller, request).is_ok()
    }

    /// Checks the caller's rights, by the rules that this node has applied.
    pub fn enforce(&self, caller: Caller, needs: &impl Needs) -> Result<(), Error> {
        let store = self.store();
        self.check_gate(store.view(), caller)?;
        store.view().authorizer(caller).enforce(needs)
    }

    /// See [`raftkv_auth::Authorizer::may_bypass_consensus`].
    pub fn may_bypass_consensus(&self, caller: Caller, needs: &impl Needs) -> bool {
        let store = self.store();
        !self.is_gate_closed() && store.view().authorizer(caller).may_bypass_consensus(needs)
    }

    /// Like [`Served::may_bypass_consensus`]. It takes no lock while the cluster has never had a user.
    pub fn may_read_unseen(&self, caller: Caller, request: &Request) -> bool {
        self.access_changes() == 0 || self.may_bypass_consensus(caller, request)
    }

    /// The revision of the state in [`Served::read_intact`].
    pub fn intact_revision(&self) -> Option<Revision> {
        self.intact_store().map(|store| store.view().revision())
    }

    /// The applied users and roles, for finding the user of a certificate or a token. They may lag.
    pub fn access(&self) -> MappedRwLockReadGuard<'_, Access> {
        MappedRwLockReadGuard::map(self.state.read(), |state| state.store.view().access())
    }

    /// Sets the rules for the tokens of the HTTP port, before that port serves. No other port signs or accepts such
    /// tokens.
    pub fn set_token_rules(&self, rules: TokenRules) {
        self.token_rules.set(rules).expect("no token has been signed or checked yet");
    }

    pub fn token_rules(&self) -> &TokenRules {
        self.token_rules.get_or_init(TokenRules::default)
    }

    /// The user behind `caller`. It takes the lock of the state, unless the caller is anonymous.
    pub fn user_of(&self, caller: Caller) -> UserId {
        if caller.is_anonymous() {
            return UserId::NOBODY;
        }
        self.access().rights_of(caller).map_or(UserId::NOBODY, |rights| rights.id)
    }

    /// Counts the changes of users and rules, and has [`CLOSED_GATE_BIT`]. 0: no caller needs a check, because the cluster has
    /// never had a user, as far as this node knows.
    #[inline]
    pub fn access_changes(&self) -> u64 {
        self.access_changes.load(Ordering::Acquire)
    }

    /// Whether the cluster has ever had a user, as far as this node knows.
    pub fn has_had_users(&self) -> bool {
        self.access_changes() & !CLOSED_GATE_BIT != 0
    }

    /// The mode in force. With [`LoginDemand::Always`], it is on whatever the state says.
    pub fn access_mode(&self) -> AccessMode {
        AccessMode::ALL[self.access_mode.load(Ordering::Relaxed) as usize]
    }

    /// All members can read this feature level.
    pub fn level(&self) -> u32 {
        self.level.load(Ordering::Relaxed)
    }

    /// Whether the node has applied the entries that were committed before its start.
    pub fn has_caught_up(&self) -> bool {
        self.has_caught_up.load(Ordering::Acquire)
    }

    /// An upper bound of the cluster's feature level. Until this node has caught up, it may have missed a rise of the
    /// level, so this returns the newest level. A flush that is planned for too old a level would ignore Redis's
    /// databases and key prefix.
    pub fn level_at_most(&self) -> u32 {
        if self.has_caught_up() { self.level() } else { PEER_PROTOCOL_LEVEL }
    }

    pub fn store(&self) -> MappedRwLockReadGuard<'_, Store> {
        MappedRwLockReadGuard::map(self.state.read(), |state| &state.store)
    }

    /// The published end of the lease, or zero.
    pub fn until(&self) -> Moment {
        Moment(self.until.load(Ordering::Acquire))
    }

    /// Runs `read` under the lock, if a lease is published. Consensus waits meanwhile, so `read` must be short.
    pub fn read<T>(&self, caller: Caller, read: impl FnOnce(&CallerView<'_>) -> Option<T>) -> Option<Unconfirmed<T>> {
        let until = self.published()?;
        let state = self.state.read();
        if !state.store.is_settled() || self.is_gate_closed() {
            return None;
        }
        let view = CallerView::new(state.store.view(), caller, state.me.as_ref());
        Some(Unconfirmed { read: read(&view)?, until })
    }

    /// Runs `read` under the lock, for reads that consensus has confirmed at `revision`. `None`: the state has since become
    /// incomplete, wrong or unsettled, or the gate is closed.
    pub fn read_confirmed<T>(
        &self,
        caller: Caller,
        revision: Revision,
        read: impl FnOnce(&CallerView<'_>) -> Option<T>,
    ) -> Option<T> {
        let store = self.intact_store().filter(|store| store.view().revision() >= revision)?;
        if self.is_gate_closed() {
            return None;
        }
        read(&CallerView::new(store.view(), caller, None))
    }

    /// The published end of the lease, if there is one.
    fn published(&self) -> Option<Moment> {
        Some(self.until()).filter(|until| *until != Moment::ZERO)
    }

    /// Returns the value if it was up to date when it was read. `now` must be sampled after the lock was taken.
    pub fn confirm<T>(&self, read: Unconfirmed<T>, now: Moment) -> Option<T> {
        (now < read.until.min(self.until())).then_some(read.read)
    }

    /// Executes and confirms one read, for an embedded client. `None`: it is no short read, or the node holds no lease.
    pub fn reply(&self, request: &Request, clock: fn() -> Moment) -> Option<Reply> {
        if !request.describe().is_short_read() {
            return None;
        }
        let reply = self.read(Caller::NODE, |view| view.reply(request, view.leader))?;
        self.confirm(reply, clock())
    }

    /// Passes the record of `key` to `read`, without a copy. Returns `None` without calling `read` if the node holds no
    /// lease.
    ///
    /// Consensus waits while `read` runs. So `read` must be quick, and must never wait for this node.
    ///
    /// The clock is sampled under the lock, while the processor fetches the record from memory. So the two delays
    /// overlap.
    pub fn read_value<T>(
        &self,
        key: &[u8],
        clock: fn() -> Moment,
        read: impl FnOnce(Option<&Record>) -> T,
    ) -> Option<T> {
        let until = self.published()?;
        let state = self.state.read();
        if !state.store.is_settled() {
            return None;
        }
        let sought = state.store.view().seek(key);
        sought.prefetch();
        let confirmed = self.confirm(Unconfirmed { read: sought, until }, clock());
        confirmed.map(|sought| read(sought.found()))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftkv_api::{Command, ErrorCode, Operation, Outcome};
    use raftkv_base::Revision;
    use raftkv_kv::StoreBuilder;

    use super::*;

    fn get() -> Request {
        Request::Get { key: "k".into(), revision: None }
    }

    fn served() -> Served {
        let served = Served::default();
        let operations = [Operation::Put { key: "k".into(), value: "v".into() }].into();
        served.write().store.apply(&Command { operations, ..Command::default() });
        served
    }

    fn read(served: &Served) -> Option<Unconfirmed<Reply>> {
        served.read(Caller::ANONYMOUS, |view| view.reply(&get(), None))
    }

    fn value(reply: &Reply) -> &[u8] {
        let Ok(Outcome::Value { found: Some(found), .. }) = &reply.result else { panic!("{reply:?}") };
        &found.value
    }

    #[test]
    fn a_read_is_answered_only_before_the_published_time() {
        let served = served();
        assert!(read(&served).is_none(), "no lease was published");
        served.publish(Some(Moment(100)));
        let reply = served.confirm(read(&served).unwrap(), Moment(99));
        assert_eq!(value(&reply.unwrap()), b"v");
        assert_eq!(served.confirm(read(&served).unwrap(), Moment(100)), None);
    }

    #[test]
    fn a_value_read_before_the_lease_was_withdrawn_is_not_answered() {
        let served = served();
        served.publish(Some(Moment(100)));
        let value = read(&served).unwrap();
        served.publish(None);
        assert_eq!(served.confirm(value, Moment(50)), None);
    }

    #[test]
    fn a_value_read_under_an_expired_lease_is_not_answered_under_the_next_lease() {
        let served = served();
        served.publish(Some(Moment(100)));
        let old = [read(&served).unwrap(), read(&served).unwrap()];
        served.publish(None);
        served.publish(Some(Moment(200)));
        let [told, not_told] = old;
        assert!(served.confirm(told, Moment(99)).is_some(), "the first lease covers it");
        assert_eq!(served.confirm(not_told, Moment(100)), None);
    }

    #[test]
    fn a_value_is_told_only_before_the_published_time_and_while_that_stands() {
        thread_local! {
            static TAKEN_BACK: Arc<Served> = Arc::new(served());
        }
        let value =
            |served: &Served, clock| served.read_value(b"k", clock, |found| found.map(|found| found.value().to_vec()));
        let served = TAKEN_BACK.with(Arc::clone);
        assert_eq!(value(&served, || Moment(1)), None, "no lease was published");
        served.publish(Some(Moment(100)));
        assert_eq!(value(&served, || Moment(99)), Some(Some(b"v".to_vec())));
        assert_eq!(served.read_value(b"absent", || Moment(99), |found| found.is_some()), Some(false));
        assert_eq!(value(&served, || Moment(100)), None);
        let taken_back_meanwhile = || {
            TAKEN_BACK.with(|served| served.publish(None));
            Moment(99)
        };
        assert_eq!(value(&served, taken_back_meanwhile), None);
    }

    /// A client of the cluster that was backed up may ask for a revision that has another meaning there.
    #[test]
    fn a_read_by_lease_tells_nothing_as_of_a_revision_from_before_a_restore() {
        let served = served();
        let mut builder = StoreBuilder::new(Revision(100)).readable_from(Revision(100));
        builder.push(served.store().view().get(b"k").expect("it was put").parts()).expect("it is the first record");
        served.write().store = builder.finish();
        served.publish(Some(Moment(100)));
        let ask = |revision| {
            let request = Request::Get { key: "k".into(), revision: Some(revision) };
            served.reply(&request, || Moment(99)).expect("there is a lease")
        };
        assert_eq!(value(&ask(Revision(100))), b"v");
        let refused = ask(Revision(99)).result.expect_err("the value has not changed since, but nobody knows that");
        assert_eq!(refused.code, ErrorCode::RevisionCompacted);
    }

    #[test]
    fn only_short_reads_are_answered_by_lease() {
        let served = served();
        served.publish(Some(Moment(100)));
        let list = |limit| Request::List { prefix: "".into(), after: None, limit, revision: None };
        assert!(served.reply(&list(10), || Moment(99)).is_some());
        let later_page = Request::List { prefix: "".into(), after: None, limit: 10, revision: Some(Revision(1)) };
        assert!(served.reply(&later_page, || Moment(99)).is_some());
        for request in [
            list(0),
            list(1 << 20),
            Request::Status,
            Request::Scrub,
            Request::Latency,
            Request::Snapshot { at_least: raftkv_base::LogIndex::ZERO },
            Request::Image { prefix: "".into() },
            Request::ImageChunk { image: 1, chunk: 1 },
            Request::Storage,
            Request::Report,
        ] {
            assert!(served.reply(&request, || Moment(99)).is_none(), "{request:?}");
        }
    }
}
