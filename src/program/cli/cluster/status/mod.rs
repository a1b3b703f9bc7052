//! `raftkv status`: a table of all nodes, what they store, and whether there is a leader.

mod check;
mod compatibility;
pub(crate) mod headline;
mod history;
pub(crate) mod latency;
mod leadership;
mod notices;
pub(crate) mod quorum;
mod quotas;
mod rejoins;
pub(crate) mod safe_to_stop;
pub(crate) mod storage;

use std::time::{Duration, Instant, SystemTime};

use bytes::BytesMut;
use clap::Args;
use raftkv_api::sentences::names_expired_certificate;
use raftkv_api::{ErrorCode, MemberList, Status};
use raftkv_base::{NodeId, Role, counted};
use raftkv_client::{Client, ClientSettings, ClusterStatus, Deadline, Error, Leading, Seen};
use raftkv_health::Problem;
use raftkv_health::check::{broken_links, mixed_clusters};

use self::check::Patience;
use self::safe_to_stop::Wait;
use super::member::listing::special_role;
use crate::arguments::client::ServerArgs;
use crate::arguments::units::Unit;
use crate::node::template::id_or_hostname;
use crate::output::readable::Style;
use crate::output::table::aligned;
use crate::output::{emit, print_error};
use crate::{Exit, output};

/// Members that only lack the last entries get this time for them.
const CATCH_UP: Duration = Duration::from_secs(2);
/// Pause between two rounds of questions.
const LOOK_AGAIN: Duration = Duration::from_millis(50);
/// The roles are left out if the leader takes longer to name them.
const MEMBERS_WITHIN: Duration = Duration::from_secs(1);

/// Shows all nodes of the cluster in a table
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv status
  raftkv status --server 10.0.0.1:5001 --json | jq .leader
  raftkv status --wait --timeout-ms 30000     returns as soon as there is a leader
  raftkv status --check                       the exit status is 0 only if all nodes are well
  raftkv status --latency                     how long each stage of a request takes, in each node
  raftkv status --latency --only --server 10.0.0.2:5001
  raftkv status --safe-to-stop 2 --wait && ssh two systemctl restart raftkv

Columns:
  ROLE        leader, follower, or during an election pre-candidate or candidate
              learner: gets the data, but does not count. joining: a learner that will become a voter automatically
              leaving: a change removes this voter. no member: the cluster has removed this node, or does not know it
              uncounted: the vote and the log of this node count in no majority
              ?: the node runs, but has refused the login or can't check it
              (lease): this leader answers reads without asking the other nodes
  TERM        rises with each election
  LEADER      the leader that this node knows
  COMMIT      the last log entry that this node knows to be on the disks of a majority
  APPLIED     the last log entry whose effect reads can see
  REVISION    counts the writes. ?: the node has restarted, and applies its log once there is a leader
  NOTE        problems of this node; empty if there are none. Without a leader: whether the node has data

Without a leader, a message names the next step.

Columns of the second table:
  SNAPSHOT    the age of the node's newest snapshot
  LOG         the size of the log on its disk, with the space that is ready for new entries
  DATA        the memory that the keys and values take
  DATA MAX    the memory that they may take; the node with the least memory decides
  DISK FREE   the free space on its disk
  HISTORY     the uncompressed size of the past versions, and the limit at which the oldest ones are compacted
  MEMORY MAX  the memory that the process may use; it follows the limit of the control group

Further lines say how far back an undo reaches, and which versions can read the data. They also name each quota that \
is nearly full, and each notice: a fact that is no fault of a node, such as a held upgrade or a rate limit at work.

Stages that --latency shows:
  decode              the network thread receives a request, and passes it on
  inbox wait          the request waits for the consensus thread
  append to durable   a batch goes to this node's disk; includes fsync
  fsync               one write and fsync of a batch
  send to ack         the leader sends entries to a follower, and gets its acknowledgement; includes the follower's disk
  commit to apply     a committed entry is applied
  apply to reply      the answer goes to the client's socket
COUNT is usually a number of requests. It counts batches for \"append to durable\" and \"fsync\", messages for \
\"send to ack\", and entries for \"commit to apply\". Percentiles may be up to 1/16 too high, and are never too low; \
MAX is exact.

