//! Short-lived tokens, and each user's view of folders, users, roles and quotas.

use raftkv::api::KeyRange;
use raftkv::base::access::{AccessChange, Permission, Quota};
use serde_json::{Value, json};

use super::guarded::{Guarded, PASSWORD, hash_of, put, tenant, user};
use crate::common::site::Site;
use crate::common::{eventually, require};
use crate::operation::page_routes::{column, fetch};

#[test]
fn a_short_lived_token_works_on_each_node_cannot_renew_itself_and_ends_with_its_password() {
    require!("curl");
    let mut cluster = Guarded::start(2);
    cluster.root.add_user(tenant("shop"));
    for key in ["other", "shop/", "shop/a/1", "shop/b", "shop0"] {
        cluster.root.ask(&put(key, "v")).unwrap();
    }
    let site = &cluster.site;
    let mut login = Value::Null;
    eventually("a token", || {
        login = fetch(site, cluster.follower(), "/v1/login", &format!("-X POST -ushop:{PASSWORD}"));
        login["ttl_ms"] == 3_600_000
    });
    let bearer = format!("--oauth2-bearer {}", login["token"]);
    for node in [1, 2] {
        let listing = fetch(site, node, "/v1/folder", &bearer);
        assert_eq!(column(&listing, "entries", "folder"), json!(["a/", null]));
        assert_eq!(column(&listing, "entries", "key"), json!([null, "b"]));
        assert_eq!(column(&fetch(site, node, "/v1/databases", &bearer), "databases", "keys"), json!([3]));
        for (target, options, code) in [
            ("/v1/login", format!("-X POST {bearer}"), "login_required"),
            ("/v1/login", "-X POST -ushop:wrong".to_string(), "login_failed"),
            ("/v1/folder", format!("{bearer}0"), "login_failed"),
            ("/v1/activity", bearer.clone(), "permission_denied"),
        ] {
            assert_eq!(fetch(site, node, target, &options)["error"]["code"], code, "{target} {options}");
        }
    }
    eventually("the next request of the connection is anonymous", || {
        site.succeed(&format!("curl $HTTP/v1/kv/b {bearer} --next $HTTP/v1/kv/b")).contains(r#"v{"error""#)
    });
    cluster.root.change(AccessChange::SetPassword { user: "shop".into(), hash: Some(hash_of("another")) });
    assert_eq!(fetch(site, cluster.leader, "/v1/user", &bearer)["error"]["code"], "login_failed");
}

#[test]
fn only_root_sees_other_users_and_nobody_sees_a_secret() {
    require!("curl");
    let mut cluster = Guarded::start(1);
    cluster.root.add_role("reader", [(Permission::Read, KeyRange::prefix("a/"))]);
    cluster.root.add_user(user("ada", &["reader"]));
    cluster.root.add_user(user("watchman", &["monitor"]));
    cluster.root.change(AccessChange::SetQuota { prefix: "a/".into(), quota: Quota { bytes: 0, keys: 5 } });
    cluster.root.ask(&put("a/1", "v")).unwrap();
    let get = |name: &str, target: &str| fetch(&cluster.site, 1, target, &format!("-u{name}:{PASSWORD}"));
    let [root, ada, watchman] = ["root", "ada", "watchman"].map(|name| get(name, "/v1/access"));
    assert_eq!(column(&root, "users", "name"), json!(["ada", "root", "watchman"]));
    assert!(["$2", "rkv_"].iter().all(|secret| !root.to_string().contains(secret)), "{root}");
    assert_eq!(column(&ada, "users", "name"), json!(["ada"]));
    assert_eq!(column(&ada, "roles", "grants"), json!([[r#"read on the keys with the prefix "a/""#]]));
    assert!(ada["quotas"].is_null());
    assert_eq!(column(&watchman, "roles", "name"), json!(["monitor"]));
    assert_eq!(
        watchman["quotas"],
        json!([{ "prefix": "a/", "bytes": 4, "bytes_max": null, "keys": 1, "keys_max": 5, "used_ratio": 0.2, "nearly_full": false }])
    );
    assert_eq!(get("ada", "/v1/databases")["databases"], json!([]));
}

#[test]
fn a_certificate_gets_no_token_while_authentication_is_off() {
    require!("curl");
    let site = Site::prepare(1).secured().start(&[]);
    let token = site.succeed(
        "export RAFTKV_CERTS=certs/client
         raftkv user add client --home shop/ --no-password --timeout-ms 60000 >/dev/null
         raftkv user token add client page --timeout-ms 60000 | grep -o 'rkv_[0-9a-zA-Z_-]*' | head -1",
    );
    let log_in =
        |pair: &str| site.succeed(&format!("curl $AS_CLIENT -H X-Raftkv:1 -X POST -u {pair} https://$HTTP/v1/login"));
    eventually("a secret gets a token", || log_in(&format!("client:{}", token.trim())).contains("rkvs_"));
    let refusal = log_in("nobody:x");
    assert!(refusal.contains("no user has this name"), "{refusal}");
}
