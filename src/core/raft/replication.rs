//! The leader's side of the log: proposals, appends, heartbeats, and the followers' answers.
//!
//! The leader sends new entries at once, in parallel with the write to its own disk. It first probes where a peer's log
//! matches its own. Then it pipelines appends within a window. `progress.rs` decides when entries are sent again.
//! Heartbeats are separate messages without entries, so that they can overtake queued data.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Entry, EntryKind, InstanceId, LogIndex, Member, Moment, NodeId, Space, Step, Term};

use super::election::{Ballot, ElectionQuorum};
use super::leader_lease::Rounds;
use super::log::{Log, cut};
use super::progress::{Mode, Probe, Progress};
use super::reads::Reads;
use super::transfer::Transfer;
use super::{Acked, Body, Outputs, ProposeRefused, Proposed, Raft, RoleState, StateDigest};

/// The state that only a leader has.
pub(super) struct LeaderState {
    pub since: Moment,
    /// The first answers may take until then, judged by the time that the votes took.
    pub answers_due: Moment,
    /// The first entry of this term. Once it is committed, all earlier entries are known to be committed, too.
    pub first_index: LogIndex,
    /// The leader has no intact state. It leads only until the others have its log (see `install`).
    pub leads_without_state: bool,
    /// The suspect voters, if no majority of intact voters elected this leader.
    pub suspect_electors: Vec<NodeId>,
    pub peers: BTreeMap<NodeId, Progress>,
    pub heartbeat_due: Moment,
    /// The latest round. Appends and heartbeats carry it, and their answers echo it. The leader begins a new round whenever it
    /// must tell later answers from earlier ones, such as for a read or a probe.
    pub round: u64,
    pub reads: Reads,
    pub lease_rounds: Rounds,
    /// The time since which a majority has had more disk space than this leader.
    pub short_since: Option<Moment>,
    /// The last entry of the log when this leader noticed that its disk hangs. `None`: the disk works.
    pub hung_at_index: Option<LogIndex>,
    /// The leader waits for its successor.
    pub transfer: Option<Transfer>,
    /// The leader has told another node to take over in this term.
    pub has_transferred: bool,
    /// How long no majority was heard at the last tick.
    pub silence: Duration,
    /// Entries of this term up to here are committed and durable here. `unsettled_bytes` is the cost of the later ones.
    settled: LogIndex,
    unsettled_bytes: usize,
}

impl LeaderState {
    /// When another member last answered; `None` if it does not count. For a member that has not answered yet, the time
    /// of the leader's election.
    pub fn heard_at(&self, member: &Member) -> Option<Moment> {
        let progress = self.peers.get(&member.id)?;
        match progress.heard_at {
            Some(heard_at) => progress.counts(member).then_some(heard_at),
            None => Some(self.since),
        }
    }
}

/// An append of `entries`, which begin at index `from`.
fn append(log: &Log, from: LogIndex, entries: Vec<Entry>, commit: LogIndex, round: u64) -> Body {
    let prev_index = from.prev();
    let prev_term = log.term(prev_index).expect("the log has the entry before the next one");
    Body::Append { prev_index, prev_term, entries, commit, round }
}

/// A follower's progress, as far as the leader knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerProgress {
    /// The follower holds the log durably up to here.
    pub matched: LogIndex,
    /// False if the follower's data directory is not the one that the cluster knows.
    pub counted: bool,
}

/// The body of a rejected append.
pub(super) struct Rejected {
    pub prev_index: LogIndex,
    pub hint_index: LogIndex,
    pub hint_term: Term,
    pub suspect: bool,
}

/// The body of an answer to a heartbeat.
pub(super) struct HeartbeatReply {
    pub round: u64,
    pub digest: Option<StateDigest>,
    pub space: Space,
    pub promise_ms: u32,
    pub memory: Space,
}

impl Raft {
    /// The progress of each peer, if this node leads.
    pub fn progress(&self) -> BTreeMap<NodeId, PeerProgress> {
        let RoleState::Leader(leading) = &self.state else { return BTreeMap::new() };
        let members = self.membership.current();
        let describe = |(id, progress): (&NodeId, &Progress)| {
            let known = members.get(*id).is_some_and(|member| progress.counts(member));
            (*id, PeerProgress { matched: progress.matched, counted: known || progress.instance.is_none() })
        };
        leading.peers.iter().map(describe).collect()
    }

