//! When the leader hands over, and to whom. A reason must last, and a back-off limits the cost of a wrong decision.
//!
//! | event | member that backs off | effect |
//! |---|---|---|
//! | a slow leader begins to hand over | that leader | no leader chooses it, and it does not give way again |
//! | the successor does not take over | the successor | this node does not choose it |

use std::cmp::Reverse;
use std::fmt;
use std::time::Duration;

use raftkv_api::fitness::Fitness;
use raftkv_base::{Moment, NodeId, Term, brief};

use super::comparison::{Margin, Resource, Slowness, slowness, why_give_way};

/// A reason must hold in each round for this long. That is longer than one event stays in the measurements.
const REASON_LASTS_MIN: Duration = Duration::from_millis(1500);
const BACK_OFF_MIN: Duration = Duration::from_secs(60);
/// A back-off is also forgotten this long after its end.
const BACK_OFF_MAX: Duration = Duration::from_secs(64 * 60);

/// Another voter, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub struct Candidate {
    pub id: NodeId,
    pub fitness: Fitness,
    /// Its log is nearly complete, and Raft accepts it as a successor.
    pub keeps_up: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priorities {
    InForce,
    Suspended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Slow(Slowness),
    Priority { own: u32, higher: u32 },
}

impl fmt::Display for Reason {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Reason::Slow(Slowness { resource, slow, fast }) => {
                let what = match resource {
                    Resource::Processor => "its processor is starved: the scheduling delay",
                    Resource::Links => "its links are slow: the round trip to a majority",
                };
                write!(out, "{what} is {}, against {} on that node", brief(slow), brief(fast))
            }
            Reason::Priority { own, higher } => {
                write!(out, "its leader priority is {own}, against {higher} on that node")
            }
        }
    }
}

/// A candidate has been the better leader in each round since `since`.
#[derive(Debug)]
struct Advantage {
    candidate: Candidate,
    reason: Reason,
    since: Moment,
}

#[derive(Debug)]
struct BackOff {
    member: NodeId,
    length: Duration,
    until: Moment,
}

#[derive(Debug)]
pub struct Policy {
    me: NodeId,
    term: Term,
    resigned_term: Option<Term>,
    /// The list is empty while `awaited` is `Some`.
    advantages: Vec<Advantage>,
    /// The successor of a hand-over whose result is not known yet.
    awaited: Option<NodeId>,
    /// Each member has at most one back-off, with a length from [`BACK_OFF_MIN`] to [`BACK_OFF_MAX`].
    back_offs: Vec<BackOff>,
}

impl Policy {
    pub fn new(me: NodeId) -> Policy {
        Policy {
            me,
            term: Term::ZERO,
            resigned_term: None,
            advantages: Vec::new(),
            awaited: None,
            back_offs: Vec::new(),
        }
    }

    /// Begins a round. `leader` is `None` during a hand-over.
    pub fn observe_leader(&mut self, now: Moment, term: Term, leader: Option<NodeId>) {
        if term != self.term {
            self.term = term;
            self.advantages.clear();
        }
        if let Some(leader) = leader
            && let Some(awaited) = self.awaited.take()
            && awaited != leader
        {
            self.begin_back_off(now, awaited);
        }
    }

    /// A resignation counts as giving way. Otherwise a preferred member whose disk keeps stalling would get the lead back each time.
    pub fn observe_resignation(&mut self, now: Moment, resigned_term: Option<Term>) {
        if std::mem::replace(&mut self.resigned_term, resigned_term) != resigned_term {
            self.begin_back_off(now, self.me);
        }
    }

