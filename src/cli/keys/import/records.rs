//! Reads the lines of an import. A line stores one value, or it is empty. A thread of its own reads ahead, while the import
//! waits for the cluster.
//!
//! | value in JSON | is stored as |
//! |---|---|
//! | `"text"` | the text |
//! | `{"hex": "00ff"}`, `{"base64": "AP8="}` | these bytes |
//! | any other object, an array, a number, `true`, `false` | its JSON text, as it is written |
//! | `null`, `{"hex": null}`, `{"base64": null}` | an error |
//!
//! A key is one of the first two. Other fields of the object have no effect.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::time::Duration;
use std::vec::IntoIter;

use base64::Engine;
use base64::alphabet::STANDARD;
use base64::engine::general_purpose::{GeneralPurpose, NO_PAD};
use bytes::Bytes;
use crossbeam_channel::{Receiver, RecvTimeoutError, bounded};
use raftkv_base::Operation;
use raftkv_base::api::{Error, ErrorCode, Request};
use raftkv_base::limits::{KEY_BYTES_MAX, VALUE_BYTES_MAX};
use raftkv_disk::packed_with;
use raftkv_http::json::hex;
use raftkv_wire::{LineCommand, Quotes};
use serde_json::value::RawValue;

use super::Stop;
use crate::input::lines;
use crate::input::lines::{Lines, Wait};

/// Longest line: the largest key and value with every byte as `\u00XX`, and room for other fields.
const LINE_BYTES_MAX: usize = 6 * (KEY_BYTES_MAX + VALUE_BYTES_MAX) + 64 * 1024;
/// The thread passes on its lines when they have this size, or when no other line is ready.
const BATCH_BYTES: usize = 64 * 1024;
/// Most batches that wait for the import.
const BATCHES_MAX: usize = 16;

/// Files that people take for the text of an export: their first bytes, and what helps.
const OTHER_FILES: [(&[u8], &str); 5] = [
    (b"[", "this is a JSON array; jq -c '.[]' writes each of its objects on a line"),
    (b"ERR ", "the export that wrote this text has failed here, so the text is incomplete; export it again"),
    (b"raftkvBK", "this is a file of raftkv backup; raftkv export --from FILE turns it into text"),
    (b"raftkvEN", "this is an encrypted file of raftkv backup; raftkv export --from FILE turns it into text"),
    (b"age-encryption.org/", "this file is encrypted; decrypt it first: age -d FILE"),
];

/// Which lines count, and how their keys change.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// The first lines, which are left out.
    pub skip: u64,
    /// Each key must begin with this, and loses it.
    pub strip: Vec<u8>,
    /// Then each key gets this before it.
    pub prefix: Vec<u8>,
}

pub enum Next {
    Put {
        line: u64,
        operation: Operation,
    },
    /// No such line has arrived yet.
    Nothing,
    End,
}

/// The writes of an input, in the order of its lines.
pub struct Records {
    batches: Receiver<Batch>,
    puts: IntoIter<(u64, Operation)>,
    /// The end of the input, or an error, if one of them follows after `puts`.
    end: Option<Result<(), Stop>>,
    bytes_read: u64,
}

/// Consecutive lines.
struct Batch {
    /// Each write, and the number of its line.
    puts: Vec<(u64, Operation)>,
    /// The end of the input, or an error after which the thread reads no further.
    end: Option<Result<(), Stop>>,
    bytes_read: u64,
}

impl Records {
    pub fn of(input: File, rules: Rules) -> io::Result<Records> {
        let mut lines = Lines::up_to(LINE_BYTES_MAX, input)?;
        let (to_import, batches) = bounded(BATCHES_MAX);
        let read_ahead = move || {
            loop {
                let batch = Batch::read(&mut lines, &rules);
                let is_last = batch.end.is_some();
                if to_import.send(batch).is_err() || is_last {
                    return;
                }
            }
        };
        std::thread::Builder::new().name("records".to_string()).spawn(read_ahead)?;
        Ok(Records { batches, puts: Vec::new().into_iter(), end: None, bytes_read: 0 })
    }

    /// How much of the input was read for the lines so far.
    pub fn bytes_read(&self) -> u64 {
        self.bytes_read
    }

