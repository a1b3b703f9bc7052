//! The table of all commands, and the commands that change nothing in their connection.
//!
//! | file | content |
//! |---|---|
//! | `table` | the name, arity and handler of each command |
//! | `plan` | the plan of a command; turns the result of an instruction into an answer |
//! | `strings`, `keys`, `expiry` | the plans of the commands for data |
//! | `comparisons` | the writes that depend on a value, and their limit in a transaction |
//! | `databases` | the prefix of each database; flushes |
//! | `server`, `info`, `slowlog`, `catalog` | the commands about the node; `INFO`; `SLOWLOG`; `COMMAND` |
//! | `sentinel` | the commands of Sentinel |

mod catalog;
pub mod comparisons;
pub mod databases;
mod expiry;
mod info;
mod keys;
pub mod plan;
pub mod sentinel;
pub mod server;
mod slowlog;
mod strings;
pub mod table;
