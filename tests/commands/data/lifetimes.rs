//! No export and no import turns a key with a TTL or lease into a permanent key.

use raftkv::base::limits::{KEY_BYTES_MAX, TTL_MIN, VALUE_BYTES_MAX};

use crate::common::eventually;
use crate::common::site::Site;

/// `a/brief` has an hour left, `a/leased` has two hours, and `a/plain` is permanent.
fn site() -> Site {
    let site = Site::prepare(1).start(&[]);
    site.succeed(
        "raftkv put --ttl 1h a/brief 1; raftkv put --lease $(raftkv lease grant 2h) a/leased 2; raftkv put a/plain 3",
    );
    site
}

/// The hours that these three keys have left under `prefix`, rounded.
fn hours_left(site: &Site, prefix: &str) -> [Option<u64>; 3] {
    ["brief", "leased", "plain"].map(|name| {
        let said =
            site.succeed(&format!("raftkv get {prefix}{name} -e > /dev/null && raftkv expiry --json {prefix}{name}"));
        let left_ms = serde_json::from_str::<serde_json::Value>(&said).unwrap()["left_ms"].as_u64()?;
        Some((left_ms + 1_800_000) / 3_600_000)
    })
}

#[test]
fn each_kind_of_export_carries_the_time_that_a_key_has_left() {
    let site = site();
    site.succeed("raftkv backup ./saved");
    let copies = [
        "raftkv export | raftkv import --strip a/",
        "raftkv export a/ | raftkv import --strip a/",
        "raftkv export a/ --json | raftkv import --strip a/",
        "raftkv export a/ --from saved | raftkv import --strip a/",
        "raftkv export a/ --dir live && raftkv import live --yes",
        "raftkv export --from saved --dir all && raftkv import all/a --yes",
    ];
    for (number, copy) in copies.into_iter().enumerate() {
        site.succeed(&format!("{copy} --prefix {number}/"));
        assert_eq!(hours_left(&site, &format!("{number}/")), [Some(1), Some(2), None], "{copy}");
    }
    site.succeed("raftkv export a/ | sed 's, a/, typed/,' | raftkv client");
    assert_eq!(hours_left(&site, "typed/"), [Some(1), Some(2), None]);

    // The next export notes a changed lifetime, although no file changes.
    site.succeed("raftkv put a/brief 1; raftkv put --ttl 3h a/plain 3; raftkv export a/ --dir live");
    site.expect("raftkv import live --yes --prefix changed/", 0, "changed/plain, which gets a TTL");
    assert_eq!(hours_left(&site, "changed/"), [None, Some(2), Some(3)]);
    site.expect("raftkv import live --prefix changed/", 0, "Nothing has changed");
}

#[test]
fn a_stored_key_keeps_its_lease_and_gets_only_a_stated_ttl() {
    let site = site();
    site.succeed("mkdir files; for name in brief leased plain; do printf file > files/$name; done");
    for (import, value) in [
        ("raftkv import files --prefix a/ --yes", "file\n"),
        ("printf 'PUT a/%s list\\n' brief leased plain | raftkv import", "list\n"),
        ("echo PUT a/leased alone | raftkv import", "alone\n"),
    ] {
        site.succeed(import);
        assert_eq!(site.succeed("raftkv get a/leased"), value);
        assert_eq!(hours_left(&site, "a/"), [Some(1), Some(2), None], "{import}");
    }
    site.succeed("printf 'TTL 3h PUT a/%s v\\n' brief leased plain | raftkv import");
    assert_eq!(hours_left(&site, "a/"), [Some(3), Some(2), Some(3)]);
    assert_eq!(site.succeed("raftkv get a/leased"), "v\n");
}

#[test]
fn an_import_takes_no_key_from_its_lease() {
    let site = Site::prepare(1).start(&[]);
    let lease = site.succeed("raftkv lease grant 1h");
    let lease = lease.trim();
    site.succeed(&format!("raftkv put --lease {lease} lock/a/{lease} holder; raftkv put lock/other 1"));
    site.succeed("raftkv export lock/a/ | raftkv import; raftkv export --json | raftkv import");
    site.succeed("mkdir files; printf 1 > files/new");
    site.expect("raftkv import files --prefix lock/ --delete --yes", 0, "1 to delete.\n1 key has no file");
    assert_eq!(site.succeed("raftkv list lock/"), format!("lock/a/{lease}\nlock/new\n"));
    site.succeed(&format!("raftkv lease end {lease}"));
    assert_eq!(site.succeed("raftkv list lock/"), "lock/new\n");
}

#[test]
fn the_largest_value_can_have_a_ttl() {
    let site = Site::prepare(1).start(&[]);
    let line = format!("TTL 1h PUT {} {}\n", "k".repeat(KEY_BYTES_MAX), "v".repeat(VALUE_BYTES_MAX));
    std::fs::write(site.path("large"), line).unwrap();
    site.expect("raftkv import large", 0, "1 key written");
}

#[test]
fn the_export_of_a_large_backup_keeps_each_ttl_and_needs_no_temporary_file() {
    let site = Site::prepare(1).start(&[]);
    let mut client = site.cluster.client();
    (0..34).for_each(|number| _ = client.put(format!("large{number}"), vec![b'v'; 1_000_000]).unwrap());
    site.succeed("raftkv put --ttl 1h code 1234; raftkv put --ttl 1h token 5678; raftkv backup ./saved");
    let with_ttl = |export: &str| site.succeed(&format!("{export} | grep ^TTL | cut -d ' ' -f 3-"));
    assert_eq!(with_ttl("TMPDIR=/absent raftkv export --from saved"), "PUT code 1234\nPUT token 5678\n");
    assert_eq!(with_ttl("cat saved | raftkv export --from -"), "PUT code 1234\nPUT token 5678\n");
}

#[test]
fn a_backup_whose_ttls_seem_to_be_records_exports_no_key() {
    /// The kinds in the header of a chunk, which begins at a block.
    const AUXILIARY: [u8; 4] = 4_u32.to_be_bytes();
    const RECORDS: [u8; 4] = 2_u32.to_be_bytes();
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put --ttl 1h code 1234; raftkv backup ./saved");
    let path = site.path("saved");
    let mut bytes = std::fs::read(&path).unwrap();
    let chunk = bytes.chunks_mut(4096).find(|block| block.starts_with(&AUXILIARY)).unwrap();
    chunk[..4].copy_from_slice(&RECORDS);
    std::fs::write(&path, bytes).unwrap();
    let (status, output) = site.shell("raftkv export --from saved");
    assert!(status == 1 && output.contains("damaged") && !output.contains("PUT"), "{status}: {output}");
}

#[test]
fn the_export_of_a_backup_counts_its_age_and_keeps_the_line_of_an_expired_key() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put --ttl 4s code 1234; raftkv backup ./saved");
    let expired = format!("TTL {}ms PUT code 1234", TTL_MIN.as_millis());
    eventually("the exported TTL runs out", || site.succeed("raftkv export --from saved").trim() == expired);
}
