//! The replica's checks of permissions before a request reaches the state. `raftkv_auth` tells where each request is judged.
//!
//! | file | content |
//! |---|---|
//! | `logins` | answers logins |
//! | `replay` | hides the keys while a node that has started has old rules |
//! | `lockout` | keeps root's last way to log in |
//! | `auditing` | finds the events for the audit log |
//!
//! While the cluster has never had a user, each request passes after one test of a number.

mod auditing;
mod lockout;
mod logins;
mod replay;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::{AccessChange, AccessMode, Caller, Needs, Power, Secret};
use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{
    Answer, CapacityLimit, CommandKind, Error, ErrorCode, Handling, Instruction, KeyRange, Outcome, Reply, Request,
    Routine, RunAdmission, Status,
};
use raftkv_auth::logins::Logins;
use raftkv_auth::{Access, Rates, secrets};
use raftkv_base::address::is_loopback;
use raftkv_base::{LogIndex, Moment, Term};
use raftkv_raft::{Input, Recovered};
use raftkv_shared::audit::{AuditEvent, AuditScope};
use raftkv_shared::events::{LoopId, Origin};
use raftkv_shared::reads::may_lack_users;

use self::replay::Replay;
use super::requests::in_progress::{ConfirmedBy, PendingReads, Waiter};
use super::requests::reply;
use super::{Effects, Replica};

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
    pub audit: AuditScope,
    /// See [`AuditSink::last_index`](raftkv_shared::audit::AuditSink::last_index).
    pub audited_last: LogIndex,
}

#[derive(Debug)]
pub struct AccessControl {
    settings: AccessSettings,
    /// Copies from the applied state, which need no lock.
    pub changes: u64,
    mode: AccessMode,
    pub redis_prefix: Bytes,
    logins: Logins<logins::LoginWaiter>,
    rates: Rates,
    /// The entry in which this leader has proposed a signing key.
    key_proposed: (Term, LogIndex),
    trial_line_at: Moment,
    /// `None`: the node has caught up once since its start.
    replay: Option<Replay>,
    last_at_start: LogIndex,
    /// Events of this turn that are not in the effects yet.
    events: Vec<AuditEvent>,
    /// The unanswered requests whose refusals the audit log leaves out: see [`is_probe`].
    open_probes: BTreeSet<Origin>,
    unapplied: Vec<lockout::UnappliedChange>,
}

impl AccessControl {
    pub fn new(recovered: &Recovered) -> AccessControl {
        AccessControl {
            settings: AccessSettings::default(),
            changes: 0,
            mode: AccessMode::Off,
            redis_prefix: Bytes::new(),
            logins: Logins::new(Secret::default(), None),
            rates: Rates::default(),
            key_proposed: Default::default(),
            trial_line_at: Moment::ZERO,
            replay: Some(Replay::of(recovered)),
            last_at_start: recovered.log.last_index,
            events: Vec::new(),
            open_probes: BTreeSet::new(),
            unapplied: Vec::new(),
        }
    }

    #[inline]
    pub fn is_in_use(&self) -> bool {
        self.changes > 0
    }

    #[inline]
    pub fn is_replaying(&self) -> bool {
        self.replay.is_some()
    }

    pub fn problem(&self) -> Option<String> {
        self.logins.has_rescue().then(|| {
            "it accepts a rescue password for root: set root's password, and restart it without --rescue-password-file".to_string()
        })
    }
}

/// Whether `raftkv status` sends this request for each user, and works without the right for it. It asks for the storage, and
/// confirms the leader with a read of the zero byte.
fn is_probe(origin: Origin, request: &Request) -> bool {
    let is_of_status = match request {
        Request::Storage => true,
        Request::Get { key, .. } => key[..] == [0],
        _ => false,
    };
    is_of_status && origin.connection.owner() < LoopId::FIRST_OF_SESSIONS
}

impl Replica {
    pub fn guarded(mut self, settings: AccessSettings) -> Replica {
        self.access.logins = Logins::new(settings.secret.clone(), settings.rescue_password.as_ref());
        self.access.settings = settings;
        if let Some(replay) = &mut self.access.replay {
            replay.is_founder =
                self.access.last_at_start == LogIndex::ZERO && self.raft.view().members.is_voter(self.id);
        }
        self
    }

    /// The caller holds the lock of the state. Returns the entry that a new snapshot should include.
    pub(super) fn on_access_changed(&mut self, access: &Access) -> Option<LogIndex> {
        let old_mode = std::mem::replace(&mut self.access.mode, access.mode());
        self.access.changes = access.changes();
        self.access.logins.retain(|caller| access.rights_of(caller).is_some());
        self.served.publish_access(access);
        // Each watch must pass the new rules.
        self.polls.end_all_waits();
        let old_prefix = std::mem::replace(&mut self.access.redis_prefix, access.redis_prefix().clone());
        if old_mode != access.mode() {
            log::info!("authentication is {}", access.mode().as_str());
        }
        // A node that has just started knows only its snapshot. It must still refuse strangers, and confine Redis's clients.
        let has_turned_on = old_mode != access.mode() && access.mode() == AccessMode::On;
        (has_turned_on || old_prefix != access.redis_prefix()).then_some(self.applied)
    }

