//! The contract between a *call* and its *host*. A call is one invocation of a method of etcd, such as Put. The host is
//! the event loop that drives the call, and gives it access to the node. The HTTP port implements the contract in
//! `http/etcd_node.rs`. The tests of this crate implement it without threads.
//!
//! The *scheduler* is the event loop's admission control: under load, a request waits there before it goes to
//! consensus. A *turn* is one pass through the event loop.

use std::sync::Arc;
use std::time::Duration;

use raftkv_api::access::{AccessMode, Caller, Identity, Secret};
use raftkv_api::{CapacityLimit, Error, ReplyResult, Request};
use raftkv_base::{Members, Moment, NodeId, Revision};
use raftkv_interthread::call_limits::CallLimits;
use raftkv_interthread::counters::WatchCounters;
use raftkv_interthread::defragment_calls::DefragmentCalls;
use raftkv_interthread::foreign_addresses::ForeignAddresses;
use raftkv_interthread::open_lists::OpenLists;
use raftkv_interthread::quota::SharedQuota;
use raftkv_interthread::watch_index::WatchIndex;
use raftkv_kv::View;

use crate::access::{ReadNeeds, TokenUser};
use crate::messages::etcdserverpb::ResponseHeader;
use crate::returning_calls::CallAttempt;
#[cfg(doc)]
use crate::{Call, CallProgress, ReturningCalls};

/// The node, as one call sees it. No method waits for the disk, for the network or for an answer of consensus.
///
/// A [`Call`] does no input or output, and works only when its host drives it. The host's duties:
///
/// 1. Create the call with [`Call::new`]. If the client has sent a timeout, call [`Call::set_deadline`] before you
///    first call [`Call::run`].
/// 2. Pass each message of the client to [`Call::on_message`], and the end of its input to [`Call::on_input_end`].
/// 3. Call [`Call::run`] whenever [`Call::is_ready`] is true, and serve other calls before you call it again. Check
///    [`Call::is_ready`] after each of the other steps too, because those steps only record events.
/// 4. Answer each request from [`ask`](Self::ask) once: in the return value of `ask`, or later through
///    [`Call::on_reply`] with the same `part`. A withdrawn request needs no reply, and neither does a request of a
///    call that has ended.
/// 5. Send the bytes in [`Call::output`], and remove them from there. A call with much unsent output is not ready, so a
///    slow client slows down its own call.
/// 6. After [`Call::run`] has returned [`CallProgress::Pauses`], call [`Call::on_pause_end`] about 10 ms later.
/// 7. Call [`Call::on_sweep`] about twice a second. The call checks its timeouts in these *sweeps*.
/// 8. After [`Call::run`] has returned [`CallProgress::Ended`], send the rest of the output and then the status, and
///    drop the call.
/// 9. To end a call with an error of the host, call [`Call::fail`] and continue with step 3. If the client has left,
///    call [`Call::cancel`]. Never just drop a running call: it may have to clean up first, for example by deleting the
///    key of a lock.
pub trait CallHost {
    // ---- clocks ------------------------------------------------------------------------------------------------

    /// The start of this turn of the loop, for the call's own timers. This clock stands still while the process is
    /// paused, so that a pause does not look like a hung node.
    fn now(&self) -> Moment;
    /// The start of this turn on the node's clock, for the client's deadline. This clock counts pauses, as the client
    /// does.
    fn clock_at_turn(&self) -> Moment;
    /// Like [`CallHost::clock_at_turn`], but reads the clock anew.
    fn sample_clock(&self) -> Moment;
    /// The wall-clock time.
    fn unix_ms(&self) -> u64;

    // ---- requests to consensus ---------------------------------------------------------------------------------

    /// Sends a request to the node. Returns the answer if the node has it at once. A call may send several requests
    /// together, and `part` numbers them. If the request still waits for the scheduler at the `deadline`, it fails with
    /// `timeout` and has no effect.
    fn ask(&mut self, part: u16, caller: Caller, request: Request, deadline: Option<Moment>) -> Option<ReplyResult>;
    /// The node answers each admitted request within this time, unless it hangs.
    fn answers_within(&self) -> Duration;
    /// Whether a request of this call still waits for the scheduler to admit it.
    fn is_queued(&self) -> bool;
    /// Drops the requests of this call that still wait for the scheduler, and returns their number.
    fn withdraw(&mut self) -> usize;
    /// Makes the node answer this call's waiting poll now. A *poll* is a request that waits for keys to change.
    fn end_wait(&mut self);

    // ---- reads of the node's own state -------------------------------------------------------------------------

