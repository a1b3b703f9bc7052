//! Counts the memory of one event loop's connections, and makes clients wait while memory is short. [`crate::memory`] explains
//! the rules.
//!
//! While the clients hold much memory, the loop also visits them all at regular times. Such a *sweep* measures their sockets, and
//! notes which clients make progress. While memory is short, it also limits the sockets.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::lowered;
use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::memory_shares::{MODERATE_BYTES, PublishedMemory};

use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::memory::ledger::{CountedMemory, MemoryLedger, UNCOUNTED_BYTES, UPLOAD_START_BYTES};
use crate::memory::progress::{ClientProgress, Observation};
use crate::memory::socket_buffers::{KernelMemory, SocketLimit};
use crate::memory::upload_queue::{SLOW_UPLOAD_BYTES, UploadQueue, UploadTicket};
use crate::{PendingInput, PortMemory, ReplyKind, UploadClass};

pub const MEMORY_SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The sockets stay limited for this many sweeps after a shortage, because loads come in waves.
const CALM_SWEEPS: u32 = 30;
/// No event reports that another loop has freed memory. So a loop with waiting clients checks again after this time.
const FREED_MEMORY_RETRY: Duration = Duration::from_millis(2);
/// The loop measures a socket after it has written this much to it.
const UNMEASURED_BYTES_MAX: u64 = 32 * 1024;
/// A quick client nearby has filled its socket within this time after its upload began to wait.
const SOCKET_FILL_TIME: Duration = Duration::from_millis(2);
/// An upload loses its place after this many sweeps without progress.
const STALLED_UPLOAD_SWEEPS: u32 = 5;

/// The part of a connection's state that belongs to this file.
#[derive(Debug, Default)]
pub struct ClientMemory {
    /// All buffers at their last count, for the metrics.
    buffered_bytes: usize,
    pub counted: CountedMemory,
    pub progress: ClientProgress,
    /// `Some` at least while `awaits_turn` or `has_had_slow_turn` is set. Only a queued upload is resumed.
    upload: Option<UploadTicket>,
    /// When the last upload has got its ticket.
    queued_at: Option<Instant>,
    /// A sweep has found the upload arriving slowly at the front of the queue.
    has_had_slow_turn: bool,
    /// A request of the client has exceeded [`MODERATE_BYTES`].
    has_sent_large: bool,
    /// The client has input, which the loop may not read yet.
    pub awaits_turn: bool,
    /// The client's protocol may not widen its flow-control window yet.
    pub awaits_window: bool,
    /// The client is in [`Backpressure::waiting_readers`].
    pub is_waiting_reader: bool,
    /// A call of HTTP or gRPC was denied memory since the last sweep, and in the connection's last step.
    pub has_waiting_call: bool,
    pub has_waited_in_last_step: bool,
    /// The sweeps in a row at which the client has waited for memory.
    pub wait_sweeps: u32,
    /// The socket's running total at its last measurement.
    measured_written_bytes: u64,
    pub kernel: KernelMemory,
}

impl ClientMemory {
    pub fn has_waiting_upload(&self) -> bool {
        self.awaits_turn || self.awaits_window
    }

    /// A line announces no length. It counts as moderate if the client's earlier uploads were moderate and quick. Many wrong guesses
    /// would exhaust the memory, so a full port makes none.
    fn upload_class(&self, pending: &PendingInput, port: &PortMemory) -> UploadClass {
        let is_slow = self.progress.is_slow(pending.request_number);
        let was_moderate = self.progress.is_known_as_quick() && !self.has_sent_large;
        let may_be_moderate = was_moderate && !is_slow && !port.are_requests_full();
        let missing_bytes = pending.missing_bytes.or(may_be_moderate.then_some(0));
        let is_large = missing_bytes.is_none_or(|missing| pending.bytes + missing > lowered!(MODERATE_BYTES));
        UploadClass { is_large, is_slow }
    }
}

#[derive(Default)]
pub struct Backpressure {
    pub ledger: MemoryLedger,
    /// The buffers of this loop's connections, without the shared output.
    pub buffered_bytes: usize,
    uploads: UploadQueue,
    /// The clients whose read waits for memory, each with the size of its reply: first the moderate ones, then the large ones.
    waiting_readers: [VecDeque<(ConnectionId, usize)>; 2],
    /// `Some` at least while a client waits for memory, or the sockets are limited.
    sweep_at: Option<Instant>,
    /// The sweeps for which the sockets still stay limited.
    limited_sweeps: u32,
    pub(super) socket_limit: Option<SocketLimit>,
    /// This loop's parts of the sums in [`PublishedMemory`].
    published: CountedMemory,
}

