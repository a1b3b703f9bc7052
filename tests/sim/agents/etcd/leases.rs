//! Judges the answers of etcd's service Lease. Leases have no revisions, so an answer must fit the model after some entry
//! between the request and the answer.

use raftkv_etcd::messages::etcdserverpb::{
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse, LeaseTimeToLiveResponse,
};

use super::calls::decode;
use super::ledger::GrantedLease;
use super::prelude::*;
use super::semantics::pairs_at;
use super::users::lease_id;
use crate::checkers::early::check_time_left;
use crate::checkers::reads::left_ms_max;

const PROPERTY: &str = "etcd: an answer about a lease fits the model";

impl EtcdCall {
    /// Whether the lease has had this TTL since the call began. `None` stands for no lease.
    fn had_ttl(&self, checks: &Checks, id: i64, is_wanted: impl Fn(Option<i64>) -> bool) -> bool {
        // A read may miss a committed entry whose client has no answer yet.
        let is_read = matches!(self.request, EtcdRequest::TimeToLive(_));
        let since = if is_read { self.outset.acknowledged } else { self.outset.committed };
        let mut leases = checks.model.states_since(since).iter().map(|state| state.lifetimes.live(lease_id(id)).ok());
        leases.any(|lease| is_wanted(lease.map(|lease| lease.ttl.as_secs().cast_signed())))
    }

    pub fn was_lease_absent(&self, checks: &Checks, id: i64) -> bool {
        self.had_ttl(checks, id, |ttl| ttl.is_none())
    }

    pub fn check_lease_was_live(&self, checks: &Checks, id: i64) -> Verdict {
        ensure(PROPERTY, self.had_ttl(checks, id, |ttl| ttl.is_some()), || {
            format!("{self:?} has used the ended lease {id}")
        })
    }

    /// The call has begun or ended the lease. Later reads must see the first entry that has done so.
    fn acknowledge(&self, checks: &mut Checks, id: i64) -> Verdict {
        let states = checks.model.states_since(self.outset.committed).iter();
        let mut is_live = states.map(|state| state.lifetimes.live(lease_id(id)).is_ok());
        let was_live = is_live.next();
        let position = is_live.position(|is_live| Some(is_live) != was_live);
        // One entry may end a lease, and grant its id again.
        if position.is_none() && checks.early.reused_ids.contains(&id) {
            return excuse(PROPERTY);
        }
        let entry = position.map(|position| LogIndex(self.outset.committed.0 + 1 + position as u64));
        checks.etcd.acknowledged = checks.etcd.acknowledged.max(entry.unwrap_or_default());
        ensure(PROPERTY, entry.is_some(), || format!("{self:?} has not changed the lease {id}"))
    }

    fn promise(&self, checks: &mut Checks, id: i64, ttl_s: i64) -> Verdict {
        if ttl_s <= 0 {
            return Ok(());
        }
        let until = self.outset.by_fastest_clock + ttl_s.cast_unsigned() * SECOND;
        checks.early.on_promise(&Mortal::Lease(lease_id(id)), until)
    }

    pub fn on_granted(&self, checks: &mut Checks, request: &LeaseGrantRequest) -> Verdict {
        let LeaseGrantResponse { header, id, ttl, .. } = self.response();
        self.outset.current_revision_in(checks, header)?;
        let is_as_asked = id != 0 && [0, id].contains(&request.id) && ttl >= request.ttl.max(1);
        let is_stored = checks.early.reused_ids.contains(&id) || self.had_ttl(checks, id, |stored| stored == Some(ttl));
        ensure(PROPERTY, is_as_asked && is_stored, || format!("{request:?} got the lease {id} for {ttl} s"))?;
        checks.etcd.leases.push(GrantedLease { id, ttl_s: ttl, owner: self.user.caller });
        self.acknowledge(checks, id)?;
        self.promise(checks, id, ttl)
    }

