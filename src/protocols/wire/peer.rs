//! The frames between nodes after the handshake (`hello.rs`): consensus messages, and client requests that a node
//! forwards to the leader.

use core::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use raftkv_api::access::Caller;
use raftkv_api::incident::{NOTE_INCIDENTS_MAX, PeerNote};
use raftkv_api::protobuf::fields::{Bound, check_counts};
use raftkv_api::protobuf::frame::{BadFrame, decode_peer_frame, put_peer_frame};
use raftkv_api::protobuf::generated::consensus::Body as ProtoBody;
use raftkv_api::protobuf::generated::peer_frame::Frame;
use raftkv_api::protobuf::log::{entry_from_proto, entry_id_to_proto, entry_to_proto};
use raftkv_api::protobuf::{client, convert, generated as proto, slow};
use raftkv_api::redis::ScriptClient;
use raftkv_api::{IfNotLeading, Reply, Request, TIMELINE_SPANS_MAX};
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::limits::{APPEND_BYTES_MAX, ENTRY_OVERHEAD_BYTES, PROMISE_MAX, REFILL_ENTRIES_MAX};
use raftkv_base::{InstanceId, LogIndex, NodeId, Space, Term};
use raftkv_raft::{Absence, Body, CatchUpTarget, Check, EntryId, Message, SnapshotPart, StateDigest};

use crate::limits::APPEND_ENTRIES_MAX;
use crate::subscribers::CountReport;

// raft limits an append by its bytes, and counts a fixed overhead for each entry. So the number of entries stays below
// its limit, too.
const _: () = assert!(APPEND_BYTES_MAX / ENTRY_OVERHEAD_BYTES < APPEND_ENTRIES_MAX);

/// Most addresses in each list of [`PeerFrame::Reached`]. A node has fewer peers, also while the members change.
pub const REACHED_PEERS_MAX: usize = 32;

/// A frame in either direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerFrame {
    Raft(Message),
    /// A client's request for the leader of `term`. A leader of another term refuses it.
    Forward {
        id: u64,
        term: Term,
        caller: Caller,
        request: Request,
        /// The request is a read that the leader answers at its place among the forwarded writes.
        is_interleaved: bool,
        /// The number of the request's `RedisMark`. 0: the client speaks another protocol.
        redis_mark: u16,
    },
    ForwardReply {
        id: u64,
        reply: Reply,
    },
    /// The addresses at which the sender reaches its peers, and those that its log has inherited from another cluster.
    Reached {
        peers: Vec<(NodeId, Arc<str>)>,
        inherited: Vec<(NodeId, Arc<str>)>,
    },
    Note(PeerNote),
    /// The numbers of the sender's subscribers.
    Subscribers(CountReport),
}

/// Appends a frame. If a forwarded reply passes a limit, the frame says `result_too_large` instead.
pub fn encode_peer(frame: &PeerFrame, out: &mut BytesMut) {
    let message = |frame| proto::PeerFrame { frame: Some(frame) };
    match frame {
        PeerFrame::Raft(raft) => put_peer_frame(&message(Frame::Consensus(consensus_to_proto(raft))), out),
        PeerFrame::Forward { id, term, caller, request, is_interleaved, redis_mark } => {
            let script_client = script_client_to_proto(request);
            let request = Some(convert::request_to_proto(0, request, IfNotLeading::Refuse));
            let forward = proto::Forward {
                id: *id,
                term: term.0,
                request,
                caller: caller.0,
                script_client,
                is_interleaved: *is_interleaved,
                redis_mark: (*redis_mark).into(),
            };
            put_peer_frame(&message(Frame::Forward(forward)), out);
        }
        PeerFrame::ForwardReply { id, reply } => {
            let forwarded = |reply: &Reply| {
                let reply = Some(convert::reply_to_proto(0, reply)?);
                Some(message(Frame::ForwardReply(proto::ForwardReply { id: *id, reply })))
            };
            client::put_reply(reply, &forwarded, out);
        }
        PeerFrame::Note(note) => put_peer_frame(&message(Frame::Note(slow::note_to_proto(note))), out),
        PeerFrame::Subscribers(report) => put_peer_frame(&message(Frame::Subscribers(report.encode())), out),
        PeerFrame::Reached { peers, inherited } => {
            let to_proto =
                |(id, address): &(NodeId, Arc<str>)| proto::ReachedPeer { id: id.get(), address: address.to_string() };
            let [peers, inherited] = [peers, inherited].map(|list| list.iter().map(to_proto).collect());
            put_peer_frame(&message(Frame::Reached(proto::ReachedPeers { peers, inherited })), out);
        }
    }
}

