//! The URLs on which the node listens.

use raftkv_base::url::{Scheme, Url};
use raftkv_http::HttpSettings;
use raftkv_server::node::start::Node;

use super::Setup;
use super::flags::Flags;
use super::tls::EtcdTls;
use crate::node::http_args;

pub struct Ports(Option<HttpSettings>);

fn only_address(flags: &Flags, name: &str) -> Result<String, String> {
    match &flags.urls(name)[..] {
        [Url { scheme: Scheme::Http, address }] => Ok(address.clone()),
        _ => Err(format!("--{name} takes one URL with http://")),
    }
}

pub fn apply(flags: &Flags, _tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    super::refuse(
        flags,
        &["listen-client-http-urls", "listen-metrics-urls", "cors", "host-whitelist", "enable-grpc-gateway"],
    )?;
    setup.settings.listen = only_address(flags, "listen-peer-urls")?;
    setup.http.http = only_address(flags, "listen-client-urls")?.parse().ok();
    setup.more.http_url = flags.urls("advertise-client-urls")[0].to_string();
    Ok(())
}

pub fn bind(_flags: &Flags, _tls: &EtcdTls, setup: &mut Setup) -> Result<Ports, String> {
    setup.http.bind(&mut setup.settings, setup.more.net_threads).map(Ports).map_err(|error| error.to_string())
}

impl Ports {
    pub fn serve(self, node: &mut Node) -> Result<(), String> {
        http_args::serve(self.0.ok_or("the client URL has no valid address")?, node).map_err(|error| error.to_string())
    }
}