impl Backpressure {
    pub fn new(ledger: MemoryLedger) -> Backpressure {
        Backpressure { ledger, ..Backpressure::default() }
    }

    /// Stops counting a connection that closes, moves to another loop, or turns out to be a peer.
    pub fn release(&mut self, connection: &mut OpenConnection) {
        let mut memory = std::mem::take(&mut connection.memory);
        connection.shared_output = Default::default();
        self.buffered_bytes -= memory.buffered_bytes;
        self.ledger.replace(&mut memory.counted, CountedMemory::default());
        self.end_upload(&mut memory);
    }

    // ---- counting ------------------------------------------------------------------------------------------

    /// Counts the present size of this connection's buffers.
    #[inline]
    pub fn recount(&mut self, connection: &mut OpenConnection) {
        let bytes = connection.buffered_bytes();
        let bytes_before = std::mem::replace(&mut connection.memory.buffered_bytes, bytes);
        self.buffered_bytes = self.buffered_bytes - bytes_before + bytes;
        if bytes.max(bytes_before) > lowered!(UNCOUNTED_BYTES) || connection.memory.upload.is_some() {
            self.recount_large(connection);
        }
    }

    #[inline(never)]
    fn recount_large(&mut self, connection: &mut OpenConnection) {
        if connection.is_peer() {
            return;
        }
        let reply_bytes = connection.reply_bytes();
        let pending = connection.pending_input();
        let memory = &mut connection.memory;
        if memory.upload.is_some_and(|upload| upload.request_number != pending.request_number || pending.bytes == 0) {
            self.end_upload(memory);
        }
        let request_bytes = memory.buffered_bytes.saturating_sub(reply_bytes + lowered!(UNCOUNTED_BYTES));
        let window_bytes = pending.unreserved_bytes.filter(|_| pending.bytes > 0);
        let exempt_bytes = window_bytes.map_or(0, |bytes| bytes + lowered!(UPLOAD_START_BYTES))
            + if memory.has_had_slow_turn { lowered!(SLOW_UPLOAD_BYTES) } else { 0 };
        let counted = CountedMemory {
            request_bytes,
            exempt_bytes: exempt_bytes.min(request_bytes),
            reply_bytes: reply_bytes.saturating_sub(lowered!(UNCOUNTED_BYTES)),
            ..memory.counted
        };
        self.ledger.replace(&mut memory.counted, counted);
        if pending.incomplete_bytes == 0 {
            memory.progress.on_request_end(pending.request_number);
        }
        memory.has_sent_large |= pending.incomplete_bytes > lowered!(MODERATE_BYTES);
    }

    /// Shares the output that must wait, and measures a socket that may have filled. Call this after each write to a client.
    #[inline]
    pub fn after_write(&mut self, connection: &mut OpenConnection) {
        let unmeasured_bytes = connection.output_deadline.written - connection.memory.measured_written_bytes;
        if unmeasured_bytes >= UNMEASURED_BYTES_MAX || !connection.writable || connection.readable {
            self.after_large_transfer(connection);
        }
    }

    #[inline(never)]
    fn after_large_transfer(&mut self, connection: &mut OpenConnection) {
        if connection.is_peer() {
            return;
        }
        if !connection.writable || self.ledger.port.should_share_output() {
            connection.share_output(&self.ledger.pool);
        }
        self.measure_socket(connection);
    }

    fn measure_socket(&mut self, connection: &mut OpenConnection) {
        let kernel = connection.transport.socket.kernel_memory();
        let memory = &mut connection.memory;
        memory.measured_written_bytes = connection.output_deadline.written;
        memory.kernel = kernel;
        // A limited socket holds this much too, and no limit can free it.
        let socket_bytes = kernel.bytes().saturating_sub(lowered!(UNCOUNTED_BYTES));
        let counted = CountedMemory { socket_bytes, ..memory.counted };
        self.ledger.replace(&mut memory.counted, counted);
    }

    // ---- uploads -------------------------------------------------------------------------------------------

