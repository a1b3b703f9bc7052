//! A copy of a cluster's data directories starts under other DNS names, beside the original. Each test has its own `/etc/hosts`.

use std::fs;

use crate::common::secluded::{self, MOUNTS, shell};
use crate::common::site::Site;
use crate::common::{Processes, eventually, require};

const SHOP: &str = "shop.test";
const COPY: &str = "copy.test";

/// Three nodes that don't run yet.
fn prepare(suffix: &str) -> Site {
    let mut site = Site::prepare(3);
    (1..=3).for_each(|node| site.cluster.set_host(node, &format!("kv-{node}.{suffix}")));
    (1..=3).for_each(|node| site.cluster.add_options(node, &["--log-level", "debug"]));
    site
}

fn confine(site: &mut Site, suffix: &str) {
    (1..=3).for_each(|node| site.cluster.add_options(node, &["--peer-suffix", suffix]));
}

/// Runs `test` with the original, whose node 3 is down as in a drain, and with the copy, which does not run yet.
fn with_copy(suffixes: &[&str], test: impl FnOnce(&mut Site, &mut Site)) {
    secluded::run(MOUNTS, || {
        let mut sites = [SHOP, COPY].map(prepare);
        for (site, suffix) in sites.iter_mut().zip([SHOP, COPY]).filter(|(_, suffix)| suffixes.contains(suffix)) {
            confine(site, suffix);
        }
        let [original, copy] = &mut sites;
        let names: String = (1..=3).map(|node| format!("127.0.0.1 kv-{node}.{SHOP} kv-{node}.{COPY}\n")).collect();
        fs::write(original.path("hosts"), format!("127.0.0.1 localhost\n{names}")).unwrap();
        shell(&format!("mount --bind {} /etc/hosts", original.path("hosts").display()));

        original.cluster.start_all();
        original.succeed("raftkv put price real");
        original.cluster.converge();
        for node in 1..=3 {
            original.cluster.stop(node);
            let [from, to] = [&original, &copy].map(|site| site.cluster.data_dir(node));
            shell(&format!("cp -a {} {}", from.display(), to.display()));
        }
        [1, 2].into_iter().for_each(|node| original.cluster.spawn(node));
        original.cluster.leader();
        test(original, copy);
    });
}

/// All that node 3 tells clients about the members.
fn told_by_node_3(site: &Site) -> String {
    let list = format!("curl {}/v3/cluster/member/list -d '{{}}'", site.http(3));
    site.shell(&format!("{list}; curl {}/v1/status; raftkv status --timeout-ms 500 || true", site.http(3))).1
}

#[test]
fn a_copy_neither_dials_nor_names_the_original() {
    require!("curl");
    check_copy_stays_apart(&[]);
}

#[test]
fn a_copy_with_a_suffix_neither_dials_nor_names_the_original() {
    require!("curl");
    check_copy_stays_apart(&[COPY]);
}

fn check_copy_stays_apart(suffixes: &[&str]) {
    with_copy(suffixes, |original, copy| {
        copy.cluster.spawn(3);
        // The second attempt must not go to the address in the log.
        copy.cluster.await_log(3, &format!("no link to node 1 at kv-1.{COPY}"), 3);
        assert!(!copy.cluster.log(3).contains("is up"));
        let told = told_by_node_3(copy);
        assert!(told.contains(&format!("raftkv://kv-1.{COPY}")) && !told.contains(SHOP), "{told}");

        copy.cluster.spawn(2);
        let listed = copy.succeed("raftkv put price test --timeout-ms 60000; raftkv member list --timeout-ms 60000");
        let told = listed + &told_by_node_3(copy);
        assert!(!told.contains(SHOP), "{told}");
        original.expect("raftkv get price --timeout-ms 60000", 0, "real");

        // Node 1 has never announced its new address.
        assert_eq!(copy.cluster.stop(3), Some(0));
        let attempt = format!("no link to node 1 at kv-1.{COPY}");
        let attempts = copy.cluster.log(3).matches(&attempt).count();
        copy.cluster.spawn(3);
        copy.cluster.await_log(3, &attempt, attempts + 3);
        assert!(!copy.cluster.log(3).contains(&format!("link to node 1 at kv-1.{SHOP}")));

        // The log of the copy gets the new addresses, so that the copy no longer depends on its options.
        copy.cluster.spawn(1);
        let moved = || copy.shell("raftkv member list").1.matches(COPY).count() == 3;
        eventually("the copy lists its own members", moved);
        copy.cluster.converge();
        copy.expect("raftkv get price", 0, "test");
    });
}

