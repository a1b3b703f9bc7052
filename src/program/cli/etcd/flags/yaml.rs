//! Reads the documents of a YAML text. The library's own loader has no bound on depth or on the copies that aliases make.
//! It also refuses a repeated key, which etcd accepts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::str::Chars;

use yaml_rust2::parser::{Event, Parser, Tag};
use yaml_rust2::scanner::TScalarStyle;

const DEPTH_MAX: usize = 16;
const ANCHORS_MAX: usize = 64;
const MAPPING_KEYS_MAX: usize = 1024;
/// Any indentation beyond that of the bracket's key will do.
const BRACKET_INDENT: usize = 16;

#[derive(Debug)]
pub enum YamlValue {
    /// A key with this value keeps its default, unlike a key with an empty text.
    Null,
    Scalar(String),
    Sequence(Vec<Rc<YamlValue>>),
    Mapping(YamlMapping),
}

pub type YamlMapping = BTreeMap<Rc<str>, Rc<YamlValue>>;

struct YamlReader<'a> {
    parser: Parser<Chars<'a>>,
    anchors: BTreeMap<usize, Rc<YamlValue>>,
    line: usize,
}

/// An error names the line and never quotes it, because the file may be a key by mistake.
pub fn parse(text: &str) -> Result<Vec<Rc<YamlValue>>, String> {
    let text: String = text.split_inclusive('\n').map(respaced).collect();
    let mut reader = YamlReader { parser: Parser::new_from_str(&text), anchors: BTreeMap::new(), line: 1 };
    reader.values(0).map_err(|why| format!("line {}: {why}", reader.line))
}

/// etcd accepts a tab after a key, and a closing bracket below its key. The library refuses both.
fn respaced(line: &str) -> String {
    if line.trim_start().starts_with([']', '}']) {
        return format!("{}{line}", " ".repeat(BRACKET_INDENT));
    }
    let is_key =
        |text: &str| text.trim_start().bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    match line.split_once(":\t") {
        Some((key, value)) if is_key(key) => format!("{key}: {value}"),
        _ => line.to_string(),
    }
}

impl YamlReader<'_> {
    /// Reads to the end of the sequence or of the text.
    fn values(&mut self, depth: usize) -> Result<Vec<Rc<YamlValue>>, String> {
        std::iter::from_fn(|| self.value(depth).transpose()).collect()
    }

    fn event(&mut self) -> Result<Event, String> {
        loop {
            let (event, marker) = self.parser.next_token().map_err(|error| {
                self.line = error.marker().line();
                format!("this is not YAML: {}", error.info())
            })?;
            self.line = marker.line();
            if !matches!(event, Event::StreamStart | Event::DocumentStart | Event::DocumentEnd) {
                return Ok(event);
            }
        }
    }

    /// `None`: the collection or the text ends.
    fn value(&mut self, depth: usize) -> Result<Option<Rc<YamlValue>>, String> {
        if depth > DEPTH_MAX || self.anchors.len() > ANCHORS_MAX {
            return Err(format!("a file may have {DEPTH_MAX} levels and {ANCHORS_MAX} anchors"));
        }
        let (value, anchor) = match self.event()? {
            Event::Alias(anchor) => {
                return Ok(Some(self.anchors.get(&anchor).ok_or("an alias contains itself")?.clone()));
            }
            Event::Scalar(text, style, anchor, tag) if is_null(&text, style, tag.as_ref()) => (YamlValue::Null, anchor),
            Event::Scalar(text, _, anchor, _) => (YamlValue::Scalar(text), anchor),
            Event::SequenceStart(anchor, _) => (YamlValue::Sequence(self.values(depth + 1)?), anchor),
            Event::MappingStart(anchor, _) => (YamlValue::Mapping(self.mapping(depth + 1)?), anchor),
            _ => return Ok(None),
        };
        let value = Rc::new(value);
        if anchor != 0 {
            self.anchors.insert(anchor, Rc::clone(&value));
        }
        Ok(Some(value))
    }

    fn mapping(&mut self, depth: usize) -> Result<YamlMapping, String> {
        let mut mapping = YamlMapping::new();
        while let Some(key) = self.value(depth)? {
            let YamlValue::Scalar(key) = &*key else { return Err("a key must be text".to_string()) };
            let value = self.value(depth)?.ok_or("a key has no value")?;
            match (key.as_str(), &*value) {
                // An earlier mapping of the list overrides a later one.
                ("<<", YamlValue::Sequence(items)) => {
                    items.iter().rev().try_for_each(|item| merge(&mut mapping, item))?
                }
                ("<<", merged) => merge(&mut mapping, merged)?,
                _ => _ = mapping.insert(key.as_str().into(), value),
            }
            if mapping.len() > MAPPING_KEYS_MAX {
                return Err(format!("a mapping may have {MAPPING_KEYS_MAX} keys"));
            }
        }
        Ok(mapping)
    }
}

fn is_null(text: &str, style: TScalarStyle, tag: Option<&Tag>) -> bool {
    match tag {
        Some(tag) => tag.suffix.ends_with("null"),
        None => style == TScalarStyle::Plain && matches!(text, "" | "~" | "null" | "Null" | "NULL"),
    }
}

fn merge(mapping: &mut YamlMapping, value: &YamlValue) -> Result<(), String> {
    let YamlValue::Mapping(merged) = value else { return Err("<< needs a mapping, or a list of mappings".to_string()) };
    mapping.extend(merged.clone());
    Ok(())
}
