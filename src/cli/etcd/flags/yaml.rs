//! Reads the first document of a YAML text. The library's own loader has no bound on depth or on the copies that aliases make.
//! It also refuses a repeated key, which etcd accepts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::str::Chars;

use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

const DEPTH_MAX: usize = 16;
const ANCHORS_MAX: usize = 64;
const MAPPING_KEYS_MAX: usize = 1024;

#[derive(Debug)]
pub enum YamlValue {
    /// Null is the empty text.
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

/// `None`: the text has no document. An error names the line and never quotes it, because the file may be a key by mistake.
pub fn parse(text: &str) -> Result<Option<Rc<YamlValue>>, String> {
    let mut reader = YamlReader { parser: Parser::new_from_str(text), anchors: BTreeMap::new(), line: 1 };
    reader.document().map_err(|why| format!("line {}: {why}", reader.line))
}

impl YamlReader<'_> {
    fn document(&mut self) -> Result<Option<Rc<YamlValue>>, String> {
        let Some(first) = self.value(0)? else { return Ok(None) };
        while let Some(further) = self.value(0)? {
            if !matches!(&*further, YamlValue::Scalar(text) if text.is_empty()) {
                return Err("a second document would have no effect; remove it, or the --- before it".to_string());
            }
        }
        Ok(Some(first))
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
            Event::Scalar(text, TScalarStyle::Plain, anchor, _) if text == "~" || text.eq_ignore_ascii_case("null") => {
                (YamlValue::Scalar(String::new()), anchor)
            }
            Event::Scalar(text, _, anchor, _) => (YamlValue::Scalar(text), anchor),
            Event::SequenceStart(anchor, _) => {
                let items = std::iter::from_fn(|| self.value(depth + 1).transpose());
                (YamlValue::Sequence(items.collect::<Result<_, _>>()?), anchor)
            }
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
                ("<<", YamlValue::Mapping(merged)) => mapping.extend(merged.clone()),
                ("<<", _) => return Err("<< needs one mapping".to_string()),
                _ => _ = mapping.insert(key.as_str().into(), value),
            }
            if mapping.len() > MAPPING_KEYS_MAX {
                return Err(format!("a mapping may have {MAPPING_KEYS_MAX} keys"));
            }
        }
        Ok(mapping)
    }
}
