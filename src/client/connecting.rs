//! The client's one connection: chooses a node, greets it, moves to the leader, and leaves a node that fails.

use std::io::{self, ErrorKind};
use std::time::{Duration, Instant};

use raftkv_api::{ErrorCode, IfNotLeading, Leader, Outcome, ReadBy, Reply, Request, Status};
use raftkv_base::NodeId;

use super::call::{another_answer, unreachable_at};
use super::login::OwnLogin;
use super::retry::Failure;
use super::{Channel, Client, Deadline, Error};

/// A client asks its node for the members again after this time.
const LEARN_AGAIN: Duration = Duration::from_secs(30);

/// The connection to the node that the client currently uses.
#[derive(Debug)]
pub(super) struct CurrentNode {
    pub(super) address: String,
    /// The node's id, from its answer to the greeting.
    node: NodeId,
    /// [`Status::cluster`] of the node. `None`: the node knows no id of its cluster yet.
    cluster: Option<String>,
    pub(super) channel: Box<dyn Channel>,
    /// When the node last named the members.
    learned_at: Instant,
}

impl Client {
    /// Connects to a node, unless the client is connected already. Afterwards, [`Client::server`] returns this node,
    /// and [`Client::leader`] returns the leader if the node knows it.
    pub fn connect(&mut self) -> Result<(), Error> {
        self.with_retries(Client::connected)
    }

    /// The address and the id of the connected node.
    pub fn server(&self) -> Option<(&str, Option<NodeId>)> {
        self.link.as_ref().map(|link| (link.address.as_str(), Some(link.node)))
    }

    /// The name and the id of the connected node's cluster. `None`: the node knows no id, or the connection has broken.
    /// Asks the node again if it knew no id, which can take the client's timeout.
    pub(super) fn cluster(&mut self) -> Option<&str> {
        if let Some(link) = self.link.take_if(|link| link.cluster.is_none()) {
            self.learn_again(link, self.settings.clone().deadline());
        }
        self.link.as_ref()?.cluster.as_deref()
    }

    /// Lends the connection to `converse`, for several requests. `converse` returns the leader that the last answer
    /// named. If it fails, the client drops the connection.
    pub(super) fn over_one_connection(
        &mut self,
        deadline: Deadline<'_>,
        converse: impl FnOnce(&mut dyn Channel) -> io::Result<Option<Leader>>,
    ) {
        if self.connected(deadline).is_err() {
            return;
        }
        let Some(mut link) = self.link.take() else { return };
        match converse(link.channel.as_mut()) {
            Ok(leader) => {
                self.addresses.on_leader(leader.as_ref());
                self.link = Some(link);
            }
            Err(_) => self.addresses.on_failure(&link.address),
        }
    }

    pub(super) fn leave(&mut self) {
        if let Some(link) = self.link.take() {
            self.addresses.avoid(&link.address, Instant::now());
            self.addresses.on_failure(&link.address);
        }
    }

    /// Makes sure that there is a working connection. Prefers the leader, unless any node may answer reads.
    pub(super) fn connected(&mut self, deadline: Deadline<'_>) -> Result<(), Failure> {
        self.link.take_if(|link| !link.channel.is_quiet());
        self.maybe_learn_again(deadline.half());
        self.maybe_move_to_leader(deadline.half());
        if self.link.is_some() {
            return Ok(());
        }
        if let Some(error) = self.login.as_ref().and_then(OwnLogin::recent_failure) {
            return Err(Failure::Final(error));
        }
        let candidates = self.addresses.candidates(self.settings.read_by, Instant::now());
        let mut failures: Vec<(String, Error)> = Vec::new();
        for (at, address) in candidates.iter().enumerate() {
            let is_last = at + 1 == candidates.len();
            match self.dial(address, &candidates[..at], if is_last { deadline } else { deadline.half() }) {
                Ok(()) => return Ok(()),
                Err(Failure::Elsewhere(error)) => failures.push((address.clone(), error)),
                Err(failure) => {
                    if let Some(login) = self.login.as_mut().filter(|_| failure.error().is(ErrorCode::LoginFailed)) {
                        login.on_failure(failure.error());
                    }
                    return Err(failure);
                }
            }
            if Instant::now() >= deadline.until {
                break;
            }
        }
        let is_shut_out = failures.iter().all(|(_, error)| error.is(ErrorCode::TlsRequired));
        let has_no_users = self.login.is_some() && failures.iter().all(|(_, error)| error.is(ErrorCode::BadFrame));
        if has_no_users && let Some((_, error)) = failures.pop() {
            return Err(Failure::Final(error));
        }
        let error = Error::nobody_serves(failures);
        Err(if candidates.is_empty() || is_shut_out { Failure::Final(error) } else { Failure::Again(error) })
    }

