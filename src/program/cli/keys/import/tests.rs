//! Texts of all kinds, read as an import reads them.

use std::io::Write;

use bytes::BytesMut;
use raftkv_base::Random;
use raftkv_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};

use super::commands::FORMS;
use super::objects::base64;
use super::*;
use crate::keys::export::marks::Mark;
use crate::output::{Format, record_line};

type KeyAndValue = (Vec<u8>, Vec<u8>);
type WriteLine = fn(&[u8], &[u8], &mut BytesMut);

/// The output of `consul kv export`.
const CONSUL: &str = "[\n\t{\n\t\t\"key\": \"app/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n\t{\n\t\t\"key\": \
                      \"app/port\",\n\t\t\"flags\": 42,\n\t\t\"value\": \"ODA4MA==\"\n\t}\n]\n";
/// The parts of the output of `etcdctl get --prefix '' -w json`, for the same keys.
const HEADER: &str =
    r#"{"cluster_id":6001611773266757492,"member_id":13049071153751544597,"revision":3,"raft_term":2}"#;
const FOLDER: &str = r#"{"key":"YXBwLw==","create_revision":2,"mod_revision":2,"version":1}"#;
const PORT: &str = r#"{"key":"YXBwL3BvcnQ=","create_revision":3,"mod_revision":3,"version":1,"value":"ODA4MA=="}"#;

fn puts(input: &[u8], rules: Rules) -> Result<Vec<Put>, String> {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(input).unwrap();
    file.rewind().unwrap();
    let (mut records, mut puts) = (Records::new(file, rules, Pass::Store).unwrap(), Vec::new());
    loop {
        match records.next(INTERRUPT_CHECK) {
            Ok(Next::Put(put)) => puts.push(put),
            Ok(Next::Nothing) => {}
            Ok(Next::End) => return Ok(puts),
            Err(ImportError { line, error, .. }) => {
                return Err(format!("{}: {} in {line:?}", error.code(), error.message()));
            }
        }
    }
}

fn key_and_value(put: Put) -> KeyAndValue {
    (put.write.key.to_vec(), put.write.value.to_vec())
}

fn all(input: impl AsRef<[u8]>) -> Result<Vec<KeyAndValue>, String> {
    puts(input.as_ref(), Rules::default()).map(|puts| puts.into_iter().map(key_and_value).collect())
}

fn pairs(texts: &[(&str, &str)]) -> Result<Vec<KeyAndValue>, String> {
    Ok(texts.iter().map(|(key, value)| (key.as_bytes().to_vec(), value.as_bytes().to_vec())).collect())
}

fn stored(line: &str) -> Result<Option<KeyAndValue>, String> {
    all(format!("{line}\n")).map(|mut all| all.pop())
}

fn refused(line: &str) -> String {
    stored(line).expect_err(line)
}

fn etcd() -> String {
    format!("{{\"header\":{HEADER},\"kvs\":[{FOLDER},{PORT}],\"count\":2}}\n")
}

#[test]
fn the_exports_of_consul_and_etcd_are_decoded_in_every_layout() {
    let parsed = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
    let consul = parsed(CONSUL);
    for text in [
        CONSUL.to_string(),
        CONSUL.replace('\n', "\r\n"),
        CONSUL.replace('\n', "\r"),
        CONSUL.replace("42", "\"42\""),
        consul.to_string(),
        format!("{}\n{}\n", consul[0], consul[1]),
        format!("{:#}\n{:#}\n", consul[0], consul[1]),
        r#"[{"Key":"app/","Flags":0,"Value":null,"ModifyIndex":1},
            {"Key":"app/port","Flags":0,"Value":"ODA4MA==","ModifyIndex":2}]"#
            .to_string(),
        etcd(),
        format!("{:#}", parsed(&etcd())),
        format!("{HEADER}\n[{FOLDER},{PORT}]\n2\n"),
        parsed(&etcd()).to_string(),
        etcd().replace("kvs", "Kvs").replace("_rev", "Rev").replace("\"key", "\"Key"),
        etcd().replace("\"version\"", "\"lease\":\"0\",\"version\""),
        format!("{FOLDER}\n{PORT}\n").replace("_rev", "Rev"),
        format!("[{FOLDER},{PORT}]").replace(":2,", ":\"2\",").replace(":3,", ":\"3\","),
        CONSUL.replace("ODA4", "ODA4\\r\\n"),
        CONSUL.replace("\"flags\"", "\"namespace\":\"shop\",\"Flags\""),
    ] {
        assert_eq!(all(&text), pairs(&[("app/", ""), ("app/port", "8080")]), "{text}");
    }
    for empty in ["[]", &format!("{{\"header\":{HEADER}}}"), HEADER] {
        assert_eq!(all(empty), pairs(&[]));
    }
}

