//! Linearizable reads on the leader, by ReadIndex (dissertation, section 6.4).
//!
//! A read must see every write that was acknowledged before the read arrived. So the leader must prove that it still
//! leads:
//! 1. The read opens a *round*. The next messages to all peers carry the round's number, and the answers echo it.
//! 2. A majority has echoed the number. So this node still led after the read arrived, and no other node had committed
//!    anything by then.
//! 3. The leader has applied the log up to the *read index*. This is the commit index at the read's arrival, or the
//!    first entry of the leader's term if that is later. Before that entry is committed, a new leader may not know all
//!    entries that its predecessor committed.
//!
//! Another node may ask the leader for the read index (see `read_index`). The leader treats this request like a read,
//! and sends the index as the answer. With a lease (see `leader_lease`), it answers at once. The driver has sampled
//! `now` after the ReadIndex request arrived. If the lease covers `now`, no other node led at that time, however late
//! the answer arrives.

use std::collections::VecDeque;

use raftkv_base::guard::{Guard, holds};
use raftkv_base::{LogIndex, Moment, NodeId};

use super::{Body, MessageHeader, Outputs, Raft, ReadId, ReadReady, RoleState, quorum};

/// Reads that wait for their round, oldest first.
pub(super) type Reads = VecDeque<Pending>;

pub(super) struct Pending {
    reader: Reader,
    round: u64,
    index: LogIndex,
}

/// The receiver of a read index.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reader {
    /// The driver of this node.
    Own(ReadId),
    /// Another node, and the token of its ReadIndex request.
    Peer(NodeId, u64),
}

impl Reader {
    fn is_of(self, peer: NodeId) -> bool {
        matches!(self, Reader::Peer(asker, _) if asker == peer)
    }

    fn tell(self, header: MessageHeader, index: LogIndex, out: &mut Outputs) {
        match self {
            Reader::Own(id) => out.reads_ready.push(ReadReady { id, index }),
            Reader::Peer(peer, token) => out.send.push(header.message(peer, Body::ReadIndexReply { token, index })),
        }
    }
}

impl Pending {
    pub fn own(&self) -> Option<ReadId> {
        match self.reader {
            Reader::Own(id) => Some(id),
            Reader::Peer(..) => None,
        }
    }
}

impl Raft {
    pub(super) fn on_read(&mut self, id: ReadId, out: &mut Outputs) {
        match self.state {
            RoleState::Leader(_) if !self.lends_log() => self.open_round([Reader::Own(id)], out),
            _ => out.reads_failed.push(id),
        }
    }

    /// A member asks for the read index. The leader remembers only the latest ReadIndex request of each member. A
    /// repeated request waits for the round of its first copy.
    pub(super) fn on_read_index(&mut self, now: Moment, from: NodeId, token: u64, out: &mut Outputs) {
        let holds_lease = self.lease_until(self.commit).is_some_and(|until| now < until);
        let (reader, header) = (Reader::Peer(from, token), self.header());
        let RoleState::Leader(leading) = &mut self.state else { return };
        if !leading.peers.contains_key(&from) || leading.reads.iter().any(|read| read.reader == reader) {
            return;
        }
        leading.reads.retain(|read| !read.reader.is_of(from));
        if holds_lease || !holds(Guard::ReadIndexProven) {
            return reader.tell(header, self.commit, out);
        }
        self.open_round([reader], out);
    }

    /// On a leader: opens a round for `readers`. They get their answers once a majority has echoed it.
    pub(super) fn open_round(&mut self, readers: impl IntoIterator<Item = Reader>, out: &mut Outputs) {
        let RoleState::Leader(leading) = &mut self.state else { return };
        leading.round += 1;
        let floor = if !holds(Guard::ReadAfterNoop) { LogIndex::ZERO } else { leading.first_index };
        let (round, index) = (leading.round, self.commit.max(floor));
        leading.reads.extend(readers.into_iter().map(|reader| Pending { reader, round, index }));
        self.send_heartbeats(out);
        self.maybe_finish_reads(out);
    }

    /// Answers the reads whose round a majority has echoed, once an entry of the leader's own term is committed.
    pub(super) fn maybe_finish_reads(&mut self, out: &mut Outputs) {
        let header = self.header();
        let RoleState::Leader(leading) = &mut self.state else { return };
        let has_committed = self.commit >= leading.first_index || !holds(Guard::ReadAfterNoop);
        if leading.reads.is_empty() || !has_committed {
            return;
        }
        let echoed = quorum::reached(self.membership.current(), |member| {
            if member.id == self.config.id {
                return Some(leading.round);
            }
            leading.peers.get(&member.id).filter(|progress| progress.counts(member)).map(|progress| progress.round)
        });
        #[cfg(feature = "mutants")]
        let echoed = crate::mutants::assume_quorum(echoed, leading.round);
        let Some(echoed) = echoed else { return };
        while leading.reads.front().is_some_and(|read| read.round <= echoed) {
            let read = leading.reads.pop_front().expect("there is a first read");
            read.reader.tell(header, read.index, out);
        }
    }
}
