//! `lease/*`. These are the same leases as those of `raftkv lease`.

use std::time::Duration;
use std::vec;

use raftkv_base::api::{ErrorCode, LeaseCommand, LeaseResult, Outcome, Request};
use raftkv_base::limits::{GATEWAY_OPERATIONS_MAX, TTL_MAX};
use raftkv_base::{Instruction, InstructionResult, LeaseId, Revision, whole_ms};

use super::super::routes::Site;
use super::error::{GatewayError, GrpcCode};
use super::message::JsonMessage;
use super::object::{JsonObject, in_base64, respond_with};
use super::{GatewayStep, ask, read_revisions, run};

/// etcd raises a shorter time to live to this one.
const TTL_MIN_S: i64 = 2;

fn answer(site: &Site, revision: Revision, id: LeaseId) -> JsonObject {
    JsonObject::answer(site, revision).number("ID", id.0.cast_signed())
}

pub fn grant(mut message: JsonMessage) -> GatewayStep {
    let (id, ttl) = (message.lease("ID")?, Duration::from_secs(message.number("TTL")?.max(TTL_MIN_S).unsigned_abs()));
    if ttl > TTL_MAX {
        return Err(GatewayError::of_etcd(GrpcCode::OutOfRange, "too large lease TTL"));
    }
    let granted = move |site: &Site, revision, id| answer(site, revision, id).number("TTL", ttl.as_secs()).respond();
    if id.0 == 0 {
        return ask(Request::Lease(LeaseCommand::Grant { ttl }), move |outcome, site| match outcome? {
            Outcome::Lease { revision, result: LeaseResult::Granted(id) } => granted(site, revision, id),
            _ => Err(GatewayError::unexpected()),
        });
    }
    run(Instruction::Grant { id, ttl_ms: whole_ms(ttl) }, move |result, site| match result.returned {
        InstructionResult::Number(1) => granted(site, result.revision, id),
        _ => Err(GatewayError::of_etcd(GrpcCode::FailedPrecondition, "lease already exists")),
    })
}

pub fn revoke(mut message: JsonMessage) -> GatewayStep {
    ask(Request::Lease(LeaseCommand::End(message.lease("ID")?)), |outcome, site| match outcome? {
        Outcome::Lease { revision, .. } => JsonObject::answer(site, revision).respond(),
        _ => Err(GatewayError::unexpected()),
    })
}

pub fn keep_alive(body: &[u8]) -> GatewayStep {
    let ids: Result<Vec<_>, _> =
        JsonMessage::all(body, GATEWAY_OPERATIONS_MAX)?.iter_mut().map(|message| message.lease("ID")).collect();
    keep_next(ids?.into_iter(), String::new())
}

/// The answer for a lease that has ended is no error, but lacks the time to live.
fn keep_next(mut ids: vec::IntoIter<LeaseId>, lines: String) -> GatewayStep {
    let Some(id) = ids.next() else { return respond_with(lines) };
    let go_on = move |site: &Site, revision, ttl_s: u64| {
        keep_next(ids, lines + &answer(site, revision, id).number("TTL", ttl_s).in_stream().line())
    };
    ask(Request::Lease(LeaseCommand::Keep(id)), |outcome, site| match outcome {
        Ok(Outcome::Lease { revision, result: LeaseResult::Kept { ttl } }) => {
            go_on(site, revision, ttl.as_secs().max(1))
        }
        Ok(_) => Err(GatewayError::unexpected()),
        Err(error) if error.code == ErrorCode::LeaseExpired => read_revisions(|now, site| go_on(site, now.revision, 0)),
        Err(error) => Err(error.into()),
    })
}

pub fn time_to_live(mut message: JsonMessage) -> GatewayStep {
    let id = message.lease("ID")?;
    run(Instruction::Lease { id, with_keys: message.flag("keys")? }, move |result, site| {
        let head = answer(site, result.revision, id);
        let InstructionResult::Lease { left_ms, ttl_ms, keys } = result.returned else {
            return head.number("TTL", -1).respond();
        };
        head.number("TTL", left_ms / 1000)
            .number("grantedTTL", ttl_ms / 1000)
            .list("keys", keys.iter().map(|key| in_base64(key)))
            .respond()
    })
}

pub fn list() -> GatewayStep {
    run(Instruction::Leases, |result, site| {
        let InstructionResult::Leases(ids) = result.returned else { return Err(GatewayError::unexpected()) };
        let leases = ids.iter().map(|id| JsonObject::default().number("ID", id.0.cast_signed()));
        JsonObject::answer(site, result.revision).list("leases", leases).respond()
    })
}
