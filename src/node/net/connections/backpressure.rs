//! Counts the memory of one event loop's connections, and makes clients wait while memory is short. [`crate::memory`] explains
//! the rules.
//!
//! While the clients hold much memory, the loop also visits them all at regular times. Such a *sweep* measures their sockets, and
//! notes which clients make progress. While memory is short, it also limits the sockets.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use raftkv_base::guard::{Guard, holds};
use raftkv_base::lowered;
use raftkv_interthread::events::ConnectionId;
use raftkv_interthread::memory_shares::PublishedMemory;

use crate::connections::ConnectionTable;
use crate::connections::connection::OpenConnection;
use crate::memory::ledger::{CountedMemory, MemoryLedger, UNCOUNTED_BYTES};
use crate::memory::progress::{ClientProgress, Observation};
use crate::memory::socket_buffers::{KernelMemory, fair_limit_bytes};
use crate::memory::upload_queue::{UploadQueue, UploadTicket};
use crate::{AnswerKind, MemoryPressure};

pub const MEMORY_SWEEP_INTERVAL: Duration = Duration::from_millis(100);
/// The sockets stay limited for this many sweeps after a shortage, because loads come in waves.
const CALM_SWEEPS: u32 = 30;
/// No event reports that another loop has freed memory. So a loop with waiting clients checks again after this time.
const FREED_MEMORY_RETRY: Duration = Duration::from_millis(2);
/// The loop measures a socket after it has written this much to it.
const UNMEASURED_BYTES_MAX: u64 = 32 * 1024;
/// An upload is slow if less than this has arrived between two sweeps.
const FAST_UPLOAD_BYTES_MIN: u64 = 64 * 1024;

/// The part of a connection's state that belongs to this file.
#[derive(Debug, Default)]
pub struct ClientMemory {
    /// All buffers at their last count, for the metrics.
    buffered_bytes: usize,
    pub counted: CountedMemory,
    pub progress: ClientProgress,
    upload: Option<UploadTicket>,
    /// The client has input, which the loop may not read yet.
    pub awaits_turn: bool,
    /// The client is in [`Backpressure::waiting_readers`].
    is_waiting_reader: bool,
    /// The socket's running totals at its last measurement, and at the last sweep.
    measured_written_bytes: u64,
    swept_read_bytes: u64,
    pub kernel: KernelMemory,
}

pub(super) struct Backpressure {
    ledger: MemoryLedger,
    /// The sum of [`ClientMemory::buffered_bytes`].
    buffered_bytes: usize,
    uploads: UploadQueue,
    /// The clients whose read waits for memory, each with the size of its answer.
    waiting_readers: VecDeque<(ConnectionId, usize)>,
    sweep_at: Option<Instant>,
    /// The sweeps for which the sockets still stay limited.
    limited_sweeps: u32,
    socket_limit_bytes: Option<usize>,
    /// This loop's part of [`PublishedMemory::socket_bytes`].
    published_socket_bytes: usize,
}

impl Backpressure {
    pub fn new(ledger: MemoryLedger) -> Backpressure {
        Backpressure {
            ledger,
            buffered_bytes: 0,
            uploads: UploadQueue::default(),
            waiting_readers: VecDeque::new(),
            sweep_at: None,
            limited_sweeps: 0,
            socket_limit_bytes: None,
            published_socket_bytes: 0,
        }
    }

    pub fn on_accepted(&self, connection: &mut OpenConnection) {
        connection.transport.socket.limit_buffers(self.socket_limit_bytes);
    }

    /// Stops counting a connection that closes, moves to another loop, or turns out to be a peer.
    pub fn release(&mut self, id: ConnectionId, connection: &mut OpenConnection) {
        let mut memory = std::mem::take(&mut connection.memory);
        connection.shared_output = Default::default();
        self.buffered_bytes -= memory.buffered_bytes;
        self.ledger.replace(&mut memory.counted, CountedMemory::default());
        self.end_upload(id, &mut memory);
    }

    // ---- counting ------------------------------------------------------------------------------------------

    /// Counts the present size of this connection's buffers.
    #[inline]
    pub fn recount(&mut self, id: ConnectionId, connection: &mut OpenConnection) {
        let bytes = connection.buffered_bytes();
        let bytes_before = std::mem::replace(&mut connection.memory.buffered_bytes, bytes);
        self.buffered_bytes = self.buffered_bytes - bytes_before + bytes;
        if bytes.max(bytes_before) > lowered!(UNCOUNTED_BYTES) || connection.memory.upload.is_some() {
            self.recount_large(id, connection);
        }
    }

