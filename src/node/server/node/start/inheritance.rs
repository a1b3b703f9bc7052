//! Decides at a start which addresses in the log are [inherited](raftkv_interthread::foreign_addresses) from another cluster.
//!
//! A node *starts apart* if it has another address than its log lists, and if its options name none of the listed peers. Its directory is
//! then a copy, or its whole cluster has moved. In both cases, it has no use for the addresses in its log.
//!
//! Unchanged options prove nothing, because operators need not update them after a peer has moved. So the directory records them. It also
//! records the inherited addresses, because older entries of the log keep them, and a new member reads these entries.

use std::io;
use std::sync::Arc;

use raftkv_base::{Members, is_same_address};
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
pub(super) fn find_and_record(
    settings: &Settings,
    more: &MoreSettings,
    members: Option<&Members>,
    disk: &dyn Disk,
) -> io::Result<Vec<MemberAddress>> {
    let before = AddressRecord::read(disk)?;
    let named = named_peers(settings, more);
    let mut inherited = before.as_ref().map(|before| before.inherited.clone()).unwrap_or_default();
    if let Some(members) = members {
        let listed = listed_addresses(settings, more, members);
        let has_moved = members.get(settings.id).is_some_and(|own| !members.lists_at(own, &settings.advertise));
        if !has_moved {
            // The leader has replaced the inherited addresses before it noted this node's move. So these members have returned.
            inherited.retain(|address| !listed.contains(address));
        } else if has_own_options(more, &named, before.as_ref()) && is_apart(settings, &named, &listed) {
            inherited.retain(|address| !listed.contains(address));
            inherited.splice(..0, listed);
        }
    }
    inherited.retain(|(_, address)| !is_among(address, &named) && !is_same_address(address, &settings.advertise));
    let record = AddressRecord { named, inherited };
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

/// A named member keeps the address in its log, whatever its flags say. So it never inherits its own.
fn listed_addresses(settings: &Settings, more: &MoreSettings, members: &Members) -> Vec<MemberAddress> {
    let mut listed: Vec<MemberAddress> = Vec::new();
    for member in members.all().filter(|member| member.id != settings.id || more.named_member.is_none()) {
        listed.push((member.id, Arc::clone(&member.address)));
        listed.extend(members.peer_urls(member.id).iter().map(|url| (member.id, url.address.as_str().into())));
    }
    listed.sort();
    listed.dedup();
    listed
}

/// Whether the `named` peers tell where the operator expects this node's cluster now. Options without any peer don't confirm the log.
fn has_own_options(more: &MoreSettings, named: &[String], before: Option<&AddressRecord>) -> bool {
    let have_changed = before.map(|before| before.named != named);
    if more.named_member.is_some() {
        // etcd ignores these flags after the first start, so they may be outdated on all members.
        return have_changed == Some(true) && !named.is_empty();
    }
    have_changed != Some(false) || named.is_empty()
}

fn is_apart(settings: &Settings, named: &[String], listed: &[MemberAddress]) -> bool {
    listed.iter().any(|(id, _)| *id != settings.id) && !listed.iter().any(|(_, address)| is_among(address, named))
}

fn is_among(address: &str, named: &[String]) -> bool {
    named.iter().any(|other| is_same_address(other, address))
}

#[cfg(test)]
mod tests {
    use raftkv_base::{ClusterId, Member, NodeId};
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
        let inherited = find_and_record(&settings, &more, Some(&members), &*disk.attach()).unwrap();
        inherited.iter().map(|(_, address)| address.to_string()).collect()
    }

    fn original() -> MemoryDisk {
        let disk = MemoryDisk::new();
        assert!(start(&disk, &ORIGINAL, &[], ORIGINAL).is_empty());
        disk
    }

    const COPY: [&str; 3] = ["x:1", "y:1", "z:1"];

    #[test]
    fn a_copy_keeps_the_inherited_addresses_until_a_member_returns_there() {
        for disk in [original(), MemoryDisk::new()] {
            assert_eq!(start(&disk, &COPY, &["b:1"], ORIGINAL), ORIGINAL);
            assert_eq!(start(&disk, &COPY, &[], ORIGINAL), ORIGINAL, "the options have not changed again");
            assert_eq!(start(&disk, &COPY, &[], COPY), ORIGINAL);
            assert_eq!(start(&disk, &COPY, &[], ["x:1", "y:1", "c:1"]), ["a:1", "b:1"]);
            assert_eq!(start(&disk, &["x:1", "b:1"], &[], COPY), ["a:1"]);
        }
    }

    #[test]
    fn a_copy_also_inherits_the_members_that_its_options_omit() {
        for (options, join) in [(&["x:1", "y:1"][..], &[][..]), (&["x:1"], &["y:1"]), (&["x:1"], &[])] {
            assert_eq!(start(&original(), options, join, ORIGINAL), ORIGINAL);
            assert_eq!(
                start(&MemoryDisk::new(), options, join, ORIGINAL),
                ORIGINAL,
                "an older version records nothing"
            );
        }
        let founder = MemoryDisk::new();
        start(&founder, &["a:1"], &[], ORIGINAL);
        assert_eq!(start(&founder, &["x:1"], &[], ORIGINAL), ORIGINAL);
    }

    #[test]
    fn a_node_that_moves_within_its_cluster_inherits_nothing() {
        for (options, log) in [
            (["x:1", "b:1", "c:1"], ORIGINAL),
            (["x:1", "y:1", "c:1"], ORIGINAL),
            (["a:1", "y:1", "z:1"], ORIGINAL),
            // The peers have moved before, and nobody has updated these options.
            (["x:1", "b:1", "c:1"], ["a:1", "y:1", "z:1"]),
        ] {
            assert!(start(&original(), &options, &[], log).is_empty(), "{options:?}");
        }
        let joined = MemoryDisk::new();
        for own in ["a:1", "x:1"] {
            assert!(start(&joined, &[own], &["balancer:1"], ORIGINAL).is_empty());
        }
    }
}
