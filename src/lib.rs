//! raftkv is a replicated key-value store. Every write is on the disks of a majority before it is acknowledged, and
//! every read sees all writes that were acknowledged before it.
//!
//! # Use a cluster
//!
//! A [`Client`](client::Client) needs the address of one node. It finds the other nodes and the leader by itself.
//!
//! ```no_run
//! use raftkv::client::{Client, ClientSettings, Error};
//!
//! fn main() -> Result<(), Error> {
//!     let nodes = vec!["127.0.0.1:5001".to_string(), "127.0.0.1:5002".to_string()];
//!     let mut client = Client::new(nodes, ClientSettings::default());
//!
//!     client.put("users/ada", "Ada Lovelace")?;
//!     if let Some(found) = client.get("users/ada")? {
//!         println!("{}", String::from_utf8_lossy(&found.value));
//!     }
//!     for page in client.list_all("users/", None, None) {
//!         for key in page?.keys {
//!             println!("{}", String::from_utf8_lossy(&key));
//!         }
//!     }
//!     client.delete("users/ada")?;
//!     Ok(())
//! }
//! ```
//!
//! `raftkv demo` starts three nodes on which you can try this. If a call fails,
//! [`Error::applied`](client::Error::applied) tells whether a write may have been applied.
//!
//! # Test your program
//!
//! An [`EmbeddedCluster`](node::EmbeddedCluster) runs a whole cluster inside your test, without ports or files. Your
//! program gets a client as usual:
//!
//! ```
//! use std::time::Duration;
//!
//! use raftkv::api::{Action, Condition, Transaction};
//! use raftkv::client::{Client, ClientSettings, Error};
//! use raftkv::node::{EmbeddedCluster, EmbeddedSettings};
//!
//! /// A part of your program.
//! fn rename(client: &mut Client, old: &str, new: &str) -> Result<bool, Error> {
//!     let Some(found) = client.get(old)? else { return Ok(false) };
//!     let unchanged = Transaction::new().when(Condition::revision(old, found.mod_revision));
//!     let rename = unchanged.then(Action::delete(old)).then(Action::put(new, found.value));
//!     Ok(client.transact(rename)?.is_committed())
//! }
//!
//! // The body of your test:
//! let mut cluster = EmbeddedCluster::start(EmbeddedSettings::default())?;
//! let patient = ClientSettings { timeout: Duration::from_secs(60), ..ClientSettings::default() };
//! let mut client = cluster.connect(patient);
//! client.put("users/ada", "Ada Lovelace")?;
//! assert!(rename(&mut client, "users/ada", "authors/ada")?);
//!
//! // The data survives the loss of any node.
//! cluster.kill(cluster.ids()[0]);
//! assert_eq!(client.get("users/ada")?, None);
//! assert!(client.get("authors/ada")?.is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Modules
//!
//! | module | content | feature of the package |
//! |---|---|---|
//! | [`client`] | the client | none |
//! | [`api`] | requests, answers and error codes | none |
//! | [`base`] | ids, revisions and limits | none |
//! | [`tls`] | certificates for clients and nodes | `tls` |
//! | [`node`] | a node, and a cluster in one process | `node` |
//! | [`manual`] | the manual, which `raftkv manual` prints, too | none |
//!
//! The feature `cli` adds the program `raftkv`, and `scripts` adds Lua to it. All features are on by default. A program that needs only the client
//! turns them off, and then builds only a quarter of the crates:
//!
//! ```toml
//! raftkv = { git = "URL", default-features = false }
//! ```
//!
//! # For maintainers: the path of one PUT
//!
//! A node consists of four threads around a pure core. `--http`, `--certs` and `--audit-log` add one thread each, and
//! so do the first check of a password and the first script. `--net-threads` adds further loops for the clients of each port
//! (`net/loop_group`). While a node starts, a thread on each core loads its snapshot (`disk/snapshot/load.rs`).
//!
//! To follow one PUT from its first byte to its answer, read these
//! functions in this order. Between two threads, the request passes through the inbox of the second thread
//! (`threads/inbox.rs`). `RUST_LOG=raftkv::steps=trace` logs the steps of each request (`base::Step`), and a test
//! counts them. Every node measures the time between them (`base::Stage`). `server/metrics/slow` explains why a request was slow.
//!
//! The folders `net`, `node`, `reads` and `threads` are in `src/server`. All other paths begin in `src`.
//!
//! | # | step | function | file | thread |
//! |---|---|---|---|---|
//! | 1 | read the bytes | `serve_client` | `net/clients/mod.rs` | net |
//! | | find the requests in the bytes | `Conversation::advance` | `net/clients/conversation.rs` | net |
//! | 2 | decode and check the request | `Protocol::simple`, or else `Protocol::next` | `wire/protocol/` | net |
//! | | join consecutive writes into a run | `RequestQueue::join_simple`, or else `join` | `net/clients/request_queue/runs.rs` | net |
//! | | keep the order of the connection's requests | `RequestQueue::dispatch` | `net/clients/request_queue/dispatching.rs` | net |
//! | | pass the request to consensus | `deliver` | `net/clients/dispatch.rs` | net |
//! | | take the events of a turn | `Consensus::turn` | `node/consensus.rs` | consensus |
//! | 3 | admit it: propose, read, forward, hold or refuse | `Replica::on_net` | `node/replica.rs` | consensus |
//! | 4 | propose all writes of the turn | `propose_writes` | `node/replica/writes.rs` | consensus |
//! | | check the feature level | `prepare_commands` | `node/replica/writes/commands.rs` | consensus |
//! | | refuse writes that exceed the memory budget | `refuse_growth` | `node/replica/writes/budget.rs` | consensus |
//! | | encode the writes, once; a run is only copied | `Admitted::take_entries` | `node/replica/requests/admit.rs` | consensus |
//! | | append them to the log as entries | `on_propose` | `raft/replication.rs` | consensus |
//! | | pass the entries to the wal and to the peers | `Consensus::pass_on` | `node/consensus/passing_on.rs` | consensus |
//! | 5 | write the entries to disk | `WalWork::persist` | `node/wal.rs` | wal |
//! | | at the same time, send them to the followers | `on_send` | `net/peers/links/sending.rs` | net |
//! | | each follower appends them, and writes them to disk | `on_append` | `raft/follow.rs` | consensus |
//! | 6 | commit them when any majority has them on disk | `maybe_advance_commit` | `raft/commit.rs` | consensus |
//! | 7 | apply them, and find the waiting requests | `apply_committed` | `node/replica/writes.rs` | consensus |
//! | | change the state | `Store::apply_all` | `kv/store.rs` | consensus |
//! | | apply a simple write from the bytes of the entry | `Store::write_simple` | `kv/single_key.rs` | consensus |
//! | 8 | build the answer | `of_write` | `node/replica/requests/reply.rs` | consensus |
//! | | give the answer to its connection | `on_reply` | `net/clients/mod.rs` | net |
//! | | split the answer to a run | `answer_each` | `net/clients/request_queue/runs.rs` | net |
//! | 9 | encode the answers in the order of the requests | `Protocol::answer` | `wire/protocol/` | net |
//! | | write the bytes | `finish_client` | `net/clients/mod.rs` | net |
//!
//! A *simple request* (`base/simple.rs`) is a small read or write of one key. A *run* (`base/run.rs`) holds consecutive
//! writes of one connection, and takes steps 3 to 8 as one request. Nodes make runs from feature level 9 on.
//!
//! A GET takes steps 1 and 2, too. Then the node must prove that its state is new enough:
//!
//! | node | proof | function | file |
//! |---|---|---|---|
//! | leader with a lease | the clock, once for a batch; the net thread reads the values itself | `read_batch` | `net/clients/conversation/reads.rs` |
//! | leader without a lease | a majority confirms that this node still leads | `on_read` | `raft/reads.rs` |
//! | follower | the leader says how far to apply the log | `on_read_here` | `raft/read_index.rs` |
//!
//! In the last two cases, the GET also takes step 3. The replica then answers it in `answer_reads`
//! (`node/replica/reads.rs`). A follower answers reads only for clients that allow any node to answer. It forwards all
//! other requests to the leader, or refuses them.
//!
//! Most commands of Redis and etcd become a *routine* (`base/routine.rs`). It takes the way of a GET if it only reads, and
//! otherwise that of a PUT. Before step 4, it may wait for room (`node/replica/writes/copies.rs`).
//!
//! A script of Redis leaves this path after step 3. The leader's worker runs it (`node/scripts.rs`), and its effects come back as a routine
//! before step 4 (`node/replica/scripts.rs`).
//!
//! In a cluster with users, steps 3 and 7 also check the caller's rights (`node/replica/access.rs`, `kv/access.rs`).
//!
//! `holds(Guard::...)` is always true in a normal build. `base/guard.rs` explains how tests use it.
//!
//! # For maintainers: the crates
//!
//! The crate `raftkv-NAME` is in `src/NAME`. This crate only re-exports the others. A crate depends only on lower
//! layers, and `tests/repository/layers.rs` checks this.
//!
//! | layer | crate | content |
//! |---|---|---|
//! | 0 | `base` | ids, limits, guards, requests and replies, and their protobuf encoding |
//! | 0 | `commit` | the macro that finds the commit for `raftkv --version` |
//! | 0 | `http2` | a safe interface to libnghttp2 |
//! | 0 | `manual` | the pages of the manual |
//! | 1 | `auth` | users, roles and quotas, and the check of permissions |
//! | 1 | `clock` | the clock of nodes and clients |
//! | 1 | `raft` | consensus |
//! | 1 | `tls` | certificates and TLS sessions |
//! | 2 | `kv` | the key-value state machine |
//! | 3 | `client` | the client library |
//! | 3 | `disk` | the log and the snapshots on disk, and the format of a backup |
//! | 3 | `wire` | the frames of peers, the line protocol and Redis's protocol |
//! | 4 | `lua` | the sandbox for Redis's scripts; only the program names it |
//! | 4 | `backup` | takes, encrypts, verifies and restores backups; converts etcd's snapshots |
//! | 4 | `args` | the arguments that `raftkv` shares with the tools |
//! | 4 | `etcd` | the meaning of etcd's services, for gRPC and the JSON gateway |
//! | 6 | `server` | a node: its threads and its replica. Its modules have the layers 4 to 6 |
//! | 7 | `http` | the HTTP port, which carries the calls of `etcd` too |
//! | 8 | `cli` | the command line |
//!
//! `base`, `auth`, `raft`, `kv` and `wire` are pure: they do no input or output, and their callers pass in the time and the
//! random numbers. Some files of `server` are pure too; the test lists them.
//!
//! Follow these rules when you add a feature:
//!
//! - In another crate, match on `value.view()` of a released enum (`base/views.rs`). A wildcard arm would hide a new
//!   variant.
//! - Describe a request once, in `base/api/description.rs`. Other code asks the description, and does not classify
//!   requests itself.
//! - Make a new command a routine (`base/routine.rs`). It then needs no new kind of request or entry.
//! - List the rights of a new request in `base/access/needs.rs`, its keys in `base/access/home.rs`, and a case in
//!   `tests/interfaces/access/matrix`.
//! - Put a new limit beside the code that enforces it. A change of `base/limits.rs` rebuilds every crate.
//!
//! This page shows only the modules that programs use. The others are public for tests and tools, and may change at any
//! time.

