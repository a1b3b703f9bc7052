//! Decides at a start which addresses in the log are [inherited](raftkv_interthread::foreign_addresses) from another cluster.
//!
//! A node *starts apart* if it has another address than its log lists, and if its options have changed to name only peers that the log
//! does not list either. Its directory is then a copy, or its whole cluster has moved. In both cases, it has no use for the addresses in its log.
//!
//! Unchanged options prove nothing, because operators need not update them after a peer has moved. So the directory records them. It also
//! records the inherited addresses, because the log of a copy soon lists this node's new address, but not that of a peer that is down.

use std::io;
use std::sync::Arc;

use raftkv_base::{Member, Members, is_same_address};
use raftkv_disk::{AddressRecord, Disk, may_write_again};
use raftkv_interthread::foreign_addresses::MemberAddress;

use crate::node::settings::{MoreSettings, Settings};

/// The members in the options, with this node. The flags of a named member have no ids.
pub(super) fn given(settings: &Settings, more: &MoreSettings) -> Vec<MemberAddress> {
    if more.named_member.is_some() {
        return Vec::new();
    }
    let peers = settings.peers.iter().map(|(id, address)| (*id, address));
    peers.chain([(settings.id, &settings.advertise)]).map(|(id, address)| (id, address.as_str().into())).collect()
}

/// Returns the inherited addresses among those of the `members` in the log, and records them for the next start.
pub(super) fn settle(
    settings: &Settings,
    more: &MoreSettings,
    members: Option<&Members>,
    disk: &dyn Disk,
) -> io::Result<Vec<MemberAddress>> {
    let before = AddressRecord::read(disk)?;
    let inherited = members.map(|members| inherited(settings, more, members, before.as_ref())).unwrap_or_default();
    let record = AddressRecord { named: named_peers(settings, more), inherited };
    if before.as_ref() != Some(&record) {
        // After a refusal by a full disk, the next start draws the same conclusion from the former record.
        record.write(disk).or_else(|error| if may_write_again(&error) { Ok(()) } else { Err(error) })?;
    }
    Ok(record.inherited)
}

/// The addresses of other members in the options, sorted. `--join` counts only without `--peer`, because it has no effect on a copy,
/// whose operator may therefore leave it unchanged.
fn named_peers(settings: &Settings, more: &MoreSettings) -> Vec<String> {
    let mut named = match &more.named_member {
        Some(member) => member.other_urls.iter().map(|url| url.address.as_str().to_string()).collect(),
        None if settings.peers.is_empty() => more.join.clone(),
        None => settings.peers.iter().map(|(_, address)| address.clone()).collect(),
    };
    named.retain(|address| !is_same_address(address, &settings.advertise));
    named.sort();
    named
}

fn inherited(
    settings: &Settings,
    more: &MoreSettings,
    members: &Members,
    before: Option<&AddressRecord>,
) -> Vec<MemberAddress> {
    let named = named_peers(settings, more);
    let is_named = |(_, listed): &MemberAddress| named.iter().any(|address| is_same_address(address, listed));
    // A named member keeps the address in its log, whatever its flags say.
    let may_inherit = |member: &&Member| member.id != settings.id || more.named_member.is_none();
    let mut listed: Vec<MemberAddress> = Vec::new();
    for member in members.all().filter(may_inherit) {
        listed.push((member.id, Arc::clone(&member.address)));
        listed.extend(members.peer_urls(member.id).iter().map(|url| (member.id, url.address.as_str().into())));
    }
    listed.sort();
    listed.dedup();

    let has_moved = members.get(settings.id).is_some_and(|own| !members.lists_at(own, &settings.advertise));
    let has_new_options = match before {
        Some(before) => before.named != named && !named.is_empty(),
        // An older version has recorded nothing. Addresses in `--join`, and etcd's flags, often differ from the log for good.
        None => more.named_member.is_none() && !settings.peers.is_empty(),
    };
    if has_moved && has_new_options && !listed.iter().any(is_named) {
        return listed;
    }
    let is_own = |(id, address): &MemberAddress| *id == settings.id && is_same_address(address, &settings.advertise);
    let was_inherited = |address: &MemberAddress| before.is_some_and(|before| before.inherited.contains(address));
    listed.retain(|address| was_inherited(address) && !is_named(address) && !is_own(address));
    listed
}

#[cfg(test)]
mod tests {
    use raftkv_base::{ClusterId, NodeId};
    use raftkv_disk::MemoryDisk;

    use super::*;

    const ORIGINAL: [&str; 3] = ["a:1", "b:1", "c:1"];

    /// Starts node 1 with the addresses of the nodes 1 to 3 in its options and in its log. Returns the inherited addresses.
    fn start(disk: &MemoryDisk, options: &[&str], join: &[&str], log: [&str; 3]) -> Vec<String> {
        let ids = || (1..).map(|id| NodeId::new(id).unwrap());
        let peers = ids().zip(options).skip(1).map(|(id, address)| (id, address.to_string())).collect();
        let settings = Settings::new(NodeId::new(1).unwrap(), options[0].to_string(), peers, "d1".into());
        let more = MoreSettings { join: join.iter().map(ToString::to_string).collect(), ..MoreSettings::default() };
        let voters = ids().zip(log).map(|(id, address)| Member { id, instance: None, address: address.into() });
        let members = Members::new(ClusterId(1), voters.collect());
        let inherited = settle(&settings, &more, Some(&members), &*disk.attach()).unwrap();
        inherited.iter().map(|(_, address)| address.to_string()).collect()
    }

    fn original() -> MemoryDisk {
        let disk = MemoryDisk::new();
        assert!(start(&disk, &ORIGINAL, &[], ORIGINAL).is_empty());
        disk
    }

    #[test]
    fn a_copy_inherits_all_addresses_until_its_log_or_its_options_name_others() {
        let copy = ["x:1", "y:1", "z:1"];
        for disk in [original(), MemoryDisk::new()] {
            assert_eq!(start(&disk, &copy, &["b:1"], ORIGINAL), ORIGINAL);
            assert_eq!(start(&disk, &copy, &[], ["x:1", "y:1", "c:1"]), ["c:1"], "node 3 of the copy has never run");
            assert!(start(&disk, &["x:1", "y:1", "c:1"], &[], ["x:1", "y:1", "c:1"]).is_empty());
        }
    }

    #[test]
    fn a_copy_also_inherits_the_members_that_its_options_omit() {
        assert_eq!(start(&original(), &["x:1", "y:1"], &[], ORIGINAL), ORIGINAL);
        assert_eq!(start(&original(), &["x:1"], &["y:1"], ORIGINAL), ORIGINAL);
    }

    #[test]
    fn a_node_that_moves_within_its_cluster_inherits_nothing() {
        for (options, log) in [
            (&["x:1", "b:1", "c:1"][..], ORIGINAL),
            (&["x:1", "y:1", "c:1"], ORIGINAL),
            (&["x:1"], ORIGINAL),
            (&["a:1", "y:1", "z:1"], ORIGINAL),
            // The peers have moved before, and nobody has updated these options.
            (&["x:1", "b:1", "c:1"], ["a:1", "y:1", "z:1"]),
        ] {
            assert!(start(&original(), options, &[], log).is_empty(), "{options:?}");
        }
        let joined = MemoryDisk::new();
        for own in ["x:1", "y:1"] {
            assert!(start(&joined, &[own], &["balancer:1"], ORIGINAL).is_empty());
        }
    }
}
