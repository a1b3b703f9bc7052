//! The advice and the warnings of a restore, and its first revision.

use std::time::SystemTime;

use super::*;
use crate::common::eventually;

pub const ROOT_WITH_LONG_TIMEOUT: &str = "raftkv() { \"$RAFTKV\" \"$@\" --timeout-ms 60000; }
    export RAFTKV_USER=root RAFTKV_PASSWORD='a password' RAFTKV_NEW_PASSWORD='a password'";

/// The option `--to` with the date that a message advises.
#[track_caller]
pub fn advised(said: &str) -> String {
    format!("--to @{}", said.split_once("--to @").expect(said).1.split(' ').next().unwrap())
}

/// Waits until the backup also has the changes that have made no revision.
pub fn await_present(site: &Site) {
    let now_ms = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64;
    let end_ms = || report(site, "")["spans"].as_array()?.last()?["to"]["date_ms"].as_u64();
    eventually("the changes are stored", || end_ms() > Some(now_ms));
}

#[test]
fn the_advice_keeps_the_last_changes_of_users_and_a_restore_of_old_users_names_them() {
    let site = site(1);
    site.succeed(&format!("{ROOT_WITH_LONG_TIMEOUT}; raftkv user add root --role root; raftkv user add ada"));
    let service = Service::start_after(&site, ROOT_WITH_LONG_TIMEOUT, "");
    service.await_bases(1);
    site.succeed(&format!("{ROOT_WITH_LONG_TIMEOUT}; raftkv put k v; raftkv user remove ada; raftkv auth enable"));
    await_present(&site);
    service.stop();

    let restore = |to: &str| format!("rm -rf new; raftkv restore backup --data-dir new {to}");
    site.expect(&restore("--to 2"), 1, "to take it, leave out --to");
    assert!(!site.expect(&restore(""), 0, "authentication is on").contains("warning"));
    site.expect(&restore("--to 1 --old-users"), 0, "open to everybody; removed users are back: \"ada\";");

    site.succeed("seq 100 >> $(ls backup/*.changes)");
    let refused = site.expect(&restore(""), 1, "also of users and authentication");
    assert!(refused.contains("with --old-users, --to "), "{refused}");
    let options = format!("{} --old-users", advised(&refused));
    assert!(!site.expect(&restore(&options), 0, "authentication is on").contains("ada\""));
}

#[test]
fn a_newer_cluster_causes_a_warning_and_raises_the_first_revision() {
    const SEEN: u64 = 7_000_000_000_000_000;
    let mut site = site(1);
    site.succeed("raftkv backup ./empty");
    let service = Service::start(&site, "");
    service.await_bases(1);
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=3));
    let first = |said: &str| object(said)["revision"].as_u64().unwrap();
    let usual = first(&site.succeed("raftkv restore backup --data-dir usual --json"));
    assert!((10_u64.pow(12)..10_u64.pow(14)).contains(&usual), "{usual}");

    site.cluster.kill(1);
    fs::remove_dir_all(site.cluster.data_dir(1)).unwrap();
    let restore = format!("raftkv restore empty --data-dir node1 --address $NODE --revision-above {SEEN} --json");
    let newer = first(&site.expect(&restore, 0, "more than 14 digits"));
    site.cluster.start_all();
    service.await_bases(2);
    service.stop();

    let warned = site.expect("raftkv restore backup --data-dir latest", 0, "belongs to a newer cluster");
    let earlier = site.succeed(&format!("raftkv restore backup --data-dir earlier --json {}", advised(&warned)));
    assert_eq!(object(&earlier)["restored"]["revision"], 3);
    assert!(SEEN < newer && newer < first(&earlier), "{earlier}");
}
