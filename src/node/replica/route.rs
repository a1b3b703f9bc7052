//! The route of each request through the replica.
//!
//! [`Route::of`] has no wildcard arm, so a new request fails to compile until it has a route. `coordination::router` follows the routes.

use std::sync::Arc;

use bytes::Bytes;
use raftkv_api::access::{Credentials, Secret};
use raftkv_api::redis::ScriptCall;
use raftkv_api::views::{IfNotLeadingView, RequestView};
use raftkv_api::{
    ErrorCode, IfNotLeading, Leader, LeaseCommand, LogPoll, MemberChange, MemberRequest, Reply, Request, Routine,
    SlowCommand,
};
use raftkv_base::{LeaseId, LogIndex, NodeId, Role};

#[derive(Clone, Copy, Debug)]
pub enum Route<'a> {
    /// The request needs the leader: the leader serves it, or confirms that this node may.
    Cluster(ClusterRoute<'a>),
    /// The receiving node answers at once, even while it stops.
    Status(StatusRoute),
    /// The receiving node answers after some work, and needs no leader.
    Node(NodeRoute<'a>),
}

#[derive(Clone, Copy, Debug)]
pub enum ClusterRoute<'a> {
    /// The leader appends the request to the log.
    Write,
    /// The leader renews the lease without a write if it can, and otherwise appends the request to the log.
    KeepAlive(LeaseId),
    /// The leader runs the script, and appends its effects to the log.
    Script(&'a Arc<ScriptCall>),
    /// The request waits for the proof that the state is new enough.
    Read(ReadRoute<'a>),
    /// The leader lists or changes the members.
    Members(MembersRoute<'a>),
}

/// The kind of a read. It decides which component answers after the confirmation.
#[derive(Clone, Copy, Debug)]
pub enum ReadRoute<'a> {
    /// The store alone.
    Keys,
    KeyTimeLeft(&'a Bytes),
    LeaseTimeLeft(LeaseId),
    Routine(&'a Routine),
    Changes,
    WatchSet,
    Login(&'a Credentials),
    Backup(BackupRoute<'a>),
}

#[derive(Clone, Copy, Debug)]
pub enum BackupRoute<'a> {
    Image { prefix: &'a Bytes },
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
    pub fn of(request: &'a Request) -> Route<'a> {
        match request.view() {
            RequestView::Lease(&LeaseCommand::Keep(id)) => Route::Cluster(ClusterRoute::KeepAlive(id)),
            RequestView::Write(_)
            | RequestView::Writes(_)
            | RequestView::Run(_)
            | RequestView::Transaction(_)
            | RequestView::Lease(_)
            | RequestView::OpenSession
            | RequestView::Once { .. } => Route::Cluster(ClusterRoute::Write),
            RequestView::Routine(routine) if routine.demands().writes => Route::Cluster(ClusterRoute::Write),
            RequestView::Script(call) => Route::Cluster(ClusterRoute::Script(call)),

            RequestView::Get { .. }
            | RequestView::GetAt { .. }
            | RequestView::List { .. }
            | RequestView::Scan { .. } => Route::read(ReadRoute::Keys),
            RequestView::Routine(routine) => Route::read(ReadRoute::Routine(routine)),
            RequestView::KeyTimeLeft(key) => Route::read(ReadRoute::KeyTimeLeft(key)),
            RequestView::LeaseTimeLeft(&lease) => Route::read(ReadRoute::LeaseTimeLeft(lease)),
            RequestView::Changes(_) => Route::read(ReadRoute::Changes),
            RequestView::WatchSet(_) => Route::read(ReadRoute::WatchSet),
            RequestView::Login(credentials) => Route::read(ReadRoute::Login(credentials)),
            RequestView::Image { prefix } => Route::backup(BackupRoute::Image { prefix }),
            RequestView::EtcdImage { taken_ms, cluster_name, may_be_stale } => {
                Route::backup(BackupRoute::EtcdImage { taken_ms: *taken_ms, cluster_name, may_be_stale: *may_be_stale })
            }
            RequestView::WholeImage => Route::backup(BackupRoute::WholeImage),
            RequestView::Log(poll) => Route::backup(BackupRoute::Log(poll)),

            RequestView::Members => Route::members(MembersRoute::List { waits_to_stop: None }),
            RequestView::MembersBeforeStop { node } => {
                Route::members(MembersRoute::List { waits_to_stop: Some(*node) })
            }
            RequestView::ChangeMembers { change, force } | RequestView::ChangeMembersWithReason { change, force } => {
                Route::members(MembersRoute::Change { change, force: *force })
            }
            RequestView::Transfer { to } => Route::members(MembersRoute::Transfer { to: *to }),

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

    #[inline(always)]
    fn read(route: ReadRoute<'a>) -> Route<'a> {
        Route::Cluster(ClusterRoute::Read(route))
    }

    #[inline(always)]
    fn backup(route: BackupRoute<'a>) -> Route<'a> {
        Route::read(ReadRoute::Backup(route))
    }

    #[inline(always)]
    fn members(route: MembersRoute<'a>) -> Route<'a> {
        Route::Cluster(ClusterRoute::Members(route))
    }

    /// `None`: the request is no read.
    #[inline(always)]
    pub fn as_read(self) -> Option<ReadRoute<'a>> {
        if let Route::Cluster(ClusterRoute::Read(route)) = self { Some(route) } else { None }
    }

    /// Whether this node accepts the request from another node, too.
    #[inline]
    pub fn is_open_to_peers(self) -> bool {
        match self {
            Route::Status(_) => true,
            Route::Cluster(
                ClusterRoute::Write | ClusterRoute::KeepAlive(_) | ClusterRoute::Script(_) | ClusterRoute::Members(_),
            ) => true,
            Route::Cluster(ClusterRoute::Read(read)) => match read {
                ReadRoute::Keys
                | ReadRoute::KeyTimeLeft(_)
                | ReadRoute::LeaseTimeLeft(_)
                | ReadRoute::Routine(_)
                | ReadRoute::Changes => true,
                ReadRoute::WatchSet | ReadRoute::Login(_) | ReadRoute::Backup(_) => false,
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

    /// Whether the answer is a part of an image or of the log.
    #[inline]
    pub fn exports_data(self) -> bool {
        matches!(
            self,
            Route::Cluster(ClusterRoute::Read(ReadRoute::Backup(_))) | Route::Node(NodeRoute::ImageChunk { .. })
        )
    }
}

impl<'a> ClusterRoute<'a> {
    /// The route of a request that has waited for a leader. A route borrows from its request, so no queue can store both.
    pub fn of_held(request: &'a Request) -> ClusterRoute<'a> {
        let Route::Cluster(route) = Route::of(request) else { unreachable!("no other request waits for a leader") };
        route
    }
}

/// A node's decision about a request.
pub enum Decision {
    /// This node leads, and accepts the request.
    Accept,
    /// Forward the request to the leader.
    Forward(Leader),
    /// This node answers the read, after the leader has told it how far to apply the log.
    ReadHere,
    Refuse(Reply),
    /// No leader is known. The request waits for one, or is refused with the known reasons.
    NoLeader,
}

/// Decides about a request of this node's own client. A leader that hands over passes `None` as the `leader`, and so
/// accepts nothing.
pub fn decide(role: Role, leader: Option<Leader>, if_not_leading: IfNotLeading) -> Decision {
    match (role, leader, if_not_leading.view()) {
        (Role::Leader, Some(_), _) => Decision::Accept,
        (_, Some(leader), IfNotLeadingView::Forward) => Decision::Forward(leader),
        (_, Some(_), IfNotLeadingView::Read) => Decision::ReadHere,
        (_, Some(leader), IfNotLeadingView::Refuse) => {
            let message = format!(
                "the node that was asked does not lead, node {} at {} does; ask there",
                leader.id, leader.address
            );
            Decision::Refuse(Reply::refused(ErrorCode::NotLeader, message, Some(leader)))
        }
        (_, None, _) => Decision::NoLeader,
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::Instruction;

    use super::*;
    use crate::testing::{get, put};

    #[test]
    fn a_node_that_does_not_lead_forwards_unless_told_otherwise() {
        let leader = Leader { id: NodeId::new(2).unwrap(), address: "h:1".into() };
        let follower = |asked| decide(Role::Follower, Some(leader.clone()), asked);
        assert!(matches!(decide(Role::Leader, None, IfNotLeading::Refuse), Decision::NoLeader), "it hands over");
        assert!(matches!(decide(Role::Leader, Some(leader.clone()), IfNotLeading::Read), Decision::Accept));
        assert!(matches!(follower(IfNotLeading::Forward), Decision::Forward(to) if to == leader));
        assert!(matches!(follower(IfNotLeading::Read), Decision::ReadHere));
        let Decision::Refuse(reply) = follower(IfNotLeading::Refuse) else { panic!("not refused") };
        assert_eq!((reply.result.unwrap_err().code, reply.leader), (ErrorCode::NotLeader, Some(leader)));
        assert!(matches!(decide(Role::Candidate, None, IfNotLeading::Read), Decision::NoLeader));
    }

    #[test]
    fn a_routine_takes_the_route_of_a_write_only_if_it_writes() {
        assert!(matches!(Route::of(&Instruction::Delete("k".into()).into()), Route::Cluster(ClusterRoute::Write)));
        assert!(matches!(Route::of(&Instruction::Survey("k".into()).into()).as_read(), Some(ReadRoute::Routine(_))));
    }

    #[test]
    fn a_peer_may_ask_about_this_node_but_gets_no_image_and_no_report() {
        for request in [put(), get(), Request::Status, Request::Storage, Request::Slow(SlowCommand::List)] {
            assert!(Route::of(&request).is_open_to_peers(), "{request:?}");
        }
        for request in [Request::WholeImage, Request::ImageChunk { image: 1, chunk: 1 }, Request::Report] {
            assert!(!Route::of(&request).is_open_to_peers(), "{request:?}");
        }
    }
}
