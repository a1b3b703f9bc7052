//! `raftkv redis`: the cluster's setting for the clients of Redis.

use std::ffi::OsString;

use bytes::Bytes;
use clap::{Args, Subcommand};
use raftkv_api::access::{AccessChange, AccessQuery, AccessReport};
use raftkv_json::bytes_json;
use serde_json::json;

use super::key_args::bytes_of;
use super::{another_answer, change, confinement, fail, misused, query, show, word_text};
use crate::Exit;
use crate::arguments::client::{PrefixFlag, ServerArgs};

/// Confines the clients of Redis to a prefix
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv redis prefix redis/
  raftkv redis prefix

With the prefix redis/, the key k of a Redis client is stored as redis/k. So FLUSHALL can't reach the keys of other \
clients. The command moves no keys. A user with a home keeps that home. See raftkv manual redis.")]
pub struct RedisArgs {
    #[command(subcommand)]
    command: RedisCommand,
}

#[derive(Subcommand, Debug)]
enum RedisCommand {
    /// Sets the prefix, or shows it
    Prefix {
        /// The new prefix. End it with a separator, such as /
        prefix: Option<OsString>,
        #[command(flatten)]
        _prefix_flag: PrefixFlag,
        /// Let the clients see all keys again
        #[arg(long, conflicts_with = "prefix")]
        remove: bool,
        #[command(flatten)]
        server: ServerArgs,
    },
}

pub fn run(RedisArgs { command: RedisCommand::Prefix { prefix, remove, server, .. } }: RedisArgs) -> Exit {
    // An empty prefix comes from an unset variable of a shell, and would confine nothing.
    if prefix.as_ref().is_some_and(|prefix| prefix.is_empty()) {
        return misused("the prefix is empty; to let the clients of Redis see all keys again, use --remove");
    }
    if let Some(prefix) = prefix.as_ref().map(bytes_of).or(remove.then(Bytes::new)) {
        if let Err(exit) = confinement::check(&server, &prefix) {
            return exit;
        }
        return change(&server, AccessChange::SetRedisPrefix(prefix));
    }
    match query(&server, AccessQuery::RedisPrefix) {
        Ok(AccessReport::RedisPrefix(prefix)) if prefix.is_empty() => {
            show(&server, &json!({ "prefix": null }), "no prefix: the clients of Redis see all keys\n")
        }
        Ok(AccessReport::RedisPrefix(prefix)) => {
            show(&server, &json!({ "prefix": bytes_json(&prefix) }), &format!("{}\n", word_text(&prefix)))
        }
        Ok(_) => fail(&server, &another_answer()),
        Err(error) => fail(&server, &error),
    }
}
