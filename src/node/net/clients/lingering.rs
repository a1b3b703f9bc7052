//! The last steps of a connection that is [`ConnectionRole::Lingering`]: it writes its output, and drops all input.

use crate::clients::NextStep;
use crate::clients::budget::TurnBudget;
use crate::connections::connection::{ConnectionRole, OpenConnection};

/// Reads `reads_max` times at most. Returns whether more input may wait.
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
                if let ConnectionRole::Lingering { ended_input, .. } = &mut connection.role {
                    *ended_input = true;
                }
            }
            Ok(read) => budget.spend(read.unwrap_or(0)),
        }
    }
    true
}

pub fn write_output(connection: &mut OpenConnection, bytes_max: usize, budget: &mut TurnBudget) -> NextStep {
    let mut result = connection.flush(bytes_max).map(|bytes| budget.spend(bytes));
    let may_write_more = connection.may_write_more();
    let ConnectionRole::Lingering { output, reason, ended_output, ended_input, .. } = &mut connection.role else {
        return NextStep::Wait;
    };
    let is_written = output.is_empty();
    if result.is_ok() && is_written && !std::mem::replace(ended_output, true) {
        result = connection.transport.end_output();
    }
    if result.is_err() || (is_written && *ended_input) {
        NextStep::Close(*reason)
    } else if may_write_more {
        NextStep::Continue
    } else {
        NextStep::Wait
    }
}
