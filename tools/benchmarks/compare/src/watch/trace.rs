//! Checks the events of a run against its writes, and computes the delays. raftkv and etcd share this code.

use std::io;

/// The revision, the time of sending and the time of the acknowledgement, in microseconds.
pub type Written = (u64, u64, u64);
/// The revision, and the time of arrival in microseconds.
pub type Event = (u64, u64);
/// The writes, and the events of each watcher. `compare-etcd --watchers` prints this tuple as JSON.
pub type Trace = (Vec<Written>, Vec<Vec<Event>>);

/// The column headings for [`delays`].
pub const DELAYS: &str = "after acknowledgement, p50 us | p99 us | after sending, p50 us | p99 us | writes' p99 us";

/// Fails unless each watcher got each write once and in order.
pub fn check(writes: &[Written], watchers: &[Vec<Event>]) -> io::Result<()> {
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

/// Measures `count` writes after the first `warmup` writes.
pub fn delays((writes, watchers): &Trace, warmup: usize, count: usize) -> io::Result<Vec<f64>> {
    check(writes, watchers)?;
    let writes = &writes[warmup..warmup + count];
    let delays_after = |start: fn(&Written) -> u64| {
        let pairs = watchers.iter().flat_map(|events| events[warmup..].iter().zip(writes));
        p50_and_p99(pairs.map(|((_, arrived), write)| arrived.saturating_sub(start(write))).collect())
    };
    let [_, writes_p99] = p50_and_p99(writes.iter().map(|(_, sent, acknowledged)| acknowledged - sent).collect());
    let delays = [delays_after(|(_, _, acknowledged)| *acknowledged), delays_after(|(_, sent, _)| *sent)];
    Ok(delays.into_iter().flatten().chain([writes_p99]).collect())
}

fn p50_and_p99(mut values: Vec<u64>) -> [f64; 2] {
    values.sort_unstable();
    [50, 99].map(|percent| values[(values.len() * percent).div_ceil(100) - 1] as f64)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITES: [Written; 2] = [(1, 0, 90), (2, 100, 110)];

    #[test]
    fn a_missing_repeated_or_reordered_event_is_an_error() {
        for revisions in [&[1][..], &[2], &[1, 1], &[1, 2, 2], &[2, 1]] {
            let events = revisions.iter().map(|revision| (*revision, 0)).collect();
            assert!(check(&WRITES, &[vec![(1, 0), (2, 0)], events]).is_err(), "{revisions:?}");
        }
    }

    #[test]
    fn an_event_before_the_acknowledgement_counts_as_zero() {
        let trace = (WRITES.to_vec(), vec![vec![(1, 99), (2, 107)], vec![(1, 99), (2, 115)]]);
        assert_eq!(delays(&trace, 1, 1).unwrap(), [0.0, 5.0, 7.0, 15.0, 10.0]);
    }
}