Exit status: 0 the cluster has a leader, 1 no leader or a refused login, 3 no node can be reached. The status is 0 \
even if this command reaches only followers, because they forward requests to the leader.
With --check: 0 all nodes are well, 1 a node is not well or the login can't check that, 3 no node can be reached.
With --latency: 0 all nodes answered, 1 a node does not measure, 3 a node can't be reached.
With --safe-to-stop: 0 the node can be stopped, 1 the cluster needs the node or has no leader, 3 no node can be \
reached.")]
pub struct StatusArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Wait until the cluster has a leader. With --check, wait until all nodes are well. With --safe-to-stop, wait
    /// until that node can be stopped. --timeout-ms limits the wait
    #[arg(long)]
    wait: bool,
    /// Check that each member answers, follows the leader, has applied the committed log, and reports no problem.
    /// A notice or a full quota does not fail the check, because it is no fault of a node. Prints the reasons instead of the tables.
    /// With authentication, it needs the role monitor
    #[arg(long, conflicts_with_all = ["latency", "only", "safe_to_stop", "while_needed"])]
    check: bool,
    /// Show how long each stage of a request takes in each node: in the last minute, and since the node's start
    #[arg(long, conflicts_with = "wait")]
    latency: bool,
    /// With --latency: ask only the nodes that --server names, not the other nodes of their cluster
    #[arg(long, requires = "latency")]
    only: bool,
    /// Say whether the cluster can still write while this node is stopped. For that, the other nodes must be up, have
    /// the data, and have room for more. One of them must reach a quorum in both directions.
    /// The word hostname names the node of this host, as in raftkv node --id
    #[arg(long, value_name = "ID", conflicts_with = "latency")]
    #[arg(value_parser = |text: &str| id_or_hostname(text.trim()))]
    safe_to_stop: Option<NodeId>,
    /// With --safe-to-stop: wait without a time limit while the cluster needs the node. The wait also ends if it can't
    /// help: the node is no member, the cluster needs all its voters, all running voters wait to stop, or no leader answers a new
    /// connection within --timeout-ms
    #[arg(long, requires = "safe_to_stop", conflicts_with_all = ["wait", "latency"])]
    while_needed: bool,
    /// With --while-needed: first pause for this long, in milliseconds, so that a load balancer can drop the node
    #[arg(long, value_name = "MS", env = "RAFTKV_STOP_PAUSE_MS", hide_env_values = true, default_value_t = 0)]
    #[arg(value_parser = Unit::MS.within(0..=3_600_000), allow_negative_numbers = true)]
    stop_pause_ms: u64,
}

pub fn run(args: StatusArgs) -> Exit {
    for problem in args.server.certificates().iter().flat_map(|own| own.problems()) {
        print_error(&format!("this client: {problem}"));
    }
    if let Some(id) = args.safe_to_stop {
        let wait = if args.while_needed {
            Wait::WhileNeeded
        } else if args.wait {
            Wait::UntilTimeout
        } else {
            Wait::No
        };
        if wait == Wait::WhileNeeded && args.stop_pause_ms > 0 {
            // After the check, a pause would let the verdict grow stale.
            print_error(&format!("waiting: a load balancer gets {} ms to drop node {id}", args.stop_pause_ms));
            std::thread::sleep(Duration::from_millis(args.stop_pause_ms));
        }
        return safe_to_stop::run(&args.server, id, wait);
    }
    if args.check {
        return check::run(&args.server, if args.wait { Patience::UntilTimeout } else { Patience::CatchUp });
    }
    let mut client = args.server.client();
    if args.latency {
        let cluster_status = if args.only { only_named(&client) } else { client.cluster_status() };
        return latency::run(&client, cluster_status, args.server.answers.json);
    }
    let until = Instant::now() + client.settings().timeout;
    let (cluster_status, leading) = await_leader(&mut client, until, || args.wait);
    let members = members(&client, leading.as_ref());
    let stored = storage::ask(&client, &cluster_status);
    let next_step = leading.is_none().then(|| quorum::next_step(&client, &stored)).flatten();
    let mut out = BytesMut::new();
    match args.server.answers.json {
        true => {
            let mut object = output::cluster_status_json(&cluster_status, leading.as_ref(), members.as_ref());
            stored.add_to(&mut object);
            quorum::add_to(&mut object, next_step.as_ref());
            output::line(&mut out, &object);
        }
        false => {
            let style = Style::for_stdout();
            // Released scripts expect the table's head in the first line.
            if matches!(style, Style::Terminal) {
                out.extend_from_slice(headline::line(&stored, leading.as_ref(), members.as_ref()).as_bytes());
            }
            out.extend_from_slice(table(&cluster_status, members.as_ref(), style).as_bytes());
            out.extend_from_slice(stored.lines(SystemTime::now(), style).as_bytes());
            out.extend_from_slice(stored.quotas().map(quotas::lines).unwrap_or_default().as_bytes());
        }
    }
    stored.tell_denial();
    let exit = emit(&out).max(verdict(&cluster_status, leading.as_ref())).max(one_cluster(&cluster_status));
    quorum::tell(next_step.as_ref());
    exit
}

