//! The lines of `raftkv status` about notices.

use std::collections::BTreeMap;

use raftkv_api::StoredData;
use raftkv_base::NodeId;
use raftkv_base::words::nodes;
use raftkv_health::ProblemKind;

/// A notice about the whole cluster comes from each node, and gets one line.
pub fn lines<'a>(reports: impl Iterator<Item = &'a StoredData>) -> String {
    let mut reporters: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for health in reports.filter_map(|stored| stored.health.as_ref()) {
        for notice in health.problems.iter().filter(|problem| problem.is_notice()) {
            let is_of_cluster = ProblemKind::from_code(&notice.code).is_some_and(is_about_cluster);
            reporters.entry(&notice.message).or_default().extend((!is_of_cluster).then_some(health.node));
        }
    }
    let line = |(message, ids): (&str, Vec<NodeId>)| {
        let source = nodes(&ids).map(|nodes| format!(" from {nodes}")).unwrap_or_default();
        raftkv_wire::sentence(&format!("notice{source}: {message}")) + "\n"
    };
    reporters.into_iter().map(line).collect()
}

fn is_about_cluster(kind: ProblemKind) -> bool {
    matches!(kind, ProblemKind::OlderMember | ProblemKind::UnreachedMember | ProblemKind::UpgradeHeld)
}
