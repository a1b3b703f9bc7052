//! The URLs on which the node listens. The peer URLs become the node's own port, and all others become listeners of the HTTP port.
//!
//! A listener checks the `Host` of a request by the first row that fits:
//!
//! | case | accepted `Host` |
//! |---|---|
//! | The URL requires a client certificate, or `--host-whitelist` is `*`. | any |
//! | `--host-whitelist` lists hosts, and the URL has no TLS. | the listed hosts, and the hosts in the node's URLs; others get status 421 |
//! | The URL is a Unix domain socket. | any |
//! | The request is for etcd's API, and has no `Origin`. | any, because etcd's clients often use names that the node can't know |
//! | The request is for the live page or `/v1/`, or has an `Origin`. | a name of the node, or a host in one of its URLs |

use std::collections::BTreeMap;
use std::path::Path;

use raftkv_base::address::is_loopback;
use raftkv_base::url::Url;
use raftkv_http::limits::GRPC_STREAMS_MAX;
use raftkv_http::{HostRule, HttpListener, HttpSettings, ListenerRules, Services};
use raftkv_net::listening::{LISTENERS_MAX, MONITORING_CONNECTIONS_MAX};
use raftkv_server::node::listen::{self, BindOptions};
use raftkv_server::node::start::descriptors::effective_connections;
use raftkv_server::node::start::{Node, NodeError};
use raftkv_tls::TlsMode;

use super::Setup;
use super::failure::Failure;
use super::flags::Flags;
use super::node_options::{OPTION_NAMES, word};
use super::tls::EtcdTls;
use crate::node::http_args::PARTS_OF_DESCRIPTORS;

const CLIENT_URLS: &str = "listen-client-urls";
const HTTP_URLS: &str = "listen-client-http-urls";
const METRICS_URLS: &str = "listen-metrics-urls";
const PEER_URLS: &str = "listen-peer-urls";

/// The bound listeners of the HTTP port.
pub struct Ports(HttpSettings);

/// One address of the HTTP port, before it is bound.
#[derive(Debug)]
struct Endpoint {
    flag: &'static str,
    /// One URL, or one with TLS and one without.
    urls: Vec<Url>,
    services: Services,
    tls_mode: Option<TlsMode>,
}

/// Sets the addresses of the node's own port, and binds nothing.
pub fn apply(flags: &Flags, _tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    let mut addresses = peer_addresses(flags)?.into_iter();
    setup.settings.listen = addresses.next().ok_or("--listen-peer-urls needs a URL")?;
    setup.more.further_listen = addresses.collect();
    setup.more.bind_options = BindOptions { is_dual_stack: true, reuses_port: flags.is_on("socket-reuse-port") };
    setup.more.http_url = flags.urls("advertise-client-urls").first().map(Url::to_string).unwrap_or_default();
    Ok(())
}

/// Has the refusals of [`bind`] that need no socket.
pub fn check(flags: &Flags, tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    plan(flags, tls, setup).map(drop)
}

/// Returns the addresses of the HTTP port, and the limit on its connections.
fn plan(flags: &Flags, tls: &EtcdTls, setup: &mut Setup) -> Result<(Vec<Endpoint>, usize), String> {
    let endpoints = endpoints(flags, tls.clients.as_ref().map(|tls| tls.mode))?;
    let connections_max = take_connections(&endpoints, setup).map_err(word)?;
    Ok((endpoints, connections_max))
}

pub fn bind(flags: &Flags, tls: &EtcdTls, setup: &mut Setup) -> Result<Ports, Failure> {
    let (endpoints, connections_max) = plan(flags, tls, setup)?;
    let listeners = endpoints.iter().map(|endpoint| endpoint.bind(flags, setup.more.bind_options));
    let listeners = listeners.collect::<Result<_, _>>()?;
    let names = host_names(flags, setup);
    Ok(Ports(HttpSettings {
        listeners,
        names,
        connections_max,
        connection_sizing: setup.http.connection_sizing(),
        request_timeout: setup.settings.tuning.request_timeout,
    }))
}

impl Ports {
    pub fn serve(self, node: &mut Node) -> Result<(), String> {
        log::info!("the client URLs take at most {} connections", self.0.connections_max);
        raftkv_http::serve(self.0, node).map_err(word)
    }
}

/// Go prefers IPv4 for `localhost`, and the system's resolver may not.
fn bind_address(url: &Url) -> String {
    match url.address.strip_prefix("localhost:") {
        Some(port) if !url.scheme.is_unix() => format!("127.0.0.1:{port}"),
        _ => url.address.clone(),
    }
}

