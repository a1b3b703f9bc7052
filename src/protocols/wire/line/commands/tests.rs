//! Tests of single lines.

use raftkv_api::Operation;
use raftkv_base::Random;
use raftkv_base::limits::{KEY_BYTES_MAX, LINE_BYTES_MAX, VALUE_BYTES_MAX};

use super::*;
use crate::testing;

fn put(key: &'static [u8], value: &'static [u8]) -> LineCommand {
    let (key, value) = (Bytes::from_static(key), Bytes::from_static(value));
    by_leader(Request::Write(Operation::Put { key, value }))
}

fn list(prefix: &'static str, after: Option<&'static str>, limit: Option<usize>) -> LineCommand {
    LineCommand::ListAll { prefix: prefix.into(), after: after.map(Bytes::from), limit, read_by: ReadBy::Leader }
}

fn code(line: &str) -> &'static str {
    parse_line(line.as_bytes()).unwrap_err().code.as_str()
}

#[test]
fn one_space_ends_the_key_and_the_rest_is_the_value() {
    for (line, command) in [
        ("PUT k v", put(b"k", b"v")),
        ("put k v with  spaces ", put(b"k", b"v with  spaces ")),
        ("PUT k  v", put(b"k", b" v")),
        ("  Put   k v", put(b"k", b"v")),
        ("PUT k \"\"", put(b"k", b"")),
        ("PUT \"a b\" \"c\\n\"", put(b"a b", b"c\n")),
        ("PUT k  \"v\"", put(b"k", b" \"v\"")),
        ("PUT a\\nb c\"d", put(b"a\\nb", b"c\"d")),
    ] {
        assert_eq!(parse_line(line.as_bytes()), Ok(command), "{line}");
    }
}

#[test]
fn verbs_are_known_in_any_case_and_take_only_their_own_arguments() {
    let get = |key: &'static str| Request::Get { key: key.into(), revision: None };
    let (prefix, after, limit) = ("u/".into(), None, Some(2));
    let delete = by_leader(Request::Write(Operation::Delete { key: "a b".into() }));
    for (line, command) in [
        ("gEt k", by_leader(get("k"))),
        ("DELETE \"a b\" ", delete),
        ("status", by_leader(Request::Status)),
        ("status  Latency ", by_leader(Request::Latency)),
        ("any GET k", LineCommand::Request { request: get("k"), read_by: ReadBy::Any, form: LineForm::Plain }),
        ("ANY list u/ LIMIT 2", LineCommand::ListAll { prefix, after, limit, read_by: ReadBy::Any }),
        ("GET ANY", by_leader(get("ANY"))),
        ("LIST ANY", list("ANY", None, None)),
        ("PING ", LineCommand::Ping),
        (" help", LineCommand::Help),
        ("quit", LineCommand::Quit),
        ("", LineCommand::Empty),
        ("   ", LineCommand::Empty),
    ] {
        assert_eq!(parse_line(line.as_bytes()), Ok(command), "{line}");
    }
    for line in [
        "STATUS NOW",
        "STATUS LATENCY NOW",
        "STATUS LATENCYX",
        "STATUS \"LATENCY\"",
        "PUT",
        "PUT k",
        "PUT k ",
        "GET",
        "GET a b",
        "DELETE",
        "PING 1",
        "ANY",
        "ANY PUT k v",
        "ANY ANY GET k",
        "ANY GET",
        "PUT \"k v",
        "GET \"\"",
        "GET \"a\"b",
    ] {
        assert_eq!(code(line), "bad_arguments", "{line}");
    }
    for line in ["X", "PUTT k v", "\"PUT\" k v", "PUT\tk v", "\0"] {
        assert_eq!(code(line), "unknown_command", "{line}");
    }
    let error = parse_line(b"\x1b[2J\xff").unwrap_err().to_string();
    assert_eq!(error, "unknown_command \"\\x1b[2J\\xff\" is not a command; HELP lists them");
}