    #[inline(never)]
    fn recount_large(&mut self, id: ConnectionId, connection: &mut OpenConnection) {
        if connection.is_peer() {
            return;
        }
        let answer_bytes = connection.answer_bytes();
        let pending = connection.pending_input();
        let memory = &mut connection.memory;
        let counted = CountedMemory {
            request_bytes: memory.buffered_bytes.saturating_sub(answer_bytes + lowered!(UNCOUNTED_BYTES)),
            answer_bytes: answer_bytes.saturating_sub(lowered!(UNCOUNTED_BYTES)),
            ..memory.counted
        };
        self.ledger.replace(&mut memory.counted, counted);
        match &mut memory.upload {
            Some(upload) if upload.request_number != pending.request_number || pending.bytes == 0 => {
                self.end_upload(id, memory)
            }
            Some(upload) => self.uploads.on_growth(id, upload, pending.incomplete_bytes),
            None => {}
        }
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
        if !connection.writable || self.ledger.port().should_share_output() {
            connection.share_output(self.ledger.pool());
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
    /// All reads are small then. A read can't stop at the end of a request, and the bytes after that end wait in memory.
    #[cold]
    fn ration_input(&mut self, id: ConnectionId, connection: &mut OpenConnection, clients: usize) -> Option<usize> {
        let pending = connection.pending_input();
        let port = *self.ledger.port();
        let small_bytes = port.small_requests_bytes(clients);
        let memory = &mut connection.memory;
        if pending.bytes < small_bytes || !holds(Guard::BufferBounded) {
            self.end_upload(id, memory);
            return Some(small_bytes - pending.bytes % small_bytes);
        }
        let upload = memory.upload.get_or_insert_with(|| {
            let mut upload = self.uploads.begin(id, pending.request_number);
            self.uploads.on_growth(id, &mut upload, pending.incomplete_bytes);
            upload
        });
        memory.awaits_turn = !self.uploads.admits(id, upload, memory.counted.request_bytes, &port);
        if !memory.awaits_turn {
            return Some(small_bytes);
        }
        if let Some(client) = connection.multiplexed() {
            client.has_awaited_turn = true;
        }
        None
    }

    fn end_upload(&mut self, id: ConnectionId, memory: &mut ClientMemory) {
        memory.awaits_turn = false;
        if let Some(upload) = memory.upload.take() {
            self.uploads.end(id, upload);
        }
    }

    // ---- sweeps --------------------------------------------------------------------------------------------

    fn has_waiting_clients(&self) -> bool {
        !self.uploads.is_empty() || !self.waiting_readers.is_empty()
    }

    fn is_short(&self) -> bool {
        self.ledger.port().is_short() || self.ledger.are_sockets_tight()
    }

    /// Whether no client holds or awaits counted memory. This is the usual case.
    #[inline]
    fn is_idle(&self) -> bool {
        self.sweep_at.is_none() && !self.ledger.is_in_use() && !self.has_waiting_clients()
    }

    /// The next time at which the loop must look at the memory, even if no event comes.
    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        let sweep_at = self.sweep_at?;
        Some(if self.ledger.is_shared() && self.has_waiting_clients() { now + FREED_MEMORY_RETRY } else { sweep_at })
    }

    fn publish_socket_bytes(&mut self, published: &PublishedMemory, bytes: usize) {
        let before = std::mem::replace(&mut self.published_socket_bytes, bytes);
        if before != bytes {
            published.replace_socket_bytes(before, bytes);
        }
    }

    fn sweep_client(&mut self, id: ConnectionId, connection: &mut OpenConnection) {
        connection.transport.socket.limit_buffers(self.socket_limit_bytes);
        let had_content = connection.memory.kernel.bytes() > 0;
        if had_content || connection.readable || !connection.writable {
            self.measure_socket(connection);
        }
        let is_held_back = connection.has_wanted_input();
        let observation = Observation {
            read_bytes: connection.read_bytes,
            written_bytes: connection.output_deadline.written,
            kernel: connection.memory.kernel,
            has_unread_input: connection.readable,
            owes_input: connection.pending_input().incomplete_bytes > 0 && connection.wants_input() && !is_held_back,
            has_blocked_output: connection.has_output() && !connection.writable,
        };
        let memory = &mut connection.memory;
        memory.progress.observe(&observation);
        let arrived_bytes =
            observation.read_bytes - std::mem::replace(&mut memory.swept_read_bytes, observation.read_bytes);
        if let Some(upload) = memory.upload.as_mut().filter(|_| !is_held_back && arrived_bytes < FAST_UPLOAD_BYTES_MIN)
        {
            self.uploads.mark_slow(id, upload);
            memory.awaits_turn = false;
        }
    }
}

impl ConnectionTable {
    #[inline]
    pub fn ledger(&self) -> &MemoryLedger {
        &self.backpressure.ledger
    }

    #[inline]
    pub fn ledger_mut(&mut self) -> &mut MemoryLedger {
        &mut self.backpressure.ledger
    }

    /// The buffers of this loop's connections, without the shared output.
    pub fn buffered_bytes(&self) -> usize {
        self.backpressure.buffered_bytes
    }

