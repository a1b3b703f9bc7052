//! The line protocol, as a person types it: one command a line, and its reply. The net thread and the command line
//! call it.
//!
//! A line is a verb in any case, then words with spaces between them. A reply is one line. The replies to LIST, SCAN,
//! COMMIT and STATUS have several lines and end in `END`; so does HELP.
//!
//! | file | job |
//! |---|---|
//! | `commands/` | reads a line as a command, and writes the line of a `PUT` |
//! | `front.rs`, `ranges.rs`, `words.rs` | the words before a verb; the arguments for many keys; single words |
//! | `leases.rs` | times to live, and the commands of leases |
//! | `history.rs` | the line `HISTORY`, and its reply |
//! | `reader.rs` | collects the lines of a transaction |
//! | `blocking.rs` | tells whether a refused line blocks the writes after it |
//! | `replies.rs` | writes a reply |
//! | `timelines.rs` | writes the timelines after `TRACE` |
//! | `describe.rs` | conditions and transactions as text for people |
//! | `encoding.rs` | byte-order marks, UTF-16 and line ends, as editors save them |
//! | `foreign.rs` | commands of other stores that people type out of habit |
//! | `misplaced.rs` | finds an option that a line would store as its key or in its value |
//! | `option_filter.rs` | lets ordinary lines skip that search |
//! | `ordered_values.rs` | finds a comparison of bytes that reads like one of numbers |
//! | `other_protocols.rs` | notices a line of another protocol, or an open quote; both end the input |
//! | `simple` | finds the simple requests |

mod blocking;
mod commands;
mod describe;
mod encoding;
mod foreign;
mod front;
mod history;
mod leases;
mod misplaced;
mod option_filter;
mod ordered_values;
mod other_protocols;
mod ranges;
mod reader;
mod replies;
mod simple;
mod timelines;
mod words;

pub use blocking::{blocks_writes, is_etcdctl_comparison};
pub use commands::{HELP, LineCommand, looks_like_http, parse_line, write_put};
pub use describe::{describe_lease, describe_transaction, describe_unmet, describe_unmet_with_values};
pub use encoding::{BYTE_ORDER_MARK, check_returns, looks_wide, too_wide, without_mark};
pub use foreign::{Alternative, about_hexadecimal_lease, instead_of};
pub use front::without_modifiers;
pub use history::{author_text, utc_date, write_version, write_version_change};
pub use misplaced::{check_options, looks_like_option};
pub use ordered_values::NumericOperand;
pub use other_protocols::{check_protocol, stores_in_memcached};
pub use raftkv_api::quoting::{
    Purpose, Quotes, Word, characters, key_text, sentence, take_word, write_key, write_value,
};
pub use ranges::{Selection, prefix_to_delete, range_between, range_to_delete};
pub use reader::LineReader;
pub use replies::{LineForm, write_change, write_found, write_reply, write_reply_as};
pub use simple::{simple_line, simple_put};
pub use timelines::timelines_text;
