//! Input from the user: lines of text in any encoding, and Ctrl-C.

pub(crate) mod encoding;
pub(crate) mod interrupt;
pub(crate) mod lines;
