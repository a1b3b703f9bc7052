//! Implements [`CallHost`], through which the calls of etcd's services reach the node. Runs on an event loop of the
//! HTTP port.
//!
//! A connection builds an [`EtcdNode`] for each step of a call. Most methods only forward to the loop's dispatcher, or
//! to the state that the threads share. This file also caches the users of a connection, so that not every call has to
//! verify a token.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use raftkv_api::access::{AccessMode, Caller, Identity, Secret};
use raftkv_api::{CapacityLimit, Error, Request};
use raftkv_auth::token_expiry::{TokenClaim, TokenState};
use raftkv_base::{Members, Moment, NodeId, Revision};
use raftkv_etcd::messages::etcdserverpb::ResponseHeader;
use raftkv_etcd::{CallAttempt, CallHost, ReadNeeds, ReplyResult, TokenUser};
use raftkv_http2::StreamId;
use raftkv_interthread::call_limits::CallLimits;
use raftkv_interthread::counters::WatchCounters;
use raftkv_interthread::defragment_calls::DefragmentCalls;
use raftkv_interthread::foreign_addresses::ForeignAddresses;
use raftkv_interthread::open_lists::OpenLists;
use raftkv_interthread::quota::SharedQuota;
use raftkv_interthread::status::NodeCondition;
use raftkv_interthread::watch_index::WatchIndex;
use raftkv_kv::View;
use raftkv_net::{CallTag, ReplyKind, RequestContext};

use super::port::Site;

/// The node, as one call sees it during one step. Plain HTTP requests use it too.
pub struct EtcdNode<'a, 'v> {
    pub site: &'a Site,
    pub context: &'a mut RequestContext<'v>,
    /// Identifies the call within its connection. In HTTP/2, it is the id of the stream.
    pub call: u32,
    pub known_users: &'a mut KnownUsers,
}

/// A cache of the users of one connection. Any change of users or roles empties it.
#[derive(Default)]
pub struct KnownUsers {
    /// The number of changes of users and roles at the time when the cache was emptied.
    access_changes: u64,
    /// `None` before the first lookup, and `Some(None)` if the certificate names no user.
    of_certificate: Option<Option<Arc<Identity>>>,
    of_last_token: Option<KnownToken>,
}

struct KnownToken {
    token: Secret,
    identity: Arc<Identity>,
    /// `None` for the permanent token of a program.
    claim: Option<TokenClaim>,
    /// The token is live during this Unix second. So a connection takes the lock of the renewals only once a second.
    live_s: Option<u64>,
}

impl<'a, 'v> EtcdNode<'a, 'v> {
    #[inline]
    pub fn for_stream(
        id: StreamId,
        site: &'a Site,
        context: &'a mut RequestContext<'v>,
        known_users: &'a mut KnownUsers,
    ) -> Self {
        EtcdNode { site, context, call: id.cast_unsigned(), known_users }
    }

    fn forget_outdated_users(&mut self) {
        let access_changes = self.access_changes();
        if self.known_users.access_changes != access_changes {
            *self.known_users = KnownUsers { access_changes, ..KnownUsers::default() };
        }
    }

    /// Verifies a token. It is either a signed token from a login, which expires, or the permanent token of a program.
    fn look_up(&self, token: &Secret) -> Option<KnownToken> {
        let access = Some(self.context.shared().served.access()).filter(|access| !access.ignores_logins())?;
        let (identity, claim) = match access.identify_signed(token.expose(), self.context.shared().served.token_rules())
        {
            Some((identity, claim)) => (identity, Some(claim)),
            None => (access.identify_token(token.expose())?, None),
        };
        Some(KnownToken { token: token.clone(), identity: Arc::new(identity), claim, live_s: None })
    }
}

/// Compares in constant time. A proxy can send the calls of several clients on one connection. One client could
/// otherwise guess the token of another from the time that the comparison takes.
fn is_same_token(one: &Secret, other: &Secret) -> bool {
    let (one, other) = (one.expose(), other.expose());
    one.len() == other.len() && one.iter().zip(other).fold(0, |bits, (one, other)| bits | (one ^ other)) == 0
}

impl CallHost for EtcdNode<'_, '_> {
    fn now(&self) -> Moment {
        self.context.port.unpaused_time()
    }