fn script_client_to_proto(request: &Request) -> Option<proto::ScriptClient> {
    let Request::Script(call) = request else { return None };
    let ScriptClient { address, connection } = call.client?;
    let address = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped(),
        IpAddr::V6(address) => address,
    };
    Some(proto::ScriptClient { address: Bytes::copy_from_slice(&address.octets()), connection })
}

/// The client only decides the script's turn, so a malformed one counts as unknown.
fn script_client_from_proto(client: &proto::ScriptClient) -> Option<ScriptClient> {
    let octets = <[u8; 16]>::try_from(&client.address[..]).ok()?;
    Some(ScriptClient { address: Ipv6Addr::from(octets).to_canonical(), connection: client.connection })
}

/// `from`, `to` and `instance` come from the handshake. The decoder refuses a consensus message that names another
/// sender or receiver.
pub fn decode_peer(frame: Bytes, from: NodeId, to: NodeId, instance: InstanceId) -> Result<PeerFrame, BadFrame> {
    check_element_counts(&frame)?;
    let message = decode_peer_frame(frame)?;
    match message.frame.ok_or_else(|| BadFrame::new("a peer's frame of a kind that this version does not know"))? {
        Frame::Consensus(message) => {
            let is_theirs = (message.from, message.to) == (from.get(), to.get());
            if !is_theirs && !mutant(Guard::PeerMessageOfItsOwn) {
                let (sender, receiver) = (message.from, message.to);
                return Err(BadFrame::new(format!(
                    "a message from node {sender} to node {receiver} on the link from node {from} to node {to}"
                )));
            }
            let term = Term(convert::counter("term", message.term)?);
            Ok(PeerFrame::Raft(Message { from, to, instance, term, body: body_from_proto(message.body)? }))
        }
        Frame::Forward(proto::Forward { id, term, request, caller, script_client, is_interleaved, redis_mark }) => {
            let request = request.ok_or_else(|| BadFrame::new("a forwarded request that is empty"))?;
            let request = client::typed_request(request).and_then(client::checked);
            let mut request = request.map_err(|error| BadFrame::new(format!("a forwarded request: {error}")))?;
            if let Request::Script(call) = &mut request {
                Arc::make_mut(call).client = script_client.as_ref().and_then(script_client_from_proto);
            }
            Ok(PeerFrame::Forward {
                id,
                term: Term(convert::counter("term", term)?),
                caller: Caller(caller),
                request,
                is_interleaved,
                redis_mark: redis_mark.try_into().map_err(|_| BadFrame::new("a mark of Redis above 16 bits"))?,
            })
        }
        Frame::ForwardReply(proto::ForwardReply { id, reply }) => {
            let reply = reply.ok_or_else(|| BadFrame::new("a forwarded answer that is empty"))?;
            Ok(PeerFrame::ForwardReply { id, reply: convert::reply_from_proto(reply)?.1 })
        }
        Frame::Subscribers(code) => CountReport::decode(&code)
            .map(PeerFrame::Subscribers)
            .ok_or_else(|| BadFrame::new("malformed numbers of subscribers")),
        Frame::Note(note) => slow::note_from_proto(note).map(PeerFrame::Note),
        Frame::Reached(proto::ReachedPeers { peers, inherited }) => {
            let from_proto =
                |peer: proto::ReachedPeer| Ok((convert::node_id("a peer's id", peer.id)?, peer.address.into()));
            let [peers, inherited] =
                [peers, inherited].map(|list| list.into_iter().map(from_proto).collect::<Result<_, BadFrame>>());
            Ok(PeerFrame::Reached { peers: peers?, inherited: inherited? })
        }
    }
}