#[test]
fn an_object_that_has_no_format_or_two_formats_is_refused() {
    let sorted = serde_json::from_str::<serde_json::Value>(PORT).unwrap().to_string();
    for (object, cause) in [
        (PORT, "base64, and raftkv list"),
        (&sorted, "base64, and raftkv list"),
        // "city" and "Oslo" are valid base64.
        (r#"{"create_revision":1,"key":"city","mod_revision":1,"value":"Oslo","version":1}"#, "raftkv list"),
        (r#"{"key":"k","flags":0,"value":"a b"}"#, "not base64"),
        (r#"{"key":"k","flags":["hot"],"value":"8080"}"#, "needs the fields"),
        (r#"{"key":"k","value":"R0lG","base64":true}"#, r#"has ["base64", "key", "value"]"#),
        (r#"{"key":"k","value":"R0lG","encoding":"base64"}"#, "encoding"),
        (r#"{"key":"k","value":"v","db":1}"#, "db"),
        (r#"{"key":"k","value":"v","ttl":30}"#, "needs the fields"),
        (r#"{"key":"k","Key":"l","flags":0,"value":""}"#, "needs the fields"),
        (r#"{"kvs":[{"key":"YQ==","value":"","ttl":30}]}"#, "needs the fields"),
        (r#"{"header":{},"kvs":{"key":"YQ=="}}"#, "needs the fields"),
        (r#"{"key":"k","value":{"Base64":"aGk="}}"#, "another spelling"),
        (r#"{"key":"k","value":{"base_64":"aGk="}}"#, "another spelling"),
        (r#"{"key":{"HEX":"6b"},"value":"v"}"#, "another spelling"),
        (r#"{"key":"k","value":"v","ttl_ms":5000,"ttl_ms":null}"#, "occurs twice"),
        (r#"[{"key":"k","flags":0,"value":"","\u006bey":"l"}]"#, "occurs twice"),
        (r#"{"key":"k","value":{"hex":"00","hex":"01"}}"#, "occurs twice"),
        (r#"{"kvs":[],"more":true,"more":false}"#, "occurs twice"),
    ] {
        assert!(refused(object).contains(cause), "{object}: {}", refused(object));
    }
    assert_eq!(all(r#"{"key":"\":{","value":{"a":1,"a":2}}"#), pairs(&[("\":{", r#"{"a":1,"a":2}"#)]));
}

#[test]
fn the_keys_of_two_key_spaces_are_not_merged() {
    let entry = |space: &str| format!("{{{space}\"key\":\"k\",\"flags\":0,\"value\":\"\"}}\n");
    for space in ["\"namespace\":\"test\",", "\"Partition\":\"test\","] {
        let why = all(entry("") + &entry(space)).unwrap_err();
        assert!(why.contains("its own --prefix") && why.contains("Some(2)"), "{why}");
    }
    assert_eq!(all(entry("") + &entry("\"namespace\":\"default\",")).unwrap().len(), 2);
}

#[test]
fn a_lifetime_is_read_or_refused() {
    for line in
        ["TTL 2s PUT k v\n", r#"{"key":"k","ttl_ms":2000,"value":"v"}"#, r#"{"key":"k","value":"v","ttl_ms":"2000.0"}"#]
    {
        let ttl = puts(line.as_bytes(), Rules::default()).unwrap()[0].write.ttl;
        assert_eq!(ttl, Some(Duration::from_secs(2)), "{line}");
    }
    for (line, cause) in [
        ("TTL 2 PUT k v", "a number with a unit"),
        ("LEASE 7 PUT k v", "only PUT"),
        ("IF ABSENT TTL 2s PUT k v", "only PUT"),
        (r#"{"key":"k","value":"v","ttl_ms":-1}"#, "leave it out"),
        (r#"{"key":"k","value":"v","ttl_ms":0}"#, "leave it out"),
        (&etcd().replace("\"value", "\"lease\":7,\"value"), "lease of etcd"),
        (r#"[{"Key":"k","Flags":0,"Value":null,"Session":"adf4238a"}]"#, "session of Consul"),
    ] {
        assert!(refused(line).contains(cause), "{line}: {}", refused(line));
    }
}

#[test]
fn an_export_with_its_start_mark_needs_its_end_mark() {
    let [start, end] = [Mark::Start, Mark::End].map(|mark| str::from_utf8(mark.bytes(Format::Text)).unwrap());
    let lines = format!("{start}\nPUT a 1\nTTL 2s PUT b 22\n{end}\n");
    let [start, end] = [Mark::Start, Mark::End].map(|mark| str::from_utf8(mark.bytes(Format::Json)).unwrap());
    let objects = format!("{start}{{\"key\":\"a\",\"value\":1}}\n{{\"key\":\"b\",\"value\":22}}{end}\n");
    assert_eq!(all(format!("{start}{end}{objects}{start}{end}")).unwrap().len(), 2);
    for (whole, mark_bytes) in [(lines, 12), (objects, start.len())] {
        for length in mark_bytes..whole.len() - 1 {
            for skip in [0, 1] {
                let read = puts(&whole.as_bytes()[..length], Rules { skip, ..Rules::default() });
                assert!(read.is_err_and(|why| why.contains("lacks its end")), "{:?}", &whole[..length]);
            }
        }
        assert!(all(format!("{}{whole}", &whole[..mark_bytes])).unwrap_err().contains("lacks its end"));
        let trimmed: String = whole.lines().map(|line| format!("{}\n", line.trim())).collect();
        for text in [&whole, &trimmed, &whole.replace('\n', "\r\n"), &format!("\u{feff}{whole}")] {
            assert_eq!(all(text), pairs(&[("a", "1"), ("b", "22")]), "{text:?}");
        }
        assert_eq!(all(format!("{whole}PUT c 3\n{whole}")).unwrap().len(), 5);
    }
}

#[test]
fn a_part_of_the_data_of_etcd_is_refused() {
    assert!(refused(&etcd().replace("\"count", "\"more\":true,\"count")).contains("--limit"));
    assert!(refused(&format!("{HEADER}\n[{PORT}]\ntrue\n2")).contains("--limit"));
    assert!(refused(&etcd().replace(",\"value\":\"ODA4MA==\"", "")).contains("--keys-only"));
    assert_eq!(all(format!("{{\"kvs\":[{FOLDER}]}}")), pairs(&[("app/", "")]));
}

#[test]
fn an_array_may_be_longer_than_any_line_and_is_never_skipped_in_part() {
    let element = format!("{{\"key\":\"k\",\"value\":\"{}\"}}", "]}\\\"\\\\x".repeat(10_000));
    let count = 2 * RECORD_BYTES_MAX / element.len();
    let text = format!("PUT a 1\n[{}]\nPUT b 2\n", vec![element; count].join(","));
    let found = puts(text.as_bytes(), Rules::default()).unwrap();
    let positions: Vec<_> = found.iter().map(|put| (put.position.line, put.position.skip)).collect();
    assert_eq!(positions, [vec![(1, 1)], vec![(2, 1); count], vec![(3, 3)]].concat());
    assert_eq!(puts(text.as_bytes(), Rules { skip: 2, ..Rules::default() }).unwrap().len(), 1);
    for start in ["PUT k ", "{\"key\":\"", "[{\"key\":\""] {
        assert!(refused(&format!("{start}{}", "x".repeat(RECORD_BYTES_MAX + 1))).starts_with("line_too_long"));
    }
}

#[test]
fn json_that_is_cut_anywhere_is_refused() {
    for text in [CONSUL, &etcd(), "{\"key\":\"\u{e9}\",\"value\":123456}"] {
        for length in 1..text.trim_end().len() {
            let why = all(&text.as_bytes()[..length]).unwrap_err();
            assert!(why.contains("incomplete"), "{length}: {why}");
        }
    }
}

#[test]
fn an_export_that_is_cut_within_a_line_never_passes_in_silence() {
    let last = "PUT \"y z\" \"a\\x00\"\nPUT z 12 \u{e9}6\n".as_bytes();
    let long: String = (0..500).map(|key| format!("PUT k{key:03} v\n")).collect();
    for length in (1..last.len()).filter(|length| last[length - 1] != b'\n') {
        let why = all([long.as_bytes(), &last[..length]].concat()).unwrap_err();
        assert!(why.contains("copy it again") && why.contains("Some(50"), "{why}");
        match puts(&last[..length], Rules::default()) {
            Ok(found) => assert!(found.last().unwrap().may_be_cut || last[length - 1] == b'"', "{length}"),
            Err(why) => assert!(why.contains("incomplete"), "{why}"),
        }
    }
}

#[test]
fn a_typed_text_needs_no_last_line_end() {
    for typed in
        ["put a 1", "PUT b 1\nPUT a 2", "PUT a 1\n\nPUT b 2", "PUT a \"1\"\nPUT b 2", "PUT a \"1 2\"", "PUT a 1\r"]
    {
        assert!(puts(typed.as_bytes(), Rules::default()).unwrap().iter().all(|put| !put.may_be_cut), "{typed}");
    }
}

#[test]
fn other_files_are_refused_with_a_cause_and_never_quoted() {
    let wide = |unit: fn(u16) -> [u8; 2], text: &str| text.encode_utf16().flat_map(unit).collect::<Vec<u8>>();
    let object = "{\"key\":\"a\",\"value\":\"hunter2\"}";
    for (file, cause) in [
        (&b"{\"key\":\"hunter2\",\"value\":\"caf\xe9\"}\r\n"[..], "not UTF-8"),
        (b"[{\"key\":\"hunter2\",\n\"value\":\"caf\xe9\"}]", "utf-8 in Some(2)"),
        (format!("{object}\r{object}\r").as_bytes(), "CR alone"),
        (b"PUT a hunter2\rPUT b 2\r\n", "CR alone"),
        (&wide(u16::to_le_bytes, object), "zero bytes"),
        (&wide(u16::to_be_bytes, object), "zero bytes"),
        (&wide(u16::to_le_bytes, "\r\nPUT a hunter2"), "zero bytes"),
        (b"REDIS0010\xfa\tredis-ver\x067.0.15\xfahunter2", FORMS),
        (b"*2\r\n$6\r\nSELECT\r\n", FORMS),
        (b"\0\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0\xed\xda\x0c\xed", "snapshot of etcd"),
        (b"[database]\npassword=hunter2\n", FORMS),
        (b"; hunter2\n[database]\n", FORMS),
        (b"password = hunter2\n", FORMS),
        (b"status = hunter2\n", FORMS),
        (b"ttl = hunter2\n", "a number with a unit"),
        (b"export PASSWORD=hunter2\n", FORMS),
        (b"hunter2\n", FORMS),
        (b"// hunter2\n", FORMS),
        (b"\x1b[1mPUT a hunter2\n", "U+001B"),
        (format!("[{object},]").as_bytes(), "a comma follows"),
        (b"ADD k hunter2\n", FORMS),
        (b"PUT k\thunter2\n", "plain space"),
        (b"PUT\tk\thunter2\n", "plain space"),
        (b"PUT k \"hunter2\" \n", "white space follows"),
        (b"[\"hunter2\"]", FORMS),
        (b"{\"hunter2\":1}", "needs the fields"),
    ] {
        let why = all(file).unwrap_err();
        assert!(why.contains(cause) && !why.contains("hunter2"), "{cause}: {why}");
    }
}

#[test]
fn an_invisible_character_is_named_with_its_line_and_is_stored_where_it_is_valid() {
    for text in [
        "PUT a 1\nPUT\u{a0}b 2\n",
        "PUT a 1\nPUT b\u{a0}2\n",
        "\n{\"key\":\u{a0}\"a\",\"value\":1}\n",
        "[{\n\u{a0}\"key\": \"a\",\n\"value\": 1}]\n",
        "{\n\u{a0}\"key\": \"a\",\n\"value\": 1}\n",
    ] {
        let why = all(text).unwrap_err();
        assert!(why.contains("line 2 has the invisible character U+00A0"), "{text:?}: {why}");
    }
    assert_eq!(all("PUT a 1\u{a0}km\n").unwrap(), [(b"a".to_vec(), "1\u{a0}km".into())]);
    assert!(!all("PUT a 1\u{a0}km\nPUT\n").unwrap_err().contains("invisible"));
}

#[test]
fn objects_of_other_systems_are_stored() {
    for (line, value) in [
        (r#"{"key":"k","value":"v"}"#, &b"v"[..]),
        (r#" { "value" : "v", "ttl_ms": null, "key": "k" } "#, b"v"),
        (r#"{"key":"k","value":""}"#, b""),
        (r#"{"key":"k","value":"\u00e9\n\ud83d\ude00"}"#, "é\n😀".as_bytes()),
        (r#"{"key":{"hex":"6B"},"value":{"hex":"00ff"}}"#, b"\0\xff"),
        (r#"{"key":{"base64":"aw=="},"value":{"base64":"AP8="}}"#, b"\0\xff"),
        (r#"{"key":"k","value":12345678901234567890.10}"#, b"12345678901234567890.10"),
        (r#"{"key":"k","value":{"b":1, "a":[true]}}"#, br#"{"b":1, "a":[true]}"#),
        (r#"{"key":"k","value":{"hex":1}}"#, br#"{"hex":1}"#),
        ("\u{feff}{\"key\":\"k\",\"value\":false}", b"false"),
    ] {
        assert_eq!(stored(line), Ok(Some((b"k".to_vec(), value.to_vec()))), "{line}");
    }
}

#[test]
fn a_line_that_stores_nothing_is_told_its_cause() {
    for (line, cause) in [
        ("{", "incomplete"),
        (r#"{"key":"k","value":"v"} x"#, "no valid JSON at byte 25"),
        (r#"{"key":"k","value":"\ud800"}"#, "a string is not valid"),
        (r#"{"Key":"k","Value":"v"}"#, r#"has ["Key", "Value"]"#),
        (r#"{"key":1,"value":"v"}"#, "the key is not a string"),
        (r#"{"key":"k","value":null}"#, "the value is null"),
        (r#"{"key":"k","value":{"hex":"0"}}"#, "is not hex"),
        (r#"{"key":"k","value":{"base64":"A"}}"#, "is not base64"),
        (r#"{"key":"k","value":{"base64":null}}"#, "null after \"base64\""),
        (r#"{"key":"k","value":{"hex":null}}"#, "null after \"hex\""),
        (r#"{"key":{"hex":null},"value":"v"}"#, "null after \"hex\""),
        (r#"{"error":{"code":"unreachable"}}"#, "export it again"),
        ("ERR unreachable no server", "export it again"),
        (r#"[{"key":"k","value":"v"} {}]"#, "a comma or ] is missing"),
        ("raftkvBK\0\0\0\u{1}", "raftkv export --from"),
        ("BZh91AY&SY", "packed with bzip2"),
        ("SET k v", FORMS),
        ("k,v", FORMS),
        ("# a comment", FORMS),
        ("DELETE k", "only PUT commands"),
        ("QUIT", "only PUT commands"),
        ("PUT k", "requires a value"),
    ] {
        assert!(refused(line).contains(cause), "{line}: {}", refused(line));
    }
    assert_eq!((stored(""), stored("  "), stored("\u{feff}")), (Ok(None), Ok(None), Ok(None)));
    let latin_1 = all(b"PUT a gr\xf6\xdfe").unwrap_err();
    assert!(latin_1.contains("not UTF-8 at byte 9") && latin_1.contains(r"as \xHH in quotes"), "{latin_1}");
}

#[test]
fn keys_move_from_one_prefix_to_another() {
    let moved = |strip: &str, prefix: &str, line: &str| {
        let rules = Rules { skip: 0, strip: strip.into(), prefix: prefix.into() };
        let found = puts(line.as_bytes(), rules)?.pop().unwrap();
        Ok::<_, String>(String::from_utf8(key_and_value(found).0).unwrap())
    };
    assert_eq!(moved("", "new/", "PUT a 1"), Ok("new/a".to_string()));
    assert_eq!(moved("old/", "new/", "PUT old/a 1"), Ok("new/a".to_string()));
    assert_eq!(moved("old/", "", "PUT old/a 1"), Ok("a".to_string()));
    assert!(moved("old/", "new/", "PUT b/a 1").unwrap_err().contains("the key b/a does not begin with old/"));
    assert!(moved("a", "", "PUT a 1").unwrap_err().contains("the key is empty"));
    let long = format!("PUT {} 1\n", "k".repeat(KEY_BYTES_MAX));
    assert!(moved("", "n", &long).unwrap_err().starts_with("key_too_large"));
}

#[test]
fn all_bytes_survive_as_text_and_as_json() {
    // These make the writers choose between their forms.
    const PARTS: [&str; 16] = [
        "a",
        " ",
        "\"",
        "\\",
        "\n",
        "\r",
        "\0",
        "\u{7f}",
        "é",
        "e\u{301}",
        "\u{200b}",
        "😀",
        "{",
        "(nil)",
        "END",
        " HTTP/1.1",
    ];
    const WRITERS: [WriteLine; 2] = [record_line, raftkv_wire::write_put];
    let bytes = |random: &mut Random| {
        let mut bytes = Vec::new();
        for _ in 0..random.below(8) {
            match random.below(8) {
                0 => bytes.push(random.next() as u8),
                _ => bytes.extend_from_slice(PARTS[random.below(PARTS.len() as u64) as usize].as_bytes()),
            }
        }
        bytes
    };
    let (mut text, mut expected) = (Vec::new(), Vec::new());
    for seed in 0..50_000 {
        let random = &mut Random::new(seed);
        let (key, value) = ([&b"k"[..], &bytes(random)].concat(), bytes(random));
        for write in WRITERS {
            let mut line = BytesMut::new();
            write(&key, &value, &mut line);
            assert!(line.len() < RECORD_BYTES_MAX && str::from_utf8(&line).is_ok(), "seed {seed}");
            text.extend_from_slice(&line);
            let Some((b'\n', line)) = line.split_last() else { panic!("seed {seed}: no line end") };
            assert!(!line.contains(&b'\n'), "seed {seed}");
            expected.push((key.clone(), value.clone()));
        }
    }
    let found = all(text).unwrap();
    assert_eq!(found.len(), expected.len());
    for (line, (found, expected)) in found.iter().zip(&expected).enumerate() {
        assert_eq!(found, expected, "seed {}", line / WRITERS.len());
    }
}

#[test]
fn the_longest_line_of_an_export_is_short_enough() {
    let mut line = BytesMut::new();
    record_line(&[1; KEY_BYTES_MAX], &vec![1; VALUE_BYTES_MAX], &mut line);
    assert!(line.len() <= RECORD_BYTES_MAX, "{}", line.len());
}

#[test]
fn base64_is_read_in_both_alphabets() {
    for (text, bytes) in [
        ("", &b""[..]),
        ("Zg==", b"f"),
        ("Zm8", b"fo"),
        ("Zm\r\n8=\n", b"fo"),
        ("Zm9v", b"foo"),
        ("Zm9vYmE=", b"fooba"),
        ("+/-_", b"\xfb\xff\xbf"),
    ] {
        assert_eq!(base64(text).as_deref(), Some(bytes), "{text}");
    }
    assert!(["A", "AAAAA", "A A=", "\u{e9}"].iter().all(|text| base64(text).is_none()));
}