// Without the features, some links on this page lead to missing modules.
#![cfg_attr(not(feature = "node"), allow(rustdoc::broken_intra_doc_links))]

/// Ids, revisions and limits.
#[path = "."]
pub mod base {
    pub mod limits;

    #[doc(inline)]
    pub use raftkv_api::{Operation, Value, Written};
    #[doc(inline)]
    pub use raftkv_base::{LeaseId, LogIndex, NodeId, Revision, Role, SessionId, Stage, Term};
    #[doc(hidden)]
    pub use {raftkv_api as api, raftkv_api::*, raftkv_base::*};
}

#[doc(inline)]
pub use raftkv_api as api;
/// A client needs only the frames.
#[cfg(not(feature = "node"))]
#[doc(hidden)]
pub use raftkv_api::protobuf as wire;
#[doc(inline)]
pub use raftkv_base::VERSION;
#[doc(hidden)]
pub use raftkv_base::guard;
#[doc(inline)]
pub use raftkv_client as client;
#[doc(inline)]
pub use raftkv_manual as manual;
#[cfg(feature = "node")]
#[doc(inline)]
pub use raftkv_server::node;
#[cfg(feature = "tls")]
#[doc(inline)]
pub use raftkv_tls as tls;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use {raftkv_backup as backup, raftkv_cli as cli, raftkv_http as http};
#[cfg(feature = "node")]
#[doc(hidden)]
pub use {
    raftkv_disk as disk, raftkv_kv as kv, raftkv_metrics as metrics, raftkv_net as net, raftkv_raft as raft,
    raftkv_redis as redis, raftkv_replica as replica,
    raftkv_shared::{self as shared, events, reads},
    raftkv_threads as threads, raftkv_wire as wire, raftkv_workers as workers,
};
