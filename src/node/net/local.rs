//! The handles through which the other parts of a node see its network and its state.
//!
//! The node builds one [`LocalAccess`] while it starts. The HTTP port uses a clone of it, and so does the code that
//! runs a node as a replacement for etcd. Both run on their own threads.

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
