//! Lets all nodes start with the same options: a node takes its id from the host's name, and finds itself in `--peer`.

use raftkv_args::addresses::{Address, Peer, parse_id};
use raftkv_base::{NodeId, is_same_address};

use super::args::NodeArgs;
use super::options_error::OptionsError;

/// The value of `--id` that stands for the ordinal of the host plus 1.
const HOSTNAME: &str = "hostname";

/// Parses the value of `--id`.
pub fn id_or_hostname(text: &str) -> Result<NodeId, String> {
    if text.eq_ignore_ascii_case(HOSTNAME) {
        return id_of_host(&rustix::system::uname().nodename().to_string_lossy());
    }
    parse_id(text).map_err(|why| format!("{why}, or the word {HOSTNAME}"))
}

/// The ordinal needs its hyphen, because the random name of a container often ends with digits.
fn id_of_host(host: &str) -> Result<NodeId, String> {
    let label = host.split('.').next().unwrap_or_default();
    let ordinal = label.rsplit_once('-').map(|(_, ordinal)| ordinal).filter(|ordinal| !ordinal.starts_with('+'));
    let id = ordinal.and_then(|ordinal| NodeId::new(ordinal.parse::<u32>().ok()?.checked_add(1)?));
    id.ok_or_else(|| {
        let host = raftkv_wire::sentence(host);
        format!("the host's name '{host}' ends with no ordinal, as raftkv-0 does; rename the host, or give a number")
    })
}

impl NodeArgs {
    /// The entry of `--peer` with this node's id.
    pub(super) fn own_entry(&self) -> Option<&Peer> {
        self.peers.iter().find(|peer| peer.id == self.id)
    }

    /// The entries of `--peer` for the other members.
    pub(super) fn other_peers(&self) -> impl Iterator<Item = &Peer> {
        self.peers.iter().filter(|peer| peer.id != self.id)
    }

    /// The address at which clients and peers reach this node.
    pub fn advertised(&self) -> &Address {
        let own = self.own_entry().filter(|_| self.listen.is_unspecified());
        self.advertise.as_ref().or(own.map(|own| &own.address)).unwrap_or(&self.listen)
    }

    /// Refuses an entry with this node's id that can't stand for this node.
    pub(super) fn check_own_entry(&self) -> Result<(), OptionsError> {
        let Some(own) = self.own_entry() else { return Ok(()) };
        if let Some(second) = self.peers.iter().filter(|peer| peer.id == self.id).nth(1) {
            let why = format!("--peer {own} and --peer {second} have the same id; ids are unique");
            return Err(OptionsError::new(&["peer"], why));
        }
        if let Some(other) = self.other_peers().find(|other| is_same(&other.address, &own.address)) {
            let why = format!("--peer {own} and --peer {other} have the same address; one is wrong");
            return Err(OptionsError::new(&["peer"], why));
        }
        if self.advertise.is_none() && self.advertised().surely_differs_from(&own.address) {
            let why = format!(
                "--peer {own} has this node's own id, but the node has --listen {}; correct --id or the address, or \
                 confirm the address with --advertise {}",
                self.listen, own.address
            );
            return Err(OptionsError::new(&["peer", "listen", "id"], why));
        }
        Ok(())
    }

    pub(super) fn own_entry_warning(&self) -> Option<String> {
        let (own, advertise) = self.own_entry().zip(self.advertise.as_ref())?;
        (!is_same(&own.address, advertise))
            .then(|| format!("--peer {own} has this node's own id, but --advertise {advertise} counts"))
    }
}

fn is_same(one: &Address, other: &Address) -> bool {
    is_same_address(&one.to_string(), &other.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_is_the_ordinal_of_the_host_plus_one() {
        for (host, id) in [("raftkv-0", 1), ("my-kv-2-11", 12), ("kv-2.peers-7.svc", 3), ("db-01", 2)] {
            assert_eq!(id_of_host(host).map(NodeId::get), Ok(id), "{host}");
        }
        for host in ["", "raftkv", "3f2a9c1b0123", "kv-", "kv-1a", "kv-+1", "kv.zone-1", "kv-4294967295"] {
            assert!(id_of_host(host).unwrap_err().contains("ends with no ordinal"), "{host}");
        }
    }
}
