//! Traces a client's calls. The trace has a *timeline* for each request. A timeline shows where the request has spent
//! its time.
//!
//! The client sends two extra requests for each attempt. The first request begins the trace at the node, and the second
//! fetches the timelines afterwards. The traced request itself is the same as without a trace.

use raftkv_api::{Applied, IfNotLeading, Outcome, ReplyResult, Request, TRACE_TIMELINES_MAX, Timeline, TraceCommand};

use super::channel::ask;
use super::retry::Failure;
use super::{Client, Deadline, Error};

/// The timelines so far, or the error that has ended the trace.
pub(super) type Trace = Result<Vec<Timeline>, Error>;

impl Client {
    /// Makes the nodes trace the following calls, up to [`Client::end_trace`]. Each attempt then takes two more round
    /// trips. The timelines do not include these round trips. Pipelines, batches, watches and images are not traced.
    pub fn begin_trace(&mut self) {
        self.trace = Some(Ok(Vec::new()));
    }

    /// Returns a timeline for each request since [`Client::begin_trace`], at most [`TRACE_TIMELINES_MAX`].
    pub fn end_trace(&mut self) -> Result<Vec<Timeline>, Error> {
        self.trace.take().unwrap_or(Ok(Vec::new()))
    }

    /// Like [`Client::exchange`], but traces the request if the caller has begun a trace. `OpenSession` is not traced,
    /// because the client sends that request by itself.
    pub(super) fn exchange_traced(&mut self, request: &Request, deadline: Deadline<'_>) -> Result<Outcome, Failure> {
        let wants_timeline = matches!(&self.trace, Some(Ok(timelines)) if timelines.len() < TRACE_TIMELINES_MAX);
        if !wants_timeline || *request == Request::OpenSession {
            return self.exchange(request, deadline);
        }
        let begun = self.send_trace_command(TraceCommand::Begin, deadline)?;
        let answer = self.exchange(request, deadline);
        // The request may have taken effect. So a failure of the trace only ends the trace, and never replaces the answer.
        match begun {
            Ok(_) if self.node.is_some() => self.fetch_timelines(deadline),
            // The connection is gone, so the client can't fetch the timeline from that node.
            Ok(_) => {}
            Err(refusal) => self.trace = Some(Err(Error::Refused(refusal))),
        }
        answer
    }

    /// Ends the trace at the connected node, and adds its timelines to the client's trace.
    fn fetch_timelines(&mut self, deadline: Deadline<'_>) {
        match self.send_trace_command(TraceCommand::End, deadline) {
            Ok(Ok(Outcome::Trace(fetched))) => {
                if let Some(Ok(timelines)) = &mut self.trace {
                    timelines.extend(fetched);
                }
            }
            Ok(Ok(_)) => {}
            Ok(Err(refusal)) => self.trace = Some(Err(Error::Refused(refusal))),
            Err(failure) => self.trace = Some(Err(failure.error().clone())),
        }
    }

    /// Returns the node's answer, which may be a refusal. Fails only if the connection breaks.
    fn send_trace_command(&mut self, command: TraceCommand, deadline: Deadline<'_>) -> Result<ReplyResult, Failure> {
        let mut node = self.node.take().expect("the caller has connected");
        let request = Request::Trace(command);
        let deadline = self.deadline_for_one_node(&request, deadline);
        match ask(node.channel.as_mut(), &request, IfNotLeading::Forward, deadline) {
            Ok(reply) => {
                self.node = Some(node);
                Ok(reply.result)
            }
            Err(error) => Err(self.on_broken_connection(&node.address, Applied::No, &error, deadline)),
        }
    }
}
