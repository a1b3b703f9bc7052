//! Input from the user: lines of text, and Ctrl-C.
//!
//! | file | content |
//! |---|---|
//! | `lines` | the lines of standard input or of a file |
//! | `typed_lines` | refuses a line that the terminal has truncated |
//! | `confirmation` | the question before a command that is hard to undo |
//! | `interrupt` | Ctrl-C during a long command |

pub(crate) mod confirmation;
pub(crate) mod interrupt;
pub(crate) mod lines;
pub(crate) mod typed_lines;