    /// Calls `read` under the read lock of the state. Fails if `caller` lacks a right in `needs`. The check uses the
    /// access rules in that same state.
    ///
    /// This method returns `Ok` without calling `read` while the state is unreadable. The state is unreadable if it is
    /// incomplete, if it has diverged, or if the node has applied only a part of a long command.
    fn read(&self, caller: Caller, needs: &ReadNeeds, read: &mut dyn FnMut(View<'_>)) -> Result<(), Error>;
    /// The revision of the node's own state, or `None` while that state is unreadable.
    fn intact_revision(&self) -> Option<Revision>;
    /// If this node leads and holds a leader lease, returns a revision that is new enough for a linearizable read. That
    /// revision includes every write that was acknowledged before the call's input arrived.
    fn confirm_by_lease(&mut self) -> Option<Revision>;
    /// The highest revision that any call of this port has passed to `note_revision`, or 0. This revision includes each
    /// write that the port has acknowledged. Serializable reads wait for this revision, so that a client reads its own
    /// writes.
    fn known_revision(&self) -> Revision;
    /// Raises [`CallHost::known_revision`] to `revision`.
    fn note_revision(&self, revision: Revision);
    /// The index in which a Watch stream registers its ranges.
    fn watch_index(&self) -> WatchIndex;

    // ---- the cluster and the node's condition ------------------------------------------------------------------

    /// The header for a response. Its revision is 0.
    fn header(&self) -> ResponseHeader;
    fn members(&self) -> Arc<Members>;
    /// The URL of a member's HTTP port, from the last handshake with that member. It is empty if the member has no such
    /// port, and `None` if there has been no handshake.
    fn url_of(&self, member: NodeId) -> Option<String>;
    /// The addresses of members that clients must not get.
    fn foreign_addresses(&self) -> ForeignAddresses {
        ForeignAddresses::default()
    }
    /// The time since which the node has had no leader, or `None` while it knows a leader.
    fn leaderless_since(&self) -> Option<Moment>;
    /// Whether the node has had no leader for longer than an election takes.
    fn has_lost_leader(&self) -> bool;
    /// Whether a new write would have to wait for a quorum: the node has no leader, or is about to give up on it. It is
    /// false on a stopping node, which refuses writes at once.
    fn lacks_quorum(&self) -> bool;
    /// Whether a node that [has lost its leader](Self::has_lost_leader) has also heard no majority for that time.
    fn hears_no_majority(&self) -> bool;
    /// Passes `attempt` and the call's connection to [`ReturningCalls::note`] of the port's table.
    fn is_returning(&self, attempt: &CallAttempt) -> bool;
    fn election_timeout(&self) -> Duration;
    /// Whether the node refuses puts with `no_space`.
    fn is_full(&self) -> bool;
    /// Whether the node's state differs from the majority's.
    fn is_diverged(&self) -> bool;
    /// Whether the cluster has removed this node. Its state then gets no further changes.
    fn is_removed(&self) -> bool;
    /// Whether the node is empty, rejoins or joins, and so lacks a vote that it is meant to have.
    fn awaits_vote(&self) -> bool;
    /// Whether the node's pending log entries have made no progress for several seconds.
    fn is_stalled(&self) -> bool;

    // ---- limits and metrics ------------------------------------------------------------------------------------

    fn limits(&self) -> &CallLimits;
    fn quota(&self) -> &SharedQuota;
    fn open_lists(&self) -> &Arc<OpenLists>;
    fn defragment_calls(&self) -> &DefragmentCalls;
    /// Whether the port has memory for an answer of this size. If not, the call must wait, and the port counts that wait.
    fn request_answer_memory(&self, bytes: usize) -> bool;
    /// The size of the events for which the port has memory now. `usize::MAX`: it has memory for any response.
    fn event_bytes_max(&self) -> usize;
    /// Notes that events wait for memory, so that the port closes the clients that have stopped reading.
    fn count_memory_wait(&self);
    /// Charges `caller` for the keys or versions that a read has visited, so that the scheduler shares the node fairly.
    fn count_visits(&mut self, caller: Caller, visits: usize);
    /// Counts in the metrics that a call has reached this limit.
    fn count_refusal(&self, limit: CapacityLimit);
    /// Offers the first key of a read to the node's samples of frequently read keys.
    fn note_read(&self, key: &[u8]);
    fn watch_counters(&self) -> Arc<WatchCounters>;

    // ---- users and rights: all of these use the rules that this node has applied, which may lag ----------------

    /// The number of changes of users and roles that this node has applied. It is 0 if the cluster has never had a
    /// user.
    fn access_changes(&self) -> u64;
    fn access_mode(&self) -> AccessMode;
    /// Whether a login makes no difference, because authentication is off and no user has a home (a private key
    /// prefix).
    fn ignores_logins(&self) -> bool;
    /// Counts as a use of the token, which renews it.
    fn user_of_token(&mut self, token: &Secret) -> TokenUser;
    /// The user that the connection's certificate names.
    fn certified_user(&mut self) -> Option<Arc<Identity>>;
    /// See [`raftkv_interthread::users::check_users_confirmed`].
    fn check_users_confirmed(&self, reply: ReplyResult) -> Result<(), Error>;
    /// The connection's certificate may name a new user, and this node may not have applied that user's creation yet.
    /// In that case, this method returns an error that tells the client to try again.
    fn doubt_about_certificate(&self) -> Option<Error>;
    /// Whether the connection has a certificate, and this node may lack the home of its user.
    fn may_lack_home(&self) -> bool;
    /// See [`raftkv_interthread::users::starting::check_prefixes_known`].
    fn check_prefixes_known(&self, answer: &ReplyResult) -> Result<(), Error>;
    /// Makes a token for `caller`. Returns `None` if the cluster has no signing key yet.
    fn sign_login(&self, caller: Caller) -> Option<String>;
    /// Fails if `caller` lacks a right in `needs`.
    fn enforce(&self, caller: Caller, needs: &ReadNeeds) -> Result<(), Error>;
    /// Whether a read may run without consensus. The caller must have the rights in `needs`. The caller must also be
    /// free of the rate limits that consensus enforces.
    fn may_bypass_consensus(&self, caller: Caller, needs: &ReadNeeds) -> bool;
}
