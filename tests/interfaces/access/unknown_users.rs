//! Logins with an unknown name or token, while authentication is off.

use crate::common::require;
use crate::common::site::Site;
use crate::compatibility::resp::Redis;

const CAUSE: &str = "no user has this name or token";
const ADD_SHOP: &str = "RAFTKV_NEW_PASSWORD=secret raftkv user add shop --home shop/ --timeout-ms 60000";

fn unknown_token() -> String {
    raftkv_auth::secrets::new_token([1; 32])
}

#[test]
fn a_command_with_an_unknown_user_fails_once_the_cluster_has_users() {
    let site = Site::prepare(1).start(&[]);
    let put = |value: &str| format!("RAFTKV_PASSWORD=secret raftkv put mode {value} --user shpo --timeout-ms 60000");
    site.succeed(&put("strict"));
    site.succeed("raftkv user add ada --no-password");
    site.expect(&put("test"), 1, CAUSE);
    site.expect(&format!("RAFTKV_TOKEN={} raftkv put mode test", unknown_token()), 1, CAUSE);
    assert_eq!(site.succeed("raftkv get mode"), "strict\n");
}

#[test]
fn a_client_of_http_or_etcd_with_an_unknown_user_does_not_leave_its_home() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let log_in = r#"curl $HTTP/v3/auth/authenticate -d '{"name": "shpo", "password": "secret"}'"#;
    site.succeed("raftkv user add ada --no-password");
    site.expect(log_in, 0, "etcdserver: authentication is not enabled");
    site.succeed(ADD_SHOP);
    site.expect("curl -u shpo:secret $HTTP/v1/kv/mode", 0, CAUSE);
    site.expect(log_in, 0, "etcdserver: authentication failed");
}

#[test]
fn only_the_default_user_of_redis_needs_no_account_and_only_until_a_user_has_a_home() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv user add ada --no-password");
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.expect("AUTH default any", "+OK");
    redis.expect("AUTH any", "-ERR AUTH <password> called without any password configured");
    for words in ["shpo secret".to_string(), format!("default {}", unknown_token()), unknown_token()] {
        redis.expect(&format!("AUTH {words}"), "-WRONGPASS");
    }
    site.succeed(ADD_SHOP);
    for login in ["AUTH default secret", "AUTH secret", "HELLO 3 AUTH default secret"] {
        let mut redis = Redis::to(&site.cluster.address(1));
        redis.expect(login, "-WRONGPASS");
        redis.expect("SET mode test", "-NOAUTH");
    }
}
