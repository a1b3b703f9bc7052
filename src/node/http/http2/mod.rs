//! One connection in HTTP/2. Each stream carries one call of gRPC, or one *plain* request for any other path. Runs on
//! an event loop of the HTTP port.
//!
//! The crate `raftkv_http2` wraps libnghttp2, which parses and writes the frames. When bytes arrive, its callbacks only
//! note the events in the streams. [`Http2Connection::advance`] later runs the streams that are ready, and then sends
//! their output.
//!
//! | file | content |
//! |---|---|
//! | `streams`, `table` | the open streams and their memory; finds a stream by its id |
//! | `head` | collects the headers of a new stream, and chooses between gRPC and plain HTTP |
//! | `responder` | one interface for both kinds of streams |
//! | `plain` | a stream with a plain request |
//! | `round_robin` | the order in which the streams send |
//! | `uploads` | decides when a client may send a large request |
//! | `windows` | chooses the flow-control windows of the client |
//! | `stalls` | decides when a stream is reset |
//!
//! Four rules bound the memory of a connection:
//!
//! - A client may send a small request at once. A large one needs admission.
//! - Each call produces only a little more output than its client has read.
//! - While the connection has too much unsent output, no further call begins its answer. This is the *backpressure*.
//! - A stream whose client stops sending or reading is reset. A stream of events may stay unread, unless others
//!   wait for its memory.

mod head;
mod plain;
mod responder;
mod round_robin;
mod stalls;
mod streams;
mod table;
#[cfg(test)]
mod tests;
mod uploads;
mod windows;

use std::sync::Arc;

use bytes::BytesMut;
use raftkv_api::{CloseReason, ReplyResult};
use raftkv_base::{Moment, lowered};
use raftkv_http2::{Broken, Connection, Http2Settings, StreamId};
use raftkv_interthread::client_shares::ClientActivity;
use raftkv_interthread::status::NodeCondition;
use raftkv_net::{
    CallTag, ConnectionPhase, MultiplexedProtocol, PendingInput, ReplyKind, RequestContext, StalledClient,
};
use responder::Responder;
pub use responder::{StreamRun, TrafficClass};
use stalls::SweepFacts;
use streams::{OpenStreams, Stream};
pub use uploads::Upload;
use windows::ReceiveWindows;

use super::etcd_node::{EtcdNode, KnownUsers};
use super::login::HttpUser;
use super::port::{PAUSE, SWEEP_INTERVAL, Site};
use crate::limits::{GRPC_RESETS_PER_SECOND, GRPC_STREAMS_MAX};

/// In one turn of the loop, a connection runs at most this many streams, and stops after this many bytes of work.
const TURN_CALLS_MAX: usize = 256;
const TURN_BYTES_MAX: usize = 256 * 1024;
/// The connection stops reading while this many frames wait to be sent. Otherwise a client could pile up replies, such
/// as those to PING, without ever reading them.
const QUEUED_FRAMES_MAX: usize = 4096;
/// The estimated memory of a queued frame. The library's session of about 32 KiB is not counted against the buffer
/// budget, because the port admits only the connections that it can afford.
const FRAME_BYTES: usize = 256;
const DATA_FRAME_BYTES_MAX: usize = 16 * 1024;
/// The overhead of a short answer: the heads of its three frames, its compressed headers, and its trailer.
const FRAMING_BYTES: usize = 48;

pub struct Http2Connection {
    site: Arc<Site>,
    known_users: KnownUsers,
    last_user: HttpUser,
    http2: Connection,
    streams: OpenStreams,
    /// The streams that run again after the next pause. They wait for a leader, for memory, or for the end of the
    /// backpressure.
    pausing: Vec<StreamId>,
    /// The end of the pause. It is `Some` if and only if `pausing` has entries.
    pauses_until: Option<Moment>,
    /// The next sweep. Each step schedules a sweep while a stream is open, or while a reservation or a wide window may have to end.
    sweep_at: Option<Moment>,
    /// The last step with input or with an open stream.
    active_at: Moment,
    has_new_input: bool,
    /// A removed node sends not even its SETTINGS frame before the first request. gRPC's load balancers wait for that
    /// frame, and so choose another node. An operator's curl or browser sends its request without waiting, and gets an
    /// answer.
    withholds_settings: bool,
    /// The size of the admitted uploads at the end of the last step.
    admitted_bytes: usize,
    /// This connection's part of the node's sum of unused reservations.
    reserved_bytes: usize,
    windows: ReceiveWindows,
    /// The port's count of waits for memory at the last sweep.
    memory_waits: u64,
    /// How the connection has ended, or `None` while it is open.
    end: Option<ConnectionPhase>,
}

