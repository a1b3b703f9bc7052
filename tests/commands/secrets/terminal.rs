//! A terminal gets the values that a pipe does not get. A script has its own way to them.

use serde_json::Value;

use crate::common::site::Site;
use crate::common::{RAFTKV, require};

/// The key `c/k` was `first`, and is `second`. The folder `files` would make it `third`.
fn site() -> Site {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put c/k first; raftkv put c/k second; mkdir files; printf third > files/k");
    site
}

#[test]
fn a_terminal_shows_values_unless_the_user_hides_them() {
    require!("script");
    let site = site();
    let at_terminal = |line: &str| site.shell(&format!("script -qec '{RAFTKV} {line}' /dev/null < /dev/null")).1;
    let (import, revert) = ("import files --prefix c/ --dry-run", "revert c/ --to 1 --dry-run");
    for (line, part) in [
        ("put --if-value first c/k new", "IF VALUE \"first\" c/k does not hold"),
        ("put --if-absent c/k new", "its value is \"second\""),
        (&format!("lock a --value ada -- {RAFTKV} lock a --wait 0s -- true"), "ada has the lock"),
        (import, "-second"),
        (revert, "put    c/k \"first\""),
    ] {
        let shown = at_terminal(line);
        assert!(shown.contains(part), "{line}: {shown}");
    }
    for line in [import, revert] {
        let shown = at_terminal(&format!("{line} --hide-values"));
        assert!(shown.contains(" c/k\r\n") && !shown.contains("first") && !shown.contains("second"), "{line}: {shown}");
    }
}

#[test]
fn only_the_field_for_the_value_has_it_in_the_json_of_a_failed_condition() {
    let said = site().expect("raftkv put --json --if-value first c/k new", 6, "");
    let unmet = &said.parse::<Value>().unwrap()["unmet"];
    assert_eq!(unmet["value"], "second");
    assert!(said.matches("second").count() == 1 && !said.contains("first"), "{said}");
}
