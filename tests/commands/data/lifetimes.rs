//! No export and no import turns a key with a TTL or lease into a permanent key.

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
    site.expect("raftkv import live --yes --prefix changed/", 0, "changed/plain (1 byte), which gets a TTL");
    assert_eq!(hours_left(&site, "changed/"), [None, Some(2), Some(3)]);
    site.expect("raftkv import live --prefix changed/", 0, "Nothing has changed");
}

#[test]
fn a_stored_key_keeps_its_lifetime_unless_the_text_states_a_ttl() {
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
    assert_eq!(hours_left(&site, "a/"), [Some(3); 3]);
}