    /// The followers that owe this leader an acknowledgement, with their match indexes. A follower owes none while it needs a snapshot,
    /// or while its disk is full.
    pub fn awaited_followers(&self) -> impl Iterator<Item = (NodeId, LogIndex)> {
        self.followers()
            .filter(|(_, progress)| progress.matched < self.log.last_index())
            .filter(|(_, progress)| !matches!(progress.mode, Mode::Snapshot) && progress.space < Space::Exhausted)
            .map(|(id, progress)| (*id, progress.matched))
    }

    /// The time since `peer` last answered this leader, if it is longer than any election timeout.
    pub fn silence_of(&self, peer: NodeId, now: Moment) -> Option<Duration> {
        let RoleState::Leader(leading) = &self.state else { return None };
        let silence = now.since(leading.peers.get(&peer)?.heard_at.unwrap_or(leading.since));
        self.is_silence(silence).then_some(silence)
    }

    /// Whether `silence` is longer than any election timeout.
    pub fn is_silence(&self, silence: Duration) -> bool {
        silence > self.config.election_timeout_max
    }

    /// The suspect voters, if all voters had to elect this leader because no majority was intact. Acknowledged entries
    /// that only these nodes held may be lost.
    pub fn suspect_electors(&self) -> &[NodeId] {
        if let RoleState::Leader(leading) = &self.state { &leading.suspect_electors } else { &[] }
    }

    /// Whether this node leads without an intact state, and must serve no client.
    pub(super) fn leads_without_state(&self) -> bool {
        matches!(&self.state, RoleState::Leader(leading) if leading.leads_without_state)
    }

    /// Whether the peer has answered this leader lately.
    pub(super) fn hears(&self, now: Moment, progress: &Progress) -> bool {
        progress.heard_at.is_some_and(|at| !self.is_silence(now.since(at)))
    }

    /// Whether this node leads, but has not committed the first entry of its term. Reads wait for this entry.
    pub fn awaits_first_commit(&self) -> bool {
        matches!(&self.state, RoleState::Leader(leading) if self.commit < leading.first_index)
    }

    pub(super) fn become_leader(&mut self, now: Moment, ballot: &Ballot, won: &ElectionQuorum, out: &mut Outputs) {
        let term = self.hard_state.term;
        let (kind, data) = if self.log.is_empty() {
            (EntryKind::Members, self.membership.formed(|id| ballot.instance_of(id)).encode())
        } else {
            (EntryKind::Noop, Bytes::new())
        };
        let first_index = self.log.last_index().next();
        self.state = RoleState::Leader(Box::new(LeaderState {
            since: now,
            answers_due: now + 2 * ballot.round_trip(now),
            first_index,
            leads_without_state: !self.has_right_state(),
            suspect_electors: if let ElectionQuorum::AllVoters { suspect } = won {
                suspect.clone()
            } else {
                Vec::new()
            },
            peers: BTreeMap::new(),
            heartbeat_due: now + self.config.heartbeat,
            round: 0,
            reads: Reads::new(),
            lease_rounds: Rounds::default(),
            short_since: None,
            hung_at_index: None,
            transfer: None,
            has_transferred: false,
            silence: Duration::ZERO,
            settled: first_index.prev(),
            unsettled_bytes: 0,
        }));
        self.follow_members(now);
        self.leader = Some(self.config.id);
        self.last_leader = Some((term, self.config.id));
        self.agreement.on_leading();
        let why = match self.leads_without_state() {
            true => "it waits for the data in vain, and lends the others its log".to_string(),
            false => format!("it was elected in term {term}{won}"),
        };
        self.announce(why, out);
        self.append_own(now, kind, data, out);
    }

    /// Whether the leader would accept a proposal now. The caller can ask before it encodes one.
    pub fn may_propose(&self, now: Moment) -> Result<(), ProposeRefused> {
        match &self.state {
            RoleState::Leader(leading) if leading.leads_without_state => Err(ProposeRefused::NotLeader),
            RoleState::Leader(_) if self.is_leaving() || self.is_handing_over() => Err(ProposeRefused::NotLeader),
            RoleState::Leader(leading) if leading.unsettled_bytes >= self.config.uncommitted_bytes_max => {
                Err(ProposeRefused::Busy)
            }
            RoleState::Leader(_) if self.usable_space(now) == Space::Exhausted => Err(ProposeRefused::NoSpace),
            RoleState::Leader(_) => Ok(()),
            _ => Err(ProposeRefused::NotLeader),
        }
    }

    pub(super) fn on_propose(&mut self, now: Moment, kind: EntryKind, data: Bytes, out: &mut Outputs) {
        let proposed = self.may_propose(now).map(|()| {
            let index = self.append_own(now, kind, data, out);
            Proposed { index, term: self.hard_state.term }
        });
        out.proposed = Some(proposed);
    }

