//! Measures the stages of requests that pass through an event loop ([`Stages`]): "decode" and "apply to reply".
//!
//! The meter reads the clock rarely: once for every few connections that deliver requests, and once after a turn that
//! wrote answers. Without stages, it does nothing.

use std::sync::Arc;
use std::time::Instant;

use raftkv_api::{Latency, Outcome, Reply};
use raftkv_base::{Members, Moment, NodeId};

use super::Stages;
use super::stages::{LoopHistograms, is_current};

/// Number of connections that share one reading of the clock. So the measured time of the later ones is some
/// microseconds too short.
const CONNECTIONS_PER_READING: usize = 8;

#[derive(Debug, Default)]
pub struct NetMeter {
    stages: Option<(Arc<Stages>, LoopHistograms)>,
    /// The start of this turn.
    began: Moment,
    /// The last reading of the clock.
    last_reading: Moment,
    /// Number of connections that have delivered requests in this turn.
    connections: usize,
    /// The present connection has not delivered a request yet.
    is_new: bool,
    /// The answers that this turn has written: the time at which they were ready, and their number.
    written: Vec<(Moment, u32)>,
    /// The latencies as this turn reports them. All clients that ask in one turn get the same answer.
    reported: Option<Latency>,
}

/// The answers of one connection that may not be written to its socket yet: the time at which the first one was ready,
/// and their number.
#[derive(Debug, Default)]
pub struct Unwritten(Option<(Moment, u32)>);

impl Unwritten {
    /// Adds answers. `ready` is zero in a node that does not measure.
    pub fn add(&mut self, ready: Moment, answers: u32) {
        if ready > Moment::ZERO {
            let (_, count) = self.0.get_or_insert((ready, 0));
            *count += answers;
        }
    }
}

impl NetMeter {
    pub fn new(stages: Option<Arc<Stages>>) -> NetMeter {
        let histograms = stages.as_ref().map(|stages| stages.add_loop());
        NetMeter { stages: stages.zip(histograms), ..NetMeter::default() }
    }

    pub fn stages(&self) -> Option<Arc<Stages>> {
        self.stages.as_ref().map(|(stages, _)| Arc::clone(stages))
    }

    pub fn begin_turn(&mut self) {
        (self.connections, self.reported) = (0, None);
    }

    pub fn begin_connection(&mut self) {
        self.is_new = true;
    }

    /// The connection delivers `requests` to consensus. `turn`: the start of this turn. Returns the time of the
    /// delivery, or zero in a node that does not measure.
    pub fn on_delivery(&mut self, turn: Instant, requests: u32) -> Moment {
        let Some((stages, [decode, _])) = &self.stages else { return Moment::ZERO };
        if std::mem::take(&mut self.is_new) {
            if self.connections.is_multiple_of(CONNECTIONS_PER_READING) {
                self.last_reading = stages.now();
                if self.connections == 0 {
                    self.began = self.last_reading - turn.elapsed();
                }
            }
            self.connections += 1;
        }
        decode.record(self.last_reading, self.last_reading.since(self.began), requests.into());
        self.last_reading
    }

    /// The start of the last turn that has delivered a request.
    pub fn began(&self) -> Moment {
        self.began
    }

    /// The last reading of the clock.
    pub fn last_reading(&self) -> Moment {
        self.last_reading
    }

    /// All answers of a connection are written.
    pub fn on_written(&mut self, unwritten: &mut Unwritten) {
        self.written.extend(unwritten.0.take());
    }

    pub fn end_turn(&mut self) {
        let Some((stages, [_, apply_to_reply])) = self.stages.as_ref().filter(|_| !self.written.is_empty()) else {
            return;
        };
        let now = stages.now();
        self.last_reading = now;
        for (ready, count) in self.written.drain(..) {
            apply_to_reply.record(now, now.since(ready), count.into());
        }
    }

    /// The answer to a client that asks for the latencies. `id`: this node.
    pub fn reply(&mut self, id: NodeId, members: &Members) -> Reply {
        let collect =
            || self.stages.as_ref().map_or(Latency { id, stages: Vec::new() }, |(stages, _)| stages.latency(id));
        let mut latency = self.reported.get_or_insert_with(collect).clone();
        latency.stages.retain(|stage| is_current(stage.peer, members));
        Reply { result: Ok(Outcome::Latency(Box::new(latency))), leader: None }
    }
}
