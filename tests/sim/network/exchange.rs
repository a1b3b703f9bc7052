//! Passes the events between the loops of a process and its other threads, and notes what the checkers need to know of them.

use raftkv_interthread::events::{FromNet, LoopId, Outbox, ReplyAddress, ToNet};
use raftkv_interthread::status::NodeCondition;
use raftkv_raft::Body;
use raftkv_workers::event_sink::EventSink;

use super::dialing::LookUp;
use super::loop_thread::FromLoop;
use super::shown::Shown;
use super::stale_image_requests::restore_staleness;
use super::{NodeNet, OWN_PORT};
use crate::bounds::PAUSE_AFTERMATH;
use crate::checkers::memory;
use crate::checkers::shares::Shares;
use crate::client::is_about_cluster;
use crate::prelude::*;

/// The state of the ports of one process, according to their events.
pub struct Observed {
    instance: InstanceId,
    /// The links that are up, each with the process that it has reached, if that one still ran.
    outbound: BTreeMap<NodeId, Option<ProcessId>>,
    inbound: BTreeSet<NodeId>,
    conns: BTreeMap<ReplyAddress, u32>,
    shares: Shares,
    /// See [`World::http_troubled_at`].
    http_troubled_at: Time,
    call_refused_at: Time,
    /// All windows and queues have been empty since the clients stopped.
    was_drained: bool,
}

impl Observed {
    pub fn new(instance: InstanceId, plan: &Plan) -> Observed {
        Observed {
            instance,
            outbound: BTreeMap::new(),
            inbound: BTreeSet::new(),
            conns: BTreeMap::new(),
            shares: plan.work_bytes_min.map(Shares::new).unwrap_or_default(),
            http_troubled_at: 0,
            call_refused_at: 0,
            was_drained: false,
        }
    }
}

fn is_of_http(address: ReplyAddress) -> bool {
    address.loop_id() >= LoopId::FIRST_OF_HTTP
}

impl World {
    fn observed(&mut self, at: usize) -> &mut Observed {
        &mut self.net(at).expect("only the events of a running process are observed").observed
    }

    // ---- to the loops --------------------------------------------------------------------------------------

    /// Moves the events of consensus and the wal into the mailboxes, unless a fault takes them.
    pub fn post(&mut self, at: usize, events: &mut Vec<ToNet>) -> Verdict {
        for event in events.iter() {
            match event {
                ToNet::Reply { origin, reply, .. } => self.observe_reply(at, origin.address, reply),
                ToNet::Send { message } => match message.body {
                    Body::TakeOver { .. } => self.availability.conditions[at].on_hand_over_begun(),
                    Body::AppendAccepted { matched, .. } => self.check_acknowledgement(at, message.term, matched)?,
                    _ => {}
                },
                ToNet::WatchSignal(_) => self.tally.count(Fault::WatchSignaled),
                ToNet::SetClusterId { .. } => {
                    let instance = self.observed(at).instance;
                    self.checks.roster.on_directory(instance, true);
                }
                _ => {}
            }
        }
        self.disturb_messages(at, events);
        if let Some(net) = self.net(at) {
            net.mailboxes.send_all(events);
        }
        Ok(())
    }

    fn observe_reply(&mut self, at: usize, address: ReplyAddress, reply: &Reply) {
        match &reply.result {
            Ok(Outcome::LoggedIn(identity)) => {
                if let Some(&conn) = self.observed(at).conns.get(&address) {
                    self.conns[conn].caller = identity.caller;
                }
            }
            Err(error) if is_of_http(address) && is_about_cluster(error.code) && error.code != ErrorCode::NoSpace => {
                self.observed(at).http_troubled_at = self.now;
            }
            _ => {}
        }
    }

    /// A false acknowledgement seldom decides a commit, so the check does not wait for that consequence.
    fn check_acknowledgement(&self, at: usize, term: Term, matched: LogIndex) -> Verdict {
        // The leader of a later term may have changed the follower's log since.
        let Some(leader) = self.leader_slot().filter(|leader| self.led_term(*leader) == Some(term)) else {
            return Ok(());
        };
        let term_in = |slot: usize| self.checks.shadows[slot].queued.get((matched.0 as usize).checked_sub(1)?);
        let Some((own, wanted)) = term_in(at).zip(term_in(leader)) else { return Ok(()) };
        ensure("a follower acknowledges only its leader's entries", own == wanted, || {
            format!("node {} acknowledges entry {matched} of term {own}, and the leader's has term {wanted}", at + 1)
        })
    }