impl Http2Connection {
    pub fn new(site: Arc<Site>) -> Http2Connection {
        let windows = ReceiveWindows::small(site.assured_budget_bytes());
        let http2 = Connection::new(Http2Settings {
            streams_max: site.rules.streams_max,
            stream_window_bytes: windows.stream_bytes() as u32,
            connection_window_bytes: windows.connection_bytes(0),
            resets_burst: 2 * u64::from(GRPC_STREAMS_MAX),
            resets_per_second: GRPC_RESETS_PER_SECOND,
        });
        Http2Connection {
            withholds_settings: site.shared.status.conditions.has(NodeCondition::Removed),
            site,
            known_users: KnownUsers::default(),
            last_user: HttpUser::default(),
            http2,
            streams: OpenStreams::default(),
            pausing: Vec::new(),
            pauses_until: None,
            sweep_at: None,
            active_at: Moment::ZERO,
            has_new_input: true,
            admitted_bytes: 0,
            reserved_bytes: 0,
            windows,
            memory_waits: 0,
            end: None,
        }
    }

    /// Cancels the calls whose streams have closed. The library's callback can't do that, because it has no access to
    /// the node.
    fn cancel_closed(&mut self, context: &mut RequestContext<'_>) {
        for (id, responder) in self.streams.canceled.drain(..) {
            responder.cancel(&mut EtcdNode::for_stream(id, &self.site, context, &mut self.known_users));
        }
    }

    /// Sends GOAWAY, so that the client opens its next streams at another node. It also ends the calls that would stay
    /// open for ever.
    fn go_away(&mut self, context: &mut RequestContext<'_>) {
        self.streams.has_gone_away = true;
        self.http2.go_away();
        self.streams.with_each_stream(|id, stream| {
            stream.responder.on_drain(&mut EtcdNode::for_stream(id, &self.site, context, &mut self.known_users));
        });
    }

    fn end_pauses(&mut self) {
        self.pausing.sort_unstable();
        for id in self.pausing.drain(..) {
            self.streams.with_stream(id, |stream| {
                stream.is_pausing = false;
                if let Responder::Grpc(stream) = &mut stream.responder {
                    stream.call.on_pause_end();
                }
            });
            self.streams.make_ready(id);
        }
    }

    /// Checks the timeouts of all calls, and resets the streams whose client has stalled for too long.
    fn sweep(&mut self, context: &mut RequestContext<'_>) {
        self.windows.recent_bytes /= 2;
        let memory = &context.port.memory;
        let waits = context.output_pool().waits();
        let has_waiting_replies = std::mem::replace(&mut self.memory_waits, waits) != waits;
        let has_queue =
            !self.http2.has_window() || self.http2.wants_to_send() || self.streams.needs_new_round(&self.http2);
        let facts = SweepFacts {
            backpressure: self.streams.backpressure(&context.port),
            is_throttled: context.is_throttled() || context.port.has_awaited_turn,
            awaiting_increment: self.streams.uploads.awaiting_increment,
            is_taking_turns: std::mem::take(&mut self.streams.has_sent) && has_queue,
            needs_answer_memory: has_waiting_replies && !memory.has_memory_for(ReplyKind::Read),
            watcher: StalledClient::for_watcher(memory, context.shared().memory.has_short_history()),
        };
        self.streams.with_each_stream(|id, stream| {
            stream.responder.on_sweep(&mut EtcdNode::for_stream(id, &self.site, context, &mut self.known_users));
            if stream.has_stalled(id, &facts) {
                self.http2.reset(id);
            }
        });
    }

