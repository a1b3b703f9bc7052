//! Sends a write to the leader while the clients write nothing. They may only read, wait for a faulty node, or meet a full store.
//!
//! The write deletes a key that never exists. Each version knows that request, and no limit on the data refuses it.

use crate::bounds::PROBE_ANSWER_MAX;
use crate::client::monitor::MONITOR;
use crate::prelude::*;

const PROBE_INTERVAL: Time = 500 * MILLI;

#[derive(Default)]
pub struct Probe {
    /// The connection of the unanswered write.
    conn: Option<u32>,
    sent_at: Time,
    input: BytesMut,
}

impl World {
    pub(super) fn maybe_probe(&mut self) {
        let Probe { conn, sent_at, .. } = self.availability.probe;
        let is_due = sent_at.max(self.availability.gap.written_at) + PROBE_INTERVAL <= self.now;
        let Some(leader) = self.leader_slot().filter(|_| is_due && !self.is_silent_phase()) else { return };
        if let Some(conn) = conn {
            if self.conns[conn].at == leader && self.now < sent_at + PROBE_ANSWER_MAX {
                return;
            }
            self.close_to_server(conn);
        }
        let request = Request::Write(Operation::Delete { key: Bytes::from_static(b"probe") });
        let conn = self.open_connection(MONITOR, leader);
        self.send_frame(conn, 0, &request, IfNotLeading::Refuse);
        self.availability.probe = Probe { conn: Some(conn), sent_at: self.now, input: BytesMut::new() };
    }

    pub fn on_input_for_probe(&mut self, conn: u32, received: &SocketInput) {
        let probe = &mut self.availability.probe;
        if probe.conn != Some(conn) {
            return;
        }
        if let SocketInput::Bytes(bytes) = received {
            probe.input.extend_from_slice(bytes);
            let Some((_, answer)) = take_frame(&mut probe.input) else { return };
            if answer.is_ok() {
                self.availability.gap.written_at = self.now;
            } else if answer.is_err_and(|error| error.code == ErrorCode::NoSpace)
                && let Err(violation) =
                    self.availability.full_disks.on_probe_refused(probe.sent_at, self.now, self.checks.commit.last())
            {
                self.availability.violation.get_or_insert(violation);
            }
        }
        probe.conn = None;
        self.close_to_server(conn);
    }
}
