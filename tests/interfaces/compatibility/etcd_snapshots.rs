//! Moves the data of a real etcd 3.4 into a cluster, by a snapshot.

use std::fs;

use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::compatibility::etcd_compared::{has_etcd, start_etcd};
use crate::compatibility::rest::{Gateway, revision};

const ALL_KEYS: &str = r#"kv/range {"key":"AA==","range_end":"AA=="}"#;

/// Makes branch and overflow pages, deletes before and after a compaction, a lease and a user.
const FILL: &str = r#"
for key in $(seq 40); do etcdctl put "key/$key" "$(seq $((key * 20)))"; done
etcdctl del --prefix key/1
etcdctl compact --physical 42
etcdctl put key/2 again
etcdctl put key/10 recreated
seq 100000 | etcdctl put large
printf '\0\377' | etcdctl put binary
etcdctl put --lease 4d leased 1
etcdctl del key/3
etcdctl user add root:secret
etcdctl snapshot save snapshot"#;

fn check_files(site: &Site, etcd_revision: u64) {
    let intact = format!("intact; snapshot of etcd, revision {etcd_revision}, 32 keys, 1 lease");
    let said = site.expect("raftkv verify snapshot", 0, &intact);
    assert!(said.contains("etcd had 1 user") && !said.contains("no SHA-256"), "{said}");
    site.expect("cat snapshot | raftkv verify -", 0, &intact);
    let said = site.expect("raftkv verify default.etcd/member/snap/db", 0, &intact);
    assert!(said.contains("no SHA-256"), "{said}");

    let mut bytes = fs::read(site.path("snapshot")).unwrap();
    fs::write(site.path("cut"), &bytes[..bytes.len() - 5000]).unwrap();
    bytes[100_000] ^= 1;
    fs::write(site.path("flipped"), bytes).unwrap();
    site.expect("raftkv restore cut --data-dir new", 1, "it ends early");
    site.expect("raftkv restore flipped --data-dir new", 1, "SHA-256 at its end does not match");
    site.expect("cat flipped | raftkv restore - --data-dir new", 1, "SHA-256 at its end does not match");
    assert!(!site.path("new").exists());
}

#[test]
fn a_snapshot_of_etcd_becomes_a_cluster_with_the_same_keys_and_leases() {
    if !has_etcd() {
        return;
    }
    require!("etcdctl");
    let site = Site::prepare(1);
    let (etcd, address) = start_etcd(&site, &[]);
    let mut gateway = Gateway::to(&address);
    gateway.succeed(r#"lease/grant {"ID":77,"TTL":3600}"#);
    site.succeed(&format!("export ETCDCTL_API=3 ETCDCTL_ENDPOINTS={address}{FILL}"));
    let expected = gateway.succeed(ALL_KEYS);
    drop(etcd);
    check_files(&site, revision(&expected).unwrap());

    let data_dir = site.cluster.data_dir(1);
    site.succeed(&format!("raftkv restore snapshot --data-dir '{}' --address $NODE", data_dir.display()));
    let mut site = site.start(&[]);
    for _ in 0..2 {
        let node = site.cluster.add_joining(1);
        site.cluster.spawn(node);
        site.succeed(&format!("raftkv member add --timeout-ms 60000 {node}={}", site.cluster.address(node)));
    }
    let answer = Gateway::to(&site.http(1)).succeed(ALL_KEYS);
    assert!(answer["kvs"] == expected["kvs"], "the cluster has other keys than etcd");
    assert!(revision(&answer) > revision(&expected));
    eventually("three nodes have the same digest", || {
        let statuses = site.cluster.client().cluster_status().nodes.into_iter().filter_map(|seen| seen.status.ok());
        let digests: Vec<u64> = statuses.map(|status| status.digest).collect();
        digests.len() == 3 && digests.iter().all(|digest| *digest == digests[0])
    });

    let mut gateway = Gateway::to(&site.http(1));
    let lease = gateway.succeed(r#"lease/timetolive {"ID":77}"#);
    let left_s: u64 = lease["TTL"].as_str().unwrap().parse().unwrap();
    assert!(lease["grantedTTL"] == "3600" && (3000..=3600).contains(&left_s), "{lease}");
    gateway.succeed(r#"lease/revoke {"ID":77}"#);
    eventually("the key ends with its lease", || site.cluster.client().get("leased").unwrap().is_none());
}
