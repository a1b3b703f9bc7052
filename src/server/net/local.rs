//! What the other threads of a node's process may know about its network.

use std::sync::Arc;

use super::{NodeTls, SharedRoster};
use crate::audit::AuditSink;
use crate::metrics::{NetCounters, Stages};
use crate::reads::Served;

#[derive(Clone)]
pub struct LocalAccess {
    pub counters: Arc<NetCounters>,
    pub stages: Option<Arc<Stages>>,
    pub tls: Option<NodeTls>,
    pub roster: SharedRoster,
    pub served: Arc<Served>,
    pub audit: Option<Arc<dyn AuditSink>>,
}
