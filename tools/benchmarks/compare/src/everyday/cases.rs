//! The cases of `compare everyday`, and the systems that take each case. Pure.

use crate::systems::System;

/// The two stores come first.
pub const SYSTEMS: [System; 4] = [System::Raftkv, System::Etcd, System::ThreadedRelay, System::Relay];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Work {
    Idle,
    Puts { per_second: f64, busy_processes: usize },
    KeepAlives,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Case {
    /// For `--only`.
    pub name: &'static str,
    /// For the tables.
    pub label: &'static str,
    pub work: Work,
}

pub const IDLE: Case = Case { name: "idle", label: "idle", work: Work::Idle };
pub const RARE_PUTS: Case = puts("50-puts", "50 puts a second", 50.0, 0);
pub const USUAL_PUTS: Case = puts("500-puts", "500 puts a second", 500.0, 0);
pub const CASES: [Case; 6] = [
    IDLE,
    RARE_PUTS,
    USUAL_PUTS,
    puts("busy-cores", "500 puts a second, two busy processes", 500.0, 2),
    puts("3000-puts", "3,000 puts a second", 3000.0, 0),
    Case { name: "leases", label: "200 leases of 10 s", work: Work::KeepAlives },
];

const fn puts(name: &'static str, label: &'static str, per_second: f64, busy_processes: usize) -> Case {
    Case { name, label, work: Work::Puts { per_second, busy_processes } }
}

impl Case {
    /// A relay has no timers and no leases, so it takes only puts.
    pub fn systems(self) -> impl Iterator<Item = System> {
        SYSTEMS.into_iter().filter(move |system| !is_relay(*system) || matches!(self.work, Work::Puts { .. }))
    }

    /// Such as `500-puts/bare-relay`.
    pub fn name_on(self, system: System) -> String {
        format!("{}/{}", self.name, system.name().replace(' ', "-"))
    }
}

pub fn is_relay(system: System) -> bool {
    matches!(system, System::Relay | System::ThreadedRelay)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_of_a_case_selects_no_other_case() {
        for (case, other) in CASES.iter().flat_map(|case| CASES.iter().map(move |other| (case, other))) {
            assert!(other.systems().all(|system| other.name_on(system).contains(case.name) == (case == other)));
        }
    }
}
