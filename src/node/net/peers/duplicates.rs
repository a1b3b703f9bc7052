//! Detects that two processes use the node id of one peer. This node then listens to only one of them, and this file
//! makes the choice. The first event loop runs this code. It is pure: it does no I/O.
//!
//! A peer sends to this node on one connection, its *link*. The peer may restart or move while its old link still looks
//! open here. So a new link replaces the older link of the same peer. One replacement does not prove that there are two
//! processes, because the old process may have ended. But if the displaced process connects again, it must be alive.
//! Such a reconnection is a *return*. After [`RIVAL_RETURNS_MIN`] returns within [`RIVAL_RETURNS_TIME`], this node
//! knows that two processes run under one id.
//!
//! The data directories of the two processes may be copies of each other. No node can tell which directory the cluster
//! needs. So the warnings never advise the operator to remove a directory.
//!
//! After the detection, this node listens to only one process. It refuses the handshake of the other process, and gives
//! the reason. The choice depends on this node's own connection to the peer's address. This node compares both
//! candidates with the process that answers on that connection:
//!
//! | comparison | this node listens to |
//! |---|---|
//! | one candidate matches better | that candidate, since only that candidate gets this node's messages |
//! | both match equally well | the process that has the link, until it is silent for [`RIVAL_SILENCE_MAX`] |
//!
//! One rule comes before this table, also before the detection. If only one candidate has the data directory that the cluster
//! knows, that candidate wins, unless it has been silent for [`KNOWN_SILENCE_MAX`]. So an empty node that was started by mistake
//! never interrupts the member, and never gets its vote. After that silence, the other directory wins, even if a hung process still
//! accepts this node's messages. That is safe, because the cluster counts no other directory before its rejoin.
//!
//! If the process with the link closes its connection, the next process that connects gets the link.

#![cfg_attr(not(test), deny(clippy::disallowed_macros, clippy::disallowed_methods, clippy::disallowed_types))]

use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use raftkv_api::sentences::TWO_PROCESSES;
use raftkv_base::limits::RIVAL_MEMORY;
use raftkv_base::{InstanceId, Moment, NodeId};

use crate::limits::{RIVAL_RETURNS_MIN, RIVAL_RETURNS_TIME, RIVAL_SILENCE_MAX};

/// A running peer sends several messages a second. After this silence, its machine may be lost together with its directory.
const KNOWN_SILENCE_MAX: Duration = Duration::from_secs(3);

/// The properties that distinguish two processes: the data directory, the address that the process announces, and the
/// host at the other end of its connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcessIdentity {
    pub instance: InstanceId,
    pub address: Arc<str>,
    pub host: IpAddr,
}

/// How well a candidate matches the process that this node reaches at the peer's address. Later variants match better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    None,
    Host,
    Address,
    Both,
}

impl ProcessIdentity {
    fn fit(&self, reached: Option<&ProcessIdentity>) -> Fit {
        let Some(reached) = reached else { return Fit::None };
        let is_address = (self.instance, &self.address) == (reached.instance, &reached.address);
        match (is_address, self.host == reached.host) {
            (true, true) => Fit::Both,
            (true, false) => Fit::Address,
            (false, true) => Fit::Host,
            (false, false) => Fit::None,
        }
    }
}

/// The process that currently has the link of a peer.
#[derive(Debug)]
pub struct Holder {
    pub process: ProcessIdentity,
    /// Time since its last message.
    pub silence: Duration,
}

/// The process that has the link after a handshake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LinkOwner {
    /// The process that asked for the link. It replaces the holder.
    Newcomer,
    /// The process that had the link before. The newcomer is refused.
    Holder,
}

/// This node's record of the processes that have asked for the link of one peer.
#[derive(Debug, Default)]
pub struct DuplicateDetector {
    /// The loser of the last conflict. That process has lost the link, or this node has refused its handshake.
    displaced: Option<ProcessIdentity>,
    /// The loser of the last conflict between two processes with the same data directory. A third process must not hide its return.
    displaced_copy: Option<ProcessIdentity>,
    /// The time of the last conflict between two connections with the same data directory.
    same_directory_at: Option<Moment>,
    /// How often a process has taken the link back since `counted_since`. The count stops at [`RIVAL_RETURNS_MIN`].
    returns: u32,
    counted_since: Option<Moment>,
    /// The time of the last request for the link.
    asked_at: Option<Moment>,
    /// The known directory has taken the link back. So its silence may be normal, and counts only after [`RIVAL_SILENCE_MAX`].
    has_known_returned: bool,
    /// A process has returned while another one with the same data directory had the link.
    has_copy_returned: bool,
}

