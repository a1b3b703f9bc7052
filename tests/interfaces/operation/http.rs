//! Keys, listings, transactions and watches over HTTP.

use std::io::{BufReader, Write, read_to_string};

use serde_json::{Value, json};

use crate::common::site::{Site, connect};
use crate::common::talk::Talk;
use crate::common::{eventually, require};

#[track_caller]
fn check(site: &Site, cases: &[(&str, u16, &str)]) {
    for (arguments, status, part) in cases {
        let answer = site.expect(&format!("W=-HX-Raftkv:1; curl -i $HTTP{arguments}"), 0, part);
        assert!(answer.contains(&format!("HTTP/1.1 {status} ")), "{arguments}: {answer}");
    }
}

#[test]
fn curl_reads_and_writes_keys_under_conditions() {
    require!("curl");
    let site = Site::prepare(3).start(&[]);
    site.succeed("head -c 1048576 /dev/urandom > most; cat most most > more; cat more more most > huge");
    check(
        &site,
        &[
            ("/v1/kv/a/b", 404, "absent"),
            ("/v1/kv/a/b -X PUT $W -H 'If-None-Match: *' -d one", 200, "ETag: \"1\""),
            ("/v1/kv/a/b -X PUT $W -H 'If-None-Match: *' -d two", 412, "unmet"),
            ("/v1/kv/a%2Fb -X PUT $W -H 'if-match: \"1\"' -d '<b>'", 200, "ETag: \"2\""),
            ("/v1/kv/a/b -X DELETE $W -H 'If-Match: 1'", 412, "has revision 2"),
            ("/v1/kv/a/b -X DELETE $W -H 'If-Match: one'", 400, "whole number"),
            ("/v1/kv/?key=a/b", 200, "application/octet-stream"),
            ("/v1/kv/a/b -H 'If-None-Match: \"2\"'", 304, ""),
            ("/v1/kv/a/b?revision=1", 200, "\r\n\r\none"),
            ("/v1/kv/a/b -I", 200, "Content-Length: 3"),
            ("/v1/kv/a/b -X DELETE $W", 200, "\"existed\":true"),
            ("/v1/kv/%00%ff?TTL=1h $W -T - < most", 200, "100 Continue"),
            ("/v1/kv/k $W -T more", 413, "value_too_large"),
            ("/v1/kv/k $W -T huge", 413, "the body has more"),
            ("/v1/kv/k?tll=1h -X PUT $W -d v", 400, "'tll' is unknown"),
            ("/v1/kv/k?ttl=30 -X PUT $W -d v", 400, "with a unit"),
            ("/v1/kv/k -X PUT $W -H 'Content-Encoding: gzip' -d v", 400, "without Content-Encoding"),
            ("/v1/txn $W -H 'If-Match: 9' -d {}", 400, "conditions in the body"),
            ("/v1/kv/100%", 400, "%25"),
            ("/v1/kv/k $W -d v", 405, "Allow: GET, HEAD, PUT, DELETE"),
            ("/v2", 404, "the paths are"),
        ],
    );
    site.succeed("curl $HTTP/v1/kv/%00%FF | cmp - most");
    assert!(site.cluster.client().key_time_left(vec![0, 255]).unwrap().is_some());
}

#[test]
fn the_pages_of_a_listing_show_one_revision() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    let (mut client, keys) = (site.cluster.client(), ["p/ &", "p/%", "p/+", "p/z", "p/é"]);
    keys.iter().chain(&["q"]).for_each(|key| assert!(client.put(*key, "v").is_ok()));
    let (mut next, mut listed) = (json!("/v1/keys?prefix=p/&limit=2"), Vec::new());
    while let Some(path) = next.as_str() {
        let page: Value = site.succeed(&format!("curl \"$HTTP{path}\"")).parse().unwrap();
        listed.extend(page["keys"].as_array().unwrap().clone());
        client.delete("p/z").unwrap();
        next = page["next"].clone();
    }
    assert_eq!(listed, keys);
}

