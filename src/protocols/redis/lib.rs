//! Redis's protocol, commands, channels and Sentinel. `raftkv manual redis` is for users.
//!
//! This crate uses no socket, thread or clock. The node gives each connection a [`Resp`], and offers its services as a [`RespHost`].
//!
//! ```text
//! bytes --> words --> row of the table --> plan: instruction --> consensus
//!                                          and answer shape          |
//! bytes <-- RespValue <------------------- answer shape <------- result
//! ```
//!
//! Each command for data becomes a *plan*: an instruction for the store, and the shape of its answer. `EXEC` joins the instructions of
//! its commands into one routine. So each command and each transaction is atomic. Scripts use the same plans.
//!
//! | module | content |
//! |---|---|
//! | `resp` | the wire format |
//! | `commands` | the table of commands, and their plans. A new command begins with a row in `commands/table.rs` |
//! | `connection` | the state of one connection: login, database, transaction and subscriptions |
//! | `pubsub` | the subscriptions of the node and its peers |
//! | `scripting` | runs scripts at the leader |
//! | `glob` | patterns for keys and channels |
//! | `host` | the services that the node must offer |
//! | `shared` | the state that the node's threads share; the only module with locks |
//! | `limits` | the limits of this crate |
//!
//! The messages between nodes are in lower crates, beside their codecs. `raftkv_api::redis` has the calls of scripts and the cursors
//! of scans. `raftkv_wire::subscribers` has the numbers of subscribers.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

mod commands;
mod connection;
mod glob;
mod host;
#[doc(hidden)]
pub mod limits;
mod pubsub;
mod resp;
mod scripting;
#[allow(clippy::disallowed_types, reason = "several threads use the subscriptions")]
mod shared;

pub use commands::databases::{RESERVED, Scope, database_of};
pub use commands::table::{Support, support_of};
pub use connection::Resp;
pub use host::{FlushPolicy, NodeFigures, PlanHost, RespHost, UserState};
pub use pubsub::channels::{Channels, Delivery};
pub use pubsub::counts::CountCursor;
pub use resp::inline::is_pipe;
pub use resp::value::{RespValue, RespVersion};
pub use scripting::interpreter::{Abort, CommandRunner, Interpreter, Script, sha1_hex};
pub use scripting::runner::{ScriptStore, answer_script_call};
pub use scripting::work::ScriptWork;
pub use shared::SharedRedis;
