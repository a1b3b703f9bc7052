//! The replica's checks of permissions before a request reaches the state. `raftkv_auth` tells where each request is judged.
//!
//! | file | content |
//! |---|---|
//! | `logins` | answers logins |
//! | `lockout` | keeps root's last way to log in |
//! | `rate_limits` | chooses the budget that pays for a user's request |
//! | `auditing` | finds the events for the audit log |
//!
//! While the cluster has never had a user, each request passes after one test of a number.

pub(crate) mod auditing;
mod lockout;
mod logins;
mod rate_limits;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{AccessChange, AccessMode, Caller, Needs, Privilege, Secret};
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::redis::ScriptForm;
use raftkv_api::{
    CapacityLimit, CommandKind, Error, ErrorCode, GroupAdmission, Handling, Instruction, KeyRange, MemberChange,
    Outcome, ReplyResult, Request, Routine, Status,
};
use raftkv_auth::{Access, Authorizer, Rates, secrets};
use raftkv_base::address::is_loopback;
use raftkv_base::{LogIndex, Moment, Term};
use raftkv_health::Problem;
use raftkv_interthread::audit::AuditScope;
use raftkv_interthread::events::{LoopId, Origin, RedisMark};
use raftkv_interthread::users::may_lack_users;
use raftkv_interthread::users::unverified_peers::{TRUST_VARIABLE, UnverifiedPeers};

use crate::access::auditing::{Auditor, audited_name};
use crate::access::lockout::LockoutCheck;
use crate::access::logins::Authenticator;
use crate::cluster::ClusterState;
use crate::cluster::availability::can_confirm_login;
use crate::context::TurnContext;
use crate::control_flow::route::{MembersRoute, Route};
use crate::effects::{Effects, Recipient};
use crate::state_machine::StateMachine;
use crate::tick_plan::TickPlan;
use crate::writes::proposer::Proposer;

/// The log gets one line about the refusals of a trial in this time.
const TRIAL_LINE_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Default)]
pub struct AccessSettings {
    /// Random, and different at each start.
    pub secret: Secret,
    /// See `MoreSettings::rescue_password`.
    pub rescue_password: Option<Secret>,
    /// This node takes no peer without a certificate.
    pub certifies_peers: bool,
    /// It counts only without `certifies_peers`.
    pub unverified_peers: UnverifiedPeers,
    /// Certificates name the users of clients, even if peers need none.
    pub certifies_users: bool,
    pub audit: AuditScope,
    /// See [`AuditSink::last_index`](raftkv_interthread::audit::AuditSink::last_index).
    pub audited_last: LogIndex,
}

impl AccessSettings {
    fn may_have_certificate_logins(&self) -> bool {
        self.certifies_peers || self.certifies_users
    }
}

#[derive(Debug)]
pub struct AccessControl {
    /// See [`AccessSettings::secret`].
    secret: Secret,
    /// `None`: each peer needs a certificate.
    unverified_peers: Option<UnverifiedPeers>,
    may_have_certificate_logins: bool,
    /// Copies from the applied state, which need no lock.
    /// All three equal the values in a settled store, unless the node has given up its data for another node's snapshot.
    changes: u64,
    mode: AccessMode,
    redis_prefix: Bytes,
    /// The mark of `redis_prefix`.
    redis_mark: RedisMark,
    authenticator: Authenticator,
    lockout: LockoutCheck,
    rates: Rates,
    /// The entry in which this leader has proposed a signing key.
    key_proposed: (Term, LogIndex),
    trial_line_at: Moment,
}

impl AccessControl {
    pub fn new(request_timeout: Duration) -> AccessControl {
        AccessControl {
            secret: Secret::default(),
            unverified_peers: Some(UnverifiedPeers::default()),
            may_have_certificate_logins: false,
            changes: 0,
            mode: AccessMode::Off,
            redis_prefix: Bytes::new(),
            redis_mark: RedisMark::EMPTY_PREFIX,
            authenticator: Authenticator::new(request_timeout),
            lockout: LockoutCheck::default(),
            rates: Rates::default(),
            key_proposed: Default::default(),
            trial_line_at: Moment::ZERO,
        }
    }

