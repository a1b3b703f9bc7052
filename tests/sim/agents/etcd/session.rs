//! One connection of an agent, with its open calls. The session has each answer judged before its agent sees it.

use super::channel::Channel;
use super::prelude::*;
use super::semantics::is_serializable;
use crate::agents::call::note;
use crate::bounds::HTTP_ANSWER_MAX;

pub struct EndedCall {
    pub call: EtcdCall,
    pub result: Result<(), Status>,
}

pub struct EtcdSession {
    pub user: EtcdUser,
    pub channel: Channel,
    calls: BTreeMap<StreamId, EtcdCall>,
    /// The revision of the last acknowledged write.
    pub written: i64,
    /// The agent moves to another node at this time, or when a call takes longer than its patience.
    ends_at: Time,
    patience: Time,
    /// The agent neither leaves nor cancels a due call, except within a burst.
    pub is_patient: bool,
    /// The last time at which a fault of the node, or a silent phase, may have delayed the calls.
    disturbed_at: Time,
}

impl EtcdSession {
    pub fn open(world: &mut World, who: usize, user: EtcdUser, dialect: Dialect, lifetime: Time) -> EtcdSession {
        EtcdSession {
            channel: Channel::open(world, who, dialect, &user),
            user,
            calls: BTreeMap::new(),
            written: 0,
            ends_at: world.now + lifetime,
            patience: world.random.skewed(SECOND / 2, 9 * SECOND),
            is_patient: false,
            disturbed_at: 0,
        }
    }

    pub fn open_calls(&self) -> usize {
        self.calls.len()
    }

    pub fn longest_wait(&self, now: Time) -> Time {
        self.calls.values().next().map_or(0, |oldest| now - oldest.outset.at)
    }

    /// The oldest call that the node must answer, if only with its own timeout. A lock may take any time.
    fn due_call(&self, world: &World) -> Option<&EtcdCall> {
        world.ports_of(self.channel.conn)?;
        self.calls.values().find(|call| !matches!(call.request, EtcdRequest::Lock(_)))
    }

    /// Whether the agent must keep this connection. Otherwise a call that hangs for ever would go unnoticed.
    pub fn awaits_answer(&self, world: &World) -> bool {
        self.is_patient && self.due_call(world).is_some()
    }

    pub fn check_waits(&mut self, world: &World) -> Verdict {
        let conn = self.channel.conn;
        let is_disturbed = world.is_silent_phase() || !world.availability.conditions[world.conns[conn].at].is_fit;
        self.disturbed_at = if is_disturbed { world.now } else { self.disturbed_at.max(world.http_troubled_at(conn)) };
        let Some(call) = self.due_call(world) else { return Ok(()) };
        let deadline = call.outset.at.max(self.disturbed_at) + HTTP_ANSWER_MAX;
        ensure("a node without a fault answers each call", world.now < deadline, || {
            format!("{:?} has waited since {:?}", call.request, call.outset)
        })
    }

    pub fn is_over(&self, now: Time) -> bool {
        match self.calls.values().next() {
            Some(oldest) => now > oldest.outset.at + self.patience,
            None => now > self.ends_at || self.channel.has_gone_away(),
        }
    }

    pub fn call(&mut self, world: &mut World, request: EtcdRequest, timeout_ms: Option<u64>) {
        world.asked += 1;
        let mut outset = Outset::now(world, self.channel.conn, self.user.caller);
        if let Some(request) = request.kv() {
            world.checks.etcd.on_sent(request, outset);
            if is_serializable(request) && self.channel.dialect() == Dialect::Grpc {
                outset = outset.unconfirmed(self.written);
            }
        }
        let (path, messages) = request.encode(&self.user);
        let stream = self.channel.call(world, path, &messages, timeout_ms);
        note(world, self.channel.conn, Kind::Ask, &(stream, &request));
        let mut promises = BTreeMap::new();
        if matches!(request, EtcdRequest::TimeToLive(_) | EtcdRequest::Leases) {
            let live = world.checks.model.latest.lifetimes.live_leases();
            promises.extend(live.map(|(id, _)| (id, world.checks.early.promised_until(id))));
        }
        let has_timeout = timeout_ms.is_some();
        let call = EtcdCall { request, user: self.user.clone(), outset, has_timeout, promises, messages: Vec::new() };
        self.calls.insert(stream, call);
    }

    pub fn end_calls(&mut self, world: &mut World) {
        self.channel.end_calls(world, |stream| self.calls.contains_key(&stream));
    }

    pub fn cancel_any_call(&mut self, world: &mut World) {
        if let Some(stream) = world.random.try_pick(&Vec::from_iter(self.calls.keys().copied())) {
            self.calls.remove(&stream);
            self.channel.grpc().cancel(stream);
            self.channel.flush(world);
        }
    }

    pub fn on_received(
        &mut self,
        world: &mut World,
        stream: StreamId,
        received: Received,
    ) -> Result<Option<EndedCall>, Violation> {
        let Some(mut call) = self.calls.remove(&stream) else { return Ok(None) };
        let result = match received {
            Received::Message(message) => {
                call.messages.push(message);
                self.calls.insert(stream, call);
                return Ok(None);
            }
            Received::Reset { may_repeat } => {
                if let Some(request) = call.request.kv().filter(|_| may_repeat) {
                    world.checks.etcd.on_reply(request, None)?;
                }
                return Ok(None);
            }
            Received::End(result) => result,
        };
        note(world, self.channel.conn, Kind::Answer, &(stream, &result, &call.messages));
        if let Err(status) = &result {
            call.on_failure(world, status)?;
        } else {
            world.answered += 1;
            world.tally.count(Fault::EtcdAnswerChecked);
            self.written = self.written.max(call.on_success(world)?);
        }
        Ok(Some(EndedCall { call, result }))
    }
}
