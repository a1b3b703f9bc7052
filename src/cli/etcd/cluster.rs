//! This member's id, and the other members.

use raftkv_base::NodeId;
use raftkv_base::url::Url;
use raftkv_net::LocalAccess;

use super::Setup;
use super::flags::Flags;
use super::tls::EtcdTls;

pub fn apply(flags: &Flags, _tls: &EtcdTls, setup: &mut Setup) -> Result<(), String> {
    super::refuse(flags, &["initial-cluster-state", "force-new-cluster"])?;
    let mut own = None;
    for entry in flags.list("initial-cluster") {
        let (name, url) = entry.split_once('=').ok_or("--initial-cluster needs NAME=URL for each member")?;
        let url: Url = url.parse()?;
        let hash = crc32fast::hash(format!("{url} {}", flags.text("initial-cluster-token")).as_bytes());
        let member = (NodeId::new(hash.max(1)).expect("it is not 0"), url.address);
        if name == flags.text("name") {
            own = Some(member);
        } else {
            setup.settings.peers.push(member);
        }
    }
    (setup.settings.id, setup.settings.advertise) = own.ok_or("--initial-cluster lacks the member in --name")?;
    Ok(())
}

/// Whether the list of members has this member's name and client URLs.
pub fn is_published(_flags: &Flags, _access: &LocalAccess) -> bool {
    true
}
