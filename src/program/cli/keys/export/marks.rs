//! The marks at the start and the end of an export, by which a reader notices that the end is missing. Pure.
//!
//! The marks are white space, because nodes, `raftkv client` and parsers of JSON must go on accepting each line of an export.
//!
//! | format | start | end | why there |
//! |---|---|---|---|
//! | commands | a line of 11 spaces | a line of 13 spaces | A search for keys drops both lines, so its result can be imported. |
//! | JSON | tab, space, tab before the first object | tab, 2 spaces, tab after the last object | Each line must be an object. `jq` drops both marks. |
//!
//! JSON without an object has both marks, and no line end. So the text of the next export may follow on the same line.
//!
//! The sequences are unusual, so that no typed text has them by chance.

use crate::input::lines::Ending;
use crate::output::Format;

pub const END_MISSING: &str = "the export lacks its end mark, which is white space after the last key, so it may be cut; export \
                               or copy it again. To load the text without its last line, whose value may be cut, pass it \
                               through sed '$d' | grep PUT, or JSON through sed '$d' | jq -c .";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    Start,
    End,
}

impl Mark {
    /// The mark without a line end.
    pub fn bytes(self, format: Format) -> &'static [u8] {
        match (self, format) {
            (Mark::Start, Format::Json) => b"\t \t",
            (Mark::End, Format::Json) => b"\t  \t",
            (Mark::Start, Format::Text | Format::Raw) => &[b' '; 11],
            (Mark::End, Format::Text | Format::Raw) => &[b' '; 13],
        }
    }

    /// The marks of a line, in their order. `line` has no line end.
    fn in_line(line: &[u8]) -> Vec<Mark> {
        const BOTH: [Mark; 2] = [Mark::Start, Mark::End];
        // Most lines are commands.
        if line.first().is_some_and(u8::is_ascii_alphabetic) {
            return Vec::new();
        }
        if let Some(mark) = BOTH.into_iter().find(|mark| line == mark.bytes(Format::Text)) {
            return vec![mark];
        }
        let mut marks = Vec::new();
        let mut rest = line;
        while let Some(mark) = BOTH.into_iter().find(|mark| rest.starts_with(mark.bytes(Format::Json))) {
            marks.push(mark);
            rest = &rest[mark.bytes(Format::Json).len()..];
        }
        if !rest.is_empty() && !rest.starts_with(b"{") {
            return Vec::new();
        }
        if rest.strip_suffix(Mark::End.bytes(Format::Json)).is_some_and(|object| object.ends_with(b"}")) {
            marks.push(Mark::End);
        }
        marks
    }
}

/// The place of a reader in a text that may hold several exports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportPosition {
    Outside,
    /// An export has begun with its mark, and has not ended yet. The text must not end here.
    Inside,
    /// The last line has no line end, or the next export begins in it. The reader must not use that line.
    AtCut,
}

impl ExportPosition {
    pub fn after(self, line: &[u8], ending: Ending) -> ExportPosition {
        let mut position = self;
        for mark in Mark::in_line(raftkv_wire::without_mark(line)) {
            position = match (mark, position) {
                (Mark::Start, ExportPosition::Inside) => return ExportPosition::AtCut,
                (Mark::Start, _) => ExportPosition::Inside,
                (Mark::End, _) => ExportPosition::Outside,
            };
        }
        if position == ExportPosition::Inside && ending == Ending::Missing { ExportPosition::AtCut } else { position }
    }
}
