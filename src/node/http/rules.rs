//! The services of one listener, and the clients that it admits. Pure.

use std::sync::Arc;

use raftkv_etcd::{CallError, Code};

use crate::limits::GRPC_STREAMS_MAX;
use crate::request::HttpRequest;
use crate::response::HttpError;
use crate::routes::{is_metrics, is_probe};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Services {
    All,
    Grpc,
    /// Everything except gRPC.
    Http,
    /// Probes and metrics.
    Monitoring,
}

/// The values of `Host` that pass, besides [`crate::Site::names`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostRule {
    /// Each IP address, `localhost`, and the names in the certificate.
    Own,
    /// Like `Own` for the page, for `/v1/` and for a request with `Origin`. Other requests may have any `Host`.
    OwnForPages,
    /// No others.
    Listed,
    Any,
}

/// The default has the rules of `raftkv node --http`.
#[derive(Clone, Debug)]
pub struct ListenerRules {
    pub services: Services,
    /// The listener serves the gateway, the page and `/v1/`, if its services include them.
    pub has_json: bool,
    /// The gateway also changes members, moves the lead and sends snapshots.
    pub has_administration: bool,
    /// While authentication is on, the gateway refuses a certificate that names a user, as etcd's does.
    pub refuses_named_certificates: bool,
    /// The probes need the certificate that other requests need, and have etcd's statuses and bodies. `/ready` is absent, because it
    /// can write without a login.
    pub has_strict_probes: bool,
    /// `/metrics` needs no login, takes any `Host`, and names no clients.
    pub has_open_metrics: bool,
    pub hosts: HostRule,
    /// The option that adds host names, for the text of a refusal.
    pub hosts_option: &'static str,
    /// The origins of the other sites whose pages may use etcd's paths. `*` stands for all.
    pub origins: Vec<Arc<str>>,
    /// Most open streams of a connection in HTTP/2.
    pub streams_max: u32,
}

impl Default for ListenerRules {
    fn default() -> ListenerRules {
        ListenerRules {
            services: Services::All,
            has_json: true,
            has_administration: false,
            refuses_named_certificates: false,
            has_strict_probes: false,
            has_open_metrics: false,
            hosts: HostRule::Own,
            hosts_option: "--http-host",
            origins: Vec::new(),
            streams_max: GRPC_STREAMS_MAX,
        }
    }
}

impl ListenerRules {
    #[inline]
    pub(crate) fn check_grpc(&self) -> Result<(), CallError> {
        match self.services {
            Services::All | Services::Grpc => Ok(()),
            Services::Http | Services::Monitoring => Err(grpc_refusal()),
        }
    }

    pub(crate) fn check_path(&self, request: &HttpRequest) -> Result<(), HttpError> {
        let is_monitoring = || is_probe(request) || is_metrics(request);
        let why = match self.services {
            Services::Grpc => "this address serves only gRPC",
            Services::Monitoring if !is_monitoring() => {
                "this address serves only /health, /livez, /readyz and /metrics"
            }
            _ if !self.has_json && !is_monitoring() && request.path != "/version" => {
                "the gateway is off, so the paths are /health, /livez, /readyz, /metrics and /version"
            }
            _ if self.has_strict_probes && request.path == "/ready" => "this address has no /ready; use /readyz",
            _ => return Ok(()),
        };
        Err(HttpError::new(404, "unknown_command", why))
    }

    /// Whether the request needs no user, and may have any `Host`.
    pub(crate) fn is_public(&self, request: &HttpRequest) -> bool {
        is_probe(request) || (self.has_open_metrics && is_metrics(request))
    }
}

#[cold]
fn grpc_refusal() -> CallError {
    CallError::new(Code::Unimplemented, "this address serves no gRPC; use a client URL of the node")
}

#[cfg(test)]
mod tests {
    use raftkv_net::PortState;

    use super::*;
    use crate::Site;
    use crate::request::RequestParser;
    use crate::routes::{ClientTrust, HttpStep, route};

    /// A request that goes on to the node counts as 200.
    fn status_for(trust: ClientTrust, rules: &ListenerRules, target: &str, header: &str) -> u16 {
        let head = format!("{target} HTTP/1.1\r\n{header}\r\n\r\n");
        let request = RequestParser::default().take(&mut head.as_str().into()).unwrap().unwrap();
        let site = Site { names: vec!["db1".to_string()], rules: rules.clone(), ..Site::default() };
        match route(request, trust, &PortState::default(), &site) {
            Ok(HttpStep::Respond(response)) => response.status,
            Ok(_) => 200,
            Err(error) => error.response().status,
        }
    }