/// An address that other machines can reach comes first, because the node's warnings are about the first one.
fn peer_addresses(flags: &Flags) -> Result<Vec<String>, String> {
    let urls = flags.urls(PEER_URLS);
    if let Some(url) = urls.iter().find(|url| url.scheme.is_unix()) {
        return Err(format!(
            "--{PEER_URLS} has {url}, but raftkv's members connect only by TCP; use http:// or https://"
        ));
    }
    if urls.iter().any(|url| url.scheme != urls[0].scheme) {
        return Err(format!(
            "--{PEER_URLS} mixes http:// and https://, but all its URLs share one rule for TLS; use one scheme"
        ));
    }
    if urls.len() > LISTENERS_MAX {
        return Err(format!("--{PEER_URLS} has {} URLs, and the limit is {LISTENERS_MAX}", urls.len()));
    }
    let mut addresses: Vec<String> = urls.iter().map(bind_address).collect();
    addresses.sort_by_key(|address| (is_loopback(address), address.clone()));
    addresses.dedup();
    Ok(addresses)
}

/// `tls_mode` is that of the certificates for clients.
fn endpoints(flags: &Flags, tls_mode: Option<TlsMode>) -> Result<Vec<Endpoint>, String> {
    let of_clients = if flags.urls(HTTP_URLS).is_empty() { Services::All } else { Services::Grpc };
    let mut endpoints: Vec<Endpoint> = Vec::new();
    for (flag, services) in
        [(CLIENT_URLS, of_clients), (HTTP_URLS, Services::Http), (METRICS_URLS, Services::Monitoring)]
    {
        let mut by_address = BTreeMap::<_, Vec<Url>>::new();
        for url in flags.urls(flag) {
            // With --socket-reuse-port, the system would bind both, and choose a listener by chance.
            if let Some(other) = endpoints.iter().find(|other| other.occupies(&url)) {
                return Err(format!(
                    "--{} and --{flag} both name {}; each needs an address of its own",
                    other.flag, url.address
                ));
            }
            by_address.entry((url.scheme.is_unix(), bind_address(&url))).or_default().push(url);
        }
        for urls in by_address.into_values() {
            endpoints.push(Endpoint { flag, tls_mode: tls_mode_of(&urls, tls_mode)?, urls, services });
        }
    }
    if endpoints.len() > LISTENERS_MAX {
        return Err(format!(
            "the URLs for clients and metrics have {} addresses, and the limit is {LISTENERS_MAX}",
            endpoints.len()
        ));
    }
    Ok(endpoints)
}

/// The mode for the URLs of one address.
fn tls_mode_of(urls: &[Url], of_certificates: Option<TlsMode>) -> Result<Option<TlsMode>, String> {
    let Some(secure) = urls.iter().find(|url| url.scheme.has_tls()) else { return Ok(None) };
    let mode = of_certificates.ok_or_else(|| format!("{secure} needs --cert-file and --key-file, or --auto-tls"))?;
    Ok(Some(if urls.iter().all(|url| url.scheme.has_tls()) { mode } else { TlsMode::Optional }))
}

/// Returns the limit on the clients' connections. Few clients use the port for peers, so it gets the smaller share of the open files.
fn take_connections(endpoints: &[Endpoint], setup: &mut Setup) -> Result<usize, NodeError> {
    let mut reserved = endpoints.len() + setup.more.further_listen.len();
    if endpoints.iter().any(|endpoint| endpoint.services == Services::Monitoring) {
        reserved += MONITORING_CONNECTIONS_MAX;
    }
    let descriptors =
        effective_connections(usize::MAX, setup.more.net_threads, &mut Vec::new())?.saturating_sub(reserved);
    let of_peer_port = &mut setup.settings.net.connections_max;
    *of_peer_port = (descriptors / PARTS_OF_DESCRIPTORS).clamp(1, *of_peer_port);
    Ok(setup.http.take_connections(&mut setup.settings, descriptors, OPTION_NAMES))
}

/// The entries of `--cors` or `--host-whitelist`. etcd's default admits each web page, so it does not count.
fn given_list<'a>(flags: &'a Flags, name: &str) -> Vec<&'a str> {
    if flags.is_given(name) { flags.list(name) } else { Vec::new() }
}

fn host_names(flags: &Flags, setup: &Setup) -> Vec<String> {
    let mut names: Vec<String> = given_list(flags, "host-whitelist").into_iter().map(String::from).collect();
    if names.is_empty() {
        names = setup.http.further_names();
    }
    for flag in
        [CLIENT_URLS, HTTP_URLS, METRICS_URLS, PEER_URLS, "advertise-client-urls", "initial-advertise-peer-urls"]
    {
        names.extend(flags.urls(flag).into_iter().map(|url| url.address));
    }
    names
}

impl Endpoint {
    fn is_unix(&self) -> bool {
        self.urls[0].scheme.is_unix()
    }

    fn occupies(&self, url: &Url) -> bool {
        let is_any_port = !self.is_unix() && url.address.ends_with(":0");
        self.is_unix() == url.scheme.is_unix() && bind_address(&self.urls[0]) == bind_address(url) && !is_any_port
    }

