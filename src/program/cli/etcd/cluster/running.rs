//! Asks a running cluster about a member without data. Scripts search for the beginnings of these refusals, which are etcd's.

use std::sync::Arc;
use std::time::{Duration, Instant};

use raftkv_base::profile::{hashed_id, url_texts};
use raftkv_base::url::Url;
use raftkv_base::{InstanceId, LogIndex, Member, Members, NodeId};
use raftkv_net::{MemberQuery, QueryError, QueryReply};
use raftkv_wire::ClusterReport;

use super::initial::{InitialCluster, are_same_urls};

const DEFAULT_TOKEN: &str = "etcd-cluster";
/// The asked members may get the entry of an addition a moment after the operator has got the answer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);
const JOIN_PAUSE: Duration = Duration::from_millis(250);

/// A data directory without log entries.
#[derive(Clone, Copy)]
pub struct EmptyDirectory {
    /// The id that the directory has from an earlier attempt.
    pub instance: Option<InstanceId>,
    /// The directory may replace one that the member has lost.
    pub may_rejoin: bool,
}

pub struct RunningCluster {
    pub name: String,
    pub members: Arc<Members>,
    /// The log entry that names the members.
    index: LogIndex,
}

impl RunningCluster {
    /// The newest members that any node at `urls` knows.
    pub fn ask(query: &MemberQuery, urls: &[Url]) -> Result<RunningCluster, String> {
        let mut answers = Vec::new();
        let mut failures = Vec::new();
        for (url, answer) in urls.iter().zip(query.ask_all(urls)) {
            match answer {
                Ok(QueryReply {
                    cluster_name, report: ClusterReport { members: Some(members), index, .. }, ..
                }) => {
                    answers.push(RunningCluster { name: cluster_name, members, index });
                }
                Ok(_) => failures.push(format!("{url}: it belongs to no cluster yet")),
                // etcd takes the query for an incomplete request in HTTP.
                Err(QueryError::NoReply(error)) if error.kind() == std::io::ErrorKind::TimedOut => failures.push(
                    format!("{url}: it does not answer; etcd may run there, and raftkv can't join members of etcd"),
                ),
                Err(QueryError::Unreachable(error) | QueryError::NoReply(error)) => {
                    failures.push(format!("{url}: {error}"))
                }
            }
        }
        if urls.is_empty() {
            failures.push("--initial-cluster names no other member, and this one has no data".to_string());
        }
        let newest = answers.into_iter().max_by_key(|answer| answer.index);
        newest.ok_or_else(|| format!("cannot fetch cluster info from peer urls: {}", failures.join("; ")))
    }

    fn member_at(&self, urls: &[Url]) -> Option<&Member> {
        let members = &self.members;
        let is_listed_alike = |member: &&Member| match members.peer_urls(member.id) {
            [] => urls.iter().any(|url| members.lists_at(member, &url.address)),
            listed => listed == urls,
        };
        let resolves_alike = |member: &&Member| are_same_urls(members.peer_urls(member.id), urls);
        members.all().find(is_listed_alike).or_else(|| members.all().find(resolves_alike))
    }

    /// Refuses to form a cluster that already runs, unless it has formed with this directory. Returns the member's id if the
    /// directory is to rejoin.
    pub fn check_founder(
        &self,
        initial: &InitialCluster<'_>,
        directory: EmptyDirectory,
    ) -> Result<Option<NodeId>, String> {
        let Some(member) = self.member_at(initial.own_urls()) else { return Ok(None) };
        if member.instance.is_none() {
            return Err(
                "a running cluster has added this member; start it with --initial-cluster-state=existing".to_string()
            );
        }
        if member.id != initial.own_id() && self.may_have_other_token(initial.token()) {
            // The flags may describe a successor with another token. It can't form before the answering member has stopped.
            log::warn!(
                "a running cluster lists member {:x} at this peer URL, and this directory lacks its data. If that is a mistake, \
                 mount its volume, or remove the member and add it again. A new cluster forms only once all members start empty",
                member.id.get()
            );
            return Ok(None);
        }
        check_directory(member, directory)?;
        Ok((member.instance != directory.instance).then_some(member.id))
    }

    /// The ids of founders show their token. Those of a takeover and of added members don't, and etcd refuses each such member.
    fn may_have_other_token(&self, token: &str) -> bool {
        let has_token = |member: &Member| member.id == hashed_id(self.members.peer_urls(member.id), token);
        let is_taken_over = |member: &Member| member.instance.is_some_and(InstanceId::comes_from_takeover);
        token != DEFAULT_TOKEN && !self.members.all().any(|member| has_token(member) || is_taken_over(member))
    }

    fn added_id(&self, urls: &[Url], directory: EmptyDirectory) -> Result<NodeId, String> {
        let member = self.member_at(urls).ok_or_else(|| {
            let urls = url_texts(urls).join(",");
            format!("error validating peerURLs: the cluster has no member at {urls}; run etcdctl member add first")
        })?;
        check_directory(member, directory)?;
        Ok(member.id)
    }
}

/// A member that has lost its directory has lost its votes and its acknowledged entries.
fn check_directory(member: &Member, directory: EmptyDirectory) -> Result<(), String> {
    if member.instance.is_none() || member.instance == directory.instance || directory.may_rejoin {
        return Ok(());
    }
    Err(format!(
        "member {0:x} has already been bootstrapped, and this directory lacks its data. Check that its volume is mounted. If \
         the data is lost, run etcdctl member remove {0:x}, and add the member again; or start it with \
         RAFTKV_NODE_AUTO_REJOIN=on",
        member.id.get()
    ))
}

pub fn find_added_member(
    query: &MemberQuery,
    initial: &InitialCluster<'_>,
    directory: EmptyDirectory,
) -> Result<(NodeId, RunningCluster), String> {
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        let is_last_attempt = Instant::now() >= deadline;
        let running = RunningCluster::ask(query, &initial.other_urls());
        let found = running.and_then(|running| Ok((running.added_id(initial.own_urls(), directory)?, running)));
        if found.is_ok() || is_last_attempt {
            return found;
        }
        std::thread::sleep(JOIN_PAUSE);
    }
}
