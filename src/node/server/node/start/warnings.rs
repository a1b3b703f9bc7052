//! The warnings of a start about its files, and about options that contradict the log or may be a mistake.
//!
//! A named member gets only the warnings about files. So the other warnings spell the options of `raftkv node`.

use std::sync::Arc;

use raftkv_base::{Members, NodeId, is_same_address, mebibytes};
use raftkv_disk::FilesInMemory;

use super::{ResolvedStart, peers_of};
use crate::node::core::OpenedCore;
use crate::node::settings::Settings;

const ABOUT_A_COPY: &str = "this node has started at a new address, and its options name none of the peers in its log. So its directory may be a copy of another cluster's. It \
                            dials its peers only at the addresses in --peer, and at those that they announce; see raftkv manual \
                            members#a-copy-of-the-data-directories";

pub(super) fn about_files_in_memory(files: &FilesInMemory) -> String {
    let folders: Vec<String> = files.folders().map(|folder| folder.display().to_string()).collect();
    let share = files.bytes_max().map_or("the size of their file system".to_string(), mebibytes);
    format!(
        "the files in {} are on tmpfs or ramfs, so they count as memory, and a reboot loses them; they may take {share}, \
         and the node keeps that memory free for them; see raftkv manual sizing",
        folders.join(" and ")
    )
}

/// The warnings that depend on the recovered log.
pub(super) fn after_recovery(resolved: &ResolvedStart, opened: &OpenedCore) -> Vec<String> {
    let about_files = opened.report().warnings.iter().chain(&opened.report().damaged).cloned();
    if resolved.more.named_member.is_some() {
        return about_files.collect();
    }
    if resolved.must_join(&opened.known_members().members) {
        return Vec::new();
    }
    match opened.members() {
        Some(members) if has_inherited(resolved, members, opened) => about_files.chain([ABOUT_A_COPY.into()]).collect(),
        Some(members) => about_files.chain(about_the_options(resolved, members)).collect(),
        None if resolved.cluster.is_none() => about_files.chain(about_a_new_cluster(&resolved.settings)).collect(),
        None => about_files.collect(),
    }
}

fn has_inherited(resolved: &ResolvedStart, members: &Members, opened: &OpenedCore) -> bool {
    let peers = peers_of(&resolved.settings, members);
    peers.iter().any(|(id, address)| opened.shared.foreign_addresses.is_inherited(*id, address))
}

/// Warns about `--peer` and `--join`, if the `members` in the log contradict them.
fn about_the_options(resolved: &ResolvedStart, members: &Members) -> Vec<String> {
    let ResolvedStart { settings, more, bootstrap, .. } = resolved;
    let in_options = peers_of(settings, bootstrap);
    let in_log = peers_of(settings, members);
    // The options of a node that has joined name no peers, so they contradict no peers in the log.
    let expected = if in_options.is_empty() && !more.join.is_empty() { &in_log } else { &in_options };
    let mut warnings = about_members(settings, members, expected);
    if in_log.is_empty() && !more.join.is_empty() {
        warnings.push(format!(
            "--join has no effect: this directory is a cluster of its own ({}), and joins no other. If it holds \
             nothing that you need, start the node with an empty directory",
            members.cluster
        ));
    }
    warnings
}

/// Warnings about differences between the options and the members in the log.
fn about_members(settings: &Settings, members: &Members, flags: &[(NodeId, Arc<str>)]) -> Vec<String> {
    let peers = peers_of(settings, members);
    let show = |peers: &[(NodeId, Arc<str>)]| {
        peers.iter().map(|(id, address)| format!("{id}={address}")).collect::<Vec<_>>().join(", ")
    };
    let named = |id: NodeId, address: &str| flags.iter().any(|flag| flag.0 == id && is_same_address(&flag.1, address));
    let is_same = peers.len() == flags.len() && peers.iter().all(|(id, address)| named(*id, address));
    let options = match flags {
        [] => "no peers".to_string(),
        flags => format!("the peers {}", show(flags)),
    };
    let cluster = members.cluster;
    let differ = match &peers[..] {
        _ if is_same => None,
        [] => Some(format!(
            "the options name {options}; the log knows none: this directory is a cluster of its own ({cluster}, formed \
             alone), and joins no other. If it holds nothing that you need, start the node with an empty directory and \
             the same options; else start it without --peer"
        )),
        peers => Some(format!(
            "the options name {options}; the log of cluster {cluster} names {}. The members in the log count. This node \
             tries their addresses in the options first, then those in the log. To join another cluster, start the node \
             with an empty directory",
            show(peers)
        )),
    };
    let own = members.get(settings.id).filter(|own| !is_same_address(&own.address, &settings.advertise));
    let elsewhere = own.map(|own| {
        let (advertise, address) = (&settings.advertise, &own.address);
        format!(
            "this node has moved from {address}, the address in its cluster's log, to {advertise}. It tells the nodes that it \
             reaches, and the cluster notes the new address"
        )
    });
    differ.into_iter().chain(elsewhere).collect()
}

/// A warning for an operator who may have forgotten `--peer` or `--join`. A cluster of one node forms at once, and can't
/// join another cluster later.
fn about_a_new_cluster(settings: &Settings) -> Option<String> {
    settings.peers.is_empty().then(|| {
        format!(
            "no --peer and no --join was given, and {} is new: this node forms a cluster of its own, of one member. If \
             that is a mistake, stop it, and start it with another, empty directory, and with --peer for each other member of \
             a new cluster, or with --join for a running one. If the directory should have held data, check whether its \
             volume is mounted",
            settings.data_dir.display()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::start::resolve::bootstrap;

    fn settings(peers: &[(u32, &str)]) -> Settings {
        let id = |id| NodeId::new(id).unwrap();
        let peers = peers.iter().map(|(peer, address)| (id(*peer), address.to_string())).collect();
        Settings::new(id(1), "127.0.0.1:5001".to_string(), peers, "d1".into())
    }

    fn flags(settings: &Settings) -> Vec<(NodeId, Arc<str>)> {
        settings.peers.iter().map(|(id, address)| (*id, address.as_str().into())).collect()
    }

    #[test]
    fn a_node_without_peers_gets_a_warning_now_and_when_peers_are_named_later() {
        let alone = settings(&[]);
        assert!(about_a_new_cluster(&alone).unwrap().contains("a cluster of its own"));
        let members = bootstrap(&alone, &Default::default(), false).unwrap();
        assert_eq!(about_members(&alone, &members, &[]), Vec::<String>::new());
        let joining = settings(&[(2, "two:5001")]);
        assert_eq!(about_a_new_cluster(&joining), None);
        let [warning] = &about_members(&joining, &members, &flags(&joining))[..] else { panic!("not one warning") };
        let id = members.cluster.to_string();
        for said in ["the peers 2=two:5001; the log knows none", &id, "formed alone", "empty directory"] {
            assert!(warning.contains(said), "{said:?} is missing: {warning}");
        }
    }

    #[test]
    fn peers_that_differ_from_the_log_cause_a_warning() {
        let three = settings(&[(2, "two:5001"), (3, "three:5001")]);
        let members = bootstrap(&three, &Default::default(), false).unwrap();
        assert_eq!(about_members(&three, &members, &flags(&three)), Vec::<String>::new());
        let said = about_members(&settings(&[]), &members, &[]);
        assert!(said[0].starts_with("the options name no peers; the log of cluster"), "{said:?}");
        assert!(said[0].contains("2=two:5001, 3=three:5001. The members in the log count"), "{said:?}");
    }
}