/// Asks only the nodes that the user named.
fn only_named(client: &Client) -> ClusterStatus {
    let look = |address: &String| {
        let status = client.status(address);
        Seen { address: address.clone(), id: status.as_ref().ok().map(|status| status.id), status }
    };
    ClusterStatus { nodes: client.addresses().iter().map(look).collect() }
}

/// The members as the leader sees them. `None`: there is no leader, or it does not answer soon.
pub fn members(client: &Client, leading: Option<&Leading>) -> Option<MemberList> {
    let leader = leading?;
    let addresses = match leader.unreachable_because {
        None => vec![leader.address.clone()],
        Some(_) => client.addresses().to_vec(),
    };
    let settings = client.settings();
    let ask_within =
        |timeout| client.sibling_at(addresses.clone(), ClientSettings { timeout, ..settings.clone() }).members();
    match ask_within(settings.timeout.min(MEMBERS_WITHIN)) {
        // The leader has answered, so a longer wait is worth its time.
        Err(error) if error.is(ErrorCode::RateLimited) => ask_within(settings.timeout).ok(),
        members => members.ok(),
    }
}

/// Asks all nodes again and again until one leads, `until` has passed, or `should_continue` returns false. Returns the last
/// result.
pub fn await_leader(
    client: &mut Client,
    until: Instant,
    mut should_continue: impl FnMut() -> bool,
) -> (ClusterStatus, Option<Leading>) {
    loop {
        let cluster_status = client.cluster_status();
        let leading = client.leading(&cluster_status);
        if leading.is_some()
            || login_refusal(&cluster_status).is_some()
            || Instant::now() >= until
            || !should_continue()
        {
            return (cluster_status, leading);
        }
        Deadline::until(until).pause(LOOK_AGAIN);
    }
}

/// The refusal of the client's login, if no node has answered otherwise.
pub fn login_refusal(cluster_status: &ClusterStatus) -> Option<&Error> {
    let errors: Option<Vec<&Error>> = cluster_status.nodes.iter().map(|seen| seen.status.as_ref().err()).collect();
    errors?.into_iter().find(|error| error.is_login_refusal())
}

fn one_cluster(cluster_status: &ClusterStatus) -> Exit {
    let statuses = cluster_status.nodes.iter().filter_map(|seen| seen.status.as_ref().ok());
    let Some(problem) = mixed_clusters(statuses) else { return Exit::Done };
    print_error(&problem.to_string());
    Exit::Refused
}

/// The exit status for the state of the cluster. If there is no leader, or this program can't reach it, a message on
/// standard error says so.
pub fn verdict(cluster_status: &ClusterStatus, leading: Option<&Leading>) -> Exit {
    if let Some(Leading { id, address, unreachable_because, .. }) = leading {
        if let Some(why) = unreachable_because {
            print_error(&format!(
                "node {id} leads, but can't be reached from here at {address} ({why}); the other nodes forward \
                 requests to it"
            ));
        }
        return Exit::Done;
    }
    let is_limited = |error: &&Error| error.is(ErrorCode::RateLimited);
    let limited = cluster_status.nodes.iter().filter_map(|seen| seen.status.as_ref().err()).find(is_limited);
    if let Some(error) = login_refusal(cluster_status).or(limited) {
        print_error(&format!("{}: {}", error.code(), output::sentence(error)));
        return Exit::Refused;
    }
    if cluster_status.nodes.iter().all(|seen| seen.status.is_err()) {
        if cluster_status
            .nodes
            .iter()
            .any(|seen| seen.status.as_ref().is_err_and(|error| error.is(ErrorCode::TlsRequired)))
        {
            print_error(
                "tls_required: name a client's certificates with --certs DIR or RAFTKV_CERTS. With \
                 --tls-mode login, a node needs only ca.pem in that folder. A node that runs as etcd also needs a client URL \
                 on this IP address",
            );
            return Exit::Refused;
        }
        if cluster_status
            .nodes
            .iter()
            .any(|seen| seen.status.as_ref().is_err_and(|error| error.is(ErrorCode::NoLeader)))
        {
            print_error("no leader; without one, the nodes that answer can't tell whether this login is right");
            print_error(&quorum::step_without_status());
            return Exit::Refused;
        }
        print_error(why_none_is_reached(cluster_status));
        return Exit::Unreachable;
    }
    let reached =
        cluster_status.nodes.iter().filter(|seen| seen.status.as_ref().err().is_none_or(concerns_login)).count();
    print_error(&format!(
        "no leader; {reached} of {} known nodes can be reached from here",
        cluster_status.nodes.len()
    ));
    Exit::Refused
}

