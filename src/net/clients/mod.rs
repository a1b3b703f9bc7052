//! The event loop's work for clients: reading requests, and writing answers. `accepting` lets the clients in. Net thread.
//!
//! This file moves bytes between sockets and conversations, within the bounds that all connections share.
//! `conversation` finds the requests in the bytes, `request_queue` keeps their order, and `admission` counts them.
//! `dispatch` answers reads by lease, and passes the other requests to consensus. `read_rounds` gets reads confirmed without a lease.
//! `notices` serves subscribers, `resp_host` has the state that the connections in Redis's protocol share, and `user` the user of one connection.

mod accepting;
pub(crate) mod admission;
pub(crate) mod conversation;
pub(crate) mod detection;
mod dispatch;
mod kept;
pub(crate) mod notices;
pub(crate) mod postponed_pages;
pub(crate) mod read_rounds;
pub(crate) mod request_queue;
pub(crate) mod resp_host;
pub(crate) mod user;

use std::sync::atomic::Ordering;

use bytes::BytesMut;
use raftkv_api::{CloseReason, ErrorCode, Reply};
use raftkv_base::guard::{Guard, holds};
use raftkv_base::limits::{COUNTED_AT_ONCE_BYTES, TURN_HANDSHAKES_MAX};
use raftkv_base::{Moment, Step};
use raftkv_shared::events::{ConnectionId, FromNet, Origin, ReplyAddress, reply_cost_bytes};

use crate::clients::conversation::OtherSide;
use crate::dismissal;
use crate::event_loop::Net;
use crate::event_loop::connection::{ConnectionRole, OpenConnection};

impl Net {
    // ---- reading -------------------------------------------------------------------------------------------

    pub(crate) fn serve_client(&mut self, id: ConnectionId) {
        for _ in 0..self.limits.turn_reads_max {
            let Some(connection) = self.connections.get_mut(id) else { return };
            if !connection.has_wanted_input() || self.memory.must_client_wait(id, connection, &self.limits) {
                return;
            }
            if connection.transport.is_handshaking() && holds(Guard::TurnHandshakesBounded) {
                self.spent_bytes += self.limits.turn_client_bytes_max / TURN_HANDSHAKES_MAX;
            }
            match connection.read(&mut self.chunk) {
                Ok(None) => return,
                Ok(Some(length)) if self.sessions.is_some() => self.on_session_input(id, length),
                Ok(Some(length)) => self.on_input(id, length),
                Err(error) if error.kind() == std::io::ErrorKind::PermissionDenied => {
                    self.gate.report(connection.remote, &error);
                    return self.close(id, CloseReason::Unauthenticated);
                }
                Err(error) => {
                    log::debug!("net: {} can't be read: {error}", connection.remote);
                    return self.close(id, CloseReason::Broken);
                }
            }
            if self.spent_bytes >= self.limits.turn_client_bytes_max {
                return; // the next turn reads the rest
            }
        }
    }

