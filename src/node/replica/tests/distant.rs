//! A node that waits for its vote far away from the leader, while clients write without a pause.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use raftkv_api::incident::PeerNote;
use raftkv_api::{MemberChange, Request};
use raftkv_base::limits::PEER_PROTOCOL_LEVEL;
use raftkv_base::{InstanceId, LogIndex, Moment, NodeId, Space, Term};
use raftkv_interthread::events::{FromNet, ToNet};
use raftkv_raft::{Body, Message, StateDigest};

use crate::Effects;
use crate::limits::REJOIN_SILENCE_MIN;
use crate::testing::{Rig, instance, link_up_with, node, put};

const STEP: Duration = Duration::from_millis(25);
const NEW: InstanceId = InstanceId(105);
const ROUND_TRIPS_MS: [u64; 5] = [0, 150, 300, 600, 975];

/// A follower that answers as a real one does.
struct Peer {
    directory: InstanceId,
    round_trip: Duration,
    /// The further delay of its replies to appends.
    backlog: Duration,
    applied: LogIndex,
}

/// A leader, and the replies that are on their way to it.
struct Network {
    rig: Rig,
    peers: BTreeMap<NodeId, Peer>,
    replies: BTreeMap<Moment, VecDeque<Message>>,
    digests: BTreeMap<LogIndex, u64>,
}

impl Network {
    /// Nodes 2 to 5 are near voters, unless `far` is one of them. That node has the directory `NEW`.
    fn with(far: u32, round_trip: Duration, backlog: Duration) -> Network {
        let mut rig = Rig::start(0);
        rig.lead();
        let mut peers = BTreeMap::new();
        for id in 2..=5 {
            rig.on_net(link_up_with(id, PEER_PROTOCOL_LEVEL, 0));
            let near = Duration::ZERO;
            peers.insert(
                node(id),
                Peer { directory: instance(id), round_trip: near, backlog: near, applied: LogIndex::ZERO },
            );
        }
        peers.insert(node(far), Peer { directory: NEW, round_trip, backlog, applied: LogIndex::ZERO });
        Network { rig, peers, replies: BTreeMap::new(), digests: BTreeMap::new() }
    }

    /// Lets the peers answer the leader's messages.
    fn carry(&mut self, effects: Effects) {
        self.digests.insert(self.rig.replica.applied(), self.rig.replica.store().view().digest());
        for event in effects.net {
            let ToNet::Send { message: Message { to, body, .. }, .. } = event else { continue };
            let peer = self.peers.get_mut(&to).expect("the test has the node");
            let (body, delay) = match body {
                Body::Append { prev_index, entries, commit, round, .. } => {
                    let matched = entries.last().map_or(prev_index, |entry| entry.index);
                    peer.applied = peer.applied.max(commit.min(matched));
                    (Body::AppendAccepted { matched, round }, peer.round_trip + peer.backlog)
                }
                Body::Heartbeat { commit, round, check, .. } => {
                    peer.applied = peer.applied.max(commit);
                    let digest = self.digests.get(&check.asked).filter(|_| check.asked <= peer.applied);
                    let digest = digest.map(|digest| StateDigest { index: check.asked, digest: *digest });
                    let (space, memory) = (Space::Plenty, Space::Plenty);
                    (Body::HeartbeatReply { round, digest, space, promise_ms: 0, memory }, peer.round_trip)
                }
                _ => continue,
            };
            let reply = Message { from: to, to: node(1), instance: peer.directory, term: Term(2), body };
            self.replies.entry(self.rig.now + delay).or_default().push_back(reply);
        }
    }

    /// Writes a key with each step. Returns whether the node `far` gets a vote within `time`.
    fn gets_vote(&mut self, far: u32, time: Duration) -> bool {
        let until = self.rig.now + time;
        while self.rig.now < until {
            self.rig.now = self.rig.now + STEP;
            for effects in [self.rig.ask(put()), self.rig.tick()] {
                self.carry(effects);
            }
            while let Some(due) = self.replies.first_entry().filter(|due| *due.key() <= self.rig.now) {
                for message in due.remove() {
                    let effects = self.rig.on_net(FromNet::Raft { message });
                    self.carry(effects);
                }
            }
            let effects = self.rig.on_net(FromNet::Told { from: node(far), note: PeerNote::Rejoin(NEW) });
            self.carry(effects);
            let members = self.rig.replica.view().members;
            if !members.is_joint() && members.voters.iter().any(|voter| voter.instance == Some(NEW)) {
                return true;
            }
        }
        false
    }
}

fn rejoins(round_trip_ms: u64, backlog: Duration) -> bool {
    let mut network = Network::with(5, Duration::from_millis(round_trip_ms), backlog);
    network.gets_vote(5, REJOIN_SILENCE_MIN + Duration::from_secs(4))
}

fn is_promoted(round_trip_ms: u64, backlog: Duration) -> bool {
    let mut network = Network::with(6, Duration::from_millis(round_trip_ms), backlog);
    let change = MemberChange::Add { id: node(6), address: "h:6".into() };
    let effects = network.rig.ask(Request::ChangeMembers { change, force: false });
    network.carry(effects);
    let level = PEER_PROTOCOL_LEVEL;
    network.rig.on_net(FromNet::LinkUp {
        peer: node(6),
        level,
        hold: None,
        data_bytes_max: 0,
        instance: NEW,
        is_new: true,
    });
    network.gets_vote(6, Duration::from_secs(10))
}

#[test]
fn a_distant_voter_rejoins_while_clients_write() {
    assert_eq!(ROUND_TRIPS_MS.map(|round_trip_ms| rejoins(round_trip_ms, Duration::ZERO)), [true; 5]);
}

#[test]
fn a_distant_learner_is_promoted_while_clients_write() {
    assert_eq!(ROUND_TRIPS_MS.map(|round_trip_ms| is_promoted(round_trip_ms, Duration::ZERO)), [true; 5]);
}

#[test]
fn a_distance_excuses_no_backlog() {
    for round_trip_ms in [0, 300] {
        assert!(!is_promoted(round_trip_ms, Duration::from_secs(1)), "{round_trip_ms} ms");
    }
}
