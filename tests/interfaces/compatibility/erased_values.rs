//! etcd's steps that erase a value: a write, a compaction at its revision, and a defragmentation.

use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::compatibility::rest::Gateway;

const SECRET: &str = "leaked-by-mistake";
const SECRET_IN_BASE64: &str = "bGVha2VkLWJ5LW1pc3Rha2U=";

/// `raftkv` and `etcdctl` ask only `node`.
fn at(site: &Site, node: usize, script: &str) -> String {
    let (address, http) = (site.cluster.address(node), site.http(node));
    format!(
        "export RAFTKV_SERVERS={address} ETCDCTL_API=3 ETCDCTL_ENDPOINTS={http} ETCDCTL_COMMAND_TIMEOUT=60s\n{script}"
    )
}

/// The revision 3 has replaced the secret in the key `a`, and has deleted the one in `b`.
#[track_caller]
fn assert_erased(site: &Site, node: usize) {
    let refused = [
        "raftkv get a --revision 2",
        "raftkv list --revision 2",
        "raftkv diff '' --from 2",
        "raftkv revert b --exact --to 2 --yes",
        "raftkv watch a --from 3 --previous --limit 1",
        "etcdctl get a --rev 2",
    ];
    for reader in refused {
        let said = site.shell(&at(site, node, reader)).1;
        assert!(said.contains("compacted") && !said.contains(SECRET), "{reader} at node {node}: {said}");
    }
    let versions = site.succeed(&at(site, node, "raftkv history a; raftkv history b"));
    assert!(versions.contains("harmless") && !versions.contains(SECRET), "{versions}");
    site.succeed(&at(site, node, "raftkv backup --force ./new; etcdctl snapshot save new.db"));
    site.expect(&format!("grep {SECRET} new new.db"), 1, "");

    // As in etcd, a watch still gets the events of the compacted revision.
    let said = site.shell(&at(site, node, "etcdctl watch a --rev 3 --prev-kv -- false")).1;
    assert!(said.contains("PUT\na\nharmless\n") && !said.contains(SECRET), "at node {node}: {said}");
    let watch = r#"{"create_request":{"key":"YQ==","range_end":"Yw==","start_revision":3,"prev_kv":true}}"#;
    let message = Gateway::watch(&site.http(node), watch).nth(1).unwrap();
    assert_eq!(message["events"].as_array().map(Vec::len), Some(2), "{message}");
    assert!(!message.to_string().contains(SECRET_IN_BASE64), "{message}");
}

#[test]
fn no_reader_gets_a_value_after_a_compaction_and_a_defragmentation() {
    require!("etcdctl");
    let mut site = Site::prepare(3).start(&[]);
    let writes = format!(
        "raftkv put a {SECRET}; raftkv put b {SECRET}
         printf '\\nput a harmless\\ndel b\\n\\n\\n' | etcdctl txn
         raftkv put later 1"
    );
    site.succeed(&at(&site, 1, &writes));
    // The restart then loads files that still have the secret.
    (1..=3).for_each(|node| drop(site.succeed(&at(&site, node, "raftkv get later; raftkv snapshot"))));
    let leader = site.cluster.leader();
    site.succeed(&at(&site, leader, "etcdctl compact 3"));
    site.succeed(&at(&site, leader % 3 + 1, "etcdctl defrag"));
    site.cluster.converge();
    (1..=3).for_each(|node| assert_erased(&site, node));

    (1..=3).for_each(|node| site.cluster.kill(node));
    site.cluster.start_all();
    site.cluster.converge();
    (1..=3).for_each(|node| assert_erased(&site, node));
}

#[test]
fn a_node_without_a_quorum_still_defragments() {
    require!("etcdctl");
    let mut site = Site::prepare(2).start(&[]);
    site.succeed(&at(&site, 1, "raftkv put a 1; raftkv put a 2; etcdctl compact 2; etcdctl defrag"));
    site.cluster.kill(2);
    let mut gateway = Gateway::to(&site.http(1));
    eventually("the node has lost its leader", || gateway.succeed("maintenance/status {}")["errors"].is_array());
    site.succeed(&at(&site, 1, "etcdctl defrag"));
}