impl DuplicateDetector {
    /// Decides whether `newcomer` takes the link from `holder`. `reached` is the process that answers when this node
    /// dials the peer's address. `known` is the peer's data directory according to the log.
    pub fn choose_owner(
        &mut self,
        now: Moment,
        holder: &Holder,
        newcomer: &ProcessIdentity,
        reached: Option<&ProcessIdentity>,
        known: Option<InstanceId>,
    ) -> LinkOwner {
        if self.is_outdated(now) {
            *self = DuplicateDetector::default();
        }
        self.asked_at = Some(now);
        let is_displaced = self.displaced.as_ref() == Some(newcomer);
        if self.has_duplicate() && *newcomer == holder.process && !is_displaced {
            return LinkOwner::Newcomer; // the same process: its old connection has broken, and only looks open
        }
        if !self.has_duplicate() {
            self.count(now, is_displaced);
        }
        let is_known = |process: &ProcessIdentity| known == Some(process.instance);
        let holds_against_other_directory = is_known(&holder.process) && !is_known(newcomer);
        self.has_known_returned |= is_displaced && is_known(newcomer);
        let has_same_directory = newcomer.instance == holder.process.instance;
        if has_same_directory {
            // After a move, the link of the ended process may still look open. Only a holder that speaks is a second process.
            let has_holder_spoken =
                self.same_directory_at.replace(now).is_some_and(|at| holder.silence <= now.since(at));
            self.has_copy_returned |=
                has_holder_spoken && (is_displaced || self.displaced_copy.as_ref() == Some(newcomer));
        }
        let hung_after = if self.has_known_returned { RIVAL_SILENCE_MAX } else { KNOWN_SILENCE_MAX };
        let may_replace = match newcomer.fit(reached).cmp(&holder.process.fit(reached)) {
            _ if is_known(newcomer) && !is_known(&holder.process) => true,
            _ if holds_against_other_directory && holder.silence < KNOWN_SILENCE_MAX => false,
            _ if holds_against_other_directory && holder.silence >= hung_after => true,
            _ if !self.has_duplicate() => true,
            Ordering::Greater => true,
            Ordering::Equal => holder.silence >= RIVAL_SILENCE_MAX,
            Ordering::Less => false,
        };
        let loser = if may_replace { &holder.process } else { newcomer };
        self.displaced = Some(loser.clone());
        if has_same_directory && *newcomer != holder.process {
            self.displaced_copy = Some(loser.clone());
        }
        if may_replace { LinkOwner::Newcomer } else { LinkOwner::Holder }
    }

    /// Whether the last conflict is so old that one of the processes has probably ended.
    pub fn is_outdated(&self, now: Moment) -> bool {
        self.asked_at.is_none_or(|at| now >= at + RIVAL_MEMORY)
    }

    /// Whether two processes are known to be alive.
    pub fn has_duplicate(&self) -> bool {
        self.returns >= RIVAL_RETURNS_MIN
    }

    /// Whether two living processes may have copies of one data directory. Otherwise the directory tells them apart.
    pub fn has_copy(&self) -> bool {
        self.has_duplicate() && self.has_copy_returned
    }

    /// Counts a request for the link. `is_return` is true if the request comes from the process that was displaced
    /// last.
    fn count(&mut self, now: Moment, is_return: bool) {
        let is_in_time = self.counted_since.is_some_and(|since| now < since + RIVAL_RETURNS_TIME);
        if is_return && is_in_time {
            self.returns += 1;
        } else {
            self.returns = 0;
            self.counted_since = Some(now);
        }
    }
}

/// Describes both processes, for the logs of all nodes that are involved. The order of `one` and `other` does not
/// change the text.
pub fn describe(id: NodeId, one: &ProcessIdentity, other: &ProcessIdentity) -> String {
    let mut processes = [one, other];
    processes.sort_by_key(|process| (&process.address, process.host));
    let [first, second] = processes;
    let directories = if first.instance == second.instance {
        format!("on copies of data directory {}", first.instance)
    } else {
        format!("on data directories {} and {}", first.instance, second.instance)
    };
    let process = |process: &ProcessIdentity| {
        let address: String = process.address.chars().take(64).collect();
        format!("{address:?} (host {})", process.host)
    };
    format!(
        "{TWO_PROCESSES}{id}, {directories}: one at {}, one at {}. Stop the process that was started by mistake. Keep both \
         directories: the cluster may need either",
        process(first),
        process(second)
    )
}