    /// Runs in each round of a leader. The caller must hand over to the returned member.
    pub fn decide(
        &mut self,
        now: Moment,
        own: &Fitness,
        candidates: &[Candidate],
        priorities: Priorities,
    ) -> Option<(NodeId, Reason)> {
        let may_give_way = self.back_off(now, self.me).is_zero();
        let before = std::mem::take(&mut self.advantages);
        for &candidate in candidates {
            let reason = match why_give_way(own, &candidate.fitness) {
                Some(slowness) if may_give_way => Reason::Slow(slowness),
                _ if priorities == Priorities::InForce && is_preferred(&candidate.fitness, own, candidates) => {
                    Reason::Priority { own: own.priority, higher: candidate.fitness.priority }
                }
                _ => continue,
            };
            let since = before.iter().find(|known| known.candidate.id == candidate.id).map_or(now, |known| known.since);
            self.advantages.push(Advantage { candidate, reason, since });
        }
        let (to, reason) = self.best_successor(now)?;
        if matches!(reason, Reason::Slow(_)) {
            self.begin_back_off(now, self.me);
        }
        self.awaited = Some(to);
        self.advantages.clear();
        Some((to, reason))
    }

    fn best_successor(&self, now: Moment) -> Option<(NodeId, Reason)> {
        let may_take_over = |Advantage { candidate, since, .. }: &&Advantage| {
            now.since(*since) >= REASON_LASTS_MIN
                && candidate.keeps_up
                && candidate.fitness.is_ready
                && self.back_off(now, candidate.id).is_zero()
        };
        let rank = |advantage: &&Advantage| {
            let Fitness { priority, quorum_round_trip, load, .. } = advantage.candidate.fitness;
            let is_faster = matches!(advantage.reason, Reason::Slow(_));
            (is_faster, priority, Reverse(quorum_round_trip.unwrap_or_default() + load.high_delay))
        };
        let best = self.advantages.iter().filter(may_take_over).max_by_key(rank)?;
        Some((best.candidate.id, best.reason))
    }

    /// The rest of the member's back-off, or zero.
    pub fn back_off(&self, now: Moment, member: NodeId) -> Duration {
        let found = self.back_offs.iter().find(|back_off| back_off.member == member);
        found.map_or(Duration::ZERO, |back_off| back_off.until.since(now))
    }

    fn begin_back_off(&mut self, now: Moment, member: NodeId) {
        self.back_offs.retain(|back_off| now.since(back_off.until) < BACK_OFF_MAX);
        match self.back_offs.iter_mut().find(|back_off| back_off.member == member) {
            Some(back_off) => {
                back_off.length = (back_off.length * 2).min(BACK_OFF_MAX);
                back_off.until = now + back_off.length;
            }
            None => self.back_offs.push(BackOff { member, length: BACK_OFF_MIN, until: now + BACK_OFF_MIN }),
        }
    }

    #[cfg(any(test, feature = "mutants"))]
    pub fn check_invariants(&self, turn: &crate::context::TurnContext) {
        turn.check_term("the policy of the placement", self.term);
        assert_ne!(self.awaited, Some(self.me), "this node awaits itself as its successor");
        assert!(
            self.awaited.is_none() || self.advantages.is_empty(),
            "advantages have outlasted a hand-over: {self:?}"
        );
        for advantage in &self.advantages {
            turn.check_past("the advantage of a candidate", advantage.since);
        }
        for (at, back_off) in self.back_offs.iter().enumerate() {
            assert!(
                self.back_offs[..at].iter().all(|other| other.member != back_off.member),
                "node {} has two back-offs",
                back_off.member
            );
            assert!(
                (BACK_OFF_MIN..=BACK_OFF_MAX).contains(&back_off.length),
                "the length of {back_off:?} is out of range"
            );
            turn.check_within("a back-off", back_off.until, back_off.length);
        }
    }
}

/// Health goes before priority, so no voter may be much faster than `member`.
fn is_preferred(member: &Fitness, leader: &Fitness, candidates: &[Candidate]) -> bool {
    let mut voters = candidates.iter().map(|candidate| &candidate.fitness).chain([leader]);
    member.priority > leader.priority
        && member.quorum_round_trip.is_some()
        && voters.all(|voter| slowness(member, voter, Margin::TO_IGNORE_PRIORITY).is_none())
}