/// Limits the memory that prost allocates for a frame.
fn check_element_counts(frame: &[u8]) -> Result<(), BadFrame> {
    const CONSENSUS: &[u32] = &[1];
    const FORWARDED_REQUEST: &[u32] = &[2, 3];
    const FORWARDED_REPLY: &[u32] = &[3, 2];
    const REACHED: &[u32] = &[4];
    const NOTE: &[u32] = &[5];
    let bounds = [
        Bound { path: &[8, 3], elements: "entries", max: APPEND_ENTRIES_MAX },
        Bound { path: &[13, 1], elements: "entries to refill", max: REFILL_ENTRIES_MAX },
        Bound { path: &[14, 1], elements: "refilled entries", max: REFILL_ENTRIES_MAX },
        Bound { path: &[14, 2], elements: "absent entries", max: REFILL_ENTRIES_MAX },
    ];
    check_counts(frame, CONSENSUS, bounds).map_err(|many| BadFrame::new(format!("a message of {many}")))?;
    let addresses = [
        Bound { path: &[1], elements: "addresses", max: REACHED_PEERS_MAX },
        Bound { path: &[2], elements: "inherited addresses", max: REACHED_PEERS_MAX },
    ];
    check_counts(frame, REACHED, addresses).map_err(|many| BadFrame::new(format!("a message of {many}")))?;
    let notes = [
        Bound { path: &[1, 2], elements: "incidents", max: NOTE_INCIDENTS_MAX },
        Bound { path: &[3, 2, 2], elements: "spans", max: TIMELINE_SPANS_MAX },
    ];
    check_counts(frame, NOTE, notes).map_err(|many| BadFrame::new(format!("a note of {many}")))?;
    client::check_request_counts(frame, FORWARDED_REQUEST)?;
    client::check_response_counts(frame, FORWARDED_REPLY)
}

fn consensus_to_proto(message: &Message) -> proto::Consensus {
    proto::Consensus {
        from: message.from.get(),
        to: message.to.get(),
        term: message.term.0,
        body: Some(body_to_proto(&message.body)),
    }
}

fn body_to_proto(body: &Body) -> ProtoBody {
    match *body {
        Body::PreVote { proposed, last_index, last_term } => ProtoBody::PreVote(proto::PreVote {
            proposed: proposed.0,
            last_index: last_index.0,
            last_term: last_term.0,
        }),
        Body::PreVoteReply { proposed, granted, log_is_empty, suspect, wait_ms } => {
            let proposed = proposed.0;
            ProtoBody::PreVoteReply(proto::PreVoteReply { proposed, granted, log_is_empty, suspect, wait_ms })
        }
        Body::Vote { last_index, last_term, transfer } => {
            ProtoBody::Vote(proto::Vote { last_index: last_index.0, last_term: last_term.0, transfer })
        }
        Body::VoteReply { granted, log_is_empty, suspect, candidate } => {
            let candidate = convert::instance_to_proto(candidate);
            ProtoBody::VoteReply(proto::VoteReply { granted, log_is_empty, suspect, candidate })
        }
        Body::Append { prev_index, prev_term, ref entries, commit, round } => ProtoBody::Append(proto::Append {
            prev_index: prev_index.0,
            prev_term: prev_term.0,
            entries: entries.iter().map(entry_to_proto).collect(),
            commit: commit.0,
            round,
        }),
        Body::AppendAccepted { matched, round } => {
            ProtoBody::AppendAccepted(proto::AppendAccepted { matched: matched.0, round })
        }
        Body::AppendRejected { prev_index, hint_index, hint_term, round, suspect } => {
            ProtoBody::AppendRejected(proto::AppendRejected {
                prev_index: prev_index.0,
                hint_index: hint_index.0,
                hint_term: hint_term.0,
                round,
                suspect,
            })
        }
        Body::Heartbeat { commit, round, check, promise_ms } => ProtoBody::Heartbeat(proto::Heartbeat {
            commit: commit.0,
            round,
            asked_index: check.asked.0,
            agreed: check.agreed.map(digest_to_proto),
            promise_ms,
        }),
        Body::HeartbeatReply { round, digest, space, promise_ms, memory } => {
            let (digest, space, memory) = (digest.map(digest_to_proto), space as u32, memory as u32);
            ProtoBody::HeartbeatReply(proto::HeartbeatReply { round, digest, space, promise_ms, memory })
        }
        Body::ReadIndex { token } => ProtoBody::ReadIndex(proto::ReadIndex { token }),
        Body::ReadIndexReply { token, index } => {
            ProtoBody::ReadIndexReply(proto::ReadIndexReply { token, index: index.0 })
        }
        Body::Refill { ref wanted, nonce } => {
            let wanted = wanted.iter().copied().map(entry_id_to_proto).collect();
            ProtoBody::Refill(proto::Refill { wanted, nonce })
        }
        Body::Refilled { ref entries, ref absent, catch_up_target } => ProtoBody::Refilled(proto::Refilled {
            entries: entries.iter().map(entry_to_proto).collect(),
            absent: absent.iter().map(absent_to_proto).collect(),
            barrier: catch_up_target.map(|CatchUpTarget { nonce, index }| proto::Barrier { nonce, index: index.0 }),
        }),
        Body::LogDropped { start } => ProtoBody::LogDropped(proto::LogDropped { start: start.0 }),
        Body::SnapshotWanted { at_least, last, offset } => {
            let last = (last != EntryId::default()).then_some(entry_id_to_proto(last));
            ProtoBody::SnapshotWanted(proto::SnapshotWanted { at_least: at_least.0, last, offset })
        }
        Body::SnapshotPart(SnapshotPart { last, bytes_total, offset, ref data }) => {
            let (last, data) = (Some(entry_id_to_proto(last)), data.clone());
            ProtoBody::SnapshotPart(proto::SnapshotPart { last, bytes_total, offset, data })
        }
        Body::TakeOver { last } => ProtoBody::TakeOver(proto::TakeOver { last: Some(entry_id_to_proto(last)) }),
    }
}

