//! The warnings of a start about options that contradict the log, or that may be a mistake.
//!
//! A named member gets only the warnings about files. So the other warnings spell the options of `raftkv node`.

use std::sync::Arc;

use raftkv_base::{ClusterId, Members, NodeId, is_same_address};

use super::peers_of;
use crate::node::core::OpenedCore;
use crate::node::settings::Settings;

/// Warns about `--peer` and `--join`, if the log contradicts them.
pub(super) fn about_the_options(
    settings: &Settings,
    opened: &OpenedCore,
    cluster: Option<ClusterId>,
    flags: &[(NodeId, Arc<str>)],
    join: &[String],
) -> Vec<String> {
    // The options of a node that has joined name no peers.
    let expected = opened.members().filter(|_| flags.is_empty() && !join.is_empty());
    let named = expected.map_or_else(|| flags.to_vec(), |members| peers_of(settings, members));
    let mut warnings = about_the_log(settings, opened, cluster, &named);
    let alone = opened.members().filter(|members| !join.is_empty() && peers_of(settings, members).is_empty());
    warnings.extend(alone.map(|members| {
        format!(
            "--join has no effect: this directory is a cluster of its own ({}), and joins no other. If it holds \
             nothing that you need, start the node with an empty directory",
            members.cluster
        )
    }));
    warnings
}

/// Warnings about the opened log.
fn about_the_log(
    settings: &Settings,
    opened: &OpenedCore,
    cluster: Option<ClusterId>,
    flags: &[(NodeId, Arc<str>)],
) -> Vec<String> {
    let of_members = match opened.members() {
        Some(members) => about_members(settings, members, flags),
        None if cluster.is_none() => about_a_new_cluster(settings).into_iter().collect(),
        None => Vec::new(),
    };
    about_the_files(opened).chain(of_members).collect()
}

pub(super) fn about_the_files(opened: &OpenedCore) -> impl Iterator<Item = String> {
    opened.report().warnings.iter().chain(&opened.report().damaged).cloned()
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
    use crate::node::start::bootstrap;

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
