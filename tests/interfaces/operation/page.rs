//! The live page in a browser, at the widths of a desktop and of a phone. `page_problems` covers outages, and `access::page` logins.

use std::process::{Child, Command, Stdio};
use std::time::Duration;

use raftkv::api::{Lifetime, Request};
use raftkv::base::Operation;
use raftkv::client::Client;
use serde_json::{Value, json};

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{RAFTKV, eventually, require};
use crate::operation::browser::{Browser, ESCAPE};
use crate::operation::page_routes::fetch;

const MARKUP: &str = "<img src=x onerror=alert(1)>";

#[test]
fn the_overview_shows_backups_charts_clients_and_failures() {
    require!("chromedriver", "curl");
    let mut site = Site::prepare(3).start(&["--slow-ms", "0", "--compatible-with", "0.3.5"]);
    let leader = site.cluster.leader();
    let follower = leader % 3 + 1;
    let browser = Browser::open(&format!("http://{}/", site.http(follower)), &site.path("profile"));
    see_the_backups(&browser, &site);
    see_earlier_load_in_the_charts(&browser, &site, leader, follower);
    add_up_samples(&browser);
    explain_past_gaps_without_a_warning(&browser);
    see_full_rows_of_facts_and_then_the_events(&browser);
    group_slow_requests(&browser);
    add_up_shares(&browser);
    browser.at_both_widths(|| see_the_other_nodes(&browser, &site, leader));
    browser.at_both_widths(|| browser.shows("#problems", "Continuous backup stopped"));
    site.succeed("raftkv quota set listed --keys 1 --timeout-ms 60000");
    browser.shows("#problems", "The quota of listed is full: 1 of 1 keys");
    browser.shows("#problems", "raftkv quota change listed --keys 2");
    browser.shows("#facts", "of 64.0 MiB");
    browser.shows("#facts > :last-child", "upgrade held at 0.3.5");

    site.cluster.kill(leader);
    let successor = site.cluster.leader();
    browser.at_both_widths(|| {
        browser.shows("#problems", &format!("Node {leader}: unreachable"));
        browser.shows(&format!("#nodes > :nth-child({leader})"), "Down since");
        browser.shows("#missing .warning", &format!("Node {leader} is missing: it is down"));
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
    browser.at_both_widths(|| browser.shows("#notices", "No node reports a backup"));
    browser.shows("#state", "Healthy");
    browser.shows("#notices", "upgrade hold: 0.3.5");
    site.succeed("raftkv backup first.backup --timeout-ms 60000; mkdir changes");
    browser.at_both_widths(|| {
        browser.shows("#facts > :nth-last-child(3)", " ago");
        browser.shows("#facts > :nth-last-child(2)", "since the nodes started");
    });
    let mut follow = Command::new(RAFTKV);
    follow
        .args(["backup", "--follow"])
        .arg(site.path("changes"))
        .env("RAFTKV_SERVERS", site.cluster.addresses().join(","));
    let _service = ContinuousBackup(follow.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    browser.at_both_widths(|| browser.shows("#facts > :nth-last-child(2)", "lag "));
}

/// No client writes after the reload, so the latency of writes must come from the samples of the `other` node.
fn see_earlier_load_in_the_charts(browser: &Browser, site: &Site, other: usize, own: usize) {
    let has_write_latency = "document.querySelector('#latency path.blue')?.getAttribute('d').length > 0";
    eventually("the chart shows the writes", || {
        netcat(&site.cluster, other).say("PUT charted 1").line();
        browser.evaluate(has_write_latency) == true
    });
    browser.at_both_widths(|| {
        browser.reload();
        browser.shows("#latency", "write p99");
        browser.awaits(has_write_latency);
    });
    browser.press(&format!("#scope a[href='#overview/{own}']"));
    browser.shows("#scope [aria-current]", &format!("Node {own}"));
    browser.awaits(&format!("!({has_write_latency})"));
    browser.press("#scope a");
    browser.awaits(has_write_latency);
}

/// Node 2 has few and slow writes, and its sample lies across two slots.
fn add_up_samples(browser: &Browser) {
    let sums = browser.evaluate(
        "import('./page/sums.mjs').then(({ sumSamples, percentile }) => {
           const sample = (at_ms, writes, us) => ({ at_ms, duration_ms: 5000, reads: 0, writes, errors: 0, page_requests: 0,
             revisions: 1000, read_latency_us: [], write_latency_us: [[us, writes]] });
           const slot = sumSamples(new Map([[1, [sample(10000, 500, 100)]], [2, [sample(12500, 20, 9000)]]])).get(1);
           return [slot.rates.writes, slot.revisions, ...[0.5, 0.98, 0.99].map((share) => percentile(slot.writeLatency, share))];
         })",
    );
    assert_eq!(sums, json!([104, 200, 100, 100, 9000]));
}

/// Node 2 has started late, and node 3 has run all the time. The query gives the test its own copy of the module's state.
fn explain_past_gaps_without_a_warning(browser: &Browser) {
    let remarks = browser.evaluate(
        "import('./page/load.mjs?copy').then(async ({ refreshLoad }) => {
           const sample = (duration_ms) => ({ at_ms: 100000, duration_ms, reads: 0, writes: 0, errors: 0, page_requests: 0,
             revisions: 0, read_latency_us: [], write_latency_us: [] });
           const report = (id, uptime_ms) => [id, { status: { uptime_ms } }];
           const cluster = { status: { id: 1, peers: [{ id: 2 }, { id: 3 }] }, activity: { now_ms: 100000 },
             reports: new Map([report(2, 20000), report(3, 100000)]) };
           const realFetch = fetch;
           fetch = async (url) => Response.json({ samples: [sample(url.includes('id=1') ? 100000 : 20000)] });
           const refreshed = refreshLoad(cluster, new AbortController().signal);
           fetch = realFetch;
           await refreshed;
           return Array.from(document.querySelectorAll('#missing :not(.warning, .warning *)'), (it) => it.textContent);
         })",
    );
    let remarks: [String; 2] = serde_json::from_value(remarks).unwrap();
    assert!(remarks[0].starts_with("The charts lack samples of node 2 before its start"), "{remarks:?}");
    assert!(remarks[1].contains("node 3") && !remarks[1].contains("start"), "{remarks:?}");
}