    /// Returns the next write, and waits for it for `wait` at most. Don't call this after the end, or after an error.
    pub fn next(&mut self, wait: Duration) -> Result<Next, Stop> {
        if self.puts.as_slice().is_empty() && self.end.is_none() {
            match self.batches.recv_timeout(wait) {
                Ok(Batch { puts, end, bytes_read }) => {
                    (self.puts, self.end, self.bytes_read) = (puts.into_iter(), end, bytes_read);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => panic!("the thread that reads the lines has failed"),
            }
        }
        if let Some((line, operation)) = self.puts.next() {
            return Ok(Next::Put { line, operation });
        }
        self.end.take().map_or(Ok(Next::Nothing), |end| end.map(|()| Next::End))
    }
}

impl Batch {
    /// Waits for a line, and reads all lines that are ready then.
    fn read(lines: &mut Lines, rules: &Rules) -> Batch {
        let (mut puts, mut end, mut bytes, mut wait) = (Vec::new(), None, 0, Wait::ForLine);
        while end.is_none() && bytes < BATCH_BYTES {
            let read = match lines.next(std::mem::replace(&mut wait, Wait::No)) {
                Ok(lines::Next::Nothing) => break,
                Ok(lines::Next::End) => {
                    end = Some(Ok(()));
                    break;
                }
                Ok(lines::Next::Line(line)) => {
                    bytes += line.len() + 1;
                    if lines.number() <= rules.skip { Ok(None) } else { rules.operation(&line) }
                }
                Ok(lines::Next::Fault(error)) => Err(error),
                Err(error) => {
                    end = Some(Err(error.into()));
                    break;
                }
            };
            match read {
                Ok(Some(operation)) => puts.push((lines.number(), operation)),
                Ok(None) => {}
                Err(error) => {
                    end = Some(Err(Stop { line: Some(lines.number()), error: raftkv_client::Error::Refused(error) }));
                }
            }
        }
        Batch { puts, end, bytes_read: lines.bytes_read() }
    }
}

impl Rules {
    /// Reads the write on a line, and gives it its new key.
    fn operation(&self, line: &[u8]) -> Result<Option<Operation>, Error> {
        let Some((key, value)) = read_line(line)? else { return Ok(None) };
        let operation = Operation::Put { key: self.rename(key)?, value };
        Request::Write(operation.clone()).check()?;
        Ok(Some(operation))
    }

