//! The way into a node for other threads of its process. They are clients like any other, but need no certificate.

use std::io;
use std::sync::Arc;

use mio::net::UnixStream;

use super::event::Letter;
use super::{Mailbox, NodeTls, SharedRoster, Socket};
use crate::metrics::{NetCounters, Stages};
use crate::reads::Served;

#[derive(Clone)]
pub struct LocalAccess {
    pub mailbox: Mailbox,
    pub counters: Arc<NetCounters>,
    pub stages: Option<Arc<Stages>>,
    pub tls: Option<NodeTls>,
    pub roster: SharedRoster,
    pub served: Arc<Served>,
}

impl LocalAccess {
    /// The caller limits the number of its connections.
    pub fn connect(&self) -> io::Result<Socket> {
        let (own, other) = UnixStream::pair()?;
        self.mailbox.send(Letter::Local(other));
        Ok(Socket::Local(own))
    }
}
