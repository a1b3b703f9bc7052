//! The output of a turn, and the addresses of replies.

use std::sync::Arc;

use raftkv_api::access::Caller;
use raftkv_api::redis::ScriptClient;
use raftkv_api::{IfNotLeading, Reply, ReplyResult};
use raftkv_auth::logins::PasswordJob;
use raftkv_base::{ClusterId, LogIndex, Members, Moment, NodeId, Step};
use raftkv_interthread::audit::AuditEvent;
use raftkv_interthread::events::{KnownMembers, Origin, RedisMark, ToNet};
use raftkv_kv::Frozen;
use raftkv_kv::apply::ApplyError;
use raftkv_raft::Outputs;

use crate::jobs::{FrozenState, NodeRequest, ReclaimTask};
use raftkv_interthread::script_jobs::ScriptJob;

/// The address of a reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// A client of this node.
    Client(Origin, IfNotLeading),
    /// Another node that has forwarded a request of its client. `proves_lead`: see [`raftkv_raft::Raft::is_lead_proven_by`].
    Peer { from: NodeId, id: u64, caller: Caller, proves_lead: bool, is_interleaved: bool, redis_mark: RedisMark },
    /// One run of a script at this leader, whose effects are the write.
    Script { number: u64, caller: Caller },
}

impl Recipient {
    pub fn caller(self) -> Caller {
        match self {
            Recipient::Client(origin, _) => origin.requester.caller,
            Recipient::Peer { caller, .. } | Recipient::Script { caller, .. } => caller,
        }
    }

    /// The position of the request on its connection, if the connection is one of this node.
    pub fn origin(self) -> Option<Origin> {
        match self {
            Recipient::Client(origin, _) => Some(origin),
            Recipient::Peer { .. } | Recipient::Script { .. } => None,
        }
    }

    /// Whether the request is a read that keeps its place among the writes: see `reads::interleaved`.
    #[inline]
    pub(crate) fn is_interleaved(self) -> bool {
        matches!(
            self,
            Recipient::Client(Origin { is_interleaved: true, .. }, _) | Recipient::Peer { is_interleaved: true, .. }
        )
    }

    #[inline]
    pub(crate) fn redis_mark(self) -> RedisMark {
        match self {
            Recipient::Client(Origin { redis_mark, .. }, _) | Recipient::Peer { redis_mark, .. } => redis_mark,
            Recipient::Script { .. } => RedisMark::ANY_PREFIX,
        }
    }

    /// Sorts the requests of each peer in the order in which that peer has forwarded them. A peer of version 0.3.5 repeats a refused
    /// request only if it has the replies to all earlier writes and interleaved reads of that connection.
    pub(crate) fn forwarding_order(self) -> u64 {
        if let Recipient::Peer { id, .. } = self { id } else { 0 }
    }

    /// Names a client of this node for the leader's queue of scripts.
    pub(crate) fn script_client(self) -> Option<ScriptClient> {
        let Origin { address, requester, .. } = self.origin()?;
        // No loop has slots that reach these bits.
        let loop_bits = u64::from(address.loop_id().0) << 24;
        let connection = loop_bits | address.connection().map_or(0, |id| id.number());
        Some(ScriptClient { address: requester.address(), connection })
    }

    /// How a node that does not lead treats the request. A node passes on only the requests of its own clients.
    #[inline]
    pub(crate) fn if_not_leading(self) -> IfNotLeading {
        match self {
            Recipient::Client(_, rule) => rule,
            Recipient::Peer { .. } | Recipient::Script { .. } => IfNotLeading::Refuse,
        }
    }

    /// Whether this client waits for a leader. Others look for it themselves, and get a reply at once.
    pub fn waits_for_leader(self) -> bool {
        matches!(self, Recipient::Client(_, IfNotLeading::Forward | IfNotLeading::Read))
    }

    pub fn takes_any_node(self) -> bool {
        matches!(self, Recipient::Client(_, IfNotLeading::Read))
    }
}

/// The requests of a turn to the other threads. The caller empties it after each turn, except for deferred entries.
#[derive(Debug, Default)]
pub struct Effects {
    /// The requests of consensus. [`crate::Replica::end_turn`] carries out those for the replica and the network. It leaves
    /// the requests to the disk, the changes of role and the acknowledged appends to the caller.
    pub raft: Outputs,
    pub net: Vec<ToNet>,
    /// A client has asked for a scrub of the log.
    pub scrub: bool,
    /// Clients wait for a snapshot that includes this entry.
    pub snapshot_wanted: Option<LogIndex>,
    /// Requests that the background thread answers, each with its number.
    pub node_requests: Vec<(u64, NodeRequest)>,
    /// File work by which the node frees its disk.
    pub reclaim_tasks: Vec<ReclaimTask>,
    /// Work for the thread that hashes passwords.
    pub password_job: Option<PasswordJob>,
    pub script_job: Option<ScriptJob>,
    /// The results for [`Recipient::Script`], by number. The same turn takes them out again.
    pub(crate) script_outcomes: Vec<(u64, ReplyResult)>,
    /// The replies that the ledger has not seen yet. The same turn takes them out again.
    #[cfg(any(test, feature = "mutants"))]
    pub(crate) built_replies: Vec<crate::ledger::BuiltReply>,
    pub audit: Vec<AuditEvent>,
    /// The state for a snapshot.
    pub frozen: Option<FrozenState>,
    /// Another node waits for the end of this node's snapshot.
    pub is_snapshot_awaited: bool,
    /// The frozen copies of the state take much memory.
    pub are_copies_costly: bool,
    /// The history has got lost versions back, which its files lack.
    pub is_history_refilled: bool,
    /// The old state, which a snapshot of another node replaces.
    pub replaced: Option<Frozen>,
    /// The new members of the cluster, from an applied entry.
    pub members: Option<Arc<Members>>,
    /// The members in the log have changed. The entry may not be committed yet.
    pub known_members: Option<KnownMembers>,
    /// The data directory can record the id of its cluster, because the entry that names the cluster is committed and
    /// durable on this node. An earlier record would be dangerous: a directory that knows its cluster but has an empty
    /// log counts as damaged.
    pub record_cluster: Option<ClusterId>,
    /// A committed entry can't be applied, so the node must end.
    pub fatal: Option<ApplyError>,
    /// The current data don't fit into the memory, so the node must end with this sentence.
    pub out_of_memory: Option<String>,
}

impl Effects {
    /// Every accepted request gets exactly one reply.
    pub fn reply(&mut self, recipient: Recipient, reply: Reply) {
        Step::ReplyBuilt.pass(format_args!("{recipient:?}"));
        #[cfg(any(test, feature = "mutants"))]
        self.built_replies.push(crate::ledger::BuiltReply::new(recipient, &reply));
        match recipient {
            // The caller adds the time at the end of the turn, if the node measures.
            Recipient::Client(origin, _) => self.net.push(ToNet::Reply { origin, reply, ready: Moment::ZERO }),
            Recipient::Peer { from, id, is_interleaved, .. } => {
                self.net.push(ToNet::ForwardReply { to: from, id, reply, is_interleaved })
            }
            Recipient::Script { number, .. } => self.script_outcomes.push((number, reply.result)),
        }
    }
}