    // ---- from the loops ------------------------------------------------------------------------------------

    pub(super) fn take_outputs(&mut self, process: ProcessId, outputs: &mut Vec<FromLoop>) -> Verdict {
        let at = process.at;
        let has_delivered = outputs.iter().any(|output| matches!(output, FromLoop::Delivered(_)));
        for output in outputs.drain(..) {
            match output {
                FromLoop::Failed(violation) => return Err(violation),
                // After a clean stop, the loops outlive consensus.
                _ if process != self.process_in(at) => {}
                FromLoop::Delivered(event) => self.deliver(at, event)?,
                FromLoop::LookUp(address, on_resolved) => self.begin_look_up(LookUp { at, address, on_resolved }),
                FromLoop::Accepted(remote, address) => {
                    let conn = self.conns.with_address(remote);
                    self.observed(at).conns.extend(conn.map(|conn| (address, conn)));
                }
                FromLoop::Submitted(address, sequence, request) => {
                    self.checks.log_order.on_decoded((process, address), sequence, &request);
                    if request.is_write() {
                        self.observed(at).shares.on_submitted(address, sequence);
                    }
                }
                FromLoop::Counted(fault) => self.tally.count(fault),
                FromLoop::CallRefused => self.observed(at).call_refused_at = self.now,
                FromLoop::PortDrained => self.on_port_drained(at),
                FromLoop::TurnEnded(load)
                    if load.requests > self.plan.requests_max / self.plan.net_threads as usize =>
                {
                    self.check_requests(at)?
                }
                FromLoop::TurnEnded(_) | FromLoop::ConsensusWoken | FromLoop::Evicted(..) => {}
            }
        }
        if has_delivered {
            self.arm(at);
        }
        Ok(())
    }

    fn on_port_drained(&mut self, at: usize) {
        let net = self.net(at).expect("the process runs");
        net.undrained_loops -= 1;
        if net.undrained_loops == 0 {
            self.tell_consensus(at, ConsensusEvent::Stop);
        }
    }

    fn check_requests(&self, at: usize) -> Verdict {
        let own_loops = self.network.scheduler.loads(at).filter(|(port, _)| *port == OWN_PORT);
        let requests = own_loops.map(|(_, load)| load.requests).sum();
        // A keep-alive behind a write counts before it reaches the scheduler.
        let reserve = self.greedy.unanswered_keep_alives();
        memory::on_held(self.nodes[at].id, "requests under way", requests, 2 * self.plan.requests_max + reserve)
    }

    fn deliver(&mut self, at: usize, mut event: FromNet) -> Verdict {
        if let FromNet::Request { origin, request, .. } = &mut event {
            restore_staleness(request);
            // Only the node knows into which write it has translated a call of etcd. etcd's agents check that translation.
            if is_of_http(origin.address) {
                self.checks.log_order.on_decoded((self.process_in(at), origin.address), origin.sequence, request);
                self.checks.transactions.on_sent(self.checks.logins.sender_of(origin.requester.caller), request);
            } else if request.is_write() {
                self.observed(at).shares.on_write_admitted(origin)?;
            }
        } else {
            note!(self, at + 1, Kind::Receive, event.credit_bytes() as u64, "{}", Shown(&event));
            self.observe_peers(at, &event);
        }
        let (_, mut outbox) = self.turn(at, Actor::Net).expect("the process runs");
        outbox.to_consensus(ConsensusEvent::FromNet(event));
        Ok(())
    }

