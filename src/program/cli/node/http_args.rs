//! The options of a node's HTTP port.

use clap::Args;
use raftkv_args::addresses::{Address, Servers};
use raftkv_base::{NodeOption, OptionNames};
use raftkv_http::{HttpListener, HttpSettings, ListenerRules};
use raftkv_net::BudgetSizing;
use raftkv_server::node::listen::BindOptions;
use raftkv_server::node::settings::{MoreSettings, Settings};
use raftkv_server::node::start::descriptors::effective_connections;
use raftkv_server::node::start::failure::StartFailure;
use raftkv_server::node::start::{Node, NodeError, listen};
use raftkv_tls::TlsMode;

use super::args::{CONNECTIONS, number};
use crate::limits::HTTP_CONNECTIONS_MAX;

/// The HTTP port may take this part of the open files, even if the other port needs them.
pub const PARTS_OF_DESCRIPTORS: usize = 6;

#[derive(Args, Clone, Debug)]
pub struct HttpArgs {
    /// Serve the live page, the metrics, the keys and etcd's gRPC and JSON interfaces at this address, such as
    /// 127.0.0.1:8001 [default: no port]
    #[arg(long, value_name = "HOST:PORT")]
    pub http: Option<Address>,

    /// Further host names of the HTTP port, such as that of a proxy [default: only the node's own names]
    #[arg(long, value_name = "NAME,...")]
    http_host: Vec<Servers>,

    /// The address of the HTTP port that etcd's clients learn from each node [default: --http, or the host of --advertise]
    #[arg(long, value_name = "HOST:PORT")]
    http_advertise: Option<Address>,

    /// The maximum number of connections to the HTTP port. A low limit on open files reduces this number
    /// [default: 10000, or as many as fit into the node's memory]
    #[arg(long, value_name = "COUNT", value_parser = number::<usize>(CONNECTIONS))]
    http_connections_max: Option<usize>,
}

/// A port's limit on connections follows the memory, unless its option names the limit.
pub fn connection_sizing(connections_max: Option<usize>) -> BudgetSizing {
    connections_max.map_or(BudgetSizing::WithinShare, |_| BudgetSizing::Fixed)
}

impl HttpArgs {
    pub fn connections_max(&self) -> usize {
        self.http_connections_max.unwrap_or(HTTP_CONNECTIONS_MAX)
    }

    pub fn connection_sizing(&self) -> BudgetSizing {
        connection_sizing(self.http_connections_max)
    }

    /// The address at which clients reach the port.
    fn advertised(&self, settings: &Settings) -> Option<String> {
        let address = self.http_advertise.as_ref().unwrap_or(self.http.as_ref()?);
        let own_host = settings.advertise.rsplit_once(':').filter(|_| address.is_unspecified());
        Some(own_host.map_or(address.to_string(), |(host, _)| format!("{host}:{}", address.port())))
    }

    /// `more`, with the URL that the node tells its peers.
    pub fn announced_in(&self, settings: &Settings, more: &MoreSettings) -> MoreSettings {
        // While TLS is optional, some clients have no certificate yet.
        let scheme = if more.tls.is_some() && more.tls_mode != TlsMode::Optional { "https" } else { "http" };
        let http_url = self.advertised(settings).map_or(String::new(), |address| format!("{scheme}://{address}"));
        let mut more = more.clone();
        more.http_url = http_url;
        more
    }

    pub fn warning(&self, names: OptionNames) -> Option<String> {
        let given = [
            (NodeOption::HttpAdvertise, self.http_advertise.is_some()),
            (NodeOption::HttpConnectionsMax, self.connections_max() != HTTP_CONNECTIONS_MAX),
        ];
        let (option, _) = given.into_iter().find(|(_, is_given)| *is_given && self.http.is_none())?;
        Some(format!("{} has no effect without {}", names.name(option), names.name(NodeOption::Http)))
    }

