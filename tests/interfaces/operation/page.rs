//! The page in a browser.

use raftkv::api::Request;
use raftkv::base::Operation;
use raftkv::client::Client;
use serde_json::json;

use crate::common::site::{Site, eventually};
use crate::common::talk::netcat;
use crate::common::{has, skip};
use crate::operation::browser::Browser;

const MARKUP: &str = "<img src=x onerror=alert(1)>";

#[test]
fn the_page_shows_and_edits_a_live_cluster() {
    if !has("chromedriver", "--version") {
        return skip("the_page_shows_and_edits_a_live_cluster", "chromium-driver is not installed");
    }
    let mut site = Site::prepare(3).start(&["--slow-ms", "0"]);
    let (mut client, leader) = (site.cluster.client(), site.cluster.leader());
    let browser = Browser::open(&format!("http://{}/", site.http(leader % 3 + 1)), &site.path("profile"));
    browser.shows("#state", "Healthy");
    browser.shows("#note", "No keys yet");
    edit_a_key(&browser, &mut client);
    read_the_history_of_a_deleted_key(&browser);
    browse_many_keys(&browser, &mut client);
    look_into_prefixes(&browser, &mut client);
    see_the_other_nodes(&browser, &site, leader);

    site.cluster.kill(leader);
    browser.shows("#problems", "Start it, or check the network");
    browser.shows("#nodes", "leader");
    browser.shows("#nodes", "leader");
    browser.become_phone();
    assert_eq!(browser.evaluate("document.documentElement.scrollWidth"), 360);
    site.cluster.kill(leader % 3 + 1);
    browser.shows("#state", "Not connected");
}

#[test]
fn an_event_source_outlasts_a_lost_majority_and_the_stop_of_its_node() {
    if !has("chromedriver", "--version") {
        return skip(
            "an_event_source_outlasts_a_lost_majority_and_the_stop_of_its_node",
            "chromium-driver is not installed",
        );
    }
    let mut site = Site::prepare(2).start(&[]);
    let browser = Browser::open(&format!("http://{}/", site.http(1)), &site.path("profile"));
    browser.evaluate(
        "void (window.seen = [], window.ends = 0, window.source = new EventSource('v1/watch?from=1'),
           source.onmessage = (event) => seen.push(JSON.parse(event.data).key), source.addEventListener('end', () => ends++))",
    );
    let write = |site: &Site, keys: &[&str]| {
        site.cluster.client().put(keys[keys.len() - 1], "v").unwrap();
        eventually("each key arrives once", || browser.evaluate("seen") == json!(keys));
    };
    write(&site, &["a"]);
    site.cluster.kill(2);
    eventually("a new connection finds no leader", || browser.evaluate("ends >= 2") == true);
    site.cluster.start_all();
    write(&site, &["a", "b"]);
    assert_eq!(site.cluster.stop(1), Some(0));
    site.cluster.start_all();
    write(&site, &["a", "b", "c"]);
}

fn edit_a_key(browser: &Browser, client: &mut Client) {
    let press = |button, answer| {
        browser.click(button);
        browser.post(&format!("alert/{answer}"), json!({}));
    };
    browser.click("#new");
    browser.type_in("#key", MARKUP);
    browser.type_in("#value", "<i>é");
    press("#save", "accept");
    browser.shows("#keys", MARKUP);
    assert_eq!(browser.evaluate("document.querySelectorAll('img, i').length"), 0);

    browser.click("#keys button");
    press("#delete", "dismiss");
    assert_eq!(client.get(MARKUP).unwrap().unwrap().value, "<i>é");
    client.put(MARKUP, vec![0xff]).unwrap();
    browser.shows("#keys", "hex ff");
    press("#save", "accept");
    browser.shows("#refusal", "has changed meanwhile");
    browser.click("#cancel");
    browser.click("#keys button");
    press("#delete", "accept");
    browser.shows("#note", "No keys yet");
}

/// WebDriver's keys Ctrl-A and Backspace.
const CLEAR: &str = "\u{e009}a\u{e000}\u{e003}";

fn read_the_history_of_a_deleted_key(browser: &Browser) {
    browser.type_in("#prefix", MARKUP);
    browser.click("#past");
    browser.shows("#history h2", MARKUP);
    let changes = "[...document.querySelectorAll('#versions td:last-child')].map((cell) => cell.textContent)";
    assert_eq!(browser.evaluate(changes), json!(["(deleted)", "hex ff", "<i>é"]));
    assert_eq!(browser.evaluate("document.querySelectorAll('img, i').length"), 0);
    browser.click("#history button:last-child");
    browser.type_in("#prefix", CLEAR);
}

fn look_into_prefixes(browser: &Browser, client: &mut Client) {
    client.put("read/often/key", "v").unwrap();
    browser.type_in("#prefix", CLEAR);
    browser.shows("#largest td:nth-child(2)", "100,000");
    eventually("the page shows the reads", || {
        (0..100).for_each(|_| drop(client.get("read/often/key").unwrap()));
        browser.evaluate("/read\\/0 %(9\\d|100) %/.test(document.querySelector('#busiest').textContent)") == true
    });
    browser.click("#largest button[value='read/']");
    browser.shows("#largest", "read/often/");
}

/// The page's node has no clients with keys, so the request comes from the list of the leader.
fn see_the_other_nodes(browser: &Browser, site: &Site, leader: usize) {
    browser.shows("#slow p", "on node 1, 2, 3");
    browser.shows("#shares", "127.0.0.1");
    browser.shows(&format!("#nodes > :nth-child({leader})"), "disk free");
    let keys = format!(
        "fetch('v1/node?id={leader}').then((it) => it.json()).then((it) => (it.slow?.requests ?? []).map((slow) => slow.key))"
    );
    eventually("the page gets the leader's list", || {
        netcat(&site.cluster, leader).say("PUT listed 1").line();
        browser.evaluate(&keys).as_array().unwrap().contains(&json!("listed"))
    });
}

fn browse_many_keys(browser: &Browser, client: &mut Client) {
    for first in (0..100_000).step_by(1000) {
        let put = |at| Operation::Put { key: format!("k/{at:05}").into(), value: "v".into() };
        client.call(&Request::Writes((first..first + 1000).map(put).collect())).unwrap();
    }
    client.put("k/00003", "v".repeat(300_000)).unwrap();
    browser.shows("#keys", "vvvv");
    browser.shows("#facts", "100,000");
    browser.shows("#keys", "k/00019");
    browser.click("#next");
    browser.shows("#keys button", "k/00020");
    browser.type_in("#prefix", "k/777");
    browser.shows("#keys button", "k/77700");
}