    fn clock_at_turn(&self) -> Moment {
        self.context.port.now
    }

    fn sample_clock(&self) -> Moment {
        self.context.sample_clock()
    }

    fn unix_ms(&self) -> u64 {
        raftkv_clock::unix_ms(raftkv_clock::date())
    }

    fn note_read(&self, key: &[u8]) {
        if self.site.shared.read_samples.are_wanted() {
            self.site.shared.read_samples.offer(key);
        }
    }

    fn header(&self) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.site.roster.short_cluster_id(),
            member_id: self.site.roster.own().map_or(0, NodeId::get).into(),
            revision: 0,
            raft_term: self.context.shared().status.term().0,
        }
    }

    fn members(&self) -> Arc<Members> {
        Arc::clone(&self.site.roster.get().known.members)
    }

    fn url_of(&self, member: NodeId) -> Option<String> {
        self.site.roster.get().http_urls.get(&member).cloned()
    }

    fn foreign_addresses(&self) -> ForeignAddresses {
        self.site.shared.foreign_addresses.clone()
    }

    fn leaderless_since(&self) -> Option<Moment> {
        self.context.shared().status.leaderless_since()
    }

    fn has_lost_leader(&self) -> bool {
        self.leaderless_since().is_some() && self.context.shared().status.conditions.has(NodeCondition::LeaderLost)
    }

    fn lacks_quorum(&self) -> bool {
        let status = &self.context.shared().status;
        let is_silent = status.leaderless_since().is_some() || status.conditions.has(NodeCondition::QuorumSilent);
        is_silent && !status.is_stopping()
    }

    fn hears_no_majority(&self) -> bool {
        self.context.shared().status.conditions.has(NodeCondition::CutOff)
    }

    fn is_returning(&self, attempt: &CallAttempt) -> bool {
        self.site.returning_calls.lock().note(self.context.connection().number(), attempt, self.clock_at_turn())
    }

    fn election_timeout(&self) -> Duration {
        self.context.shared().status.election_timeout()
    }

    fn answers_within(&self) -> Duration {
        self.site.node_timeout
    }

    fn known_revision(&self) -> Revision {
        Revision(self.site.known_revision.load(Relaxed))
    }

    fn note_revision(&self, revision: Revision) {
        // Check before the write. All loops share this memory, and most revisions are not new.
        if revision > self.known_revision() {
            self.site.known_revision.fetch_max(revision.0, Relaxed);
        }
    }

    fn count_refusal(&self, limit: CapacityLimit) {
        self.context.shared().refusals.count(limit);
    }

    fn is_removed(&self) -> bool {
        self.context.shared().status.conditions.has(NodeCondition::Removed)
    }

    fn awaits_vote(&self) -> bool {
        self.context.shared().status.conditions.awaits_vote()
    }

    fn is_stalled(&self) -> bool {
        self.context.shared().status.conditions.has(NodeCondition::Stalled)
    }

    fn is_diverged(&self) -> bool {
        self.context.shared().status.conditions.has(NodeCondition::Diverged)
    }

    fn is_full(&self) -> bool {
        self.context.shared().status.conditions.has(NodeCondition::Full)
    }

    fn quota(&self) -> &SharedQuota {
        &self.site.shared.status.quota
    }

    fn open_lists(&self) -> &Arc<OpenLists> {
        &self.site.shared.open_lists
    }

    fn defragment_calls(&self) -> &DefragmentCalls {
        &self.site.shared.status.defragment_calls
    }

    fn limits(&self) -> &CallLimits {
        &self.site.shared.call_limits
    }

    fn request_answer_memory(&self, bytes: usize) -> bool {
        self.context.request_memory(ReplyKind::Read, bytes)
    }

    fn event_bytes_max(&self) -> usize {
        self.context.port.memory.admitted_bytes(ReplyKind::WatchPage)
    }

    fn count_memory_wait(&self) {
        self.context.output_pool().count_wait();
        self.context.note_memory_wait();
    }

    fn read(&self, caller: Caller, needs: &ReadNeeds, read: &mut dyn FnMut(View<'_>)) -> Result<(), Error> {
        self.context.shared().served.read_intact(caller, needs, read).unwrap_or(Ok(()))
    }

    fn intact_revision(&self) -> Option<Revision> {
        self.context.shared().served.intact_revision()
    }

    fn confirm_by_lease(&mut self) -> Option<Revision> {
        self.context.confirm_by_lease()
    }

    fn count_visits(&mut self, caller: Caller, visits: usize) {
        self.context.count_visits(caller, visits);
    }

    fn ask(&mut self, part: u16, caller: Caller, request: Request, deadline: Option<Moment>) -> Option<ReplyResult> {
        self.context.ask_until(CallTag { call: self.call, part }, caller, request, deadline)
    }

    fn is_queued(&self) -> bool {
        self.context.has_backlog() && self.context.is_queued(self.call)
    }

    fn withdraw(&mut self) -> usize {
        self.context.withdraw(self.call)
    }

    fn end_wait(&mut self) {
        self.context.end_wait(self.call);
    }

    fn watch_index(&self) -> WatchIndex {
        self.context.shared().watch_index.clone()
    }

    fn watch_counters(&self) -> Arc<WatchCounters> {
        Arc::clone(&self.site.shared.watch_counters)
    }

    fn access_changes(&self) -> u64 {
        self.context.shared().served.access_changes()
    }

    fn access_mode(&self) -> AccessMode {
        self.context.shared().served.access_mode()
    }

    fn ignores_logins(&self) -> bool {
        self.access_changes() == 0 || self.context.shared().served.access().ignores_logins()
    }

    fn user_of_token(&mut self, token: &Secret) -> TokenUser {
        self.forget_outdated_users();
        if !self.known_users.of_last_token.as_ref().is_some_and(|last| is_same_token(&last.token, token)) {
            self.context.has_seen_secret = true;
            self.known_users.of_last_token = self.look_up(token);
        }
        let now_s = self.unix_ms() / 1000;
        let Some(known) = &mut self.known_users.of_last_token else { return TokenUser::Unknown };
        if let Some(claim) = known.claim.filter(|_| known.live_s != Some(now_s)) {
            let served = &self.context.shared().served;
            let (lifetime, level) = (served.token_rules().lifetime, served.level_at_most());
            match self.site.token_renewals.lock().on_use(claim, lifetime, now_s, level) {
                TokenState::Live => known.live_s = Some(now_s),
                TokenState::Idle => return TokenUser::Idle(Arc::clone(&known.identity)),
                TokenState::Expired => return TokenUser::Unknown,
            }
        }
        TokenUser::Live(Arc::clone(&known.identity))
    }

    fn certified_user(&mut self) -> Option<Arc<Identity>> {
        self.forget_outdated_users();
        self.known_users.of_certificate.get_or_insert_with(|| self.context.certified_user().map(Arc::new)).clone()
    }

    fn check_users_confirmed(&self, answer: ReplyResult) -> Result<(), Error> {
        raftkv_interthread::users::check_users_confirmed(self.context.shared(), answer)
    }

    fn may_lack_home(&self) -> bool {
        raftkv_interthread::users::starting::may_lack_home(self.context.shared())
            && self.context.unmatched_certificate().is_some()
    }

    fn check_prefixes_known(&self, answer: &ReplyResult) -> Result<(), Error> {
        raftkv_interthread::users::starting::check_prefixes_known(self.context.shared(), answer)
    }

    fn doubt_about_certificate(&self) -> Option<Error> {
        self.context.unmatched_certificate()?.doubt()
    }

    fn sign_login(&self, caller: Caller) -> Option<String> {
        let served = &self.context.shared().served;
        served.access().sign_login(caller, served.token_rules(), self.unix_ms(), served.level_at_most())
    }

    fn enforce(&self, caller: Caller, needs: &ReadNeeds) -> Result<(), Error> {
        self.context.shared().served.enforce(caller, needs)
    }

    fn may_bypass_consensus(&self, caller: Caller, needs: &ReadNeeds) -> bool {
        self.context.shared().served.may_bypass_consensus(caller, needs)
    }
}

#[cfg(feature = "mutants")]
impl KnownUsers {
    pub fn check_invariants(&self) {
        if let Some(KnownToken { claim: None, live_s, .. }) = &self.of_last_token {
            assert_eq!(*live_s, None, "a permanent token was renewed");
        }
    }
}
