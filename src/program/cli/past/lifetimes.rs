//! The rule for keys with lifetimes: a revert changes the lifetime of a key only with the user's consent.
//!
//! Locks, elections and registrations consist of keys with a lease or a TTL, under any prefix. Their programs would not notice a
//! revert, so a lock could get a second holder. And a key that loses its TTL would stay for ever.
//!
//! | the step would | the consent |
//! |---|---|
//! | give a key to a lease, or take it from one | `--exact` |
//! | create or delete a key with a TTL, or add, remove or change a TTL | `--exact` or `--with-ttls` |
//! | bring back, as a permanent key, a key that has expired | the same |

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use raftkv_api::past::{Author, Difference, KeyState, KeyVersion, PagedVersions, PastAnswer, PastExpiry, PastQuery};
use raftkv_api::{ErrorCode, Instruction, KeyRange, Outcome, Request, RoutineResult, Watch};
use raftkv_base::Revision;
use raftkv_client::{Client, Error};

use super::steps::Obstacle;
use super::{query_past, run, unexpected};

/// A revert reads the newest version of this many absent keys, before it passes over the changes of its whole range instead. The pass
/// would slow a small revert. The reads would slow a large one, while the history may drop the old values.
const READS_BEFORE_PASS_MAX: usize = 256;

/// The lifetimes that a revert may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    Nothing,
    Ttls,
    TtlsAndLeases,
}

/// Judges the differences of one revert.
pub struct ConsentCheck {
    consent: Consent,
    range: KeyRange,
    old_revision: Revision,
    /// The number of keys whose newest version was read.
    reads: usize,
    /// Keys that can't have expired. `None` until the revert has proved large enough for a pass over the history.
    deleted: Option<BTreeSet<Bytes>>,
}

impl ConsentCheck {
    pub fn new(consent: Consent, range: KeyRange, old_revision: Revision) -> ConsentCheck {
        ConsentCheck { consent, range, old_revision, reads: 0, deleted: None }
    }

    /// For each difference, the obstacle of its step, if that step needs more than the user's consent.
    pub fn missing_consents(
        &mut self,
        client: &mut Client,
        differences: &[Difference],
    ) -> Result<Vec<Option<Obstacle>>, Error> {
        let consent = self.consent;
        let expired =
            if consent == Consent::Nothing { self.expired_keys(client, differences)? } else { BTreeSet::new() };
        let obstacle_of = |Difference { key, old, new }: &Difference| match (expiry_of(old), expiry_of(new)) {
            (old, new) if old == new => expired.contains(key).then_some(Obstacle::Expired),
            (PastExpiry::Lease(_), _) | (_, PastExpiry::Lease(_)) => {
                (consent != Consent::TtlsAndLeases).then_some(Obstacle::LiveLease)
            }
            _ => (consent == Consent::Nothing).then_some(Obstacle::Ttl),
        };
        Ok(differences.iter().map(obstacle_of).collect())
    }

    /// The keys that were permanent in the old state, and have got a lifetime since, which has ended. Only the history shows this.
    fn expired_keys(&mut self, client: &mut Client, differences: &[Difference]) -> Result<BTreeSet<Bytes>, Error> {
        let mut keys = Vec::from_iter(vanished_permanent_keys(differences));
        if self.deleted.is_none() && self.reads + keys.len() > READS_BEFORE_PASS_MAX {
            self.deleted = Some(match deleted_while_permanent(client, &self.range, self.old_revision) {
                Err(error) if error.is(ErrorCode::RevisionCompacted) => BTreeSet::new(),
                deleted => deleted?,
            });
        }
        if let Some(deleted) = &self.deleted {
            keys.retain(|key| !deleted.contains(key));
        }
        self.reads += keys.len();
        let newest = newest_versions(client, &keys)?;
        let has_expired = |version: Option<KeyVersion>| version.is_some_and(|version| version.author == Author::Expiry);
        Ok(keys.into_iter().zip(newest).filter_map(|(key, version)| has_expired(version).then_some(key)).collect())
    }
}

fn expiry_of(state: &Option<KeyState>) -> PastExpiry {
    state.as_ref().map_or(PastExpiry::Never, |state| state.expiry)
}

fn vanished_permanent_keys(differences: &[Difference]) -> impl Iterator<Item = Bytes> {
    let vanished = differences.iter().filter(|found| found.new.is_none() && expiry_of(&found.old) == PastExpiry::Never);
    vanished.map(|found| found.key.clone())
}

/// The absent keys of `range` that were permanent at `since`, and have had no put after it. Only a put gives a key a lifetime, so a
/// client has deleted them.
fn deleted_while_permanent(client: &mut Client, range: &KeyRange, since: Revision) -> Result<BTreeSet<Bytes>, Error> {
    // The revision of a backup may lie outside the history. The argument holds for any other revision too.
    let RoutineResult { oldest, revision: present, .. } = run(client, Instruction::nothing())?;
    let since = if (oldest..=present).contains(&since) { since } else { oldest };
    let mut keys = BTreeSet::new();
    let mut rest = Some(range.clone());
    while let Some(range) = rest {
        let query = PastQuery::Differences { range: range.clone(), from: Some(since), to: Some(present) };
        let PastAnswer::Differences(page) = query_past(client, query)? else { return Err(unexpected()) };
        keys.extend(vanished_permanent_keys(&page.differences));
        rest = page.next.map(|start| KeyRange { start, ..range });
    }
    let mut watcher = client.watch(Watch::range(range.clone()).from_revision(since.next()))?;
    while watcher.next_revision() <= present
        && let Some(changes) = watcher.next_within(Duration::ZERO)?
    {
        for put in changes.iter().filter(|change| change.current.is_some()) {
            keys.remove(&put.key);
        }
    }
    Ok(keys)
}

/// `None`: the history has no version of the key.
fn newest_versions(client: &mut Client, keys: &[Bytes]) -> Result<Vec<Option<KeyVersion>>, Error> {
    let listings =
        Vec::from_iter(keys.iter().map(|key| PagedVersions { key: key.clone(), until: None, left: Some(1) }));
    let outcomes = read_all(client, &Vec::from_iter(listings.iter().map(PagedVersions::request)))?;
    let newest = |(mut listing, outcome): (PagedVersions, Outcome)| {
        Ok(listing.advance(&outcome).ok_or_else(unexpected)?.first().cloned())
    };
    listings.into_iter().zip(outcomes).map(newest).collect()
}

/// Pipelines the reads, because a large revert would take too long with a round trip for each key.
fn read_all(client: &mut Client, reads: &[Request]) -> Result<Vec<Outcome>, Error> {
    let mut outcomes = Vec::new();
    while outcomes.len() < reads.len() {
        client.read_each(&reads[outcomes.len()..], |outcome| {
            outcomes.push(outcome);
            ControlFlow::Continue(())
        });
        // Only a single call retries, and reports an error.
        if let Some(unanswered) = reads.get(outcomes.len()) {
            outcomes.push(client.call(unanswered)?);
        }
    }
    Ok(outcomes)
}
