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
use raftkv_api::past::{Author, Difference, KeyState, PagedVersions, PastExpiry};
use raftkv_api::{Outcome, Request};
use raftkv_client::{Client, Error};

use super::steps::Obstacle;
use super::unexpected;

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
    let listings: Vec<PagedVersions> =
        vanished.map(|found| PagedVersions { key: found.key.clone(), until: None, left: Some(1) }).collect();
    let outcomes = read_all(client, &Vec::from_iter(listings.iter().map(PagedVersions::request)))?;
    let mut expired = BTreeSet::new();
    for (mut listing, outcome) in listings.into_iter().zip(&outcomes) {
        let versions = listing.advance(outcome).ok_or_else(unexpected)?;
        if versions.first().is_some_and(|newest| newest.author == Author::Expiry) {
            expired.insert(listing.key);
        }
    }
    Ok(expired)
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