    #[inline]
    pub fn memory_pressure(&self) -> MemoryPressure {
        self.ledger().port().pressure()
    }

    /// See [`crate::PortState::was_recently_short`].
    #[inline]
    pub fn was_recently_short(&self) -> bool {
        self.backpressure.limited_sweeps > 0 || self.ledger().port().is_short()
    }

    /// Counts the present size of this connection's buffers.
    pub fn recount_memory(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id) {
            self.backpressure.recount(id, connection);
        }
    }

    /// Moves the connection's output into the port's pool.
    pub fn share_output(&mut self, id: ConnectionId) {
        if let Some(connection) = self.slots.get_mut(id) {
            connection.share_output(self.backpressure.ledger.pool());
            self.backpressure.recount(id, connection);
            self.backpressure.ledger.refresh();
        }
    }

    /// Returns the client if the loop may read its input now, and the most bytes for that read. A client that must wait for
    /// memory becomes ready in [`ConnectionTable::resume_waiting`].
    #[inline]
    pub fn readable_client(&mut self, id: ConnectionId) -> Option<(&mut OpenConnection, usize)> {
        let connection = self.slots.get_mut(id).filter(|connection| connection.has_wanted_input())?;
        let backpressure = &mut self.backpressure;
        if !backpressure.ledger.port().must_uploads_take_turns() && backpressure.uploads.is_empty() {
            return Some((connection, usize::MAX));
        }
        let bytes_max = backpressure.ration_input(id, connection, self.counts.clients())?;
        Some((connection, bytes_max))
    }

    /// The counted memory of the client whose upload is the first in line.
    pub fn first_upload_bytes(&self) -> usize {
        let first = self.backpressure.uploads.front(self.ledger().port()).next();
        first.and_then(|id| self.get(id)).map_or(0, |client| client.memory.counted.request_bytes)
    }

    /// Lets a client wait until there is memory for an answer of `answer_bytes`.
    #[cold]
    pub fn await_answer_memory(&mut self, id: ConnectionId, answer_bytes: usize) {
        if let Some(connection) = self.slots.get_mut(id)
            && !std::mem::replace(&mut connection.memory.is_waiting_reader, true)
        {
            self.backpressure.waiting_readers.push_back((id, answer_bytes));
        }
    }

    /// Whether the loop must call [`ConnectionTable::sweep_if_due`] and [`ConnectionTable::resume_waiting`] in this turn.
    #[inline]
    pub fn needs_memory_check(&self) -> bool {
        !self.backpressure.is_idle()
    }

    /// Returns whether it has swept. The first sweep of a shortage comes at once, because sockets fill within milliseconds.
    pub fn sweep_if_due(&mut self, published: &PublishedMemory) -> bool {
        let backpressure = &mut self.backpressure;
        let is_short = backpressure.is_short() || backpressure.has_waiting_clients();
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
                (backpressure.ledger.is_shared() && backpressure.ledger.has_buffers()).then_some(next);
            // Without sweeps, nothing would correct the sum.
            backpressure.publish_socket_bytes(published, 0);
            return false;
        }
        backpressure.sweep_at = Some(next);
        backpressure.limited_sweeps = backpressure.limited_sweeps.saturating_sub(1);
        let limit_bytes = fair_limit_bytes(backpressure.ledger.shares().port_sockets_bytes(), self.counts.clients());
        backpressure.socket_limit_bytes = limit_bytes.filter(|_| backpressure.limited_sweeps > 0);
        let mut socket_bytes = 0;
        for id in self.slots.ids() {
            if let Some(connection) = self.slots.get_mut(id).filter(|connection| !connection.is_peer()) {
                backpressure.sweep_client(id, connection);
                socket_bytes += connection.memory.kernel.bytes();
            }
        }
        backpressure.publish_socket_bytes(published, socket_bytes);
        backpressure.waiting_readers.retain(|(id, _)| self.slots.get(*id).is_some());
        if !backpressure.waiting_readers.is_empty() || backpressure.ledger.owes_memory() {
            backpressure.ledger.pool().count_wait();
        }
        true
    }

    /// Puts the waiting clients for which there is memory now on the ready list.
    pub fn resume_waiting(&mut self) {
        let port = *self.ledger().port();
        for id in Vec::from_iter(self.backpressure.uploads.front(&port)) {
            if self.get(id).is_some_and(|connection| connection.memory.awaits_turn)
                && self.readable_client(id).is_some()
            {
                self.make_ready(id);
            }
        }
        let mut free_bytes = port.answer_bytes_max(AnswerKind::Read).saturating_sub(port.answer_bytes);
        while free_bytes > 0
            && let Some((id, answer_bytes)) = self.backpressure.waiting_readers.pop_front()
        {
            let Some(connection) = self.slots.get_mut(id) else { continue };
            connection.memory.is_waiting_reader = false;
            free_bytes = free_bytes.saturating_sub(answer_bytes);
            self.make_ready(id);
        }
    }
}
