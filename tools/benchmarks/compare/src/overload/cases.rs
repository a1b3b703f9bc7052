//! The list of the cases. A case is one scenario on one target.

use std::io;

use loadgen::link::Protocol;

use super::load::Flood;
use crate::cluster::Cluster;
use crate::generator::Endpoint;
use crate::systems::System;

pub struct Case {
    pub name: String,
    pub scenario: Scenario,
    pub target: Target,
}

impl Case {
    /// The name without the target.
    pub fn scenario_name(&self) -> &str {
        self.name.rsplit_once('/').expect("a name ends with its target").0
    }
}

#[derive(Clone, Copy)]
pub enum Scenario {
    /// The flood and the polite client use the same node, which has this role.
    Greedy(Option<Flood>, NodeRole),
    Tenants(TenantWork),
    Lasting,
    Distant,
    SlowLeader,
    Steady(Stress),
}

#[derive(Clone, Copy)]
pub enum NodeRole {
    Leader,
    Follower,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum TenantWork {
    Puts,
    Lists,
    Scripts,
    Watches,
}

#[derive(Clone, Copy)]
pub enum Stress {
    AllStarved,
    Flood,
    /// The first leader stays starved.
    OneStarved,
}

/// A system, and one of its ports.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Target {
    Native,
    Grpc,
    Etcd,
}

impl Target {
    pub const ALL: [Target; 3] = [Target::Native, Target::Grpc, Target::Etcd];

    pub fn name(self) -> &'static str {
        match self {
            Target::Native => "native",
            Target::Grpc => "grpc",
            Target::Etcd => "etcd",
        }
    }

    pub fn system(self) -> System {
        if self == Target::Etcd { System::Etcd } else { System::Raftkv }
    }

    /// A node that has this role now. Its clients stay there.
    pub fn endpoint(self, cluster: &Cluster, role: NodeRole) -> io::Result<Endpoint> {
        let protocol = if self == Target::Native { Protocol::Frames } else { Protocol::Grpc };
        let addresses = cluster.addresses(protocol);
        let at = match role {
            NodeRole::Leader => cluster.leader()?,
            NodeRole::Follower => (cluster.leader()? + 1) % addresses.len(),
        };
        Ok(Endpoint::new(&addresses[at], protocol))
    }
}

pub fn all() -> Vec<Case> {
    let mut cases = Vec::new();
    let mut add = |name: &str, scenario, targets: &[Target]| {
        cases.extend(targets.iter().map(|&target| Case {
            name: format!("{name}/{}", target.name()),
            scenario,
            target,
        }));
    };
    for (size, flood) in [("nothing", None), ("1KiB", Some(Flood::SMALL_VALUES)), ("1MB", Some(Flood::LARGE_VALUES))] {
        add(&format!("greedy/{size}/leader"), Scenario::Greedy(flood, NodeRole::Leader), &Target::ALL);
        add(&format!("greedy/{size}/follower"), Scenario::Greedy(flood, NodeRole::Follower), &Target::ALL);
    }
    add("tenants/puts", Scenario::Tenants(TenantWork::Puts), &Target::ALL);
    add("tenants/lists", Scenario::Tenants(TenantWork::Lists), &Target::ALL);
    add("tenants/scripts", Scenario::Tenants(TenantWork::Scripts), &[Target::Native]);
    add("tenants/watches", Scenario::Tenants(TenantWork::Watches), &[Target::Native]);
    add("lasting", Scenario::Lasting, &Target::ALL);
    add("distant", Scenario::Distant, &Target::ALL);
    add("slow-leader", Scenario::SlowLeader, &Target::ALL);
    add("steady/all-starved", Scenario::Steady(Stress::AllStarved), &[Target::Native]);
    add("steady/flood", Scenario::Steady(Stress::Flood), &[Target::Native]);
    add("steady/one-starved", Scenario::Steady(Stress::OneStarved), &[Target::Native]);
    cases
}
