//! Gives the takeover of etcd's data its settings, and says whether this node could run on these data.

use std::sync::Once;

use raftkv_base::address::is_loopback;
use raftkv_base::mebibytes;
use raftkv_disk::TakeoverDirectory;
use raftkv_interthread::users::unverified_peers::UnverifiedPeers;
use raftkv_server::node::settings::{checks, memory};
use raftkv_server::node::start::listen;
use raftkv_takeover::{Requirements, TakeoverSettings, take_over};

use super::Setup;
use super::flags::Flags;
use super::node_options::word;
use super::tls::EtcdTls;
use super::tls::checks::check_links;

/// Afterwards, the data directory holds a node's files or none.
pub fn run(flags: &Flags, tls: &EtcdTls, setup: &Setup) -> Result<TakeoverDirectory, String> {
    let Setup { settings, more, .. } = setup;
    let certificates = tls.peers.as_ref().map(|tls| tls.certificates.clone());
    let listens_with_tls = flags.urls("listen-peer-urls").iter().any(|url| url.scheme.has_tls());
    let warned = Once::new();
    let takeover = TakeoverSettings {
        data_dir: &settings.data_dir,
        wal_dir: flags.path("wal-dir"),
        cluster_name: &settings.cluster_name,
        segment_bytes: settings.tuning.segment_bytes,
        port_certificates: certificates.clone().filter(|_| listens_with_tls),
        dial_certificates: certificates,
        bind: &|| listen::bind_own_port(settings, more).map_err(word),
        check: &|required| {
            let warnings = check(flags, tls, setup, required)?;
            warned.call_once(|| warnings.iter().for_each(|warning| log::warn!("takeover: {warning}")));
            Ok(())
        },
    };
    take_over(&takeover).map_err(word)
}

/// Says why the node could not run on etcd's data, or returns warnings. It binds no port, and writes no file.
pub fn check(flags: &Flags, tls: &EtcdTls, setup: &Setup, required: &Requirements) -> Result<Vec<String>, String> {
    checks::settings(&setup.settings).and(checks::more(&setup.more)).map_err(|error| error.with_field_names())?;
    check_size(setup, required.data_bytes)?;
    check_peers(flags, setup, required)?;
    if required.own_urls.is_empty() {
        let unchecked =
            "the hosts in the certificate for peers are not checked, because the data list no member with these flags";
        return Ok(Vec::from_iter(tls.peers.as_ref().map(|_| unchecked.to_string())));
    }
    check_links(tls, &required.own_urls, &required.dialed_urls)
}

fn check_size(setup: &Setup, data_bytes: u64) -> Result<(), String> {
    let memory = memory::with_limits(&setup.more).data_bytes_max;
    let quota = setup.more.retention.as_ref().and_then(|retention| retention.quota_bytes);
    for (name, limit) in [("this node's memory", memory), ("--quota-backend-bytes", quota)] {
        if let Some(limit) = limit.filter(|limit| data_bytes > *limit) {
            return Err(format!(
                "the keys take {}, and {name} allows {}; raise that limit, or delete keys in etcd",
                mebibytes(data_bytes),
                mebibytes(limit)
            ));
        }
    }
    Ok(())
}

fn check_peers(flags: &Flags, setup: &Setup, required: &Requirements) -> Result<(), String> {
    if flags.is_on("force-new-cluster") && !required.peer_urls.is_empty() {
        return Err(
            "--force-new-cluster does not apply to etcd's data; start etcd once with that flag, or restore a snapshot"
                .into(),
        );
    }
    let Some(tls) = setup.more.split_tls.as_ref().filter(|tls| !tls.certifies_peers()) else { return Ok(()) };
    // A single member will admit no peer.
    let is_single = required.peer_urls.is_empty();
    if !required.has_authentication || is_single || tls.unverified_peers == UnverifiedPeers::Trusted {
        return Ok(());
    }
    let listen_urls = flags.urls("listen-peer-urls");
    let mut urls = listen_urls.iter().chain(&required.own_urls).chain(&required.peer_urls);
    match urls.find(|url| !is_loopback(&url.address)) {
        Some(url) => Err(format!(
            "authentication is on, and any process that reaches {url} could pose as a peer, and so as any user; {}",
            tls.unverified_peers.advice()
        )),
        None => Ok(()),
    }
}