    /// Appends an entry of the leader's own term. The entry goes to the disk and to the peers at the same time.
    pub(super) fn append_own(&mut self, now: Moment, kind: EntryKind, data: Bytes, out: &mut Outputs) -> LogIndex {
        let entry = Entry { index: self.log.last_index().next(), term: self.hard_state.term, kind, data };
        let index = entry.index;
        if let RoleState::Leader(leading) = &mut self.state {
            leading.unsettled_bytes += entry.cost_bytes();
        }
        Step::Appended.pass(format_args!("entry {index}"));
        self.log.append(entry.clone());
        self.membership.on_appended(&entry);
        if entry.kind == EntryKind::Members {
            self.follow_members(now);
        }
        self.queue_persist(now, vec![entry], None, out);
        let mut previous = None;
        while let Some(peer) = self.membership.peer_after(previous) {
            self.send_appends(now, peer, out);
            previous = Some(peer);
        }
        index
    }

    /// Entries that are both committed and durable here no longer count towards `uncommitted_bytes_max`. So a slow disk
    /// of the leader slows clients down, even while the other nodes commit without it.
    pub(super) fn maybe_settle(&mut self) {
        let settled = self.settled();
        let RoleState::Leader(leading) = &mut self.state else { return };
        if settled > leading.settled {
            leading.unsettled_bytes -= self.log.cost_bytes(leading.settled.next(), settled);
            leading.settled = settled;
        }
    }

    pub(super) fn on_leader_tick(&mut self, now: Moment, out: &mut Outputs) {
        if !self.maybe_end_transfer(now, out) {
            return;
        }
        if let Some(why) = self.why_unheard(now) {
            return self.become_follower(now, self.hard_state.term, None, why, out);
        }
        if !self.is_handing_over()
            && let Some(why) = self.why_hung(now).or_else(|| self.why_hand_over(now))
        {
            self.resign(now, why, out);
        }
        if !matches!(self.state, RoleState::Leader(_)) {
            return;
        }
        if self.leads_without_state() && self.has_replicated_log(now) {
            return self.let_others_lead(now, out);
        }
        if !self.is_handing_over() {
            self.maybe_end_change(now, out);
        }
        let timeout = self.config.election_timeout_max;
        let RoleState::Leader(leading) = &mut self.state else { return };
        for progress in leading.peers.values_mut() {
            if progress.is_unanswered(now, timeout) {
                leading.round += 1;
                progress.start_probe(leading.round);
            }
        }
        let heartbeat_is_due = now >= leading.heartbeat_due;
        if heartbeat_is_due {
            leading.heartbeat_due = now + self.config.heartbeat;
            self.next_check();
            self.measure_learners(now);
            self.open_lease_round(now);
            self.send_heartbeats(out);
        }
        for peer in self.membership.peers() {
            self.send_appends(now, peer, out);
            if heartbeat_is_due {
                self.maybe_verify_idle(now, peer, out);
                self.maybe_announce_log_start(peer, out);
            }
        }
    }

    /// Tells a peer that needs a dropped entry to ask for a snapshot.
    fn maybe_announce_log_start(&self, peer: NodeId, out: &mut Outputs) {
        let RoleState::Leader(leading) = &self.state else { return };
        if leading.peers.get(&peer).is_some_and(|progress| progress.mode == Mode::Snapshot)
            && self.membership.gets_log(peer, self.commit)
            && !mutant(Guard::DroppedLogNamed)
        {
            out.send.push(self.header().message(peer, Body::LogDropped { start: self.log.start().index }));
        }
    }

    pub(super) fn send_heartbeats(&mut self, out: &mut Outputs) {
        let (header, check) = (self.header(), self.check());
        let promise_ms = self.config.lease.map_or(0, |lease| lease.promise_ms());
        let RoleState::Leader(leading) = &mut self.state else { return };
        // Round 0 marks a bare reply, so no heartbeat has it.
        leading.round = leading.round.max(1);
        for (peer, progress) in &leading.peers {
            let (commit, round) = (self.commit.min(progress.matched), leading.round);
            let body = Body::Heartbeat { commit, round, check, promise_ms };
            out.send.push(header.message(*peer, body));
        }
    }