/// Whether the node runs, but has refused the login or can't check it.
fn concerns_login(error: &Error) -> bool {
    error.is_login_refusal() || error.is(ErrorCode::NoLeader)
}

fn why_none_is_reached(cluster_status: &ClusterStatus) -> &'static str {
    let errors = || cluster_status.nodes.iter().filter_map(|seen| seen.status.as_ref().err());
    if errors().any(|error| matches!(error, Error::Refused(_))) {
        "no node has room for this client; try again, or raise --connections-max"
    } else if errors().any(|error| names_expired_certificate(&error.why())) {
        "no node can be reached, and a certificate has expired; next step: renew the certificates; see raftkv manual on-call"
    } else {
        "no node can be reached; is one running, and does --server or RAFTKV_SERVERS name it?"
    }
}

const HEADINGS: [&str; 10] =
    ["ID", "ADDRESS", "ROLE", "TERM", "LEADER", "COMMIT", "APPLIED", "REVISION", "UPTIME", "NOTE"];

/// A row for each node. `members` adds the roles of those that are no voters.
pub fn table(cluster_status: &ClusterStatus, members: Option<&MemberList>, style: Style) -> String {
    let mut rows = vec![HEADINGS.map(String::from)];
    rows.extend(cluster_status.nodes.iter().map(|seen| row(seen, cluster_status, members, style)));
    aligned(&rows)
}

fn row(seen: &Seen, cluster_status: &ClusterStatus, members: Option<&MemberList>, style: Style) -> [String; 10] {
    let id = seen.id.map_or("?".to_string(), |id| id.to_string());
    let address = seen.address.clone();
    match &seen.status {
        Ok(status) => [
            id,
            address,
            role(status, members),
            status.term.to_string(),
            status.leader.as_ref().map_or("-".to_string(), |leader| leader.id.to_string()),
            status.commit.to_string(),
            status.applied.to_string(),
            quorum::revision(status),
            style.duration(Duration::from_secs(status.uptime.as_secs())),
            note(status, cluster_status),
        ],
        Err(error) => {
            let none = || "-".to_string();
            let role = if concerns_login(error) { "?" } else { "unreachable" };
            [id, address, role.to_string(), none(), none(), none(), none(), none(), none(), error.why()]
        }
    }
}

/// A leader with a lease answers reads without asking the other nodes.
fn role(status: &Status, members: Option<&MemberList>) -> String {
    // A leader that removes itself leads until the change is complete.
    if status.role != Role::Leader
        && let Some(special) = members.and_then(|members| special_role(members, status.id))
    {
        return special.to_string();
    }
    format!("{}{}", status.role.as_str(), if status.holds_lease { " (lease)" } else { "" })
}

/// The NOTE column: the node's data and problems, the entries that it has not applied yet, and its broken links.
fn note(status: &Status, cluster_status: &ClusterStatus) -> String {
    let mut notes: Vec<String> = quorum::data_note(status).into_iter().chain(status.problems.clone()).collect();
    let behind = status.commit.0.saturating_sub(status.applied.0);
    if behind > 0 {
        notes.push(format!("{} not applied yet", counted(behind, "entry", "entries")));
    }
    let has_answered = |id: NodeId| cluster_status.nodes.iter().any(|seen| seen.id == Some(id) && seen.status.is_ok());
    notes.extend(broken_links(status, has_answered).iter().map(Problem::to_string));
    notes.join("; ")
}

#[cfg(test)]
pub mod tests {
    use raftkv_api::{Leader, MemberRole, MemberStatus, PeerStatus};
    use raftkv_base::{LogIndex, Revision, Term};
    use raftkv_client::Tried;

    use super::*;

