//! Passes the *extended* requests and their answers to the checkers: transactions, sessions, scans and reads of past
//! revisions. These requests stay out of the history for the search. Only scans also travel in lines.

use raftkv_api::Scan;

use super::{Asked, Speech, Wants};
use crate::checkers::past::{Route, asked_revision};
use crate::checkers::transactions::Effect;
use crate::model::sessions::Handling;
use crate::prelude::*;

pub fn is_extended(request: &Request) -> bool {
    !matches!(
        request,
        Request::Write(_)
            | Request::Writes(_)
            | Request::Get { revision: None, .. }
            | Request::List { revision: None, .. }
    )
}

impl World {
    /// `None`: the client sends a plain request.
    pub(super) fn draw_extended(&mut self, who: usize, wants: Wants) -> Option<Request> {
        let client = &mut self.clients[who];
        if !self.plan.has(Feature::Transactions) || wants == Wants::Writes {
            return None;
        }
        if client.speech == Speech::Lines {
            let scan = Box::new(Scan::pairs(KeyRange::prefix("k")));
            return client.random.one_in(3).then_some(Request::Scan { scan, revision: None });
        }
        // Before the history begins, most extended requests would only wait for the floor.
        let percent = if self.checks.model.has_history() { 60 } else { 15 };
        if client.random.below(100) >= percent {
            return None;
        }
        let mut random = client.random.split();
        if client.only_reads || wants == Wants::Reads || random.one_in(5) {
            return Some(Workload::new(self, &mut random).read());
        }
        let mut resends = std::mem::take(&mut client.resends);
        let request = resends.draw_write(&mut Workload::new(self, &mut random));
        self.clients[who].resends = resends;
        self.checks.transactions.on_sent(UNLIMITED, &request);
        Some(request)
    }

    pub(super) fn on_extended_answer(&mut self, who: usize, asked: Asked, answer: &Answer) -> Verdict {
        match *answer {
            Err(ErrorCode::OutcomeUnknown) => {}
            Err(code) if self.is_about_cluster_with_certificate(code) => {
                self.tally.count_if(Fault::UpgradeNeeded, code == ErrorCode::UpgradeNeeded);
                if asked.request.is_write() {
                    self.checks.transactions.on_refused(UNLIMITED, &asked.request)?;
                }
            }
            _ => return self.on_answer_of_store(who, &asked, answer),
        }
        self.clients[who].resends.on_failed(asked.request);
        Ok(())
    }

    fn on_answer_of_store(&mut self, who: usize, asked: &Asked, answer: &Answer) -> Verdict {
        self.answered += 1;
        if asked.request.is_write() {
            self.on_extended_write(who, asked, answer)
        } else if let Some(revision) = asked_revision(&asked.request) {
            self.on_past_read(who, asked, revision, answer)
        } else if self.clients[who].speech == Speech::Lines {
            self.on_line_scan(asked, answer)
        } else {
            self.on_scan(who, asked, answer)
        }
    }

    /// The lines name no revision. They may come from several pages, and must still show one state.
    fn on_line_scan(&self, asked: &Asked, answer: &Answer) -> Verdict {
        // A trim may pass the revision of the first page.
        let Ok(Outcome::Keys { keys: lines, .. }) = answer else { return Ok(()) };
        let (model, text) =
            (&self.checks.model, BytesMut::from_iter(lines.iter().flat_map(|line| line.iter().chain(b"\n"))));
        let is_state = (asked.floor.0..=model.revision().0).any(|revision| {
            let mut right = BytesMut::new();
            let result = Ok(model.read(&asked.request, Revision(revision)));
            raftkv_wire::write_reply(&Reply { result, leader: None }, &mut right);
            right == text
        });
        ensure("a scan on a line shows one state", is_state, || format!("{text:?} after revision {}", asked.floor))
    }

    fn on_extended_write(&mut self, who: usize, asked: &Asked, answer: &Answer) -> Verdict {
        let effects = self.checks.transactions.on_reply(UNLIMITED, &asked.request, asked.committed, answer)?;
        self.checks.linear.on_reply(asked.floor, effects[0].revision, effects[0].made_revision)?;
        // Among several copies with the same answer, the copy of this connection is unknown.
        if let [effect] = effects[..] {
            self.clients[who].order.on_revision(effect.revision, effect.made_revision)?;
            counted(effect, answer).iter().for_each(|fault| self.tally.count(*fault));
        }
        self.clients[who].resends.on_settled(&asked.request, answer);
        Ok(())
    }

    fn on_past_read(&mut self, who: usize, asked: &Asked, revision: Revision, answer: &Answer) -> Verdict {
        let floor = asked.floor.max(self.clients[who].order.revision());
        let conn = self.clients[who].conn.expect("the answer has come through the open connection");
        let route = Route { at: self.conns[conn].at, sent_at: asked.at };
        self.checks.past.on_reply(&self.checks.model, &asked.request, route, floor, answer)?;
        self.tally.count_if(Fault::PastRead, answer.is_ok() && revision < floor);
        self.tally.count_if(Fault::PastTrimmed, *answer == Err(ErrorCode::RevisionCompacted));
        // The client now knows that this revision exists.
        if answer.is_ok() { self.checks.linear.on_reply(Revision::ZERO, revision, false) } else { Ok(()) }
    }

    fn on_scan(&mut self, who: usize, asked: &Asked, answer: &Answer) -> Verdict {
        let outcome = answer.as_ref().expect("the store refuses no scan of its current state");
        let revision = revision_of(outcome).unwrap_or_default();
        self.tally.count(Fault::Scanned);
        self.checks.replies.on_reply(&self.checks.model, &asked.request, outcome)?;
        self.clients[who].order.on_revision(revision, false)?;
        self.checks.linear.on_reply(asked.floor, revision, false)
    }
}

/// How the totals of a run count an answered write.
fn counted(effect: Effect, answer: &Answer) -> &'static [Fault] {
    match (effect.handling, answer) {
        (Handling::Recognized { first }, _) if first <= effect.position.installed => {
            &[Fault::ResendRecognized, Fault::ResendAfterInstall]
        }
        (Handling::Recognized { .. }, _) => &[Fault::ResendRecognized],
        (Handling::UnknownSession, _) => &[Fault::UnknownSession],
        (Handling::ConfirmedNumber, _) => &[Fault::ConfirmedNumber],
        (_, Ok(Outcome::Transaction(result))) if result.unmet.is_some() => &[Fault::Transacted, Fault::ConditionUnmet],
        (_, Ok(Outcome::Transaction(_))) => &[Fault::Transacted],
        (_, Err(ErrorCode::NotANumber)) => &[Fault::Transacted, Fault::NotANumber],
        (_, Err(ErrorCode::Overflow)) => &[Fault::Transacted, Fault::Overflow],
        _ => &[],
    }
}
