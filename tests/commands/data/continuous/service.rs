//! The service: its keys, its gaps, and its retention.

use std::os::unix::fs::PermissionsExt;

use raftkv::api::{Action, Condition, Transaction};
use raftkv::base::LogIndex;

use super::*;
use crate::common::{WAIT_MAX, eventually};

#[test]
fn an_encrypted_backup_goes_on_only_with_its_passphrase() {
    let (site, key) = (site(1), "--passphrase-file right");
    site.succeed(&format!("echo one > right; echo two > wrong; echo {} > key", "5".repeat(64)));
    let mut client = site.cluster.client();
    client.put("in the base", "Xylophone").unwrap();
    let service = Service::start(&site, key);
    service.await_bases(1);
    site.expect(&format!("raftkv backup --follow backup {key}"), 1, "another backup service");
    await_stored(&site, key, client.put("in the changes", "Xylophone").unwrap());
    drop(service);

    site.expect("raftkv backup --follow backup --passphrase-file wrong", 1, "the passphrase is wrong");
    site.expect("raftkv backup --follow backup --key-file key", 1, "encrypted with a passphrase");
    site.expect("raftkv backup --follow backup", 1, "encrypted with a passphrase");
    let service = Service::start(&site, key);
    await_stored(&site, key, count(&mut client, 3..=4));
    service.stop();

    assert_counted(&site, key, &[3]);
    site.expect("raftkv verify backup --passphrase-file wrong", 1, "the passphrase is wrong");
    site.expect("raftkv restore backup --data-dir new --passphrase-file wrong", 1, "the passphrase is wrong");
    site.expect("raftkv restore backup --data-dir new", 1, "give it with --passphrase-file");
    for file in files(&site, "") {
        assert!(!fs::read(&file).unwrap().windows(9).any(|window| window == b"Xylophone"), "{file:?}");
        assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{file:?}");
    }

    files(&site, ".changes").into_iter().for_each(|changes| fs::remove_file(changes).unwrap());
    site.expect("raftkv backup --follow backup --passphrase-file wrong", 1, "the passphrase is wrong");
    site.expect("raftkv backup --follow backup", 1, "encrypted with a passphrase");
}

#[test]
fn only_readers_take_a_passphrase_file_with_several_lines() {
    let (site, key) = (site(1), "--passphrase-file several");
    site.succeed("echo first > one; printf 'first\\nsecond\\n' > several");
    for target in ["./file", "-", "--follow backup", "--every 1h --directory backup"] {
        site.expect(&format!("raftkv backup {target} {key}"), 2, "several lines");
    }
    site.expect("export RAFTKV_PASSPHRASE_FILE=several; raftkv backup ./file", 2, "several lines");
    assert!(files(&site, "").is_empty() && !site.path("file").exists());

    site.succeed(&format!("raftkv backup ./file --passphrase-file one; raftkv verify file {key}"));
    let service = Service::start(&site, "--passphrase-file one");
    service.await_bases(1);
    service.stop();
    site.expect(&format!("raftkv backup --follow backup {key}"), 2, "several lines");
    site.succeed(&format!("raftkv verify backup {key}"));
}

#[test]
fn a_revert_takes_a_moment_of_a_continuous_backup() {
    let site = site(1);
    let service = Service::start(&site, "");
    service.await_bases(1);
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=5));
    service.stop();
    site.expect("raftkv diff n --from-backup backup", 0, "name an earlier moment");
    site.expect("raftkv diff n --from-backup backup --from 2", 0, "- n 2\n+ n 5\n");
    site.expect("raftkv revert n --from-backup backup --to 3 --yes", 0, "Reverted 1 key");
    assert_eq!(site.succeed("raftkv get n"), "3\n");

    let (new, _) = restored(&site, "");
    new.expect("raftkv diff n --from 10m", 1, "the history has no date as early as");
}

