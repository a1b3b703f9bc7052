//! A budget of requests or buffer bytes that the event loops of a port share. The loops don't have to write to shared
//! memory for each request.
//!
//! Each loop reserves a part of the budget, called its *claim*. The claim is the amount that the loop uses, plus a
//! small margin. The loop updates the claim in only two cases: its use exceeds the claim, or its use falls more than
//! two margins below the claim. So under a steady load, the loops only read the sum of the claims.
//!
//! A loop stops taking work when its own use and the claims of the other loops fill the budget. Two loops can see the
//! same free capacity at the same time. So each loop can exceed the budget by the requests of one socket read. The code
//! is pure: it does no I/O.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The margins of all loops add up to `budget / MARGINS_IN_BUDGET`.
const MARGINS_IN_BUDGET: usize = 64;

/// The sum of the claims of all loops. It has a cache line to itself.
#[derive(Debug, Default)]
#[repr(align(128))]
struct Claims(AtomicUsize);

/// One loop's part of the budget. A clone shares the same budget, and must be made before the first claim.
#[derive(Clone, Debug)]
pub struct BudgetShare {
    all: Arc<Claims>,
    /// This loop's part of `all`. After a turn, it exceeds the loop's use by two margins at most.
    own: usize,
    margin: usize,
}

impl BudgetShare {
    pub fn new(budget: usize, loops: usize) -> BudgetShare {
        BudgetShare { all: Arc::default(), own: 0, margin: budget / MARGINS_IN_BUDGET / loops }
    }

    /// Adjusts this loop's claim to the amount `used`, and returns the sum of the other loops' claims.
    pub fn exchange_claims(&mut self, used: usize) -> usize {
        if used > self.own || used + 2 * self.margin < self.own {
            let claim = used + self.margin;
            self.all.0.fetch_add(claim.wrapping_sub(self.own), Ordering::Relaxed);
            self.own = claim;
        }
        self.all.0.load(Ordering::Relaxed) - self.own
    }
}

#[cfg(any(test, feature = "mutants"))]
impl BudgetShare {
    /// The claim of this loop, and the sum of the claims of all loops.
    pub(crate) fn claims(&self) -> (usize, usize) {
        (self.own, self.all.0.load(Ordering::Relaxed))
    }

    pub(crate) fn check_invariants(&self, used: usize) {
        assert!(
            (used..=used + 2 * self.margin).contains(&self.own),
            "the claim does not fit a use of {used}: {self:?}"
        );
    }
}

#[cfg(test)]
mod tests {
    use raftkv_base::Random;

    use super::*;

    #[test]
    fn the_claims_cover_the_use_of_the_other_loops_and_exceed_it_by_a_32nd_of_the_budget_at_most() {
        for budget in [4, 1000, 1 << 20] {
            let (mut shares, mut used) = (vec![BudgetShare::new(budget, 4); 4], [0; 4]);
            let mut random = Random::new(budget as u64);
            for _ in 0..1000 {
                let at = random.below(4) as usize;
                used[at] = random.below(budget as u64) as usize >> random.below(12);
                let others = used.iter().sum::<usize>() - used[at];
                let claimed = shares[at].exchange_claims(used[at]);
                assert!((others..=others + budget / 32).contains(&claimed), "{claimed} for {others} of {budget}");
            }
        }
    }

    #[test]
    fn a_steady_load_changes_no_claim() {
        let mut one = BudgetShare::new(128_000, 2);
        let mut other = one.clone();
        one.exchange_claims(5000);
        let claimed = other.exchange_claims(0);
        for used in [4100, 5900, 5000] {
            one.exchange_claims(used);
            assert_eq!(other.exchange_claims(0), claimed);
        }
    }
}
