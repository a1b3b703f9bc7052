//! The headline and the problems of the live page, in a browser.

use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, require};
use crate::operation::browser::Browser;

/// WebDriver's keys Ctrl-V.
const PASTE: &str = "\u{e009}v\u{e000}";

#[track_caller]
fn await_titles(browser: &Browser, titles: Value) {
    eventually(&format!("the problems are {titles}"), || {
        let shown = browser.evaluate("Array.from(document.querySelectorAll('#problems h3'), (it) => it.textContent)");
        if shown == titles { Ok(()) } else { Err(shown) }
    });
}

#[test]
fn the_page_tells_a_degraded_cluster_from_an_outage_and_shows_each_problem_once() {
    require!("chromedriver", "curl");
    let mut site = Site::prepare(3).start(&[]);
    let browser = Browser::open(&format!("http://{}/", site.http(3)), &site.path("profile"));
    let see = |badge: &str, headline: &str, titles: Value| {
        browser.at_both_widths(|| {
            browser.shows("#headline", headline);
            browser.shows("#state", badge);
            await_titles(&browser, titles.clone());
        });
    };
    see("Healthy", "Serving; all 3 voters are up", json!([]));

    site.cluster.kill(1);
    see("Degraded", "Serving; one more failure stops the cluster", json!(["Node 1: unreachable"]));

    site.cluster.kill(2);
    see("Not serving here", "Not serving at node 3; it reaches only 1 of 3 voters", json!(["No leader"]));
    browser.shows("#problems li", "Start nodes 1 and 2");
    browser.shows("#problems li:last-child code", "raftkv manual on-call#disaster-recovery");

    site.cluster.kill(3);
    see("Not connected", "Unknown whether clients are served", json!(["No status from this node"]));
}

#[test]
fn the_page_shows_a_full_cluster_as_one_problem() {
    require!("chromedriver", "curl");
    let mut site = Site::prepare(3).start(&["--data-mib", "1"]);
    let browser = Browser::open(&format!("http://{}/", site.http(1)), &site.path("profile"));
    // The client library would repeat a refused put until its timeout.
    let leader = site.cluster.leader();
    let mut talk = netcat(&site.cluster, leader);
    let is_refused = |key| talk.say(&format!("PUT k{key} {}", "v".repeat(50_000))).line().contains("no_space");
    assert!((0..100).any(is_refused));
    browser.shows("#headline", "Serving reads and deletes; puts can fail");
    browser.shows("#state", "Partly serving");
    browser.shows("#nodes > :nth-child(3)", "disk free");
    await_titles(&browser, json!(["Data at or near their limit"]));
    assert_eq!(browser.evaluate("document.querySelectorAll('#problems div > p').length"), 1);
}

#[test]
fn a_copied_command_runs_and_a_refresh_keeps_its_button() {
    require!("chromedriver", "curl");
    let site = Site::prepare(1).start(&[]);
    site.succeed(
        "export KEY=\"<i>it's \"; raftkv quota set \"$KEY\" --keys 1 --timeout-ms 60000; raftkv put \"$KEY\" v",
    );
    let browser = Browser::open(&format!("http://{}/", site.http(1)), &site.path("profile"));
    // Browsers offer this interface only on HTTPS and on loopback.
    browser.evaluate("delete Navigator.prototype.clipboard");
    browser.shows("#problems", "The quota of <i>it's");
    assert_eq!(browser.evaluate("document.querySelectorAll('i').length"), 0);
    browser.press("#problems button");
    browser.shows("#problems button", "Copied");

    // A second quota changes the problem around the button.
    site.succeed("raftkv quota set other --keys 1; raftkv put other v");
    browser.shows("#problems", "The quota of other");
    assert_eq!(browser.evaluate("document.activeElement.innerText"), "Copied");
    let selected = browser.evaluate("getSelection().toString()");

    browser.press("#to-keys");
    browser.type_in("#prefix", PASTE);
    let pasted = browser.evaluate("document.querySelector('#prefix').value");
    assert_eq!(pasted, selected);
    site.succeed(&format!("{}; raftkv put \"<i>it's 2\" v", pasted.as_str().unwrap()));
}

#[test]
fn the_pages_lead_through_the_second_half_of_a_recovery() {
    require!("chromedriver", "curl");
    let mut site = Site::prepare(2).start(&[]);
    site.cluster.kill(1);
    site.cluster.kill(2);
    site.succeed(&format!("raftkv recover --new-cluster --yes --data-dir '{}'", site.cluster.data_dir(1).display()));
    std::fs::remove_dir_all(site.cluster.data_dir(2)).unwrap();
    site.cluster.start_all();

    let survivor = Browser::open(&format!("http://{}/", site.http(1)), &site.path("profile1"));
    survivor.shows("#notices", "Fewer than three nodes tolerate no failure");
    drop(survivor);
    let empty = Browser::open(&format!("http://{}/", site.http(2)), &site.path("profile2"));
    await_titles(&empty, json!(["This node is refused"]));
    empty.shows("#problems li", "raftkv member add");
    empty.shows("#nodes", "refuses this node");
}
