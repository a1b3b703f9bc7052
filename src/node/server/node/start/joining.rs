//! Asks a cluster to take in this new node, until it does. A thread of its own does this, because each attempt can take
//! seconds.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use raftkv_api::{ChangeRefusal, ErrorCode, MemberChange, Outcome, RefusedChange, Request};
use raftkv_base::NodeId;
use raftkv_client::{Client, ClientSettings, Deadline, Error};
use raftkv_interthread::SharedState;
use raftkv_net::Me;

use super::{Node, ResolvedStart};

/// Time limit for one attempt. After it, the log says why the node still waits.
const ATTEMPT: Duration = Duration::from_secs(3);
/// Pause between two attempts.
const PAUSE: Duration = Duration::from_secs(1);
/// A leader has dialed a node that root has added within this many pauses.
const LEADER_PAUSES_MAX: u32 = 10;

/// The thread that asks a cluster to add this node.
pub struct JoinThread {
    ends: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl JoinThread {
    /// Asks the nodes in `--join`.
    pub(super) fn begin(resolved: &ResolvedStart, node: &Node) -> io::Result<JoinThread> {
        let ResolvedStart { more, tls, seed, .. } = resolved;
        let ends = Arc::new(AtomicBool::new(false));
        let interrupt = Some(Arc::clone(&ends));
        let settings = ClientSettings { timeout: ATTEMPT, seed: *seed, interrupt, ..ClientSettings::default() };
        let client = Client::with_tls(more.join.clone(), settings, tls.as_ref().map(|tls| tls.certificates.clone()));
        let ask = {
            let ends = Arc::clone(&ends);
            let shared = Arc::clone(&node.access.shared);
            let me = node.me.clone();
            let may_rejoin = more.auto_rejoin;
            move || ask(client, me, may_rejoin, &shared, &ends)
        };
        Ok(JoinThread { ends, thread: thread::Builder::new().name("join".into()).spawn(ask)? })
    }

    /// Ends the thread, even if the cluster has not taken the node in.
    pub fn end(self) {
        self.ends.store(true, Ordering::Relaxed);
        if self.thread.join().is_err() {
            log::error!("the thread that asks to join has panicked");
        }
    }
}

/// Why the nodes refuse each other after all. They compare the names of their clusters.
fn another_name(client: &mut Client, name: &str) -> Option<String> {
    client.connect().ok()?;
    let address = client.server()?.0.to_string();
    let theirs = client.status(&address).ok()?.cluster;
    let is_ours = theirs.strip_prefix(name).is_some_and(|rest| rest.starts_with(' '));
    (!is_ours)
        .then(|| format!("{address} is a node of cluster {theirs}, and this one was started with --cluster {name}"))
}

/// A node without a login can't ask whether root has added it. So it warns only if no leader reaches it.
fn await_leader(id: NodeId, address: &str, shared: &SharedState, ends: &AtomicBool) {
    let commands = format!("raftkv member add {id}={address}, or raftkv member replace OLD_ID {id}={address}");
    log::info!("authentication is on, so this node waits for the leader, which dials it once root has run {commands}");
    for _ in 0..LEADER_PAUSES_MAX {
        Deadline { until: Instant::now() + PAUSE, interrupt: Some(ends) }.pause(PAUSE);
        if shared.status.leader_changes() > 0 || ends.load(Ordering::Relaxed) {
            return;
        }
    }
    log::warn!(
        "no leader has reached this node yet, and only root can add it; as root, run {commands}. If root has done so, check \
         that the cluster has a leader, and that the leader can reach {address}"
    );
}

fn ask(mut client: Client, me: Me, may_rejoin: bool, shared: &SharedState, ends: &AtomicBool) {
    let Me { id, instance, cluster_name, advertise: address, .. } = me;
    let change = MemberChange::Join { id, address: Arc::clone(&address), instance };
    let request = Request::ChangeMembersWithReason { change, force: false };
    let explain = |refused: RefusedChange| match refused.reason {
        Some(ChangeRefusal::OtherDirectory) if may_rejoin => format!(
            "its id is that of a member with another data directory. The node rejoins by itself when the leader reaches \
             it; if it had another address, run raftkv member move {id} {address}"
        ),
        _ => reason(&Error::Refused(refused.error)),
    };
    let mut said = String::new();
    while !ends.load(Ordering::Relaxed) {
        let asked = match another_name(&mut client, &cluster_name) {
            Some(why) => Err(why),
            None => match client.call(&request) {
                // Further attempts would only fill the cluster's audit log. The leader dials a node that root has added.
                Err(error) if error.is(ErrorCode::LoginRequired) || error.is(ErrorCode::PermissionDenied) => {
                    return await_leader(id, &address, shared, ends);
                }
                Ok(Outcome::ChangeRefused(refused)) => Err(explain(*refused)),
                answer => answer.map_err(|error| reason(&error)),
            },
        };
        match asked {
            Ok(_) => return log::info!("the cluster has taken this node in, and sends it the data"),
            Err(why) if why != said && !ends.load(Ordering::Relaxed) => {
                log::warn!("the cluster has not taken this node in yet; the node goes on asking: {why}");
                said = why;
            }
            Err(_) => {}
        }
        // A change with an unknown outcome may be asked for again: it names this directory.
        Deadline { until: Instant::now() + PAUSE, interrupt: Some(ends) }.pause(PAUSE);
    }
}

fn reason(error: &Error) -> String {
    match error {
        Error::OutcomeUnknown { address, why } => format!("{address}: {why}"),
        error => error.message(),
    }
}