    fn observe_peers(&mut self, at: usize, event: &FromNet) {
        match *event {
            FromNet::Raft { ref message } => self.availability.contacts[at].on_message(self.now, message.instance),
            FromNet::Arriving { peer } => {
                self.tally.count(Fault::FrameArriving);
                self.availability.contacts[at].on_sign_of_life(self.now, peer);
            }
            FromNet::LinkUp { peer, instance, .. } => {
                let slot = (0..self.nodes.len())
                    .find(|slot| self.ports(*slot).is_some_and(|net| net.observed.instance == instance));
                let reached = slot.map(|slot| self.process_in(slot));
                self.observed(at).outbound.insert(peer, reached);
                self.network.paths.on_link_up(at, slot_of(peer));
                self.availability.contacts[at].on_handshake(self.now, peer);
            }
            FromNet::LinkDown { peer, .. } => {
                self.network.held.on_link_down(at, peer);
                self.observed(at).outbound.remove(&peer);
            }
            FromNet::InboundUp { peer } => _ = self.observed(at).inbound.insert(peer),
            FromNet::InboundDown { peer } => _ = self.observed(at).inbound.remove(&peer),
            FromNet::DuplicateId { .. } => self.tally.count(Fault::DuplicateReported),
            FromNet::Moved { peer, ref address, .. } => {
                self.tally.count_if(Fault::MoveFollowed, self.nodes[slot_of(peer)].addresses[1..].contains(address));
            }
            _ => {}
        }
    }

    // ---- for the checkers ----------------------------------------------------------------------------------

    pub fn ports(&self, at: usize) -> Option<&NodeNet> {
        self.nodes[at].running().map(|running| &running.actors.net)
    }

    /// The peers to which the node has a link, as far as it can know.
    pub fn linked_peers(&self, at: usize) -> Vec<NodeId> {
        self.ports(at).map(|net| net.observed.outbound.keys().copied().collect()).unwrap_or_default()
    }

    pub fn has_link(&self, from: usize, to: usize) -> bool {
        self.ports(from).zip(self.ports(to)).is_some_and(|(sender, receiver)| {
            sender.observed.outbound.get(&self.nodes[to].id) == Some(&Some(self.process_in(to)))
                && receiver.observed.inbound.contains(&self.nodes[from].id)
        })
    }

    /// The agents never stop, so it is enough that the node was drained at one of these calls.
    pub fn has_drained(&mut self, at: usize) -> bool {
        let is_idle = self.network.scheduler.loads(at).all(|(_, load)| !load.has_backlog);
        let Some(net) = self.net(at) else { return true };
        net.observed.was_drained |= is_idle && net.shared.watch_index.lock().sets_bytes() == 0;
        net.observed.was_drained
    }

    /// Call this before each turn of consensus.
    pub fn observe_leaderless(&mut self, at: usize) {
        if self.ports(at).is_some_and(|net| net.shared.status.leaderless_since().is_some()) {
            self.observed(at).http_troubled_at = self.now;
        }
    }

    /// The ports that serve `conn`, while no fault touches the connection.
    pub fn ports_of(&self, conn: u32) -> Option<&NodeNet> {
        let conn = &self.conns[conn];
        self.ports(conn.at).filter(|_| conn.reaches(self.process_in(conn.at)))
    }

    /// The last time at which the node of `conn` lacked a leader, or failed a request of this port. It is now if that node is gone.
    pub fn http_troubled_at(&self, conn: u32) -> Time {
        let with_leader = self.ports_of(conn).filter(|net| net.shared.status.leaderless_since().is_none());
        with_leader.map_or(self.now, |net| net.observed.http_troubled_at)
    }

    /// Like [`World::http_troubled_at`], for a stream of watches. It waits and tries again if the port has too many requests.
    pub fn stream_troubled_at(&self, conn: u32) -> Time {
        self.http_troubled_at(conn).max(self.ports_of(conn).map_or(0, |net| net.observed.call_refused_at))
    }

    /// The start of the present time without a leader, by the clock of the node of `conn`. It is `None` unless that node works, has a
    /// readable state, and reports each of `conditions`.
    pub fn leaderless_since(&self, conn: u32, conditions: &[NodeCondition]) -> Option<Moment> {
        let node = &self.nodes[self.conns[conn].at];
        let shared = &self.ports_of(conn).filter(|_| node.consensus_paused_until + PAUSE_AFTERMATH < self.now)?.shared;
        shared.served.intact_revision()?;
        let reports_all = conditions.iter().all(|condition| shared.status.conditions.has(*condition));
        shared.status.leaderless_since().filter(|_| reports_all)
    }
}
