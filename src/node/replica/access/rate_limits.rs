//! Chooses the budget of [`Rates`] that pays for a user's request. Pure; runs on the consensus thread.
//!
//! A rate limit must end none of the user's leases. So other requests can use up neither the keep-alives, nor the new
//! connection that a holder needs for them.

use std::time::Duration;

use raftkv_api::{Error, Instruction, LeaseCommand, Request};
use raftkv_auth::{Rates, Rights};
use raftkv_base::Moment;
use raftkv_base::guard::{Guard, mutant};
use raftkv_interthread::events::{Origin, ReplyAddress};
use raftkv_kv::View;

/// A client's greeting is the first request of its connection, or follows its login.
const GREETING_SEQUENCE_MAX: u64 = 1;

pub fn admit(
    rates: &mut Rates,
    view: View<'_>,
    rights: &Rights,
    now: Moment,
    origin: Origin,
    request: &Request,
) -> Result<(), Error> {
    let unnumbered = request.unnumbered();
    if let Request::Lease(LeaseCommand::Keep(id)) = *unnumbered
        && !mutant(Guard::KeepAliveRateApart)
    {
        let may_keep = || view.authorizer(origin.requester.caller).enforce(unnumbered).is_ok();
        let find_ttl =
            || view.live_lease(id).ok().filter(|_| may_keep()).map(|lease| Duration::from_millis(lease.ttl_ms));
        return rates.admit_keep_alive(now, rights, id, find_ttl);
    }
    if is_later_part(request) {
        return rates.admit_later_part(now, rights);
    }
    let requests = match request {
        Request::WriteGroup(group) => group.len() as u32,
        // See `AccessControl::shorten_limited_pipeline`.
        Request::Script(_) => 1,
        _ => origin.requests.into(),
    };
    let admitted = rates.admit(now, rights, requests);
    // Each such greeting needs a new connection, which costs the node more than the reply.
    if admitted.is_err() && is_greeting(origin, request) && view.owned_lease_count(rights.id) > 0 {
        return Ok(());
    }
    admitted
}

/// raftkv's clients send no keep-alive before the node's status has shown that it belongs to their cluster.
fn is_greeting(origin: Origin, request: &Request) -> bool {
    matches!((origin.address, request), (ReplyAddress::Connection(..), Request::Status))
        && origin.sequence <= GREETING_SEQUENCE_MAX
}

fn is_later_part(request: &Request) -> bool {
    let Request::Routine(routine) = request else { return false };
    matches!(routine.root(), Instruction::DeleteList(part) if part.number > 0)
}
