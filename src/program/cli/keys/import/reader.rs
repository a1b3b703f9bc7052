//! Walks through the text of an import, and turns its commands, objects and arrays into writes. Runs on the thread of
//! `records`.

use bytes::{Buf, Bytes};
use raftkv_api::{Error, check_key, check_value};
use raftkv_wire::Quotes;

use super::commands::{self, CR_ALONE, FORMS};
use super::cut::{CUT, CUT_OR_UNENDED, FAILED_EXPORT, InputCompleteness, TextShape};
use super::objects::{Entry, Object, Objects, Within, is_same_name, why};
use super::records::{Input, InputPosition, Put, RECORD_BYTES_MAX};
use super::scanner::Scanner;
use super::write::KeyWrite;
use super::{ImportError, wrong};
use crate::input::lines::Ending;
use crate::keys::export::marks::{END_MISSING, ExportPosition};

/// Most keys of etcd without a value that wait for a key with a value.
const VALUELESS_MAX: usize = 10_000;

const KEYS_ONLY: &str = "the keys of etcd have no values, as after etcdctl get --keys-only; export them without this \
                         option, or store empty values with jq '.kvs[].value //= \"\"'";
const MORE_KEYS: &str = "etcd has more keys than this export, as after etcdctl get --limit; export them without this \
                         option, or import this part with jq 'del(.more)'";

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

