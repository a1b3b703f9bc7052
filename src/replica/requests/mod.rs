//! Step 3: where each request goes. This node takes it, forwards it, holds it or refuses it.
//!
//! | file | content |
//! |---|---|
//! | `admit` | decides whether the node proposes, reads, forwards or refuses a request |
//! | `in_progress` | keeps the requests that wait for their answers |
//! | `leaderless` | holds requests across a change of the leader |
//! | `about_node` | requests for images of the state, and about this node |
//! | `reply`, `status` | build the answers; the answer to a status request |

pub(crate) mod about_node;
pub(crate) mod admit;
pub(crate) mod in_progress;
pub(crate) mod leaderless;
pub(crate) mod log_polls;
mod of_members;
pub(crate) mod reply;
pub(crate) mod status;

use std::sync::Arc;

use admit::Decision;
use in_progress::{PendingForward, Waiter};
use raftkv_api::access::Caller;
use raftkv_api::{Error, ErrorCode, Handling, IfNotLeading, Outcome, Reply, Request, SlowCommand};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::{Moment, Role, Step, Term};
use raftkv_shared::events::{Origin, ToNet, is_confirmation};

use super::writes::request_writes::Writes;
use super::{Effects, Replica};

impl Replica {
    pub(super) fn on_request(
        &mut self,
        now: Moment,
        origin: Origin,
        request: Request,
        if_not_leading: IfNotLeading,
        effects: &mut Effects,
    ) {
        let waiter = Waiter::Client(origin, if_not_leading);
        if self.access.is_in_use()
            && let Err(refusal) = self.check_at_arrival(now, origin, &request)
        {
            return self.refuse_at_arrival(now, waiter, refusal, effects);
        }
        if let Request::Status | Request::Scrub | Request::Latency | Request::Trace(_) = request {
            effects.scrub |= request == Request::Scrub;
            return self.answer_itself(now, waiter, &request, effects);
        }
        if self.is_draining() {
            return reply::answer(waiter, reply::shutting_down(self.id, self.leader()), &mut effects.net);
        }
        if let Request::Snapshot { at_least } = request {
            return self.on_snapshot_request(now, waiter, at_least, effects);
        }
        if let Some(request) = self.for_background(now, &request, waiter.caller()) {
            return self.ask_background(now, waiter, request, effects);
        }
        if request.is_for_backup() {
            if let Some(why) = self.why_no_image() {
                let reply = Reply::refused(ErrorCode::NoSnapshot, why, self.leader());
                return reply::answer(waiter, reply, &mut effects.net);
            }
            if !holds(Guard::ImageWaitsLikeRead) {
                return self.serve_backup(now, waiter, request, effects);
            }
        }
        match request {
            Request::Script(_) if !self.scripts.are_on => self.refuse_script(waiter, effects),
            Request::OfMember { node, question } => self.ask_member(now, waiter, node, question, effects),
            Request::HashPassword(password) => self.hash_password(now, waiter, password),
            Request::WatchSet(call) if call.is_poll() => self.on_set_poll(now, origin, &call, effects),
            Request::WatchSet(call) => {
                if call.number == 0 {
                    self.polls.sets.begin(&origin, &self.served.watched_sets);
                }
                let waiter = Waiter::Client(origin, IfNotLeading::Read);
                self.admit(now, waiter, Request::WatchSet(call), now + self.request_timeout, effects);
            }
            // A right that this node has not applied yet counts after a confirmation.
            Request::Changes(poll)
                if (poll.waits() && self.allows(waiter, &*poll)) || !holds(Guard::WatchNowConfirmed) =>
            {
                self.on_waiting_poll(now, origin, poll, effects);
            }
            request => self.admit(now, waiter, request, now + self.request_timeout, effects),
        }
    }

    /// Takes a request for the data of the cluster, forwards it, holds it, or refuses it.
    /// The client gets an answer by `deadline`.
    pub(super) fn admit(
        &mut self,
        now: Moment,
        waiter: Waiter,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        self.follow_new_leader(now, effects);
        match self.held.is_overtaking(waiter, &request) {
            true => self.hold(now, waiter, request, deadline, effects),
            false => self.dispatch(now, waiter, request, deadline, effects),
        }
    }

