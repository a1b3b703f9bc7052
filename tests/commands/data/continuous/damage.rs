//! What a cut, changed or missing file costs.

use std::path::Path;

use super::*;
use crate::common::eventually;

/// A backup with bases at the revisions 1, 10 and 20, and changes up to revision 30. The key `n` counts the revisions.
pub fn with_three_bases(key: &str) -> Site {
    let mut site = site(1);
    site.succeed(&format!("echo {} > key", "5".repeat(64)));
    let mut client = site.cluster.client();
    count(&mut client, 1..=1);
    for last in [10, 20, 30] {
        // The next base is due when the last one is as old as the interval.
        for base in files(&site, ".base") {
            File::open(base).unwrap().set_modified(std::time::SystemTime::UNIX_EPOCH).unwrap();
        }
        let service = Service::start(&site, key);
        service.await_bases(1);
        await_stored(&site, key, count(&mut client, (last - 9).max(2)..=last - 5));
        await_stored(&site, key, count(&mut client, last - 4..=last));
        service.stop();
    }
    site.cluster.kill(1);
    site
}

/// The file with the changes that follow a base.
pub fn changes_after(site: &Site, base: &Path) -> PathBuf {
    files(site, ".changes").into_iter().find(|changes| changes.as_path() > base).unwrap()
}

/// Runs `check` while the file has changed bytes.
fn with_changed(path: &Path, change: impl FnOnce(&mut Vec<u8>), check: impl FnOnce()) {
    let intact = fs::read(path).unwrap();
    let mut changed = intact.clone();
    change(&mut changed);
    fs::write(path, changed).unwrap();
    check();
    fs::write(path, intact).unwrap();
}

#[track_caller]
fn assert_damaged(site: &Site, key: &str, file: &Path) -> Vec<(u64, u64)> {
    let name = file.file_name().unwrap().to_str().unwrap();
    site.expect(&format!("raftkv verify backup {key}"), 1, &format!("damage: backup/{name}"));
    spans(&report(site, key))
}

fn check_damage(key: &str) {
    let site = with_three_bases(key);
    let bases = files(&site, ".base");
    assert_eq!(spans(&report(&site, key)), [(1, 30)]);
    let flip = |bytes: &mut Vec<u8>| {
        let middle = bytes.len() / 2;
        bytes[middle] ^= 4;
    };
    let cut = |bytes: &mut Vec<u8>| bytes.truncate(bytes.len() / 2);

    for change in [flip, cut] {
        with_changed(&bases[1], change, || {
            assert_eq!(assert_damaged(&site, key, &bases[1]), [(1, 30)]);
            assert_counted(&site, key, &[10, 15]);
        });
        with_changed(&bases[0], change, || assert_eq!(assert_damaged(&site, key, &bases[0]), [(10, 30)]));
    }

    // Byte 200 is in one of the first pages, wherever the service has cut them.
    let changes = changes_after(&site, &bases[1]);
    let early_changes: [fn(&mut Vec<u8>); 3] = [|bytes| bytes[200] ^= 4, |bytes| bytes.truncate(200), Vec::clear];
    for change in early_changes {
        with_changed(&changes, change, || {
            assert_eq!(assert_damaged(&site, key, &changes), [(1, 10), (20, 30)]);
            assert_counted(&site, key, &[9, 10, 20, 21, 30]);
            let refused = site.expect(
                &format!("raftkv export --from backup --to 15 {key}"),
                1,
                "nearest moments are revision 10 (",
            );
            assert!(refused.contains(" and revision 20 ("), "{refused}");
        });
    }

    let last = changes_after(&site, &bases[2]);
    let cut_end = |bytes: &mut Vec<u8>| bytes.truncate(bytes.len() - 1);
    with_changed(&last, cut_end, || {
        site.expect(&format!("raftkv verify backup {key}"), 0, "ends within the write");
        assert_counted(&site, key, &[25]);
    });
    with_changed(
        &last,
        |bytes| bytes[200] ^= 4,
        || {
            let restore = format!("raftkv restore backup --data-dir new {key}");
            let said = site.expect(&restore, 1, "damage hides the latest changes; the latest moment is revision 20 (");
            assert!(said.contains("damaged at byte"), "{said}");
            site.expect(&format!("{restore} --to 20"), 1, "may have removed users");
            site.expect(&format!("{restore} --to 20 --old-users"), 0, "as of revision 20 (");
        },
    );
}

