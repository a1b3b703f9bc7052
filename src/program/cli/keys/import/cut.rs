//! Tells a cut export from a text that a person has typed. Both may end without a line end. Pure.
//!
//! An export that has its start mark must have its end mark. Older and filtered exports have no marks. But they have a shape:
//! each line is a `PUT` in the export's own spelling, and the keys ascend.
//!
//! | the text before the last line | shorter than [`TYPED_BYTES_MAX`] | longer |
//! |---|---|---|
//! | has the shape of an export | perhaps cut | cut |
//! | has another shape | whole | perhaps cut |
//!
//! A last value in quotes is whole, so that line is never *perhaps* cut. A long export is still cut there, before its line end.

use bytes::{Bytes, BytesMut};

/// A full disk or a broken pipe cuts a text after whole blocks of at least this size.
const TYPED_BYTES_MAX: usize = 4096;

pub const CUT: &str = "the input ends in the middle of this line, so it is incomplete; export or copy it again";
pub const CUT_OR_UNENDED: &str = "the input looks like an export, but its last line has no line end, so it was \
                                  probably cut; export or copy it again, or add a line end if the text is complete";
pub const FAILED_EXPORT: &str =
    "the export that wrote this text has failed here, so the text is incomplete; export it again";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InputCompleteness {
    Whole,
    PerhapsCut,
    Cut,
}

/// The lines so far.
#[derive(Debug, Default)]
pub struct TextShape {
    is_from_terminal: bool,
    /// A line shows that no export has written the text.
    is_foreign: bool,
    last_key: Bytes,
    bytes: usize,
}

impl TextShape {
    /// For the input of a terminal, which nothing cuts.
    pub fn typed() -> TextShape {
        TextShape { is_from_terminal: true, ..TextShape::default() }
    }

    /// Notes a whole line with a `PUT`.
    pub fn add_put(&mut self, line: &[u8], key: &Bytes, value: &[u8]) {
        self.is_foreign |= !self.may_follow(line, key);
        // A typed text shows its spelling early, and a long import stays fast.
        if self.bytes < TYPED_BYTES_MAX {
            let mut exported = BytesMut::new();
            raftkv_wire::write_put(key, value, &mut exported);
            self.is_foreign |= exported.strip_suffix(b"\n") != Some(line);
        }
        self.last_key = key.clone();
        self.add_skipped(line);
    }

    pub fn add_skipped(&mut self, line: &[u8]) {
        self.bytes = self.bytes.saturating_add(line.len() + 1);
    }

    /// Notes a line that no export in text has.
    pub fn add_other(&mut self) {
        self.is_foreign = true;
    }

    /// Judges a last line without a line end, which stores `value`.
    pub fn assess(&self, line: &[u8], key: &[u8], value: &[u8]) -> InputCompleteness {
        let is_export = !self.is_foreign && self.may_follow(line, key);
        let is_long = self.bytes + line.len() >= TYPED_BYTES_MAX;
        let is_bare = !value.is_empty() && line.ends_with(value) && line[..line.len() - value.len()].ends_with(b" ");
        if self.is_from_terminal {
            InputCompleteness::Whole
        } else if is_export && is_long {
            InputCompleteness::Cut
        } else if is_bare && (is_export || is_long) {
            InputCompleteness::PerhapsCut
        } else {
            InputCompleteness::Whole
        }
    }

    /// Whether a faulty last line without a line end may be the start of a line of an export.
    pub fn may_begin(&self, line: &[u8]) -> bool {
        !self.is_from_terminal && !self.is_foreign && (line.starts_with(b"PUT ") || b"PUT ".starts_with(line))
    }

    fn may_follow(&self, line: &[u8], key: &[u8]) -> bool {
        line.starts_with(b"PUT ") && key > &self.last_key[..]
    }
}