fn absent_to_proto((id, absence): &(EntryId, Absence)) -> proto::Absent {
    proto::Absent { index: id.index.0, term: id.term.0, absence: *absence as u32 }
}

fn index(number: u64) -> Result<LogIndex, BadFrame> {
    convert::counter("log index", number).map(LogIndex)
}

fn term(number: u64) -> Result<Term, BadFrame> {
    convert::counter("term", number).map(Term)
}

fn round(number: u64) -> Result<u64, BadFrame> {
    convert::counter("round", number)
}

/// Checks the duration of a promise. No node asks for a promise longer than `PROMISE_MAX`, or grants one.
fn promise(milliseconds: u32) -> Result<u32, BadFrame> {
    let longest = PROMISE_MAX.as_millis();
    if u128::from(milliseconds) > longest {
        return Err(BadFrame::new(format!("a promise of {milliseconds} ms, the limit is {longest}")));
    }
    Ok(milliseconds)
}

fn body_from_proto(body: Option<ProtoBody>) -> Result<Body, BadFrame> {
    let body = body.ok_or_else(|| BadFrame::new("a consensus message of a kind that this version does not know"))?;
    Ok(match body {
        ProtoBody::PreVote(m) => Body::PreVote {
            proposed: term(m.proposed)?,
            last_index: index(m.last_index)?,
            last_term: term(m.last_term)?,
        },
        ProtoBody::PreVoteReply(m) => {
            let proto::PreVoteReply { granted, log_is_empty, suspect, .. } = m;
            let (proposed, wait_ms) = (term(m.proposed)?, promise(m.wait_ms)?);
            Body::PreVoteReply { proposed, granted, log_is_empty, suspect, wait_ms }
        }
        ProtoBody::Vote(m) => {
            Body::Vote { last_index: index(m.last_index)?, last_term: term(m.last_term)?, transfer: m.transfer }
        }
        ProtoBody::VoteReply(proto::VoteReply { granted, log_is_empty, suspect, candidate }) => {
            Body::VoteReply { granted, log_is_empty, suspect, candidate: convert::instance_from_proto(&candidate)? }
        }
        ProtoBody::Append(m) => append_from_proto(m)?,
        ProtoBody::AppendAccepted(m) => Body::AppendAccepted { matched: index(m.matched)?, round: round(m.round)? },
        ProtoBody::AppendRejected(m) => Body::AppendRejected {
            prev_index: index(m.prev_index)?,
            hint_index: index(m.hint_index)?,
            hint_term: term(m.hint_term)?,
            round: round(m.round)?,
            suspect: m.suspect,
        },
        ProtoBody::Heartbeat(m) => Body::Heartbeat {
            commit: index(m.commit)?,
            round: round(m.round)?,
            check: Check { asked: index(m.asked_index)?, agreed: m.agreed.map(digest_from_proto).transpose()? },
            promise_ms: promise(m.promise_ms)?,
        },
        ProtoBody::HeartbeatReply(m) => Body::HeartbeatReply {
            round: round(m.round)?,
            digest: m.digest.map(digest_from_proto).transpose()?,
            space: space_from_proto(m.space)?,
            promise_ms: promise(m.promise_ms)?,
            memory: space_from_proto(m.memory)?,
        },
        ProtoBody::ReadIndex(proto::ReadIndex { token }) => Body::ReadIndex { token },
        ProtoBody::ReadIndexReply(m) => Body::ReadIndexReply { token: m.token, index: index(m.index)? },
        ProtoBody::Refill(m) => Body::Refill {
            wanted: m.wanted.into_iter().map(|id| entry_id(id.index, id.term)).collect::<Result<_, _>>()?,
            nonce: m.nonce,
        },
        ProtoBody::Refilled(m) => Body::Refilled {
            entries: m.entries.into_iter().map(entry_from_proto).collect::<Result<_, _>>()?,
            absent: m.absent.into_iter().map(absent_from_proto).collect::<Result<_, _>>()?,
            catch_up_target: m.barrier.map(catch_up_target_from_proto).transpose()?,
        },
        ProtoBody::LogDropped(m) => Body::LogDropped { start: index(m.start)? },
        ProtoBody::SnapshotWanted(m) => Body::SnapshotWanted {
            at_least: index(m.at_least)?,
            last: m.last.map_or(Ok(EntryId::default()), |id| entry_id(id.index, id.term))?,
            offset: m.offset,
        },
        ProtoBody::SnapshotPart(m) => {
            let last = m.last.ok_or_else(|| BadFrame::new("a part of an unnamed snapshot"))?;
            let (last, proto::SnapshotPart { bytes_total, offset, data, .. }) = (entry_id(last.index, last.term)?, m);
            Body::SnapshotPart(SnapshotPart { last, bytes_total, offset, data })
        }
        ProtoBody::TakeOver(m) => {
            let last = m.last.ok_or_else(|| BadFrame::new("a transfer of leadership without the last entry"))?;
            Body::TakeOver { last: entry_id(last.index, last.term)? }
        }
    })
}

