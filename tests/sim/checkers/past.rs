//! A read of a past revision finds the model's state at that revision. Only a committed trim makes a revision
//! unreadable on all nodes. A node's own loss of history needs a fault (`node::history`). It excuses only the answers of that node,
//! and only until the node has the history again.

use crate::prelude::*;

const PROPERTY: &str = "a past revision reads as it was, until an entry trims it";
const LOSS: &str = "only a bad disk or little memory loses history";

/// The history of the node in slot `at`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeHistory {
    pub at: usize,
    pub oldest: Revision,
    pub leads: bool,
}

/// The slot of the node that got a read, and the time at which the client sent it.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    pub at: usize,
    pub sent_at: Time,
}

/// A history that lacks untrimmed revisions.
struct Loss {
    history: NodeHistory,
    seen_at: Time,
}

#[derive(Default)]
pub struct Past {
    /// By slot.
    losses: BTreeMap<usize, Loss>,
    /// In the order of their ends.
    ended_losses: Vec<Loss>,
}

/// The revision that a read asks for.
pub fn asked_revision(request: &Request) -> Option<Revision> {
    match request {
        Request::GetAt { revision, .. } => Some(*revision),
        Request::Get { revision, .. } | Request::List { revision, .. } | Request::Scan { revision, .. } => *revision,
        _ => None,
    }
}

impl Past {
    /// The revision before which the node in slot `at` lacks untrimmed history. It is 0 without a loss.
    pub fn lost_by(&self, at: usize) -> Revision {
        self.losses.get(&at).map_or(Revision::ZERO, |loss| loss.history.oldest)
    }

    /// The oldest revision that each node had while it may have answered a read. The leader answers a forwarded read.
    pub fn oldest_on(&self, model: &Model, route: Route) -> Revision {
        let is_recent = |loss: &&Loss| loss.seen_at >= route.sent_at;
        let recent = self.losses.values().filter(is_recent).chain(self.ended_losses.iter().rev().take_while(is_recent));
        let answering = recent.map(|loss| loss.history).filter(|history| history.at == route.at || history.leads);
        let own = model.oldest().max(self.lost_by(route.at));
        answering.map(|history| history.oldest).fold(own, Revision::max)
    }

    pub fn has_loss(&self) -> bool {
        !self.losses.is_empty() || !self.ended_losses.is_empty()
    }

    /// A node has loaded a state, or ended a turn. It may lack revisions whose committed trim it has not applied yet.
    /// Its faults since the last call explain a new loss up to `may_lose_until`.
    pub fn on_state(&mut self, now: Time, model: &Model, history: NodeHistory, may_lose_until: Revision) -> Verdict {
        let NodeHistory { at, oldest, .. } = history;
        let trimmed = model.oldest();
        let known = trimmed.max(self.lost_by(at));
        if let Some(loss) = self.losses.remove(&at).filter(|loss| loss.history != history) {
            self.ended_losses.push(Loss { seen_at: now, ..loss });
        }
        if oldest > trimmed {
            self.losses.insert(at, Loss { history, seen_at: now });
        }
        if known < oldest && oldest <= may_lose_until {
            return excuse(LOSS);
        }
        ensure(LOSS, oldest <= known, || {
            let starts =
                format!("the history of node {} begins at {oldest}, and that of the cluster at {trimmed}", at + 1);
            format!("{starts}; faults explain a loss up to {may_lose_until}")
        })
    }

    /// `floor`: the highest revision that any client knew when the read began.
    pub fn on_reply(
        &self,
        model: &Model,
        request: &Request,
        route: Route,
        floor: Revision,
        answer: &Answer,
    ) -> Verdict {
        let at = asked_revision(request).expect("the read names a revision");
        let oldest = model.oldest();
        let holds = match answer {
            Ok(outcome) => {
                // A plain get needs no history for a value that has not changed since.
                let is_kept = matches!(request, Request::Get { .. })
                    || at >= model.oldest_at(Revision(floor.0.saturating_sub(1)));
                is_kept && at <= model.revision() && model.gives(request, at, outcome)
            }
            Err(ErrorCode::RevisionCompacted) if (oldest..self.oldest_on(model, route)).contains(&at) => {
                return excuse(PROPERTY);
            }
            Err(ErrorCode::RevisionCompacted) => at < oldest,
            Err(ErrorCode::RevisionFuture) => at > floor,
            Err(_) => false,
        };
        ensure(PROPERTY, holds, || {
            format!(
                "{request:?} was answered {answer:?}; a client knew revision {floor}, the history begins at {oldest}, \
                 and the model has {:?}",
                model.read(request, at)
            )
        })
    }
}
