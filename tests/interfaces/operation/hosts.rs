//! What the program does for systemd, for the image and beside etcd's package. `tools/hosts` tries the same on real hosts.

use std::fs;
use std::net::TcpListener;

use crate::common::site::Site;

const UNIT: &str = include_str!("../../../tools/packaging/raftkv.service");

fn unit_setting(name: &str) -> &str {
    UNIT.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).expect("the unit has this setting")
}

#[test]
fn the_unit_restarts_a_node_that_lacks_its_address_but_none_with_a_typo() {
    let site = Site::prepare(1);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = taken.local_addr().unwrap();
    let is_restarted = |settings: &str| {
        fs::write(site.path("n.toml"), format!("id = 1\ndata-dir = 'data'\n{settings}")).unwrap();
        site.expect("raftkv node --config n.toml", 10, "raftkv: ");
        let (status, _) = site.shell(&format!("export {}; raftkv node --config n.toml", unit_setting("Environment")));
        !unit_setting("RestartPreventExitStatus").split(' ').any(|prevented| prevented == status.to_string())
    };
    let free = format!("listen = '{}'\n", site.cluster.address(1));
    assert!(is_restarted(&format!("listen = '{taken}'")));
    assert!(is_restarted(&format!("{free}http = '{taken}'")));
    for typo in ["nonsense = 1", "heartbeat-ms = 'soon'", "cluster = \"open", "certs = 'missing'"] {
        assert!(!is_restarted(&format!("{free}{typo}")), "{typo}");
    }
}
