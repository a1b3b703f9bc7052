//! The live page in a browser, at the widths of a desktop and of a phone. `access::page` covers logins.

use std::process::{Child, Command, Stdio};

use raftkv::api::Request;
use raftkv::base::Operation;
use raftkv::client::Client;
use serde_json::{Value, json};

use crate::common::site::{Site, eventually};
use crate::common::talk::netcat;
use crate::common::{RAFTKV, has, skip};
use crate::operation::browser::Browser;

const MARKUP: &str = "<img src=x onerror=alert(1)>";

#[test]
fn the_overview_shows_backups_charts_clients_and_failures() {
    if !has("chromedriver", "--version") {
        return skip("the_overview_shows_backups_charts_clients_and_failures", "chromium-driver is not installed");
    }
    let mut site = Site::prepare(3).start(&["--slow-ms", "0"]);
    let leader = site.cluster.leader();
    let follower = leader % 3 + 1;
    let browser = Browser::open(&format!("http://{}/", site.http(follower)), &site.path("profile"));
    see_the_backups(&browser, &site);
    see_earlier_load_in_the_charts(&browser, &site, follower);
    browser.at_both_widths(|| see_the_other_nodes(&browser, &site, leader));
    browser.at_both_widths(|| browser.shows("#state", "Running, backup stopped"));

    site.cluster.kill(leader);
    let successor = site.cluster.leader();
    browser.at_both_widths(|| {
        browser.shows("#problems", "Start it, or check the network");
        browser.shows(&format!("#nodes > :nth-child({leader})"), "Down since");
        browser.shows("#events", &format!("Node {successor} is the leader in term"));
        browser.shows("#events", &format!("Node {leader} became unreachable"));
    });
    site.cluster.kill(follower);
    browser.shows("#state", "Not connected");
}

struct ContinuousBackup(Child);

