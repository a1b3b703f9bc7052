//! Warns a person whose `raftkv put` makes an expiring key permanent.
//!
//! The answer to a put does not mention the old TTL, so the warning needs further requests. Scripts must not pay for
//! them, so the command asks only if both of its outputs go to a terminal.

use bytes::Bytes;
use raftkv_api::{Lifetime, TimeLeft};
use raftkv_client::{Client, Error};

use crate::access::{own, read_for_warning};
use crate::output::readable::{self, Style};

/// Call this before the put, and print the warning after its success.
pub fn warning_for_put(client: &mut Client, key: &Bytes, lifetime: Option<Lifetime>) -> Result<Option<String>, Error> {
    if lifetime.is_some() || Style::for_stdout() == Style::Pipe || Style::for_stderr() == Style::Pipe {
        return Ok(None);
    }
    Ok(read_for_warning(client, |reader| time_left(reader, key))?.flatten().map(warning))
}

/// A user who may only write must not appear in the audit log with a refused read.
fn time_left(client: &mut Client, key: &Bytes) -> Result<Option<TimeLeft>, Error> {
    if own::may_read(client, key)? { client.key_time_left(key.clone()) } else { Ok(None) }
}

fn warning(TimeLeft { time, lease, .. }: TimeLeft) -> String {
    let (loss, option) = match lease {
        Some(id) => (format!("it has left lease {id}"), format!("--lease {id}")),
        None => (format!("its TTL had {} left", readable::duration(time)), "--ttl".to_string()),
    };
    format!("warning: the key is permanent now; {loss}. To let it expire, repeat the put with {option}")
}
