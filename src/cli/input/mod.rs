//! Input from the user: lines of text in any encoding, and Ctrl-C.
//!
//! | file | content |
//! |---|---|
//! | `lines` | the lines of standard input or of a file |
//! | `interrupt` | Ctrl-C during a long command |

pub(crate) mod interrupt;
pub(crate) mod lines;
