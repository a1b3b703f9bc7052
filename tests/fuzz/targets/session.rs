//! Target for a whole connection. Its answers must not depend on the pieces in which the bytes arrive.

use std::sync::Arc;

use bytes::{Buf, Bytes, BytesMut};
use raftkv::api::{Leader, Outcome, Reply, Request, Written};
use raftkv::base::{CloseReason, NodeId, Operation, Random, Revision};
use raftkv::net::{Admission, NetLimits, OtherSide, PendingRequest, RequestPipeline};
use raftkv::wire::Hello;

const ANSWERING: NodeId = NodeId::new(3).unwrap();
const REQUESTS_MAX: usize = 64;

/// Small limits, so that inputs reach all of them.
fn limits() -> NetLimits {
    NetLimits { connection_requests_max: 4, page_keys: 2, encoded_bytes_target: 256, ..NetLimits::default() }
}

/// The end of a connection.
#[derive(Debug, PartialEq)]
enum End {
    /// The pipeline answered all requests first.
    Finished(CloseReason),
    /// The pipeline closed the connection at once, without the remaining answers.
    Closed(CloseReason),
    /// The connection belongs to a peer. These bytes follow its handshake.
    Hello(Box<Hello>, Vec<u8>),
}

struct Heard {
    output: Vec<u8>,
    end: End,
}

/// Runs the same connection in one piece and in random pieces. The first byte is the seed for the pieces and for the
/// order of the answers.
pub fn session(bytes: &[u8]) -> bool {
    let Some((seed, said)) = bytes.split_first() else { return false };
    let mut random = Random::new(u64::from(*seed));
    // The pieces also decide which writes form a group, which must change no answer either.
    let whole = converse(said, &mut |choice, left| if let Choice::Bytes = choice { left } else { 0 });
    let longest = 1 + random.below(40);
    let pieces = converse(said, &mut |choice, left| match choice {
        Choice::Bytes => (1 + random.below(longest) as usize).min(left),
        Choice::Answer => random.below(left as u64) as usize,
    });
    if let End::Closed(_) = whole.end {
        // The remaining answers are lost. Their number depends on the pieces.
        assert!(whole.output.starts_with(&pieces.output) || pieces.output.starts_with(&whole.output));
    } else {
        assert_eq!(show(&whole.output), show(&pieces.output), "the answers depend on the pieces");
    }
    assert_eq!(whole.end, pieces.end, "the end depends on the pieces");
    !whole.output.is_empty() || matches!(whole.end, End::Hello(..))
}

fn show(bytes: &[u8]) -> String {
    bytes.escape_ascii().to_string()
}

enum Choice {
    /// How many of the remaining bytes arrive next.
    Bytes,
    /// Which of the open requests gets its answer next.
    Answer,
}

fn converse(said: &[u8], choose: &mut dyn FnMut(Choice, usize) -> usize) -> Heard {
    let mut pipeline =
        RequestPipeline::new(ANSWERING, Arc::new(limits()), raftkv::net::resp_host(Default::default(), || 0), 0);
    let mut admission = Admission::new(REQUESTS_MAX, Default::default());
    let (mut asked, mut output) = (Vec::new(), Vec::new());
    let (mut unsaid, mut has_ended) = (said, false);
    let end = loop {
        match pipeline.decode_and_dispatch(&mut admission, &mut asked) {
            Ok(OtherSide::Client) => {}
            Ok(OtherSide::Peer(hello)) => {
                let rest = [&pipeline.input.bytes[..], unsaid].concat();
                assert!(said.ends_with(&rest), "bytes after the handshake were lost or invented");
                break End::Hello(hello, rest);
            }
            Err(reason) => {
                check_counts(&pipeline, &admission, &asked);
                break End::Closed(reason);
            }
        }
        check_counts(&pipeline, &admission, &asked);
        check_bounds(&pipeline, said);
        if let Some(reason) = pipeline.finished() {
            break End::Finished(reason);
        }
        if pipeline.requests.has_output() {
            take(pipeline.requests.output(), &mut output);
        } else if !asked.is_empty() {
            let PendingRequest { sequence, request, admitted, .. } = asked.remove(choose(Choice::Answer, asked.len()));
            assert_eq!(request.check(), Ok(()), "the pipeline lets only valid requests pass");
            admission.release(admitted as usize);
            pipeline.on_reply(sequence, answer(&request), &mut admission);
        } else if pipeline.wants_input() && !unsaid.is_empty() {
            let (now, later) = unsaid.split_at(choose(Choice::Bytes, unsaid.len()));
            pipeline.on_bytes(now);
            unsaid = later;
        } else {
            assert!(!has_ended, "the input has ended and no request is open, but the pipeline does not finish");
            has_ended = true;
            pipeline.input.end();
        }
    };
    Heard { output, end }
}

fn take(from: &mut BytesMut, output: &mut Vec<u8>) {
    output.extend_from_slice(from);
    from.advance(from.len());
}

/// The requests in progress are those that wait in the pipeline, and those that it has passed on.
fn check_counts(pipeline: &RequestPipeline, admission: &Admission, asked: &[PendingRequest]) {
    let dispatched: usize = asked.iter().map(|asked| asked.admitted as usize).sum();
    assert_eq!(admission.requests(), pipeline.requests.undispatched() + dispatched, "requests are counted wrongly");
}

fn check_bounds(pipeline: &RequestPipeline, said: &[u8]) {
    let (held, most) = (pipeline.buffered_bytes(), 16 * 1024 + 8 * said.len());
    assert!(held <= most, "for {} bytes, the pipeline held {held}, but the limit is {most}", said.len());
}

/// Depends only on the request, so that both runs of a connection get the same answers.
fn answer(request: &Request) -> Reply {
    let revision = Revision(7);
    let outcome = match request {
        Request::Write(Operation::Put { .. }) => Outcome::Put { revision },
        Request::Write(Operation::Delete { key }) => Outcome::Deleted { revision, existed: key.len() % 2 == 0 },
        Request::Get { .. } => Outcome::Value { revision, found: None },
        Request::List { prefix, after, limit, .. } => {
            let keys: [Bytes; 2] = ["a", "b"].map(|end| [&prefix[..], end.as_bytes()].concat().into());
            let most = if *limit == 0 { 2 } else { *limit };
            Outcome::Keys { revision, keys: keys.into_iter().take(most).collect(), more: after.is_none() }
        }
        Request::Writes(operations) => Outcome::Writes { revision, written: vec![Written::Put; operations.len()] },
        Request::WriteGroup(group) => Outcome::WriteGroup(
            group.commands().into_iter().map(|write| answer(&write.into_request()).result).collect(),
        ),
        _ => Outcome::Put { revision },
    };
    Reply { result: Ok(outcome), leader: Some(Leader { id: ANSWERING, address: "here:1".into() }) }
}
