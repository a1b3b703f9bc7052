//! Checks the events of a run against its writes, and computes the delays. raftkv and etcd share this code.

use std::io;

/// The revision, and the planned moment in microseconds.
pub type Written = (u64, u64);
/// The revision, and the time of arrival in microseconds.
pub type Event = (u64, u64);
/// The writes, and the events of each watcher.
pub type Trace = (Vec<Written>, Vec<Vec<Event>>);

/// Fails unless each watcher got each write once and in order.
fn check(writes: &[Written], watchers: &[Vec<Event>]) -> io::Result<()> {
    let name = |revision: Option<u64>| revision.map_or("no event".to_string(), |number| format!("revision {number}"));
    for (watcher, events) in watchers.iter().enumerate() {
        for at in 0..writes.len().max(events.len()) {
            let (wanted, got) = (writes.get(at).map(|write| write.0), events.get(at).map(|event| event.0));
            if wanted != got {
                let (wanted, got) = (name(wanted), name(got));
                return Err(io::Error::other(format!("watcher {watcher} expected {wanted}, but got {got}")));
            }
        }
    }
    Ok(())
}

/// The delays from the planned moment of a write to its events, for `count` writes after the first `warmup` writes.
pub fn p50_and_p99_ms((writes, watchers): &Trace, warmup: usize, count: usize) -> io::Result<[f64; 2]> {
    check(writes, watchers)?;
    let pairs = watchers.iter().flat_map(|events| events.iter().zip(writes).skip(warmup).take(count));
    let mut delays_us = Vec::from_iter(pairs.map(|((_, arrived_us), (_, due_us))| arrived_us - due_us));
    delays_us.sort_unstable();
    Ok([50, 99].map(|percent| delays_us[(delays_us.len() * percent).div_ceil(100) - 1] as f64 / 1000.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITES: [Written; 2] = [(1, 0), (2, 100)];

    #[test]
    fn a_missing_repeated_or_reordered_event_is_an_error() {
        for revisions in [&[1][..], &[2], &[1, 1], &[1, 2, 2], &[2, 1]] {
            let events = revisions.iter().map(|revision| (*revision, 0)).collect();
            assert!(check(&WRITES, &[vec![(1, 0), (2, 0)], events]).is_err(), "{revisions:?}");
        }
    }

    #[test]
    fn the_delays_cover_all_watchers_but_not_the_warmup() {
        let trace = (WRITES.to_vec(), vec![vec![(1, 99), (2, 107)], vec![(1, 99), (2, 115)]]);
        assert_eq!(p50_and_p99_ms(&trace, 1, 1).unwrap(), [0.007, 0.015]);
    }
}
