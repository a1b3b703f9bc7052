//! Reads the committed log of a cluster page by page, for a continuous backup.
//!
//! The reader stays with one node, its *source*, and prefers a follower (`sources.rs`). The reader moves to another
//! node if its source fails, becomes the leader, has dropped the wanted entries, or belongs to another cluster.

use std::time::{Duration, Instant};

use raftkv_api::{IfNotLeading, LogPage, LogPoll, Outcome, Request};
use raftkv_base::{ClusterId, NodeId};

use super::connecting::STATUS_REFRESH_INTERVAL;
use super::retry::Failure;
use super::sources::SourceRound;
use super::threads::map_in_parallel;
use super::{Channel, Client, ClientSettings, Deadline, Error};

/// How long the reader waits for its source. The time is short, because the other nodes keep dropping old entries. If
/// the source fails, the reader must reach another node before that node drops the wanted entries.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(2);
/// If the source leads, the reader stays with it for this time before it looks for a follower again.
const TIME_AT_LEADER_MIN: Duration = Duration::from_secs(10);
/// If all reachable nodes have dropped the wanted entries, an unreachable node may still have them. The reader tries the
/// unreachable nodes for this long before it reports the gap.
const GAP_REPORT_DELAY: Duration = Duration::from_secs(3);

/// A reader of the log, with a connection of its own.
#[derive(Debug)]
pub struct LogFollower {
    client: Client,
    source: Option<LogSource>,
    /// The address of the previous source. The next search for a source asks this address last.
    previous_address: Option<String>,
}

/// The node that sends the pages.
#[derive(Debug)]
struct LogSource {
    address: String,
    node: NodeId,
    channel: Box<dyn Channel>,
    connected_at: Instant,
    has_peers: bool,
    /// When the source has last named the members.
    status_at: Instant,
}

/// The search for a new source. It may take several rounds through all nodes.
struct SourceSearch<'a> {
    request: &'a Request,
    cluster: Option<ClusterId>,
    /// Each round asks these addresses last.
    last_resort: &'a [String],
    /// The time limit for each greeting of the next round. A *greeting* connects to a node, logs in, and asks for the
    /// node's status. The limit is short at first, so that a frozen node hardly delays the search. It doubles with each
    /// round, so that a slow login succeeds in the end.
    greeting_timeout: Duration,
    /// The time at which the search first saw a *gap*. In a gap, each node that answers lacks the wanted entries.
    gap_seen_at: Option<Instant>,
}

impl LogFollower {
    pub fn new(client: Client) -> LogFollower {
        LogFollower { client, source: None, previous_address: None }
    }

    pub fn client(&mut self) -> &mut Client {
        &mut self.client
    }

    /// The address of the node that has sent the last page.
    pub fn address(&self) -> Option<&str> {
        self.source.as_ref().map(|source| source.address.as_str())
    }

    /// Returns the next page of the log of `cluster`. If `cluster` is `None`, this method accepts every page.
    ///
    /// If no node has the wanted entries, this method returns an unusable page instead of an error. An unusable page
    /// has `is_gone` set, or belongs to another cluster. The caller must check for both cases.
    pub fn poll(&mut self, cluster: Option<ClusterId>, poll: LogPoll) -> Result<LogPage, Error> {
        let request = Request::Log(Box::new(poll));
        if let Some(page) = self.poll_current_source(cluster, &request) {
            return Ok(page);
        }
        let mut search = SourceSearch {
            request: &request,
            cluster,
            last_resort: self.previous_address.as_slice(),
            greeting_timeout: SOURCE_TIMEOUT,
            gap_seen_at: None,
        };
        let (source, page) = self.client.with_retries(|client, deadline| search.run_round(client, deadline))?;
        self.source = Some(source);
        Ok(page)
    }

    /// Lets the next poll ask for the members, without the usual wait.
    #[cfg(test)]
    pub(super) fn expire_status(&mut self) {
        self.source.as_mut().expect("the reader has a source").status_at -= STATUS_REFRESH_INTERVAL;
    }

    /// Tells all nodes that a signal has stopped the backup, so that each of them reports the date of the stop.
    pub fn announce_stop(&self, last: LogPoll) {
        let request = Request::Log(Box::new(LogPoll { is_last: true, ..last }));
        let announce = |address: &String| {
            let deadline = Deadline::until(raftkv_clock::instant() + SOURCE_TIMEOUT);
            // The interrupt that has stopped the backup is still set.
            let mut client = self.client.sibling(ClientSettings { interrupt: None, ..self.client.settings().clone() });
            LogSource::connect(&client, address, deadline)?.read_page(&mut client, &request, deadline)
        };
        map_in_parallel(self.client.addresses.current(), |address| drop(announce(address)));
    }

