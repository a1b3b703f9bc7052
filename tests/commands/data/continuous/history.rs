//! `raftkv history --from-backup`.

use super::damage::{changes_after, with_three_bases};
use super::*;

const HISTORY: &str = "raftkv history n --from-backup ./backup";

/// The values of one field, with `gap` for each gap.
fn column(output: &str, field: &str) -> Vec<String> {
    let objects = output.lines().filter(|line| line.starts_with('{')).map(object);
    objects
        .map(|row| if row["gap"].is_object() { "gap".into() } else { row[field].to_string().replace('"', "") })
        .collect()
}

#[test]
fn the_backup_names_the_authors_that_the_cluster_has_forgotten() {
    let site = Site::prepare(1).start(&["--history-seconds", "1"]);
    site.succeed("mkdir backup; RAFTKV_NEW_PASSWORD='a long password' raftkv user add ada --role root");
    let service = Service::start(&site, "");
    service.await_bases(1);
    site.succeed(
        "printf 'PUT n 1\\nDELETE n\\nPUT n 3\\n' | RAFTKV_PASSWORD='a long password' raftkv client --user ada",
    );
    let mut client = site.cluster.client();
    eventually("the history forgets the author", || {
        client.put("other", "").unwrap();
        site.succeed("raftkv history n").contains("(unknown)")
    });
    site.expect("raftkv history n", 0, "--from-backup");
    await_stored(&site, "", client.put("other", "").unwrap());
    service.stop();
    let found = site.succeed(&format!("{HISTORY} --json"));
    assert_eq!(column(&found, "user"), ["ada"; 3]);
    assert_eq!(column(&found, "value"), ["3", "null", "1"]);
    site.expect("raftkv history nothing --from-backup backup", 0, "the backup has no version of this key");
    site.expect("raftkv backup ./file; raftkv history n --from-backup file", 0, "(unknown)  PUT 3");
}

#[test]
fn each_version_appears_once_and_missing_changes_appear_as_a_gap() {
    let site = with_three_bases("--key-file key");
    let history = format!("{HISTORY} --key-file key");
    let revisions =
        |options, status| column(&site.expect(&format!("{history} --json {options}"), status, ""), "revision");
    let all: Vec<String> = (1..=30).rev().map(|revision| revision.to_string()).collect();
    assert_eq!(revisions("", 0), all);
    assert_eq!(revisions("--limit 2", 0), all[..2]);
    fs::remove_file(changes_after(&site, &files(&site, ".base")[1])).unwrap();
    // The history in the next base still has the versions of the lost file.
    assert_eq!(revisions("", 1), [&all[..20], &["gap".to_string()], &all[20..]].concat());
    site.expect(&history, 1, "\ngap from revision 10 (");
    site.succeed(&format!("truncate -s -5 {}", files(&site, ".changes").pop().unwrap().display()));
    site.expect(&history, 1, "changes may be missing");
}
