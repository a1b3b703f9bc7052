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
//! # Use several threads
//!
//! Give each thread a clone of one client:
//!
//! ```
//! use std::sync::{Mutex, mpsc};
//! use std::time::Duration;
//!
//! use raftkv::client::{Client, ClientSettings, Error};
//!
//! /// Stores the orders on a pool of four threads.
//! fn store_orders(client: &Client, orders: mpsc::Receiver<u32>) -> Result<(), Error> {
//!     let orders = Mutex::new(orders);
//!     let next_order = || orders.lock().unwrap().recv().ok();
//!     std::thread::scope(|scope| {
//!         let workers = [(); 4].map(|()| {
//!             let mut client = client.clone();
//!             scope.spawn(move || {
//!                 while let Some(order) = next_order() {
//!                     client.put(format!("orders/{order}"), "new")?;
//!                 }
//!                 Ok(())
//!             })
//!         });
//!         workers.into_iter().try_for_each(|worker| worker.join().unwrap())
//!     })
//! }
//!
//! // A test, on an embedded cluster:
//! let cluster = raftkv::node::EmbeddedCluster::start(Default::default()).unwrap();
//! let mut client = cluster.connect(ClientSettings { timeout: Duration::from_secs(60), ..Default::default() });
//! let (sender, orders) = mpsc::channel();
//! (0..100).for_each(|order| sender.send(order).unwrap());
//! drop(sender);
//! store_orders(&client, orders).unwrap();
//! assert_eq!(client.list("orders/", None, 1000).unwrap().keys.len(), 100);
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
//! The feature `cli` adds the program `raftkv`, and `scripts` adds Lua to it. All features are on by default.
//! A program that needs only the client turns them off, and then builds about 25 crates, instead of 115 with `node`,
//! 190 with `cli`, or 200 with `scripts`:
//!
//! ```toml
//! raftkv = { git = "URL", default-features = false }
//! ```
//!
//! This page shows only the modules that programs use. The others are public for tests and tools, and may change at any
//! time. Maintainers begin at `src/README.md`.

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
    pub use {raftkv_api::*, raftkv_base::*};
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
    raftkv_disk as disk,
    raftkv_interthread::{self as shared, events, reads},
    raftkv_kv as kv, raftkv_metrics as metrics, raftkv_net as net, raftkv_raft as raft, raftkv_redis as redis,
    raftkv_replica as replica, raftkv_threads as threads, raftkv_wire as wire, raftkv_workers as workers,
};
