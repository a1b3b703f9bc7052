//! The line protocol.

use super::{Attempt, Case, Verdict, assert_covered, run};
use crate::access::guarded::PASSWORD;
use crate::common::Processes;
use crate::common::talk::netcat;

const CASES: &[(&str, &str)] = &[
    ("", "PING"),
    ("", "HELP"),
    ("", "QUIT"),
    ("", "LOGIN root open-sesame-4711"),
    ("", "TXN\nPUT a 1\nABORT"),
    ("login", "STATUS"),
    ("monitor", "STATUS LATENCY"),
    ("login", "SESSION"),
    ("read:a", "GET a"),
    ("read:a", "ANY GET a"),
    ("read:a", "AT $REVISION GET a"),
    ("read:a", "STAT a"),
    ("read:a", "EXPIRY a"),
    ("read:a", "HISTORY a"),
    ("read:p/", "LIST p/ LIMIT 1"),
    ("read:p/", "ANY LIST p/ AFTER p/1"),
    ("read:*", "LIST"),
    ("read:p/", "REVERSE SCAN p/"),
    ("read:p/", "SCAN p/ FROM p/1 BEFORE p/3"),
    ("read:p/", "COUNT p/"),
    ("read:p/", "PREVIOUS WATCH p/ FROM $REVISION"),
    ("read:a", "KEY WATCH a FROM 1"),
    ("read:p/", "RANGE WATCH p/ p0 FROM 1"),
    ("write:a", "PUT a 1"),
    ("write:a", "TRACE PUT a 1"),
    ("write:a", "TTL 30s PUT a 1"),
    ("write:a lease", "LEASE $LEASE PUT a 1"),
    ("write:a", "@$SESSION:1 PUT a 1"),
    ("write:a", "DELETE a"),
    ("write:p/", "PREFIX DELETE p/"),
    ("write:p/", "RANGE DELETE p/ p0"),
    ("read:a write:a", "ADD a 1"),
    ("read:a write:a", "IF ABSENT PUT a 1"),
    ("read:a write:a", "IF EXISTS DELETE a"),
    ("read:a write:a", "IF VALUE \"1\" PUT a 1"),
    ("read:a write:a", "IF REVISION 1 PUT a 1"),
    ("read:a write:a", "IF NUMBER < 2 PUT a 1"),
    ("read:a write:a", "IF BYTES < 2 PUT a 1"),
    ("read:a write:a", "IF VERSION 1 PUT a 1"),
    ("read:a write:a", "IF CREATED 1 PUT a 1"),
    ("read:a write:b read:p/", "TXN\nIF EXISTS a\nPUT b 1\nELSE\nSCAN p/\nCOMMIT"),
    ("read:a read:b write:p/", "@$SESSION:1 TXN\nIF EXISTS a\nGET b\nELSE\nPREFIX DELETE p/\nCOMMIT"),
    ("login", "LEASE GRANT 30s"),
    ("lease", "LEASE KEEP $LEASE"),
    ("lease", "LEASE SHOW $LEASE"),
    ("lease", "LEASE END $LEASE"),
];

fn send(attempt: &Attempt<'_>, template: &str) -> (Verdict, String) {
    let mut talk = netcat(&attempt.cluster.site.cluster, attempt.node);
    if let Some(user) = attempt.user {
        talk.say(&format!("LOGIN {user} {PASSWORD}")).hear("OK");
    }
    let answer = talk.say(&attempt.fill(template)).line();
    let verdict = match answer.split(' ').take(2).collect::<Vec<_>>()[..] {
        ["ERR", "login_required"] => Verdict::NeedsLogin,
        ["ERR", "permission_denied"] => Verdict::Denied,
        _ => Verdict::Served,
    };
    (verdict, answer)
}

#[test]
fn each_line_needs_exactly_its_rights() {
    let cases: Vec<Case> =
        CASES.iter().map(|(needs, line)| Case::new(needs, *line, |attempt| send(attempt, line))).collect();
    let is_keyword = |word: &&str| word.len() > 1 && word.bytes().all(|byte| byte.is_ascii_uppercase());
    let answers = ["OK", "PONG", "WAS", "ERR", "HH", "END"];
    let cluster = Processes::start(1);
    let mut talk = netcat(&cluster, 1);
    talk.say("HELP");
    let help: String =
        std::iter::repeat_with(|| talk.line() + " ").take_while(|line| line != "END ").take(100).collect();
    let words = help.split(|c: char| !c.is_ascii_alphabetic());
    assert_covered(&cases, words.filter(is_keyword).filter(|word| !answers.contains(word)));
    run(&cases);
}
