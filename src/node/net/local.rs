//! The handles through which a node's other threads see its network.

use std::sync::Arc;

use raftkv_interthread::SharedState;
use raftkv_interthread::audit::AuditSink;
use raftkv_metrics::{NetCounters, Stages};

use super::{NodeTls, SharedRoster};

#[derive(Clone)]
pub struct LocalAccess {
    pub counters: Arc<NetCounters>,
    pub stages: Option<Arc<Stages>>,
    pub tls: Option<NodeTls>,
    pub roster: SharedRoster,
    pub shared: Arc<SharedState>,
    pub audit: Option<Arc<dyn AuditSink>>,
}
