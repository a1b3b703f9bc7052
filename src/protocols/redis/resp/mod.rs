//! The wire format, RESP 2 and 3. All input is untrusted.
//!
//! | file | content |
//! |---|---|
//! | `words` | parses a command in RESP |
//! | `inline` | parses an inline command |
//! | `simple` | parses the most frequent commands without an allocation |
//! | `value` | encodes answers |

pub mod inline;
pub mod simple;
pub mod value;
pub mod words;
