//! Runs scripts on the leader's worker thread. `connection::scripts` sends them there.
//!
//! | file | content |
//! |---|---|
//! | `runner` | runs the commands of a script on a draft of the store |
//! | `interpreter` | the interface to Lua |
//! | `work` | the state of the worker, which runs the jobs of consensus |

pub mod interpreter;
pub mod runner;
pub mod work;
