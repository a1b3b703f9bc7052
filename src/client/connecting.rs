//! Manages the client's only connection: chooses a node, greets it, moves to the leader, and leaves a node that fails.
//!
//! The *greeting* is a request for the node's status, which the client sends on each new connection.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use raftkv_api::{Credentials, ErrorCode, IfNotLeading, Outcome, ReadBy, Reply, Request, Status};
use raftkv_base::NodeId;

use super::channel::ask;
use super::home::names_homes;
use super::login::{LOGIN_TIME_FACTOR, Login};
use super::retry::Failure;
use super::{Channel, Client, Deadline, Error};

/// The client asks its node for the status at this interval, because the cluster's members may change. Otherwise the
/// client might know only removed members when its node fails.
pub(super) const STATUS_REFRESH_INTERVAL: Duration = Duration::from_secs(30);

/// The node that the client currently uses, and the connection to it.
#[derive(Debug)]
pub(super) struct ConnectedNode {
    pub(super) address: String,
    /// The node's id, from its answer to the greeting.
    id: NodeId,
    /// The node's [`Status::cluster`]. It is `None` while the node does not know the id of its cluster.
    cluster: Option<String>,
    pub(super) channel: Box<dyn Channel>,
    /// When the node last sent its status.
    status_at: Instant,
    /// The client's certificate may name a user, and the client has yet to ask this node for the user's home.
    needs_home_check: bool,
}

impl Client {
    /// Connects to a node, unless the client is connected already. Afterwards, [`Client::server`] returns the connected
    /// node. If that node knows the leader, [`Client::leader`] returns the leader.
    pub fn connect(&mut self) -> Result<(), Error> {
        self.with_retries(Client::ensure_connected)
    }

    /// The address and the id of the connected node.
    pub fn server(&self) -> Option<(&str, Option<NodeId>)> {
        self.node.as_ref().map(|node| (node.address.as_str(), Some(node.id)))
    }

    /// The name and the id of the connected node's cluster.
    ///
    /// If the node's last status had no cluster id, the client asks the node again. This request can take as long as
    /// the client's timeout. Returns `None` if the node still knows no id, or if the connection has broken.
    pub(super) fn cluster(&mut self) -> Option<&str> {
        if let Some(node) = self.node.take_if(|node| node.cluster.is_none()) {
            let settings = self.settings.clone();
            self.refresh_status(node, settings.deadline());
        }
        self.node.as_ref()?.cluster.as_deref()
    }

    /// Like [`Client::disconnect`], but the client also avoids the node for a while if it leads.
    pub(super) fn leave_node(&mut self) {
        if let Some(node) = &self.node {
            self.addresses.avoid(&node.address, raftkv_clock::instant());
        }
        self.disconnect();
    }

    /// Closes the connection, and makes the next attempt prefer the other nodes.
    pub(super) fn disconnect(&mut self) {
        if let Some(node) = self.node.take() {
            self.addresses.on_failure(&node.address);
        }
    }

    /// Makes sure that the client has a working connection. Prefers the leader, unless the settings allow reads at
    /// every node (`ReadBy::Any`).
    pub(super) fn ensure_connected(&mut self, deadline: Deadline<'_>) -> Result<(), Failure> {
        // Drop the connection if the node has closed it. A write request on a closed connection would end with an
        // unknown outcome.
        self.node.take_if(|node| !node.channel.is_quiet());
        if let Some(node) =
            self.node.take_if(|node| raftkv_clock::instant() - node.status_at >= STATUS_REFRESH_INTERVAL)
        {
            self.refresh_status(node, deadline.half());
        }
        self.try_move_to_leader(deadline.half());
        if self.node.is_some() {
            return Ok(());
        }
        if let Some(error) = self.login.as_ref().and_then(Login::recent_failure) {
            return Err(Failure::Final(error));
        }
        self.connect_to_any_node(deadline)
    }