    /// The members may change while the client stays with one node. It asks this node for them now and then, so that it still
    /// knows living nodes when this one fails.
    fn maybe_learn_again(&mut self, deadline: Deadline<'_>) {
        if let Some(link) = self.link.take_if(|link| link.learned_at.elapsed() >= LEARN_AGAIN) {
            self.learn_again(link, deadline);
        }
    }

    /// Keeps `link` only if its node answers.
    fn learn_again(&mut self, mut link: CurrentNode, deadline: Deadline<'_>) {
        link.channel.queue(&Request::Status, IfNotLeading::Refuse);
        let answer = link.channel.flush(deadline).and_then(|()| link.channel.receive(deadline));
        if let Ok((_, Reply { result: Ok(Outcome::Status(status)), .. })) = answer {
            self.addresses.on_status(&status);
            self.link = Some(CurrentNode { learned_at: Instant::now(), cluster: formed_cluster(&status), ..link });
        }
    }

    fn maybe_move_to_leader(&mut self, deadline: Deadline<'_>) {
        let Some(link) = self.link.as_ref().filter(|_| self.settings.read_by == ReadBy::Leader) else { return };
        let Some(address) = self.addresses.better_than(&link.address, link.node, Instant::now()) else { return };
        // If this fails, the client keeps its current connection.
        let _ = self.dial(&address, &[], deadline);
    }

    /// Connects to `address`, and replaces the current connection if this succeeds. The greeting shows that the node is
    /// alive and has room for this client, before the client sends it a write. The addresses in `failed` have just
    /// been tried.
    fn dial(&mut self, address: &str, failed: &[String], deadline: Deadline<'_>) -> Result<(), Failure> {
        let greeted = self.greet(address, &Request::Status, deadline).and_then(|(channel, answer)| {
            match answer.result.map_err(Error::Refused)? {
                Outcome::Status(status) if channel.is_quiet() => Ok((channel, status)),
                Outcome::Status(_) => Err(unreachable_at(address, &ErrorKind::ConnectionAborted.into())),
                other => Err(another_answer(address, &other)),
            }
        });
        let greeted = greeted.map_err(|error| match error {
            Error::Interrupted => Failure::Final(error),
            error if error.is_login_refusal() => Failure::Final(error),
            error => Failure::Elsewhere(error),
        });
        let checked = greeted.and_then(|(channel, status)| {
            self.check_cluster(address, &status, failed, deadline)?;
            Ok((channel, status))
        });
        let (channel, status) = checked.inspect_err(|_| self.addresses.avoid(address, Instant::now()))?;
        self.addresses.on_status(&status);
        let learned_at = Instant::now();
        self.link = Some(CurrentNode {
            address: address.to_string(),
            node: status.id,
            cluster: formed_cluster(&status),
            channel,
            learned_at,
        });
        Ok(())
    }
}

pub(super) fn formed_cluster(status: &Status) -> Option<String> {
    let (_, id) = status.cluster_name_and_id();
    id.is_some().then(|| status.cluster.clone())
}
