//! Conversion of lifetimes and leases between the program's types and prost's structs. A function returns `None` for a
//! message with a part that this version does not know.

use std::time::Duration;

use raftkv_base::{LeaseId, whole_ms};

use super::generated as proto;
use super::generated::lease_command::Command;
use super::generated::lease_done::Done;
use super::generated::put_expiring::Lifetime as ProtoLifetime;
use crate::{LeaseCommand, LeaseResult, Lifetime, TimeLeft};

pub fn lifetime_to_proto(lifetime: Lifetime) -> ProtoLifetime {
    match lifetime {
        Lifetime::Ttl(ttl) => ProtoLifetime::TtlMs(whole_ms(ttl)),
        Lifetime::Lease(id) => ProtoLifetime::Lease(id.0),
    }
}

pub fn lifetime_from_proto(lifetime: ProtoLifetime) -> Lifetime {
    match lifetime {
        ProtoLifetime::TtlMs(ttl_ms) => Lifetime::Ttl(Duration::from_millis(ttl_ms)),
        ProtoLifetime::Lease(id) => Lifetime::Lease(LeaseId(id)),
    }
}

pub fn command_to_proto(command: LeaseCommand) -> proto::LeaseCommand {
    let command = match command {
        LeaseCommand::Grant { ttl } => Command::GrantTtlMs(whole_ms(ttl)),
        LeaseCommand::Keep(id) => Command::Keep(id.0),
        LeaseCommand::End(id) => Command::End(id.0),
    };
    proto::LeaseCommand { command: Some(command) }
}

pub fn command_from_proto(command: proto::LeaseCommand) -> Option<LeaseCommand> {
    Some(match command.command? {
        Command::GrantTtlMs(ttl_ms) => LeaseCommand::Grant { ttl: Duration::from_millis(ttl_ms) },
        Command::Keep(id) => LeaseCommand::Keep(LeaseId(id)),
        Command::End(id) => LeaseCommand::End(LeaseId(id)),
    })
}

pub fn result_to_proto(result: LeaseResult) -> proto::LeaseDone {
    let done = match result {
        LeaseResult::Granted(id) => Done::Granted(id.0),
        LeaseResult::Kept { ttl } => Done::KeptTtlMs(whole_ms(ttl)),
        LeaseResult::Ended { keys } => Done::EndedKeys(keys),
    };
    proto::LeaseDone { done: Some(done) }
}

pub fn result_from_proto(done: proto::LeaseDone) -> Option<LeaseResult> {
    Some(match done.done? {
        Done::Granted(id) => LeaseResult::Granted(LeaseId(id)),
        Done::KeptTtlMs(ttl_ms) => LeaseResult::Kept { ttl: Duration::from_millis(ttl_ms) },
        Done::EndedKeys(keys) => LeaseResult::Ended { keys },
    })
}

pub fn left_to_proto(left: Option<TimeLeft>) -> proto::TimeLeft {
    let Some(TimeLeft { time, lease, keys }) = left else { return proto::TimeLeft::default() };
    proto::TimeLeft { time_ms: Some(whole_ms(time)), lease: lease.map(|id| id.0), keys }
}

/// Here, `None` is a valid answer: nothing expires.
pub fn left_from_proto(proto::TimeLeft { time_ms, lease, keys }: proto::TimeLeft) -> Option<TimeLeft> {
    Some(TimeLeft { time: Duration::from_millis(time_ms?), lease: lease.map(LeaseId), keys })
}
