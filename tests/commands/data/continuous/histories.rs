//! A directory keeps one history, and a directory with several gives none of them unasked.

use super::advice::advised;
use super::*;

const FOLLOW: &str = "raftkv backup --follow backup";

/// Adds the present state as backup chain number `chain`, whatever its history is. Version 0.3.5 did that.
fn add_chain(site: &Site, chain: u64) {
    site.succeed("mkdir other");
    let service = Service::spawn(site, "", "--follow other");
    service.await_bases(1);
    service.stop();
    site.succeed(&format!(
        "cd other; for f in *; do mv $f ../backup/$(echo $f | sed s/-c1-/-c{chain}-/); done; rmdir ../other"
    ));
}

#[test]
fn the_service_stores_nothing_of_an_empty_cluster_and_follows_the_later_restore() {
    let mut site = site(1);
    let service = Service::start(&site, "");
    service.await_bases(1);
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=3));
    replace_data(&mut site, "");
    service.await_log("belongs to another cluster now", 1);
    let before = files(&site, "");
    site.succeed("cp -r backup copy");
    site.expect("raftkv backup --follow copy", 1, "it has the backup of another cluster");
    assert_eq!(site.path("copy").read_dir().unwrap().count(), before.len());

    replace_data(&mut site, "raftkv restore backup --data-dir node1 --address $NODE");
    await_stored(&site, "", site.cluster.client().put("after", "the restore").unwrap());
    service.stop();
    site.expect("raftkv export --from backup", 0, "PUT after the restore\nPUT n 3\n");
}

#[test]
fn the_service_refuses_data_directories_that_were_put_back() {
    // The node has fewer entries than the backup, or it has other entries in their place.
    for later_writes in [1, 20] {
        let mut site = site(1);
        count(&mut site.cluster.client(), 1..=1);
        site.cluster.stop(1);
        site.succeed("cp -a node1 old");
        site.cluster.start_all();
        let service = Service::start(&site, "");
        service.await_bases(1);
        await_stored(&site, "", count(&mut site.cluster.client().without_session(), 2..=9));
        service.stop();

        site.cluster.stop(1);
        site.succeed("cp -a node1 right");
        replace_data(&mut site, "mv old node1");
        count(&mut site.cluster.client().without_session(), 101..=100 + later_writes);
        site.expect(FOLLOW, 1, "changes that the nodes have forgotten");
        // Now the node has overtaken the backup, and its log no longer shows the difference.
        count(&mut site.cluster.client(), 201..=230);
        super::service::drop_log(&mut site, &[1]);
        site.expect(FOLLOW, 1, "changes that the nodes have forgotten");
        site.expect("raftkv export --from backup", 0, "PUT n 9\n");

        replace_data(&mut site, "mv right node1");
        let _service = Service::start(&site, "");
        await_stored(&site, "", count(&mut site.cluster.client(), 10..=10));
        assert_eq!(files(&site, ".two-histories"), Vec::<PathBuf>::new());
    }
}

#[test]
fn a_directory_with_several_histories_needs_a_moment_that_only_one_of_them_has() {
    for replacement in ["", "mv old node1"] {
        let mut site = site(1);
        site.cluster.stop(1);
        site.succeed("cp -a node1 old");
        site.cluster.start_all();
        let service = Service::start(&site, "");
        service.await_bases(1);
        await_stored(&site, "", count(&mut site.cluster.client(), 1..=9));
        service.stop();
        replace_data(&mut site, replacement);
        site.cluster.client().put("heartbeat", "1").unwrap();
        add_chain(&site, 2);

        let readers = [
            "export --from backup",
            "export --from backup --to 1",
            "revert n --from-backup backup --yes",
            "backup --format etcd --from backup ./new",
        ];
        for reader in readers {
            site.expect(&format!("raftkv {reader}"), 1, "several clusters or histories");
        }
        let refused = site.expect("raftkv restore backup --data-dir new", 1, "several clusters or histories");
        assert!(!site.path("new").exists());
        site.expect(&format!("raftkv export --from backup {}", advised(&refused)), 0, "PUT n 9\n");
        assert_counted(&site, "", &[5]);
        let newer = report(&site, "")["spans"][1]["to"]["date_ms"].as_u64().unwrap();
        let export = format!("raftkv export --from backup --to @{}.{:03}", newer / 1000, newer % 1000);
        site.expect(&format!("{export} --output newer"), 0, "belongs to a newer cluster or history");
        site.expect("cat newer", 0, "PUT heartbeat 1");
    }
}

#[test]
fn no_advice_leads_to_an_empty_cluster_that_has_followed_the_real_one() {
    let mut site = site(1);
    count(&mut site.cluster.client(), 1..=3);
    add_chain(&site, 1);
    for chain in [2, 3] {
        replace_data(&mut site, "");
        site.cluster.leader();
        add_chain(&site, chain);
    }
    for (to, why) in [("--to 999", "choose the cluster first"), ("", "several clusters or histories")] {
        let refused = site.expect(&format!("rm -rf new; raftkv restore backup --data-dir new {to}"), 1, why);
        assert_eq!(refused.matches("--to").count(), 1, "{refused}");
        let restored = site.succeed(&format!("raftkv restore backup --data-dir new --json {}", advised(&refused)));
        assert_eq!(object(&restored)["restored"]["revision"], 3);
    }
}

#[test]
fn a_chain_without_a_base_leaves_the_earlier_chain_restorable() {
    let site = site(1);
    count(&mut site.cluster.client(), 1..=3);
    add_chain(&site, 1);
    site.succeed("touch backup/00000009-a-T-c2-i99.changes");
    site.expect("raftkv verify backup", 0, "no base comes before these changes");
    site.expect("raftkv export --from backup --output old", 0, "no base comes before these changes");
}
