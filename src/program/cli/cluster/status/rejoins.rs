//! The lines of `raftkv status` about members that have returned with a new data directory.

use std::collections::BTreeMap;
use std::time::Duration;

use raftkv_api::StoredData;
use raftkv_base::{NodeId, whole_ms};
use serde_json::{Value, json};

use crate::output::readable::Style;

/// The age of each member's last rejoin. A node forgets the rejoins at its restart, so the reports of all nodes count.
pub struct Rejoins(BTreeMap<NodeId, Duration>);

impl Rejoins {
    pub fn reported_by<'a>(nodes: impl Iterator<Item = &'a StoredData>) -> Rejoins {
        let mut ages = BTreeMap::new();
        for rejoin in nodes.flat_map(|stored| &stored.rejoins) {
            let age = ages.entry(rejoin.node).or_insert(rejoin.age);
            *age = rejoin.age.min(*age);
        }
        Rejoins(ages)
    }

    pub fn lines(&self, style: Style) -> String {
        let line = |(node, age): (&NodeId, &Duration)| {
            format!("node {node} rejoined with a new data directory {} ago\n", style.duration(*age))
        };
        self.0.iter().map(line).collect()
    }

    pub fn to_json(&self) -> Value {
        self.0.iter().map(|(node, age)| json!({ "node": node.get(), "age_ms": whole_ms(*age) })).collect()
    }
}