#[test]
fn a_damaged_base_costs_nothing_and_damaged_changes_cost_the_way_to_the_next_base() {
    check_damage("");
}

#[test]
fn damage_costs_no_more_with_encryption() {
    check_damage("--key-file key");
}

#[test]
fn the_service_fetches_the_changes_again_that_a_kill_has_cut_off() {
    let site = site(1);
    let service = Service::start(&site, "");
    service.await_bases(1);
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=5));
    drop(service);
    let last = files(&site, ".changes").pop().unwrap();
    File::options().write(true).open(&last).unwrap().set_len(150).unwrap();
    assert_eq!(spans(&report(&site, "")), [(0, 0)]);

    let service = Service::start(&site, "");
    await_stored(&site, "", Revision(5));
    service.stop();
    let report = report(&site, "");
    assert_eq!((spans(&report), &report["ok"]), (vec![(0, 5)], &true.into()), "{report}");
    assert_eq!(
        (files(&site, "base").len(), last.metadata().unwrap().len()),
        (1, 150),
        "it never appends to an old file"
    );
}

#[test]
fn a_failed_write_loses_nothing() {
    let site = site(1);
    let service = Service::start_after(&site, "trap '' XFSZ; ulimit -f 128", "");
    service.await_bases(1);
    let mut client = site.cluster.client();
    for _ in 0..5 {
        await_stored(&site, "", client.put("large", vec![b'v'; 30_000]).unwrap());
    }
    service.await_log("no changes are stored", 1);
    service.await_log("the changes are stored again", 1);
    service.stop();
    let report = report(&site, "");
    assert_eq!((spans(&report), &report["ok"]), (vec![(0, 5)], &true.into()), "{report}");
}

/// Replaces `old` in a plain file of changes, and gives its frame the right checksum again.
fn forge(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    let mut frames = &mut bytes[80..];
    while let Some(header) = frames.split_off_mut(..12) {
        let length = u32::from_be_bytes(header[..4].try_into().unwrap());
        let body = frames.split_off_mut(..length as usize).unwrap();
        if let Some(at) = body.windows(old.len()).position(|window| window == old) {
            body[at..at + old.len()].copy_from_slice(new);
            header[8..].copy_from_slice(&crc32fast::hash(body).to_be_bytes());
        }
    }
}

#[test]
fn a_wrong_entry_with_a_right_checksum_is_found_by_the_digest() {
    let site = site(1);
    let service = Service::start(&site, "");
    service.await_bases(1);
    let mut client = site.cluster.client();
    await_stored(&site, "", count(&mut client, 1..=2));
    await_stored(&site, "", client.put("n", "the right value").unwrap());
    service.stop();
    let changes = files(&site, ".changes").pop().unwrap();
    let mut bytes = fs::read(&changes).unwrap();
    forge(&mut bytes, b"right value", b"wrong value");
    fs::write(&changes, bytes).unwrap();
    assert_eq!(assert_damaged(&site, "", &changes), [(0, 2)]);
    site.expect("raftkv restore backup --data-dir new", 1, "the latest moment is revision 2 (");
}

#[test]
fn plain_changes_beside_an_encrypted_base_are_damage() {
    let site = site(1);
    site.succeed(&format!("echo {} > key", "5".repeat(64)));
    count(&mut site.cluster.client().without_session(), 1..=1);
    let follow = |key: &str| {
        let service = Service::start(&site, key);
        service.await_bases(1);
        eventually("the changes begin", || !files(&site, ".changes").is_empty());
        service.stop();
        files(&site, ".changes").remove(0)
    };
    let plain = fs::read(follow("")).unwrap();
    site.succeed("rm -r backup && mkdir backup");
    fs::write(follow("--key-file key"), plain).unwrap();
    site.expect("raftkv verify backup --key-file key", 1, "it is not encrypted, unlike its base");
}
