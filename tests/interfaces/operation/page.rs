//! The page in a browser.

use raftkv::api::Request;
use raftkv::base::Operation;
use raftkv::client::Client;
use serde_json::json;

use crate::common::site::{Site, eventually};
use crate::common::{has, skip};
use crate::operation::browser::Browser;

const MARKUP: &str = "<img src=x onerror=alert(1)>";

#[test]
fn the_page_shows_and_edits_a_live_cluster() {
    if !has("chromedriver", "--version") {
        return skip("the_page_shows_and_edits_a_live_cluster", "chromium-driver is not installed");
    }
    let mut site = Site::prepare(3).start(&[]);
    let (mut client, leader) = (site.cluster.client(), site.cluster.leader());
    let browser = Browser::open(&format!("http://{}/", site.http(leader % 3 + 1)), &site.path("profile"));
    browser.shows("#state", "Healthy");
    browser.shows("#note", "No keys yet");
    edit_a_key(&browser, &mut client);
    browse_many_keys(&browser, &mut client);

    site.cluster.kill(leader);
    browser.shows("#problems", "Start it, or check the network");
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
