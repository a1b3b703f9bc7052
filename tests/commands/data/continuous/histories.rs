//! A directory keeps one history, and a directory with several gives none of them unasked.

use raftkv::api::{Action, Condition, Transaction};

use super::advice::advised;
use super::service::drop_log;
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

/// A node whose history keeps a replaced value only for a second.
fn site_with_short_history() -> Site {
    let site = Site::prepare(1).start(&["--history-seconds", "1"]);
    site.succeed("mkdir backup");
    site
}

fn await_compaction(site: &Site, revision: Revision) {
    let mut client = site.cluster.client();
    eventually("the history is compacted", || {
        client.scan(Scan::pairs(KeyRange::prefix("")), Some(revision)).next().unwrap().is_err()
    });
}

/// Backs up the write `lost`, and resets the node to a copy from before it. The node then overtakes the backup in a later term.
fn reset_and_overtake(site: &mut Site, lost: impl FnOnce(&mut Client)) {
    site.cluster.client().without_session().put("k", "old").unwrap();
    site.cluster.stop(1);
    site.succeed("cp -a node1 old");
    site.cluster.start_all();
    let service = Service::start(site, "");
    service.await_bases(1);
    lost(&mut site.cluster.client().without_session());
    service.stop();
    // A restarted service first fetches the missing entries, and `--every` then makes a base.
    let service = Service::start(site, "--every 1s");
    service.await_bases(1);
    service.stop();

    replace_data(site, "mv old node1");
    site.cluster.leader();
    site.cluster.stop(1);
    site.cluster.start_all();
    count(&mut site.cluster.client(), 1..=8);
}

fn put_precious(client: &mut Client) {
    client.put("k", "precious").unwrap();
}

#[test]
fn the_service_refuses_a_log_with_another_term_at_the_stored_end() {
    let mut site = site(1);
    // This write makes no revision, so only the log shows the reset.
    reset_and_overtake(&mut site, |client| {
        let unmet = Transaction::new().when(Condition::exists("absent")).then(Action::put("k", "v"));
        assert!(!client.transact(unmet).unwrap().is_committed());
    });
    site.expect(FOLLOW, 1, "changes that the nodes have forgotten");
}

#[test]
fn the_keys_show_a_reset_after_the_nodes_have_dropped_their_log() {
    for is_compacted in [false, true] {
        let mut site = if is_compacted { site_with_short_history() } else { site(1) };
        reset_and_overtake(&mut site, put_precious);
        if is_compacted {
            await_compaction(&site, Revision(2));
        }
        drop_log(&mut site, &[1]);
        let bases = files(&site, "base");
        site.expect(FOLLOW, 1, "changes that the nodes have forgotten");
        assert_eq!(files(&site, "base"), bases);
        site.expect("raftkv export --from backup", 0, "PUT k precious\n");

        add_chain(&site, 2);
        site.expect("raftkv export --from backup", 1, "several clusters or histories");
        site.expect("raftkv restore backup --data-dir new", 1, "several clusters or histories");
        site.expect("raftkv verify backup", 0, "gap: the later data has another history");
        let service = Service::start(&site, "--every 1s --keep 1");
        service.await_log("stays, because later data may have another history", 1);
        service.stop();
        site.expect("raftkv export --from backup --to 2", 0, "PUT k precious\n");
    }
}

#[test]
fn the_service_notices_a_reset_that_has_lost_only_a_change_of_users() {
    let mut site = site(1);
    reset_and_overtake(&mut site, |client| {
        let arguments = ["role", "add", "lost", "--timeout-ms", "60000", "--server", &client.addresses()[0]];
        assert!(Command::new(RAFTKV).args(arguments).output().unwrap().status.success());
    });
    drop_log(&mut site, &[1]);
    site.expect(FOLLOW, 1, "changes that the nodes have forgotten");
}

#[test]
fn a_gap_without_proof_is_reported_and_the_state_before_it_stays() {
    let mut site = site_with_short_history();
    let service = Service::start(&site, "");
    service.await_bases(1);
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=3));
    service.stop();
    count(&mut site.cluster.client(), 4..=6);
    await_compaction(&site, Revision(3));
    drop_log(&mut site, &[1]);

    let service = Service::start(&site, "--every 1s --keep 1");
    service.await_log("stays, because later data may have another history", 1);
    await_stored(&site, "", count(&mut site.cluster.client(), 7..=7));
    service.stop();
    let readers = [
        "verify backup",
        "export --from backup --output all",
        "export --from backup --dir folder",
        "restore backup --data-dir new",
        "restore backup --data-dir other --to 7 --json",
        "backup --format etcd --from backup ./converted",
        "history n --from-backup backup",
        "diff n --from-backup backup",
        "revert n --from-backup backup --dry-run",
    ];
    for reader in readers {
        site.expect(&format!("raftkv {reader}"), 0, "the continuity is unproven");
    }
    assert_eq!(report(&site, "")["gaps"][0]["continuity"], "unproven");
    assert_counted(&site, "", &[3, 7]);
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
    site.expect("raftkv verify backup", 0, "gap: a restore or a recovery has replaced the cluster");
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
        drop_log(&mut site, &[1]);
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
