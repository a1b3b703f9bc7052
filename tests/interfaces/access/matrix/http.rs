//! The paths of HTTP, except for etcd's.

use std::io::{BufReader, Read, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::{Attempt, Case, Verdict, assert_covered, run};
use crate::access::guarded::PASSWORD;
use crate::common::require;
use crate::common::site::{Site, connect};
use crate::common::talk::Talk;

/// A request is its method and target, and perhaps `|` with a header, and `|` with a body.
const CASES: &[(&str, &str)] = &[
    ("", "GET /"),
    ("", "GET /health"),
    ("", "GET /livez"),
    ("", "GET /readyz"),
    ("", "GET /ready"),
    ("", "GET /ready?write"),
    ("", "GET /version"),
    ("monitor", "GET /metrics"),
    ("monitor", "GET /v1/status"),
    ("monitor", "GET /v1/slow"),
    ("", "GET /v1/user"),
    ("read:a", "GET /v1/kv/a"),
    ("read:a", "HEAD /v1/kv/a"),
    ("read:a", "GET /v1/kv/?key=a&revision=$REVISION"),
    ("read:a", "GET /v1/kv/a|If-None-Match: \"$REVISION\""),
    ("write:a", "PUT /v1/kv/a||1"),
    ("write:a", "PUT /v1/kv/a?ttl=30s||1"),
    ("write:a lease", "PUT /v1/kv/a?lease=$LEASE||1"),
    ("read:a write:a", "PUT /v1/kv/a|If-None-Match: *|1"),
    ("write:a", "DELETE /v1/kv/a"),
    ("read:a write:a", "DELETE /v1/kv/a|If-Match: \"1\""),
    ("read:p/", "GET /v1/keys?prefix=p/&values"),
    ("read:*", "GET /v1/keys?reverse"),
    ("read:a", "GET /v1/history?key=a"),
    ("monitor read:p/", "GET /v1/prefixes?prefix=p/"),
    ("monitor", "GET /v1/activity"),
    ("monitor", "GET /v1/load?id=1"),
    ("monitor", "GET /v1/load?id=2"),
    ("read:p/", "GET /v1/folder?prefix=p/"),
    ("read:p/", "GET /v1/folder?prefix=p/&previews"),
    ("read:*", "GET /v1/folder"),
    ("read:a", "GET /v1/folder?key=a"),
    ("write:a", "PUT /v1/kv/a?ttl=keep||1"),
    ("read:a write:a", "PUT /v1/kv/a?ttl=keep|If-Match: \"1\"|1"),
    ("login", "GET /v1/databases"),
    ("login", "GET /v1/access"),
    ("login", "POST /v1/login"),
    ("monitor", "GET /v1/node?id=1"),
    ("monitor", "GET /v1/node?id=2"),
    ("monitor", "GET /v1/next-step"),
    ("read:a", "GET /v1/watch?key=a&from=1"),
    ("read:p/", "GET /v1/watch?prefix=p/&previous"),
    (
        "read:a write:b read:p/",
        r#"POST /v1/txn||{"if":[{"key":"a","exists":true}],"then":[{"delete":"b"}],"else":[{"count":"p/"}]}"#,
    ),
    ("read:a write:a write:p/", r#"POST /v1/txn||{"then":[{"add":"a","amount":1},{"delete_prefix":"p/"}]}"#),
];

fn send(attempt: &Attempt<'_>, template: &str) -> (Verdict, String) {
    let request = attempt.fill(template);
    let mut parts = request.split('|');
    let [target, header, body] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    let login =
        attempt.user.map(|user| format!("Authorization: Basic {}", STANDARD.encode(format!("{user}:{PASSWORD}"))));
    let headers = [header, login.as_deref().unwrap_or_default(), "X-Raftkv: 1", "Connection: close"];
    let headers: String = headers.iter().filter(|line| !line.is_empty()).map(|line| format!("{line}\r\n")).collect();
    let mut stream = connect(&attempt.cluster.site.http(attempt.node));
    write!(stream, "{target} HTTP/1.1\r\n{headers}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut talk = Talk(BufReader::new(stream));
    let mut answer = talk.line();
    let verdict = match &answer[9..12] {
        "401" => Verdict::NeedsLogin,
        "403" => Verdict::Denied,
        _ => return (Verdict::Served, answer),
    };
    talk.0.read_to_string(&mut answer).unwrap();
    (verdict, answer)
}

#[test]
fn each_path_needs_exactly_its_rights() {
    require!("curl");
    let cases: Vec<Case> =
        CASES.iter().map(|(needs, request)| Case::new(needs, *request, |attempt| send(attempt, request))).collect();
    let unknown = Site::prepare(1).start(&[]).succeed("curl $HTTP/unknown").replace("KEY", "a");
    let paths = unknown.split([' ', ',', '"']).filter(|word| word.starts_with('/') && *word != "/v3/");
    assert_covered(&cases, paths);
    run(&cases);
}