    fn rename(&self, key: Bytes) -> Result<Bytes, Error> {
        if self.strip.is_empty() && self.prefix.is_empty() {
            return Ok(key);
        }
        match key.strip_prefix(&self.strip[..]) {
            Some(rest) => Ok([&self.prefix[..], rest].concat().into()),
            None => {
                let [key, strip] = [&key[..], &self.strip].map(|key| raftkv_wire::key_text(key, Quotes::IfNeeded));
                Err(wrong(format!("the key {key} does not begin with {strip}, which --strip removes")))
            }
        }
    }
}

fn wrong(message: impl Into<String>) -> Error {
    Error::new(ErrorCode::BadArguments, message)
}

/// Reads the key and the value on a line. `None`: the line is empty.
fn read_line(line: &[u8]) -> Result<Option<(Bytes, Bytes)>, Error> {
    let text = raftkv_wire::without_mark(line).trim_ascii_start();
    if text.first() == Some(&b'{') {
        return read_object(text).map(Some).map_err(wrong);
    }
    if let Some((_, advice)) = OTHER_FILES.iter().find(|(start, _)| text.starts_with(start)) {
        return Err(wrong(*advice));
    }
    if let Some(program) = packed_with(text) {
        return Err(wrong(format!("this file is packed with {program}; unpack it first")));
    }
    // An export writes other bytes as \xHH. So this is text in another encoding, which nobody could read later.
    if let Err(error) = str::from_utf8(line) {
        let at = error.valid_up_to() + 1;
        return Err(wrong(format!(
            "the line is not UTF-8 at byte {at}; convert the text, for example with iconv -f latin1 -t utf-8, or write the \
             bytes as \\xHH in quotes"
        )));
    }
    match raftkv_wire::parse_line(line) {
        Ok(LineCommand::Empty) => Ok(None),
        Ok(LineCommand::Request { request: Request::Write(Operation::Put { key, value }), .. }) => {
            Ok(Some((key, value)))
        }
        Ok(_) => Err(wrong("an import takes only PUT commands and JSON objects; raftkv client runs all commands")),
        Err(error) => {
            let message = error.message.replace("HELP lists them", "an import takes PUT commands and JSON objects");
            Err(Error::new(error.code, message))
        }
    }
}

// ---- JSON --------------------------------------------------------------------------------------------------

fn read_object(text: &[u8]) -> Result<(Bytes, Bytes), String> {
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(text).map_err(|error| {
        let (why, at) = (why(&error), error.column());
        format!("no valid JSON at byte {at}: {why}; write each object on one line, for example with jq -c .")
    })?;
    match (fields.get("key"), fields.get("value")) {
        (Some(key), Some(value)) => Ok((
            read_bytes(key)?.ok_or("the key is not a string; write it in quotes, or as {\"hex\": \"...\"}")?,
            read_value(value)?,
        )),
        _ if fields.contains_key("error") => {
            Err("the export that wrote this text has failed here, so the text is incomplete; export it again".into())
        }
        _ => {
            let names: Vec<&str> = fields.keys().map(String::as_str).collect();
            Err(format!("the object needs the fields \"key\" and \"value\", and has {names:?}; jq can rename them"))
        }
    }
}

/// The parser's message without the place. It would mislead, because the parser sees only a part of the text.
fn why(error: &serde_json::Error) -> String {
    error.to_string().split(" at line ").next().unwrap_or_default().to_string()
}

fn read_value(value: &RawValue) -> Result<Bytes, String> {
    match read_bytes(value)? {
        Some(bytes) => Ok(bytes),
        None if value.get() == "null" => Err("the value is null; leave the line out, or store a text".to_string()),
        None => Ok(Bytes::copy_from_slice(value.get().as_bytes())),
    }
}

/// The bytes of a string, or of an object that spells them. `None`: it is another value.
fn read_bytes(value: &RawValue) -> Result<Option<Bytes>, String> {
    let json = value.get();
    if json.starts_with('"') {
        let text: String =
            serde_json::from_str(json).map_err(|error| format!("a string is not valid: {}", why(&error)))?;
        return Ok(Some(text.into()));
    }
    let spelled: BTreeMap<String, Option<String>> = match json.starts_with('{') {
        true => serde_json::from_str(json).unwrap_or_default(),
        false => return Ok(None),
    };
    let mut fields = spelled.iter();
    let (Some((name, text)), None) = (fields.next(), fields.next()) else { return Ok(None) };
    let decode: fn(&str) -> Option<Vec<u8>> = match name.as_str() {
        "hex" => |text: &str| hex::decode(text.as_bytes()),
        "base64" => base64,
        _ => return Ok(None),
    };
    // jq writes null for a field that is missing.
    let text = text.as_ref().ok_or_else(|| {
        format!("there is null after \"{name}\"; write \"\" for an empty value, for example with jq: (.value // \"\")")
    })?;
    decode(text).map(|bytes| Some(bytes.into())).ok_or_else(|| format!("the text after \"{name}\" is not {name}"))
}

/// Reads both alphabets (RFC 4648), with and without padding.
fn base64(text: &str) -> Option<Vec<u8>> {
    const LENIENT: GeneralPurpose = GeneralPurpose::new(&STANDARD, NO_PAD.with_decode_allow_trailing_bits(true));
    LENIENT.decode(text.trim_end_matches('=').replace('-', "+").replace('_', "/")).ok()
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use raftkv_base::Random;

    use super::*;
    use crate::output::record_line;

    type KeyAndValue = (Vec<u8>, Vec<u8>);
    type WriteLine = fn(&[u8], &[u8], &mut BytesMut);

    fn stored(line: &str) -> Result<Option<KeyAndValue>, String> {
        let read = read_line(line.as_bytes()).map_err(|error| error.to_string())?;
        Ok(read.map(|(key, value)| (key.to_vec(), value.to_vec())))
    }

    fn refused(line: &str) -> String {
        stored(line).expect_err(line)
    }

    #[test]
    fn objects_of_other_systems_are_stored() {
        for (line, value) in [
            (r#"{"key":"k","value":"v"}"#, &b"v"[..]),
            (r#" { "value" : "v", "ttl": -1, "key": "k", "tags": {"value": 1} } "#, b"v"),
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
            ("{", "jq -c ."),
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
            (r#"[{"key":"k","value":"v"}]"#, "jq -c '.[]'"),
            ("raftkvBK\0\0\0\u{1}", "raftkv export --from"),
            ("BZh91AY&SY", "packed with bzip2"),
            ("SET k v", "use PUT key value"),
            ("k,v", "an import takes PUT commands"),
            ("# a comment", "an import takes PUT commands"),
            ("DELETE k", "only PUT commands"),
            ("QUIT", "only PUT commands"),
            ("PUT k", "requires a value"),
        ] {
            assert!(refused(line).contains(cause), "{line}: {}", refused(line));
        }
        assert_eq!((stored(""), stored("  "), stored("\u{feff}")), (Ok(None), Ok(None), Ok(None)));
        let latin_1 = read_line(b"PUT a gr\xf6\xdfe").unwrap_err().message;
        assert!(latin_1.contains("not UTF-8 at byte 9") && latin_1.contains(r"as \xHH in quotes"), "{latin_1}");
    }

    #[test]
    fn keys_move_from_one_prefix_to_another() {
        let moved = |strip: &str, prefix: &str, line: &str| {
            let rules = Rules { skip: 0, strip: strip.into(), prefix: prefix.into() };
            match rules.operation(line.as_bytes()) {
                Ok(Some(Operation::Put { key, .. })) => Ok(String::from_utf8(key.to_vec()).unwrap()),
                Err(error) => Err(error.to_string()),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(moved("", "new/", "PUT a 1"), Ok("new/a".to_string()));
        assert_eq!(moved("old/", "new/", "PUT old/a 1"), Ok("new/a".to_string()));
        assert_eq!(moved("old/", "", "PUT old/a 1"), Ok("a".to_string()));
        assert!(moved("old/", "new/", "PUT b/a 1").unwrap_err().contains("the key b/a does not begin with old/"));
        assert!(moved("a", "", "PUT a 1").unwrap_err().contains("the key is empty"));
        let long = format!("PUT {} 1", "k".repeat(KEY_BYTES_MAX));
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
        for seed in 0..50_000 {
            let random = &mut Random::new(seed);
            let (key, value) = ([&b"k"[..], &bytes(random)].concat(), bytes(random));
            for write in WRITERS {
                let mut line = BytesMut::new();
                write(&key, &value, &mut line);
                assert!(line.len() < LINE_BYTES_MAX && str::from_utf8(&line).is_ok(), "seed {seed}");
                let Some((b'\n', line)) = line.split_last() else { panic!("seed {seed}: no line end") };
                assert!(!line.contains(&b'\n'), "seed {seed}");
                let read = read_line(line).unwrap().map(|(key, value)| (key.to_vec(), value.to_vec()));
                assert_eq!(read, Some((key.clone(), value.clone())), "seed {seed}");
            }
        }
    }

    #[test]
    fn the_longest_line_of_an_export_is_short_enough() {
        let mut line = BytesMut::new();
        record_line(&[1; KEY_BYTES_MAX], &vec![1; VALUE_BYTES_MAX], &mut line);
        assert!(line.len() <= LINE_BYTES_MAX, "{}", line.len());
    }

    #[test]
    fn base64_is_read_in_both_alphabets() {
        for (text, bytes) in [
            ("", &b""[..]),
            ("Zg==", b"f"),
            ("Zm8", b"fo"),
            ("Zm9v", b"foo"),
            ("Zm9vYmE=", b"fooba"),
            ("+/-_", b"\xfb\xff\xbf"),
        ] {
            assert_eq!(base64(text).as_deref(), Some(bytes), "{text}");
        }
        assert!(["A", "AAAAA", "A A=", "\u{e9}"].iter().all(|text| base64(text).is_none()));
    }
}