#[test]
fn a_byte_order_mark_at_the_beginning_of_a_line_is_skipped() {
    for line in ["\u{feff}PUT k v", "\u{feff}\u{feff}PUT k v"] {
        assert_eq!(parse_line(line.as_bytes()), Ok(put(b"k", b"v")), "{line:?}");
    }
    assert_eq!(parse_line("\u{feff}".as_bytes()), Ok(LineCommand::Empty));
    assert_eq!(parse_line("PUT k \u{feff}v".as_bytes()), Ok(put(b"k", "\u{feff}v".as_bytes())));
}

#[test]
fn text_in_another_encoding_is_told_its_cause() {
    for line in [&b"P\0U\0T\0 \0k\0 \0v\0\r\0"[..], b"\0P\0U\0T\0 \0k", b"\xff\xfeP\0U\0T\0", b"\xfe\xff\0P"] {
        let error = parse_line(line).unwrap_err();
        assert_eq!(error.code, ErrorCode::UnknownCommand);
        assert!(error.message.contains("has zero bytes; save it as UTF-8"), "{error}");
    }
    let error = parse_line("PUT k\u{a0}v".as_bytes()).unwrap_err().message;
    assert!(error.contains("after the key \"k\\xc2\\xa0v\""), "{error}");
    // The error shows invisible characters.
    for (line, message) in [
        ("PUT\u{a0}k v", "\"PUT\\xc2\\xa0k\" is not a command; put plain spaces between the words"),
        ("PUT\tk v", "\"PUT\\tk\" is not a command; put plain spaces between the words"),
        ("\u{200b}GET k", "\"\\xe2\\x80\\x8bGET\" is not a command; HELP lists them"),
    ] {
        assert_eq!(parse_line(line.as_bytes()).unwrap_err().message, message);
    }
}

#[test]
fn a_listing_names_prefix_limit_and_after_in_that_order() {
    for (line, command) in [
        ("LIST", list("", None, None)),
        ("list a", list("a", None, None)),
        ("LIST a LIMIT 5", list("a", None, Some(5))),
        ("LIST limit 5 after b", list("", Some("b"), Some(5))),
        ("LIST a AFTER \"a b\"", list("a", Some("a b"), None)),
        ("LIST \"LIMIT\"", list("LIMIT", None, None)),
        ("LIST AFTER after", list("", Some("after"), None)),
        ("LIST \"\" AFTER \"\"", list("", Some(""), None)),
    ] {
        assert_eq!(parse_line(line.as_bytes()), Ok(command), "{line}");
    }
    for line in [
        "LIST a b",
        "LIST LIMIT",
        "LIST LIMIT 0",
        "LIST LIMIT x",
        "LIST LIMIT -1",
        "LIST LIMIT 1 LIMIT 2",
        "LIST AFTER",
        "LIST AFTER a AFTER b",
        "LIST LIMIT 1 a",
        "LIST LIMIT 99999999999999999999",
    ] {
        assert_eq!(code(line), "bad_arguments", "{line}");
    }
}

#[test]
fn an_oversized_command_is_refused_while_it_is_parsed() {
    let long_key = "k".repeat(KEY_BYTES_MAX + 1);
    for line in ["GET ", "DELETE ", "LIST ", "LIST AFTER "].map(|verb| verb.to_string() + &long_key) {
        assert_eq!(code(&line), "key_too_large");
    }
    assert_eq!(code(&format!("PUT {long_key} v")), "key_too_large");
    assert_eq!(code(&format!("PUT k {}", "v".repeat(VALUE_BYTES_MAX + 1))), "value_too_large");
}

#[test]
fn the_longest_line_holds_the_largest_key_and_value_in_hexadecimal() {
    let hex = |bytes: usize| format!("\"{}\"", "\\xFF".repeat(bytes));
    let line = format!("PUT {} {}", hex(KEY_BYTES_MAX), hex(VALUE_BYTES_MAX));
    assert!(line.len() <= LINE_BYTES_MAX);
    let (key, value) = (vec![0xff; KEY_BYTES_MAX].into(), vec![0xff; VALUE_BYTES_MAX].into());
    assert_eq!(parse_line(line.as_bytes()), Ok(by_leader(Request::Write(Operation::Put { key, value }))));
}

