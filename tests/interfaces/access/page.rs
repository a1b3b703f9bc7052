//! Logins and rights on the live page, at the widths of a desktop and of a phone.

use raftkv::api::KeyRange;
use raftkv::base::access::{AccessChange, Permission};
use serde_json::json;

use super::audit::{audited, lines_like};
use super::guarded::{Guarded, PASSWORD, put, tenant, user};
use crate::common::require;
use crate::operation::browser::Browser;

#[test]
fn the_page_asks_for_a_login_and_shows_only_the_keys_that_its_user_may_read() {
    require!("chromedriver", "curl");
    let mut cluster = audited(1, &[]);
    cluster.root.add_role("reader", [(Permission::Read, KeyRange::prefix("pub"))]);
    cluster.root.add_user(user("ada", &["reader"]));
    let single_keys = [(Permission::ReadWrite, KeyRange::key("app/mode")), (Permission::Read, KeyRange::key("public"))];
    cluster.root.add_role("switch", single_keys);
    cluster.root.add_user(user("operator", &["switch"]));
    cluster.root.add_user(user("watchman", &["monitor"]));
    cluster.root.add_user(tenant("jürgen"));
    let token = cluster.root.add_token("watchman", "page");
    for key in ["jürgen/diary", "public", "app/mode"] {
        cluster.root.ask(&put(key, "v")).unwrap();
    }
    cluster.site.succeed(&format!(
        "export RAFTKV_PASSWORD={PASSWORD}; raftkv quota set pub --keys 7 --user root --timeout-ms 60000"
    ));
    let browser = Browser::open(&format!("http://{}/", cluster.site.http(1)), &cluster.site.path("profile"));
    log_in(&browser, "jürgen", "wrong");
    browser.shows("#denial", "wrong");
    browser.at_both_widths(|| {
        work_in_a_home(&browser, &mut cluster);
        monitor_by_a_token(&browser, &token);
        read_the_access_rules(&browser);
    });
    open_single_keys(&browser, &mut cluster);
    assert_eq!(json!(lines_like(&cluster, 1, &json!({ "code": "permission_denied" }))), json!([]));
}

fn log_in(browser: &Browser, name: &str, secret: &str) {
    browser.shows("#login", "Log in");
    browser.replace_text("#user", name);
    browser.type_in("#password", secret);
    browser.press("#enter");
}

fn log_out(browser: &Browser) {
    browser.press("#account");
    browser.shows("#login", "Log in");
    assert_eq!(browser.evaluate("sessionStorage.length"), 0);
}

fn assert_only_a_session_token_is_stored(browser: &Browser) {
    let stored =
        "[Object.values(sessionStorage).map((item) => item.slice(0, 5)), localStorage.length, document.cookie]";
    assert_eq!(browser.evaluate(stored), json!([["rkvs_"], 0, ""]));
}

fn work_in_a_home(browser: &Browser, cluster: &mut Guarded) {
    log_in(browser, "jürgen", PASSWORD);
    browser.shows("#entries", "diary");
    browser.reload();
    browser.shows("#entries", "diary");
    assert!(!browser.contains("public"));
    assert_only_a_session_token_is_stored(browser);

    // The end of the login hides the user's data, and only that user's next login brings an unsaved edit back.
    browser.press("#entries a.key");
    browser.replace_text("#value", "unsaved");
    cluster.root.change(AccessChange::RemoveUser { user: "jürgen".into() });
    browser.shows("#denial", "Your login has ended");
    assert!(!browser.contains("diary"));
    cluster.root.add_user(tenant("jürgen"));
    log_in(browser, "ada", PASSWORD);
    browser.shows("#expiry", "You may not read this key");
    assert_eq!(browser.evaluate("document.querySelector('#value').value"), "");
    browser.click("#cancel");
    log_out(browser);
    log_in(browser, "jürgen", PASSWORD);
    browser.shows("#editor", "diary");
    assert_eq!(browser.evaluate("document.querySelector('#value').value"), "unsaved");
    browser.click_and_confirm("#cancel");
    log_out(browser);
}

fn open_single_keys(browser: &Browser, cluster: &mut Guarded) {
    log_in(browser, "operator", PASSWORD);
    browser.shows("#note", "may not list");
    browser.press("#shortcuts a[href='#key/public']");
    browser.shows("#expiry", "You may read it, but not change it");
    browser.click("#cancel");
    browser.type_in("#prefix", "app/mode");
    browser.click("#open");
    browser.replace_text("#value", "on");
    browser.click_and_confirm("#save");
    browser.awaits("!document.querySelector('dialog[open]')");
    assert_eq!(cluster.value("app/mode").as_deref(), Some("on"));
}

fn monitor_by_a_token(browser: &Browser, token: &str) {
    log_in(browser, "", token);
    browser.shows("#state", "Healthy");
    browser.shows("#note", "may not");
    assert_only_a_session_token_is_stored(browser);
    browser.press("#to-access");
    browser.shows("#quotas", "1 of 7");
    log_out(browser);
}

fn read_the_access_rules(browser: &Browser) {
    log_in(browser, "root", PASSWORD);
    browser.shows("#mode .badge", "on");
    browser.shows("#users", "watchman");
    browser.shows("#roles", "reader");
    assert_eq!(browser.evaluate("document.querySelectorAll('#roles td p:empty').length"), 0);
    log_out(browser);

    log_in(browser, "ada", PASSWORD);
    browser.shows("#rights", "read on the keys with the prefix");
    browser.shows("#quotas", "need the role monitor");
    assert!(!browser.contains("watchman"));
    browser.press("#to-overview");
    browser.shows("#unmonitored", "needs the role");
    browser.press("#to-keys");
    browser.shows("#entries", "public");
    log_out(browser);
}