fn entry_id(index_number: u64, term_number: u64) -> Result<EntryId, BadFrame> {
    Ok(EntryId { index: index(index_number)?, term: term(term_number)? })
}

fn absent_from_proto(absent: proto::Absent) -> Result<(EntryId, Absence), BadFrame> {
    let absence = match absent.absence {
        number if number == Absence::Never as u32 => Absence::Never,
        number if number == Absence::Replaced as u32 => Absence::Replaced,
        number if number == Absence::Lost as u32 => Absence::Lost,
        number if number == Absence::Dropped as u32 => Absence::Dropped,
        number => return Err(BadFrame::new(format!("an absence of kind {number}, which this version does not know"))),
    };
    Ok((entry_id(absent.index, absent.term)?, absence))
}

fn digest_to_proto(StateDigest { index, digest }: StateDigest) -> proto::StateDigest {
    proto::StateDigest { index: index.0, digest }
}

fn digest_from_proto(digest: proto::StateDigest) -> Result<StateDigest, BadFrame> {
    Ok(StateDigest { index: index(digest.index)?, digest: digest.digest })
}

fn space_from_proto(number: u32) -> Result<Space, BadFrame> {
    let unknown = || BadFrame::new(format!("room of kind {number}, which this version does not know"));
    Space::from_number(number).ok_or_else(unknown)
}

fn catch_up_target_from_proto(catch_up_target: proto::Barrier) -> Result<CatchUpTarget, BadFrame> {
    Ok(CatchUpTarget { nonce: catch_up_target.nonce, index: index(catch_up_target.index)? })
}