    fn status(rules: &ListenerRules, target: &str, header: &str) -> u16 {
        status_for(ClientTrust::Trusted, rules, target, header)
    }

    fn strict() -> ListenerRules {
        ListenerRules { has_strict_probes: true, has_open_metrics: true, ..ListenerRules::default() }
    }

    #[test]
    fn a_listener_has_only_the_paths_of_its_services() {
        let targets = [
            "GET /health",
            "GET /metrics",
            "GET /version",
            "POST /v3/kv/range",
            "GET /v1/keys",
            "GET /",
            "GET /ready?write",
        ];
        for (rules, served, has_grpc) in [
            (ListenerRules::default(), 7, true),
            (ListenerRules { services: Services::Http, ..strict() }, 6, false),
            (ListenerRules { has_json: false, ..strict() }, 3, true),
            (ListenerRules { services: Services::Monitoring, ..strict() }, 2, false),
            (ListenerRules { services: Services::Grpc, ..strict() }, 0, true),
        ] {
            for (index, target) in targets.into_iter().enumerate() {
                assert_eq!(status(&rules, target, ""), if index < served { 200 } else { 404 }, "{target}, {rules:?}");
            }
            assert_eq!(rules.check_grpc().is_ok(), has_grpc);
        }
    }

    #[test]
    fn strict_probes_and_open_metrics_need_the_certificate() {
        for target in ["GET /health", "GET /livez", "GET /metrics", "GET /version"] {
            assert_eq!(status_for(ClientTrust::Untrusted, &strict(), target, ""), 403, "{target}");
        }
        assert_eq!(status_for(ClientTrust::Untrusted, &ListenerRules::default(), "GET /health", ""), 200);
    }

    #[test]
    fn the_rule_for_hosts_holds_for_all_but_probes_and_open_metrics() {
        for (hosts, expected) in
            [(HostRule::Own, [200, 200, 403]), (HostRule::Listed, [200, 421, 421]), (HostRule::Any, [200; 3])]
        {
            let rules = ListenerRules { hosts, ..strict() };
            let headers = ["Host: db1:2379", "Host: 127.0.0.2", "Host: other.test"];
            assert_eq!(headers.map(|header| status(&rules, "POST /v3/kv/range", header)), expected);
            assert_eq!(["GET /readyz", "GET /metrics"].map(|target| status(&rules, target, headers[2])), [200; 2]);
        }
        assert_eq!(status(&ListenerRules::default(), "GET /metrics", "Host: other.test"), 403);
    }

    #[test]
    fn only_a_request_for_etcds_paths_without_an_origin_may_have_a_foreign_host() {
        let rules = ListenerRules { hosts: HostRule::OwnForPages, ..strict() };
        let targets = ["POST /v3/kv/range", "POST /v3beta/kv/range", "GET /version", "GET /v1/keys", "GET /"];
        for (headers, expected) in [
            ("Host: other.test", [200, 200, 200, 403, 403]),
            ("Host: other.test\r\nOrigin: http://other.test", [403; 5]),
            ("Host: other.test\r\nOrigin: null", [403; 5]),
            ("Host: other.test\r\nSec-Fetch-Site: cross-site", [403; 5]),
            ("Host: db1\r\nOrigin: http://db1", [200; 5]),
        ] {
            assert_eq!(targets.map(|target| status(&rules, target, headers)), expected, "{headers}");
        }
    }

    #[test]
    fn an_allowed_origin_reaches_only_the_paths_of_etcd() {
        let rules = ListenerRules { origins: vec!["http://a.test".into()], ..strict() };
        let targets = ["OPTIONS /v3/kv/put", "POST /v3/kv/put", "GET /v1/keys"];
        assert_eq!(targets.map(|target| status(&rules, target, "Origin: http://a.test")), [200, 200, 403]);
        assert_eq!(targets.map(|target| status(&rules, target, "Origin: http://b.test")), [403; 3]);
    }

    #[test]
    fn the_gateway_changes_members_only_where_the_rules_allow_it() {
        let target = "POST /v3/cluster/member/remove";
        assert_eq!(status(&ListenerRules::default(), target, ""), 501);
        assert_eq!(status(&ListenerRules { has_administration: true, ..strict() }, target, ""), 200);
    }
}
