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

use bytes::Bytes;
use raftkv_api::past::{Author, Difference, KeyState, KeyVersion, PagedVersions, PastAnswer, PastExpiry, PastQuery};
use raftkv_api::{ErrorCode, KeyRange, Outcome, Request};
use raftkv_client::{Client, Error};

use super::steps::Obstacle;
use super::{query_past, unexpected};

/// The lifetimes that a revert may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consent {
    Nothing,
    Ttls,
    TtlsAndLeases,
}

/// For each difference, the obstacle of its step, if that step needs more than `consent`.
pub fn missing_consents(
    client: &mut Client,
    differences: &[Difference],
    consent: Consent,
) -> Result<Vec<Option<Obstacle>>, Error> {
    let expired = if consent == Consent::Nothing { expired_keys(client, differences)? } else { BTreeSet::new() };
    let obstacle_of = |Difference { key, old, new }: &Difference| match (expiry_of(old), expiry_of(new)) {
        (old, new) if old == new => expired.contains(key).then_some(Obstacle::Expired),
        (PastExpiry::Lease(_), _) | (_, PastExpiry::Lease(_)) => {
            (consent != Consent::TtlsAndLeases).then_some(Obstacle::LiveLease)
        }
        _ => (consent == Consent::Nothing).then_some(Obstacle::Ttl),
    };
    Ok(differences.iter().map(obstacle_of).collect())
}

fn expiry_of(state: &Option<KeyState>) -> PastExpiry {
    state.as_ref().map_or(PastExpiry::Never, |state| state.expiry)
}

/// The keys that were permanent in the old state, and have got a lifetime since, which has ended. Only the history shows this.
fn expired_keys(client: &mut Client, differences: &[Difference]) -> Result<BTreeSet<Bytes>, Error> {
    let vanished = differences.iter().filter(|found| found.new.is_none() && expiry_of(&found.old) == PastExpiry::Never);
    let mut keys: Vec<Bytes> = vanished.map(|found| found.key.clone()).collect();
    let deleted = deleted_with_first(client, &keys)?;
    keys.retain(|key| !deleted.contains(key));
    let newest = newest_versions(client, &keys)?;
    let has_expired = |version: Option<KeyVersion>| version.is_some_and(|version| version.author == Author::Expiry);
    Ok(keys.into_iter().zip(newest).filter_map(|(key, version)| has_expired(version).then_some(key)).collect())
}

/// Some of the sorted `keys` that a client has deleted together with the first one. After the delete of a range, this saves a read
/// for each key, and the history may drop the old values while the plan is made.
fn deleted_with_first(client: &mut Client, keys: &[Bytes]) -> Result<BTreeSet<Bytes>, Error> {
    let [first, .., last] = keys else { return Ok(BTreeSet::new()) };
    let newest = newest_versions(client, &keys[..1])?.pop().flatten();
    let Some(delete) = newest.filter(|version| version.author != Author::Expiry) else { return Ok(BTreeSet::new()) };
    let mut range = KeyRange::key(last);
    range.start = first.clone();
    let query = PastQuery::Differences { range, from: Some(delete.revision.prev()), to: Some(delete.revision) };
    match query_past(client, query) {
        Ok(PastAnswer::Differences(page)) => {
            Ok(page.differences.into_iter().filter(|found| found.new.is_none()).map(|found| found.key).collect())
        }
        Ok(_) => Err(unexpected()),
        Err(error) if error.is(ErrorCode::RevisionCompacted) => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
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
