//! Runs scripts on the leader's worker thread. `connection::scripts` sends them there.
//!
//! | file | content |
//! |---|---|
//! | `runner` | runs the commands of a script on a draft of the store |
//! | `interpreter` | the interface to Lua |

pub mod interpreter;
pub mod runner;
