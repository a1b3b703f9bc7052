//! The items of snapshots and backups.

use raftkv_api::access::{Quota, UserId};

use super::*;

fn sample() -> Access {
    protected([
        AddRole { role: "r".into() },
        add_rule("r", Permission::Read, KeyRange::prefix("a")),
        add_user("ann", b"h/", &["r"]),
        AddToken { user: "ann".into(), label: "t".into(), digest: Secret::new("d") },
        SetQuota { prefix: "h/".into(), quota: Quota { bytes: 9, keys: 2 } },
        SetSigningKey(Secret::new("key")),
    ])
}

/// Snapshots of format 10 hold these bytes.
#[test]
fn the_prefix_of_redis_is_the_last_item_and_belongs_in_a_backup() {
    let mut access = sample();
    apply(&mut access, [SetRedisPrefix("p".into())]);
    let last = access.items().last().unwrap();
    assert!(*last == testing::from_hex("12 0000000170") && Access::has_backup_tag_of(last), "{last:?}");
    apply(&mut access, [SetRedisPrefix(Bytes::new())]);
    assert_eq!(access.items().count(), sample().items().count());
}

/// Snapshots of format 9 hold these bytes.
#[test]
fn the_items_keep_their_bytes_and_a_backup_lacks_the_signing_key() {
    let golden = [
        "0d 02 0000000000000008 0000000000000007",
        "0e 0000000172 0000000000000001 00 0000000161 01 0000000162",
        "0f 00000003616e6e 0000000000000004 00 0000000000000005 0000000000000006 00000002682f \
         0000000000000000 0000000000000001 0000000172 0000000000000001 0000000174 0000000164 0000000000000007",
        "0f 00000004726f6f74 0000000000000001 00 0000000000000002 0000000000000003 00000000 0000000000000000 \
         0000000000000001 00000004726f6f74 0000000000000000",
        "10 00000002682f 0000000000000009 0000000000000002",
        "11 000000036b6579",
    ]
    .map(testing::from_hex);
    assert_eq!(Vec::from_iter(sample().items().map(|item| item.to_vec())), golden);
    assert_eq!(golden.map(|item| Access::has_backup_tag_of(&item)), [true, true, true, true, true, false]);
}

#[test]
fn an_item_that_is_cut_extended_repeated_or_out_of_place_is_refused() {
    let items = Vec::from_iter(sample().items().map(|item| item.to_vec()));
    let is_refused = |damage: &dyn Fn(&mut Vec<Vec<u8>>)| {
        let mut items = items.clone();
        damage(&mut items);
        restored(items.iter().map(Vec::as_slice)).is_none()
    };
    assert!(!is_refused(&|_| {}) && is_refused(&|items| drop(items.remove(0))));
    for at in 0..items.len() {
        assert!((0..items[at].len()).all(|length| is_refused(&|items| items[at].truncate(length))), "item {at}");
        assert!(is_refused(&|items| items[at].push(0)), "item {at}");
        assert!(is_refused(&|items| items.insert(at, items[at].clone())), "item {at}");
        assert!(at == 0 || is_refused(&|items| items.swap(at - 1, at)), "item {at}");
    }
}

/// Such a user would share the rights or the leases of another one.
#[test]
fn a_user_with_a_number_that_is_taken_or_was_never_given_out_is_refused() {
    let access = sample();
    let is_refused = |forge: &dyn Fn(&mut crate::state::StoredUser)| {
        let mut root = access.users[ROOT].clone();
        forge(&mut root);
        let forged = crate::items::of_user(ROOT, &root);
        restored(access.items().take(3).map(|item| &item[..]).chain([&forged[..]])).is_none()
    };
    assert!(!is_refused(&|_| {}));
    for caller in [Caller::ANONYMOUS, Caller::NODE, Caller(8), caller_of(&access, "ann")] {
        assert!(is_refused(&|root| root.by_password = caller), "{caller:?}");
    }
    for id in [UserId::NOBODY, UserId(8)] {
        assert!(is_refused(&|root| root.id = id), "{id:?}");
    }
}
