//! The stages of a request inside a node. Each stage is the measured time between two steps ([`super::Step`]).
//!
//! ```text
//! step                        stage that begins there
//! 1 bytes in                  DECODE
//! 2 decoded                   INBOX WAIT, until consensus takes the request
//! 3 admitted, 4 appended      APPEND TO DURABLE, of it FSYNC; at the same time SEND TO ACK, for each follower
//! 5 persisted, 6 committed    COMMIT TO APPLY
//! 7 applied, 8 reply built    APPLY TO REPLY
//! 9 bytes out
//! ```
//!
//! The write of a single client takes about the sum of these stages. For the stages in the middle, the fastest majority
//! counts: of APPEND TO DURABLE on the leader, and SEND TO ACK of each follower.

/// Where the time of a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Stage {
    /// From the moment when the net thread wakes up for the bytes until the request is in the inbox of consensus.
    /// Measured for each request that consensus gets.
    Decode = 1,
    /// From the arrival in the inbox of consensus until a turn takes the request. Measured for each request.
    InboxWait,
    /// From the turn that appends entries until this node's disk has them. Measured for each batch that the wal gets.
    AppendToDurable,
    /// The time of the fsync, which is a part of `AppendToDurable`. Measured for each batch.
    Fsync,
    /// From the turn that sends an append until the turn that takes its acknowledgement. Measured for each append, by
    /// follower.
    SendToAck,
    /// From the turn that finds an entry committed until the entry is applied. Measured for each entry.
    CommitToApply,
    /// From the end of the turn that applied the entry until the answer is written to the socket. Measured for each
    /// answer, including answers to reads.
    ApplyToReply,
}

impl Stage {
    pub const ALL: [Stage; 7] = [
        Stage::Decode,
        Stage::InboxWait,
        Stage::AppendToDurable,
        Stage::Fsync,
        Stage::SendToAck,
        Stage::CommitToApply,
        Stage::ApplyToReply,
    ];

    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Stage::Decode => "decode",
            Stage::InboxWait => "inbox wait",
            Stage::AppendToDurable => "append to durable",
            Stage::Fsync => "fsync",
            Stage::SendToAck => "send to ack",
            Stage::CommitToApply => "commit to apply",
            Stage::ApplyToReply => "apply to reply",
        }
    }
}
