//! Keeps the pages of other sites out. A browser sends their requests to loopback too, and adds its user's certificate.
//!
//! | a foreign page | is stopped by |
//! |---|---|
//! | points its own DNS name at this node | `Host`, which must be an IP address or one of this node's names |
//! | sends a request by script, or embeds an answer | `Origin` and `Sec-Fetch-Site` |
//! | submits a form in an old browser | the header `X-Raftkv`, which each write under `/v1/` needs |
//!
//! etcd's clients send no such header. Under `/v3/`, `Origin` stops a form; browsers have sent it with each `POST` since 2019.
//!
//! A load balancer may send the name of its pool as `Host`. So the probes take any `Host`, and give no details to a request with a foreign `Host`.
//!
//! The rules of a listener can admit fewer or more hosts, and the pages of chosen sites (CORS). etcd's clients reach a node under
//! names that it can't know, such as the short name of a Service. So a node that runs as etcd takes any `Host` on etcd's paths, if
//! the request has no `Origin`. A foreign page can send only `GET` and `HEAD` without that header, and these reach no keys there.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use raftkv_base::guard::{Guard, mutant};

use super::page;
use super::port::Site;
use super::request::HttpRequest;
use super::response::{HttpError, HttpResponse};
use super::rules::HostRule;

#[derive(Clone, Copy)]
enum RefusalKind {
    ForeignHost,
    UnlistedHost,
    ForeignOrigin,
    MissingWriteHeader,
}

/// One flag for each [`RefusalKind`] that the log has shown. Many clients hide the answer from their operator. Any web page can
/// cause refusals, so the log shows only the first one of each kind.
#[derive(Debug, Default)]
pub struct LoggedRefusals([AtomicBool; 4]);

/// Browsers always send the header. Clients of HTTP/1.0 need not.
fn authority_of(request: &HttpRequest) -> &str {
    request.header("host").unwrap_or("localhost")
}

pub fn has_own_host(request: &HttpRequest, site: &Site) -> bool {
    is_own(host_of(authority_of(request)), site)
}

/// The entry of the listener's origins that admits the request's page. raftkv's own paths admit no other site.
#[inline]
pub fn allowed_origin<'a>(request: &HttpRequest, site: &'a Site) -> Option<&'a Arc<str>> {
    let admits = |allowed: &str| request.header("origin").is_some_and(|origin| allowed == "*" || allowed == origin);
    site.rules.origins.iter().find(|allowed| admits(allowed) && !request.path.starts_with("/v1/"))
}

/// Lets the pages of `origin` read the answer.
#[cold]
pub fn share_with(origin: &str, response: HttpResponse) -> HttpResponse {
    response
        .with("Access-Control-Allow-Origin", origin)
        .with("Access-Control-Allow-Methods", "POST, GET, OPTIONS, PUT, DELETE")
        .with("Access-Control-Allow-Headers", "accept, content-type, authorization")
}

#[cold]
fn refuse(kind: RefusalKind, request: &HttpRequest, site: &Site) -> HttpError {
    let host = host_of(authority_of(request));
    let option = site.rules.hosts_option;
    let (status, why) = match kind {
        RefusalKind::ForeignHost => {
            (403, format!("{host:.255} is no name of this node; use its IP address, or start it with {option} NAME"))
        }
        RefusalKind::UnlistedHost => (421, format!("{host:.255} is no name of this node; add it to {option}")),
        RefusalKind::ForeignOrigin => (403, "the pages of other sites can't use this port".to_string()),
        RefusalKind::MissingWriteHeader => {
            (403, "a write needs the header X-Raftkv, which no web form can send: add -H 'X-Raftkv: 1'".to_string())
        }
    };
    if !site.logged_refusals.0[kind as usize].swap(true, Relaxed) {
        let origin = request.header("origin").map_or(String::new(), |origin| format!(" from {origin:.255}"));
        // The path is left out, because it may name a key.
        log::warn!("http: a request{origin} is refused: {why} (further refusals of this kind are not logged)");
    }
    HttpError::new(status, "forbidden", why)
}

fn takes_any_host(request: &HttpRequest, site: &Site) -> bool {
    let is_for_page = || request.path.starts_with("/v1/") || page::has_file(&request.path);
    site.rules.is_public(request)
        || (site.rules.hosts == HostRule::OwnForPages && request.header("origin").is_none() && !is_for_page())
}

pub fn check(request: &HttpRequest, site: &Site) -> Result<(), HttpError> {
    let authority = authority_of(request);
    if !has_own_host(request, site) && !takes_any_host(request, site) && !mutant(Guard::HostChecked) {
        let has_list = site.rules.hosts == HostRule::Listed;
        let kind = if has_list { RefusalKind::UnlistedHost } else { RefusalKind::ForeignHost };
        return Err(refuse(kind, request, site));
    }
    let is_same =
        |origin: &str| origin.split_once("://").is_some_and(|(_, other)| other.eq_ignore_ascii_case(authority));
    // Other sites may link to the page.
    let is_direct = |from: &str| from == "same-origin" || from == "none" || request.path == "/";
    let is_own_page =
        request.header("origin").is_none_or(is_same) && request.header("sec-fetch-site").is_none_or(is_direct);
    if !is_own_page && allowed_origin(request, site).is_none() && !mutant(Guard::OriginChecked) {
        return Err(refuse(RefusalKind::ForeignOrigin, request, site));
    }
    let needs_header = !request.only_reads() && request.path.starts_with("/v1/");
    if needs_header && request.header("x-raftkv").is_none() && !mutant(Guard::WriteHeaderRequired) {
        return Err(refuse(RefusalKind::MissingWriteHeader, request, site));
    }
    Ok(())
}

fn host_of(authority: &str) -> &str {
    let with_port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    with_port.map_or(authority, |(host, _)| host).trim_matches(['[', ']']).trim_end_matches('.')
}

fn is_own(host: &str, site: &Site) -> bool {
    // An IPv6 address without brackets can look like a host with a port.
    let is_listed = || site.names.iter().any(|name| name == host || host_of(name).eq_ignore_ascii_case(host));
    match site.rules.hosts {
        HostRule::Any => true,
        HostRule::Listed => is_listed(),
        HostRule::Own | HostRule::OwnForPages => {
            host.parse::<IpAddr>().is_ok()
                || host.eq_ignore_ascii_case("localhost")
                || is_listed()
                || site.certificates.as_ref().is_some_and(|certificates| certificates.trust().names(host))
        }
    }
}
