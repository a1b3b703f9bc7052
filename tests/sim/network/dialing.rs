//! Faults that hit only new links: names that don't resolve, and a listener that accepts connections and stays silent.
//!
//! Such a listener, like a proxy without a backend, never closes its connections. Only the dialing node's deadline ends them.

use std::sync::Arc;

use raftkv_base::NodeId;

use super::ProcessId;
use crate::chance::Chance;
use crate::checkers::Verdict;
use crate::faults::Fault;
use crate::operator::slot_of;
use crate::plan::{MILLI, SECOND};
use crate::world::{Event, Time, World};

const LOOK_UP_MAX: Time = 5 * SECOND;
/// A look-up or a handshake that has met a fault ends within this time.
const ATTEMPT_MAX: Time = 5500 * MILLI;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum DialFault {
    UnknownName,
    NoAddress,
    /// The look-up takes long, and may then fail.
    SlowLookUp,
    /// The name also has an outdated address, which comes first.
    StaleAddress,
    SilentListener,
}

/// A fault of some paths.
struct Outage {
    fault: DialFault,
    paths: Vec<(usize, usize)>,
    until: Time,
}

#[derive(Default)]
pub struct Dialing(Vec<Outage>);

pub struct LookUp {
    pub process: ProcessId,
    pub peer: NodeId,
    pub dial: u64,
    pub address: Arc<str>,
}

impl Dialing {
    fn fault(&self, time: Time, from: usize, to: usize) -> Option<DialFault> {
        let outage = self.0.iter().find(|outage| time < outage.until && outage.paths.contains(&(from, to)))?;
        Some(outage.fault)
    }

    pub(super) fn is_silent(&self, now: Time, from: usize, to: usize) -> bool {
        self.fault(now, from, to) == Some(DialFault::SilentListener)
    }

    /// Whether an attempt to connect may still suffer from a fault.
    pub fn is_disturbed(&self, now: Time, from: usize, to: usize) -> bool {
        self.fault(now.saturating_sub(ATTEMPT_MAX), from, to).is_some()
    }
}

impl World {
    /// The fault hits the name of one node, the resolver of that node, or all names. That node's links break, so they need the names.
    pub fn fail_names(&mut self, at: usize) {
        use DialFault::*;
        let fault = [UnknownName, NoAddress, SlowLookUp, SlowLookUp, StaleAddress][self.random.index(5)];
        match self.random.below(3) {
            0 => self.begin_dial_fault(fault, at, |_, to| to == at),
            1 => self.begin_dial_fault(fault, at, |from, _| from == at),
            _ => self.begin_dial_fault(fault, at, |_, _| true),
        }
    }

    pub fn silence_listener(&mut self, at: usize) {
        self.begin_dial_fault(DialFault::SilentListener, at, |_, to| to == at);
    }

    /// These faults have a long aftermath. If they overlapped, a run with many faults would have no links at all.
    fn begin_dial_fault(&mut self, fault: DialFault, at: usize, hits: impl Fn(usize, usize) -> bool) {
        if self.network.dialing.0.last().is_some_and(|last| self.now < last.until + 2 * ATTEMPT_MAX) {
            return;
        }
        let nodes = self.plan.nodes;
        let all = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        let paths = Vec::from_iter(all.filter(|(from, to)| from != to && hits(*from, *to)));
        for &(from, to) in paths.iter().filter(|(from, to)| *from == at || *to == at) {
            self.break_link(from, to);
        }
        let until = (self.now + self.random.skewed(SECOND / 2, 8 * SECOND)).min(self.plan.faults_end());
        self.network.dialing.0.push(Outage { fault, paths, until });
    }

    pub(super) fn begin_look_up(&mut self, look_up: LookUp) {
        if self.fault_of(&look_up) == Some(DialFault::SlowLookUp) {
            self.tally.count(Fault::LookUpSlow);
            let delay = self.random.skewed(200 * MILLI, LOOK_UP_MAX);
            self.schedule(delay, Event::LookedUp(Box::new(look_up)));
        } else {
            self.answer_look_up(&look_up);
        }
    }

    pub fn on_looked_up(&mut self, look_up: Box<LookUp>) -> Verdict {
        let at = look_up.process.at;
        if self.process_in(at) != look_up.process {
            return Ok(());
        }
        if self.nodes[at].paused_until > self.now {
            let again = self.after_pause(at);
            self.schedule_at(again, Event::LookedUp(look_up));
            return Ok(());
        }
        self.answer_look_up(&look_up);
        self.finish_net(at)?;
        self.arm(at);
        Ok(())
    }

    fn fault_of(&self, look_up: &LookUp) -> Option<DialFault> {
        self.network.dialing.fault(self.now, look_up.process.at, slot_of(look_up.peer))
    }

    fn answer_look_up(&mut self, look_up: &LookUp) {
        let resolved = self.network.hosts.resolve(&look_up.address);
        let answer = match self.fault_of(look_up) {
            Some(DialFault::UnknownName) => Err("its name is not known".to_string()),
            Some(DialFault::SlowLookUp) if self.random.below(2) == 0 => Err("no name server answers".to_string()),
            Some(DialFault::NoAddress) => Ok(Vec::new()),
            Some(DialFault::StaleAddress) => Ok(vec![self.network.hosts.resolve(&"vacant:1".into()), resolved]),
            _ => Ok(vec![resolved]),
        };
        self.tally.add(Fault::LookUpFailed, u64::from(answer.is_err()));
        self.with_links(look_up.process.at, |links, io| links.on_resolved(io, look_up.peer, look_up.dial, answer));
    }
}
