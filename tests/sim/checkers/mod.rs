//! The properties that must hold in every run, grouped by subject. The checkers see all nodes at once, which no node can.
//!
//! Each checker is told what has happened, and returns a violation if that breaks its property. The first violation
//! ends the run. `judgements` counts the calls of [`ensure`] and [`excuse`].
//!
//! | subject | files |
//! |---|---|
//! | consensus | `leaders`, `matching`, `completeness`, `commit`, `members`, `state`; `lease` for the leader lease |
//! | storage | `durable`, `recovery`, `restarts`, `ends`, `backups`, `levels`, `retention`; `disk_record` knows the faults of a disk |
//! | answers | `linear`, `replies`, `order`, `log_order`, `transactions`, `reads`, `scripts`, `past`, `watches` |
//! | leases and TTLs | `early`, `late`, `keep_alives`, `holders`, `locks`; `steadiness` defines an undisturbed leader |
//! | users | `rights`, `audit` |
//! | the whole store | `contents` |
//!
//! `healing` and `client::monitor` check the reports of health. `drills::long_entries` checks the clients beside a long entry.
//! `availability`, `agents::etcd` and `agents::watch_set` have their own checks.

pub mod audit;
pub mod backups;
pub mod commit;
pub mod completeness;
pub mod contents;
pub mod disk_record;
pub mod durable;
pub mod early;
pub mod ends;
pub mod holders;
pub mod judgements;
pub mod keep_alives;
pub mod late;
pub mod leaders;
pub mod lease;
pub mod levels;
pub mod linear;
pub mod locks;
pub mod log_order;
pub mod matching;
pub mod members;
pub mod memory;
pub mod order;
pub mod past;
pub mod reads;
pub mod recovery;
pub mod refusals;
pub mod replies;
pub mod restarts;
pub mod retention;
pub mod rights;
pub mod scripts;
pub mod shares;
pub mod state;
pub mod steadiness;
pub mod transactions;
pub mod watches;

use std::fmt;

/// The property that was broken, and how.
#[derive(Clone, Debug)]
pub struct Violation {
    pub property: &'static str,
    pub what: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the property \"{}\" is broken: {}", self.property, self.what)
    }
}

/// The result of a check.
pub type Verdict = Result<(), Violation>;

pub fn ensure(property: &'static str, holds: bool, what: impl FnOnce() -> String) -> Verdict {
    judgements::count(property, |counts| counts.judged += 1);
    if holds { Ok(()) } else { Err(Violation { property, what: what() }) }
}

/// A fault of the simulated world explains why `property` does not hold, or can't be judged.
pub fn excuse(property: &'static str) -> Verdict {
    judgements::count(property, |counts| counts.excused += 1);
    Ok(())
}
