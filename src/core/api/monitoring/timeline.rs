//! The timeline of one request: where its time went, on each node that it passed.

use std::time::Duration;

use raftkv_base::NodeId;

/// Most timelines in one trace. A listing has one for each page.
pub const TRACE_TIMELINES_MAX: usize = 16;
/// Most spans in one timeline.
pub const TIMELINE_SPANS_MAX: usize = 64;

/// The content of [`crate::Request::Trace`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TraceCommand {
    /// The node traces the following requests of this connection.
    Begin,
    /// The node stops tracing, and answers with the timelines since [`TraceCommand::Begin`].
    End,
}

/// The stages of one request. Stages overlap where nodes work at the same time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Timeline {
    /// The time from the arrival of the request until its answer, at the node of the client.
    pub took: Duration,
    pub spans: Vec<Span>,
    /// The node whose disk completed the majority for a write. It may be the leader.
    pub majority_by: Option<NodeId>,
    /// The log entry of a write. Only a trace has it.
    pub batch: Option<Batch>,
}

impl Timeline {
    /// The stage in which most of the time went. Stages lie within each other, so this is the shortest stage that covers half of
    /// the request. If no stage covers half, it is the longest stage.
    pub fn largest_stage(&self) -> Option<&Span> {
        // An inner stage follows its outer stage, and wins if both are equally long.
        let covering = self.spans.iter().rev().filter(|span| span.took >= self.took / 2);
        covering.min_by_key(|span| span.took).or_else(|| self.spans.iter().max_by_key(|span| span.took))
    }
}

/// The writes that share one log entry, and so one fsync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Batch {
    pub writes: u64,
    pub bytes: u64,
}

impl Batch {
    #[doc(hidden)]
    pub fn new(writes: u64, bytes: u64) -> Batch {
        Batch { writes, bytes }
    }
}

/// One stage of a request on one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Span {
    pub node: NodeId,
    pub kind: SpanKind,
    /// The other node of [`SpanKind::Forward`] and [`SpanKind::SendToAck`].
    pub peer: Option<NodeId>,
    /// The time after the arrival of the request. For another node than the client's, it is an estimate.
    pub start: Duration,
    pub took: Duration,
}

impl Span {
    #[doc(hidden)]
    pub fn new(node: NodeId, kind: SpanKind, peer: Option<NodeId>, start: Duration, took: Duration) -> Span {
        Span { node, kind, peer, start, took }
    }

    /// The name of the stage with its other node: `send to ack of node 2`.
    pub fn label(&self) -> String {
        match (self.kind, self.peer) {
            (SpanKind::Forward, Some(peer)) => format!("forward to node {peer}"),
            (kind, Some(peer)) => format!("{} of node {peer}", kind.name()),
            (kind, None) => kind.name().to_string(),
        }
    }
}

/// The stage of a [`Span`]. A kind with the name of a [`raftkv_base::Stage`] has its meaning. The numbers are part of the wire
/// format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SpanKind {
    Decode = 1,
    InboxWait,
    /// Consensus holds the request before it appends or forwards it, for example until a leader is known.
    Held,
    /// From the turn that forwards the request until the turn that takes the leader's answer.
    Forward,
    AppendToDurable,
    Fsync,
    SendToAck,
    /// From the turn that appends the entry until a majority has it on disk.
    AppendToCommit,
    CommitToApply,
    /// The time in consensus, without further details. A read waits here for the proof that it is linearizable.
    Consensus,
    /// The client's loop has answered a read itself.
    ReadByLease,
    ApplyToReply,
    /// The answer waits for space in the client's socket.
    Unread,
    /// The request waits for its turn, because the node's admission window is full.
    AdmissionWait,
}

impl SpanKind {
    #[doc(hidden)]
    pub const ALL: [SpanKind; 14] = {
        use SpanKind::*;
        [
            Decode,
            InboxWait,
            Held,
            Forward,
            AppendToDurable,
            Fsync,
            SendToAck,
            AppendToCommit,
            CommitToApply,
            Consensus,
            ReadByLease,
            ApplyToReply,
            Unread,
            AdmissionWait,
        ]
    };

    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            SpanKind::Decode => "decode",
            SpanKind::InboxWait => "inbox wait",
            SpanKind::Held => "held",
            SpanKind::Forward => "forward",
            SpanKind::AppendToDurable => "append to durable",
            SpanKind::Fsync => "fsync",
            SpanKind::SendToAck => "send to ack",
            SpanKind::AppendToCommit => "append to commit",
            SpanKind::CommitToApply => "commit to apply",
            SpanKind::Consensus => "consensus",
            SpanKind::ReadByLease => "read by lease",
            SpanKind::ApplyToReply => "apply to reply",
            SpanKind::Unread => "unread",
            SpanKind::AdmissionWait => "admission wait",
        }
    }
}
