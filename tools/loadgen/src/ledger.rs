//! Remembers the puts of a run, so that a check at its end finds every acknowledged put that was lost or applied twice.
//! The memory depends on the number of keys, and not on how long the run is.
//!
//! All keys are absent at first, no other client writes them, and the run deletes none. Then the store's version of a key is
//! the number of its puts, and its last revision names the put that must have left the value.

use std::collections::BTreeMap;
use std::time::Instant;

use bytes::Bytes;
use linearizability::Operation;
use raftkv_api::Found;

use crate::history::{Asked, End, Witness};

#[derive(Debug, Default)]
pub struct Ledger {
    keys: BTreeMap<Bytes, Puts>,
}

/// The puts of one key.
#[derive(Debug, Default)]
struct Puts {
    acknowledged: u64,
    /// The acknowledged put with the highest revision, and its value.
    last: Option<(u64, Bytes)>,
    /// The values of puts without an answer. Each may have been applied or not.
    unknown: Vec<Bytes>,
}

impl Witness for Ledger {
    fn record(&mut self, _: usize, asked: &Asked, end: End, _: Instant) {
        let Operation::Put { key, value } = &asked.operation else { return };
        let puts = self.keys.entry(key.clone()).or_default();
        match end {
            End::Answered(found) => {
                puts.acknowledged += 1;
                let revision = found.revision.unwrap_or_default();
                if puts.last.as_ref().is_none_or(|(last, _)| revision > *last) {
                    puts.last = Some((revision, value.clone()));
                }
            }
            End::Unknown => puts.unknown.push(value.clone()),
            End::Failed => {}
        }
    }
}

impl Ledger {
    pub fn keys(&self) -> impl Iterator<Item = &Bytes> {
        self.keys.keys()
    }

    pub fn acknowledged(&self) -> u64 {
        self.keys.values().map(|puts| puts.acknowledged).sum()
    }

    /// Compares a key with the value that the store has `found` after the run. The error is a sentence.
    pub fn check(&self, key: &Bytes, found: Option<&Found>) -> Result<(), String> {
        let Some(puts) = self.keys.get(key) else { return Ok(()) };
        let (revision, version) = found.map_or((0, 0), |found| (found.mod_revision.0, found.version));
        let most = puts.acknowledged + puts.unknown.len() as u64;
        if !(puts.acknowledged..=most).contains(&version) {
            return Err(format!(
                "{key:?} was put {version} times, but {} puts were acknowledged, and {} more had no answer",
                puts.acknowledged,
                puts.unknown.len()
            ));
        }
        let Some(found) = found else { return Ok(()) };
        let last = puts.last.as_ref().filter(|(last, _)| *last >= revision);
        let is_known = match last {
            Some((last, value)) => *last == revision && found.value == **value,
            None => puts.unknown.iter().any(|value| found.value == **value),
        };
        if is_known { Ok(()) } else { Err(format!("{key:?} has a value of revision {revision} that was not put last")) }
    }
}

#[cfg(test)]
mod tests {
    use raftkv_api::{Operation, Outcome, Request};
    use raftkv_base::Revision;

    use super::*;
    use crate::history;

    fn put(ledger: &mut Ledger, value: &'static str, revision: Option<u64>) {
        let request = Request::Write(Operation::Put { key: "k".into(), value: value.into() });
        let found =
            revision.and_then(|revision| history::Found::in_reply(Outcome::Put { revision: Revision(revision) }));
        ledger.record(0, &Asked::now(&request).unwrap(), found.map_or(End::Unknown, End::Answered), Instant::now());
    }

    fn check(ledger: &Ledger, value: &str, revision: u64, version: u64) -> bool {
        let (create_revision, mod_revision) = (Revision(1), Revision(revision));
        let found = Found { value: value.as_bytes().to_vec().into(), create_revision, mod_revision, version };
        ledger.check(&"k".into(), Some(&found)).is_ok()
    }

    #[test]
    fn the_last_acknowledged_put_must_be_there_once() {
        let mut ledger = Ledger::default();
        // The answers of two connections arrive in the wrong order.
        put(&mut ledger, "second", Some(7));
        put(&mut ledger, "first", Some(5));
        assert!(check(&ledger, "second", 7, 2));
        assert!(!check(&ledger, "first", 5, 1), "the second put is lost");
        assert!(!check(&ledger, "first", 7, 2), "it has the wrong value");
        assert!(!check(&ledger, "second", 8, 3), "a put was applied twice");
        assert!(ledger.check(&"k".into(), None).is_err());
    }

    #[test]
    fn a_put_without_an_answer_may_be_there_or_not() {
        let mut ledger = Ledger::default();
        put(&mut ledger, "first", Some(5));
        put(&mut ledger, "open", None);
        assert!(check(&ledger, "first", 5, 1));
        assert!(check(&ledger, "open", 6, 2));
        assert!(check(&ledger, "first", 5, 2), "it was applied before the first one");
        assert!(!check(&ledger, "open", 7, 3));
        assert!(!check(&ledger, "other", 6, 2));
    }
}