    /// Returns a usable page from the current source. Otherwise leaves the source, and returns `None`.
    fn poll_current_source(&mut self, cluster: Option<ClusterId>, request: &Request) -> Option<LogPage> {
        let mut source = self.source.take()?;
        let settings = self.client.settings().clone();
        let deadline = || settings.deadline().at_most(SOURCE_TIMEOUT);
        if !source.should_leave_leader(&self.client)
            && source.refresh_members(&mut self.client, deadline()).is_ok()
            && let Ok(page) = source.read_page(&mut self.client, request, deadline())
            && is_usable(&page, cluster)
        {
            self.source = Some(source);
            return Some(page);
        }
        self.previous_address = Some(source.address);
        None
    }
}

/// Whether `page` continues the log of `cluster`.
fn is_usable(page: &LogPage, cluster: Option<ClusterId>) -> bool {
    cluster.is_none_or(|cluster| page.cluster == cluster && !page.is_gone)
}

impl LogSource {
    fn connect(client: &Client, address: &str, deadline: Deadline<'_>) -> Result<LogSource, Error> {
        let (channel, status) = client.greet_member(address, deadline)?;
        Ok(LogSource {
            address: address.to_string(),
            node: status.id,
            channel,
            connected_at: raftkv_clock::instant(),
            has_peers: !status.peers.is_empty(),
            status_at: raftkv_clock::instant(),
        })
    }

    fn should_leave_leader(&self, client: &Client) -> bool {
        let leads = client.leader().is_some_and(|leader| leader.id == self.node);
        leads && self.has_peers && raftkv_clock::instant() - self.connected_at >= TIME_AT_LEADER_MIN
    }

    /// The client's own connection is idle while a source works, so the client learns of new members only here.
    fn refresh_members(&mut self, client: &mut Client, deadline: Deadline<'_>) -> Result<(), Error> {
        if raftkv_clock::instant() - self.status_at < STATUS_REFRESH_INTERVAL {
            return Ok(());
        }
        self.status_at = raftkv_clock::instant();
        let answer = client.ask_within_rate(self.channel.as_mut(), &Request::Status, IfNotLeading::Refuse, deadline);
        if let Outcome::Status(status) = client.outcome_from_source(&self.address, answer, deadline)? {
            client.addresses.on_member_status(&self.address, &status);
        }
        Ok(())
    }

    fn read_page(&mut self, client: &mut Client, request: &Request, deadline: Deadline<'_>) -> Result<LogPage, Error> {
        let answer = client.ask_within_rate(self.channel.as_mut(), request, IfNotLeading::Read, deadline);
        if let Ok(reply) = &answer {
            client.addresses.on_leader(reply.leader.as_ref());
        }
        match client.outcome_from_source(&self.address, answer, deadline)? {
            Outcome::Log(page) => Ok(*page),
            other => Err(Error::mismatched_answer(&self.address, &other)),
        }
    }
}

impl SourceSearch<'_> {
    /// Asks each node once, until a node sends a usable page. Returns that node with its page.
    fn run_round(&mut self, client: &mut Client, deadline: Deadline<'_>) -> Result<(LogSource, LogPage), Failure> {
        let greeting_timeout = self.greeting_timeout;
        self.greeting_timeout = client.settings().timeout.min(2 * greeting_timeout);
        // Connect to any node first. That node's status names the other nodes and the leader.
        client.ensure_connected(deadline.at_most(greeting_timeout))?;
        let mut round = SourceRound::new(self.last_resort);
        let mut first_unusable = None;
        let mut unusable_count = 0;
        while let Some(address) = round.next_address(client) {
            let error = match self.first_page_at(client, &address, greeting_timeout, deadline.half()) {
                Ok((source, page)) if is_usable(&page, self.cluster) => return Ok((source, page)),
                Ok(unusable) => {
                    first_unusable.get_or_insert(unusable);
                    unusable_count += 1;
                    Error::unusable_node(&address, "it lacks the entries".to_string())
                }
                Err(error) => error,
            };
            round.on_failure(address, error)?;
        }
        let have_all_answered = unusable_count == round.failure_count();
        match first_unusable {
            // The unusable page tells the caller about the gap.
            Some(unusable) if have_all_answered || self.has_waited_for_failed_nodes(client) => Ok(unusable),
            _ => Err(round.into_failure(client)),
        }
    }

    fn first_page_at(
        &self,
        client: &mut Client,
        address: &str,
        greeting_timeout: Duration,
        deadline: Deadline<'_>,
    ) -> Result<(LogSource, LogPage), Error> {
        let mut source = LogSource::connect(client, address, deadline.at_most(greeting_timeout))?;
        let page = source.read_page(client, self.request, deadline)?;
        Ok((source, page))
    }

    /// Whether [`GAP_REPORT_DELAY`] has passed since the search first saw the gap. The delay is at most a quarter of
    /// the client's timeout, so that the search reports the gap before its deadline.
    fn has_waited_for_failed_nodes(&mut self, client: &Client) -> bool {
        let delay = GAP_REPORT_DELAY.min(client.settings().timeout / 4);
        let now = raftkv_clock::instant();
        now - *self.gap_seen_at.get_or_insert(now) >= delay
    }
}
