//! A client's side of its sessions. The client resends each numbered write until it knows the outcome.
//!
//! It also sends what a slow network or a faulty client would deliver: copies of answered and of confirmed writes, and
//! writes of a session that never existed.

use raftkv_api::WriteId;

use crate::prelude::*;

#[derive(Default)]
pub struct Resends {
    /// The current session with its last number.
    last: Option<WriteId>,
    /// The writes whose outcome the client does not know.
    unsettled: BTreeSet<(SessionId, u64)>,
    /// The writes to send again.
    due: VecDeque<Request>,
    /// The first copy of each write.
    sent: Vec<Request>,
    /// The last write of each earlier session. No write confirms it, so its result must outlive all later snapshots.
    left_behind: Vec<Request>,
}

impl Resends {
    pub fn draw_write(&mut self, workload: &mut Workload<'_>) -> Request {
        if let Some(request) = self.due.pop_front() {
            return self.with_confirmation(request);
        }
        let recent = &self.sent[self.sent.len().saturating_sub(4)..];
        let request = match workload.random.below(40) {
            0..12 => Some(workload.transaction().into()),
            12..15 => copy_of(recent, workload.random),
            15..17 => copy_of(&self.left_behind, workload.random),
            17 => copy_of(&self.sent, workload.random),
            18 => Some(of_unknown_session(workload)),
            19 => Some(Request::OpenSession),
            _ => self.new_write(workload),
        };
        request.unwrap_or(Request::OpenSession)
    }

    /// `None`: the client has no session yet.
    fn new_write(&mut self, workload: &mut Workload<'_>) -> Option<Request> {
        let id = self.last.as_mut()?;
        id.number += 1;
        self.unsettled.insert((id.session, id.number));
        if workload.random.one_in(3) {
            let (_, lowest) = self.unsettled.range((id.session, 0)..).next().expect("the new write is unsettled");
            id.confirmed = lowest - 1;
        }
        self.sent.push(Request::Once { id: *id, write: Box::new(workload.write_for_session()) });
        self.sent.last().cloned()
    }

    /// A resend may confirm more numbers than the first copy did.
    fn with_confirmation(&self, mut request: Request) -> Request {
        if let Request::Once { id, .. } = &mut request
            && let Some(last) = self.last.filter(|last| last.session == id.session && last.confirmed < id.number)
        {
            id.confirmed = last.confirmed;
        }
        request
    }

    /// The request was refused, or its outcome is unknown.
    pub fn on_failed(&mut self, request: Request) {
        let is_unsettled =
            matches!(&request, Request::Once { id, .. } if self.unsettled.contains(&(id.session, id.number)));
        if is_unsettled && !self.due.contains(&request) {
            self.due.push_back(request);
        }
    }

    /// The store has answered the request.
    pub fn on_settled(&mut self, request: &Request, answer: &Answer) {
        if let Request::Once { id, .. } = request {
            let was_unsettled = self.unsettled.remove(&(id.session, id.number));
            if was_unsettled && *answer == Err(ErrorCode::SessionExpired) {
                self.last.take_if(|last| last.session == id.session);
            }
        }
        if let Ok(Outcome::Session { id, .. }) = answer {
            self.left_behind.extend(self.sent.last().cloned());
            self.last = Some(WriteId { session: *id, number: 0, confirmed: 0 });
        }
    }
}

fn copy_of(requests: &[Request], random: &mut Random) -> Option<Request> {
    requests.get(random.index(requests.len().max(1))).cloned()
}

/// A cluster counts its sessions from a large random number, so it never has this small id.
fn of_unknown_session(workload: &mut Workload<'_>) -> Request {
    let id = WriteId { session: SessionId(1), number: workload.number + 1, confirmed: 0 };
    Request::Once { id, write: Box::new(workload.write_for_session()) }
}
