//! Counts how often each property was judged, and how often it was *excused*: a fault explained the breach, or prevented the judgement.
//!
//! A checker that excuses everything can't fail, so the test run refuses such a checker. A checker that is never called has no row.

use crate::prelude::*;

#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub judged: u64,
    pub excused: u64,
}

thread_local! {
    /// The counts of this thread's run, by the address of the property's text. Some checks follow each turn of each node, so a
    /// comparison of the texts would slow the run.
    static OF_RUN: RefCell<BTreeMap<usize, (&'static str, Counts)>> = const { RefCell::new(BTreeMap::new()) };
}

pub(super) fn count(property: &'static str, add: impl FnOnce(&mut Counts)) {
    OF_RUN.with_borrow_mut(|all| {
        add(&mut all.entry(property.as_ptr().addr()).or_insert((property, Counts::default())).1)
    });
}

/// The counts of one run or of many runs, by property.
#[derive(Default)]
pub struct Judgements(BTreeMap<&'static str, Counts>);

impl Judgements {
    /// Takes the counts of the run that this thread has just ended.
    pub fn take() -> Judgements {
        let mut taken = Judgements::default();
        taken.add(OF_RUN.take().into_values());
        taken
    }

    pub fn merge(&mut self, other: &Judgements) {
        self.add(other.0.clone());
    }

    pub fn always_excused(&self) -> Vec<&'static str> {
        self.0.iter().filter(|(_, counts)| counts.judged == 0).map(|(property, _)| *property).collect()
    }

    fn add(&mut self, more: impl IntoIterator<Item = (&'static str, Counts)>) {
        for (property, counts) in more {
            let sum = self.0.entry(property).or_default();
            sum.judged += counts.judged;
            sum.excused += counts.excused;
        }
    }
}

impl fmt::Display for Judgements {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "checks with a verdict, and further checks that a fault has excused:")?;
        writeln!(f, "  {:>10}  {:>8}  property", "judged", "excused")?;
        for (property, Counts { judged, excused }) in &self.0 {
            writeln!(f, "  {judged:>10}  {excused:>8}  {property}")?;
        }
        Ok(())
    }
}