    /// Sends the entries that `peer` lacks, as far as its state and its window allow.
    fn send_appends(&mut self, now: Moment, peer: NodeId, out: &mut Outputs) {
        if !self.membership.gets_log(peer, self.commit) {
            return;
        }
        let header = self.header();
        let RoleState::Leader(leading) = &mut self.state else { return };
        let Some(progress) = leading.peers.get_mut(&peer) else { return };
        // A full disk accepts no entries. The peer reports free space in its answers to heartbeats.
        let takes_entries = progress.space < Space::Exhausted;
        // Each append closes the window further, or marks the probe as sent, so the loop ends.
        loop {
            let probing = matches!(progress.mode, Mode::Probe(Probe::Full | Probe::Empty));
            let replicating = progress.mode == Mode::Replicate
                && progress.next <= self.log.last_index()
                && progress.window_is_open(&self.config);
            if !probing && !takes_entries {
                return;
            }
            if progress.mode == Mode::Fetching {
                // Repeats a read that has failed. A read in progress is not repeated.
                let hi = self.log.first_held().prev();
                if !self.repair.is_missing(progress.next) {
                    self.delivery.fetch(progress.next, hi, out);
                }
                return;
            }
            if !probing && !replicating {
                return;
            }
            if replicating && progress.next < self.log.first_held() {
                progress.mode = Mode::Fetching;
                continue;
            }
            // A probe works without entries, so it does not wait for entries that memory does not hold.
            let from = progress.next;
            let is_empty = progress.mode == Mode::Probe(Probe::Empty) || !takes_entries;
            let entries = if is_empty { Vec::new() } else { self.log.slice(from, self.config.append_bytes_max) };
            if probing {
                progress.mode = Mode::Probe(Probe::Sent);
            }
            progress.on_sent(&entries, now);
            let body = append(&self.log, from, entries, self.commit, leading.round);
            out.send.push(header.message(peer, body));
        }
    }

    /// Sends entries that were read from the segments to the peers that wait for them.
    pub(super) fn send_fetched(&mut self, now: Moment, entries: &[Entry], out: &mut Outputs) {
        let Some(lo) = entries.first().map(|entry| entry.index) else { return };
        let header = self.header();
        let RoleState::Leader(leading) = &mut self.state else { return };
        let mut served = Vec::new();
        for (peer, progress) in &mut leading.peers {
            if progress.mode != Mode::Fetching || progress.next != lo {
                continue;
            }
            progress.mode = Mode::Replicate;
            let mut rest = entries;
            while !rest.is_empty() && progress.window_is_open(&self.config) {
                let count = cut(rest.iter(), self.config.append_bytes_max).count();
                let (chunk, behind) = rest.split_at(count);
                rest = behind;
                let body = append(&self.log, progress.next, chunk.to_vec(), self.commit, leading.round);
                progress.on_sent(chunk, now);
                out.send.push(header.message(*peer, body));
            }
            served.push(*peer);
        }
        for peer in served {
            self.send_appends(now, peer, out);
        }
    }

    /// A leader's knowledge of its peers. Other nodes know none.
    pub(super) fn followers(&self) -> impl Iterator<Item = (&NodeId, &Progress)> {
        let peers = if let RoleState::Leader(leading) = &self.state { Some(&leading.peers) } else { None };
        peers.into_iter().flatten()
    }

    /// The peers that still lack entries which they had acknowledged to this leader, although they know no damage.
    pub fn went_back(&self) -> impl Iterator<Item = NodeId> {
        self.followers().filter(|(_, progress)| progress.went_back_from.is_some()).map(|(id, _)| *id)
    }

    /// Sends an empty append now and then to a peer that has everything. The peer may have restarted unnoticed. Then it
    /// treats no entry as committed until an append of this term verifies its log.
    fn maybe_verify_idle(&mut self, now: Moment, peer: NodeId, out: &mut Outputs) {
        let header = self.header();
        let RoleState::Leader(leading) = &mut self.state else { return };
        let Some(progress) = leading.peers.get_mut(&peer) else { return };
        let is_quiet = now.since(progress.appended_at) >= self.config.election_timeout_max;
        if progress.mode == Mode::Replicate && progress.nothing_in_flight() && is_quiet {
            progress.appended_at = now;
            let body = append(&self.log, progress.next, Vec::new(), self.commit, leading.round);
            out.send.push(header.message(peer, body));
        }
    }

    /// Any answer in this term shows that the peer is alive. If the peer has another data directory than before, its
    /// progress starts again, because the new directory may lack the old entries.
    fn note_heard(&mut self, now: Moment, (from, instance): (NodeId, InstanceId), round: u64) -> Option<&mut Progress> {
        let next = self.log.last_index().next();
        let RoleState::Leader(leading) = &mut self.state else { return None };
        let progress = leading.peers.get_mut(&from)?;
        if progress.instance.is_some_and(|known| known != instance) {
            *progress = Progress::new(next, now);
        }
        progress.instance = Some(instance);
        progress.heard_at = Some(now);
        if round <= leading.round {
            progress.round = progress.round.max(round);
        }
        Some(progress)
    }

