//! Describes each request for the router: its [`Route`] names the component that serves it. Pure.
//!
//! [`Route::from_request`] has no wildcard arm, so a new request fails to compile until it has a route. `decision` chooses the node for a
//! route, and `control_flow::router` moves the request there.

pub(crate) mod decision;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::{Credentials, Secret};
use raftkv_api::redis::ScriptCall;
use raftkv_api::views::RequestView;
use raftkv_api::{LeaseCommand, LogPoll, MemberChange, MemberRequest, Request, Routine, SlowCommand};
use raftkv_base::{LeaseId, LogIndex, NodeId};

/// A route borrows from its request, so a queue stores only the request, and computes the route again.
#[derive(Clone, Copy, Debug)]
pub enum Route<'a> {
    /// The receiving node answers at once, even while it stops.
    Status(StatusRoute),
    /// The receiving node answers after some work, and needs no leader.
    Node(NodeRoute<'a>),
    /// The leader appends the request to the log.
    Write,
    /// The leader renews the lease without a write if it can, and otherwise appends the request to the log.
    KeepAlive(LeaseId),
    /// The leader runs the script, and appends its effects to the log.
    Script(&'a Arc<ScriptCall>),
    /// The request waits for the proof that the state is new enough.
    Read(ReadRoute<'a>),
    /// The request waits like a read. Then the receiving node checks the credentials.
    Login(&'a Credentials),
    /// The request waits like a read. Then the receiving node exports its own state or log.
    Backup(BackupRoute<'a>),
    /// The leader lists or changes the members.
    Members(MembersRoute<'a>),
}

/// The kind of a read. It selects the source of the reply, after the confirmation.
#[derive(Clone, Copy, Debug)]
pub enum ReadRoute<'a> {
    /// The store alone.
    Keys,
    KeyTimeLeft(&'a Bytes),
    LeaseTimeLeft(LeaseId),
    Routine(&'a Routine),
    Changes,
    WatchSet,
}

#[derive(Clone, Copy, Debug)]
pub enum BackupRoute<'a> {
    Image { prefix: &'a Bytes },
    ExportImage { prefix: &'a Bytes },
    WholeImage,
    EtcdImage { taken_ms: u64, cluster_name: &'a str, may_be_stale: bool },
    Log(&'a LogPoll),
}

#[derive(Clone, Copy, Debug)]
pub enum MembersRoute<'a> {
    List { waits_to_stop: Option<NodeId> },
    Change { change: &'a MemberChange, force: bool },
    Transfer { to: Option<NodeId> },
}

#[derive(Clone, Copy, Debug)]
pub enum StatusRoute {
    Status,
    Scrub,
    Load {
        after_ms: u64,
    },
    /// Only the net thread knows the latencies and the traces.
    Measurements,
}

#[derive(Clone, Copy, Debug)]
pub enum NodeRoute<'a> {
    Snapshot { at_least: LogIndex },
    ImageChunk { image: u64, chunk: u32 },
    Storage,
    Report,
    Slow(SlowCommand),
    HashPassword(&'a Secret),
    OfMember { node: NodeId, question: MemberRequest },
}

impl<'a> Route<'a> {
    /// This function is inlined, so that the compiler merges its match with the caller's match on the route.
    #[inline(always)]
    pub fn from_request(request: &'a Request) -> Route<'a> {
        match request.view() {
            RequestView::Lease(&LeaseCommand::Keep(id)) => Route::KeepAlive(id),
            RequestView::Write(_)
            | RequestView::Writes(_)
            | RequestView::WriteGroup(_)
            | RequestView::Transaction(_)
            | RequestView::Lease(_)
            | RequestView::OpenSession
            | RequestView::Once { .. } => Route::Write,
            RequestView::Routine(routine) if routine.demands().writes => Route::Write,
            RequestView::Script(call) => Route::Script(call),

            RequestView::Get { .. }
            | RequestView::GetAt { .. }
            | RequestView::List { .. }
            | RequestView::Scan { .. } => Route::Read(ReadRoute::Keys),
            RequestView::Routine(routine) => Route::Read(ReadRoute::Routine(routine)),
            RequestView::KeyTimeLeft(key) => Route::Read(ReadRoute::KeyTimeLeft(key)),
            RequestView::LeaseTimeLeft(&lease) => Route::Read(ReadRoute::LeaseTimeLeft(lease)),
            RequestView::Changes(_) => Route::Read(ReadRoute::Changes),
            RequestView::WatchSet(_) => Route::Read(ReadRoute::WatchSet),
            RequestView::Login(credentials) => Route::Login(credentials),
            RequestView::Image { prefix } => Route::Backup(BackupRoute::Image { prefix }),
            RequestView::EtcdImage { taken_ms, cluster_name, may_be_stale } => {
                Route::Backup(BackupRoute::EtcdImage { taken_ms: *taken_ms, cluster_name, may_be_stale: *may_be_stale })
            }
            RequestView::ExportImage { prefix } => Route::Backup(BackupRoute::ExportImage { prefix }),
            RequestView::WholeImage => Route::Backup(BackupRoute::WholeImage),
            RequestView::Log(poll) => Route::Backup(BackupRoute::Log(poll)),

            RequestView::Members => Route::Members(MembersRoute::List { waits_to_stop: None }),
            RequestView::MembersBeforeStop { node } => {
                Route::Members(MembersRoute::List { waits_to_stop: Some(*node) })
            }
            RequestView::ChangeMembers { change, force } | RequestView::ChangeMembersWithReason { change, force } => {
                Route::Members(MembersRoute::Change { change, force: *force })
            }
            RequestView::Transfer { to } => Route::Members(MembersRoute::Transfer { to: *to }),

            RequestView::Status => Route::Status(StatusRoute::Status),
            RequestView::Scrub => Route::Status(StatusRoute::Scrub),
            RequestView::Load { after_ms } => Route::Status(StatusRoute::Load { after_ms: *after_ms }),
            RequestView::Latency | RequestView::Trace(_) => Route::Status(StatusRoute::Measurements),

            RequestView::Snapshot { at_least } => Route::Node(NodeRoute::Snapshot { at_least: *at_least }),
            RequestView::ImageChunk { image, chunk } => {
                Route::Node(NodeRoute::ImageChunk { image: *image, chunk: *chunk })
            }
            RequestView::Storage => Route::Node(NodeRoute::Storage),
            RequestView::Report => Route::Node(NodeRoute::Report),
            RequestView::Slow(&command) => Route::Node(NodeRoute::Slow(command)),
            RequestView::HashPassword(password) => Route::Node(NodeRoute::HashPassword(password)),
            RequestView::OfMember { node, question } => {
                Route::Node(NodeRoute::OfMember { node: *node, question: *question })
            }
        }
    }

    /// Whether this node accepts the request from another node, too.
    #[inline]
    pub fn is_open_to_peers(self) -> bool {
        match self {
            Route::Status(_) | Route::Write | Route::KeepAlive(_) | Route::Script(_) | Route::Members(_) => true,
            Route::Login(_) | Route::Backup(_) => false,
            Route::Read(read) => match read {
                ReadRoute::Keys
                | ReadRoute::KeyTimeLeft(_)
                | ReadRoute::LeaseTimeLeft(_)
                | ReadRoute::Routine(_)
                | ReadRoute::Changes => true,
                ReadRoute::WatchSet => false,
            },
            Route::Node(node) => match node {
                NodeRoute::Snapshot { .. } | NodeRoute::Storage | NodeRoute::Slow(SlowCommand::List) => true,
                NodeRoute::Slow(_)
                | NodeRoute::ImageChunk { .. }
                | NodeRoute::Report
                | NodeRoute::HashPassword(_)
                | NodeRoute::OfMember { .. } => false,
            },
        }
    }

    /// Whether the reply is a part of an image or of the log.
    #[inline]
    pub fn exports_data(self) -> bool {
        matches!(self, Route::Backup(_) | Route::Node(NodeRoute::ImageChunk { .. }))
    }
}

impl BackupRoute<'_> {
    /// Whether the client accepts an image that no leader has confirmed.
    pub fn may_be_stale(self) -> bool {
        matches!(self, BackupRoute::EtcdImage { may_be_stale: true, .. })
    }
}
