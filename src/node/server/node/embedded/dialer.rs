//! Connects a [`raftkv_client::Client`] to the nodes in its process: see [`raftkv_client::Channel`].

use std::collections::VecDeque;
use std::fmt;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use raftkv_api::{IfNotLeading, Outcome, Reply, Request};
use raftkv_base::NodeId;
use raftkv_client::{Channel, Deadline, Dialer};
use raftkv_threads::Spin;

use super::connection::{AfterKill, EmbeddedConnection};
use super::routes::Routes;

const SCHEME: &str = "embedded:";

/// The address of node `id` in an embedded cluster.
pub fn address_of(id: NodeId) -> String {
    format!("{SCHEME}{id}")
}

fn node_at(address: &str) -> Option<NodeId> {
    NodeId::new(address.strip_prefix(SCHEME)?.parse().ok()?)
}

pub struct EmbeddedDialer {
    pub routes: Arc<Routes>,
    pub spin: Spin,
}

impl fmt::Debug for EmbeddedDialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the nodes of an embedded cluster")
    }
}

impl Dialer for EmbeddedDialer {
    fn dial(&self, address: &str, _: Deadline<'_>) -> io::Result<Box<dyn Channel>> {
        let refused = |why| io::Error::new(ErrorKind::ConnectionRefused, why);
        let Some(node) = node_at(address) else {
            return Err(refused("this cluster has no such node"));
        };
        let connection = EmbeddedConnection::open(node, self.routes.clone(), self.spin, AfterKill::Closes);
        // A kill of the node after this check closes the connection.
        if !self.routes.nodes.read().contains_key(&node) {
            return Err(refused("the node is down"));
        }
        Ok(Box::new(EmbeddedChannel { connection, last_id: 0, waiting: VecDeque::new(), sent: None, answered: None }))
    }
}

/// Sends each request after the answer to the previous one, so that requests take effect in order.
struct EmbeddedChannel {
    connection: EmbeddedConnection,
    last_id: u64,
    /// Requests that are not sent yet, oldest first.
    waiting: VecDeque<(u64, Request, IfNotLeading)>,
    /// The id of the request without an answer, and its number on the connection.
    sent: Option<(u64, u64)>,
    /// An answer that the client's own thread has found.
    answered: Option<(u64, Reply)>,
}

impl fmt::Debug for EmbeddedChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a link to {}", address_of(self.connection.node))
    }
}

impl EmbeddedChannel {
    fn send_next(&mut self) -> io::Result<()> {
        if self.sent.is_some() || self.answered.is_some() {
            return Ok(());
        }
        let Some((id, request, if_not_leading)) = self.waiting.pop_front() else { return Ok(()) };
        match self.answer_here(&request) {
            Some(reply) => self.answered = Some((id, reply)),
            None => self.sent = Some((id, self.connection.send(request, if_not_leading).ok_or_else(closed)?)),
        }
        Ok(())
    }

    fn answer_here(&mut self, request: &Request) -> Option<Reply> {
        if let Request::Latency = request {
            // The network thread of a real node answers this request. An embedded node has none.
            let latency = self.connection.latency()?;
            return Some(Reply { result: Ok(Outcome::Latency(Box::new(latency))), leader: None });
        }
        self.connection.read_here(request)
    }
}

fn closed() -> io::Error {
    io::Error::new(ErrorKind::ConnectionReset, "the node was killed")
}

impl Channel for EmbeddedChannel {
    fn queue(&mut self, request: &Request, if_not_leading: IfNotLeading) -> u64 {
        self.last_id += 1;
        self.waiting.push_back((self.last_id, request.clone(), if_not_leading));
        self.last_id
    }

    /// If the request can't be sent, the caller gets an error and drops the channel.
    fn flush(&mut self, _: Deadline<'_>) -> io::Result<()> {
        self.send_next()
    }

    fn receive(&mut self, deadline: Deadline<'_>) -> io::Result<(u64, Reply)> {
        self.send_next()?;
        if let Some(answered) = self.answered.take() {
            return Ok(answered);
        }
        let (id, number) = self.sent.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, "nothing was asked"))?;
        loop {
            let received = self.connection.receive(deadline.slice()?).map_err(|_| closed())?;
            if let Some((answered, reply)) = received
                && answered == number
            {
                self.sent = None;
                return Ok((id, reply));
            }
        }
    }

    fn is_quiet(&self) -> bool {
        !self.connection.is_closed()
    }
}
