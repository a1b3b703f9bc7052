//! `--holder` of `raftkv lock` and `raftkv elect`: shows who has a lock, without joining its queue.

use std::ops::ControlFlow;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use clap::Args;
use raftkv_client::{Candidate, Client, Error, LockQueue, Observer};
use raftkv_json::bytes_json;
use serde_json::json;

use super::retries::Retries;
use super::watch::end_with_reader;
use crate::keys::single::failed;
use crate::output::{Format, emit, emit_part, placeholder};
use crate::{Exit, output};

#[derive(Args, Debug)]
#[group(conflicts_with_all = ["command", "ttl", "wait", "value"])]
pub struct HolderArgs {
    /// Run no command. Print the value of the holder. If there is no holder, only a terminal or --watch gets (nil)
    #[arg(long)]
    pub holder: bool,
    /// With --holder: print a further line whenever the holder changes, until Ctrl-C
    #[arg(long, requires = "holder")]
    watch: bool,
    /// With --holder: if there is no holder, print nothing and exit with status 5
    #[arg(short = 'e', long, requires = "holder", conflicts_with = "watch")]
    exit_status: bool,
    /// With --holder: print each line as a JSON object with the fields held, value and lease
    #[arg(long, requires = "holder")]
    json: bool,
}

pub fn run(client: &mut Client, queue: Result<LockQueue, Error>, args: &HolderArgs) -> Exit {
    let format = if args.json { Format::Json } else { Format::Text };
    let shown = queue.and_then(|queue| queue.observe(client)).and_then(|observer| match observer.leader() {
        _ if args.watch => follow(observer, format),
        None if args.exit_status => Ok(Exit::Absent),
        None if !args.json => Ok(emit(placeholder::for_stdout(placeholder::NIL).as_bytes())),
        holder => Ok(emit(&line(holder, format))),
    });
    shown.unwrap_or_else(|error| failed(&error, format))
}

fn follow(mut observer: Observer, format: Format) -> Result<Exit, Error> {
    end_with_reader();
    loop {
        if let ControlFlow::Break(exit) = emit_part(&line(observer.leader(), format)) {
            return Ok(exit);
        }
        await_other_holder(&mut observer)?;
    }
}

fn await_other_holder(observer: &mut Observer) -> Result<(), Error> {
    loop {
        // A finite wait lets a success end a series of failures, even if the holder stays.
        let wait = || observer.wait_changed(Duration::from_secs(5));
        if Retries::default().repeat("the watch waits, and its last line may be outdated", wait)? {
            return Ok(());
        }
    }
}

fn line(holder: Option<&Candidate>, format: Format) -> BytesMut {
    let mut out = BytesMut::new();
    if format == Format::Json {
        let value = holder.map(|holder| bytes_json(&holder.value));
        let lease = holder.map(|holder| holder.lease.to_string());
        output::line(&mut out, &json!({ "held": holder.is_some(), "value": value, "lease": lease }));
        return out;
    }
    let Some(holder) = holder else { return placeholder::NIL.into() };
    raftkv_wire::write_value(&holder.value, &mut out);
    out.put_u8(b'\n');
    out
}