    /// Binds the port, and takes its share of the open files from `settings`.
    pub fn bind(&self, settings: &mut Settings, more: &MoreSettings) -> Result<Option<HttpSettings>, StartFailure> {
        let Some(address) = self.http.as_ref().map(Address::to_string) else { return Ok(None) };
        let descriptors = effective_connections(usize::MAX, more.net_threads, &mut Vec::new())?;
        let connections_max = self.take_connections(settings, descriptors, more.option_names);
        let socket = listen::bind_http(&address, BindOptions::default())?;
        let listeners = vec![HttpListener { socket, tls_mode: None, rules: ListenerRules::default() }];
        let mut names = vec![address, settings.advertise.clone()];
        names.extend(self.advertised(settings));
        names.extend(self.further_names());
        Ok(Some(HttpSettings {
            listeners,
            names,
            connections_max,
            connection_sizing: self.connection_sizing(),
            request_timeout: settings.tuning.request_timeout,
        }))
    }

    /// The machine's name, and the names in `--http-host`.
    pub fn further_names(&self) -> Vec<String> {
        let mut names = Servers::addresses(&self.http_host);
        names.push(rustix::system::uname().nodename().to_string_lossy().into_owned());
        names
    }

    /// Divides `descriptors` between the two ports, and returns the HTTP port's share. The log must always be able to open a file.
    pub fn take_connections(&self, settings: &mut Settings, descriptors: usize, names: OptionNames) -> usize {
        let connections_max = share_of(descriptors, settings.net.connections_max).clamp(1, self.connections_max());
        if connections_max < self.connections_max() && self.connections_max() != HTTP_CONNECTIONS_MAX {
            settings.warnings.push(format!(
                "the limit on open files allows only {connections_max} of the {} connections in {}; raise it by {} \
                 (ulimit -n)",
                self.connections_max(),
                names.name(NodeOption::HttpConnectionsMax),
                descriptors_for(self.connections_max(), settings.net.connections_max) - descriptors
            ));
        }
        let left = descriptors.saturating_sub(connections_max);
        if left < settings.net.connections_max {
            settings.warnings.push(format!(
                "with {}, the limit on open files leaves {left} connections for other clients; raise it (ulimit -n)",
                names.name(NodeOption::Http)
            ));
        }
        settings.net.connections_max = left.clamp(1, settings.net.connections_max);
        connections_max
    }
}

/// The descriptors that the HTTP port may take, if the other port wants `of_other_port`.
fn share_of(descriptors: usize, of_other_port: usize) -> usize {
    (descriptors / PARTS_OF_DESCRIPTORS).max(descriptors.saturating_sub(of_other_port))
}

/// The inverse of [`share_of`].
fn descriptors_for(share: usize, of_other_port: usize) -> usize {
    (share * PARTS_OF_DESCRIPTORS).min(share + of_other_port)
}

/// Serves the port with the TLS that the node has loaded.
pub fn serve(mut settings: HttpSettings, node: &mut Node) -> Result<(), NodeError> {
    let tls = node.access.tls.as_ref();
    for listener in &mut settings.listeners {
        listener.tls_mode = tls.map(|tls| tls.mode);
        let Some(bound) = listener.socket.address() else { continue };
        if let Some(warning) = listen::about_open_port("--http", &bound.to_string(), bound, tls) {
            log::warn!("{warning}");
        }
        log::info!("the page is at {}://{bound}/", if tls.is_some() { "https" } else { "http" });
    }
    log::info!("the HTTP port takes at most {} connections", settings.connections_max);
    raftkv_http::serve(settings, node)
}

#[cfg(test)]
mod tests {
    use raftkv_base::limits::CONNECTIONS_MAX;

    use super::*;

    #[test]
    fn the_port_gets_the_open_files_that_the_other_port_leaves_and_at_least_a_sixth() {
        for (descriptors, share) in [(960, 160), (16_000, 6000), (20_000, HTTP_CONNECTIONS_MAX)] {
            assert_eq!(share_of(descriptors, CONNECTIONS_MAX), share);
            assert_eq!(descriptors_for(share, CONNECTIONS_MAX), descriptors);
        }
    }
}
