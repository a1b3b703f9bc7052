//! The released ways to start a node. Each one is an adapter for [`start`], and must keep its signature.

use super::{Node, NodeError, OnFullDisk, start};
use crate::node::settings::{MoreSettings, Settings};

impl Node {
    /// Checks the settings, listens, opens the data directory, recovers the log, and starts all threads. This is the usual way
    /// to start a node:
    ///
    /// ```
    /// # mod raftkv { pub use {raftkv_base as base, raftkv_client as client, raftkv_server::node}; }
    /// # let folder = tempfile::tempdir()?;
    /// # let data_dir = folder.path().join("node1");
    /// use raftkv::base::NodeId;
    /// use raftkv::client::Client;
    /// use raftkv::node::{Node, Settings};
    ///
    /// // A cluster of one node has no peers. With port 0, the system chooses the port.
    /// let id = NodeId::new(1).expect("1 is a valid id");
    /// let node = Node::start(&Settings::new(id, "127.0.0.1:0".to_string(), Vec::new(), data_dir))?;
    /// Client::from_addresses([node.address().to_string()]).put("greeting", "hello")?;
    ///
    /// node.stopper().stop();
    /// node.wait();
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn start(settings: &Settings) -> Result<Node, NodeError> {
        Node::start_with(settings, &MoreSettings::default())
    }

    /// Like [`Node::start`], with the further settings, such as TLS.
    pub fn start_with(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        start(settings, more, OnFullDisk::Fail).map_err(|failure| failure.into_node_error(more.option_names))
    }

    /// Like [`Node::start`], but if the disk is too full for the small writes of a start, this function waits for free
    /// space without a time limit.
    pub fn start_awaiting_space(settings: &Settings, more: &MoreSettings) -> Result<Node, NodeError> {
        start(settings, more, OnFullDisk::Wait).map_err(|failure| failure.into_node_error(more.option_names))
    }
}