    /// Runs the ready streams within the budget of one turn. The budget counts both the produced bytes and the visited
    /// keys, because a read such as a count can visit many keys and produce almost no output.
    fn run_ready(&mut self, context: &mut RequestContext<'_>) {
        let work_bytes_max = context.work_bytes() + lowered!(TURN_BYTES_MAX);
        let mut produced_bytes = 0;
        let (port_bytes, own_bytes) = (context.port.memory.reply_bytes, self.streams.total().reply_bytes);
        for _ in 0..self.streams.ready.len().min(lowered!(TURN_CALLS_MAX)) {
            produced_bytes += self.streams.ready.pop_front().map_or(0, |id| self.run(id, context));
            // The loop counts the connection's memory only after this step. The next stream must see the new answers.
            context.port.memory.reply_bytes = port_bytes + self.streams.total().reply_bytes.saturating_sub(own_bytes);
            if produced_bytes + context.work_bytes() >= work_bytes_max {
                break;
            }
        }
    }

    /// Runs a stream. Returns [`StreamRun::work_bytes`].
    fn run(&mut self, id: StreamId, context: &mut RequestContext<'_>) -> usize {
        let Http2Connection { site, http2, streams, pausing, known_users, last_user, .. } = self;
        let backpressure = streams.backpressure(&context.port);
        let mut run = StreamRun {
            id,
            http2,
            last_user,
            has_backpressure: false,
            has_shared_output: false,
            node: EtcdNode::for_stream(id, site, context, known_users),
            must_pause: false,
            is_long_lived: false,
            work_bytes: 0,
        };
        streams.with_stream_and_uploads(id, |stream: &mut Stream, uploads| {
            stream.is_ready = false;
            run.has_backpressure = backpressure[stream.class as usize];
            run.has_shared_output = !stream.shared_output.is_empty();
            stream.responder.run(&mut run);
            match stream.responder.upload() {
                Some(upload) => {
                    let advanced = uploads.advance(id, upload, &mut stream.upload, run.http2, run.node.context);
                    run.must_pause |= !matches!(advanced, Ok(true));
                    if let Err(refusal) = advanced {
                        stream.responder.refuse(refusal, &mut run.node);
                    }
                }
                None => uploads.end(id, &mut stream.upload),
            }
            if run.node.context.port.memory.should_share_output() {
                stream.share_output(run.node.context.output_pool());
            }
            if run.must_pause && !std::mem::replace(&mut stream.is_pausing, true) {
                pausing.push(id);
            }
        });
        if run.is_long_lived {
            streams.mark_long_lived(id);
        }
        run.work_bytes
    }

    fn send(&mut self, out: &mut BytesMut, bytes_target: usize) -> Result<(), Broken> {
        // Reserve the capacity at once. A buffer that grows step by step would copy the output several times.
        if self.http2.wants_to_send() {
            let body_bytes = self.streams.total().unsent_bytes.min(bytes_target + DATA_FRAME_BYTES_MAX);
            let frames = self.http2.queued_frames() + body_bytes.div_ceil(DATA_FRAME_BYTES_MAX);
            out.reserve(body_bytes + frames * FRAMING_BYTES);
        }
        loop {
            self.http2.send(out, bytes_target, &mut self.streams)?;
            if !self.streams.needs_new_round(&self.http2) {
                return Ok(());
            }
            self.streams.begin_round(&mut self.http2);
        }
    }
}

impl MultiplexedProtocol for Http2Connection {
    fn on_bytes(&mut self, bytes: &[u8]) -> Option<Box<dyn MultiplexedProtocol>> {
        self.has_new_input = true;
        self.windows.recent_bytes += bytes.len();
        if self.end.is_none()
            && let Err(why) = self.http2.receive(bytes, &mut self.streams)
        {
            log::debug!("http: a connection of HTTP/2 is closed: {why}");
            self.end = Some(ConnectionPhase::Broken(CloseReason::Broken));
        }
        if self.withholds_settings && !self.streams.is_empty() {
            self.withholds_settings = false;
        }
        None
    }

    fn on_end(&mut self) {
        self.end.get_or_insert(ConnectionPhase::Finished);
    }

    fn on_reply(&mut self, tag: CallTag, answer: ReplyResult) {
        self.streams.with_stream(tag.call.cast_signed(), |stream| stream.responder.on_reply(tag.part, answer));
    }

