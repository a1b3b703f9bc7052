//! Parses the arguments, and defines the options that all client commands share.
//!
//! | file | content |
//! |---|---|
//! | `usage` | parses the arguments, and explains usage errors |
//! | `similar` | drops clap's similar names that have another meaning |
//! | `pasted` | names an invisible character in the arguments |
//! | `client` | the options that all client commands share |
//! | `units` | durations and sizes in options whose name has a unit |
//! | `variables` | warns about variables that miss their purpose |
//! | `shell_syntax` | finds quotes, `$NAME` and the like in the value of a variable |

pub(crate) mod client;
pub(crate) mod pasted;
pub(crate) mod shell_syntax;
mod similar;
pub(crate) mod units;
pub(crate) mod usage;
pub(crate) mod variables;