fn see_full_rows_of_facts_and_then_the_events(browser: &Browser) {
    let rows = "Map.groupBy(document.querySelector('#facts').children, (fact) => fact.offsetTop).values()";
    for (width, facts) in [(1280, json!([8])), (1024, json!([4, 4])), (500, json!([2, 2, 2, 2]))] {
        browser.set_width(width);
        browser.awaits(&format!("JSON.stringify(Array.from({rows}, (row) => row.length)) === '{facts}'"));
    }
    browser.awaits("document.querySelector('#events').offsetTop < document.querySelector('#slow').offsetTop");
}

fn group_slow_requests(browser: &Browser) {
    let groups = browser.evaluate(
        "import('./page/slow.mjs').then(({ showClientsAndSlowRequests }) => {
           const slow = (cause, arrived_ms) => ({ cause, cause_node: 1, arrived_ms, took_ns: 1e9, key: null, stages: [], sentence: '' });
           const stall = Array.from({ length: 40 }, (_, at) => slow('fsync', 1 + at));
           const report = (id, requests) => [id, { slow: { id, requests, shares: [] } }];
           showClientsAndSlowRequests({ reports: new Map([report(1, stall), report(2, [slow('pause', 0), ...stall])]) });
           return Array.from(document.querySelectorAll('#causes summary'), (it) => it.textContent.split(' · ', 2).join(': '));
         })",
    );
    assert_eq!(groups, json!(["Fsync, node 1: 80 requests, up to 1 s", "Pause, node 1: 1 request, 1 s"]));
}

/// Each client causes all the work of its node.
fn add_up_shares(browser: &Browser) {
    let shares = browser.evaluate(
        "import('./page/slow.mjs').then(({ showClientsAndSlowRequests }) => {
           const report = (id, cost_bytes_per_second) => [id, { slow: { id, requests: [], shares: [{ ratio: 1, cost_bytes_per_second }] } }];
           showClientsAndSlowRequests({ reports: new Map([report(1, 300), report(2, 100)]) });
           return Array.from(document.querySelectorAll('#clients tbody tr'), (row) => row.children[2].textContent);
         })",
    );
    assert_eq!(shares, json!(["75.0 %", "25.0 %"]));
}

