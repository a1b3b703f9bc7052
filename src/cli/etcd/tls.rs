//! The certificates of clients and peers.

use std::path::Path;

use raftkv_net::NodeTls;

use super::Setup;
use super::flags::Flags;

pub struct EtcdTls {
    pub clients: Option<NodeTls>,
    pub peers: Option<NodeTls>,
}

pub fn load(flags: &Flags, _data_dir: &Path) -> Result<EtcdTls, String> {
    super::refuse(flags, &["cert-file", "trusted-ca-file", "client-cert-auth", "auto-tls"])?;
    super::refuse(flags, &["peer-cert-file", "peer-trusted-ca-file", "peer-client-cert-auth", "peer-auto-tls"])?;
    Ok(EtcdTls { clients: None, peers: None })
}

pub fn apply(_flags: &Flags, _tls: &EtcdTls, _setup: &mut Setup) -> Result<(), String> {
    Ok(())
}
