//! Watches, and queries about the past of keys.
//!
//! | file | content |
//! |---|---|
//! | `watch`, `watch_cursor`, `page_encodings` | watches, their polls, and the shared encodings of their pages |
//! | `past/` | queries of the history |

pub mod page_encodings;
pub mod past;
pub mod watch;
pub(crate) mod watch_cursor;