    fn advance(&mut self, out: &mut BytesMut, context: &mut RequestContext<'_>) {
        if self.end.is_some() || self.withholds_settings {
            return;
        }
        let now = context.port.unpaused_time();
        if std::mem::take(&mut self.has_new_input) || !self.streams.is_empty() {
            self.active_at = context.port.now;
        }
        self.cancel_closed(context);
        let must_leave = context.port.is_draining || context.shared().status.conditions.has(NodeCondition::Removed);
        if must_leave && !self.streams.has_gone_away {
            self.go_away(context);
        }
        // The sweep comes first, because it must see which streams are pausing.
        if self.sweep_at.take_if(|at| *at <= now).is_some() {
            self.sweep(context);
        }
        if self.pauses_until.take_if(|until| *until <= now).is_some() {
            self.end_pauses();
        }
        let have_windows_changed = self.windows.update(&context.port, &self.site.wide_window_bytes);
        if have_windows_changed {
            self.http2.set_initial_window(self.windows.stream_bytes() as u32);
        }
        self.run_ready(context);
        if have_windows_changed || self.admitted_bytes > 0 || self.streams.uploads.admitted.bytes > 0 {
            self.site
                .shared
                .memory
                .reserved_bytes
                .replace(&mut self.reserved_bytes, self.streams.uploads.unused_bytes());
            self.admitted_bytes = self.streams.uploads.admitted.bytes;
            self.http2.set_window(0, self.windows.connection_bytes(self.admitted_bytes));
        }
        context.awaits_window = self.streams.uploads.awaiting_increment.is_some();
        let memory = &context.port.memory;
        // Frames can't be shared with other connections, so the connection makes only one at a time while memory is short.
        let bytes_target =
            if memory.should_share_output() { DATA_FRAME_BYTES_MAX / 2 } else { lowered!(TURN_BYTES_MAX) };
        if self.send(out, bytes_target).is_err() {
            self.end = Some(ConnectionPhase::Broken(CloseReason::Broken));
        } else if self.http2.is_over() {
            self.end = Some(ConnectionPhase::Finished);
        }
        if !self.pausing.is_empty() {
            self.pauses_until.get_or_insert(now + PAUSE);
        }
        // `send` may have closed the last upload. Only a further step returns its reservation to the node.
        if !self.streams.is_empty() || self.windows.needs_sweep() || self.admitted_bytes > 0 {
            self.sweep_at.get_or_insert(now + SWEEP_INTERVAL);
        }
    }

    fn announce_close(&mut self, out: &mut BytesMut) {
        // If the library has ended the connection, a GOAWAY has already passed, and the client needs no second one.
        if !self.http2.is_over() && !self.withholds_settings {
            self.http2.write_last_frame(out);
        }
    }

    fn on_close(&mut self, context: &mut RequestContext<'_>) {
        self.end.get_or_insert(ConnectionPhase::Finished);
        self.streams.close_all();
        self.site.shared.memory.reserved_bytes.replace(&mut self.reserved_bytes, 0);
        self.site.wide_window_bytes.replace(&mut self.windows.offered_bytes, 0);
        self.cancel_closed(context);
        raftkv_base::assert_rule!(
            self.streams.held_bytes() == 0 && !self.streams.has_long_lived(),
            "a closed connection counts streams with {} bytes",
            self.streams.held_bytes()
        );
    }

    fn has_work(&self) -> bool {
        let has_calls = !self.streams.ready.is_empty() || !self.streams.canceled.is_empty();
        let has_frames = || self.http2.wants_to_send() || self.streams.needs_new_round(&self.http2);
        self.end.is_none() && (has_calls || has_frames() || self.http2.is_over()) && !self.withholds_settings
    }

    fn wakes_at(&self) -> Option<Moment> {
        self.pauses_until.or(self.sweep_at).filter(|_| self.end.is_none())
    }

    fn wants_input(&self) -> bool {
        let is_behind = self.streams.ready.len() + self.streams.canceled.len() > GRPC_STREAMS_MAX as usize;
        self.end.is_none() && !is_behind && self.http2.queued_frames() < lowered!(QUEUED_FRAMES_MAX)
    }

    fn held_bytes(&self) -> usize {
        self.http2.queued_frames() * FRAME_BYTES + self.streams.held_bytes()
    }

    fn pending_input(&self) -> PendingInput {
        // A client that has not acknowledged the small window may have sent more.
        let small_bytes = self.windows.small_stream_bytes;
        let allowed_bytes = if self.http2.acknowledged_window_bytes() <= small_bytes { small_bytes } else { 0 };
        self.streams.uploads.pending_input(self.streams.total().unreserved_bytes.saturating_sub(allowed_bytes))
    }