    fn bind(&self, flags: &Flags, options: BindOptions) -> Result<HttpListener, Failure> {
        let address = bind_address(&self.urls[0]);
        let socket =
            if self.is_unix() { listen::bind_unix(Path::new(&address)) } else { listen::bind_http(&address, options) };
        let socket = socket.map_err(|error| Failure {
            why: error.with_flag(&format!("--{}", self.flag)),
            is_temporary: error.is_temporary(),
        })?;
        let bound = socket.address().map_or(address, |bound| bound.to_string());
        for url in &self.urls {
            log::info!("--{}: listening on {}://{bound}", self.flag, url.scheme.as_str());
            let is_remote = !self.is_unix() && !is_loopback(&bound);
            if is_remote && !url.scheme.has_tls() && self.services != Services::Monitoring {
                log::warn!(
                    "{url} is reachable from other machines without TLS or a certificate: unless authentication is on, every \
                     program that reaches it can read and write all data"
                );
            }
        }
        Ok(HttpListener { socket, tls_mode: self.tls_mode, rules: self.rules(flags) })
    }

    fn rules(&self, flags: &Flags) -> ListenerRules {
        // 0 means no limit.
        let streams_max = u32::try_from(flags.number("max-concurrent-streams")).ok().filter(|count| *count > 0);
        ListenerRules {
            services: self.services,
            has_json: flags.is_on("enable-grpc-gateway"),
            has_administration: true,
            refuses_named_certificates: flags.is_on("client-cert-auth"),
            has_strict_probes: true,
            has_open_metrics: true,
            hosts: self.host_rule(&given_list(flags, "host-whitelist")),
            hosts_option: "--host-whitelist",
            origins: given_list(flags, "cors").into_iter().map(Into::into).collect(),
            streams_max: streams_max.unwrap_or(u32::MAX).min(GRPC_STREAMS_MAX),
        }
    }

    /// As in etcd, the whitelist restricts only an address that takes connections without TLS.
    fn host_rule(&self, whitelist: &[&str]) -> HostRule {
        match self.tls_mode {
            _ if whitelist.contains(&"*") => HostRule::Any,
            None | Some(TlsMode::Optional) if !whitelist.is_empty() => HostRule::Listed,
            Some(TlsMode::Required) => HostRule::Any,
            // No web page can reach such a socket.
            _ if self.is_unix() => HostRule::Any,
            _ => HostRule::OwnForPages,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_schemes_of_an_address_decide_its_tls_and_its_hosts() {
        let flags = Flags::from_line(
            "--listen-client-urls http://[::1]:1,https://[::1]:2,http://[::1]:3,https://[::1]:3,unix://a:1",
        );
        let all = endpoints(&flags, Some(TlsMode::Required)).unwrap();
        let modes: Vec<_> = all.iter().map(|endpoint| endpoint.tls_mode).collect();
        assert_eq!(modes, [None, Some(TlsMode::Required), Some(TlsMode::Optional), None]);
        let rules = |whitelist: &[&str]| Vec::from_iter(all.iter().map(|endpoint| endpoint.host_rule(whitelist)));
        assert_eq!(rules(&[]), [HostRule::OwnForPages, HostRule::Any, HostRule::OwnForPages, HostRule::Any]);
        assert_eq!(rules(&["a.test"]), [HostRule::Listed, HostRule::Any, HostRule::Listed, HostRule::Listed]);
        assert_eq!(rules(&["*"]), [HostRule::Any; 4]);
        assert!(endpoints(&flags, None).unwrap_err().contains("needs --cert-file"));
    }

    #[test]
    fn two_flags_cannot_share_an_address() {
        let flags =
            Flags::from_line("--listen-client-urls http://localhost:1 --listen-metrics-urls http://127.0.0.1:1");
        assert!(endpoints(&flags, None).unwrap_err().contains("both name"));
    }

    #[test]
    fn the_defaults_admit_no_other_site_and_the_limit_on_streams_can_only_fall() {
        for (count, streams_max) in [(3, 3), (0, GRPC_STREAMS_MAX), (u32::MAX, GRPC_STREAMS_MAX)] {
            let flags = Flags::from_line(&format!("--max-concurrent-streams {count}"));
            let rules = endpoints(&flags, None).unwrap()[0].rules(&flags);
            assert_eq!((rules.streams_max, rules.hosts, rules.origins.len()), (streams_max, HostRule::OwnForPages, 0));
        }
    }

    #[test]
    fn peer_urls_need_tcp_and_one_scheme() {
        let addresses = |urls| peer_addresses(&Flags::from_line(&format!("--listen-peer-urls {urls}")));
        assert_eq!(addresses("http://localhost:1,http://192.0.2.1:1").unwrap(), ["192.0.2.1:1", "127.0.0.1:1"]);
        assert!(addresses("unix://a:1").unwrap_err().contains("only by TCP"));
        assert!(addresses("http://localhost:1,https://localhost:2").unwrap_err().contains("use one scheme"));
    }
}
