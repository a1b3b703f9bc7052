//! The arguments that `raftkv` shares with the tools.
//!
//! | file | content |
//! |---|---|
//! | `addresses`, `tls`, `login` | addresses; the options for certificates; the options for a login |
//! | `secrets`, `hidden` | passwords and tokens; a question at the terminal without an echo |
//! | `invisible` | names invisible characters, such as a no-break space |
//! | `warnings` | passes warnings to the program |

pub mod addresses;
pub mod hidden;
pub mod invisible;
pub mod login;
pub mod secrets;
pub mod tls;
pub mod warnings;