    /// Handles `length` bytes in the chunk. With 0 bytes, the client has ended its output.
    fn on_input(&mut self, id: ConnectionId, length: usize) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return };
        self.spent_bytes += length;
        if length == 0 {
            connection.readable = false;
            conversation.on_end();
        } else {
            Step::BytesIn.pass(format_args!("{length} bytes from {}", connection.remote));
            conversation.on_bytes(&self.chunk[..length]);
        }
        // `finish_client` writes the answers of this turn.
        self.advance(id);
        self.account(id);
    }

    /// Lets the conversation decode requests, answers some reads on this thread, and passes the other requests to
    /// consensus. Copied output counts against the budget of the turn. Returns whether an answer may have made room for
    /// more requests.
    fn advance(&mut self, id: ConnectionId) -> bool {
        self.answer_by_lease(id);
        let Some(connection) = self.connections.get_mut(id) else { return false };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return false };
        let (before, held_before) = (conversation.requests().output().len(), conversation.requests().held_bytes());
        conversation.on_level(self.served.level());
        let turn = conversation.advance(&mut self.admission, &mut self.asked);
        // A protocol may filter a large answer, and write little of it.
        let taken_bytes = held_before.saturating_sub(conversation.requests().held_bytes());
        self.spent_bytes += conversation.requests().output().len().saturating_sub(before).max(taken_bytes);
        if connection.transport.is_stranger() && (conversation.is_client() || !self.asked.is_empty()) {
            if self.asked.iter().any(|asked| user::has_secret(&asked.request)) {
                self.gate.note_secret(connection.remote, &connection.transport);
            }
            let message = "this node requires TLS; name the folder of your own certificate with --certs DIR. With \
                           --tls-mode login, a node needs only ca.pem in that folder";
            self.refuse(id, ErrorCode::TlsRequired, message, CloseReason::Unauthenticated);
            return false;
        }
        if connection.must_be_peer_by.is_some() && conversation.is_client() {
            if self.counts.clients.load(Ordering::Relaxed) > self.limits.connections_max {
                let connections = self.limits.connections_max;
                let message =
                    format!("all {connections} connections for clients are taken; try again later, or elsewhere");
                self.refuse(id, ErrorCode::Busy, &message, CloseReason::TooManyConnections);
                return false;
            }
            connection.must_be_peer_by = None;
        }
        let mut answered = !self.asked.is_empty() && self.answer_by_lease(id);
        answered |= self.deliver(id);
        self.maybe_end_wait(id);
        match turn {
            Ok(OtherSide::Client) => return answered,
            Ok(OtherSide::Peer(hello)) => self.pass_on_hello(id, hello),
            Err(reason) => self.close(id, reason),
        }
        false
    }

    #[inline(always)]
    fn maybe_end_wait(&mut self, id: ConnectionId) {
        if let Some(OpenConnection { waiting_poll: Some(sequence), role: ConnectionRole::Client(conversation), .. }) =
            self.connections.get(id)
            && !conversation.may_wait(*sequence)
        {
            self.end_wait(id);
        }
    }

    /// Asks consensus for the answer to this connection's waiting poll, if there is one.
    pub(crate) fn end_wait(&mut self, id: ConnectionId) {
        if self.connections.get_mut(id).and_then(|connection| connection.waiting_poll.take()).is_some() {
            self.admission.waiting_polls -= 1;
            self.pushing.pass(
                self.now,
                FromNet::EndWait { address: ReplyAddress::Connection(self.id, id) },
                &mut *self.to_consensus,
            );
        }
    }

    /// Answers a poll after consensus has ended, so that a watcher on a line learns where to resume.
    fn refuse_poll(&mut self, id: ConnectionId) {
        if let Some(sequence) = self.connections.get(id).and_then(|connection| connection.waiting_poll) {
            let why = format!("node {} is stopping; ask another one", self.me.id);
            self.on_reply(
                Origin::new(ReplyAddress::Connection(self.id, id), sequence),
                Reply::refused(ErrorCode::ShuttingDown, why, None),
                Moment::ZERO,
            );
        }
    }

    /// Refuses a client, and ends its connection. Consensus has none of its requests.
    fn refuse(&mut self, id: ConnectionId, code: ErrorCode, message: &str, reason: CloseReason) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return };
        let asked: usize = self.asked.drain(..).map(|asked| asked.admitted as usize).sum();
        self.admission.give_back(asked + conversation.undispatched());
        let output = conversation.refuse(code, message);
        self.linger(id, output, reason);
    }

    // ---- answering -----------------------------------------------------------------------------------------

    pub(crate) fn on_reply(&mut self, origin: Origin, mut reply: Reply, ready: Moment) {
        self.add_certificate_facts(&mut reply);
        if let Some(unread) = self.flights.land(origin.flight, &reply, ready)
            && let Some(connection) = self.asker_of(&origin).and_then(|id| self.connections.get_mut(id))
        {
            connection.unread.get_or_insert(unread);
        }
        if self.sessions.is_some() {
            return self.on_ticket_reply(origin, reply, ready);
        }
        if matches!(origin.address, ReplyAddress::Confirmation(_)) {
            return self.on_confirmation(origin, reply);
        }
        if origin.flight.is_traced() {
            self.on_traced_reply(&origin);
        }
        self.counters.count_reply(&reply, origin.requests);
        // Consensus has finished the request, even if the connection is closed.
        self.admission.give_back(origin.admitted as usize);
        let Some(id) = origin.address.connection() else { return };
        let Some(connection) = self.connections.get_mut(id) else { return };
        if connection.waiting_poll.take_if(|sequence| *sequence == origin.sequence).is_some() {
            self.admission.waiting_polls -= 1;
        }
        match reply_cost_bytes(&reply) {
            bytes @ COUNTED_AT_ONCE_BYTES.. => self.pass_or_postpone(origin, reply, bytes, ready),
            _ => self.pass_reply(origin, reply, ready),
        }
    }

    fn pass_reply(&mut self, origin: Origin, mut reply: Reply, ready: Moment) {
        let Some(id) = origin.address.connection() else { return };
        let Some(connection) = self.connections.get_mut(id) else { return };
        let ConnectionRole::Client(conversation) = &mut connection.role else { return };
        if let Err(error) = &mut reply.result {
            dismissal::on_error(conversation, error.code, &self.served);
            if error.code == ErrorCode::LoginRequired
                && origin.requester.caller.is_anonymous()
                && let Some(name) = connection.transport.certificate_name()
            {
                raftkv_shared::reads::UnmatchedCertificate::new(name, &self.served).revise(error);
            }
        }
        conversation.on_reply(origin.sequence, reply, &self.admission);
        connection.unwritten.add(ready, origin.requests);
        self.touch(id);
    }

    pub(crate) fn finish_client(&mut self, id: ConnectionId) {
        let Some(ConnectionRole::Client(conversation)) =
            self.connections.get_mut(id).map(|connection| &mut connection.role)
        else {
            return;
        };
        if conversation.requests().has_work(&self.admission) {
            while self.advance(id) && self.spent_bytes < self.limits.turn_client_bytes_max {}
        }
        if self.stopping.is_some() {
            self.refuse_poll(id);
        }
        let Some(connection) = self.connections.get_mut(id) else { return };
        match connection.flush(self.limits.turn_connection_bytes_max) {
            Ok(written) => {
                self.spent_bytes += written;
                if connection.unread.is_some() {
                    self.flights.follow_output(connection, written);
                }
            }
            Err(error) => {
                log::debug!("net: {} can't be written: {error}", connection.remote);
                assert!(holds(Guard::BrokenWriteCloses), "{error}");
                return self.close(id, CloseReason::Broken);
            }
        }
        if !connection.has_output() {
            self.stopwatch.on_written(&mut connection.unwritten);
        }
        let may_write_more = connection.may_write_more();
        let ConnectionRole::Client(conversation) = &mut connection.role else { return };
        conversation.release_drained();
        // Consensus has ended, so no further answer comes.
        let is_left_over = self.stopping.is_some()
            && conversation.closes_at_stop()
            && (connection.readable || !conversation.requests().is_drained())
            && !conversation.has_output()
            && !conversation.requests().has_work(&self.admission);
        if let Some(reason) = conversation.finished().or(is_left_over.then_some(CloseReason::Stopping)) {
            if conversation.input_ended() {
                return self.close(id, reason);
            }
            self.admission.give_back(conversation.undispatched());
            return self.linger(id, BytesMut::new(), reason);
        }
        // netcat may end its output and go on reading. Until the next write, that looks like a watcher that has left.
        if conversation.input_ended()
            && conversation.is_watching()
            && self.counts.clients.load(Ordering::Relaxed) > self.limits.connections_max / 2
        {
            return self.close(id, CloseReason::Finished);
        }
        if conversation.requests().unread_bytes() > 2 * self.limits.connection_buffered_bytes_max {
            return self.close(id, CloseReason::TooMuchUnread);
        }
        let has_work = conversation.requests().has_work(&self.admission) || may_write_more;
        let has_unread_input = connection.readable && conversation.wants_input() && holds(Guard::UnreadRemembered);
        if has_work {
            self.make_ready(id);
        } else if has_unread_input {
            self.read_on_if_memory(id);
        }
    }

    /// Makes a client with unread input ready, or lets it wait for memory.
    pub(crate) fn read_on_if_memory(&mut self, id: ConnectionId) {
        // The memory that the client holds now decides. The last count may be older.
        self.account(id);
        if let Some(connection) = self.connections.get_mut(id)
            && !self.memory.must_client_wait(id, connection, &self.limits)
        {
            self.make_ready(id);
        }
    }

    // ---- lingering -----------------------------------------------------------------------------------------

    /// Closes a connection after its deadline. The client first gets the cause, if its input shows one.
    pub(crate) fn end_overdue(&mut self, id: ConnectionId, reason: CloseReason) {
        let role = self.connections.get_mut(id).map(|connection| &mut connection.role);
        let why = match role {
            Some(ConnectionRole::Client(conversation))
                if reason == CloseReason::TooSlow && conversation.hesitates() =>
            {
                conversation.decide();
                self.advance(id);
                return self.touch(id);
            }
            Some(ConnectionRole::Client(conversation)) if reason == CloseReason::TooSlow => conversation.why_too_slow(),
            _ => None,
        };
        match why {
            Some(output) => self.linger(id, output, reason),
            None => self.close(id, reason),
        }
    }

    /// Frees the buffers of a client. A watcher on a line keeps the rest of its current line, and learns where to resume.
    pub(crate) fn end_for_memory(&mut self, id: ConnectionId) {
        // TLS may have encrypted the first bytes of the output already.
        if let Some(OpenConnection { role: ConnectionRole::Client(conversation), transport, .. }) =
            self.connections.get_mut(id)
            && let Some(output) = conversation.cut_watch(transport.held_bytes())
        {
            self.end_wait(id);
            self.linger(id, output, CloseReason::Jam);
            return self.account(id);
        }
        self.close(id, CloseReason::Jam);
    }

    /// Writes `output`, then waits until the client ends the connection too. A close with unread input would reset the
    /// connection, and the client could lose the last answer.
    pub(crate) fn linger(&mut self, id: ConnectionId, output: BytesMut, reason: CloseReason) {
        self.count_refusal(reason);
        let Some(connection) = self.connections.get_mut(id) else { return };
        let is_in_reserve = connection.must_be_peer_by.take().is_some();
        let limits = &self.limits;
        let wait = match reason {
            _ if is_in_reserve => limits.reserve_hello_deadline,
            CloseReason::Jam => limits.write_deadline,
            _ => limits.linger_deadline,
        };
        let until = self.now + wait;
        connection.role = ConnectionRole::Lingering { output, reason, ended_output: false, ended_input: false, until };
        self.touch(id);
        self.make_ready(id);
    }

    pub(crate) fn serve_lingering(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        for _ in 0..self.limits.turn_reads_max {
            if !connection.readable {
                return;
            }
            match connection.read(&mut self.chunk) {
                Ok(Some(0)) | Err(_) => {
                    connection.readable = false;
                    if let ConnectionRole::Lingering { ended_input, .. } = &mut connection.role {
                        *ended_input = true;
                    }
                }
                Ok(read) => self.spent_bytes += read.unwrap_or(0),
            }
        }
        // More bytes may come until the deadline.
        self.make_ready(id);
    }

    pub(crate) fn finish_lingering(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get_mut(id) else { return };
        let mut result = connection.flush(self.limits.turn_connection_bytes_max).map(|bytes| self.spent_bytes += bytes);
        let may_write_more = connection.may_write_more();
        let ConnectionRole::Lingering { output, reason, ended_output, ended_input, .. } = &mut connection.role else {
            return;
        };
        let written = output.is_empty();
        if result.is_ok() && written && !std::mem::replace(ended_output, true) {
            result = connection.transport.end_output();
        }
        if result.is_err() || (written && *ended_input) {
            let reason = *reason;
            self.close(id, reason);
        } else if may_write_more {
            self.make_ready(id);
        }
    }
}
