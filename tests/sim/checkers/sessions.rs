//! Each numbered write takes effect at most once, and all its copies get the first answer until the client confirms it.
//!
//! This is the model of that rule; `transactions` compares the answers with it. Above the limit on sessions, the one
//! that was used least recently expires. A run stays far below the limits on their results.

use std::collections::BTreeMap;

use raftkv_api::{ErrorCode, WriteId};
use raftkv_base::{LogIndex, SessionId};

use super::model::Answer;

#[derive(Default)]
pub struct SessionModel {
    /// `None`: no run reaches the limit.
    sessions_max: Option<u64>,
    /// The open sessions, the one with the oldest use first.
    by_use: Vec<SessionId>,
    pub evictions: u64,
    /// The highest confirmed number of each session.
    confirmed: BTreeMap<SessionId, u64>,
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

    pub fn open(&mut self, id: SessionId) -> SessionId {
        self.confirmed.insert(id, 0);
        self.by_use.push(id);
        if self.sessions_max.is_some_and(|max| self.by_use.len() as u64 > max) {
            self.confirmed.remove(&self.by_use.remove(0));
            self.evictions += 1;
        }
        id
    }

    pub fn is_open(&self, id: SessionId) -> bool {
        self.confirmed.contains_key(&id)
    }

    /// A write of the open session `id` runs.
    pub fn note_use(&mut self, id: SessionId) {
        self.by_use.retain(|other| *other != id);
        self.by_use.push(id);
    }

    /// The entry at `index` has a copy of the write `id`. Only the first copy calls `execute`.
    pub fn once(&mut self, id: WriteId, index: LogIndex, execute: impl FnOnce() -> Answer) -> (Handling, Answer) {
        let Some(confirmed) = self.confirmed.get_mut(&id.session) else {
            return (Handling::UnknownSession, Err(ErrorCode::SessionExpired));
        };
        if id.number <= *confirmed {
            return (Handling::ConfirmedNumber, Err(ErrorCode::SessionExpired));
        }
        if let Some((first, answer)) = self.done.get(&(id.session, id.number)) {
            return (Handling::Recognized { first: *first }, answer.clone());
        }
        *confirmed = id.confirmed.max(*confirmed);
        self.note_use(id.session);
        let answer = execute();
        self.done.insert((id.session, id.number), (index, answer.clone()));
        (Handling::Executed, answer)
    }
}
