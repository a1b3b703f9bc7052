//! The marks at the start and the end of an export, by which an import notices that the end is missing. Pure.
//!
//! The marks are white space, because nodes, `raftkv client` and parsers of JSON must go on accepting each line of an export.
//!
//! | format | start | end | why there |
//! |---|---|---|---|
//! | commands | a line of 11 spaces | a line of 13 spaces | A search for keys drops both lines, so its result can be imported. |
//! | JSON | tab, space, tab after the first object | tab, 2 spaces, tab after the last object | Each line must be an object. `jq` drops both marks. |
//!
//! The sequences are unusual, so that no typed text has them by chance. An editor that trims lines removes both marks.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    Start,
    End,
}

impl Mark {
    /// The whole line, without its line end.
    pub fn line(self) -> &'static [u8] {
        match self {
            Mark::Start => &[b' '; 11],
            Mark::End => &[b' '; 13],
        }
    }

    pub fn after_object(self) -> &'static [u8] {
        match self {
            Mark::Start => b"\t \t",
            Mark::End => b"\t  \t",
        }
    }

    /// `line` has no line end.
    pub fn in_line(line: &[u8]) -> Option<Mark> {
        let (text, space) = line.split_at(line.trim_ascii_end().len());
        let is_object = text.starts_with(b"{") && text.ends_with(b"}");
        [Mark::Start, Mark::End]
            .into_iter()
            .find(|mark| line == mark.line() || (is_object && space == mark.after_object()))
    }
}
