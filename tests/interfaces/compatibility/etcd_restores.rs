//! Moves the data of a node into a real etcd, by a snapshot in etcd's format.

use crate::common::site::Site;
use crate::common::{eventually, lacks};
use crate::compatibility::etcd_compared::{has_etcd, start_etcd};
use crate::compatibility::rest::{Gateway, revision};

const ALL_KEYS: &str = r#"kv/range {"key":"AA==","range_end":"AA=="}"#;
const SAVE_AND_RESTORE: &str = "
etcdctl snapshot save snapshot
etcdctl snapshot status snapshot -w json
etcdctl snapshot restore snapshot --data-dir default.etcd";

/// Makes two levels of branches, overflow pages, a revision with many keys, and a last revision without a put.
const FILL: &str = r#"
for round in 1 2 3; do
    (echo; for key in $(seq 100); do printf 'put key/%s/%s %01900d\n' $key $round 7; done; echo; echo) | etcdctl txn
done
etcdctl put key/2/1 again
head -c 1572864 /dev/zero | raftkv put large -
raftkv put empty ''
etcdctl del --prefix key/3"#;

const USERS: &str = "
etcdctl user add root:secret
etcdctl role add all
etcdctl role grant-permission all readwrite '' --prefix
echo secret > password
raftkv user add ada --home ada/ --role all --new-password-file password
raftkv put --ttl 1h ada/timed 1
etcdctl auth enable
export ETCDCTL_USER=root:secret";

fn has_programs() -> bool {
    if lacks(&["etcdctl"]) {
        return false;
    }
    has_etcd()
}

fn at(address: &str, script: &str) -> String {
    format!(
        "export ETCDCTL_API=3 ETCDCTL_COMMAND_TIMEOUT=60s ETCDCTL_DIAL_TIMEOUT=60s ETCDCTL_ENDPOINTS={address}\n{script}"
    )
}

#[test]
fn etcd_serves_the_same_keys_revisions_and_leases_and_goes_on() {
    if !has_programs() {
        return;
    }
    let site = Site::prepare(1).start(&[]);
    let mut node = Gateway::to(&site.http(1));
    node.succeed(r#"lease/grant {"ID":-5,"TTL":3600}"#);
    node.succeed(r#"kv/put {"key":"YQ==","lease":-5}"#);
    let said = site.succeed(&at(&site.http(1), &format!("{FILL}{SAVE_AND_RESTORE}")));
    let expected = Gateway::to(&site.http(1)).succeed(ALL_KEYS);
    let current = revision(&expected).unwrap();
    assert!(said.contains(&format!("\"revision\":{current},")), "{said}");

    let (_etcd, address) = start_etcd(&site, &[]);
    let mut etcd = Gateway::to(&address);
    let answer = etcd.succeed(ALL_KEYS);
    assert!(answer["kvs"] == expected["kvs"], "etcd has other keys than the node");
    assert_eq!(revision(&answer), Some(current));
    site.expect(&at(&address, &format!("etcdctl get a --rev {}", current - 1)), 1, "has been compacted");
    assert_eq!(etcd.succeed(r#"lease/timetolive {"ID":-5}"#)["grantedTTL"], "3600");

    etcd.succeed(r#"lease/revoke {"ID":-5}"#);
    let watch = format!(r#"{{"create_request":{{"key":"AA==","range_end":"AA==","start_revision":{current}}}}}"#);
    let events = Gateway::watch(&address, &watch).nth(1).unwrap().to_string();
    assert!(events.matches("DELETE").count() == 1 && events.contains("YQ=="), "{events}");
    let work = format!(
        "etcdctl del --prefix key/; etcdctl put new 1; etcdctl compact --physical {}; etcdctl snapshot save later
         etcdctl snapshot status later; etcdctl defrag; raftkv verify later",
        current + 3
    );
    site.expect(&at(&address, &work), 0, "3 keys, 0 leases");
}

#[test]
fn a_user_stays_in_its_home_and_etcd_can_remove_it_for_good() {
    if !has_programs() {
        return;
    }
    let mut site = Site::prepare(1).start(&[]);
    site.succeed(&at(&site.http(1), &format!("{USERS}{SAVE_AND_RESTORE}")));
    site.succeed("raftkv backup --format etcd --from default.etcd/member/snap/db ./again; cmp snapshot again");

    let (_etcd, address) = start_etcd(&site, &[]);
    site.expect(&at(&address, "etcdctl --user ada:secret get ada/timed -w json"), 0, "\"lease\":");
    site.expect(&at(&address, "etcdctl --user ada:secret get other"), 1, "permission denied");
    site.expect(&at(&address, "etcdctl get ada/timed"), 1, "user name is empty");
    site.succeed(&at(
        &address,
        "export ETCDCTL_USER=root:secret; etcdctl user delete ada; etcdctl snapshot save later",
    ));

    site.cluster.kill(1);
    site.expect("rm -r node1; raftkv restore later --data-dir node1 --address $NODE", 0, "etcd has run on it");
    site.cluster.spawn(1);
    let list = at(&site.http(1), "etcdctl --user root:secret user list");
    eventually("the node lists only root", || site.shell(&list) == (0, "root\n".to_string()));
}

#[test]
fn the_backup_command_writes_the_format_from_a_cluster_and_from_an_encrypted_backup() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put --ttl 1h greeting hello; umask 077; printf '0123456789abcdef%.0s' 1 2 3 4 > key");
    site.expect("raftkv backup --format etcd ./direct", 0, "share new leases");
    site.expect("raftkv verify --json direct", 0, "\"cluster_id\":");
    site.expect("raftkv backup --format etcd - | raftkv export --from -", 0, "hello");
    site.succeed(
        "raftkv backup --key-file key ./secret; raftkv backup --format etcd --from secret --key-file key ./plain",
    );
    site.expect("cat plain | raftkv restore - --data-dir new", 0, "1 key restored");

    site.expect("export RAFTKV_KEY_FILE=key; raftkv backup --format etcd ./refused", 2, "has no encryption");
    site.expect("raftkv backup --from plain ./refused", 2, "needs --format etcd");
    site.expect("raftkv backup --format etcd --from secret ./refused", 1, "is encrypted");
    site.expect(
        "raftkv backup ./whole; head -c 9000 whole | raftkv backup --format etcd --from - ./refused",
        1,
        "ends early",
    );
    assert!(!site.path("refused").exists());
}
