//! The exit statuses and the log's priorities that systemd needs. `tools/release/hosts` tries them under a real systemd.

use std::fs;
use std::net::TcpListener;

use crate::common::secluded;
use crate::common::site::Site;
use crate::swap::Member;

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

#[test]
fn the_unit_fails_for_a_data_directory_that_it_may_not_write() {
    secluded::run(secluded::MOUNTS, || {
        let site = Site::prepare(1);
        site.succeed("mkdir srv; mount -t tmpfs -o ro tmpfs srv");
        let node = "raftkv node --id 1 --listen $NODE --data-dir srv/data";
        site.expect(node, 12, "Read-only file system");
        site.expect(&format!("export {}; {node}", unit_setting("Environment")), 10, "ReadWritePaths=");
        site.succeed("umount srv");
    });
}

#[test]
fn as_etcd_only_a_missing_address_asks_for_a_restart() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", taken.local_addr().unwrap());
    for (flag, value, status) in
        [("listen-client-urls", url.as_str(), 75), ("listen-peer-urls", &url, 75), ("log-level", "typo", 1)]
    {
        let mut member = Member::new("a");
        member.flag(format!("--{flag}={value}")).spawn();
        assert_eq!(member.wait().code(), Some(1), "{flag}");
        member.variable("RAFTKV_EXIT_TEMPFAIL", "on").spawn();
        assert_eq!(member.wait().code(), Some(status), "{flag}");
    }
}

/// Runs `command` with its standard error in a file, which `JOURNAL_STREAM` names. Returns the lines.
fn in_journal(site: &Site, command: &str) -> Vec<String> {
    let named = ": > journal; export JOURNAL_STREAM=$(stat -c %d:%i journal 2>/dev/null || stat -f %d:%i journal)";
    site.succeed(&format!("{named}; {command} 2>> journal || true; cat journal")).lines().map(String::from).collect()
}

#[test]
fn the_journal_gets_a_priority_with_each_line_of_a_service() {
    let site = Site::prepare(1);
    for failing in [
        "node --id 1 --config missing.toml",
        "node --id 1 --nonsense",
        "etcd --nonsense",
        "etcd --cert-file missing.pem",
        "backup --follow missing",
    ] {
        let lines = in_journal(&site, &format!("raftkv {failing}"));
        assert!(!lines.is_empty() && lines.iter().all(|line| line.starts_with("<3>")), "{failing}: {lines:?}");
    }
    let node = "raftkv node --id 1 --listen $NODE --segment-mib 4 --http-connections-max 9 --exit-on-stdin-close";
    let until_ready = "timeout 60 sh -c 'until grep -q \"ready on\" journal; do sleep 0.1; done'";
    let lines = in_journal(&site, &format!("{until_ready} | {node}"));
    let line_with = |part| lines.iter().find(|line| line.contains(part)).unwrap_or_else(|| panic!("{lines:?}"));
    assert!(line_with("ready on").starts_with("<6>") && line_with("no effect").starts_with("<4>"), "{lines:?}");
}

#[test]
fn other_readers_and_other_commands_get_no_priorities() {
    let site = Site::prepare(1);
    let piped = in_journal(&site, "(raftkv node --id 1 --config missing.toml 2>&1 | cat >&2)");
    assert!(piped[0].starts_with("raftkv: "), "{piped:?}");
    assert!(in_journal(&site, "raftkv verify missing")[0].starts_with("raftkv: "));
}