impl Rules {
    /// The write under its new key.
    fn apply(&self, write: KeyWrite) -> Result<KeyWrite, Error> {
        let write = KeyWrite { key: self.rename(write.key)?, ..write };
        check_key(&write.key)?;
        check_value(&write.value)?;
        Ok(write)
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

pub struct Reader<'a> {
    input: &'a mut Input,
    rules: Rules,
    shape: TextShape,
    objects: Objects,
    export_position: ExportPosition,
    /// `jq -c '.[]'` has put the header of etcd's answer on a line. The other fields follow without their names.
    is_after_header: bool,
    /// The first writes, while none of them has a value. Empty values must not replace real ones by mistake.
    valueless: Option<Vec<Put>>,
}

impl Reader<'_> {
    pub fn new(input: &mut Input, rules: Rules, shape: TextShape) -> Reader<'_> {
        Reader {
            input,
            rules,
            shape,
            objects: Objects::default(),
            export_position: ExportPosition::Outside,
            is_after_header: false,
            valueless: Some(Vec::new()),
        }
    }

    /// Reads the input to its end, or to its first fault.
    pub fn read(mut self) -> Result<(), ImportError> {
        while let Some(mut line) = self.input.next_part()? {
            self.export_position = self.export_position.after(&line, self.input.ending());
            if self.export_position == ExportPosition::AtCut {
                break;
            }
            if self.input.line() <= self.rules.skip {
                self.shape.add_skipped(&line);
            } else {
                line.advance(line.len() - raftkv_wire::without_mark(&line).len());
                self.read_line(line)?;
            }
        }
        if self.export_position != ExportPosition::Outside {
            return self.input.refuse_cut(END_MISSING);
        }
        // Nobody lists one key without its value, so a single value is empty.
        if self.valueless.as_ref().is_some_and(|held| held.len() > 1) {
            return self.input.refuse(KEYS_ONLY);
        }
        self.emit_valueless()
    }

    fn read_line(&mut self, line: Bytes) -> Result<(), ImportError> {
        commands::check_kind(&line).map_err(|error| self.input.stop(error))?;
        let text = line.trim_ascii();
        match text.first() {
            // The marks of JSON without an object. A command may not have tabs.
            None if line.contains(&b'\t') => Ok(()),
            Some(b'{') => self.read_object_line(line),
            Some(b'[') => self.read_document(line),
            _ if line.trim_ascii_start().starts_with(b"ERR ") => self.input.refuse_cut(FAILED_EXPORT),
            // The fields `more` and `count`.
            _ if self.is_after_header && text == b"true" => self.input.refuse(MORE_KEYS),
            _ if self.is_after_header && text.iter().all(|byte| byte.is_ascii_digit() || *byte == b'"') => Ok(()),
            _ => self.read_command(&line),
        }
    }

    fn read_command(&mut self, line: &Bytes) -> Result<(), ImportError> {
        let (number, ending) = (self.input.line(), self.input.ending());
        if line.len() > RECORD_BYTES_MAX {
            let has_returns = raftkv_wire::check_returns(line).is_err();
            return if has_returns { self.input.refuse(CR_ALONE) } else { Err(ImportError::too_long(number)) };
        }
        let write = match commands::read_put(line) {
            Ok(Some(write)) => write,
            Ok(None) => {
                self.shape.add_other();
                return Ok(());
            }
            Err(error) if ending == Ending::Missing && self.shape.may_begin(line) && may_be_cut(line) => {
                return self.input.refuse_cut(format!("{CUT}; or, if it was typed: {}", error.message));
            }
            Err(error) => return Err(self.input.stop(error)),
        };
        let verdict = if ending == Ending::Missing {
            self.shape.assess(line, &write.key, &write.value)
        } else {
            InputCompleteness::Whole
        };
        if verdict == InputCompleteness::Cut {
            return self.input.refuse_cut(CUT_OR_UNENDED);
        }
        self.shape.add_put(line, &write.key, &write.value);
        let write = self.rules.apply(write).map_err(|error| self.input.stop(error))?;
        self.emit_valueless()?;
        let position = InputPosition { line: number, skip: number };
        self.input.push(Put { position, write, may_be_cut: verdict == InputCompleteness::PerhapsCut })
    }

    /// Most objects fill one line, and need no scanner.
    fn read_object_line(&mut self, line: Bytes) -> Result<(), ImportError> {
        let number = self.input.line();
        if line.len() > RECORD_BYTES_MAX || self.input.ending() == Ending::Continued {
            return self.read_document(line);
        }
        match Object::parse(line.trim_ascii_start()) {
            Ok(object) if object.is_etcd_answer() => {}
            Ok(object) => return self.take_single(&object, InputPosition { line: number, skip: number }),
            Err(error) if error.is_eof() => {}
            // The scanner names the encoding or the line ends as the cause.
            Err(_) if line.contains(&b'\r') || str::from_utf8(&line).is_err() => {}
            Err(error) => {
                return self.input.refuse(format!("no valid JSON at byte {}: {}", error.column(), why(&error)));
            }
        }
        self.read_document(line)
    }

    /// Reads an array or object of any size, which begins on this line.
    fn read_document(&mut self, line: Bytes) -> Result<(), ImportError> {
        self.shape.add_other();
        let (mut scanner, first_line) = (Scanner(line), self.input.line());
        if scanner.take(b'[', self.input)? {
            let within = if self.is_after_header { Within::Kvs } else { Within::Array };
            self.read_elements(&mut scanner, within, first_line - 1)?;
            return scanner.finish(self.input);
        }
        let text = self.read_fields(&mut scanner, first_line - 1)?;
        scanner.finish(self.input)?;
        let object = parse(&text, first_line)?;
        if object.is_etcd_answer() {
            return if object.is_true("more") { self.input.refuse(MORE_KEYS) } else { Ok(()) };
        }
        self.take_single(&object, InputPosition { line: first_line, skip: self.input.line() })
    }

    /// Reads an array after its opening bracket.
    fn read_elements(&mut self, scanner: &mut Scanner, within: Within, skip: u64) -> Result<(), ImportError> {
        let mut has_next = !scanner.take(b']', self.input)?;
        while has_next {
            let next = scanner.peek(self.input)?;
            if next == b']' {
                return self.input.refuse("no valid JSON: a comma follows the last element of the array");
            }
            if next != b'{' {
                return self.input.refuse(FORMS);
            }
            let line = self.input.line();
            let text = scanner.value(self.input)?;
            self.take(&parse(&text, line)?, within, InputPosition { line, skip })?;
            has_next = scanner.has_next(b']', self.input)?;
        }
        Ok(())
    }

    /// Reads an object, and stores the elements of etcd's `kvs` on the way. Returns the object without these elements.
    fn read_fields(&mut self, scanner: &mut Scanner, skip: u64) -> Result<Vec<u8>, ImportError> {
        let mut text = b"{".to_vec();
        scanner.take(b'{', self.input)?;
        let mut has_next = !scanner.take(b'}', self.input)?;
        while has_next {
            let name = scanner.value(self.input)?;
            if !scanner.take(b':', self.input)? {
                return self.input.refuse("no valid JSON: a field needs a name in quotes and a colon");
            }
            let is_kvs = serde_json::from_slice::<String>(&name).is_ok_and(|name| is_same_name(&name, "kvs"));
            let value = if is_kvs && scanner.take(b'[', self.input)? {
                self.read_elements(scanner, Within::Kvs, skip)?;
                b"[]".to_vec()
            } else {
                scanner.value(self.input)?
            };
            if text.len() + name.len() + value.len() > RECORD_BYTES_MAX {
                return Err(ImportError::too_long(skip + 1));
            }
            has_next = scanner.has_next(b'}', self.input)?;
            text.extend([&name[..], b":", &value, if has_next { b"," } else { b"" }].concat());
        }
        text.push(b'}');
        Ok(text)
    }

    /// Takes an object that is in no array.
    fn take_single(&mut self, object: &Object<'_>, position: InputPosition) -> Result<(), ImportError> {
        self.shape.add_other();
        self.is_after_header = object.is_etcd_header();
        if self.is_after_header { Ok(()) } else { self.take(object, Within::Nothing, position) }
    }

    fn take(&mut self, object: &Object<'_>, within: Within, position: InputPosition) -> Result<(), ImportError> {
        if object.is_failure() {
            return Err(ImportError::cut(position.line, FAILED_EXPORT));
        }
        let stop = |error| ImportError::at(position.line, error);
        let Entry { key, value, ttl } = self.objects.read(object, within).map_err(wrong).map_err(stop)?;
        let has_value = value.is_some();
        let write = self.rules.apply(KeyWrite { key, value: value.unwrap_or_default(), ttl }).map_err(stop)?;
        let put = Put { position, write, may_be_cut: false };
        if !has_value && let Some(held) = &mut self.valueless {
            held.push(put);
            return if held.len() > VALUELESS_MAX { self.input.refuse(KEYS_ONLY) } else { Ok(()) };
        }
        self.emit_valueless()?;
        self.input.push(put)
    }

    fn emit_valueless(&mut self) -> Result<(), ImportError> {
        self.valueless.take().into_iter().flatten().try_for_each(|put| self.input.push(put))
    }
}

fn parse(text: &[u8], line: u64) -> Result<Object<'_>, ImportError> {
    Object::parse(text)
        .map_err(|error| ImportError::at(line, wrong(format!("no valid JSON in this object: {}", why(&error)))))
}

/// Whether a faulty line may be the beginning of a put. The loss of its end can't cause another encoding, for example.
fn may_be_cut(line: &[u8]) -> bool {
    const OF_COMMAND: [&str; 4] = ["UT k v", "T k v", " k v", " v"];
    const OF_ESCAPE: [&str; 4] = ["", "n", "0", "00"];
    if let Err(error) = str::from_utf8(line) {
        return error.error_len().is_none();
    }
    // The quote is open in the value, or in the key.
    let of_quote = OF_ESCAPE.iter().flat_map(|escape| [format!("{escape}\""), format!("{escape}\" v")]);
    OF_COMMAND
        .map(String::from)
        .into_iter()
        .chain(of_quote)
        .any(|ending| commands::is_put_with(line, ending.as_bytes()))
}
