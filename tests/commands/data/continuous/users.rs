//! The users after the restore of an earlier moment.

use super::advice::{ROOT_WITH_LONG_TIMEOUT, await_present};
use super::*;

const GET: &str = "raftkv get k --timeout-ms 60000";

fn as_root(site: &Site, script: &str) -> String {
    site.succeed(&format!("{ROOT_WITH_LONG_TIMEOUT}\n{script}"))
}

/// Backs up the user `root`, the `early` changes, the revision 1, and the `late` changes.
fn site_with_changes(early: &str, late: &str) -> Site {
    let site = site(1);
    as_root(&site, &format!("raftkv user add root --role root\n{early}"));
    let service = Service::start_after(&site, ROOT_WITH_LONG_TIMEOUT, "");
    service.await_bases(1);
    as_root(&site, &format!("raftkv put k early\n{late}"));
    await_present(&site);
    service.stop();
    site
}

#[test]
fn an_earlier_moment_brings_back_no_user_password_token_or_right_unasked() {
    let site = site_with_changes(
        "for user in removed changed demoted robot; do raftkv user add $user --role root; done
         raftkv user token add robot job 2> /dev/null > token
         raftkv auth enable",
        "raftkv put k late
         raftkv user remove removed
         (RAFTKV_NEW_PASSWORD=another; raftkv user password changed)
         raftkv user revoke demoted root
         raftkv user token remove robot job",
    );
    let by_password =
        ["removed", "changed", "demoted"].map(|user| format!("RAFTKV_USER={user} RAFTKV_PASSWORD='a password'"));
    let by_token = format!("RAFTKV_TOKEN_FILE='{}'", site.path("token").display());
    for (option, is_admitted) in [("", false), ("--old-users", true)] {
        let (new, _) = restored(&site, &format!("--to 1 {option}"));
        assert_eq!(as_root(&new, "raftkv get k"), "early\n");
        for login in by_password.iter().chain([&by_token]) {
            let (status, said) = new.shell(&format!("export {login}; {GET}"));
            assert_eq!(status == 0, is_admitted, "{login} {option}: {said}");
        }
    }
}

#[test]
fn authentication_is_on_if_it_was_on_at_the_moment_or_at_the_end() {
    for (early, late) in [("", "raftkv auth enable"), ("raftkv auth enable", "raftkv auth disable")] {
        let site = site_with_changes(early, late);
        site.succeed("raftkv backup --format etcd --from backup --to 1 ./converted");
        site.expect("raftkv restore converted --data-dir new", 0, "authentication is on");
        let (new, _) = restored(&site, "--to 1");
        assert_eq!(as_root(&new, "raftkv get k"), "early\n");
        assert!(new.shell(GET).1.contains("login_required"), "{late}");
    }
}

#[test]
fn the_operator_must_choose_if_authentication_can_stay_on_only_with_the_old_users() {
    let site = site_with_changes("raftkv auth enable", "raftkv auth disable; raftkv user remove root");
    site.expect("raftkv restore backup --data-dir new --to 1", 1, "add --old-users");
    assert!(!site.path("new").exists());
    site.expect("raftkv restore backup --data-dir new --to 1 --old-users", 0, "authentication is on");
}

#[test]
fn a_user_stays_removed_if_the_successor_of_the_cluster_has_removed_it() {
    let mut site = site_with_changes("raftkv user add ada", "");
    replace_data(&mut site, "raftkv restore backup --data-dir node1 --address $NODE");
    as_root(&site, "raftkv user remove ada");
    let service = Service::start(&site, "");
    service.await_bases(1);
    service.stop();

    let (new, _) = restored(&site, "--to 1");
    let users = as_root(&new, "raftkv user list");
    assert!(users.contains("root") && !users.contains("ada"), "{users}");
}

#[test]
fn the_redis_prefix_returns_with_the_keys_unless_that_ends_a_confinement() {
    for (early, late, option, result) in [
        ("old/", "new/", "", "old/"),
        ("old/", "", "", "old/"),
        ("", "new/", "", "new/"),
        ("old/", "old/part/", "", "old/part/"),
        ("old/", "old/part/", "--old-users", "old/"),
    ] {
        let set = |prefix: &str| format!("raftkv redis prefix {}", if prefix.is_empty() { "--remove" } else { prefix });
        let site = site_with_changes(&set(early), &set(late));
        let restore = format!("raftkv restore backup --data-dir new --to 1 {option}");
        let said = site.expect(&restore, 0, "the Redis prefix has changed");
        assert!(said.contains(&format!("the result has {result:?}")) && !said.contains("users"), "{said}");
        let (new, _) = restored(&site, &format!("--to 1 {option}"));
        assert_eq!(as_root(&new, "raftkv redis prefix").trim(), result);
    }
}

#[test]
fn a_home_returns_with_the_keys_unless_that_ends_a_confinement() {
    let site = site_with_changes(
        "for user in moved promoted replaced; do raftkv user add $user --home old/; done
         raftkv user add confined",
        "raftkv put old/k old; raftkv put new/k new
         for user in moved confined; do raftkv user set $user --home new/; done
         raftkv user set promoted --no-home; raftkv user grant promoted root
         raftkv user remove replaced; raftkv user add replaced --home new/",
    );
    let said = site.succeed("raftkv restore backup --data-dir new --to 3 2>&1");
    let (new, _) = restored(&site, "--to 3");
    for (user, home, value) in [
        ("moved", "\"old/\"", "old\n"),
        ("confined", "\"new/\"", "new\n"),
        ("replaced", "\"new/\"", "new\n"),
        ("promoted", "none", "early\n"),
    ] {
        let notice = said.lines().find(|line| line.contains(&format!("the home of the user {user:?}"))).expect(&said);
        assert!(notice.contains(&format!("the result has {home}")), "{notice}");
        assert_eq!(new.succeed(&format!("export RAFTKV_USER={user} RAFTKV_PASSWORD='a password'; {GET}")), value);
    }
}
