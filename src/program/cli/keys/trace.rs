//! `--trace`, and the timelines after an answer.

use std::time::{Duration, Instant};

use bytes::BytesMut;
use clap::Args;
use raftkv_base::brief;
use raftkv_client::Client;
use raftkv_json::trace_json;

use crate::output::{Format, emit, print_error};
use crate::{Exit, output};

#[derive(Args, Clone, Copy, Debug, Default)]
pub struct TraceArgs {
    /// After the answer, print how long each stage of the request took on each node
    #[arg(long)]
    trace: bool,
}

impl TraceArgs {
    /// Runs `command`, which prints its answer. A missing trace does not change the exit status.
    pub fn run(self, mut client: Client, format: Format, command: impl FnOnce(&mut Client) -> Exit) -> Exit {
        if !self.trace {
            return command(&mut client);
        }
        client.begin_trace();
        let began = Instant::now();
        let exit = command(&mut client);
        let text = end(&mut client, format, Some(began.elapsed()));
        if format == Format::Raw {
            output::tell(&text);
        } else if exit != Exit::Unreachable {
            emit(&text);
        }
        exit
    }
}

/// Ends the client's trace, and formats it. The reason for a missing trace goes to standard error. `command_took` includes
/// the client's own work.
pub fn end(client: &mut Client, format: Format, command_took: Option<Duration>) -> BytesMut {
    let timelines = client.end_trace().unwrap_or_else(|error| {
        print_error(&format!("the node sent no trace: {}", error.message()));
        Vec::new()
    });
    let mut out = BytesMut::new();
    if format == Format::Json {
        let mut trace = trace_json(&timelines);
        if let Some(took) = command_took {
            trace["command_took_ns"] = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX).into();
        }
        output::line(&mut out, &trace);
        return out;
    }
    out.extend_from_slice(raftkv_wire::timelines_text(&timelines).as_bytes());
    if let Some(took) = command_took {
        let line = format!("command: {} in all, with connecting, the session, and further attempts\n", brief(took));
        out.extend_from_slice(line.as_bytes());
    }
    out
}