#[test]
fn browsers_are_known_by_their_lines() {
    let lines = ["GET / HTTP/1.1", "POST /x HTTP/1.0", "POST anything", "Host: localhost", "host:x", "x HTTP/1.9"];
    for line in lines.into_iter().chain(["PRI * HTTP/2.0"]) {
        assert!(looks_like_http(line.as_bytes()), "{line}");
    }
    for line in ["", "GET k", "PUT k HTTP/1.1 is old", "HTTP/1.1", "POSTS", "PUT Host: x", " HTTP/1.x", "GET HTTP/2.0"]
    {
        assert!(!looks_like_http(line.as_bytes()), "{line}");
    }
}

#[test]
fn the_line_of_a_put_stores_the_same_bytes_even_as_the_first_line() {
    let line = |key: &[u8], value: &[u8]| {
        let mut out = BytesMut::new();
        write_put(key, value, &mut out);
        out
    };
    for (key, value, expected) in [
        ("a", "1", "PUT a 1\n"),
        ("a b", "two words", "PUT \"a b\" two words\n"),
        ("a", "", "PUT a \"\"\n"),
        ("a", "HTTP/1.1", "PUT a \"HTTP/1.1\"\n"),
        ("a", "GET / HTTP/1.0", "PUT a \"GET / HTTP/1.0\"\n"),
        ("Host:", "POST x", "PUT Host: POST x\n"),
        ("a", "bob --if-absent", "PUT a \"bob --if-absent\"\n"),
        ("--a", "1", "PUT \"--a\" \"1\"\n"),
    ] {
        assert_eq!(line(key.as_bytes(), value.as_bytes()), expected.as_bytes());
    }
    const ENDINGS: [&[u8]; 6] = [b"", b" ", b"\r", b" HTTP/1.1", b" HTTP/1.0\r", b"\""];
    for seed in 0..50_000 {
        let random = &mut Random::new(seed);
        let key = testing::bytes(random, 1);
        let value = Bytes::from([&testing::bytes(random, 0)[..], ENDINGS[random.below(6) as usize]].concat());
        let line = line(&key, &value);
        let Some((b'\n', line)) = line.split_last() else { panic!("seed {seed}: no line end") };
        assert!(line.starts_with(b"PUT ") && !line.contains(&b'\n') && !line.ends_with(b"\r"), "seed {seed}");
        assert!(!looks_like_http(line), "seed {seed}");
        assert_eq!(parse_line(line), Ok(by_leader(Request::Write(Operation::Put { key, value }))), "seed {seed}");
    }
}

#[test]
fn the_line_of_a_put_has_no_misplaced_option() {
    const WORDS: [&str; 20] = [
        "k",
        "nx",
        "ttl",
        "30s",
        "if",
        "absent",
        "value",
        "ifeq",
        "--ttl",
        "-e",
        "\"",
        "\u{2014}json",
        "k.",
        "BYTES",
        "=",
        "a=if",
        ";",
        "'a'",
        "}",
        "get",
    ];
    for seed in 0..100_000 {
        let random = &mut Random::new(seed);
        let mut words = |count_max| {
            let count = 1 + random.below(count_max);
            Bytes::from(Vec::from_iter((0..count).map(|_| WORDS[random.below(WORDS.len() as u64) as usize])).join(" "))
        };
        let (key, value) = (words(2), words(7));
        let mut line = BytesMut::new();
        write_put(&key, &value, &mut line);
        let line = line.trim_suffix(b"\n");
        assert_eq!(check_options(line), Ok(()), "seed {seed}");
        assert_eq!(parse_line(line), Ok(by_leader(Request::Write(Operation::Put { key, value }))), "seed {seed}");
    }
}

#[test]
fn help_names_every_verb_and_ends() {
    for verb in ["PUT", "GET", "DELETE", "LIST", "STATUS", "PING", "HELP", "QUIT", "ERR code"] {
        assert!(HELP.contains(verb), "{verb}");
    }
    assert!(HELP.ends_with("\nEND\n"));
}

#[test]
fn an_unknown_command_is_not_repeated_where_it_may_hold_a_secret() {
    for line in ["PASSWORD=hunter2", "ada:hunter2", "ada,hunter2", "PUT\tk\thunter2", "hunter2hunter2hunter2hunter2"] {
        let error = parse_line(line.as_bytes()).unwrap_err();
        assert!(error.code == ErrorCode::UnknownCommand && !error.message.contains("hunter2"), "{error}");
    }
}