    pub fn id(id: u32) -> NodeId {
        NodeId::new(id).unwrap()
    }

    pub fn node(number: u32, role: Role, term: u64) -> Seen {
        let address = format!("127.0.0.1:500{number}");
        Seen { address, id: Some(id(number)), status: Ok(Status { role, term: Term(term), ..status(number) }) }
    }

    pub fn status(number: u32) -> Status {
        let leader = Some(Leader { id: id(1), address: "127.0.0.1:5001".into() });
        let peer = PeerStatus {
            id: id(3),
            address: "c:1".into(),
            down_because: "refused".into(),
            matched: None,
            counted: true,
        };
        Status {
            id: id(number),
            cluster: "raftkv".into(),
            role: Role::Follower,
            term: Term(1),
            leader,
            commit: LogIndex(12),
            applied: LogIndex(11),
            last: LogIndex(12),
            revision: Revision(9),
            keys: 3,
            digest: 5,
            peers: vec![peer],
            version: "1".into(),
            problems: Vec::new(),
            scrub: Default::default(),
            uptime: Duration::from_secs(3661),
            holds_lease: false,
        }
    }

    pub fn silent(number: u32) -> Seen {
        let tried = vec![Tried { address: "c:1".into(), why: "connection refused".into() }];
        Seen { address: "c:1".into(), id: Some(id(number)), status: Err(Error::Unreachable { tried }) }
    }

    #[test]
    fn an_expired_certificate_leads_to_its_renewal() {
        let mut cluster_status = ClusterStatus { nodes: vec![silent(1), silent(2)] };
        assert!(why_none_is_reached(&cluster_status).contains("is one running"));
        if let Err(Error::Unreachable { tried }) = &mut cluster_status.nodes[1].status {
            tried[0].why = "its certificate has expired; renew it".to_string();
        }
        assert!(why_none_is_reached(&cluster_status).contains("renew the certificates"));
    }

    #[test]
    fn the_table_names_every_node_and_why_a_node_is_not_reached() {
        let cluster_status =
            ClusterStatus { nodes: vec![node(1, Role::Leader, 4), node(2, Role::Follower, 4), silent(3)] };
        assert_eq!(
            table(&cluster_status, None, Style::Pipe),
            "\
ID  ADDRESS         ROLE         TERM  LEADER  COMMIT  APPLIED  REVISION  UPTIME  NOTE
1   127.0.0.1:5001  leader       4     1       12      11       9         1h1m    1 entry not applied yet
2   127.0.0.1:5002  follower     4     1       12      11       9         1h1m    1 entry not applied yet
3   c:1             unreachable  -     -       -       -        -         -       connection refused
"
        );
    }

    #[test]
    fn a_node_that_is_no_voter_shows_its_membership() {
        let cluster_status = ClusterStatus { nodes: (1..=4).map(|number| node(number, Role::Follower, 4)).collect() };
        let member = |number, role| MemberStatus::new(id(number), "h:1".into(), role);
        let listed = vec![member(1, MemberRole::Voter), member(2, MemberRole::Learner), member(3, MemberRole::Joining)];
        let members = {
            let mut list = MemberList::default();
            list.members = listed;
            list
        };
        let shown = table(&cluster_status, Some(&members), Style::Pipe);
        for (row, role) in shown.lines().skip(1).zip(["follower", "learner", "joining", "no member"]) {
            assert!(row.contains(role), "{role}: {row}");
        }
        let json = output::cluster_status_json(&cluster_status, None, Some(&members));
        let roles: Vec<&str> =
            json["nodes"].as_array().unwrap().iter().filter_map(|node| node["member"].as_str()).collect();
        assert_eq!(roles, ["voter", "learner", "joining", "none"]);
        assert!(output::cluster_status_json(&cluster_status, None, None)["nodes"][0]["member"].is_null());
    }

    #[test]
    fn a_deposed_or_merely_named_leader_does_not_count() {
        let deposed = ClusterStatus { nodes: vec![node(1, Role::Leader, 4), node(2, Role::Candidate, 5)] };
        assert!(deposed.leader().is_none());
        let named = ClusterStatus { nodes: vec![node(2, Role::Follower, 4)] };
        assert!(named.leader().is_none());
        assert_eq!(verdict(&named, None), Exit::Refused);
        assert_eq!(verdict(&ClusterStatus { nodes: vec![silent(3)] }, None), Exit::Unreachable);
    }
}