    pub(super) fn on_append_accepted(
        &mut self,
        now: Moment,
        peer: (NodeId, InstanceId),
        matched: LogIndex,
        round: u64,
        out: &mut Outputs,
    ) {
        let last = self.log.last_index();
        let Some(progress) = self.note_heard(now, peer, round) else { return };
        if matched <= last {
            let acked = |sent_at| out.acked.push(Acked { peer: peer.0, after: now.since(sent_at) });
            progress.on_accepted(now, matched, round, acked);
        } else if progress.mode == Mode::Snapshot && round == 0 {
            // The peer has answered `LogDropped` with a commit index beyond this log. Only an append shows it the conflict.
            let RoleState::Leader(leading) = &self.state else { return };
            let body = append(&self.log, last.next(), Vec::new(), self.commit, leading.round);
            out.send.push(self.header().message(peer.0, body));
        }
        self.maybe_advance_commit(out);
        self.send_appends(now, peer.0, out);
    }

    pub(super) fn on_append_rejected(
        &mut self,
        now: Moment,
        peer: (NodeId, InstanceId),
        rejected: Rejected,
        round: u64,
        out: &mut Outputs,
    ) {
        let Rejected { prev_index, hint_index, hint_term, suspect } = rejected;
        // The last entry that both logs may share: at or before the hint, and of no later term.
        let agreed = self.log.last_at_or_below(hint_index.min(prev_index.prev()), hint_term);
        if self.note_heard(now, peer, round).is_none() {
            return;
        }
        let RoleState::Leader(leading) = &mut self.state else { return };
        let Some(progress) = leading.peers.get_mut(&peer.0) else { return };
        // The peer has lost entries that it had acknowledged. A late answer of a suspect peer can say this wrongly, which
        // costs only a probe. A peer that is not suspect runs on an older copy of its data directory.
        let has_lost = agreed.0 < progress.matched && (suspect || progress.is_current(round));
        if has_lost {
            if !suspect {
                progress.went_back_from = progress.went_back_from.max(Some(progress.matched));
            }
            progress.matched = agreed.0;
        }
        // The peer's log differs from this one even where this one begins.
        let start = self.log.start().index;
        let needs_dropped = hint_index <= start && !self.log.matches(hint_index, hint_term);
        if progress.is_current(round) && needs_dropped {
            progress.needs_snapshot(start.next());
        } else if progress.is_current(round) && prev_index > progress.matched {
            // The usual case: the peer lacks the entry before this append, or has another one there.
            leading.round += 1;
            progress.go_back(agreed.0, agreed == (hint_index, hint_term), leading.round);
        } else if has_lost {
            // The rejection may be outdated, so its hint can't set `next`. A probe asks again.
            leading.round += 1;
            progress.start_probe(leading.round);
        }
        self.maybe_finish_reads(out);
        self.send_appends(now, peer.0, out);
    }

    pub(super) fn on_heartbeat_reply(
        &mut self,
        now: Moment,
        peer: (NodeId, InstanceId),
        reply: HeartbeatReply,
        out: &mut Outputs,
    ) {
        let HeartbeatReply { round, digest, space, promise_ms, memory } = reply;
        let Some(progress) = self.note_heard(now, peer, round) else { return };
        (progress.space, progress.memory) = (space, memory);
        progress.on_heartbeat_answered(round);
        progress.round_trip.on_heartbeat_answered(round, now);
        self.on_promised(now, peer.0, round, promise_ms);
        if let Some(digest) = digest {
            self.note_peer_applied(now, peer.0, digest);
        } else if round == 0 {
            self.on_bare_heartbeat_reply(now, peer.0);
        }
        if let Some(digest) = digest
            && !self.membership.is_foreign_instance(peer.0, peer.1)
        {
            self.on_digest(now, peer.0, digest, out);
        }
        self.maybe_finish_reads(out);
        self.send_appends(now, peer.0, out);
    }

    pub(super) fn on_link_down(&mut self, peer: NodeId) {
        let RoleState::Leader(leading) = &mut self.state else { return };
        if let Some(progress) = leading.peers.get_mut(&peer) {
            leading.round += 1;
            progress.start_probe(leading.round);
        }
    }
}
