//! Random values of the messages between peers, for the tests here and in `tests/fuzz`.

use raftkv_api::packing::Pack;
use raftkv_api::release::UpgradeHold;
pub use raftkv_api::testing::*;
use raftkv_base::{ClusterId, Entry, EntryKind, InstanceId, LogIndex, NodeId, Random, Space, Term};
use raftkv_raft::{Absence, Body, CatchUpTarget, Check, EntryId, Message, SnapshotPart, StateDigest};

use crate::subscribers::CountReport;
use crate::{Hello, HelloReply, Identity, PeerFrame};

pub const FROM: NodeId = node(2);
pub const TO: NodeId = node(300);
pub const INSTANCE: InstanceId = InstanceId(7 << 90);

fn identity(random: &mut Random) -> Identity {
    Identity {
        http_url: "u".repeat(random.below(3) as usize),
        id: any_node(random),
        level: random.next() as u32,
        level_min: random.next() as u32,
        hold: maybe(random, |random| UpgradeHold { release: release(random), level: random.next() as u32 }),
        cluster_name: text(random),
        cluster: maybe(random, |random| ClusterId(u128::from(random.next()) << 64 | u128::from(random.next()))),
        instance: InstanceId(u128::from(random.next()) << 64 | u128::from(random.next())),
        address: text(random).into(),
        data_bytes_max: random.next(),
        members_index: LogIndex(number(random)),
        founders: several(random, any_node),
        takes_addresses: flag(random),
    }
}

pub fn hello(random: &mut Random) -> Hello {
    let attempt = |random: &mut Random| crate::HelloId {
        process: std::num::NonZeroU64::MIN | random.next(),
        number: random.next(),
    };
    Hello {
        from: identity(random),
        to: any_node(random),
        expects_directory: flag(random),
        attempt: maybe(random, attempt),
        asks_members: flag(random),
    }
}

fn instance(random: &mut Random) -> InstanceId {
    InstanceId(u128::from(random.next()) << 64 | u128::from(random.next()))
}

pub fn hello_reply(random: &mut Random) -> HelloReply {
    HelloReply {
        from: identity(random),
        refusal: maybe(random, text),
        removed_at: LogIndex(number(random)),
        replaced_by: maybe(random, instance),
        is_duplicate_id: maybe(random, flag),
    }
}

fn count_report(random: &mut Random) -> CountReport {
    let topics = several(random, |random| (text(random), flag(random), text(random), random.below(1000)));
    let mut code = Vec::new();
    code.tag(flag(random).into()).list(&topics, |out, (key_prefix, is_pattern, name, count)| {
        out.sized(key_prefix.as_bytes()).tag((*is_pattern).into()).sized(name.as_bytes()).number(*count)
    });
    CountReport::decode(&code).expect("this is the format of a report")
}

/// A frame on the link from [`FROM`] to [`TO`].
pub fn peer_frame(random: &mut Random) -> PeerFrame {
    match random.below(10) {
        8 => PeerFrame::Subscribers(count_report(random)),
        9 => PeerFrame::Note(raftkv_api::testing::slow::peer_note(random)),
        0 | 1 => PeerFrame::Forward {
            caller: raftkv_api::access::Caller(random.below(3)),
            id: random.next(),
            term: Term(number(random)),
            request: request(random),
            is_interleaved: random.below(2) == 0,
            redis_mark: random.next() as u16,
        },
        4 => {
            let [peers, inherited] =
                [(); 2].map(|()| several(random, |random| (any_node(random), text(random).into())));
            PeerFrame::Reached { peers, inherited }
        }
        2 | 3 => PeerFrame::ForwardReply { id: random.next(), reply: reply(random) },
        _ => PeerFrame::Raft(message(random)),
    }
}

pub fn message(random: &mut Random) -> Message {
    Message { from: FROM, to: TO, instance: INSTANCE, term: Term(number(random)), body: body(random) }
}

fn body(random: &mut Random) -> Body {
    let term = |random: &mut Random| Term(number(random));
    let index = |random: &mut Random| LogIndex(number(random));
    match random.below(17) {
        0 => Body::PreVote { proposed: term(random), last_index: index(random), last_term: term(random) },
        1 => Body::PreVoteReply {
            proposed: term(random),
            granted: flag(random),
            log_is_empty: flag(random),
            suspect: flag(random),
            wait_ms: random.below(501) as u32,
        },
        2 => Body::Vote { last_index: index(random), last_term: term(random), transfer: flag(random) },
        3 => Body::VoteReply {
            granted: flag(random),
            log_is_empty: flag(random),
            suspect: flag(random),
            candidate: maybe(random, instance),
        },
        4 => append(random),
        5 => Body::AppendAccepted { matched: index(random), round: number(random) },
        6 => Body::AppendRejected {
            prev_index: index(random),
            hint_index: index(random),
            hint_term: term(random),
            round: number(random),
            suspect: flag(random),
        },
        7 => Body::Heartbeat {
            commit: index(random),
            round: number(random),
            check: check(random),
            promise_ms: random.below(501) as u32,
        },
        8 => Body::HeartbeatReply {
            round: number(random),
            digest: maybe(random, digest),
            space: [Space::Plenty, Space::Low, Space::Exhausted][random.below(3) as usize],
            promise_ms: random.below(501) as u32,
            memory: [Space::Plenty, Space::Low, Space::Exhausted][random.below(3) as usize],
        },
        9 => Body::Refill { wanted: several(random, entry_id), nonce: random.next() },
        10 => Body::ReadIndex { token: random.next() },
        11 => Body::ReadIndexReply { token: random.next(), index: index(random) },
        12 => Body::LogDropped { start: index(random) },
        13 => {
            let last = if flag(random) { entry_id(random) } else { EntryId::default() };
            Body::SnapshotWanted { at_least: index(random), last, offset: random.next() }
        }
        14 => {
            let (last, data) = (entry_id(random), bytes(random, 0));
            Body::SnapshotPart(SnapshotPart { last, bytes_total: random.next(), offset: random.next(), data })
        }
        15 => Body::TakeOver { last: entry_id(random) },
        _ => Body::Refilled {
            entries: several(random, entry),
            absent: several(random, |random| {
                let absences = [Absence::Never, Absence::Replaced, Absence::Lost, Absence::Dropped];
                (entry_id(random), absences[random.below(4) as usize])
            }),
            catch_up_target: maybe(random, |random| CatchUpTarget { nonce: random.next(), index: index(random) }),
        },
    }
}

fn check(random: &mut Random) -> Check {
    Check { asked: LogIndex(number(random)), agreed: maybe(random, digest) }
}

fn digest(random: &mut Random) -> StateDigest {
    StateDigest { index: LogIndex(number(random)), digest: random.next() }
}

fn entry_id(random: &mut Random) -> EntryId {
    EntryId { index: LogIndex(number(random)), term: Term(number(random)) }
}

fn append(random: &mut Random) -> Body {
    let prev_index = LogIndex(random.below(1 << 40));
    let mut index = prev_index;
    let entries = several(random, |random| {
        index = index.next();
        Entry { index, ..entry(random) }
    });
    let (prev_term, commit) = (Term(number(random)), LogIndex(number(random)));
    Body::Append { prev_index, prev_term, entries, commit, round: number(random) }
}

fn entry(random: &mut Random) -> Entry {
    let kind = EntryKind::from_number(1 + random.below(4) as u32).expect("there are four kinds");
    Entry { index: LogIndex(number(random)), term: Term(number(random)), kind, data: bytes(random, 0) }
}
