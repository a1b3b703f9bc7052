//! Decides which node serves a request, and when. Pure: `control_flow::router` carries the decision out.
//!
//! # A request of an own client
//!
//! A stopping node refuses each new request, except a status. Otherwise, the request's route selects one row:
//!
//! | route | exception | the leader | a follower |
//! |---|---|---|---|
//! | status, node | | serves | serves |
//! | write, keep-alive | | serves | forwards\* |
//! | script | scripts are off: refuse | serves | forwards\* |
//! | members | a transfer during a hand-over: join that hand-over | serves | forwards\* |
//! | read | a poll at a node that serves no watches: refuse | serves | reads if the client allows that, or else forwards\* |
//! | login | no leader can confirm the users: log in unconfirmed | serves | reads |
//! | backup | the state gives no image: refuse; a stale image suffices: back up unconfirmed | serves | reads |
//!
//! \* The follower refuses instead if the client looks for the leader itself.
//!
//! A follower also forwards a read if its own state is unfit: see `may_read_own_state`. It then refuses a read round or a set of
//! watches, because those need its own state.
//!
//! All rows but the first need a leader, so these obstacles come before the last two columns:
//!
//! | obstacle | decision |
//! |---|---|
//! | the request could overtake an earlier request | move the earlier request on first, or hold |
//! | this node is no member, or leads without a state | refuse |
//! | no leader is known, the leader hands over, or the link for forwarding is down | hold |
//! | this new leader may lack the prefix of a request of Redis; the same holds for a peer's request | hold |
//!
//! # A request that a peer has forwarded
//!
//! A node never forwards such a request again. Its own state selects the row:
//!
//! | this node | status | transfer | other routes that need a leader | node |
//! |---|---|---|---|---|
//! | hands over in the request's term, even as it stops | serve | join | hold | hold |
//! | stops otherwise | serve | refuse | refuse | refuse |
//! | leads in the request's term, and has its state | serve | serve | serve\* | serve\* |
//! | is in any other state | serve | refuse | refuse | serve\* |
//!
//! \* The node refuses instead if the route is closed to peers: see [`Route::is_open_to_peers`].

use raftkv_api::access::Credentials;
use raftkv_api::views::IfNotLeadingView;
use raftkv_api::{ErrorCode, IfNotLeading, Reply, Request};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{NodeId, Role, Term};
use raftkv_interthread::events::ReplyAddress;

use crate::backups::why_no_stale_image;
use crate::cluster::availability::{can_confirm_login, no_leader_reply, why_no_member};
use crate::context::TurnContext;
use crate::control_flow::route::{BackupRoute, MembersRoute, ReadRoute, Route};
use crate::effects::Recipient;
use crate::forwarding::Forwarder;
use crate::reply;
use crate::snapshots::freeze::why_no_image;
use crate::watches::refusal_of_poll;

/// How a request reaches the router.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// An own client has just sent the request.
    New,
    /// The node has admitted the request of an own client before, and routes it again.
    Again,
    /// Like `Again`, and the request precedes all held requests of its connection.
    AgainInOrder,
    /// A peer has forwarded the request to the leader of this term.
    FromPeer(Term),
}

