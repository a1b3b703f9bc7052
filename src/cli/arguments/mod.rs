//! Parses the arguments, and defines the options that all client commands share.
//!
//! | file | content |
//! |---|---|
//! | `usage` | parses the arguments, and explains usage errors |
//! | `client` | the options that all client commands share |

pub(crate) mod client;
pub(crate) mod usage;
