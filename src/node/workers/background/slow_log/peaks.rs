//! Remembers the clients with the highest cost per second of the last hour. Pure.
//!
//! Each period keeps its own highest clients. So when an old peak expires, the lower peaks after it are still known.

use std::cmp::Reverse;
use std::collections::VecDeque;
use std::time::Duration;

use raftkv_api::{ClientShare, PeakShare};
use raftkv_base::Moment;

use super::shares::SHARES_MAX;

const PERIOD: Duration = Duration::from_secs(300);
/// A peak stays for this time, and for at most one period longer.
const KEPT_FOR: Duration = Duration::from_secs(3600);

/// The start of each period, with its peaks. The oldest period comes first.
#[derive(Debug, Default)]
pub(super) struct PeakShares(VecDeque<(Moment, Vec<PeakShare>)>);

impl PeakShares {
    /// Takes the largest shares at `now`. `date_ms` is the same time in ms since 1970.
    pub fn note(&mut self, now: Moment, date_ms: u64, shares: &[ClientShare]) {
        self.0.retain(|(began, _)| now.since(*began) < KEPT_FOR + PERIOD);
        for share in shares {
            if self.0.back().is_none_or(|(began, _)| now.since(*began) >= PERIOD) {
                self.0.push_back((now, Vec::new()));
            }
            let (_, peaks) = self.0.back_mut().expect("the present period exists");
            add(peaks, PeakShare::new(share.clone(), date_ms));
        }
    }

    /// The peaks as of the last [`PeakShares::note`]. The highest comes first, and each client appears once.
    pub fn highest(&self) -> Vec<PeakShare> {
        let mut highest = Vec::new();
        for peak in self.0.iter().flat_map(|(_, peaks)| peaks) {
            add(&mut highest, peak.clone());
        }
        highest
    }
}

fn add(peaks: &mut Vec<PeakShare>, mut new: PeakShare) {
    let is_same_client =
        |known: &PeakShare| known.share.user == new.share.user && known.share.address == new.share.address;
    if let Some(position) = peaks.iter().position(is_same_client) {
        let mut lower = peaks.remove(position);
        if lower.share.cost_bytes_per_second >= new.share.cost_bytes_per_second {
            std::mem::swap(&mut lower, &mut new);
        }
        // The first seconds of a burst may have the highest cost, but too few samples for a name.
        if new.share.protocol.is_none() {
            new.share.protocol = lower.share.protocol;
            new.share.usual_request = lower.share.usual_request;
        }
    }
    peaks.push(new);
    peaks.sort_by_key(|peak| Reverse(peak.share.cost_bytes_per_second));
    peaks.truncate(SHARES_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Notes hosts with their costs. Returns the host, the cost and the minute of each peak.
    fn note(peaks: &mut PeakShares, minute: u64, costs: &[(u64, u64)]) -> Vec<(u64, u64, u64)> {
        let share = |&(host, cost): &(u64, u64)| {
            let mut share = ClientShare::default();
            share.address = Some(host.to_string());
            share.cost_bytes_per_second = cost;
            share
        };
        peaks.note(Moment::ZERO + Duration::from_secs(60 * minute), minute, &Vec::from_iter(costs.iter().map(share)));
        let figures = |PeakShare { share, peak_ms, .. }| {
            (share.address.unwrap().parse().unwrap(), share.cost_bytes_per_second, peak_ms)
        };
        peaks.highest().into_iter().map(figures).collect()
    }

    #[test]
    fn a_peak_stays_for_an_hour_and_then_uncovers_the_lower_ones() {
        let mut peaks = PeakShares::default();
        note(&mut peaks, 0, &[(1, 100), (2, 200), (3, 300), (4, 400), (5, 500)]);
        note(&mut peaks, 4, &[(1, 900), (5, 1)]);
        note(&mut peaks, 30, &[(1, 50), (6, 60)]);
        assert_eq!(note(&mut peaks, 64, &[]), [(1, 900, 4), (5, 500, 0), (4, 400, 0), (3, 300, 0), (2, 200, 0)]);
        assert_eq!(note(&mut peaks, 65, &[]), [(6, 60, 30), (1, 50, 30)]);
    }

    #[test]
    fn the_memory_does_not_grow_with_the_clients() {
        let mut peaks = PeakShares::default();
        for number in 0..2000 {
            note(&mut peaks, number / 10, &[(number, number)]);
        }
        assert!(peaks.0.iter().map(|(_, peaks)| peaks.len()).sum::<usize>() <= 13 * SHARES_MAX);
    }
}