/// The next step of a request.
#[derive(Debug)]
pub enum Decision<'a> {
    /// This node serves the request, because it leads, or because the request needs no leader.
    Serve,
    /// This follower answers the read, after the leader has told it how far to apply the log (ReadIndex).
    ReadAsFollower,
    Forward(NodeId),
    /// The request of an own client waits until a leader is reachable, and its predecessors have gone on.
    Hold,
    /// The request of a peer waits for the end of this leader's hand-over, or until this leader knows the prefix for Redis.
    HoldForPeer(Term),
    Refuse(Reply),

    /// The client waits for the hand-over that is in progress.
    JoinTransfer(Option<NodeId>),
    /// This node judges the login by its applied users, which may be outdated.
    LogInUnconfirmed(&'a Credentials),
    /// This node serves the backup from its applied state, which may be outdated.
    BackUpUnconfirmed(BackupRoute<'a>),

    /// The leader has changed. The waiting requests go to the new leader, and then this request is routed again.
    RedirectEarlierRequests,
    /// This follower waits for its data. Its waiting reads go to the leader, and then this request is routed again.
    ForwardEarlierReads,
}

/// All facts on which a [`Decision`] depends.
pub struct RoutingFacts<'node, 'a> {
    pub request: &'a Request,
    pub recipient: Recipient,
    pub arrival: Arrival,
    pub turn: &'node TurnContext,
    pub forwarder: &'node Forwarder,
    pub runs_scripts: bool,
}

impl<'a> RoutingFacts<'_, 'a> {
    /// Follows the tables at the top of this file.
    #[inline(always)]
    pub fn decide(&self) -> Decision<'a> {
        let route = Route::from_request(self.request);
        if let Route::Status(_) = route {
            return Decision::Serve;
        }
        if let Arrival::FromPeer(term) = self.arrival {
            return self.for_peer(route, term);
        }
        if self.arrival == Arrival::New && self.turn.cluster.is_draining() {
            return self.refuse_while_stopping();
        }
        match route {
            Route::Status(_) | Route::Node(_) => Decision::Serve,
            Route::Write | Route::KeepAlive(_) => self.for_leader_only(),
            Route::Script(_) => self.for_script(),
            Route::Members(members) => self.for_members(members),
            Route::Read(read) => self.for_read(read),
            Route::Login(credentials) => self.for_login(credentials),
            Route::Backup(backup) => self.for_backup(backup),
        }
    }

    #[inline(always)]
    fn for_peer(&self, route: Route<'a>, term: Term) -> Decision<'a> {
        let cluster = &self.turn.cluster;
        let is_for_this_term = cluster.term() == term;
        // A leader hands over as it stops, and its successor can still serve the request.
        if cluster.raft().is_handing_over() && is_for_this_term {
            return match route {
                Route::Members(MembersRoute::Transfer { to }) => Decision::JoinTransfer(to),
                _ => Decision::HoldForPeer(term),
            };
        }
        if cluster.is_draining() {
            self.refuse_while_stopping()
        } else if !route.is_open_to_peers() {
            Decision::Refuse(reply::only_for_own_clients(cluster.leader()))
        } else if let Route::Node(_) = route {
            Decision::Serve
        } else if cluster.lacks_snapshot() {
            Decision::Refuse(no_leader_reply(self.turn))
        } else if cluster.raft().role() == Role::Leader && (is_for_this_term || mutant(Guard::ForwardInItsTerm)) {
            if self.forwarder.awaits_prefix(self.recipient) { Decision::HoldForPeer(term) } else { Decision::Serve }
        } else {
            // In a later term, the request could take effect after newer requests of the same client.
            Decision::Refuse(reply::forwarded_too_late(cluster.leader()))
        }
    }

    /// Decides about a request that no follower can answer.
    #[inline(always)]
    fn for_leader_only(&self) -> Decision<'a> {
        let rule = if self.recipient.waits_for_leader() { IfNotLeading::Forward } else { IfNotLeading::Refuse };
        self.find_obstacle().unwrap_or_else(|| self.choose_node(rule))
    }

    /// Decides about a read that the leader accepts from no peer. A follower answers it even if the client has not asked for that.
    fn for_this_node_only(&self) -> Decision<'a> {
        self.find_obstacle().unwrap_or_else(|| self.choose_node(IfNotLeading::Read))
    }

    fn for_script(&self) -> Decision<'a> {
        if self.runs_scripts {
            return self.for_leader_only();
        }
        Decision::Refuse(reply::scripts_off(self.turn.cluster.id(), self.turn.cluster.leader()))
    }

    fn for_members(&self, route: MembersRoute<'a>) -> Decision<'a> {
        if let MembersRoute::Transfer { to } = route
            && self.turn.cluster.raft().is_handing_over()
        {
            return self.keep_order().unwrap_or(Decision::JoinTransfer(to));
        }
        self.for_leader_only()
    }

    fn for_read(&self, route: ReadRoute<'a>) -> Decision<'a> {
        // A watch engine passes a waiting poll on only if the engine can't serve it.
        if matches!(route, ReadRoute::Changes | ReadRoute::WatchSet)
            && self.arrival == Arrival::New
            && self.request.describe().wait().is_some()
            && let Some(refusal) = refusal_of_poll(self.turn)
        {
            return Decision::Refuse(refusal);
        }
        if let Some(decision) = self.find_obstacle() {
            return decision;
        }
        if !self.recipient.takes_any_node() || self.may_read_own_state() {
            return self.choose_node(self.recipient.if_not_leading());
        }
        // A read round and a set of watches read this node's state after their reply, so the leader can't stand in.
        if self.recipient.origin().is_some_and(|origin| matches!(origin.address, ReplyAddress::Confirmation(_))) {
            self.refuse(ErrorCode::NotLeader, "this node's state serves no reads".to_string())
        } else if let ReadRoute::WatchSet = route {
            let id = self.turn.cluster.id();
            self.refuse(ErrorCode::NoLeader, format!("the state of node {id} serves no watches now; ask another node"))
        } else {
            self.choose_node(IfNotLeading::Forward)
        }
    }

    /// A read must not see a state that is known to be wrong, nor wait for a state that still comes from another node.
    /// And while the leader serves earlier reads of this node's clients, a later read here could see an older state.
    fn may_read_own_state(&self) -> bool {
        self.turn.cluster.raft().diverged().is_none()
            && !self.turn.cluster.awaits_data()
            && !self.forwarder.pending().has_follower_reads()
    }

    /// A login must also work without a leader, because an operator then needs it to read the status.
    fn for_login(&self, credentials: &'a Credentials) -> Decision<'a> {
        if can_confirm_login(&self.turn.cluster) {
            return self.for_this_node_only();
        }
        self.keep_order().unwrap_or(Decision::LogInUnconfirmed(credentials))
    }

    fn for_backup(&self, route: BackupRoute<'a>) -> Decision<'a> {
        if self.arrival != Arrival::New {
            return self.for_this_node_only();
        }
        let unfit = if route.may_be_stale() { why_no_stale_image(self.turn) } else { why_no_image(&self.turn.cluster) };
        if let Some(why) = unfit {
            self.refuse(ErrorCode::NoSnapshot, why)
        } else if route.may_be_stale() || mutant(Guard::ImageWaitsLikeRead) {
            Decision::BackUpUnconfirmed(route)
        } else {
            self.for_this_node_only()
        }
    }

    /// Returns a decision if the request can't go on now, whichever node leads.
    #[inline(always)]
    fn find_obstacle(&self) -> Option<Decision<'a>> {
        if let Some(decision) = self.keep_order() {
            return Some(decision);
        }
        let cluster = &self.turn.cluster;
        if cluster.raft().role() == Role::Leader && cluster.lacks_snapshot() {
            return Some(Decision::Refuse(no_leader_reply(self.turn)));
        }
        why_no_member(cluster).map(|why| Decision::Refuse(Reply::refused(ErrorCode::NoLeader, why, None)))
    }

    /// Returns a decision if the request could overtake an earlier request of its connection. An earlier request can wait in
    /// three places: at the former leader, among the held requests, or among this follower's reads. A redirect can add held
    /// requests, so the change of the leader is checked first.
    #[inline(always)]
    fn keep_order(&self) -> Option<Decision<'a>> {
        if self.arrival == Arrival::AgainInOrder {
            None
        } else if self.forwarder.has_leader_changed(&self.turn.cluster) {
            Some(Decision::RedirectEarlierRequests)
        } else if self.forwarder.is_overtaking(self.recipient, self.request) {
            Some(Decision::Hold)
        } else if self.recipient.takes_any_node() && self.turn.cluster.awaits_data() {
            Some(Decision::ForwardEarlierReads)
        } else {
            None
        }
    }

    #[inline(always)]
    fn choose_node(&self, if_not_leading: IfNotLeading) -> Decision<'a> {
        let cluster = &self.turn.cluster;
        // A leader that hands over names no leader, so it holds the request for its successor.
        let Some(leader) = cluster.leader() else { return Decision::Hold };
        if cluster.raft().role() == Role::Leader {
            return if self.forwarder.awaits_prefix(self.recipient) { Decision::Hold } else { Decision::Serve };
        }
        match if_not_leading.view() {
            IfNotLeadingView::Forward if cluster.peers().has_no_link(leader.id) => Decision::Hold,
            IfNotLeadingView::Forward => Decision::Forward(leader.id),
            IfNotLeadingView::Read => Decision::ReadAsFollower,
            IfNotLeadingView::Refuse => Decision::Refuse(reply::not_leader(leader)),
        }
    }

    #[cold]
    fn refuse_while_stopping(&self) -> Decision<'a> {
        Decision::Refuse(reply::shutting_down(self.turn.cluster.id(), self.turn.cluster.leader()))
    }

    #[cold]
    fn refuse(&self, code: ErrorCode, message: String) -> Decision<'a> {
        Decision::Refuse(Reply::refused(code, message, self.turn.cluster.leader()))
    }
}
