//! `raftkv quota`: the bounds of prefixes, and their use.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{ArgGroup, Args, Subcommand};
use raftkv_api::access::{AccessChange, AccessQuery, AccessReport, Quota, QuotaInfo};
use raftkv_base::counted;
use raftkv_base::words::shell_word;
use raftkv_client::{Client, Error};
use raftkv_json::quota_json;
use serde_json::json;

use super::key_args::bytes_of;
use super::{another_answer, change, done, fail, query_by, read_for_warning, refused, send_by, show, word_text};
use crate::Exit;
use crate::arguments::client::{PrefixFlag, ServerArgs, number_within};
use crate::arguments::pasted::warn_about_pattern;
use crate::arguments::units::Unit;
use crate::output::print_error;
use crate::output::readable::{self, Style};
use crate::output::table::{aligned, or_dash};
use raftkv_args::invisible::Invisible;

/// Limits the bytes and the keys below a prefix
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv quota set shop/ --bytes 100MiB --keys 50000
  raftkv quota change shop/ --bytes 2GiB    keeps the bound on keys
  raftkv quota list

A quota holds for all users, also while authentication is off. Deletes always work. See raftkv manual \
security#quotas-and-rate-limits.")]
pub struct QuotaArgs {
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Subcommand, Debug)]
enum QuotaCommand {
    /// Sets the quota of a prefix. It replaces both bounds of an earlier quota; quota change keeps the other bound
    #[command(group = ArgGroup::new("bounds").required(true).multiple(true).args(["bytes", "keys"]))]
    #[command(after_help = "Example:\n  raftkv quota set shop/ --bytes 100MiB --keys 50000")]
    Set {
        #[command(flatten)]
        quota: OneQuotaArgs,
        /// The most bytes of keys and values, as in 4096, 64KiB, 100MiB or 2GiB [default: no bound]
        #[arg(long, value_name = "SIZE", value_parser = Unit::BYTES.within(1..=u64::MAX))]
        bytes: Option<u64>,
        /// The most keys [default: no bound]
        #[arg(long, value_name = "COUNT", value_parser = number_within(1..=u64::MAX))]
        keys: Option<u64>,
    },
    /// Changes or removes one bound of a quota, and keeps the other bound
    #[command(after_help = "Example:\n  raftkv quota change shop/ --bytes 2GiB")]
    Change(ChangeArgs),
    /// Removes the quota of a prefix
    Remove(OneQuotaArgs),
    /// Shows all quotas and their use in a table
    List(ServerArgs),
}

#[derive(Args, Debug)]
struct OneQuotaArgs {
    /// The prefix of the stored keys, such as a user's home
    prefix: OsString,
    #[command(flatten)]
    _prefix_flag: PrefixFlag,
    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("bounds").required(true).multiple(true).args(["bytes", "no_bytes", "keys", "no_keys"]))]
struct ChangeArgs {
    #[command(flatten)]
    quota: OneQuotaArgs,
    /// The new bound on the bytes of keys and values, as in 4096, 64KiB, 100MiB or 2GiB [default: unchanged]
    #[arg(long, value_name = "SIZE", value_parser = Unit::BYTES.within(1..=u64::MAX))]
    bytes: Option<u64>,
    /// Remove the bound on bytes
    #[arg(long, conflicts_with = "bytes")]
    no_bytes: bool,
    /// The new bound on the number of keys [default: unchanged]
    #[arg(long, value_name = "COUNT", value_parser = number_within(1..=u64::MAX))]
    keys: Option<u64>,
    /// Remove the bound on keys
    #[arg(long, conflicts_with = "keys")]
    no_keys: bool,
}

pub fn run(args: QuotaArgs) -> Exit {
    match args.command {
        QuotaCommand::Set { quota: target, bytes, keys } => {
            let quota = Quota { bytes: bytes.unwrap_or(0), keys: keys.unwrap_or(0) };
            set(&target, quota).unwrap_or_else(|error| fail(&target.server, &error))
        }
        QuotaCommand::Change(args) => change_bounds(&args).unwrap_or_else(|error| fail(&args.quota.server, &error)),
        QuotaCommand::Remove(OneQuotaArgs { prefix, server, .. }) => {
            change(&server, AccessChange::RemoveQuota { prefix: bytes_of(&prefix) })
        }
        QuotaCommand::List(server) => match quotas(&mut server.client()) {
            Ok(quotas) => {
                let object = json!({ "quotas": Vec::from_iter(quotas.iter().map(quota_json)) });
                show(&server, &object, &table(&quotas, Style::for_stdout()))
            }
            Err(error) => fail(&server, &error),
        },
    }
}

fn quotas(client: &mut Client) -> Result<Vec<QuotaInfo>, Error> {
    match query_by(client, AccessQuery::Quotas)? {
        AccessReport::Quotas(quotas) => Ok(quotas),
        _ => Err(another_answer()),
    }
}

fn find(client: &mut Client, prefix: &Bytes) -> Result<Option<QuotaInfo>, Error> {
    Ok(quotas(client)?.into_iter().find(|info| info.prefix == *prefix))
}