    /// Like [`Client::ensure_connected`]. If `request` may name keys, the connection also has the client's first home.
    ///
    /// The greeting can't show the home of a certificate, because a starting node answers it before it knows the users. An empty
    /// login waits for them, and keeps the connection from following its user into another home.
    pub(super) fn ensure_connected_for(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<(), Failure> {
        self.ensure_connected(deadline)?;
        let Some(address) = self.node.as_ref().filter(|node| node.needs_home_check).map(|node| node.address.clone())
        else {
            return Ok(());
        };
        if !request.describe().depends_on_home() {
            return Ok(());
        }
        let identity = match self.exchange(&Request::Login(Box::new(Credentials::token(""))), deadline)? {
            Outcome::LoggedIn(identity) => identity,
            other => return Err(Failure::Final(Error::mismatched_answer(&address, &other))),
        };
        self.certificate_home.check(&identity.home).map_err(Failure::Final)?;
        self.node.as_mut().expect("the node has answered").needs_home_check = false;
        Ok(())
    }

    /// Tries each known address once, until a node accepts the client.
    fn connect_to_any_node(&mut self, deadline: Deadline<'_>) -> Result<(), Failure> {
        self.addresses.adopt_shared_members(&mut self.checked_cluster);
        let candidates = self.addresses.candidates(self.settings.read_by, raftkv_clock::instant());
        let mut failures: Vec<(String, Error)> = Vec::new();
        let mut login_refusal = None;
        let mut is_login_delayed = false;
        for (position, address) in candidates.iter().enumerate() {
            let is_last = position + 1 == candidates.len();
            let address_deadline = if is_last { deadline } else { deadline.half() };
            let login_deadline = address_deadline.at_most(self.settings.dial_timeout * LOGIN_TIME_FACTOR);
            match self.connect_to(address, &candidates[..position], address_deadline) {
                Ok(()) => return Ok(()),
                Err(Failure::TryOtherNode(mut error)) => {
                    let is_late = login_deadline.has_passed() && matches!(error, Error::Unreachable { .. });
                    if let Some(login) = self.login.as_ref().filter(|login| login.may_be_throttled()) {
                        // A frozen node is late too. Only an answer shows a throttle, or an earlier one if no time is left to ask.
                        let is_still_delayed = is_late && deadline.has_passed() && login.is_delayed();
                        let explained = if is_late { self.explain_late_login(address, deadline) } else { None };
                        if explained.is_some() || is_still_delayed || error.is(ErrorCode::Busy) {
                            is_login_delayed = true;
                            login.on_delay();
                        }
                        error = explained.unwrap_or(error);
                    }
                    failures.push((address.clone(), error));
                }
                Err(Failure::Final(error)) if error.is_login_refusal() => {
                    // The address of a member may have passed to another cluster, which does not know the user. So a client
                    // that has been accepted before asks a second node. Under a throttle, that answer may never come.
                    let is_throttled = self.login.as_ref().is_some_and(Login::is_delayed);
                    let is_confirmed =
                        login_refusal.is_some() || (is_throttled && self.earlier_login_refusal().is_some());
                    if is_confirmed || self.checked_cluster.is_none() {
                        return Err(self.on_login_refusal(error));
                    }
                    login_refusal = Some((address.clone(), error));
                }
                Err(failure) => return Err(failure),
            }
            if deadline.has_passed() {
                break;
            }
        }
        if let Some((address, refusal)) = login_refusal {
            if failures.is_empty() || self.addresses.given().contains(&address) {
                return Err(self.on_login_refusal(refusal));
            }
            // During an outage, the only answer from a learned address is no reason to give up.
            failures.push((address.clone(), Error::unusable_node(&address, refusal.why())));
        }
        if is_login_delayed && let Some(refusal) = self.earlier_login_refusal() {
            return Err(self.on_login_refusal(refusal));
        }
        Err(self.failure_of_all_addresses(failures))
    }

    /// The cluster's last verdict on the present credentials. Like a new refusal, it needs one of the caller's addresses, or two nodes.
    fn earlier_login_refusal(&self) -> Option<Error> {
        let login = self.login.as_ref()?;
        let mut refusals = self.addresses.current().filter_map(|address| Some((address, login.refusal_at(address)?)));
        let (address, refusal) = refusals.next()?;
        (self.addresses.given().contains(address) || refusals.next().is_some()).then_some(refusal)
    }

    fn on_login_refusal(&mut self, refusal: Error) -> Failure {
        if let Some(login) = self.login.as_mut().filter(|_| refusal.is(ErrorCode::LoginFailed)) {
            login.on_failure(&refusal);
        }
        Failure::Final(refusal)
    }

    /// Handles the case that all addresses have failed. Decides whether the client should try them again.
    fn failure_of_all_addresses(&self, failures: Vec<(String, Error)>) -> Failure {
        let all_demand_tls = failures.iter().all(|(_, error)| error.is(ErrorCode::TlsRequired));
        if failures.is_empty() || all_demand_tls {
            return Failure::Final(Error::from_failures(failures));
        }
        Failure::Retry(Error::from_failures(failures))
    }

    /// Asks `node` for its status, to learn the current members. If the node answers, it becomes the connected node
    /// again. Otherwise the connection is dropped.
    fn refresh_status(&mut self, mut node: ConnectedNode, deadline: Deadline<'_>) {
        let answer = ask(node.channel.as_mut(), &Request::Status, IfNotLeading::Refuse, deadline);
        // The node may have formed its cluster only after the greeting.
        if let Ok(Reply { result: Ok(Outcome::Status(status)), .. }) = answer
            && self.check_cluster(&node.address, &status, &[], deadline).is_ok()
        {
            self.addresses.on_member_status(&node.address, &status);
            node.status_at = raftkv_clock::instant();
            node.cluster = formed_cluster(&status);
            self.node = Some(node);
        }
    }

    fn try_move_to_leader(&mut self, deadline: Deadline<'_>) {
        if self.settings.read_by == ReadBy::Leader
            && let Some(node) = &self.node
            && let Some(leader) = self.addresses.leader_to_move_to(&node.address, node.id, raftkv_clock::instant())
        {
            // If the leader is unreachable, the client keeps its connection, and its node forwards the requests.
            let _ = self.connect_to(&leader, &[], deadline);
        }
    }

    /// Connects to `address`, and replaces the current connection if this succeeds. `failed` lists the addresses that
    /// have just failed. The check for a second cluster (`one_cluster.rs`) skips these addresses.
    fn connect_to(&mut self, address: &str, failed: &[String], deadline: Deadline<'_>) -> Result<(), Failure> {
        let opened = self.open_checked(address, failed, deadline);
        let (channel, status) =
            opened.inspect_err(|_| self.addresses.on_unreachable(address, raftkv_clock::instant()))?;
        self.addresses.on_member_status(address, &status);
        self.node = Some(ConnectedNode {
            address: address.to_string(),
            id: status.id,
            cluster: formed_cluster(&status),
            channel,
            status_at: raftkv_clock::instant(),
            needs_home_check: self.login.is_none() && self.dialer.may_show_certificate() && names_homes(&status),
        });
        Ok(())
    }

    /// Opens a connection, and checks that the client can safely send a write on it. The answer to the greeting shows
    /// that the node is alive and accepts this client. The status in that answer shows that the node belongs to the
    /// caller's cluster.
    fn open_checked(
        &mut self,
        address: &str,
        failed: &[String],
        deadline: Deadline<'_>,
    ) -> Result<(Box<dyn Channel>, Box<Status>), Failure> {
        let (channel, status) = match self.greet_for_status(address, deadline) {
            Ok(greeted) => greeted,
            Err(Error::Interrupted) => return Err(Failure::Final(Error::Interrupted)),
            // The refusal of an unknown machine must not pass for the answer of the caller's cluster.
            Err(error) if self.addresses.is_retired(address) => {
                return Err(Failure::TryOtherNode(Error::unusable_node(address, error.why())));
            }
            Err(error) if error.is_login_refusal() => return Err(Failure::Final(error)),
            Err(error) => return Err(Failure::TryOtherNode(error)),
        };
        if !channel.is_quiet() {
            return Err(Failure::TryOtherNode(Error::unreachable_at(address, &ErrorKind::ConnectionAborted.into())));
        }
        self.check_cluster(address, &status, failed, deadline)?;
        if let Some(login) = &self.login {
            login.homes().check(address, &status).map_err(Failure::Final)?;
        }
        Ok((channel, status))
    }
}

/// The name and the id of the node's cluster. Returns `None` if the node does not know the id yet. The name alone does
/// not identify a cluster.
pub(super) fn formed_cluster(status: &Status) -> Option<String> {
    let (_, id) = status.cluster_name_and_id();
    id.is_some().then(|| status.cluster.clone())
}