fn append_from_proto(append: proto::Append) -> Result<Body, BadFrame> {
    let prev_index = index(append.prev_index)?;
    let mut expected = prev_index;
    let entries = append.entries.into_iter().map(|entry| {
        expected = expected.next();
        if entry.index != expected.0 {
            return Err(BadFrame::new(format!("entry {} in the place of entry {expected}", entry.index)));
        }
        entry_from_proto(entry)
    });
    Ok(Body::Append {
        prev_index,
        prev_term: term(append.prev_term)?,
        entries: entries.collect::<Result<_, _>>()?,
        commit: index(append.commit)?,
        round: round(append.round)?,
    })
}

#[cfg(test)]
mod tests {
    use raftkv_api::{ErrorCode, Outcome};
    use raftkv_base::limits::{ENTRY_DATA_BYTES_MAX, FRAME_BYTES_MAX, KEY_BYTES_MAX};
    use raftkv_base::{Entry, EntryKind, Random, Revision};

    use super::*;
    use crate::testing;
    use crate::testing::{FROM, INSTANCE, TO, only_frame};

    fn encoded(frame: &PeerFrame) -> Bytes {
        let mut out = BytesMut::new();
        encode_peer(frame, &mut out);
        only_frame(out)
    }

    fn decoded(frame: Bytes) -> Result<PeerFrame, BadFrame> {
        decode_peer(frame, FROM, TO, INSTANCE)
    }

    fn message(body: Body) -> PeerFrame {
        PeerFrame::Raft(Message { from: FROM, to: TO, instance: INSTANCE, term: Term(1), body })
    }

    fn append(prev_index: u64, indexes: &[u64]) -> PeerFrame {
        let entry = |index: &u64| Entry {
            index: LogIndex(*index),
            term: Term(1),
            kind: EntryKind::Commands,
            data: Bytes::from_static(b"data"),
        };
        message(Body::Append {
            prev_index: LogIndex(prev_index),
            prev_term: Term(1),
            entries: indexes.iter().map(entry).collect(),
            commit: LogIndex(1),
            round: 1,
        })
    }

    #[test]
    fn peer_frames_arrive_as_they_were_sent() {
        for seed in 0..2000 {
            let frame = testing::peer_frame(&mut Random::new(seed));
            assert_eq!(decoded(encoded(&frame)), Ok(frame), "seed {seed}");
        }
    }

    #[test]
    fn a_message_for_another_node_or_from_another_is_refused() {
        let frame = encoded(&message(Body::HeartbeatReply {
            round: 1,
            digest: None,
            space: Space::Plenty,
            promise_ms: 0,
            memory: Space::Plenty,
        }));
        assert!(decode_peer(frame.clone(), FROM, TO, INSTANCE).is_ok());
        let other = testing::node(9);
        assert!(decode_peer(frame.clone(), other, TO, INSTANCE).is_err());
        assert!(decode_peer(frame.clone(), FROM, other, INSTANCE).is_err());
        let error = decode_peer(frame, TO, FROM, INSTANCE).unwrap_err().to_string();
        assert!(error.contains("from node 2 to node 300 on the link from node 300 to node 2"), "{error}");
    }

    #[test]
    fn entries_that_are_not_consecutive_are_refused() {
        assert!(decoded(encoded(&append(4, &[5, 6]))).is_ok());
        for indexes in [&[5, 7][..], &[6], &[4], &[5, 5], &[5, 4]] {
            assert!(decoded(encoded(&append(4, indexes))).is_err(), "{indexes:?}");
        }
    }

    #[test]
    fn numbers_from_which_counting_on_would_overflow_are_refused() {
        let too_high = u64::MAX / 2 + 1;
        for frame in [
            append(too_high, &[]),
            append(u64::MAX, &[0]),
            message(Body::Heartbeat { commit: LogIndex(u64::MAX), round: 1, check: Check::default(), promise_ms: 0 }),
            message(Body::HeartbeatReply {
                round: too_high,
                digest: None,
                space: Space::Plenty,
                promise_ms: 0,
                memory: Space::Plenty,
            }),
            message(Body::Vote { last_index: LogIndex(1), last_term: Term(too_high), transfer: false }),
            PeerFrame::Forward {
                id: 1,
                term: Term(too_high),
                caller: Caller(1),
                request: Request::Status,
                is_interleaved: false,
                redis_mark: 0,
            },
        ] {
            assert!(decoded(encoded(&frame)).is_err(), "{frame:?}");
        }
    }