    pub fn on_revoked(&self, checks: &mut Checks, id: i64) -> Result<i64, Violation> {
        let revision = self.outset.current_revision_in(checks, self.response::<LeaseRevokeResponse>().header)?;
        self.acknowledge(checks, id)?;
        let has_keys = pairs_at(&checks.model, revision).values().any(|pair| pair.lease == id);
        ensure(PROPERTY, !has_keys, || {
            format!("the keys of the lease {id} outlive the revocation at revision {revision}")
        })?;
        Ok(revision)
    }

    /// Keep-alives may overtake each other. An ended lease has the TTL 0.
    pub fn on_kept(&self, checks: &mut Checks, ids: &[i64]) -> Verdict {
        let mut unanswered = ids.to_vec();
        for message in &self.messages {
            let LeaseKeepAliveResponse { header, id, ttl } = decode(message);
            self.outset.revision_in(checks, header)?;
            let asked = unanswered.iter().position(|asked| *asked == id).map(|position| unanswered.remove(position));
            // One entry may end a lease, refuse its keep-alive, and grant its id again.
            let may_be_between = ttl == 0 && checks.early.reused_ids.contains(&id);
            let fits = may_be_between || self.had_ttl(checks, id, |stored| stored.unwrap_or(0) == ttl);
            ensure(PROPERTY, asked.is_some() && fits, || format!("the keep-alives for {ids:?} got {ttl} s for {id}"))?;
            self.promise(checks, id, ttl)?;
        }
        ensure(PROPERTY, unanswered.is_empty(), || format!("the keep-alives for {unanswered:?} got no answer"))
    }

    /// An ended lease has the TTL -1. `now` comes from the fastest clock.
    pub fn on_time_to_live(&self, checks: &mut Checks, now: Time, request: &LeaseTimeToLiveRequest) -> Verdict {
        let mut response: LeaseTimeToLiveResponse = self.response();
        let revision = self.outset.current_revision_in(checks, response.header)?;
        let granted = (response.ttl != -1).then_some(response.granted_ttl);
        let mut pairs = pairs_at(&checks.model, revision);
        pairs.retain(|_, pair| pair.lease == request.id && request.keys && granted.is_some());
        response.keys.sort();
        let fits = response.id == request.id
            && (-1..=self.left_s_max(checks, request.id)).contains(&response.ttl)
            && self.had_ttl(checks, request.id, |stored| stored == granted)
            && pairs.keys().filter_map(|key| key.strip_prefix(&self.user.home[..])).eq(&response.keys);
        ensure(PROPERTY, fits, || format!("{request:?} got {response:?}; the model has the keys {:?}", pairs.keys()))?;
        if granted.is_none() || checks.early.reused_ids.contains(&request.id) {
            return Ok(());
        }
        // The node rounds down.
        let left_max = Duration::from_secs(response.ttl.unsigned_abs() + 1);
        check_time_left(now, left_max, self.promised_until(lease_id(request.id)))
    }

    fn left_s_max(&self, checks: &Checks, id: i64) -> i64 {
        let states = checks.model.states_since(self.outset.acknowledged).iter();
        let left_ms = states.filter_map(|state| Some(left_ms_max(state, state.lifetimes.lease(lease_id(id))?)));
        (left_ms.max().unwrap_or(0) / 1000).cast_signed()
    }

    fn promised_until(&self, id: LeaseId) -> Time {
        self.promises.get(&id).copied().unwrap_or(0)
    }

    /// A limited user sees only its own leases. The node's clock is ahead of the log, so a lease may be missing after its promised time.
    pub fn on_leases(&self, checks: &mut Checks, now: Time) -> Verdict {
        let LeaseLeasesResponse { header, leases } = self.response();
        self.outset.current_revision_in(checks, header)?;
        let mut listed = Vec::from_iter(leases.iter().map(|lease| lease_id(lease.id)));
        listed.sort();
        let is_expected = |id: &LeaseId| {
            listed.contains(id)
                || (self.promised_until(*id) > now && !checks.early.reused_ids.contains(&id.0.cast_signed()))
        };
        let mut states = checks.model.states_since(self.outset.acknowledged).iter();
        let fits = states.any(|state| state.leases_of(self.user.caller).filter(is_expected).eq(listed.iter().copied()));
        ensure(PROPERTY, fits, || format!("{self:?} lists {listed:?}"))
    }
}