    fn widen_window(&mut self, bytes_min: usize) {
        if let Some(id) = self.streams.uploads.awaiting_increment.take() {
            self.streams.with_stream_and_uploads(id, |stream, uploads| {
                uploads.reserve_increment(&mut stream.upload, bytes_min)
            });
            self.streams.make_ready(id);
        }
    }

    fn reset_uploads(&mut self) -> bool {
        self.streams.with_each_stream(|id, stream| {
            if stream.upload.exists() {
                self.http2.reset(id);
            }
        });
        true
    }

    fn reply_bytes(&self) -> usize {
        self.streams.total().reply_bytes
    }

    fn phase(&self) -> ConnectionPhase {
        match self.end {
            Some(end) => end,
            None if self.streams.is_empty() => ConnectionPhase::Idle { since: self.active_at },
            None if self.streams.has_long_lived() => ConnectionPhase::LongLived,
            None => ConnectionPhase::Working,
        }
    }

    fn activity(&self, last_input: Option<&[u8]>) -> ClientActivity {
        let Some(method) = self.streams.head.last_method() else {
            return ClientActivity { protocol: "http", request: None };
        };
        // Output while only watches are open may belong to them, and not to a later call that has ended.
        let is_doubtful = last_input.is_none()
            && self.streams.has_long_lived()
            && !self.streams.has_short_lived()
            && !method.shape().has_output_stream();
        ClientActivity { protocol: "grpc", request: (!is_doubtful).then(|| method.name()) }
    }

    fn delays_drain(&self) -> bool {
        let streams = &self.streams;
        self.end.is_none() && (!streams.has_gone_away || streams.has_short_lived() || streams.has_contender())
    }

    #[cfg(feature = "mutants")]
    fn check_invariants(&self) {
        self.known_users.check_invariants();
        self.last_user.check_between_requests();
        self.streams.check_invariants(&self.pausing, &self.site);
        self.windows.check_invariants(&self.site.wide_window_bytes);
        assert!(!self.withholds_settings || self.streams.is_empty(), "a request waits behind the withheld settings");
        self.check_reservation();
        self.check_wake_ups();
    }

    #[cfg(feature = "mutants")]
    fn check_idle(&self) {
        self.site.check_idle();
    }
}

#[cfg(feature = "mutants")]
impl Http2Connection {
    fn check_reservation(&self) {
        let uploads = &self.streams.uploads;
        let (own_bytes, node_bytes) = (self.reserved_bytes, self.site.shared.memory.reserved_bytes.get());
        assert!(own_bytes <= node_bytes, "a connection reserves {own_bytes} bytes, and its node {node_bytes}");
        // Uploads begin only in a step, but may end after it.
        assert!(
            own_bytes.max(uploads.admitted.bytes) <= self.admitted_bytes,
            "the last step has noted {} admitted bytes, beside a reservation of {own_bytes} and {:?}",
            self.admitted_bytes,
            uploads.admitted
        );
    }

    fn check_wake_ups(&self) {
        let (streams, until) = (&self.streams, self.pauses_until);
        assert_eq!(until.is_some(), !self.pausing.is_empty(), "the streams {:?} pause until {until:?}", self.pausing);
        // A stream that has opened since the last step is still ready.
        let has_waiting_streams = !streams.is_empty() && streams.ready.is_empty();
        let may_become_idle = self.windows.needs_sweep() && !self.has_new_input;
        assert!(
            self.sweep_at.is_some() || !(has_waiting_streams || may_become_idle || self.admitted_bytes > 0),
            "no sweep is due; streams wait: {has_waiting_streams}, wide and active: {may_become_idle}, admitted bytes: {}",
            self.admitted_bytes
        );
        if self.end.is_some() || self.withholds_settings {
            return;
        }
        let (ready, canceled) = (streams.ready.len(), streams.canceled.len());
        assert!(
            self.has_work() || (ready + canceled == 0 && !self.http2.wants_to_send()),
            "frames, {ready} ready streams or {canceled} canceled calls get no step"
        );
        let has_timer = until.is_some() || self.sweep_at.is_some();
        assert_eq!(
            self.wakes_at().is_some(),
            has_timer,
            "the pause {until:?} or the sweep {:?} is lost",
            self.sweep_at
        );
    }
}
