//! What the other threads of a node's process may know about its network.

use std::sync::Arc;

use raftkv_metrics::{NetCounters, Stages};
use raftkv_shared::audit::AuditSink;
use raftkv_shared::reads::Served;

use super::{NodeTls, SharedRoster};

#[derive(Clone)]
pub struct LocalAccess {
    pub counters: Arc<NetCounters>,
    pub stages: Option<Arc<Stages>>,
    pub tls: Option<NodeTls>,
    pub roster: SharedRoster,
    pub served: Arc<Served>,
    pub audit: Option<Arc<dyn AuditSink>>,
}
