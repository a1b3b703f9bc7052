//! etcd's view of the history, and `kv/compaction`.
//!
//! In etcd, a watch can begin at each readable revision. Here, it needs the revision before its first one. So the gateway hides
//! the store's oldest revision, and calls the next one the *compacted* revision.
//!
//! On an idle cluster, the oldest revision is the current one. The store then remembers the keys that this revision has changed,
//! so a watch can begin there too.

use raftkv_base::api::{Action, Condition, Error, ErrorCode, Request, Transaction};
use raftkv_base::{Instruction, Revision, RoutineResult};

use super::error::GatewayError;
use super::message::JsonMessage;
use super::object::JsonObject;
use super::{GatewayStep, read_revisions, run};

pub fn compacted_revision(result: &RoutineResult) -> Revision {
    result.oldest.next()
}

pub fn compacted(result: &RoutineResult) -> GatewayError {
    Error::new(ErrorCode::RevisionCompacted, format!("the history begins with revision {}", compacted_revision(result)))
        .into()
}

/// Makes a revision that changes no key. Clients such as Patroni watch from the revision of their last read. A new, restored or
/// long idle cluster has no history for that watch, so they would try again for ever.
pub fn empty_revision() -> Request {
    const KEY: &str = "\0revision";
    Transaction::new().when(Condition::absent(KEY)).then(Action::put(KEY, "")).then(Action::delete(KEY)).into()
}

pub fn compact(mut message: JsonMessage) -> GatewayStep {
    let wanted = Revision(message.number("revision")?.max(0).unsigned_abs());
    read_revisions(move |now, _| {
        if wanted > now.revision {
            return Err(
                Error::new(ErrorCode::RevisionFuture, format!("the current revision is {}", now.revision)).into()
            );
        }
        if now.oldest > Revision::ZERO && wanted <= compacted_revision(&now) {
            Err(compacted(&now))
        } else {
            trim(wanted.prev())
        }
    })
}

/// Each step drops a bounded part.
fn trim(oldest: Revision) -> GatewayStep {
    run(Instruction::Trim(oldest), move |now, site| {
        if now.oldest < oldest.min(now.revision) {
            trim(oldest)
        } else {
            JsonObject::answer(site, now.revision).respond()
        }
    })
}
