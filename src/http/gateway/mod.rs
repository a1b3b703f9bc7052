//! etcd's JSON gateway: `/version` and `/v3/`. It follows etcd 3.4; `raftkv manual etcd` lists the differences.
//!
//! | file | content |
//! |---|---|
//! | `message`, `object`, `error` | the JSON of requests, of answers, and of errors |
//! | `range` | reads in pages, with etcd's filters and orders |
//! | `txn` | puts, deletes and transactions, each as one routine |
//! | `history` | compaction, and etcd's view of the oldest revision |
//! | `lease`, `watch`, `cluster` | the other services |
//! | `stream` | the body of a watch, with or without chunks |

mod cluster;
mod error;
mod history;
mod lease;
mod message;
mod object;
mod range;
mod stream;
mod txn;
mod watch;

pub use cluster::version;
use error::{GatewayError, GrpcCode};
use message::JsonMessage;
use raftkv_base::api::{Error, Outcome, Request};
use raftkv_base::{Instruction, RoutineResult};

use super::request::HttpRequest;
use super::routes::{HttpStep, Site};

type GatewayStep = Result<HttpStep, GatewayError>;

/// The rest of a path that belongs to the gateway.
pub fn method_of(path: &str) -> Option<&str> {
    path.strip_prefix("/v3/").or(path.strip_prefix("/v3beta/"))
}

pub fn serve(request: &HttpRequest, site: &Site) -> HttpStep {
    dispatch(request, site).unwrap_or_else(GatewayError::step)
}

fn dispatch(request: &HttpRequest, site: &Site) -> GatewayStep {
    let message = || JsonMessage::only(&request.body);
    match method_of(&request.path).unwrap_or_default() {
        "kv/range" => range::serve(message()?, site),
        "kv/put" => txn::serve_put(message()?),
        "kv/deleterange" => txn::serve_delete(message()?),
        "kv/txn" => txn::serve_txn(message()?),
        "kv/compaction" => history::compact(message()?),
        "lease/grant" => lease::grant(message()?),
        "lease/keepalive" => lease::keep_alive(&request.body),
        "lease/revoke" | "kv/lease/revoke" => lease::revoke(message()?),
        "lease/timetolive" | "kv/lease/timetolive" => lease::time_to_live(message()?),
        "lease/leases" | "kv/lease/leases" => lease::list(),
        "watch" => watch::serve(request, site),
        "cluster/member/list" => cluster::members(site),
        "maintenance/status" => cluster::status(),
        // Clients go on without a token after this sentence.
        "auth/authenticate" => {
            Err(GatewayError::of_etcd(GrpcCode::FailedPrecondition, "authentication is not enabled"))
        }
        _ => {
            Err(GatewayError::new(GrpcCode::Unimplemented, "raftkv does not have this method; see raftkv manual etcd"))
        }
    }
}

fn ask(request: Request, then: impl FnOnce(Result<Outcome, Error>, &Site) -> GatewayStep + 'static) -> GatewayStep {
    request.check()?;
    Ok(HttpStep::Ask(request, Box::new(|outcome, site| Ok(then(outcome, site).unwrap_or_else(GatewayError::step)))))
}

fn run(root: Instruction, then: impl FnOnce(RoutineResult, &Site) -> GatewayStep + 'static) -> GatewayStep {
    ask(root.into(), |outcome, site| then(routine_result(outcome)?, site))
}

fn routine_result(outcome: Result<Outcome, Error>) -> Result<RoutineResult, GatewayError> {
    match outcome? {
        Outcome::Routine(result) => Ok(*result),
        _ => Err(GatewayError::unexpected()),
    }
}

fn read_revisions(then: impl FnOnce(RoutineResult, &Site) -> GatewayStep + 'static) -> GatewayStep {
    run(Instruction::nothing(), then)
}