    /// What this node does with the request if it does not lead. `wish` is the client's.
    #[inline]
    fn rule_for_follower(&self, origin: &Origin, request: &Request, wish: IfNotLeading) -> Result<IfNotLeading, Error> {
        if request.is_for_backup() || matches!(request, Request::Login(_)) {
            return Ok(IfNotLeading::Read);
        }
        if wish != IfNotLeading::Read {
            return Ok(wish);
        }
        // Reads must not see a state that is known to be wrong, nor wait for one that comes from another node. While the
        // leader has earlier reads, this node's answers could be older than theirs.
        let may_read = !request.is_write()
            && self.raft.diverged().is_none()
            && !self.awaits_data()
            && !self.waiting.has_forwarded_reads_here();
        if may_read {
            return Ok(if request.describe().is_about_members() { IfNotLeading::Forward } else { IfNotLeading::Read });
        }
        // No other node can answer the next two.
        if is_confirmation(origin) {
            return Err(Error::new(ErrorCode::NotLeader, "this node's state serves no reads"));
        }
        if matches!(request, Request::WatchSet(_)) {
            let message = format!("the state of node {} serves no watches now; ask another node", self.id);
            return Err(Error::new(ErrorCode::NoLeader, message));
        }
        Ok(IfNotLeading::Forward)
    }

    /// Like `admit`, for a request that comes before all held ones of its connection.
    pub(super) fn dispatch(
        &mut self,
        now: Moment,
        waiter: Waiter,
        request: Request,
        deadline: Moment,
        effects: &mut Effects,
    ) {
        let Waiter::Client(origin, if_not_leading) = waiter else { unreachable!("it is a request of an own client") };
        if let Request::Transfer { to } = request
            && self.raft.is_handing_over()
        {
            return self.join_transfer(now, waiter, to, effects);
        }
        if let Request::Login(credentials) = &request
            && !self.can_confirm_login()
        {
            return self.log_in_unconfirmed(now, waiter, credentials, effects);
        }
        let view = self.raft.view();
        if view.role == Role::Leader && self.lacks_snapshot() {
            return reply::answer(waiter, self.no_leader(now), &mut effects.net);
        }
        if let Some(why) = self.why_no_member() {
            return reply::answer(waiter, Reply::refused(ErrorCode::NoLeader, why, None), &mut effects.net);
        }
        if if_not_leading == IfNotLeading::Read && self.awaits_data() {
            self.forward_reads_here(now, effects);
        }
        let if_not_leading = match self.rule_for_follower(&origin, &request, if_not_leading) {
            Ok(rule) => rule,
            Err(error) => return self.refuse(waiter, error, effects),
        };
        match admit::judge(view.role, self.leader_in(&view), if_not_leading) {
            Decision::Take if request.describe().is_about_members() => {
                self.on_members_request(now, waiter, &request, effects)
            }
            Decision::Take => self.take(now, view.term, waiter, request, effects),
            Decision::ReadHere => {
                Step::Admitted.pass(format_args!("{waiter:?}"));
                self.admitted.reads_here.push((waiter, request));
            }
            Decision::Forward(leader) if self.has_no_link(leader.id) => {
                self.hold(now, waiter, request, deadline, effects)
            }
            Decision::Forward(leader) => {
                let is_write = request.is_write();
                let (to, term, copy) = (leader.id, view.term, Some(request.clone()));
                let forward = PendingForward { waiter, to, term, is_write, deadline, request: copy };
                let id = self.waiting.add_forward(forward);
                let caller = if holds(Guard::CallerForwarded) { waiter.caller() } else { Caller::NODE };
                effects.net.push(ToNet::Forward { to, id, term, caller, request });
            }
            Decision::Refuse(reply) => reply::answer(waiter, reply, &mut effects.net),
            Decision::NoLeader => self.hold(now, waiter, request, deadline, effects),
        }
    }

