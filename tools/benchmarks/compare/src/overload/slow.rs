//! The cases that starve nodes of processor time, or count the changes of the leader.

use std::time::{Duration, Instant};
use std::{io, thread};

use loadgen::driver::Until;
use serde_json::{Value, json};

use super::cases::{NodeRole, Stress, Target};
use super::load::{self, Flood, WARMUP};
use super::results::ratio;
use crate::beside::{both, repeat_during, starve};
use crate::cluster::Cluster;
use crate::gateway;
use crate::generator::Endpoint;

/// The cluster has this time to replace a slow leader before the measurement begins.
const GRACE: Duration = Duration::from_secs(5);
/// The time of a change of the leader is as precise as this.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub fn slow_leader(cluster: &Cluster, target: Target, measured: Duration) -> io::Result<Value> {
    let before = load::polite(&client_endpoint(cluster, target)?, Until::Time { warmup: WARMUP, measured })?;
    let endpoint = client_endpoint(cluster, target)?;
    let leader = cluster.leader()?;
    let polite = || load::polite(&endpoint, Until::Time { warmup: GRACE, measured });
    let mut figures = observe_leader(cluster, || starve(cluster, &[leader], polite))?;
    for part in ["write", "read"] {
        figures[format!("{part}_ratio")] = ratio(&figures["polite"][part]["p50_ms"], &before[part]["p50_ms"]);
    }
    figures["before"] = before;
    Ok(figures)
}

pub fn steady(cluster: &Cluster, stress: Stress, measured: Duration) -> io::Result<Value> {
    let endpoint = client_endpoint(cluster, Target::Native)?;
    let until = Until::Time { warmup: Duration::ZERO, measured };
    let polite = || load::polite(&endpoint, until);
    let mut flood = Value::Null;
    let mut figures = observe_leader(cluster, || match stress {
        Stress::AllStarved => starve(cluster, &[0, 1, 2], polite),
        Stress::OneStarved => starve(cluster, &[cluster.leader()?], polite),
        Stress::Flood => {
            let (of_flood, of_polite) = both(|| Flood::SMALL_VALUES.load().run(&endpoint, until), polite)?;
            flood = of_flood;
            Ok(of_polite)
        }
    })?;
    figures["flood"] = flood;
    Ok(figures)
}

/// Clients of gRPC don't follow the leader. They use a follower, because no hand-over helps the clients of a starved node.
fn client_endpoint(cluster: &Cluster, target: Target) -> io::Result<Endpoint> {
    match target {
        Target::Native => Ok(Endpoint { follows_leader: true, ..target.endpoint(cluster, NodeRole::Leader)? }),
        Target::Grpc | Target::Etcd => target.endpoint(cluster, NodeRole::Follower),
    }
}

/// Asks a follower for its leader while the polite client runs. Returns the client's figures, and the changes.
fn observe_leader(cluster: &Cluster, polite: impl FnOnce() -> io::Result<Value> + Send) -> io::Result<Value> {
    let follower = Target::Grpc.endpoint(cluster, NodeRole::Follower)?.address;
    let ask = || gateway::status(&follower).ok()?["leader"].as_str().filter(|id| *id != "0").map(str::to_string);
    let mut last = ask();
    let mut changes_s = Vec::new();
    let begun = Instant::now();
    let polite = repeat_during(polite, || {
        thread::sleep(POLL_INTERVAL);
        if let Some(leader) = ask() {
            if last.as_ref().is_some_and(|last| *last != leader) {
                changes_s.push(begun.elapsed().as_secs_f64());
            }
            last = Some(leader);
        }
        Ok(())
    })?;
    Ok(json!({"polite": polite, "changes": changes_s.len(), "changes_s": changes_s}))
}
