//! A terminal gets the values that a pipe does not get. A script has its own way to them.

use raftkv_base::limits::UNMET_VALUE_BYTES_MAX;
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
        ("set c/k new", "use: raftkv put c/k new"),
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
fn a_script_gets_the_value_after_a_failed_condition_whole_or_not_at_all() {
    require!("curl");
    let site = site();
    let json = |said: String| said.parse::<Value>().unwrap();
    let said = site.expect("raftkv put --json --if-value first c/k new", 6, "\"mod_revision\":2");
    assert!(said.matches("second").count() == 1 && !said.contains("first"), "{said}");
    assert_eq!(json(said)["unmet"]["value"], "second");

    for bytes in [UNMET_VALUE_BYTES_MAX, UNMET_VALUE_BYTES_MAX + 1] {
        let value = "v".repeat(bytes);
        site.succeed(&format!("raftkv put c/k {value}"));
        let answer = json(site.expect("printf 'IF ABSENT c/k\\nELSE\\nGET c/k\\n' | raftkv txn --json", 6, ""));
        assert_eq!(answer["results"][0]["value"], value);

        let body = r#"{"if": [{"key": "c/k", "version": 0}]}"#;
        let answer = json(site.succeed(&format!("curl $HTTP/v1/txn -H 'X-Raftkv: 1' -d '{body}'")));
        assert_eq!(answer["unmet"]["value_bytes"], bytes, "{answer}");
        assert_eq!(answer["unmet"]["value"].as_str(), (bytes == UNMET_VALUE_BYTES_MAX).then_some(&value[..]));
    }
}