    /// This node leads in `term`.
    fn take(&mut self, now: Moment, term: Term, waiter: Waiter, request: Request, effects: &mut Effects) {
        Step::Admitted.pass(format_args!("{waiter:?}"));
        if let Request::Script(call) = &request {
            return match self.check_write(waiter, &request) {
                Ok(()) => self.take_script(now, term, waiter, Arc::clone(call), effects),
                Err(refusal) => self.refuse_write(now, waiter, Err(refusal), effects),
            };
        }
        if !self.access.is_in_use() || !request.is_write() {
            return self.admitted.add(term, waiter, request);
        }
        match self.check_write(waiter, &request) {
            Ok(()) => self.admitted.writes.push((term, waiter, Writes::undivided(request))),
            Err(refusal) => self.refuse_write(now, waiter, self.refusal_of(waiter, &request, refusal), effects),
        }
    }

    pub(super) fn refuse(&self, waiter: Waiter, refusal: Error, effects: &mut Effects) {
        reply::answer(waiter, Reply { result: Err(refusal), leader: self.leader() }, &mut effects.net);
    }

    /// Answers a request for this node itself, not for the cluster. The replica does not know the measured latencies.
    fn answer_itself(&self, now: Moment, waiter: Waiter, request: &Request, effects: &mut Effects) {
        match request {
            Request::Latency | Request::Trace(_) => {
                reply::answer(waiter, reply::not_measured_here(self.leader()), &mut effects.net)
            }
            _ => self.answer_with_status(now, waiter, effects),
        }
    }

    pub(super) fn answer_with_status(&self, now: Moment, waiter: Waiter, effects: &mut Effects) {
        let result = Ok(Outcome::Status(Box::new(self.status_for(now, waiter.caller()))));
        reply::answer(waiter, Reply { result, leader: self.leader() }, &mut effects.net);
    }

    /// Accepts a forwarded request only if this node leads in the term for which it was sent. A late request could
    /// otherwise take effect after newer requests of the same client.
    pub(super) fn on_forwarded(
        &mut self,
        now: Moment,
        waiter: Waiter,
        term: Term,
        request: Request,
        effects: &mut Effects,
    ) {
        self.follow_new_leader(now, effects);
        let view = self.raft.view();
        if request.describe().handling == Handling::AboutNode
            && let Err(refusal) = self.enforce(waiter, &request)
        {
            self.refuse_at_arrival(now, waiter, refusal, effects);
        } else if let Request::Status | Request::Scrub | Request::Latency | Request::Trace(_) = request {
            self.answer_itself(now, waiter, &request, effects);
        } else if self.raft.is_handing_over() && view.term == term {
            match request {
                Request::Transfer { to } => self.join_transfer(now, waiter, to, effects),
                request => self.hold_forwarded(waiter, term, request, effects),
            }
        } else if self.is_draining() {
            reply::answer(waiter, reply::shutting_down(self.id, self.leader()), &mut effects.net);
        } else if let Request::Snapshot { at_least } = request {
            self.on_snapshot_request(now, waiter, at_least, effects);
        } else if let Request::Storage | Request::Slow(SlowCommand::List) = request
            && let Some(asked) = self.for_background(now, &request, waiter.caller())
        {
            self.ask_background(now, waiter, asked, effects);
        } else if request.is_for_backup()
            || matches!(
                request,
                Request::Login(_) | Request::HashPassword(_) | Request::OfMember { .. } | Request::WatchSet(_)
            )
            || self.for_background(now, &request, waiter.caller()).is_some()
        {
            reply::answer(waiter, reply::only_for_own_clients(self.leader()), &mut effects.net);
        } else if self.lacks_snapshot() {
            reply::answer(waiter, self.no_leader(now), &mut effects.net);
        } else if view.role == Role::Leader && view.term == term && request.describe().is_about_members() {
            self.on_members_request(now, waiter, &request, effects);
        } else if view.role == Role::Leader && (view.term == term || !holds(Guard::ForwardInItsTerm)) {
            self.take(now, view.term, waiter, request, effects);
        } else {
            reply::answer(waiter, reply::forwarded_too_late(self.leader()), &mut effects.net);
        }
    }
}
