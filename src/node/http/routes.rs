//! Checks a request against the rules of its listener, and finds the handler for its path. Runs on an event loop of the
//! HTTP port.
//!
//! A handler must not block the loop. It returns an [`HttpStep`] instead, which the exchange carries out (see
//! `exchange`).

use raftkv_api::ReplyResult;
use raftkv_api::{CapacityLimit, Error, ErrorCode, Instruction, Outcome, Request, RoutineResult};
use raftkv_net::{LACKS_MEMORY, PortState};

use super::gateway::GatewayCall;
use super::port::Site;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::{
    access, activity, events, folders, gateway, history, keys, monitoring, origin, page, probes, token, transaction,
};

const WATCH_PATH: &str = "/v1/watch";

const TLS_REQUIRED: &str = "this node requires https, and a client's certificate unless it has --tls-mode login: \
     curl --cacert ca.pem --cert cert.pem --key key.pem";

/// Whether a connection meets the port's demand for a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientTrust {
    Trusted,
    /// The client lacks the required certificate. At most, it may use the health probes.
    Untrusted,
}

pub type Handled = Result<HttpStep, HttpError>;
/// The rest of a handler, which runs when the node has answered.
pub type Continuation = Box<dyn FnOnce(ReplyResult, &Site) -> Handled + Send>;

pub enum HttpStep {
    Respond(HttpResponse),
    /// Sends a request to the node, and continues with its answer.
    Ask(Request, Continuation),
    /// Runs a call of etcd's gateway.
    Call(Box<GatewayCall>),
    /// Sends one part of an answer of unknown length. Only the first part has a `head`. The `next` step runs when the
    /// client has read this part.
    Stream {
        head: Option<Box<HttpResponse>>,
        part: Vec<u8>,
        next: Option<Box<HttpStep>>,
    },
}

pub fn ask(request: Request, then: impl FnOnce(ReplyResult, &Site) -> Handled + Send + 'static) -> Handled {
    request.check()?;
    Ok(HttpStep::Ask(request, Box::new(then)))
}

pub fn run_routine(root: Instruction, then: impl FnOnce(RoutineResult, &Site) -> Handled + Send + 'static) -> Handled {
    ask(root.into(), |answer, site| {
        let Outcome::Routine(result) = answer? else { return unexpected() };
        then(*result, site)
    })
}

pub fn respond(response: HttpResponse) -> Handled {
    Ok(HttpStep::Respond(response))
}

pub fn unexpected() -> Handled {
    Err(Error::unexpected_reply().into())
}

pub fn is_watch(request: &HttpRequest) -> bool {
    request.path == WATCH_PATH
}

pub fn is_probe(request: &HttpRequest) -> bool {
    request.path == "/health" || request.path == "/ready" || probes::has_checks(request)
}

pub fn is_metrics(request: &HttpRequest) -> bool {
    request.path == "/metrics"
}

pub fn route(request: HttpRequest, caller: ClientTrust, port: &PortState, site: &Site) -> Handled {
    let path = request.path.as_str();
    if caller == ClientTrust::Untrusted && (site.rules.has_strict_probes || !is_probe(&request)) {
        return Err(Error::new(ErrorCode::TlsRequired, TLS_REQUIRED).into());
    }
    let is_for_operators =
        || matches!(path, "/metrics" | "/version" | "/v1/status" | "/v1/slow" | "/v1/node" | "/v1/login");
    // The gateway refuses its calls in its own format.
    if port.lacks_memory && !is_probe(&request) && !is_for_operators() && gateway::method_of(path).is_none() {
        site.shared.refusals.count(CapacityLimit::Buffers);
        return Err(Error::new(ErrorCode::Busy, LACKS_MEMORY).into());
    }
    site.rules.check_path(&request)?;
    origin::check(&request, site)?;
    // A browser's preflight request needs only the headers that the exchange adds.
    if origin::allowed_origin(&request, site).is_some() && request.method == "OPTIONS" {
        return respond(HttpResponse::new(200, "text/plain; charset=utf-8", ""));
    }
    let (methods, handler): (&str, &dyn Fn(HttpRequest) -> Handled) = match path {
        // HAProxy probes with OPTIONS by default.
        "/health" => ("GET, HEAD, OPTIONS", &|request| probes::health(request, site)),
        "/ready" => ("GET, HEAD, OPTIONS", &|request| probes::ready(&request, caller, site)),
        "/metrics" => ("GET, HEAD", &|_| monitoring::metrics()),
        "/v1/status" => ("GET, HEAD", &|_| monitoring::status()),
        "/v1/slow" => ("GET, HEAD", &|_| monitoring::slow()),
        "/v1/node" => ("GET, HEAD", &|request| monitoring::node(&request, site)),
        "/v1/next-step" => ("GET, HEAD", &|_| monitoring::next_step()),
        "/v1/prefixes" => ("GET, HEAD", &|request| monitoring::prefixes(&request)),
        "/v1/user" => ("GET, HEAD", &|request| super::user::own(&request)),
        "/v1/keys" => ("GET, HEAD", &|request| keys::list(&request)),
        "/v1/history" => ("GET, HEAD", &|request| history::versions(&request)),
        WATCH_PATH => ("GET", &|request| events::watch(&request, port, site)),
        "/v1/txn" => ("POST", &|request| transaction::run(&request)),
        "/version" => ("GET, HEAD", &|_| respond(gateway::version())),
        _ if gateway::method_of(path).is_some() => ("POST", &|request| Ok(gateway::serve(&request, port, site))),
        _ if path.starts_with(keys::PATH) => ("GET, HEAD, PUT, DELETE", &keys::one),
        "/v1/activity" => ("GET, HEAD", &|request| activity::recent(&request)),
        "/v1/load" => ("GET, HEAD", &|request| activity::load::of_member(&request, site)),
        "/v1/folder" => ("GET, HEAD", &|request| folders::list(&request)),
        "/v1/databases" => ("GET, HEAD", &|request| folders::databases(&request)),
        "/v1/access" => ("GET, HEAD", &|request| access::describe(&request)),
        "/v1/login" => ("POST", &|request| token::issue(&request)),
        _ if probes::has_checks(&request) => ("GET, HEAD, OPTIONS", &|request| probes::run_checks(&request)),
        _ if page::has_file(path) => ("GET, HEAD", &|request| respond(page::file(&request.path))),
        _ => {
            let known = "/, /health, /ready, /livez, /readyz, /metrics, /v1/status, /v1/slow, /v1/kv/KEY, /v1/keys, \
                         /v1/history, /v1/prefixes, /v1/node, /v1/user, /v1/watch, /v1/txn, /v1/activity, /v1/folder, \
                         /v1/databases, /v1/access, /v1/login, /v1/next-step, /v1/load, /version, /v3/";
            return Err(HttpError::new(404, "unknown_command", format!("this path is unknown; the paths are {known}")));
        }
    };
    if methods.split(", ").all(|method| method != request.method) {
        let error = HttpError::new(405, "unknown_command", format!("this path takes only {methods}"));
        return respond(error.response().with("Allow", methods));
    }
    // Refuse a compressed body. The store would keep the compressed bytes, and readers could not tell that they are
    // compressed.
    if request.header("content-encoding").is_some_and(|coding| !coding.eq_ignore_ascii_case("identity")) {
        return Err(HttpError::bad("send the body without Content-Encoding"));
    }
    handler(request)
}