    /// The most bytes that the next read from this client may take, while memory is short. `None`: the client must wait.
    ///
    /// A read is small then, unless the request has announced its rest. The bytes after the end of a request would wait in memory.
    #[cold]
    fn ration_input(&mut self, id: ConnectionId, connection: &mut OpenConnection, clients: usize) -> Option<usize> {
        let pending = connection.pending_input();
        let small_bytes = self.ledger.port.small_requests_bytes(clients);
        let memory = &mut connection.memory;
        // Flow control keeps the socket open for the other calls. The socket is only its last resort.
        let is_flow_controlled =
            pending.unreserved_bytes.is_some_and(|bytes| bytes == 0 || !self.ledger.port.are_windows_full());
        let is_small = pending.bytes < small_bytes && !memory.awaits_window;
        if !is_flow_controlled && (is_small || mutant(Guard::BufferBounded)) {
            self.end_upload(memory);
            return Some(small_bytes - pending.bytes % small_bytes);
        }
        memory.awaits_turn = !is_flow_controlled && !self.has_turn(id, memory, &pending);
        if !memory.awaits_turn {
            return Some(small_bytes.max(pending.missing_bytes.unwrap_or(0).min(lowered!(MODERATE_BYTES))));
        }
        if let Some(client) = connection.multiplexed() {
            client.has_awaited_turn = true;
        }
        None
    }

    /// Whether the client's upload may go on. The first call queues it.
    fn has_turn(&mut self, id: ConnectionId, memory: &mut ClientMemory, pending: &PendingInput) -> bool {
        let class = memory.upload_class(pending, &self.ledger.port);
        let upload = memory.upload.get_or_insert_with(|| {
            memory.queued_at = Some(raftkv_clock::instant());
            self.uploads.begin(id, pending.request_number, class)
        });
        self.uploads.set_class(id, upload, class);
        let has_turn = self.uploads.admits(id, class, self.ledger.own_request_bytes(memory.counted), &self.ledger.port);
        if !has_turn {
            memory.progress.on_wait();
        }
        has_turn
    }

    fn end_upload(&mut self, memory: &mut ClientMemory) {
        memory.awaits_turn = false;
        memory.has_had_slow_turn = false;
        if let Some(upload) = memory.upload.take() {
            self.uploads.end(upload);
        }
    }

    // ---- sweeps --------------------------------------------------------------------------------------------

    fn has_waiting_readers(&self) -> bool {
        self.waiting_readers.iter().any(|readers| !readers.is_empty())
    }

    fn has_waiting_clients(&self) -> bool {
        !self.uploads.is_empty() || self.has_waiting_readers()
    }

    /// A waiting client fills the window that TCP has offered. So the windows must narrow before the loans run out.
    fn must_limit_sockets(&self) -> bool {
        let port = &self.ledger.port;
        port.is_short() || port.request_bytes >= port.budget_bytes / 4 || self.ledger.are_sockets_tight()
    }

    /// The next time at which the loop must look at the memory, even if no event comes.
    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let sweep_at = self.sweep_at?;
        Some(if self.ledger.loops > 1 && self.has_waiting_clients() { now + FREED_MEMORY_RETRY } else { sweep_at })
    }

    fn sweep_client(&mut self, now: Instant, id: ConnectionId, connection: &mut OpenConnection) {
        connection.transport.socket.limit_buffers(self.socket_limit);
        let had_content = connection.memory.kernel.bytes() > 0;
        if had_content || connection.readable || !connection.writable {
            self.measure_socket(connection);
        }
        let pending = connection.pending_input();
        let is_held_back = connection.has_wanted_input() || connection.memory.awaits_window;
        let has_blocked_output = connection.has_output() && !connection.writable;
        // The client may still wait for the news of its wider window.
        let may_lack_window = has_blocked_output && pending.unreserved_bytes.is_some();
        let owes_input = pending.incomplete_bytes > 0 && connection.wants_input() && !is_held_back && !may_lack_window;
        let memory = &mut connection.memory;
        memory.progress.observe(Observation {
            read_bytes: connection.read_bytes,
            written_bytes: connection.output_deadline.written,
            kernel: memory.kernel,
            awaits_turn: memory.has_waiting_upload(),
            wait_sweeps: memory.wait_sweeps,
            has_just_queued: memory.queued_at.is_some_and(|at| now < at + SOCKET_FILL_TIME),
            request_number: pending.request_number,
            owed_bytes: owes_input.then_some(pending.incomplete_bytes),
            has_blocked_output,
        });
        let is_uploading =
            is_held_back || (owes_input && memory.progress.sweeps_without_sending < STALLED_UPLOAD_SWEEPS);
        let class = memory.upload_class(&pending, &self.ledger.port);
        let Some(upload) = &mut memory.upload else { return };
        if is_uploading {
            self.uploads.set_class(id, upload, class);
            memory.has_had_slow_turn |=
                class.is_slow && owes_input && self.uploads.admits(id, class, 0, &self.ledger.port);
        } else {
            self.end_upload(memory);
        }
        self.recount(connection);
    }
}

