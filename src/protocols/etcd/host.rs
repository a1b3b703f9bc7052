//! The interface through which a call reaches its node.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::{AccessMode, Caller, Identity, Secret};
use raftkv_api::{Answer, CapacityLimit, Error, Request};
use raftkv_base::{Members, Moment, NodeId, Revision};
use raftkv_interthread::call_limits::CallLimits;
use raftkv_interthread::counters::WatchCounters;
use raftkv_interthread::quota::SharedQuota;
use raftkv_interthread::watch_index::WatchIndex;
use raftkv_kv::View;

use crate::access::ReadNeeds;
use crate::messages::etcdserverpb::ResponseHeader;

/// The node, as one call sees it.
pub trait CallHost {
    /// The start of this turn, for the timers of a call. This time stands still while the process is stopped.
    fn now(&self) -> Moment;
    /// The start of this turn on the node's clock. That clock counts pauses, as the deadline of a client does.
    fn clock_at_turn(&self) -> Moment;
    /// The present time on the node's clock.
    fn sample_clock(&self) -> Moment;
    /// The time of day.
    fn unix_ms(&self) -> u64;
    /// A client reads a range that begins with `key`.
    fn note_read(&self, key: &[u8]);
    /// A header without a revision.
    fn header(&self) -> ResponseHeader;
    fn members(&self) -> Arc<Members>;
    /// The URL of a member's HTTP port, from its last handshake. Empty: it has no such port.
    fn url_of(&self, member: NodeId) -> Option<String>;
    fn leaderless_since(&self) -> Option<Moment>;
    /// Whether the node has had no leader for longer than an election takes.
    fn has_lost_leader(&self) -> bool;
    fn election_timeout(&self) -> Duration;
    /// The node answers each request within this time, unless it hangs.
    fn answers_within(&self) -> Duration;
    /// The highest noted revision, or 0. It includes each write that this port has acknowledged.
    fn known_revision(&self) -> Revision;
    fn note_revision(&self, revision: Revision);
    /// Whether the port has memory for further large answers.
    fn has_memory(&self) -> bool;
    /// Whether writes get `no_space`.
    fn is_full(&self) -> bool;
    fn quota(&self) -> &SharedQuota;
    fn limits(&self) -> &CallLimits;
    /// Whether the node's state differs from the majority's.
    fn is_diverged(&self) -> bool;
    /// Whether the cluster has removed this node. Its state then falls behind for ever.
    fn is_removed(&self) -> bool;
    fn count_refusal(&self, limit: CapacityLimit);
    /// Calls `read` with the node's own state, unless that is incomplete, wrong or within a long command. Fails if the rules of that
    /// state refuse `needs`.
    fn read(&self, caller: Caller, needs: &ReadNeeds, read: &mut dyn FnMut(View<'_>)) -> Result<(), Error>;
    /// The revision of the state in [`CallHost::read`].
    fn intact_revision(&self) -> Option<Revision>;
    /// A revision with all writes that were acknowledged before the call's input arrived. `None`: the node holds no lease.
    fn confirm_by_lease(&mut self) -> Option<Revision>;
    /// A read of the node's own state has visited this many keys or versions. They count against the share of `caller`.
    fn count_visits(&mut self, caller: Caller, visits: usize);
    /// Returns the answer if it is there at once. Otherwise [`crate::Call::on_answer`] gets it, with the same `part`. A request whose
    /// turn comes after the `deadline` gets `timeout`, and has no effect.
    fn ask(&mut self, part: u16, caller: Caller, request: Request, deadline: Option<Moment>) -> Option<Answer>;
    /// Whether a request of this call waits for the scheduler.
    fn is_queued(&self) -> bool;
    /// Drops these requests, and returns their number. They get no answer.
    fn withdraw(&mut self) -> usize;
    /// Makes the node answer the waiting poll of this call now.
    fn end_wait(&mut self);
    fn watch_index(&self) -> WatchIndex;
    fn watch_counters(&self) -> Arc<WatchCounters>;

    /// The number of changes of users and roles that this node has applied. The methods below use the same rules, which may lag.
    fn access_changes(&self) -> u64;
    fn access_mode(&self) -> AccessMode;
    /// Authentication is off, and no user has a home.
    fn ignores_logins(&self) -> bool;
    /// `None`: the token is unknown or has ended, or the node ignores logins.
    fn user_of_token(&mut self, token: &Secret) -> Option<Arc<Identity>>;
    /// The user of the connection's certificate.
    fn certified_user(&mut self) -> Option<Arc<Identity>>;
    /// Succeeds if this node has each change of the users that was acknowledged before the read with this `answer`.
    fn check_users_confirmed(&self, answer: Answer) -> Result<(), Error>;
    /// The error for a call without a user, if this node may only lack the user of the connection's certificate.
    fn doubt_about_certificate(&self) -> Option<Error>;
    /// `None`: the cluster has no signing key yet.
    fn sign_login(&self, caller: Caller) -> Option<String>;
    fn enforce(&self, caller: Caller, needs: &ReadNeeds) -> Result<(), Error>;
    /// Whether the caller has the rights, and consensus need not count or report the read.
    fn may_bypass_consensus(&self, caller: Caller, needs: &ReadNeeds) -> bool;
}