/// Only the leader gets the key `listed`, so the page's node must have asked the leader.
fn see_the_other_nodes(browser: &Browser, site: &Site, leader: usize) {
    browser.shows("#slow > p", "on node 1, 2, 3");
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
    require!("chromedriver", "curl");
    let site = Site::prepare(1).start(&[]);
    let mut client = site.cluster.client();
    let browser = Browser::open(&format!("http://{}/", site.http(1)), &site.path("profile"));
    browser.press("#to-keys");
    browser.shows("#note", "No keys yet");
    open_a_key_by_its_address(&browser, &site, &mut client);
    keep_typed_text(&browser, &mut client);
    browser.at_both_widths(|| {
        edit_a_key(&browser, &mut client);
        restore_a_deleted_key(&browser, &mut client);
        keep_the_bytes_and_the_ttl(&browser, &site, &mut client);
    });
    let put = |at| Operation::Put { key: format!("k/{at:03}").into(), value: "v".into() };
    client.call(&Request::Writes((0..1000).map(put).collect())).unwrap();
    client.put("k/003", "v".repeat(300_000)).unwrap();
    browser.at_both_widths(|| {
        browse_a_folder(&browser);
        open_a_database_of_redis(&browser, &site);
    });
    refuse_to_make_a_key_permanent(&browser, &mut client);
    look_into_prefixes(&browser, &mut client);
    create_a_key_with_a_ttl(&browser, &site);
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
        browser.awaits("/^raftkv: (Healthy|Needs attention)/.test(document.title)");
        browser.evaluate(&format!("void ({fault})"));
        browser.awaits("document.title === 'raftkv: Not current'");
        if let Some(problem) = problem {
            browser.shows("#problems", problem);
        }
    }
}

fn write_by(browser: &Browser, button: &str) {
    browser.click_and_confirm(button);
    browser.awaits(IS_CLOSED);
}

const IS_CLOSED: &str = "!document.querySelector('dialog[open]')";

fn typed_text(browser: &Browser) -> Value {
    browser.evaluate("document.querySelector('#editor').open && document.querySelector('#value').value")
}

fn open_a_key_by_its_address(browser: &Browser, site: &Site, client: &mut Client) {
    let key = b"a/../?#%\xff\0 k".to_vec();
    client.put(key.clone(), "addressed").unwrap();
    let commit = || fetch(site, 1, "/v1/status", "")["commit"].take();
    // A new cluster also writes by itself.
    eventually("browsing writes nothing to the log", || {
        let before = commit();
        browser.evaluate("void (location.hash = '#keys/a/../')");
        browser.reload();
        browser.shows("#entries code", "addressed");
        browser.press("#entries a.key");
        browser.click("#earlier");
        browser.shows("#versions", "addressed");
        commit() == before
    });
    assert_eq!(browser.evaluate("location.hash"), "#key/a/../%3f%23%25%ff%00%20k");
    browser.reload();
    browser.shows("#expiry", "permanent");
    assert_eq!(typed_text(browser), "addressed");
    browser.post("back", json!({}));
    browser.awaits(IS_CLOSED);

    client.delete(key).unwrap();
    browser.post("forward", json!({}));
    browser.shows("#expiry", "does not exist");
    browser.click("#cancel");
    browser.press("#path a");
}

fn keep_typed_text(browser: &Browser, client: &mut Client) {
    let asks_before_a_reload = "!dispatchEvent(new Event('beforeunload', { cancelable: true }))";
    client.put("draft", "old").unwrap();
    browser.press("#entries a[href='#key/draft']");
    browser.shows("#expiry", "permanent");
    assert_eq!(browser.evaluate(asks_before_a_reload), false);
    browser.replace_text("#value", "typed");
    assert_eq!(browser.evaluate(asks_before_a_reload), true);
    let later = |script: &str| drop(browser.evaluate(&format!("void setTimeout(() => {script})")));
    let ways_out: [&dyn Fn(); 4] = [
        &|| browser.type_in("#value", ESCAPE),
        &|| browser.click("#cancel"),
        &|| later("history.back()"),
        // A browser closes the dialog like this after a second Escape.
        &|| later("document.querySelector('#editor').close()"),
    ];
    for leave in ways_out {
        leave();
        browser.answer_alert("dismiss");
        browser.awaits("location.hash === '#key/draft'");
        assert_eq!(typed_text(browser), "typed");
    }

    client.put("draft", "of another user").unwrap();
    browser.click_and_confirm("#save");
    browser.shows("#refusal", "has changed meanwhile");
    assert_eq!(browser.evaluate("document.querySelector('#stored').value"), "of another user");
    client.delete("draft").unwrap();
    browser.click_and_confirm("#save");
    browser.shows("#refusal", "is gone");
    write_by(browser, "#save");
    assert_eq!(client.get("draft").unwrap().unwrap().value, "typed");
    client.delete("draft").unwrap();
}

