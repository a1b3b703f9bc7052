//! An admission window limits the total cost of the requests that are in flight to consensus. Costs are in bytes.
//!
//! Large requests can fill the window. So the window has a small extra allowance, the *express* part, which takes only
//! small requests. A client with small requests then need not wait for the reply to another client's large request.
//!
//! The scheduler of each event loop has one window for each request class, such as reads or writes. An admitted request
//! occupies a part of its window, its *charge*, until its reply arrives. The code does no I/O and reads no clock.

use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, RequestClass};

use super::delay_control::{DelayControl, Objective, WINDOW_MIN};

/// The largest cost of a request that may use the express allowance.
const EXPRESS_COST_MAX: u64 = 8 * 1024;
const EXPRESS_ALLOWANCE: u64 = 48 * 1024;
/// A window holds at least this many requests, even if the requests are very large. The node can then receive,
/// replicate and apply at the same time.
const LARGE_REQUESTS_MIN: u64 = 3;
/// The window for scripts has a fixed size, and only bounds the scripts' memory. A script's delay is mostly its own
/// execution time, so the delay says nothing about a queue. The script worker shares its time fairly by itself.
const SCRIPTS_WINDOW: u64 = 4 * 1024 * 1024;
/// The fixed window for keep-alives holds about 2,500 requests. Keep-alives are so small that they hardly delay other
/// writes.
const KEEP_ALIVES_WINDOW: u64 = 1024 * 1024;

const _: () = assert!(EXPRESS_ALLOWANCE <= u16::MAX as u64);

/// The part of a window to which a request is charged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowPart {
    Regular,
    Express,
}

#[derive(Debug)]
pub struct AdmissionWindow {
    class: RequestClass,
    limit: u64,
    /// The bound on `limit` that follows from the node's memory.
    pub limit_max: u64,
    /// The largest charge for one request, so that [`LARGE_REQUESTS_MIN`] requests always fit.
    charge_max: u64,
    /// The sum of the regular charges of the requests without a reply.
    in_flight: u64,
    /// The sum of the express charges of the requests without a reply. It is at most [`EXPRESS_ALLOWANCE`].
    express_in_flight: u64,
    /// Adapts the limit to the measured delays. It is `None` for a window with a fixed limit.
    control: Option<DelayControl>,
}

impl AdmissionWindow {
    pub fn new(class: RequestClass) -> AdmissionWindow {
        let (limit, control) = match class {
            RequestClass::Writes | RequestClass::Reads => (WINDOW_MIN, Some(DelayControl::default())),
            RequestClass::Scripts => (SCRIPTS_WINDOW, None),
            RequestClass::KeepAlives => (KEEP_ALIVES_WINDOW, None),
        };
        AdmissionWindow {
            class,
            limit,
            limit_max: u64::MAX,
            charge_max: limit / LARGE_REQUESTS_MIN,
            in_flight: 0,
            express_in_flight: 0,
            control,
        }
    }

    pub fn is_empty(&self) -> bool {
        self.in_flight == 0 && self.express_in_flight == 0
    }

    pub fn limit(&self) -> u64 {
        self.limit
    }

    /// Finds a part of the window with capacity for this `cost`. Returns `None` if the request must wait.
    #[inline]
    pub fn find_capacity(&mut self, cost: u64) -> Option<WindowPart> {
        let part = self.part_with_capacity(cost);
        if part != Some(WindowPart::Regular)
            && let Some(control) = &mut self.control
        {
            control.on_full();
        }
        part
    }

    /// Like [`AdmissionWindow::find_capacity`], but does not tell the delay control that the window is full.
    #[inline]
    pub fn part_with_capacity(&self, cost: u64) -> Option<WindowPart> {
        if self.in_flight + cost.min(self.charge_max) <= self.limit {
            return Some(WindowPart::Regular);
        }
        (cost <= EXPRESS_COST_MAX && self.express_in_flight + cost <= EXPRESS_ALLOWANCE).then_some(WindowPart::Express)
    }

    /// Charges a request to `part`. The regular part may exceed its limit. For the express part, the caller must first
    /// check `find_capacity`.
    #[inline]
    pub fn take(&mut self, part: WindowPart, cost: u64) -> Charge {
        if part == WindowPart::Express {
            self.express_in_flight += cost;
            return Charge { class: self.class, express: cost as u16, ..Charge::NONE };
        }
        let regular = cost.min(self.charge_max);
        self.in_flight += regular;
        let is_timed = self.control.as_mut().is_some_and(|control| control.try_time(self.in_flight));
        Charge { class: self.class, regular: regular as u32, express: 0, timed: is_timed.into() }
    }

    /// Frees a charge. The request's delay can resize the window only if the request has succeeded. The delay of an
    /// early failure or a timeout says nothing about the load.
    #[inline]
    pub fn release(&mut self, charge: Charge, has_succeeded: bool) {
        self.in_flight -= u64::from(charge.regular);
        self.express_in_flight -= u64::from(charge.express);
        if charge.timed > 0
            && let Some(control) = &mut self.control
        {
            control.on_reply(charge.timed, has_succeeded);
        }
    }

    /// Adapts the limit to the measured delays. Returns true while the delay of a request is being measured. The caller
    /// must then call `tick` again.
    pub fn tick(&mut self, now: Moment, cluster_second: u64, objective: Objective) -> bool {
        let Some(control) = &mut self.control else { return false };
        // The window for reads always favours latency, because the node tracks light writers but no light readers
        // (clients with few open reads). Also, reads gain little from large batches.
        control.set_objective(if self.class == RequestClass::Reads { Objective::Latency } else { objective });
        control.tick(now, cluster_second);
        self.limit = control.window().min(self.limit_max.max(WINDOW_MIN));
        self.charge_max = if control.is_calibrating() { self.limit } else { self.limit / LARGE_REQUESTS_MIN };
        control.is_timing()
    }
}

#[cfg(any(test, feature = "mutants"))]
impl AdmissionWindow {
    pub fn is_timing(&self) -> bool {
        self.control.as_ref().is_some_and(DelayControl::is_timing)
    }

    /// `charges` has the charge of each request without a reply, also for the other windows.
    pub fn check_invariants(&self, charges: impl Iterator<Item = Charge>) {
        let (mut regular, mut express, mut timed) = (0, 0, 0);
        for charge in charges.filter(|charge| charge.class == self.class) {
            regular += u64::from(charge.regular);
            express += u64::from(charge.express);
            timed += u64::from(charge.timed);
        }
        assert_eq!((self.in_flight, self.express_in_flight), (regular, express), "the charges of {self:?}");
        assert!(express <= EXPRESS_ALLOWANCE, "the express part is overfull: {self:?}");
        assert!(self.charge_max <= self.limit, "a request may never fit: {self:?}");
        if let Some(control) = &self.control {
            control.check_invariants(timed);
        }
    }
}
