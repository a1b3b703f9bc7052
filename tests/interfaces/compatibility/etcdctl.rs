//! etcd's own command line on a node, in clear text and with TLS.

use crate::common::require;
use crate::common::site::Site;
use crate::compatibility::grpc::LONG_TIMEOUT;

const PRELUDE: &str = r#"export ETCDCTL_API=3
etcdctl() { timeout 60 etcdctl --dial-timeout 60s --command-timeout 60s "$@"; }"#;
const CERTIFICATES: &str =
    "ETCDCTL_CACERT=certs/client/ca.pem ETCDCTL_CERT=certs/client/cert.pem ETCDCTL_KEY=certs/client/key.pem";

/// A watch never ends by itself. `timeout` passes the signal on to etcdctl.
const WATCH: &str = "mkfifo events
timeout 60 etcdctl --dial-timeout 60s watch --rev 1 greeting >events &
head -n 3 events
kill $!";

const LEASE: &str = r#"lease=$(etcdctl lease grant 3600 | cut -d ' ' -f 2)
etcdctl put --lease "$lease" leased v
etcdctl lease timetolive --keys "$lease" | grep -F 'attached keys([leased])'
etcdctl lease keep-alive --once "$lease" | grep -F 'TTL(3600)'
etcdctl lease revoke "$lease"
etcdctl get leased --write-out fields"#;

/// Runs the commands, and then replaces the node by a restore of its snapshot.
fn use_and_restore(site: &mut Site, scheme: &str, variables: &str) {
    let url = format!("{scheme}://{}", site.http(1));
    let script = |commands: &str| format!("{PRELUDE}\nexport ETCDCTL_ENDPOINTS={url} {variables}\n{commands}");
    for (commands, part) in [
        ("etcdctl put greeting hello", "OK\n"),
        ("etcdctl get greeting", "greeting\nhello\n"),
        (WATCH, "PUT\ngreeting\nhello\n"),
        (LEASE, "\"Count\" : 0\n"),
        ("etcdctl lock door echo inside", "inside\n"),
        ("etcdctl endpoint health", "is healthy"),
        ("etcdctl endpoint status", ", 1, 3.6.0, "),
        ("etcdctl member list", &format!("1, started, node1, raftkv://{}, {url}, false", site.cluster.address(1))),
        ("etcdctl snapshot save snapshot", "Snapshot saved"),
        ("raftkv verify snapshot", "intact"),
    ] {
        site.expect(&script(commands), 0, part);
    }
    site.cluster.kill(1);
    site.succeed("rm -r node1; raftkv restore snapshot --data-dir node1 --address $NODE");
    site.cluster.start_all();
    site.expect(&script("etcdctl get greeting"), 0, "greeting\nhello\n");
}

#[test]
fn etcdctl_works_in_clear_text() {
    require!("etcdctl");
    use_and_restore(&mut Site::prepare(1).start(LONG_TIMEOUT), "http", "");
}

#[test]
fn etcdctl_works_with_tls() {
    require!("etcdctl");
    use_and_restore(&mut Site::prepare(1).secured().start(LONG_TIMEOUT), "https", CERTIFICATES);
}
