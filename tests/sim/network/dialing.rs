//! Faults that hit only new links: names that don't resolve, and a listener that accepts connections and stays silent.
//!
//! Such a listener, like a proxy without a backend, never closes its connections. Only the dialing node's deadline ends them.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use raftkv_net::network::{Acceptor, OnResolved};
use simulated_sockets::{Host, SharedKernel};

use super::{NetworkEvent, OWN_PORT};
use crate::bounds::DIAL_ATTEMPT_MAX;
use crate::prelude::*;

const VACANT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 1));
const SILENT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 2));
const LOOK_UP_MAX: Time = 5 * SECOND;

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

/// The name server.
pub struct Dialing {
    /// Each name has a host of its own, whose number is its position here.
    names: Vec<Arc<str>>,
    outages: Vec<Outage>,
    _silent_listener: Box<dyn Acceptor>,
}

pub struct LookUp {
    pub at: usize,
    pub address: Arc<str>,
    pub on_resolved: OnResolved,
}

impl Dialing {
    pub(super) fn new(kernel: &SharedKernel, process: ProcessId) -> Dialing {
        let host = Host { kernel: kernel.clone(), process, ip: SILENT, on_call: drop };
        Dialing { names: Vec::new(), outages: Vec::new(), _silent_listener: host.listen(OWN_PORT) }
    }

    pub fn ip_of(&mut self, address: &Arc<str>) -> IpAddr {
        let number = self.names.iter().position(|known| known == address).unwrap_or_else(|| {
            self.names.push(Arc::clone(address));
            self.names.len() - 1
        });
        // While authentication is on, a node takes peers without TLS only from loopback.
        Ipv4Addr::from(Ipv4Addr::new(127, 1, 0, 0).to_bits() + number as u32).into()
    }

    fn fault(&self, time: Time, from: usize, to: usize) -> Option<DialFault> {
        let outage = self.outages.iter().find(|outage| time < outage.until && outage.paths.contains(&(from, to)))?;
        Some(outage.fault)
    }

    /// Whether an attempt to connect may still suffer from a fault.
    pub fn is_disturbed(&self, now: Time, from: usize, to: usize) -> bool {
        self.fault(now.saturating_sub(DIAL_ATTEMPT_MAX), from, to).is_some()
    }
}

impl World {
    /// The fault hits the name of one node, the resolver of that node, or all names. That node's links break, so they need the names.
    pub fn fail_names(&mut self, at: usize) {
        use DialFault::*;
        let fault = self.random.pick(&[UnknownName, NoAddress, SlowLookUp, SlowLookUp, StaleAddress]);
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
        if self.network.dialing.outages.last().is_some_and(|last| self.now < last.until + 2 * DIAL_ATTEMPT_MAX) {
            return;
        }
        let nodes = self.plan.nodes;
        let all = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
        let paths = Vec::from_iter(all.filter(|(from, to)| from != to && hits(*from, *to)));
        for &(from, to) in paths.iter().filter(|(from, to)| *from == at || *to == at) {
            self.break_link(from, to);
        }
        let until = (self.now + self.random.skewed(SECOND / 2, 8 * SECOND)).min(self.plan.faults_end());
        self.network.dialing.outages.push(Outage { fault, paths, until });
    }

    pub(super) fn begin_look_up(&mut self, look_up: LookUp) {
        if self.fault_of(&look_up) == Some(DialFault::SlowLookUp) {
            self.tally.count(Fault::LookUpSlow);
            let delay = self.random.skewed(200 * MILLI, LOOK_UP_MAX);
            self.schedule(delay, Event::Network(NetworkEvent::LookedUp(Box::new(look_up))));
        } else {
            self.answer_look_up(&look_up);
        }
    }

    fn fault_of(&self, look_up: &LookUp) -> Option<DialFault> {
        let to = self.nodes.iter().position(|node| node.address() == look_up.address)?;
        self.network.dialing.fault(self.now, look_up.at, to)
    }

    pub(super) fn answer_look_up(&mut self, look_up: &LookUp) {
        let resolved = self.network.dialing.ip_of(&look_up.address);
        let hosts = match self.fault_of(look_up) {
            Some(DialFault::UnknownName) => Err("its name is not known".to_string()),
            Some(DialFault::SlowLookUp) if self.random.one_in(2) => Err("no name server answers".to_string()),
            Some(DialFault::NoAddress) => Ok(Vec::new()),
            Some(DialFault::StaleAddress) => Ok(vec![VACANT, resolved]),
            Some(DialFault::SilentListener) => Ok(vec![SILENT]),
            _ => Ok(vec![resolved]),
        };
        self.tally.count_if(Fault::LookUpFailed, hosts.is_err());
        self.tally.count_if(Fault::AcceptedSilently, hosts == Ok(vec![SILENT]));
        (look_up.on_resolved)(hosts.map(|hosts| hosts.into_iter().map(|ip| SocketAddr::new(ip, OWN_PORT)).collect()));
    }
}