fn create_a_key_with_a_ttl(browser: &Browser, site: &Site) {
    browser.click("#new");
    browser.type_in("#key", "passing");
    browser.type_in("#ttl", "2");
    browser.click_and_confirm("#save");
    browser.shows("#refusal", "TTL needs a number with a unit");
    browser.type_in("#ttl", " days");
    write_by(browser, "#save");
    let listing = fetch(site, 1, "/v1/folder?key=read/passing", "");
    assert!(listing["entries"][0]["ttl_ms"].as_u64() > Some(86_400_000), "{listing}");
}

fn edit_a_key(browser: &Browser, client: &mut Client) {
    browser.click("#new");
    browser.type_in("#key", MARKUP);
    browser.type_in("#value", "<i>é");
    write_by(browser, "#save");
    browser.shows("#entries", MARKUP);
    assert_eq!(browser.evaluate("document.querySelectorAll('img, i').length"), 0);

    browser.press("#entries a.key");
    browser.click("#delete");
    browser.answer_alert("dismiss");
    assert_eq!(client.get(MARKUP).unwrap().unwrap().value, "<i>é");
    client.put(MARKUP, vec![0xff]).unwrap();
    browser.shows("#entries", "hex ff");
    browser.click_and_confirm("#save");
    browser.shows("#refusal", "has changed meanwhile");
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

fn refuse_to_make_a_key_permanent(browser: &Browser, client: &mut Client) {
    let session = client.put_expiring("session", "v", Lifetime::Ttl(Duration::from_secs(3600))).unwrap();
    client.delete("session").unwrap();
    let permanent = client.put("expired", "v").unwrap();
    client.put_expiring("expired", "v", Lifetime::Ttl(Duration::from_millis(100))).unwrap();
    eventually("the key expires", || client.get("expired").unwrap().is_none());
    for (key, revision) in [("session", session), ("expired", permanent)] {
        browser.evaluate(&format!("import('./page/history.mjs').then((it) => it.openHistory('{key}', () => {{}}))"));
        browser.shows("#versions", "Restore");
        browser.click("#versions tr:last-child button");
        browser.shows("#history-error", &format!("raftkv revert {key} --exact --to {revision}"));
        assert!(client.get(key).unwrap().is_none());
        browser.click("#close");
    }
}

fn keep_the_bytes_and_the_ttl(browser: &Browser, site: &Site, client: &mut Client) {
    let cases: [(&[u8], &str, &str, &[u8]); 3] = [
        (b"\xef\xbb\xbfa\r\nb", "a\nb", "\nc", b"\xef\xbb\xbfa\r\nb\r\nc"),
        (b"a\r\nb\n\r", "a␍\nb\n␍", "c", b"a\r\nb\n\rc"),
        (b"\xff\x00", "ff 00", "0d", b"\xff\x00\r"),
    ];
    for (stored, text, typed, saved) in cases {
        std::fs::write(site.path("value"), stored).unwrap();
        site.succeed("curl -f -H X-Raftkv:1 -T value \"$HTTP/v1/kv/timed?ttl=10h\"");
        browser.shows("#entries", "10 h left");
        browser.press("#entries a[href='#key/timed']");
        browser.shows("#expiry", "expires in 10 h");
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
    browser.shows("#entries a.key", "020");
    browser.type_in("#prefix", "77");
    browser.shows("#entries a.key", "770");
    browser.reload();
    browser.shows("#path", "k/");
    browser.shows("#entries a.key", "770");
    browser.press("#path a");
}

fn open_a_database_of_redis(browser: &Browser, site: &Site) {
    let mut redis = netcat(&site.cluster, 1);
    redis.say("*2\r\n$6\r\nSELECT\r\n$1\r\n3\r").hear("+OK");
    redis.say("*3\r\n$3\r\nSET\r\n$4\r\ncart\r\n$4\r\nfull\r").hear("+OK");
    browser.shows("#entries", "Redis database 3");
    browser.press("#entries a[href$='redis/3/']");
    browser.shows("#path", "Redis database 3");
    browser.shows("#entries a.key", "cart");
    browser.press("#entries a.key");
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
    require!("chromedriver", "curl");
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