    /// By the rules that this node has applied.
    pub(super) fn enforce(&self, waiter: Waiter, request: &impl Needs) -> Result<(), Error> {
        if self.access.is_in_use() {
            self.served.store().view().judge(waiter.caller()).enforce(request)
        } else {
            Ok(())
        }
    }

    pub(super) fn allows(&self, waiter: Waiter, request: &impl Needs) -> bool {
        self.enforce(waiter, request).is_ok()
    }

    /// Counts the rate, and judges what no later step judges. A stranger's request goes no further.
    pub(super) fn check_at_arrival(&mut self, now: Moment, origin: Origin, request: &Request) -> Result<(), Error> {
        let served = Arc::clone(&self.served);
        let store = served.store();
        let (judge, description) = (store.view().judge(origin.requester.caller), request.describe());
        if self.access.is_audited() && judge.rights().is_some() && is_probe(origin, request) {
            self.access.open_probes.insert(origin);
        }
        if description.handling == Handling::AboutNode || origin.requester.caller.is_anonymous() {
            judge.enforce(request)?;
        }
        // An image and the log have whole keys, so a home rules them out in each mode.
        if (request.is_for_backup() || matches!(request, Request::ImageChunk { .. }))
            && judge.rights().is_some_and(|rights| !rights.home.is_none())
        {
            judge.decide(request)?;
        }
        // A watch polls as often as its keys change.
        let is_counted = description.wait().is_none() && !matches!(request, Request::Login(_));
        if let Some(rights) = judge.rights().filter(|_| is_counted) {
            let requests = if let Request::Run(run) = request { run.len() as u32 } else { origin.requests };
            let admitted = if is_later_part(request) {
                self.access.rates.admit_later_part(now, rights)
            } else {
                self.access.rates.admit(now, rights, requests)
            };
            admitted.inspect_err(|_| self.served.refusals.count(CapacityLimit::UserRate))?;
        }
        if self.access.mode == AccessMode::Trial
            && !judge.is_enforcing()
            && let Err(refusal) = judge.decide(request)
            && !(judge.rights().is_some() && is_probe(origin, request))
        {
            let user = judge.rights().map(|rights| auditing::audited_name(origin.requester.caller, &rights.user));
            self.note_trial_refusal(now, origin, user.as_deref(), refusal);
        }
        Ok(())
    }

    /// Refuses by the rules that this node has applied, but calls no credential unknown that it may only lack.
    #[cold]
    pub(super) fn refuse_at_arrival(&mut self, now: Moment, waiter: Waiter, refusal: Error, effects: &mut Effects) {
        if refusal.code != ErrorCode::LoginRequired {
            return self.refuse(waiter, refusal, effects);
        }
        if !self.served.access().is_stranger(waiter.caller()) {
            return self.refuse(waiter, may_lack_users(), effects);
        }
        self.publish_users_state();
        let may_have_certificate = waiter.caller().is_anonymous() && self.access.settings.certifies_peers;
        if !may_have_certificate || now < self.served.until() || !self.can_confirm_login() {
            return self.refuse(waiter, refusal, effects);
        }
        // The refusal waits like a read. The client's loop then looks for the user of the certificate again.
        let id = self.waiting.add_reads(PendingReads {
            reads: Vec::new(),
            answers: vec![(waiter, Err(refusal))],
            confirmed_by: ConfirmedBy::Leader,
            deadline: now + self.request_timeout,
        });
        self.raft.step(now, Input::ReadHere { id }, &mut effects.raft);
    }

    fn note_trial_refusal(&mut self, now: Moment, origin: Origin, user: Option<&str>, refusal: Error) {
        let count = self.served.access_counters.count_trial_refusal();
        if now >= self.access.trial_line_at {
            self.access.trial_line_at = now + TRIAL_LINE_PAUSE;
            let address = origin.requester.address();
            log::warn!("trial: {address} would be refused: {} ({count} so far; one line a second)", refusal.message);
        }
        self.access.audit_refusal("would_refuse", origin, user, &refusal);
    }

    /// Keeps a write without its right out of the log. A new leader may lack the latest rules, and leaves the verdict to `apply`.
    pub(super) fn check_write(&mut self, waiter: Waiter, write: &Request) -> Result<(), Error> {
        if self.has_applied_own_entry() && !self.allows_a_part(waiter, write) {
            self.enforce(waiter, write)?;
        }
        let unnumbered = if let Request::Once { write, .. } = write { &**write } else { write };
        let Request::Routine(routine) = unnumbered else { return Ok(()) };
        let Instruction::ChangeAccess(change) = routine.root() else { return Ok(()) };
        if **change == AccessChange::SetMode(AccessMode::On) {
            self.raft.view().members.all().try_for_each(|member| self.check_peer_address(&member.address))?;
        }
        self.check_lockout(waiter, change)
    }

