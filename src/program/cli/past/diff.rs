//! `raftkv diff`: shows what has changed below a prefix.

use std::ffi::OsString;
use std::ops::ControlFlow;
use std::path::PathBuf;

use bytes::{BufMut, BytesMut};
use clap::Args;
use raftkv_api::past::{Difference, KeyState, PastExpiry};
use raftkv_json::bytes_json;
use serde_json::{Value, json};

use super::comparison::{OldState, StateComparison};
use super::{Failure, named_keys, run_interruptible};
use crate::arguments::client::{PrefixFlag, TransferArgs};
use crate::backup::key_args::KeyArgs;
use crate::input::interrupt::Interrupt;
use crate::output::{emit_part, print_error};
use crate::when::When;
use crate::{Exit, output};

/// Lines are printed in parts of this size.
pub(super) const PART_BYTES: usize = 64 * 1024;

/// Shows what has changed below a prefix since a moment
#[derive(Args, Debug)]
#[command(after_help = "\
A line that begins with - shows a key's old value, and a line with + shows its new value. A line with ~ means that \
only the key's TTL or lease has changed.

WHEN is a revision, a duration before now, or a date. A date without a zone is local time.

Examples:
  raftkv diff config/ --from 10m
  raftkv diff config/ --from 4711 --to 4800
  raftkv diff '' --from '2026-12-24 18:30' --json | jq -r .key
  raftkv diff config/ --from-backup monday.backup")]
pub struct DiffArgs {
    #[command(flatten)]
    servers: TransferArgs,

    /// Only keys that start with this prefix. '' stands for all keys
    prefix: OsString,

    #[command(flatten)]
    _prefix_flag: PrefixFlag,

    /// Only the one key that equals PREFIX. --key means the same
    #[arg(long, alias = "key", conflicts_with = "prefix_flag")]
    exact: bool,

    /// The old moment
    #[arg(long, value_name = "WHEN", required_unless_present = "from_backup", allow_hyphen_values = true)]
    from: Option<When>,

    /// The new moment [default: now]
    #[arg(long, value_name = "WHEN", allow_hyphen_values = true)]
    to: Option<When>,

    /// Take the old state from this file of raftkv backup, or from this directory of raftkv backup --follow
    #[arg(long, value_name = "BACKUP")]
    from_backup: Option<PathBuf>,

    #[command(flatten)]
    keys: KeyArgs,

    /// Print one line of JSON for each key. Bytes that are not UTF-8 appear as {"hex": "..."}
    #[arg(long)]
    json: bool,
}

pub fn run(args: DiffArgs) -> Exit {
    let old = OldState::open(args.from, args.from_backup.as_deref(), &args.keys);
    run_interruptible(old, args.json, |old, interrupt| print(args, old, interrupt))
}

fn print(args: DiffArgs, old: OldState, interrupt: &Interrupt) -> Result<Exit, Failure> {
    let mut client = args.servers.client(interrupt);
    let mut comparison = StateComparison::begin(&mut client, named_keys(args.prefix, args.exact), old, args.to)?;
    let (mut out, mut counts) = (BytesMut::new(), Counts::default());
    while let Some(difference) = comparison.next(&mut client)? {
        counts.add(&difference);
        if args.json {
            output::line(&mut out, &difference_json(&difference));
        } else {
            write_lines(&difference, &mut out);
        }
        if out.len() >= PART_BYTES
            && let ControlFlow::Break(exit) = emit_part(&out.split())
        {
            return Ok(exit);
        }
    }
    let exit = output::emit(&out);
    let Counts { added, changed, deleted } = counts;
    let (old, new) = (&comparison.old_name, &comparison.new.name);
    print_error(&format!("from {old}, to {new}: {added} added, {changed} changed, {deleted} deleted"));
    if added + changed + deleted == 0 {
        comparison.explain_equality(&mut client)?;
    }
    Ok(exit)
}

/// The numbers of keys with each kind of difference.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    pub added: u64,
    pub changed: u64,
    pub deleted: u64,
}

impl Counts {
    pub fn add(&mut self, difference: &Difference) {
        match (&difference.old, &difference.new) {
            (None, _) => self.added += 1,
            (_, None) => self.deleted += 1,
            _ => self.changed += 1,
        }
    }
}

fn write_lines(Difference { key, old, new }: &Difference, out: &mut BytesMut) {
    let mut line = |sign: &[u8], state: &KeyState| {
        out.put_slice(sign);
        raftkv_wire::write_key(key, out);
        out.put_u8(b' ');
        raftkv_wire::write_value(&state.value, out);
        out.put_u8(b'\n');
    };
    match (old, new) {
        (Some(old), Some(new)) if old.value == new.value => line(b"~ ", new),
        _ => {
            old.iter().for_each(|old| line(b"- ", old));
            new.iter().for_each(|new| line(b"+ ", new));
        }
    }
}

pub fn difference_json(Difference { key, old, new }: &Difference) -> Value {
    let change = match (old, new) {
        (None, _) => "added",
        (_, None) => "deleted",
        _ => "changed",
    };
    let [old, new] = [old, new].map(|state| state.as_ref().map(state_json));
    json!({ "key": bytes_json(key), "change": change, "old": old, "new": new })
}

pub(super) fn state_json(KeyState { value, expiry }: &KeyState) -> Value {
    let lease = if let PastExpiry::Lease(id) = expiry { Some(id.to_string()) } else { None };
    json!({ "value": bytes_json(value), "expires": *expiry != PastExpiry::Never, "lease": lease })
}