impl Drop for ContinuousBackup {
    fn drop(&mut self) {
        // Ignores an error, because the process may have ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn see_the_backups(browser: &Browser, site: &Site) {
    browser.at_both_widths(|| browser.shows("#state", "Running, no backup"));
    site.succeed("raftkv backup first.backup --timeout-ms 60000; mkdir changes");
    browser.at_both_widths(|| {
        browser.shows("#state", "Healthy");
        browser.shows("#facts > :first-child", " ago");
        browser.shows("#facts > :nth-child(2)", "since the nodes started");
    });
    let mut follow = Command::new(RAFTKV);
    follow
        .args(["backup", "--follow"])
        .arg(site.path("changes"))
        .env("RAFTKV_SERVERS", site.cluster.addresses().join(","));
    let _service = ContinuousBackup(follow.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    browser.at_both_widths(|| browser.shows("#facts > :nth-child(2)", "lag "));
}

/// No client writes after the reload, so the latency of writes must come from the node's samples.
fn see_earlier_load_in_the_charts(browser: &Browser, site: &Site, node: usize) {
    let has_write_latency = "document.querySelector('#latency path.blue')?.getAttribute('d').length > 0";
    eventually("the chart shows the writes", || {
        netcat(&site.cluster, node).say("PUT charted 1").line();
        browser.evaluate(has_write_latency) == true
    });
    browser.at_both_widths(|| {
        browser.reload();
        browser.shows("#latency", "write p99");
        browser.awaits(has_write_latency);
    });
}

/// Only the leader gets the key `listed`, so the page's node must have asked the leader.
fn see_the_other_nodes(browser: &Browser, site: &Site, leader: usize) {
    browser.shows("#slow p", "on node 1, 2, 3");
    browser.shows(&format!("#nodes > :nth-child({leader})"), "disk free");
    let keys = format!(
        "fetch('v1/node?id={leader}').then((it) => it.json()).then((it) => (it.slow?.requests ?? []).map((slow) => slow.key))"
    );
    eventually("the page gets the leader's list and its clients", || {
        netcat(&site.cluster, leader).say(&format!("PUT listed {}", "v".repeat(50_000))).line();
        browser.evaluate(&keys).as_array().unwrap().contains(&json!("listed"))
            && browser.evaluate("document.querySelector('#clients').innerText.includes('127.0.0.1')") == true
    });
}

#[test]
fn the_page_browses_edits_and_restores_keys() {
    if !has("chromedriver", "--version") {
        return skip("the_page_browses_edits_and_restores_keys", "chromium-driver is not installed");
    }
    let site = Site::prepare(1).start(&[]);
    let mut client = site.cluster.client();
    let browser = Browser::open(&format!("http://{}/", site.http(1)), &site.path("profile"));
    browser.press("#to-keys");
    browser.shows("#note", "No keys yet");
    browser.at_both_widths(|| {
        edit_a_key(&browser, &mut client);
        restore_a_deleted_key(&browser, &mut client);
        keep_the_bytes_and_the_lifetime(&browser, &site, &mut client);
    });
    let put = |at| Operation::Put { key: format!("k/{at:03}").into(), value: "v".into() };
    client.call(&Request::Writes((0..1000).map(put).collect())).unwrap();
    client.put("k/003", "v".repeat(300_000)).unwrap();
    browser.at_both_widths(|| {
        browse_a_folder(&browser);
        open_a_database_of_redis(&browser, &site);
    });
    look_into_prefixes(&browser, &mut client);
    refuse_a_rounded_revision(&browser);
    see_that_the_status_is_not_current(&browser);
}

fn refuse_a_rounded_revision(browser: &Browser) {
    let refusal = browser.evaluate(
        "import('./page/api.mjs').then((api) => api.write('k', 2 ** 53, 'v').catch(api.describeFailedWrite))",
    );
    assert!(
        refusal.as_str().unwrap().starts_with("Nothing was written. This key's revision is too large"),
        "{refusal}"
    );
}

fn see_that_the_status_is_not_current(browser: &Browser) {
    let limited =
        "fetch = async () => Response.json({ error: { code: 'rate_limited', message: 'wait' } }, { status: 429 })";
    let hung = "fetch = () => new Promise(() => {})";
    let hidden =
        "Object.defineProperty(document, 'hidden', { value: true }).dispatchEvent(new Event('visibilitychange'))";
    browser.press("#to-overview");
    for (fault, problem) in [(limited, Some("polls more slowly")), (hung, Some("slow to answer")), (hidden, None)] {
        browser.reload();
        browser.shows("#state", "Running");
        browser.evaluate(&format!("void ({fault})"));
        browser.awaits("document.title === 'raftkv: Not current'");
        if let Some(problem) = problem {
            browser.shows("#problems", problem);
        }
    }
}

fn write_by(browser: &Browser, button: &str) {
    browser.click_and_confirm(button);
    browser.awaits("!document.querySelector('dialog[open]')");
}

fn edit_a_key(browser: &Browser, client: &mut Client) {
    browser.click("#new");
    browser.type_in("#key", MARKUP);
    browser.type_in("#value", "<i>é");
    write_by(browser, "#save");
    browser.shows("#entries", MARKUP);
    assert_eq!(browser.evaluate("document.querySelectorAll('img, i').length"), 0);

    browser.press("#entries button");
    browser.click("#delete");
    browser.answer_alert("dismiss");
    assert_eq!(client.get(MARKUP).unwrap().unwrap().value, "<i>é");
    client.put(MARKUP, vec![0xff]).unwrap();
    browser.shows("#entries", "hex ff");
    browser.click_and_confirm("#save");
    browser.shows("#refusal", "has changed meanwhile");
    browser.click("#cancel");
    browser.press("#entries button");
    write_by(browser, "#delete");
    assert!(client.get(MARKUP).unwrap().is_none());
}

fn restore_a_deleted_key(browser: &Browser, client: &mut Client) {
    browser.type_in("#prefix", MARKUP);
    browser.click("#past");
    browser.shows("#versions td", "(deleted)");
    browser.shows("#versions tr:nth-child(3)", "<i>é");
    assert_eq!(browser.evaluate("document.querySelectorAll('img, i').length"), 0);
    write_by(browser, "#versions button");
    assert_eq!(client.get(MARKUP).unwrap().unwrap().value, vec![0xff]);

    browser.click("#past");
    browser.shows("#versions", "current");
    client.put(MARKUP, "newer").unwrap();
    browser.click_and_confirm("#versions button");
    browser.shows("#history-error", "has changed meanwhile");
    assert_eq!(client.get(MARKUP).unwrap().unwrap().value, "newer");
    browser.click("#close");
    client.delete(MARKUP).unwrap();
    browser.replace_text("#prefix", "");
}

fn keep_the_bytes_and_the_lifetime(browser: &Browser, site: &Site, client: &mut Client) {
    let cases: [(&[u8], &str, &str, &[u8]); 3] = [
        (b"\xef\xbb\xbfa\r\nb", "a\nb", "\nc", b"\xef\xbb\xbfa\r\nb\r\nc"),
        (b"a\r\nb\n\r", "a␍\nb\n␍", "c", b"a\r\nb\n\rc"),
        (b"\xff\x00", "ff 00", "0d", b"\xff\x00\r"),
    ];
    for (stored, text, typed, saved) in cases {
        std::fs::write(site.path("value"), stored).unwrap();
        site.succeed("curl -f -H X-Raftkv:1 -T value \"$HTTP/v1/kv/timed?ttl=10h\"");
        browser.shows("#entries", "10 h left");
        browser.press("#entries button[value=timed]");
        browser.shows("#lifetime", "expires in 10 h");
        assert_eq!(browser.evaluate("document.querySelector('#value').value"), text);
        browser.type_in("#value", typed);
        write_by(browser, "#save");
        assert_eq!(client.get("timed").unwrap().unwrap().value, saved.to_vec());
        let listing: Value = serde_json::from_str(&site.succeed("curl \"$HTTP/v1/folder?key=timed\"")).unwrap();
        assert!(listing["entries"][0]["ttl_ms"].is_number(), "{listing}");
    }
}

fn browse_a_folder(browser: &Browser) {
    browser.shows("#entries", "1,000 keys");
    browser.press("#entries a[href='#keys/k/']");
    browser.shows("#entries", "large value");
    browser.press("#next");
    browser.shows("#entries button", "020");
    browser.type_in("#prefix", "77");
    browser.shows("#entries button", "770");
    browser.reload();
    browser.shows("#path", "k/");
    browser.shows("#entries button", "770");
    browser.press("#path a");
}

fn open_a_database_of_redis(browser: &Browser, site: &Site) {
    let mut redis = netcat(&site.cluster, 1);
    redis.say("*2\r\n$6\r\nSELECT\r\n$1\r\n3\r").hear("+OK");
    redis.say("*3\r\n$3\r\nSET\r\n$4\r\ncart\r\n$4\r\nfull\r").hear("+OK");
    browser.shows("#entries", "Redis database 3");
    browser.press("#entries a[href$='redis/3/']");
    browser.shows("#path", "Redis database 3");
    browser.shows("#entries button", "cart");
    browser.press("#entries button");
    browser.shows("#editor-title", "Redis database 3: cart");
    browser.click("#cancel");
    browser.press("#path a");
}

fn look_into_prefixes(browser: &Browser, client: &mut Client) {
    client.put("read/often/key", "v").unwrap();
    browser.shows("#largest td:nth-child(2)", "1,000");
    eventually("the page shows the reads", || {
        (0..100).for_each(|_| drop(client.get("read/often/key").unwrap()));
        browser.evaluate("/read\\/0 %(9\\d|100) %/.test(document.querySelector('#busiest').textContent)") == true
    });
    browser.press("#largest a[href='#keys/read/']");
    browser.shows("#largest", "read/often/");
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