#[cfg(any(test, feature = "mutants"))]
impl DuplicateDetector {
    /// Call this only after the first [`DuplicateDetector::choose_owner`].
    pub(super) fn check_invariants(&self, now: Moment) {
        assert!(self.displaced.is_some(), "a conflict has no loser: {self:?}");
        assert!(self.returns <= RIVAL_RETURNS_MIN, "the returns are counted after the detection: {self:?}");
        let is_ordered = self.counted_since.is_some()
            && self.counted_since.max(self.same_directory_at) <= self.asked_at
            && self.asked_at <= Some(now);
        assert!(is_ordered, "the times are missing or out of order at {now:?}: {self:?}");
        let knows_copy = self.has_copy_returned || self.displaced_copy.is_some();
        assert!(!knows_copy || self.same_directory_at.is_some(), "a copy is known without a conflict: {self:?}");
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::sentences::two_processes;

    use super::*;

    /// Directory `instance`, at `address`, from host 10.0.0.`host`.
    fn process(instance: u128, address: &str, host: u8) -> ProcessIdentity {
        ProcessIdentity { instance: InstanceId(instance), address: address.into(), host: [10, 0, 0, host].into() }
    }

    /// A peer to which processes connect.
    struct Peer {
        detector: DuplicateDetector,
        now: Moment,
        holder: ProcessIdentity,
        reached: Option<ProcessIdentity>,
        known: Option<InstanceId>,
    }

    impl Peer {
        fn new(holder: &ProcessIdentity, reached: Option<&ProcessIdentity>) -> Peer {
            let detector = DuplicateDetector::default();
            Peer { detector, now: Moment::ZERO, holder: holder.clone(), reached: reached.cloned(), known: None }
        }

        /// After `pause_ms`, `newcomer` connects. The holder has been silent for `silence`.
        fn ask(&mut self, pause_ms: u64, newcomer: &ProcessIdentity, silence: Duration) -> LinkOwner {
            self.now = self.now + Duration::from_millis(pause_ms);
            let holder = Holder { process: self.holder.clone(), silence };
            let owner = self.detector.choose_owner(self.now, &holder, newcomer, self.reached.as_ref(), self.known);
            if owner == LinkOwner::Newcomer {
                self.holder = newcomer.clone();
            }
            owner
        }

        /// Both processes connect in turn, until the peer knows that there are two.
        fn contest(&mut self, one: &ProcessIdentity, other: &ProcessIdentity) {
            for (dials, newcomer) in [one, other].into_iter().cycle().enumerate() {
                if self.detector.has_duplicate() {
                    return;
                }
                assert!(dials < 10, "two processes are not noticed");
                self.ask(60, newcomer, Duration::ZERO);
            }
        }
    }

    #[test]
    fn a_node_that_moves_or_restarts_gets_its_link_at_once_and_is_one_process() {
        let (old, moved, readdressed) = (process(2, "h:2", 2), process(2, "h:2", 9), process(2, "h:9", 9));
        let mut peer = Peer::new(&old, Some(&old));
        for newcomer in [&old, &moved, &readdressed, &moved] {
            assert_eq!(peer.ask(100, newcomer, Duration::ZERO), LinkOwner::Newcomer);
            assert!(!peer.detector.has_duplicate());
        }
    }

    #[test]
    fn a_member_that_moves_beside_another_directory_is_a_copy_only_if_its_old_process_speaks() {
        let (old, moved, mistake) = (process(2, "h:2", 2), process(2, "h:9", 9), process(7, "h:7", 7));
        let mut peer = Peer { known: Some(old.instance), ..Peer::new(&old, Some(&old)) };
        peer.contest(&mistake, &mistake);
        for silence_ms in [100, 200, 300] {
            peer.ask(100, &moved, Duration::from_millis(silence_ms + 1));
        }
        assert!(!peer.detector.has_copy());
        peer.ask(100, &mistake, Duration::ZERO);
        peer.ask(100, &moved, Duration::ZERO);
        assert!(peer.detector.has_copy());
    }

    /// If no packet reports the end of a connection, it takes seconds to notice.
    #[test]
    fn a_node_whose_connections_break_unseen_again_and_again_is_one_process() {
        let node = process(2, "h:2", 2);
        let mut peer = Peer::new(&node, None);
        for _ in 0..20 {
            assert_eq!(peer.ask(3000, &node, Duration::from_secs(3)), LinkOwner::Newcomer);
            assert!(!peer.detector.has_duplicate());
        }
    }

    #[test]
    fn the_process_that_the_peer_reaches_keeps_the_link_against_a_duplicate() {
        let real = process(2, "h:2", 2);
        for copy in [process(2, "h:9", 2), process(2, "h:2", 9), process(2, "h:9", 9), process(7, "h:2", 2)] {
            let mut peer = Peer::new(&real, Some(&real));
            peer.contest(&copy, &real);
            peer.ask(60, &real, Duration::ZERO);
            assert_eq!(peer.holder, real);
            for _ in 0..10 {
                assert_eq!(peer.ask(1000, &copy, Duration::ZERO), LinkOwner::Holder);
            }
            assert_eq!(peer.ask(10, &real, Duration::ZERO), LinkOwner::Newcomer, "its old connection has broken");
            assert_eq!(peer.ask(10, &copy, RIVAL_SILENCE_MAX), LinkOwner::Holder, "followers are often silent");
            peer.reached = None;
            assert_eq!(peer.ask(10, &copy, RIVAL_SILENCE_MAX), LinkOwner::Newcomer, "the real process is gone");
        }
    }

    #[test]
    fn the_known_directory_keeps_the_link_even_if_another_one_replies_at_its_address() {
        let (known, empty) = (process(2, "h:9", 9), process(7, "h:2", 2));
        let mut peer = Peer { known: Some(known.instance), ..Peer::new(&empty, Some(&empty)) };
        assert_eq!(peer.ask(10, &known, Duration::ZERO), LinkOwner::Newcomer);
        for _ in 0..10 {
            assert_eq!(peer.ask(100, &empty, Duration::ZERO), LinkOwner::Holder);
        }
        assert!(peer.detector.has_duplicate());
        assert_eq!(peer.ask(100, &empty, KNOWN_SILENCE_MAX), LinkOwner::Newcomer, "its machine may be lost");
    }

    #[test]
    fn a_new_directory_gets_the_link_of_a_hung_process_that_this_node_still_reaches() {
        let (known, empty) = (process(2, "h:2", 2), process(7, "h:9", 9));
        let mut peer = Peer { known: Some(known.instance), ..Peer::new(&known, Some(&known)) };
        peer.contest(&empty, &empty);
        assert_eq!(peer.ask(100, &empty, KNOWN_SILENCE_MAX), LinkOwner::Newcomer);
        assert_eq!(peer.ask(100, &known, Duration::ZERO), LinkOwner::Newcomer);
        assert_eq!(
            peer.ask(100, &empty, KNOWN_SILENCE_MAX),
            LinkOwner::Holder,
            "its silence has misled this node once"
        );
        assert_eq!(peer.ask(100, &empty, RIVAL_SILENCE_MAX), LinkOwner::Newcomer);
    }

    #[test]
    fn two_processes_that_nothing_tells_apart_don_t_take_the_link_from_each_other_for_ever() {
        let (one, other) = (process(2, "h:2", 2), process(2, "h:2", 2));
        let mut peer = Peer::new(&one, None);
        peer.contest(&other, &one);
        assert_eq!(peer.ask(60, &other, Duration::ZERO), LinkOwner::Holder);
        assert_eq!(peer.ask(60, &other, RIVAL_SILENCE_MAX), LinkOwner::Newcomer);
    }

    #[test]
    fn once_one_of_two_processes_stays_away_a_move_is_a_move_again() {
        let (real, copy) = (process(2, "h:2", 2), process(2, "h:9", 9));
        let mut peer = Peer::new(&real, Some(&real));
        peer.contest(&copy, &real);
        peer.ask(60, &real, Duration::ZERO);
        let pause_ms = RIVAL_MEMORY.as_millis() as u64;
        assert_eq!(peer.ask(pause_ms, &copy, Duration::ZERO), LinkOwner::Newcomer);
        assert!(!peer.detector.has_duplicate());
    }

    #[test]
    fn both_processes_are_named_in_one_order_and_nothing_is_to_be_removed() {
        let (one, other) = (process(2, "h:2", 2), process(2, "h:9", 9));
        let text = describe(NodeId::new(2).unwrap(), &one, &other);
        assert_eq!(text, describe(NodeId::new(2).unwrap(), &other, &one));
        let parts = ["two processes run as node 2, on copies", "\"h:2\" (host 10.0.0.2)", "\"h:9\" (host 10.0.0.9)"];
        assert!(parts.iter().all(|part| text.contains(part)), "{text}");
        assert!(two_processes(&text).ends_with("\"h:9\" (host 10.0.0.9)"), "{text}");
        assert!(!text.contains("remove") && !text.contains("delete"), "{text}");
        let text = describe(NodeId::new(2).unwrap(), &one, &process(7, "h:2", 2));
        assert!(text.contains("on data directories") && text.contains(&InstanceId(7).to_string()), "{text}");
    }
}