    /// Without a lease, another node may lead already, and may have granted the right. The refusal then waits like a read.
    pub(super) fn refuse_write(&mut self, now: Moment, waiter: Waiter, refusal: Answer, effects: &mut Effects) {
        if now < self.served.until() || self.served.access().is_stranger(waiter.caller()) {
            reply::answer(waiter, Reply { result: refusal, leader: self.leader() }, &mut effects.net);
        } else {
            self.admitted.answers.push((waiter, refusal));
        }
    }

    /// The writes of a run are separate requests of their client. `apply` refuses each write that lacks its right.
    fn allows_a_part(&self, waiter: Waiter, write: &Request) -> bool {
        let Request::Run(run) = write else { return false };
        let store = self.served.store();
        let judge = store.view().judge(waiter.caller());
        let stop_if_allowed =
            |command: &LoggedCommand<'_>| if judge.enforce(command).is_ok() { Err(()) } else { Ok(()) };
        run.admission == RunAdmission::EachWrite && run.try_each_command(stop_if_allowed).is_err()
    }

    /// Gives each write of a refused run the sentence about its own key.
    pub(super) fn refusal_of(&self, waiter: Waiter, write: &Request, refusal: Error) -> Answer {
        match write {
            Request::Run(run)
                if run.admission == RunAdmission::EachWrite && refusal.code == ErrorCode::PermissionDenied =>
            {
                let refuse = |command| Err(self.enforce(waiter, command).err().unwrap_or_else(|| refusal.clone()));
                Ok(Outcome::Run(run.commands().iter().map(refuse).collect()))
            }
            _ => Err(refusal),
        }
    }

    /// Without certificates, any process that reaches a node can pose as a peer, and name any caller.
    fn check_peer_address(&self, address: &str) -> Result<(), Error> {
        if self.access.settings.certifies_peers || is_loopback(address) {
            return Ok(());
        }
        let message = format!(
            "authentication needs certificates between the nodes, because the member at {address} is not on loopback; start all \
             nodes with --certs, and without --tls-mode optional; see raftkv manual tls"
        );
        Err(Error::new(ErrorCode::BadArguments, message))
    }

    /// No entry judges these requests later, so the leader must have the latest rules.
    pub(super) fn check_members_request(&mut self, waiter: Waiter, request: &Request) -> Result<(), Error> {
        if self.access.is_in_use() && request.is_write() && !self.has_applied_own_entry() {
            return Err(Error::new(
                ErrorCode::Busy,
                "the new leader has not applied its log yet; try again in a moment",
            ));
        }
        self.enforce(waiter, request)?;
        if let Request::ChangeMembers { change, .. } = request
            && self.access.mode == AccessMode::On
        {
            change.address().map_or(Ok(()), |address| self.check_peer_address(address))?;
        }
        self.audit_members_request(waiter, request);
        Ok(())
    }

    /// Each user needs the members and the leader. The rest is for those who may monitor.
    pub(super) fn status_for(&self, now: Moment, caller: Caller) -> Status {
        let status = self.status(now);
        if !self.access.is_in_use() {
            return status;
        }
        let store = self.served.store();
        let Some(rights) = store.view().access().rights_of(caller) else { return status };
        let keys = if rights.home.is_none() { 0 } else { store.view().count(&KeyRange::prefix(&rights.home.0)) as u64 };
        let may_monitor = rights.has(Power::Monitor) || self.access.mode != AccessMode::On;
        match (may_monitor, rights.home.is_none()) {
            (true, true) => status,
            (true, false) => Status { keys, ..status },
            (false, _) => Status { keys, digest: 0, problems: Vec::new(), scrub: Default::default(), ..status },
        }
    }

    pub(super) fn tend_access(&mut self, now: Moment, effects: &mut Effects) {
        self.publish_users_state();
        if !self.access.is_in_use() {
            return;
        }
        self.forget_applied_changes();
        self.access.logins.tick(now);
        self.access.rates.forget_paid(now);
        let is_proposed = self.access.key_proposed > (self.raft.term_and_leader().0, self.applied);
        if is_proposed || !self.has_applied_own_entry() || !self.served.access().lacks_signing_key() {
            return;
        }
        let key = Secret::new(secrets::keyed_hash(&self.access.settings.secret, &[b"signing key"]));
        let routine = Routine::new(AccessChange::SetSigningKey(key).into());
        if let Ok(proposed) = self.propose_own(now, CommandKind::Routine(Arc::new(routine)), effects) {
            self.access.key_proposed = (proposed.term, proposed.index);
        }
    }
}

fn is_later_part(request: &Request) -> bool {
    let Request::Routine(routine) = request else { return false };
    matches!(routine.root(), Instruction::DeleteList(part) if part.number > 0)
}
