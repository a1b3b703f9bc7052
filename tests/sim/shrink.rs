//! Runs a failing seed again with fewer faults and clients, as long as the same property breaks. The remaining faults
//! are enough for the failure.
//!
//! First it leaves out the features, then the kinds of faults, then clients. Each run takes another course, since faults
//! that are left out draw no random numbers. So the result is not the smallest failing plan, but mostly much smaller
//! than the original one.

use std::mem::{replace, take};

use crate::features::Features;
use crate::limits;
use crate::prelude::*;

/// A feature, a kind of fault or a lowered limit that can be left out of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Feature(Feature),
    Nemesis(Nemesis),
    Limit(&'static str),
    Lose,
    Overtake,
    Repeat,
    DelayLong,
    DieVoting,
    DieSaving,
    ChangeMembers,
    LoseVolumes,
}

impl Part {
    fn all() -> impl Iterator<Item = Part> {
        use Part::{ChangeMembers, DelayLong, DieSaving, DieVoting, Lose, LoseVolumes, Overtake, Repeat};
        let features = Feature::ALL.iter().rev().copied().map(Part::Feature);
        let nemeses = Nemesis::RANDOM.iter().copied().map(Part::Nemesis);
        let others = [Lose, Overtake, Repeat, DelayLong, DieVoting, DieSaving, ChangeMembers, LoseVolumes];
        features.chain(nemeses).chain(others).chain(limits::names().map(Part::Limit))
    }

    /// Returns whether the plan had this part.
    fn take_from(self, plan: &mut Plan) -> bool {
        match self {
            Part::Feature(feature) => plan.has(feature), // a plan with cuts is drawn without it
            Part::Nemesis(nemesis) => plan.nemeses.extract_if(.., |other| *other == nemesis).count() > 0,
            Part::Limit(name) => plan.limits.extract_if(.., |(lowered, _)| *lowered == name).count() > 0,
            Part::Lose => take(&mut plan.network.lose) > 0,
            Part::Overtake => take(&mut plan.network.overtake) > 0,
            Part::Repeat => take(&mut plan.network.repeat) > 0,
            Part::DelayLong => take(&mut plan.network.delay_long) > 0,
            Part::DieVoting => take(&mut plan.dies_voting) > 0,
            Part::DieSaving => take(&mut plan.snapshots.dies_saving) + take(&mut plan.snapshots.dies_installing) > 0,
            Part::ChangeMembers => plan.changes.as_mut().is_some_and(|plan| replace(&mut plan.every, NEVER) < NEVER),
            Part::LoseVolumes => plan.rejoins.as_mut().is_some_and(|plan| replace(&mut plan.every, NEVER) < NEVER),
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Part::Feature(feature) => write!(f, "{feature:?}"),
            Part::Nemesis(nemesis) => write!(f, "{nemesis:?}"),
            Part::Limit(name) => f.write_str(name),
            other => write!(f, "{other:?}"),
        }
    }
}

/// The parts that are left out of a seed's plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cuts {
    without: Vec<Part>,
    clients: Option<usize>,
}

impl Cuts {
    /// Reads the values of `--without` and `--clients`.
    pub fn read(without: Option<&str>, clients: Option<usize>) -> Result<Cuts, String> {
        let named = |name: &str| Part::all().find(|part| part.to_string().eq_ignore_ascii_case(name));
        let unknown = |name: &str| {
            let all: Vec<String> = Part::all().map(|part| part.to_string()).collect();
            format!("no feature or fault is called {name:?}; there are {}", all.join(", "))
        };
        let names = without.into_iter().flat_map(|names| names.split(','));
        let without = names.map(|name| named(name).ok_or_else(|| unknown(name))).collect::<Result<_, _>>()?;
        Ok(Cuts { without, clients })
    }

    pub fn from_limits(names: &[&'static str]) -> Cuts {
        Cuts { without: names.iter().copied().map(Part::Limit).collect(), clients: None }
    }

    pub fn features(&self) -> Features {
        Features::new(Feature::ALL.iter().copied().filter(|feature| self.without.contains(&Part::Feature(*feature))))
    }

    pub fn apply(&self, plan: &mut Plan) {
        self.without.iter().for_each(|part| _ = part.take_from(plan));
        plan.clients = self.clients.unwrap_or(plan.clients).max(1).min(plan.clients);
    }
}

/// The arguments of `tools/sim` for these cuts.
impl fmt::Display for Cuts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.without.is_empty() {
            let names: Vec<String> = self.without.iter().map(Part::to_string).collect();
            write!(f, " --without {}", names.join(","))?;
        }
        self.clients.map_or(Ok(()), |clients| write!(f, " --clients {clients}"))
    }
}

/// Leaves out as much of `plan` as possible, one part after the other. `still_fails` tells whether a run with these
/// cuts breaks the same property.
pub fn shrink(plan: &Plan, still_fails: impl Fn(&Cuts) -> bool) -> Cuts {
    let mut cuts = Cuts::default();
    for part in Part::all().filter(|part| part.take_from(&mut plan.clone())) {
        cuts.without.push(part);
        if !still_fails(&cuts) {
            cuts.without.pop();
        }
    }
    let halves = (1..=plan.clients.ilog2()).map(|times| Cuts { clients: Some(plan.clients >> times), ..cuts.clone() });
    halves.take_while(still_fails).last().unwrap_or(cuts)
}