fn set(target: &OneQuotaArgs, quota: Quota) -> Result<Exit, Error> {
    let mut client = target.server.client();
    let prefix = bytes_of(&target.prefix);
    let found = read_for_warning(&mut client, |reader| find(reader, &prefix))?.flatten();
    send_by(&mut client, AccessChange::SetQuota { prefix: prefix.clone(), quota }.into())?;
    warn_about_prefix(&prefix);
    let Some(QuotaInfo { quota: old, used, .. }) = found else { return Ok(done(&target.server)) };
    warn_if_exceeded(quota, used);
    let warn = |bound: String, option: String| {
        print_error(&format!(
            "warning: quota set replaces both bounds, so it has removed the bound of {bound}; to get it back, run raftkv \
             quota change {} {option}",
            target.prefix_word()
        ))
    };
    if old.bytes > 0 && quota.bytes == 0 {
        warn(readable::size(old.bytes), format!("--bytes {}", old.bytes));
    }
    if old.keys > 0 && quota.keys == 0 {
        warn(counted(old.keys, "key", "keys"), format!("--keys {}", old.keys));
    }
    Ok(done(&target.server))
}

/// A quota with a mistaken prefix bounds nothing, and nobody notices that.
fn warn_about_prefix(prefix: &[u8]) {
    warn_about_pattern(prefix);
    if let Some(invisible) = str::from_utf8(prefix).ok().and_then(Invisible::in_text) {
        print_error(&format!("warning: {}", invisible.with_column("the prefix")));
    }
}

fn warn_if_exceeded(quota: Quota, used: Quota) {
    if quota.used_ratio(used) > 1.0 {
        print_error(&format!(
            "warning: the prefix holds {} and {}, which exceeds the new quota; writes that add to the excess fail from now on",
            counted(used.keys, "key", "keys"),
            readable::size(used.bytes)
        ));
    }
}

/// The log can only replace both bounds, and has no condition for that. So another change can come between the read and
/// the write. The cluster counts all changes of users, roles and quotas, and this count reveals the other change.
fn change_bounds(args: &ChangeArgs) -> Result<Exit, Error> {
    let server = &args.quota.server;
    let prefix = bytes_of(&args.quota.prefix);
    let mut client = server.client();
    let changes_before = count_changes(&mut client)?;
    let found = find(&mut client, &prefix)?;
    let quota = args.apply(found.as_ref().map(|info| info.quota)).map_err(refused)?;
    send_by(&mut client, AccessChange::SetQuota { prefix, quota }.into())?;
    if let Some(info) = found {
        warn_if_exceeded(quota, info.used);
    }
    let was_alone = count_changes(&mut client).is_ok_and(|changes| changes == changes_before + 1);
    if !was_alone {
        print_error(
            "warning: the quota is changed, but somebody may have changed users, roles or quotas at the same moment. If \
             that was this quota, one of the two changes may be lost; check raftkv quota list",
        );
    }
    Ok(show(server, &json!({ "ok": true, "concurrent_change": !was_alone }), "OK\n"))
}

fn count_changes(client: &mut Client) -> Result<u64, Error> {
    match query_by(client, AccessQuery::Status)? {
        AccessReport::Status(status) => Ok(status.changes),
        _ => Err(another_answer()),
    }
}

impl OneQuotaArgs {
    fn prefix_word(&self) -> String {
        shell_word(&self.prefix.to_string_lossy())
    }
}

impl ChangeArgs {
    /// The quota after this change.
    fn apply(&self, old: Option<Quota>) -> Result<Quota, String> {
        let prefix = self.quota.prefix_word();
        let old = old.ok_or_else(|| {
            format!("{prefix} has no quota; raftkv quota list shows the quotas, and raftkv quota set adds one")
        })?;
        let quota = Quota {
            bytes: if self.no_bytes { 0 } else { self.bytes.unwrap_or(old.bytes) },
            keys: if self.no_keys { 0 } else { self.keys.unwrap_or(old.keys) },
        };
        if quota == Quota::default() {
            return Err(format!("the quota would have no bound left; to remove it, run raftkv quota remove {prefix}"));
        }
        Ok(quota)
    }
}

fn bound(limit: u64) -> Option<u64> {
    (limit > 0).then_some(limit)
}

fn table(quotas: &[QuotaInfo], style: Style) -> String {
    let size = |bytes: u64| if style == Style::Terminal { readable::size(bytes) } else { bytes.to_string() };
    let mut rows = vec![["PREFIX", "BYTES", "BYTES MAX", "KEYS", "KEYS MAX"].map(String::from)];
    rows.extend(quotas.iter().map(|QuotaInfo { prefix, quota, used }| {
        let bytes_max = or_dash(bound(quota.bytes).map(size));
        let keys_max = or_dash(bound(quota.keys));
        [word_text(prefix), size(used.bytes), bytes_max, used.keys.to_string(), keys_max]
    }));
    aligned(&rows)
}
