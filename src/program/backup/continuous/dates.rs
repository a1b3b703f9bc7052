//! Finds out whether a jump of a clock has made a date ambiguous. Reads all changes, and builds no state.
//!
//! The state at a date ends before the first entry with a later date. That is only right if no clock has gone back behind the date of
//! this entry. Otherwise the entry, and further ones, may have come before the wanted date. The cluster's history has the same rule.

use raftkv_base::LogIndex;

use super::catalog::{BackupPart, Catalog};
use super::changes::ChangesReader;
use super::journal::date_of;
use crate::encryption::Keyring;
use crate::error::ReadError;
use crate::host::ReadObserver;

/// Any node dates a page, and its clock may be this far behind that of the leader.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// The state of a backup chain after the entry at `index`.
#[derive(Clone, Copy)]
pub struct ChainPosition<'a> {
    pub chain: &'a [BackupPart],
    pub index: LogIndex,
}

/// Returns the first and the last state that fit `date_ms`, if the date is ambiguous. The replay reports damaged files.
pub fn find_ambiguity<'a>(
    catalog: &'a Catalog,
    date_ms: u64,
    keyring: &mut Keyring,
    observer: &dyn ReadObserver,
) -> Result<Option<[ChainPosition<'a>; 2]>, ReadError> {
    let mut progress = observer.begin_task("check the dates");
    let (mut done_bytes, total_bytes) = (0, catalog.parts.iter().map(BackupPart::bytes).sum());
    let mut scan = DateScan::new(date_ms);
    let mut last_page = None;
    for chain in catalog.restorable_chains() {
        let mut known = LogIndex::ZERO;
        for part in chain {
            progress(done_bytes, total_bytes);
            done_bytes += part.bytes();
            let reader = (!part.is_base()).then(|| ChangesReader::open(&part.path, keyring).ok());
            let Some(mut reader) = reader.flatten() else { continue };
            while let Ok(Some(page)) = reader.next() {
                if observer.is_interrupted() {
                    return Err(ReadError::Interrupted);
                }
                // After a failed write, the next file may repeat entries.
                for entry in page.entries.iter().filter(|entry| entry.index > known) {
                    if let Some(date_ms) = date_of(entry) {
                        let [before, after] =
                            [entry.index.prev(), entry.index].map(|index| ChainPosition { chain, index });
                        scan.on_date(date_ms, before, after);
                    }
                }
                known = known.max(reader.last.index);
                last_page = Some((page.date_ms, ChainPosition { chain, index: known }));
            }
        }
    }
    // An idle cluster shows the correction of its clock only in the pages.
    if let Some((date_ms, end)) = last_page {
        scan.on_date(date_ms.saturating_add(CLOCK_SKEW_MS_MAX), end, end);
    }
    Ok(scan.ambiguity())
}

/// Takes dates in the order of the log. `P` names a state.
struct DateScan<P> {
    wanted_ms: u64,
    /// The first later date, and the state before it.
    first_later: Option<(u64, P)>,
    /// The last state after that one which fits the wanted date too.
    last_fitting: Option<P>,
}

impl<P: Copy> DateScan<P> {
    fn new(wanted_ms: u64) -> DateScan<P> {
        DateScan { wanted_ms, first_later: None, last_fitting: None }
    }

    /// A step from the state `before` to the state `after` has this date.
    fn on_date(&mut self, date_ms: u64, before: P, after: P) {
        match self.first_later {
            None if date_ms > self.wanted_ms => self.first_later = Some((date_ms, before)),
            Some(_) if date_ms <= self.wanted_ms => self.last_fitting = Some(after),
            Some((later_ms, _)) if date_ms < later_ms => self.last_fitting = self.last_fitting.or(Some(before)),
            Some(_) | None => {}
        }
    }

    fn ambiguity(self) -> Option<[P; 2]> {
        Some([self.first_later?.1, self.last_fitting?])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_date_is_ambiguous_only_if_the_clock_has_gone_back_behind_the_first_later_date() {
        let ambiguity = |wanted_ms| {
            let mut scan = DateScan::new(wanted_ms);
            for (before, date_ms) in [10, 20, 30, 22, 24, 40].into_iter().enumerate() {
                scan.on_date(date_ms, before, before + 1);
            }
            scan.ambiguity()
        };
        let expected = [None, None, Some([2, 3]), Some([2, 4]), Some([2, 5]), None, None];
        assert_eq!([9, 19, 21, 22, 29, 30, 99].map(ambiguity), expected);
    }
}