impl ConnectionTable {
    /// See [`crate::PortState::was_recently_short`].
    #[inline]
    pub fn was_recently_short(&self) -> bool {
        self.backpressure.limited_sweeps > 0 || self.backpressure.ledger.port.is_short()
    }

    /// Counts the present size of this connection's buffers.
    pub fn recount_memory(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id) {
            self.backpressure.recount(connection);
        }
    }

    /// Widens the client's flow-control window at its turn.
    #[cold]
    pub(super) fn ration_window(&mut self, id: ConnectionId) {
        let Some(connection) = self.slots.get_mut(id) else { return };
        let (backpressure, pending) = (&mut self.backpressure, connection.pending_input());
        let is_start = pending.bytes <= lowered!(UPLOAD_START_BYTES) / 2 && backpressure.ledger.admits_upload_start();
        if backpressure.ledger.port.must_uploads_take_turns()
            && !is_start
            && !backpressure.has_turn(id, &mut connection.memory, &pending)
        {
            return;
        }
        connection.memory.awaits_window = false;
        if let Some(client) = connection.multiplexed() {
            client.widen_window(if is_start { lowered!(UPLOAD_START_BYTES) + lowered!(UNCOUNTED_BYTES) } else { 0 });
        }
        backpressure.recount(connection);
        self.schedule_write(id);
    }

    /// Moves the connection's output into the port's pool.
    pub fn share_output(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id) {
            connection.share_output(&self.backpressure.ledger.pool);
            self.backpressure.recount(connection);
            self.backpressure.ledger.refresh();
        }
    }

    /// Returns the client if the loop may read its input now, and the most bytes for that read. A client that must wait for
    /// memory becomes ready in [`ConnectionTable::resume_waiting`].
    #[inline]
    pub fn readable_client(&mut self, id: ConnectionId) -> Option<(&mut OpenConnection, usize)> {
        let connection = self.slots.get_mut(id).filter(|connection| connection.has_wanted_input())?;
        let backpressure = &mut self.backpressure;
        if !backpressure.ledger.port.must_uploads_take_turns() {
            connection.memory.awaits_turn = false;
            return Some((connection, usize::MAX));
        }
        let bytes_max = backpressure.ration_input(id, connection, self.counts.clients())?;
        Some((connection, bytes_max))
    }

    /// Lets a client wait until there is memory for a reply of `reply_bytes`.
    #[cold]
    pub fn await_reply_memory(&mut self, id: ConnectionId, reply_bytes: usize) {
        if let Some(connection) = self.slots.get_mut(id)
            && !std::mem::replace(&mut connection.memory.is_waiting_reader, true)
        {
            let is_large = reply_bytes > lowered!(MODERATE_BYTES);
            self.backpressure.waiting_readers[usize::from(is_large)].push_back((id, reply_bytes));
        }
    }

    /// Whether the loop must call [`ConnectionTable::sweep_if_due`] and [`ConnectionTable::resume_waiting`] in this turn.
    #[inline]
    pub fn needs_memory_check(&self) -> bool {
        let backpressure = &self.backpressure;
        backpressure.sweep_at.is_some()
            || backpressure.ledger.is_in_use()
            || backpressure.has_waiting_clients()
            || backpressure.published.request_bytes + backpressure.published.reply_bytes > 0
    }

    /// Returns whether it has swept. The first sweep of a shortage comes at once, because sockets fill within milliseconds.
    pub fn sweep_if_due(&mut self, published: &PublishedMemory) -> bool {
        let backpressure = &mut self.backpressure;
        let (port, loops) = (&backpressure.ledger.port, backpressure.ledger.loops);
        published.request_bytes.replace(&mut backpressure.published.request_bytes, port.request_bytes / loops);
        published.reply_bytes.replace(&mut backpressure.published.reply_bytes, port.reply_bytes / loops);
        let is_short = backpressure.must_limit_sockets() || backpressure.has_waiting_clients();
        let is_beginning = is_short && backpressure.limited_sweeps == 0;
        if is_short {
            backpressure.limited_sweeps = CALM_SWEEPS;
        }
        if !is_beginning && backpressure.sweep_at.is_some_and(|at| self.now < at) {
            return false;
        }
        let next = self.now + MEMORY_SWEEP_INTERVAL;
        if backpressure.limited_sweeps == 0 && !backpressure.ledger.holds_much() {
            // No event reports that another loop has filled the memory, and needs this loop to close its stalled clients.
            backpressure.sweep_at =
                (backpressure.ledger.loops > 1 && backpressure.ledger.port.used_bytes() > 0).then_some(next);
            // Without sweeps, nothing would correct the sum.
            published.socket_bytes.replace(&mut backpressure.published.socket_bytes, 0);
            return false;
        }
        backpressure.sweep_at = Some(next);
        backpressure.limited_sweeps = backpressure.limited_sweeps.saturating_sub(1);
        let limit = SocketLimit::fair(backpressure.ledger.shares, self.counts.clients());
        backpressure.socket_limit = limit.filter(|_| backpressure.limited_sweeps > 0);
        let (mut socket_bytes, mut largest_upload_bytes) = (0, 0);
        let mut ended_waits = Vec::new();
        for id in self.slots.ids() {
            if let Some(connection) = self.slots.get_mut(id).filter(|connection| !connection.is_peer()) {
                let has_awaited_turn = connection.memory.awaits_turn;
                backpressure.sweep_client(self.now, id, connection);
                if has_awaited_turn && !connection.memory.awaits_turn {
                    ended_waits.push(id);
                }
                socket_bytes += connection.memory.kernel.bytes();
                if connection.memory.upload.is_some() {
                    largest_upload_bytes =
                        largest_upload_bytes.max(backpressure.ledger.own_request_bytes(connection.memory.counted));
                }
            }
        }
        backpressure.ledger.port.largest_upload_bytes = largest_upload_bytes;
        published.socket_bytes.replace(&mut backpressure.published.socket_bytes, socket_bytes);
        for readers in &mut backpressure.waiting_readers {
            readers.retain(|(id, _)| self.slots.get(*id).is_some());
        }
        if backpressure.has_waiting_readers() || backpressure.ledger.owes_memory() {
            backpressure.ledger.pool.count_wait();
        }
        // A waiting client has no deadlines. The step after a write starts them again.
        ended_waits.into_iter().for_each(|id| self.schedule_write(id));
        true
    }

    /// Puts the waiting clients for which there is memory now on the ready list. The uploads behind the front of the queue get
    /// their check only after a sweep, because they may be thousands.
    pub fn resume_waiting(&mut self, has_swept: bool) {
        let (port, uploads) = (self.backpressure.ledger.port, &self.backpressure.uploads);
        for id in if has_swept { Vec::from_iter(uploads.all()) } else { Vec::from_iter(uploads.front(&port)) } {
            if self.get(id).is_some_and(|connection| connection.memory.awaits_window) {
                self.ration_window(id);
            }
            if self.get(id).is_some_and(|connection| connection.memory.awaits_turn)
                && self.readable_client(id).is_some()
            {
                self.make_ready(id);
            }
        }
        let mut used_bytes = port.reply_bytes;
        let limits = [port.moderate_reply_bytes_max(ReplyKind::Read), port.reply_bytes_max(ReplyKind::Read)];
        for (queue, bytes_max) in limits.into_iter().enumerate() {
            // A sweep frees the memory of stalled readers, and the oldest waiting readers may have stalled too. So that memory goes to
            // the newest readers without unread output.
            let mut position = if has_swept { self.backpressure.waiting_readers[queue].len() } else { 0 };
            while used_bytes < bytes_max {
                let readers = &mut self.backpressure.waiting_readers[queue];
                let has_read_all = |id| self.slots.get(id).is_some_and(|client| client.memory.kernel.output_bytes == 0);
                position = readers.range(..position).rposition(|(id, _)| has_read_all(*id)).unwrap_or(0);
                let Some((id, reply_bytes)) = readers.remove(position) else { break };
                let Some(connection) = self.slots.get_mut(id) else { continue };
                connection.memory.is_waiting_reader = false;
                if let Some(client) = connection.ordered() {
                    client.pipeline.requests.admit_moderate_reply();
                }
                used_bytes += reply_bytes;
                self.make_ready(id);
            }
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl ClientMemory {
    fn check_invariants(&self, id: ConnectionId, connection: &OpenConnection) {
        let counted = self.counted;
        assert!(
            counted.exempt_bytes <= counted.request_bytes && counted.request_bytes <= self.buffered_bytes,
            "{id:?} counts more than it holds: {self:?}"
        );
        assert!(
            self.upload.is_some() || !(self.awaits_turn || self.has_had_slow_turn),
            "{id:?} has no queued upload: {self:?}"
        );
        if connection.is_peer() {
            let is_counted = counted.request_bytes + counted.reply_bytes + counted.socket_bytes > 0;
            assert!(
                !is_counted && self.upload.is_none() && !self.is_waiting_reader,
                "the peer {id:?} counts as a client: {self:?}"
            );
        } else if connection.is_listed() {
            // The loop counts the connection again when it serves it.
        } else if let super::connection::ConnectionRole::Multiplexed(client) = &connection.role {
            let needs_ticket = self.awaits_window && client.pending_input().bytes > 0;
            assert!(!needs_ticket || self.upload.is_some(), "nothing will widen the window of {id:?}: {self:?}");
        } else {
            assert_eq!(self.buffered_bytes, connection.buffered_bytes(), "the buffers of {id:?}");
        }
    }
}

#[cfg(any(test, feature = "mutants"))]
impl Backpressure {
    /// These parts may differ from a fresh loop: the shares and loans, and the figures that only a check of the memory updates. Those are
    /// the port's backlog, its largest upload, and the published requests and replies.
    pub fn check_idle(&self) {
        assert_eq!((self.sweep_at, self.limited_sweeps), (None, 0), "the sweeps of an idle loop");
        assert!(
            !self.has_waiting_clients(),
            "clients wait at an idle loop: {:?}, {:?}",
            self.uploads,
            self.waiting_readers
        );
        self.ledger.pool.check_idle();
    }
}

#[cfg(any(test, feature = "mutants"))]
impl ConnectionTable {
    /// The loop takes its next turn at `wakes_at`, unless an event comes earlier.
    pub(super) fn check_backpressure(&self, wakes_at: Option<Instant>) {
        let backpressure = &self.backpressure;
        backpressure.ledger.check_invariants();
        let mut buffered_bytes = 0;
        for (id, connection) in self.entries() {
            connection.memory.check_invariants(id, connection);
            buffered_bytes += connection.memory.buffered_bytes;
        }
        assert_eq!(backpressure.buffered_bytes, buffered_bytes, "the buffers of the loop's connections");
        backpressure
            .uploads
            .check_invariants(self.entries().filter_map(|(id, connection)| Some((id, connection.memory.upload?))));
        let readers = backpressure.waiting_readers.iter().flatten().map(|(id, _)| id);
        self.check_list("waiting readers", readers, |connection| connection.memory.is_waiting_reader);

        let Backpressure { sweep_at, limited_sweeps, socket_limit, published, .. } = backpressure;
        assert!(*limited_sweeps <= CALM_SWEEPS, "the sockets stay limited for {limited_sweeps} sweeps");
        assert!(*limited_sweeps > 0 || socket_limit.is_none(), "no sweep will lift {socket_limit:?}");
        let has_waiting_clients = backpressure.has_waiting_clients();
        let Some(sweep_at) = *sweep_at else {
            assert!(
                !has_waiting_clients,
                "no sweep will resume {:?} and {:?}",
                backpressure.uploads, backpressure.waiting_readers
            );
            assert_eq!(
                (*limited_sweeps, published.socket_bytes),
                (0, 0),
                "the limited sweeps and published sockets without a sweep"
            );
            return;
        };
        let latest =
            if backpressure.ledger.loops > 1 && has_waiting_clients { self.now + FREED_MEMORY_RETRY } else { sweep_at };
        assert!(
            wakes_at.is_some_and(|at| at <= latest),
            "the loop wakes at {wakes_at:?}, but must check the memory at {latest:?}"
        );
    }
}
