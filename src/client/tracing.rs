//! Traces of a client's calls. The client brackets each attempt with two requests, so the attempt itself stays as it is.

use raftkv_api::{Answer, IfNotLeading, Outcome, Request, TRACE_TIMELINES_MAX, Timeline, TraceCommand};

use super::retry::Failure;
use super::{Client, Deadline, Error};

/// The timelines so far, or the reason why a node has given none.
pub(super) type Trace = Result<Vec<Timeline>, Error>;

impl Client {
    /// Makes the nodes trace the following calls, up to [`Client::end_trace`]. Each attempt then takes two more round trips,
    /// which its timeline leaves out. Pipelines, batches, watches and images are not traced.
    pub fn begin_trace(&mut self) {
        self.trace = Some(Ok(Vec::new()));
    }

    /// Returns a timeline for each request since [`Client::begin_trace`], at most [`TRACE_TIMELINES_MAX`]. A node of an older
    /// version runs the requests too, but the error is then [`ErrorCode::BadFrame`](raftkv_api::ErrorCode::BadFrame).
    pub fn end_trace(&mut self) -> Result<Vec<Timeline>, Error> {
        self.trace.take().unwrap_or(Ok(Vec::new()))
    }

    /// Like [`Client::exchange`], within a trace if the caller wants one. The client's own session is no call of the caller.
    pub(super) fn exchange_traced(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<Outcome, Failure> {
        let has_room = matches!(&self.trace, Some(Ok(timelines)) if timelines.len() < TRACE_TIMELINES_MAX);
        if !has_room || *request == Request::OpenSession {
            return self.exchange(request, deadline);
        }
        let begun = self.ask_for_trace(TraceCommand::Begin, deadline)?;
        let answer = self.exchange(request, deadline);
        // The answer counts, whatever happens to its timeline.
        let ended = match begun {
            Ok(_) if self.link.is_none() => return answer,
            Ok(_) => self.ask_for_trace(TraceCommand::End, deadline).map_err(|failure| failure.error().clone()),
            refused => Ok(refused),
        };
        match (ended.and_then(|answer| answer.map_err(Error::Refused)), &mut self.trace) {
            (Ok(Outcome::Trace(new)), Some(Ok(timelines))) => timelines.extend(new),
            (Ok(_), _) => {}
            (Err(error), trace) => *trace = Some(Err(error)),
        }
        answer
    }

    fn ask_for_trace(&mut self, command: TraceCommand, deadline: Deadline<'_>) -> Result<Answer, Failure> {
        let (request, mut link) = (Request::Trace(command), self.link.take().expect("the caller has a link"));
        let deadline = self.share(&request, deadline);
        link.channel.queue(&request, IfNotLeading::Forward);
        match link.channel.flush(deadline).and_then(|()| link.channel.receive(deadline)) {
            Ok((_, reply)) => {
                self.link = Some(link);
                Ok(reply.result)
            }
            Err(error) => Err(self.on_broken(&link.address, false, &error, deadline)),
        }
    }
}
