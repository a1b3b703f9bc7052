//! Counts and limits the cost of one lane's requests in flight. Pure.
//!
//! Beside the window, a small *express* allowance takes small requests while large ones fill the window. So a light client waits
//! for no answer of another client.

use raftkv_base::Moment;
use raftkv_interthread::events::{Charge, Lane};

use super::delay_control::{DelayControl, Objective, WINDOW_MIN};

const EXPRESS_COST_MAX: u64 = 8 * 1024;
const EXPRESS_ALLOWANCE: u64 = 48 * 1024;
/// This many requests of any size fit a window, so that receiving, replicating and applying overlap.
const LARGE_REQUESTS_MIN: u64 = 3;
/// A script's delay is mostly its own time, so this window only bounds their bytes. The worker shares its time fairly.
const SCRIPTS_WINDOW: u64 = 4 * 1024 * 1024;
/// About 2,500 keep-alives for each round trip. Each is so small that they delay other writes little.
const KEEP_ALIVES_WINDOW: u64 = 1024 * 1024;

const _: () = assert!(EXPRESS_ALLOWANCE <= u16::MAX as u64);

/// The part of a window that has room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WindowPart {
    Regular,
    Express,
}

#[derive(Debug)]
pub struct AdmissionWindow {
    class: Lane,
    limit: u64,
    /// No request counts as more.
    charge_max: u64,
    in_flight: u64,
    express_in_flight: u64,
    /// `None`: the limit is fixed.
    control: Option<DelayControl>,
}

impl AdmissionWindow {
    pub fn new(class: Lane) -> AdmissionWindow {
        let (limit, control) = match class {
            Lane::Writes | Lane::Reads => (WINDOW_MIN, Some(DelayControl::default())),
            Lane::Scripts => (SCRIPTS_WINDOW, None),
            Lane::KeepAlives => (KEEP_ALIVES_WINDOW, None),
        };
        AdmissionWindow {
            class,
            limit,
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

    #[inline]
    pub fn find_capacity(&mut self, cost: u64) -> Option<WindowPart> {
        if self.in_flight + cost.min(self.charge_max) <= self.limit {
            return Some(WindowPart::Regular);
        }
        if let Some(control) = &mut self.control {
            control.on_full();
        }
        (cost <= EXPRESS_COST_MAX && self.express_in_flight + cost <= EXPRESS_ALLOWANCE).then_some(WindowPart::Express)
    }

    /// Only [`WindowPart::Regular`] may be overdrawn.
    #[inline]
    pub fn take(&mut self, part: WindowPart, cost: u64) -> Charge {
        if part == WindowPart::Express {
            self.express_in_flight += cost;
            return Charge { lane: self.class, express: cost as u16, ..Charge::NONE };
        }
        let regular = cost.min(self.charge_max);
        self.in_flight += regular;
        let is_timed = self.control.as_mut().is_some_and(|control| control.try_time(self.in_flight));
        Charge { lane: self.class, regular: regular as u32, express: 0, timed: is_timed.into() }
    }

    /// `is_served`: the delay of the request says something about the load, because the request has not failed early or timed out.
    #[inline]
    pub fn give_back(&mut self, charge: Charge, is_served: bool) {
        self.in_flight -= u64::from(charge.regular);
        self.express_in_flight -= u64::from(charge.express);
        if charge.timed > 0
            && let Some(control) = &mut self.control
        {
            control.on_answer(charge.timed, is_served);
        }
    }

    /// Returns whether the window needs the next call, too.
    pub fn tick(&mut self, now: Moment, cluster_second: u64, objective: Objective) -> bool {
        let Some(control) = &mut self.control else { return false };
        // Light readers are not tracked, and reads gain little from large batches.
        control.set_objective(if self.class == Lane::Reads { Objective::Latency } else { objective });
        control.tick(now, cluster_second);
        self.limit = control.window();
        self.charge_max = if control.is_calibrating() { self.limit } else { self.limit / LARGE_REQUESTS_MIN };
        control.is_timing()
    }
}
