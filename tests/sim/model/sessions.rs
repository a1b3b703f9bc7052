//! Each numbered write takes effect at most once, and all its copies get the first answer until the client confirms it.
//!
//! This is the model of that rule; `checkers::transactions` compares the answers with it. Above the limit on sessions, the one
//! that was used least recently expires. A run stays far below the limits on their results.

use raftkv_api::WriteId;
use raftkv_api::access::UserId;

use crate::prelude::*;

#[derive(Default)]
pub struct SessionModel {
    /// `None`: no run reaches the limit.
    sessions_max: Option<u64>,
    /// The open sessions, the one with the oldest use first.
    by_use: Vec<SessionId>,
    pub evictions: u64,
    /// The user of each open session, and its highest confirmed number.
    open: BTreeMap<SessionId, (UserId, u64)>,
    /// The entry in which each write took effect, and its answer.
    done: BTreeMap<(SessionId, u64), (LogIndex, Answer)>,
}

/// The model's outcome for a committed write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handling {
    Executed,
    /// An earlier copy took effect in the entry `first`.
    Recognized {
        first: LogIndex,
    },
    UnknownSession,
    ConfirmedNumber,
}

impl SessionModel {
    pub fn new(sessions_max: Option<u64>) -> SessionModel {
        SessionModel { sessions_max, ..SessionModel::default() }
    }

    pub fn open(&mut self, id: SessionId, user: UserId) {
        self.open.insert(id, (user, 0));
        self.by_use.push(id);
        if self.sessions_max.is_some_and(|max| self.by_use.len() as u64 > max) {
            self.open.remove(&self.by_use.remove(0));
            self.evictions += 1;
        }
    }

    /// The open sessions with their users.
    pub fn all(&self) -> impl Iterator<Item = (SessionId, UserId)> {
        self.open.iter().map(|(id, (user, _))| (*id, *user))
    }

    /// The answer to a copy of the write `id`. `None`: this is the first copy, which must run.
    pub fn recognize(&self, id: WriteId, user: UserId) -> Option<(Handling, Answer)> {
        let Some((_, confirmed)) = self.open.get(&id.session).filter(|(owner, _)| *owner == user) else {
            return Some((Handling::UnknownSession, Err(ErrorCode::SessionExpired)));
        };
        if id.number <= *confirmed {
            return Some((Handling::ConfirmedNumber, Err(ErrorCode::SessionExpired)));
        }
        let (first, answer) = self.done.get(&(id.session, id.number))?;
        Some((Handling::Recognized { first: *first }, answer.clone()))
    }

    /// The entry at `index` has run the first copy of the write `id`.
    pub fn keep(&mut self, id: WriteId, index: LogIndex, answer: Answer) {
        let (_, confirmed) = self.open.get_mut(&id.session).expect("only a write of an open session runs");
        *confirmed = id.confirmed.max(*confirmed);
        self.by_use.retain(|other| *other != id.session);
        self.by_use.push(id.session);
        self.done.insert((id.session, id.number), (index, answer));
    }
}
