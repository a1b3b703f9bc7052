//! Reads the committed log of a cluster page by page, for a continuous backup.
//!
//! The reader stays with one node, and prefers a follower. It moves to another node if its node fails, becomes the leader, lacks
//! the entries, or belongs to another cluster.

use std::time::{Duration, Instant};

use raftkv_api::{ErrorCode, IfNotLeading, LogPage, LogPoll, Outcome, Request};
use raftkv_base::{ClusterId, NodeId};

use super::call::another_answer;
use super::image::may_pass;
use super::retry::Failure;
use super::{Channel, Client, Deadline, Error};

/// The wait for the present node. After this time, the other nodes get their turn before they drop the entries.
const NODE_WAIT: Duration = Duration::from_secs(2);
/// The least time with a leader before the reader looks for a follower again.
const LEADER_STAY: Duration = Duration::from_secs(10);
/// How long the reader tries the nodes that fail, if all others lack the entries.
const GONE_WAIT: Duration = Duration::from_secs(3);

/// A reader of the log, with a connection of its own.
#[derive(Debug)]
pub struct LogFollower {
    client: Client,
    source: Option<LogSource>,
    /// The address that the reader has left last. It comes last in the next search.
    left: Option<String>,
}

/// The node that gives the pages.
#[derive(Debug)]
struct LogSource {
    address: String,
    node: NodeId,
    channel: Box<dyn Channel>,
    since: Instant,
    has_peers: bool,
}

/// The search for a node, which may take several rounds.
struct SourceSearch<'a> {
    /// These addresses come last.
    poor: &'a [String],
    /// It is short at first, so that a frozen node delays no other. It doubles with each round, so that a slow login succeeds.
    greeting_wait: Duration,
    /// The time of the first unwanted page.
    gone_since: Option<Instant>,
}

impl LogFollower {
    pub fn new(client: Client) -> LogFollower {
        LogFollower { client, source: None, left: None }
    }

    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    /// The address of the node that has given the last page.
    pub fn address(&self) -> Option<&str> {
        self.source.as_ref().map(|source| source.address.as_str())
    }

    /// Returns the next page of the log of `cluster`. Returns a page that is gone, or a page of another cluster, only if no node
    /// gives a better one. Without `cluster`, any page will do.
    pub fn poll(&mut self, cluster: Option<ClusterId>, poll: LogPoll) -> Result<LogPage, Error> {
        let request = Request::Log(Box::new(poll));
        let is_wanted = |page: &LogPage| cluster.is_none_or(|cluster| page.cluster == cluster && !page.is_gone);
        if let Some(mut source) = self.source.take() {
            let settings = self.client.settings().clone();
            let wanted_here = !source.should_leave(&self.client);
            let deadline = settings.deadline().at_most(NODE_WAIT);
            let page = wanted_here.then(|| source.ask(&mut self.client, &request, deadline));
            if let Some(page) = page.and_then(Result::ok).filter(is_wanted) {
                self.source = Some(source);
                return Ok(page);
            }
            self.left = Some(source.address);
        }
        let mut search = SourceSearch { poor: self.left.as_slice(), greeting_wait: NODE_WAIT, gone_since: None };
        let (source, page) = self
            .client
            .with_retries(|client, deadline| client.find_log_source(&request, &is_wanted, &mut search, deadline))?;
        self.source = Some(source);
        Ok(page)
    }
}

impl LogSource {
    fn should_leave(&self, client: &Client) -> bool {
        let leads = client.leader().is_some_and(|leader| leader.id == self.node);
        leads && self.has_peers && self.since.elapsed() >= LEADER_STAY
    }

    fn ask(&mut self, client: &mut Client, request: &Request, deadline: Deadline<'_>) -> Result<LogPage, Error> {
        let answer = client.ask_within_rate(self.channel.as_mut(), request, IfNotLeading::Read, deadline);
        if let Ok(reply) = &answer {
            client.addresses.on_leader(reply.leader.as_ref());
        }
        match client.outcome_in(&self.address, answer, deadline)? {
            Outcome::Log(page) => Ok(*page),
            other => Err(another_answer(&self.address, &other)),
        }
    }
}

impl Client {
    /// Asks each node once, until one gives a wanted page.
    fn find_log_source(
        &mut self,
        request: &Request,
        is_wanted: &dyn Fn(&LogPage) -> bool,
        SourceSearch { poor, greeting_wait, gone_since }: &mut SourceSearch<'_>,
        deadline: Deadline<'_>,
    ) -> Result<(LogSource, LogPage), Failure> {
        let wait = *greeting_wait;
        *greeting_wait = self.settings().timeout.min(2 * wait);
        // The status of any node names the others and the leader.
        self.connected(deadline.at_most(wait))?;
        let gone_wait = GONE_WAIT.min(self.settings().timeout / 4);
        let (mut failures, mut unwanted, mut lacking) = (Vec::new(), None, 0);
        while let Some(address) = self.next_giver(poor, &failures) {
            match self.first_page_at(&address, request, wait, deadline.half()) {
                Ok((source, page)) if is_wanted(&page) => return Ok((source, page)),
                Ok(answer) => {
                    unwanted.get_or_insert(answer);
                    lacking += 1;
                    let tried = super::Tried { address: address.clone(), why: "it lacks the entries".to_string() };
                    failures.push((address, Error::Unreachable { tried: vec![tried] }));
                }
                Err(Error::Interrupted) => return Err(Failure::Final(Error::Interrupted)),
                Err(error) if error.is_login_refusal() || error.is(ErrorCode::PermissionDenied) => {
                    return Err(Failure::Final(error));
                }
                Err(error) => failures.push((address, error)),
            }
        }
        if let Some(answer) = unwanted
            && (lacking == failures.len() || gone_since.get_or_insert_with(Instant::now).elapsed() >= gone_wait)
        {
            return Ok(answer);
        }
        let may_pass = failures.iter().any(|(_, error)| may_pass(error));
        let error = Error::nobody_serves(failures);
        Err(if may_pass { Failure::Again(error) } else { Failure::Final(error) })
    }

    fn first_page_at(
        &mut self,
        address: &str,
        request: &Request,
        greeting_wait: Duration,
        deadline: Deadline<'_>,
    ) -> Result<(LogSource, LogPage), Error> {
        let (channel, status) = self.only(address).greeted_with_status(address, deadline.at_most(greeting_wait))?;
        let (address, has_peers) = (address.to_string(), !status.peers.is_empty());
        let mut source = LogSource { address, node: status.id, channel, since: Instant::now(), has_peers };
        let page = source.ask(self, request, deadline)?;
        Ok((source, page))
    }
}