    #[test]
    fn a_promise_that_is_longer_than_any_is_refused() {
        let (commit, check, space) = (LogIndex(1), Check::default(), Space::Plenty);
        let longest = PROMISE_MAX.as_millis() as u32;
        for (promise_ms, taken) in [(longest, true), (longest + 1, false), (u32::MAX, false)] {
            let asked = message(Body::Heartbeat { commit, round: 1, check, promise_ms });
            let granted = message(Body::HeartbeatReply { round: 1, digest: None, space, promise_ms, memory: space });
            assert_eq!(decoded(encoded(&asked)).is_ok(), taken, "{promise_ms}");
            assert_eq!(decoded(encoded(&granted)).is_ok(), taken, "{promise_ms}");
        }
    }

    #[test]
    fn more_entries_than_an_append_may_hold_are_refused() {
        let indexes: Vec<u64> = (1..=APPEND_ENTRIES_MAX as u64 + 1).collect();
        assert!(decoded(encoded(&append(0, &indexes[..APPEND_ENTRIES_MAX]))).is_ok());
        let error = decoded(encoded(&append(0, &indexes))).unwrap_err().to_string();
        assert!(error.contains("65537 entries, the limit is 65536"), "{error}");
    }

    #[test]
    fn the_largest_entry_fits_a_frame_and_shares_its_memory() {
        let entry = Entry {
            index: LogIndex(1),
            term: Term(1),
            kind: EntryKind::Commands,
            data: Bytes::from(vec![7; ENTRY_DATA_BYTES_MAX]),
        };
        let (prev_index, prev_term, commit) = (LogIndex(0), Term(0), LogIndex(0));
        let frame = encoded(&message(Body::Append { prev_index, prev_term, entries: vec![entry], commit, round: 0 }));
        assert!(frame.len() <= FRAME_BYTES_MAX);
        let memory = frame.as_ptr_range();
        let Ok(PeerFrame::Raft(Message { body: Body::Append { entries, .. }, .. })) = decoded(frame.clone()) else {
            panic!("an append");
        };
        assert!(memory.contains(&entries[0].data.as_ptr()));
    }

    #[test]
    fn a_forwarded_script_keeps_its_client() {
        for address in [None, Some("127.0.0.2"), Some("::1")] {
            let client = address.map(|address| ScriptClient { address: address.parse().unwrap(), connection: 7 });
            let call = raftkv_api::redis::ScriptCall {
                form: raftkv_api::redis::ScriptForm::Transaction,
                client,
                ..Default::default()
            };
            let request = Request::Script(call.into());
            let frame = PeerFrame::Forward {
                id: 1,
                term: Term(1),
                caller: Caller(1),
                request,
                is_interleaved: false,
                redis_mark: 0,
            };
            assert_eq!(decoded(encoded(&frame)).unwrap(), frame);
        }
    }

    #[test]
    fn a_forwarded_request_is_checked_as_a_clients_is() {
        let request = Request::Get { key: Bytes::from(vec![0; KEY_BYTES_MAX + 1]), revision: None };
        let error = decoded(encoded(&PeerFrame::Forward {
            id: 1,
            term: Term(1),
            caller: Caller(1),
            request,
            is_interleaved: false,
            redis_mark: 0,
        }))
        .unwrap_err()
        .to_string();
        assert!(error.contains("key_too_large"), "{error}");
    }

    #[test]
    fn a_forwarded_answer_that_passes_the_frame_says_so_instead() {
        let keys = vec![Bytes::from(vec![b'k'; KEY_BYTES_MAX]); FRAME_BYTES_MAX / KEY_BYTES_MAX];
        let result = Ok(Outcome::Keys { revision: Revision(1), keys, more: false });
        let frame = PeerFrame::ForwardReply { id: 1, reply: Reply { result, leader: None } };
        let Ok(PeerFrame::ForwardReply { id: 1, reply }) = decoded(encoded(&frame)) else { panic!("an answer") };
        assert_eq!(reply.result.unwrap_err().code, ErrorCode::ResultTooLarge);
    }
}
