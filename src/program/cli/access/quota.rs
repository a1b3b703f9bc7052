//! `raftkv quota`: the bounds of prefixes, and their use.

use std::ffi::OsString;

use clap::{ArgGroup, Args, Subcommand};
use raftkv_api::access::{AccessChange, AccessQuery, AccessReport, Quota, QuotaInfo};
use raftkv_http::json::quota_json;
use serde_json::json;

use super::key_args::bytes_of;
use super::{another_answer, change, fail, query, show, word_text};
use crate::Exit;
use crate::arguments::client::{ServerArgs, number_within};
use crate::arguments::units::Unit;
use crate::output::table::{aligned, or_dash};

/// Limits the bytes and the keys below a prefix
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv quota set shop/ --bytes 100MiB --keys 50000
  raftkv quota list

A quota holds for all users, also while authentication is off. Deletes always work. See raftkv manual users.")]
pub struct QuotaArgs {
    #[command(subcommand)]
    command: QuotaCommand,
}

#[derive(Subcommand, Debug)]
enum QuotaCommand {
    /// Sets the quota of a prefix. It replaces both bounds of an earlier one
    #[command(group = ArgGroup::new("bounds").required(true).multiple(true).args(["bytes", "keys"]))]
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
    server: ServerArgs,
}

pub fn run(args: QuotaArgs) -> Exit {
    match args.command {
        QuotaCommand::Set { quota: OneQuotaArgs { prefix, server }, bytes, keys } => {
            let quota = Quota { bytes: bytes.unwrap_or(0), keys: keys.unwrap_or(0) };
            change(&server, AccessChange::SetQuota { prefix: bytes_of(&prefix), quota })
        }
        QuotaCommand::Remove(OneQuotaArgs { prefix, server }) => {
            change(&server, AccessChange::RemoveQuota { prefix: bytes_of(&prefix) })
        }
        QuotaCommand::List(server) => match query(&server, AccessQuery::Quotas) {
            Ok(AccessReport::Quotas(quotas)) => {
                show(&server, &json!({ "quotas": Vec::from_iter(quotas.iter().map(quota_json)) }), &table(&quotas))
            }
            Ok(_) => fail(&server, &another_answer()),
            Err(error) => fail(&server, &error),
        },
    }
}

fn bound(limit: u64) -> Option<u64> {
    (limit > 0).then_some(limit)
}

fn table(quotas: &[QuotaInfo]) -> String {
    let mut rows = vec![["PREFIX", "BYTES", "BYTES MAX", "KEYS", "KEYS MAX"].map(String::from)];
    rows.extend(quotas.iter().map(|QuotaInfo { prefix, quota, used }| {
        let [bytes_max, keys_max] = [quota.bytes, quota.keys].map(|limit| or_dash(bound(limit)));
        [word_text(prefix), used.bytes.to_string(), bytes_max, used.keys.to_string(), keys_max]
    }));
    aligned(&rows)
}