#[test]
fn a_transaction_runs_whole_or_is_refused_with_its_fault() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    for (body, status, part) in [
        (
            r#"{"if":[{"key":"k","exists":false}],"then":[{"put":"k","value":{"hex":"ff"}},{"add":"n:\"","amount":-2}]}"#,
            200,
            "\"number\":-2",
        ),
        (r#"{"if":[{"key":"k","is":">","version":1}],"else":[{"get":"k"}]}"#, 200, r#""value":{"hex":"ff"}"#),
        (r#"{"iff":[],"then":[{"delete":"k"}]}"#, 400, "'iff' has no meaning"),
        (r#"{"if":[{"key":"k","exists":false}],"if":[],"then":[{"delete":"k"}]}"#, 400, "same name"),
        (r#"{"then":[{"delete":"k"},{"put":"k"}]}"#, 400, "then[1]: 'value' is missing"),
        (r#"{"then":[{"add":"k","amount":1}]}"#, 409, "not_a_number"),
        ("\u{feff}{\"then\":[{\"count\":\"\"}]}", 200, "\"count\":2"),
    ] {
        check(&site, &[(&format!("/v1/txn $W -d '{body}'"), status, part)]);
    }
}

#[test]
fn a_watch_resumes_after_the_last_event_and_ends_with_its_node() {
    let mut site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put w/a 1; raftkv put w/b 2");
    let mut talk = Talk(BufReader::new(connect(&site.http(1))));
    talk.say("GET /v1/watch?prefix=w/&from=1 HTTP/1.1\nLast-Event-ID: 2\n").hear("HTTP/1.1 200 OK");
    while !talk.line().is_empty() {}
    site.succeed("raftkv delete --prefix w/");
    let event = |key, more| json!({ "event": "DELETE", "key": key, "more": more, "revision": 3 });
    talk.hear(&format!("id: 2\n\ndata: {}\n\nid: 3\ndata: {}", event("w/a", true), event("w/b", false)));
    assert_eq!(site.cluster.stop(1), Some(0));
    assert!(read_to_string(talk.0).unwrap().contains("event: end\n"));
}

#[test]
fn watches_of_the_same_keys_get_the_events_from_their_own_revisions_on() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv put w/a 1");
    let open = |from: u64| {
        let mut talk = Talk(BufReader::new(connect(&site.http(1))));
        talk.say(&format!("GET /v1/watch?prefix=w/&from={from} HTTP/1.1\n")).hear("HTTP/1.1 200 OK");
        while !talk.line().is_empty() {}
        talk.hear(&format!("id: {}\n\n", from - 1));
        talk
    };
    let mut early = [2; 3].map(open);
    let event = |revision: u64| json!({ "event": "DELETE", "key": "w/a", "more": false, "revision": revision });
    site.succeed("raftkv delete w/a");
    early.iter_mut().for_each(|talk| talk.hear(&format!("id: 2\ndata: {}\n", event(2))));
    let mut late = [3; 2].map(open);
    site.succeed("raftkv put w/a 3");
    for talk in early.iter_mut().chain(&mut late) {
        let next = std::iter::repeat_with(|| talk.line()).find(|line| line.starts_with("data:")).unwrap();
        assert!(next.contains(r#""revision":3"#) && next.contains(r#""event":"PUT""#), "{next}");
    }
}

#[test]
fn requests_on_one_connection_keep_their_order_until_a_length_is_doubtful() {
    let site = Site::prepare(1).start(&[]);
    let put = |headers| format!("PUT /v1/kv/k HTTP/1.1\r\nX-Raftkv: 1\r\nContent-Length: 3\r\n{headers}\r\nnew");
    for doubtful in ["Content-Length: 3\r\n", "Transfer-Encoding: chunked\r\n"] {
        let mut stream = connect(&site.http(1));
        write!(stream, "{}GET /v1/kv/k HTTP/1.1\r\n\r\n{}{}", put(""), put(doubtful), put("")).unwrap();
        let answers = read_to_string(stream).unwrap();
        assert!(answers.contains("\r\n\r\nnewHTTP/1.1 400") && answers.matches("HTTP/1.1").count() == 3, "{answers}");
    }
}

#[test]
fn the_pages_of_other_sites_are_refused() {
    require!("curl");
    let site = Site::prepare(1).start(&["--http-host", "proxy.test"]);
    check(
        &site,
        &[
            ("/v1/keys -H 'Host: other.test:80'", 403, "--http-host"),
            ("/v1/keys -H 'Host: 127.0.0.1.other.test'", 403, "--http-host"),
            ("/v1/keys -H 'Host: PROXY.test' -H 'Origin: https://proxy.test'", 200, ""),
            ("/v1/keys -H 'Host: [::1]:80'", 200, ""),
            ("/v1/txn $W -d {} -H 'Origin: http://127.0.0.1:1'", 403, "other sites"),
            ("/v1/txn $W -d {} -H 'Origin: null'", 403, "other sites"),
            ("/v1/kv/k -H 'Sec-Fetch-Site: same-site'", 403, "other sites"),
            ("/ -H 'Sec-Fetch-Site: cross-site'", 200, "X-Frame-Options: DENY"),
            ("/v1/txn -d {}", 403, "X-Raftkv"),
            ("/ready -X OPTIONS -H 'Host: pool_1'", 200, "\"ok\":true"),
            ("/health -X OPTIONS -H 'Host: pool_1'", 200, "\"ok\":true"),
            ("/ready -H 'Origin: http://other.test'", 403, "other sites"),
            ("/metrics -H 'Host: pool_1'", 403, "--http-host"),
            ("/version -H 'Host: pool_1'", 403, "--http-host"),
        ],
    );
}

#[test]
fn an_absolute_target_replaces_the_host_and_each_answer_has_a_date() {
    require!("curl");
    let site = Site::prepare(1).start(&[]);
    check(
        &site,
        &[
            (" --request-target 'HTTP://localhost:80/v1/keys?limit=1' -H 'Host: other.test'", 200, "\"keys\":[]"),
            (" --request-target 'https://[::1]?a=/b'", 200, "text/html"),
            (" --request-target http://other.test/v1/keys", 403, "other.test is no name"),
            (" --request-target http://other.test@localhost/v1/keys", 400, "no name of a user"),
            (" --request-target http:///v1/keys", 400, "needs a host"),
            ("/v1/kv/http://other.test/a", 404, "absent"),
            ("/health", 200, " GMT\r\n"),
            ("/v2", 404, "\r\nDate: "),
        ],
    );
}

#[test]
fn trailers_are_accepted_and_count_as_no_headers() {
    let site = Site::prepare(1).start(&[]);
    let endless = "A: b".repeat(20_000);
    for (headers, trailers, statuses) in [
        ("X-Raftkv: 1\r\n", "", "200 200"),
        ("X-Raftkv: 1\r\n", "Digest: x\r\nIf-Match: \"99\"\r\nContent-Length: 5\r\n", "200 200"),
        ("", "X-Raftkv: 1\r\n", "403 200"),
        ("X-Raftkv: 1\r\n", "GET / HTTP/1.1\r\n", "400"),
        ("X-Raftkv: 1\r\n", "Digest: x\n", "400"),
        ("X-Raftkv: 1\r\n", &endless, "431"),
    ] {
        let mut stream = connect(&site.http(1));
        let put = format!(
            "PUT /v1/kv/k HTTP/1.1\r\n{headers}Transfer-Encoding: chunked\r\n\r\n3\r\nnew\r\n0\r\n{trailers}\r\n"
        );
        write!(stream, "{put}GET /v1/kv/k HTTP/1.0\r\n\r\n").unwrap();
        let answers = read_to_string(stream).unwrap();
        let got: Vec<_> = answers.split("HTTP/1.1 ").skip(1).map(|answer| &answer[..3]).collect();
        assert_eq!(got.join(" "), statuses, "{trailers:.40}");
        assert!(got.len() == 1 || answers.ends_with("\r\n\r\nnew"), "{answers}");
    }
}

#[test]
fn only_an_event_source_gets_a_transient_error_as_a_stream() {
    require!("curl");
    let mut site = Site::prepare(2).start(&[]);
    site.cluster.kill(2);
    eventually("no leader is known", || site.succeed("curl $HTTP/health").contains("\"false\""));
    check(
        &site,
        &[
            ("/v1/watch", 503, "no_leader"),
            ("/v1/watch -H 'Accept: text/event-stream' -H 'Last-Event-ID: 7'", 200, "\r\n\r\nid: 7\nevent: end\n"),
            ("/v1/watch?form=1 -H 'Accept: text/event-stream'", 400, "'form' is unknown"),
        ],
    );
}