/// The new node reads the original's addresses in the first entries of the log.
#[test]
fn a_node_that_joins_a_copy_stays_away_from_the_original_also_after_a_restart() {
    with_copy(&[], |original, copy| {
        [2, 3].into_iter().for_each(|node| copy.cluster.spawn(node));
        copy.succeed("raftkv put price test --timeout-ms 60000");
        let joiner = copy.cluster.add_joining(2);
        copy.cluster.add_options(joiner, &["--log-level", "debug"]);
        let attempt = format!("no link to node 1 at kv-1.{COPY}");
        for _ in 0..2 {
            let attempts = copy.cluster.log(joiner).matches(&attempt).count();
            copy.cluster.spawn(joiner);
            copy.cluster.await_log(joiner, &attempt, attempts + 3);
            assert_eq!(copy.cluster.stop(joiner), Some(0));
        }
        assert!(!copy.cluster.log(joiner).contains(&format!("link to node 1 at kv-1.{SHOP}")));
        assert!(!original.cluster.log(1).contains("node 4"));
    });
}

#[test]
fn the_original_refuses_a_copy_whose_options_still_name_its_members() {
    with_copy(&[SHOP], |original, copy| {
        for node in [1, 2] {
            copy.cluster.set_host(node, &format!("kv-{node}.{SHOP}"));
            copy.cluster.ports[node - 1] = original.cluster.ports[node - 1];
        }
        copy.cluster.spawn(3);
        for node in [1, 2] {
            original.cluster.await_log(node, &format!("takes only peers whose address ends with {SHOP}"), 1);
        }
        original.expect("raftkv get price --timeout-ms 60000", 0, "real");
        assert!(!original.succeed("raftkv member list --timeout-ms 60000").contains(COPY));

        let joiner = copy.cluster.add_joining(1);
        copy.cluster.add_options(joiner, &["--join", &original.cluster.address(1)]);
        copy.cluster.spawn(joiner);
        copy.cluster.await_log(joiner, &format!("takes only nodes whose address ends with {SHOP}"), 1);
    });
}

#[test]
fn a_copy_of_one_directory_recovers_and_grows_again() {
    with_copy(&[SHOP, COPY], |original, copy| {
        // The command refuses while it reaches a member in the log.
        [1, 2].into_iter().for_each(|node| original.cluster.kill(node));
        copy.succeed("rm -r node2 node3; raftkv recover --new-cluster --yes --data-dir node1");
        original.cluster.start_all();
        (1..=3).for_each(|node| copy.cluster.spawn(node));
        // An address without the suffix does no harm, because the new node announces its own.
        for (node, address) in [(2, copy.cluster.address(2)), (3, format!("kv-3:{}", copy.cluster.ports[2]))] {
            copy.succeed(&format!("raftkv member add {node}={address} --server $NODE --timeout-ms 60000"));
        }
        copy.cluster.converge();
        copy.succeed("raftkv put price test");
        original.expect("raftkv get price --timeout-ms 60000", 0, "real");
    });
}

#[test]
fn a_node_that_joins_only_through_foreign_addresses_names_the_suffix() {
    let mut cluster = Processes::prepare(1);
    let joining = cluster.add_joining(1);
    cluster.set_host(joining, "localhost");
    cluster.add_options(joining, &["--peer-suffix", "localhost"]);
    cluster.spawn(joining);
    assert_eq!(cluster.end(joining), Some(10));
    assert!(cluster.log(joining).contains("--join names no other node whose address ends with --peer-suffix"));
}
