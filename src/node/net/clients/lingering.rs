//! Closes a connection gracefully. During these last steps, the connection *lingers* ([`ConnectionRole::Lingering`]).
//!
//! If a socket is closed with unread input, the kernel resets the connection, and the client may lose its last reply.
//! So the event loop first writes the remaining output and shuts down its side. The loop then reads and drops all input
//! until the client closes too.

use crate::clients::NextStep;
use crate::clients::budget::TurnBudget;
use crate::connections::connection::{ConnectionRole, OpenConnection};

/// Which directions of a lingering connection are still open. The table shows the next state after each of the two
/// events.
///
/// | state | the loop has written all output, and shuts down its side | the client ends its input |
/// |---|---|---|
/// | `BothOpen` | `InputOpen` | `OutputOpen` |
/// | `OutputOpen` | `BothEnded` | |
/// | `InputOpen` | | `BothEnded` |
///
/// The loop closes the socket at `BothEnded`, after an error, or at the deadline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LingerState {
    BothOpen,
    OutputOpen,
    InputOpen,
    BothEnded,
}

impl LingerState {
    fn is_output_open(self) -> bool {
        matches!(self, LingerState::BothOpen | LingerState::OutputOpen)
    }

    fn end_input(&mut self) {
        *self = if self.is_output_open() { LingerState::OutputOpen } else { LingerState::BothEnded };
    }

    fn end_output(&mut self) {
        *self = match self {
            LingerState::BothOpen | LingerState::InputOpen => LingerState::InputOpen,
            LingerState::OutputOpen | LingerState::BothEnded => LingerState::BothEnded,
        };
    }
}

/// Reads and drops input, at most `reads_max` times. Returns whether the socket may hold more input.
pub fn drop_input(
    connection: &mut OpenConnection,
    chunk: &mut [u8],
    reads_max: usize,
    budget: &mut TurnBudget,
) -> bool {
    for _ in 0..reads_max {
        if !connection.readable {
            return false;
        }
        match connection.read(chunk) {
            Ok(Some(0)) | Err(_) => {
                connection.readable = false;
                if let ConnectionRole::Lingering { state, .. } = &mut connection.role {
                    state.end_input();
                }
            }
            Ok(read) => budget.spend(read.unwrap_or(0)),
        }
    }
    true
}

/// Writes at most `bytes_max` of the remaining output, and shuts down the output once all of it is written.
pub fn write_output(connection: &mut OpenConnection, bytes_max: usize, budget: &mut TurnBudget) -> NextStep {
    let mut result = connection.flush(bytes_max).map(|bytes| budget.spend(bytes));
    let may_write_more = connection.may_write_more();
    let ConnectionRole::Lingering { output, reason, state, .. } = &mut connection.role else {
        return NextStep::Wait;
    };
    if result.is_ok() && output.is_empty() && state.is_output_open() {
        state.end_output();
        result = connection.transport.end_output();
    }
    if result.is_err() || *state == LingerState::BothEnded {
        NextStep::Close(*reason)
    } else if may_write_more {
        NextStep::Continue
    } else {
        NextStep::Wait
    }
}