/// Makes these nodes remove their log so far. Makes no revision.
pub fn drop_log(site: &mut Site, nodes: &[usize]) {
    let mut client = site.cluster.client();
    let segments: Vec<_> = nodes.iter().map(|node| site.cluster.last_segment(*node)).collect();
    let ballast = Transaction::new().when(Condition::exists("absent")).then(Action::put("k", vec![1; 900_000]));
    for (node, segment) in nodes.iter().zip(segments) {
        eventually("the segment is removed", || {
            for _ in 0..3 {
                assert!(!client.transact(ballast.clone()).unwrap().is_committed());
            }
            client.snapshot(&site.cluster.address(*node), LogIndex::ZERO, WAIT_MAX).unwrap();
            site.cluster.first_segment(*node) > segment
        });
        // The latest entries are also in the node's memory.
        site.cluster.stop(*node);
        site.cluster.start_all();
    }
}

#[test]
fn a_gap_is_recorded_only_if_no_node_has_the_changes() {
    let mut site = site(2);
    let service = Service::start(&site, "");
    service.await_bases(1);
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=3));
    service.stop();

    count(&mut site.cluster.client(), 4..=6);
    drop_log(&mut site, &[1]);
    // The service asks the follower first.
    site.transfer_to(2);
    let service = Service::start(&site, "");
    await_stored(&site, "", Revision(6));
    service.stop();
    assert_eq!(spans(&report(&site, "")), [(0, 6)]);

    count(&mut site.cluster.client(), 7..=9);
    drop_log(&mut site, &[1, 2]);
    let service = Service::start(&site, "");
    service.await_bases(1);
    service.await_log("no node has the next entry", 1);
    await_stored(&site, "", count(&mut site.cluster.client(), 10..=11));
    service.stop();

    let report = report(&site, "");
    assert_eq!((spans(&report), &report["gaps"][0]["cause"]), (vec![(0, 6), (9, 11)], &"missed".into()));
    assert_eq!(report["gaps"][0]["continuity"], "proven");
    site.expect("raftkv verify backup", 0, "gap: the service has missed changes\n");
    assert_counted(&site, "", &[6, 9, 10]);
    let refused = site.expect("raftkv restore backup --data-dir new --to 7", 1, "the nearest moments are revision 6 (");
    assert!(refused.contains(" and revision 9 (") && !site.path("new").exists(), "{refused}");

    let _service = Service::start(&site, "--every 1s --keep 1");
    eventually("the files before the gap are removed", || spans(&super::report(&site, "")) == [(11, 11)]);
}

#[test]
fn old_files_go_but_those_of_an_earlier_cluster_stay() {
    let mut site = site(1);
    count(&mut site.cluster.client(), 1..=50);
    let service = Service::start(&site, "--every 1s --keep 2");
    service.await_bases(1);
    replace_data(&mut site, "raftkv restore backup --data-dir node1 --address $NODE");
    service.await_log("has replaced the cluster", 1);

    let mut client = site.cluster.client();
    let last = count(&mut client, 1..=5);
    eventually("the base before the writes is removed", || spans(&report(&site, "")).last() == Some(&(last.0, last.0)));
    let removed = service.log().matches("removed the old file").count();
    service.await_log("removed the old file", removed + 1);
    await_stored(&site, "", count(&mut client, 6..=7));
    service.stop();

    let report = report(&site, "");
    assert_eq!((&report["ok"], &report["gaps"][0]["cause"]), (&true.into(), &"another_cluster".into()), "{report}");
    assert!(spans(&report)[0] == (50, 50) && spans(&report)[1].0 >= last.0, "{report}");
    assert!((2..=3).contains(&report["spans"][1]["bases"].as_u64().unwrap()), "{report}");
    site.expect("raftkv export --from backup --to 50 --output old", 0, "belongs to the earlier cluster");
    site.expect("raftkv export --from backup", 0, "PUT n 7\n");
}
