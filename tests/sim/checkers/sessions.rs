//! Each numbered write takes effect at most once, and all its copies get the first answer until the client confirms it.
//!
//! This is the model of that rule; `transactions` compares the answers with it. No session expires here, because a run
//! stays far below the limits on sessions.

use std::collections::BTreeMap;

use raftkv_api::{ErrorCode, WriteId};
use raftkv_base::{LogIndex, SessionId};

use super::model::Answer;

#[derive(Default)]
pub struct SessionModel {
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
    pub fn open(&mut self, id: SessionId) -> SessionId {
        self.confirmed.insert(id, 0);
        id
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
        let answer = execute();
        self.done.insert((id.session, id.number), (index, answer.clone()));
        (Handling::Executed, answer)
    }
}