    pub fn configure(&mut self, settings: &AccessSettings) {
        self.secret = settings.secret.clone();
        self.unverified_peers = (!settings.certifies_peers).then_some(settings.unverified_peers);
        self.may_have_certificate_logins = settings.may_have_certificate_logins();
        self.authenticator.configure(settings);
        self.lockout = LockoutCheck::new(settings);
    }

    pub fn may_have_certificate_logins(&self) -> bool {
        self.may_have_certificate_logins
    }

    pub fn authenticator(&mut self) -> &mut Authenticator {
        &mut self.authenticator
    }

    /// A login may wait for its turn, or for the check of its password.
    #[inline]
    pub fn plan_ticks(&self, plan: &mut TickPlan) {
        if !self.authenticator.is_idle() {
            plan.keep_ticking();
        }
    }

    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.changes > 0
    }

    pub fn add_problems(&self, problems: &mut Vec<Problem>) {
        if self.authenticator.has_rescue() {
            problems.push(Problem::RescuePassword);
        }
        if self.mode == AccessMode::On && self.unverified_peers == Some(UnverifiedPeers::Trusted) {
            problems.push(Problem::PeersUnverified { variable: TRUST_VARIABLE });
        }
    }

    /// Whether the copies of the rules are older than `access`.
    pub fn is_behind(&self, access: &Access) -> bool {
        self.changes != access.changes()
    }

    pub fn redis_prefix(&self) -> &Bytes {
        &self.redis_prefix
    }

    /// Refuses a request of Redis whose keys have another prefix than this node has applied.
    #[inline]
    pub fn check_redis_prefix(&self, recipient: Recipient) -> Result<(), Error> {
        if recipient.redis_mark().is_outdated_by(self.redis_mark) {
            let message = "the prefix of Redis's clients has just changed; nothing was done; try again";
            return Err(Error::new(ErrorCode::Busy, message));
        }
        Ok(())
    }

    /// The caller holds the lock of the state. Returns the entry that a new snapshot should include.
    pub fn on_rules_changed(&mut self, state: &StateMachine, access: &Access) -> Option<LogIndex> {
        let old_mode = std::mem::replace(&mut self.mode, access.mode());
        self.changes = access.changes();
        self.authenticator.on_rules_changed(access);
        state.shared().served.publish_access(access);
        let old_prefix = std::mem::replace(&mut self.redis_prefix, access.redis_prefix().clone());
        self.redis_mark = RedisMark::from_prefix(&self.redis_prefix);
        if old_mode != access.mode() {
            log::info!("authentication is {}", access.mode().as_str());
        }
        // A node that has just started knows only its snapshot. It must still refuse anonymous clients, and confine Redis's clients.
        let has_turned_on = old_mode != access.mode() && access.mode() == AccessMode::On;
        (has_turned_on || old_prefix != access.redis_prefix()).then_some(state.applied())
    }

    /// Checks the rights for `request` by the rules that this node has applied.
    pub fn enforce(&self, state: &StateMachine, recipient: Recipient, request: &impl Needs) -> Result<(), Error> {
        if self.is_in_use() { state.store().view().authorizer(recipient.caller()).enforce(request) } else { Ok(()) }
    }

    /// Leaves only the first script of a pipeline if its user has a rate limit. The leader may run just some of the scripts, so the limit
    /// could not count them in advance. The connection sends the others again.
    pub fn shorten_limited_pipeline(&self, state: &StateMachine, caller: Caller, request: &mut Request) {
        if let Request::Script(call) = request
            && call.form == ScriptForm::Pipeline
            && state.store().view().authorizer(caller).rights().is_some_and(|rights| rights.requests_per_second > 0)
        {
            Arc::make_mut(call).commands.truncate(1);
        }
    }

    /// Applies the rate limit, and checks the rights that no later step checks. Anonymous requests are checked at once.
    pub fn check_at_arrival(
        &mut self,
        turn: &TurnContext,
        auditor: &mut Auditor,
        origin: Origin,
        request: &Request,
    ) -> Result<(), Error> {
        let store = turn.state.store();
        let (authorizer, description) = (store.view().authorizer(origin.requester.caller), request.describe());
        if auditor.is_on() && authorizer.rights().is_some() && is_status_query(origin, request) {
            auditor.ignore_refusal_of(origin);
        }
        if description.handling == Handling::AboutNode || origin.requester.caller.is_anonymous() {
            authorizer.enforce(request)?;
        }
        // An image and the log have whole keys, so a user with a home prefix never gets them, in any mode.
        if Route::from_request(request).exports_data()
            && authorizer.rights().is_some_and(|rights| !rights.home.is_none())
        {
            authorizer.decide(request)?;
        }
        // A watch polls as often as its keys change.
        let is_counted = description.wait().is_none() && !matches!(Route::from_request(request), Route::Login(_));
        if let Some(rights) = authorizer.rights().filter(|_| is_counted) {
            let admitted = rate_limits::admit(&mut self.rates, store.view(), rights, turn.now, origin, request);
            admitted.inspect_err(|_| turn.state.shared().refusals.count(CapacityLimit::UserRate))?;
        }
        if self.mode == AccessMode::Trial
            && !authorizer.is_enforcing()
            && let Err(refusal) = authorizer.decide(request)
            && !(authorizer.rights().is_some() && is_status_query(origin, request))
        {
            let user = authorizer.rights().map(|rights| audited_name(origin.requester.caller, &rights.user));
            self.note_trial_refusal(turn, &authorizer, origin, request);
            auditor.on_refusal("would_refuse", origin, user.as_deref(), &refusal);
        }
        Ok(())
    }

    /// The refusal for a request that has failed a check at its arrival. A lagging node calls no credential unknown.
    #[cold]
    pub fn refusal_at_arrival(&self, turn: &TurnContext, caller: Caller, refusal: Error) -> ArrivalRefusal {
        if refusal.code != ErrorCode::LoginRequired {
            return ArrivalRefusal::Final(refusal);
        }
        if !turn.state.shared().served.access().is_unauthenticated(caller) {
            return ArrivalRefusal::Final(may_lack_users());
        }
        turn.state.publish_users_state(&turn.cluster);
        let may_have_certificate = caller.is_anonymous() && self.may_have_certificate_logins;
        if !may_have_certificate || turn.now < turn.state.shared().served.until() || !can_confirm_login(&turn.cluster) {
            return ArrivalRefusal::Final(refusal);
        }
        ArrivalRefusal::Unconfirmed(refusal)
    }

    fn note_trial_refusal(
        &mut self,
        turn: &TurnContext,
        authorizer: &Authorizer<'_>,
        origin: Origin,
        request: &Request,
    ) {
        let count = turn.state.shared().access_counters.count_trial_refusal();
        if turn.now >= self.trial_line_at
            && let Some(why) = authorizer.denial_without_keys(request)
        {
            self.trial_line_at = turn.now + TRIAL_LINE_PAUSE;
            let address = origin.requester.address();
            log::warn!(
                "trial: {address} would be refused: {why} ({count} so far; one line a second; \
                --audit-log records all, with their keys)"
            );
        }
    }

    /// Keeps a write without its right out of the log. A new leader may lack the latest rules, and leaves the verdict to `apply`.
    pub fn check_write(
        &mut self,
        turn: &TurnContext,
        proposer: &Proposer,
        recipient: Recipient,
        write: &Request,
    ) -> Result<(), Error> {
        if turn.state.has_applied_own_entry(&turn.cluster) && !self.allows_a_part(&turn.state, recipient, write) {
            self.enforce(&turn.state, recipient, write)?;
        }
        let Request::Routine(routine) = write.unnumbered() else { return Ok(()) };
        let Instruction::ChangeAccess(change) = routine.root() else { return Ok(()) };
        if **change == AccessChange::SetMode(AccessMode::On) && !self.is_exempt(&turn.cluster) {
            turn.cluster.raft().view().members.all().try_for_each(|member| self.check_peer_address(&member.address))?;
        }
        self.lockout.check(turn, proposer, recipient, change)
    }

    /// The writes of a write group are separate requests of their client. `apply` refuses each write that lacks its right.
    fn allows_a_part(&self, state: &StateMachine, recipient: Recipient, write: &Request) -> bool {
        let Request::WriteGroup(group) = write else { return false };
        let store = state.store();
        let authorizer = store.view().authorizer(recipient.caller());
        let stop_if_allowed =
            |command: &LoggedCommand<'_>| if authorizer.enforce(command).is_ok() { Err(()) } else { Ok(()) };
        group.admission == GroupAdmission::EachWrite && group.try_each_command(stop_if_allowed).is_err()
    }

    /// Gives each write of a refused run the sentence about its own key.
    pub fn refusal_of(
        &self,
        state: &StateMachine,
        recipient: Recipient,
        write: &Request,
        refusal: Error,
    ) -> ReplyResult {
        match write {
            Request::WriteGroup(group)
                if group.admission == GroupAdmission::EachWrite && refusal.code == ErrorCode::PermissionDenied =>
            {
                let refuse =
                    |command| Err(self.enforce(state, recipient, command).err().unwrap_or_else(|| refusal.clone()));
                Ok(Outcome::WriteGroup(group.commands().iter().map(refuse).collect()))
            }
            _ => Err(refusal),
        }
    }

    /// Without certificates, any process that reaches a node can pose as a peer, and name any caller.
    fn check_peer_address(&self, address: &str) -> Result<(), Error> {
        let Some(rule) = self.unverified_peers else { return Ok(()) };
        if rule == UnverifiedPeers::Trusted || is_loopback(address) {
            return Ok(());
        }
        let message = format!(
            "authentication needs certificates between the nodes, because the member at {address} is not on loopback; {}",
            rule.advice()
        );
        Err(Error::new(ErrorCode::BadArguments, message))
    }

    fn is_exempt(&self, cluster: &ClusterState) -> bool {
        self.unverified_peers.is_some_and(|rule| rule.exempts(&cluster.raft().view().members, cluster.id()))
    }

    /// A single member may move to any address. A second member ends that exemption, so both addresses must pass.
    fn check_member_change(&self, cluster: &ClusterState, change: &MemberChange) -> Result<(), Error> {
        let Some(address) = change.address() else { return Ok(()) };
        if self.is_exempt(cluster) {
            if matches!(change, MemberChange::Move { .. } | MemberChange::SetPeerUrls { .. }) {
                return Ok(());
            }
            cluster.raft().view().members.all().try_for_each(|member| self.check_peer_address(&member.address))?;
        }
        self.check_peer_address(address)
    }

    /// No entry judges these requests later, so the leader must have the latest rules.
    pub fn check_members_request(
        &self,
        turn: &TurnContext,
        recipient: Recipient,
        request: &Request,
        route: MembersRoute<'_>,
    ) -> Result<(), Error> {
        // The first user may be among the entries of earlier terms, above all after a restart.
        let has_earlier_entries = turn.cluster.raft().term_at(turn.state.applied().next()) != Some(turn.cluster.term());
        let may_have_users = self.is_in_use() || has_earlier_entries;
        if may_have_users && request.is_write() && !turn.state.has_applied_own_entry(&turn.cluster) {
            return Err(Error::new(
                ErrorCode::Busy,
                "the new leader has not applied its log yet; try again in a moment",
            ));
        }
        self.enforce(&turn.state, recipient, request)?;
        if let MembersRoute::Change { change, .. } = route
            && self.mode == AccessMode::On
        {
            self.check_member_change(&turn.cluster, change)?;
        }
        Ok(())
    }

    /// Each user needs the members and the leader. The rest needs the right to monitor.
    pub fn redact_status(&self, state: &StateMachine, caller: Caller, status: Status) -> Status {
        if !self.is_in_use() {
            return status;
        }
        let store = state.store();
        let Some(rights) = store.view().access().rights_of(caller) else { return status };
        let keys = if rights.home.is_none() { 0 } else { store.view().count(&KeyRange::prefix(&rights.home.0)) as u64 };
        let may_monitor = rights.has(Privilege::Monitor) || self.mode != AccessMode::On;
        match (may_monitor, rights.home.is_none()) {
            (true, true) => status,
            (true, false) => Status { keys, ..status },
            (false, _) => Status { keys, digest: 0, problems: Vec::new(), scrub: Default::default(), ..status },
        }
    }

    pub fn tick(&mut self, turn: &mut TurnContext, proposer: &Proposer, effects: &mut Effects) {
        turn.state.publish_users_state(&turn.cluster);
        if !self.is_in_use() {
            return;
        }
        self.lockout.forget_applied_changes(turn, proposer);
        self.authenticator.tick(turn.now);
        self.rates.forget_paid(turn.now);
        let is_proposed = self.key_proposed > (turn.cluster.term(), turn.state.applied());
        if is_proposed
            || !turn.state.has_applied_own_entry(&turn.cluster)
            || !turn.state.shared().served.access().lacks_signing_key()
        {
            return;
        }
        let key = Secret::new(secrets::keyed_hash(&self.secret, &[b"signing key"]));
        let routine = Routine::new(AccessChange::SetSigningKey(key).into());
        if let Ok(proposed) = turn.propose_with_timestamp(CommandKind::Routine(Arc::new(routine)), effects) {
            self.key_proposed = (proposed.term, proposed.index);
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &TurnContext) {
        self.authenticator.check_invariants(self.mode);
        self.lockout.check_invariants();
        turn.check_own_entry("the signing key", self.key_proposed);
        let prefix = &self.redis_prefix;
        assert_eq!(self.redis_mark, RedisMark::from_prefix(prefix), "the mark is not that of the prefix {prefix:?}");
        if !turn.state.is_settled() || turn.cluster.raft().lacks_state() {
            return;
        }
        let store = turn.state.store();
        let access = store.view().access();
        let stored = (access.changes(), access.mode(), &access.redis_prefix()[..]);
        assert_eq!(
            (self.changes, self.mode, &self.redis_prefix[..]),
            stored,
            "the copied rules differ from the store's"
        );
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn request_count(&self) -> usize {
        self.authenticator.request_count()
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_idle(&self, turn: &TurnContext) {
        // A cluster without users forgets a refused change only at the next change. A node without a leader may have a stale log.
        if self.is_in_use() && turn.cluster.has_leader() && !turn.cluster.awaits_data() {
            self.lockout.check_idle();
        }
    }
}

#[derive(Debug)]
pub enum ArrivalRefusal {
    Final(Error),
    /// The refusal waits like a read. The client's loop then looks for the user of the certificate again.
    Unconfirmed(Error),
}

/// Whether `raftkv status` sends this request for each user, and works without the right for it. It asks for the storage, and
/// confirms the leader with a read of the zero byte.
fn is_status_query(origin: Origin, request: &Request) -> bool {
    let is_of_status = match request {
        Request::Storage => true,
        Request::Get { key, .. } => key[..] == [0],
        _ => false,
    };
    is_of_status && origin.address.loop_id() < LoopId::FIRST_OF_HTTP
}
