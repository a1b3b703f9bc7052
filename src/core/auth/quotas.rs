//! The quotas of prefixes, and their use. No key is under two quotas, so one search finds the quota of a key.
//!
//! The use follows from the keys. A snapshot does not store it, and the store measures it after each start.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use raftkv_api::QuotaSummary;
use raftkv_api::access::limits::QUOTAS_MAX;
use raftkv_api::access::{AccessRefusal, Quota, QuotaInfo};

/// One of the two bounds of a quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuotaBound {
    Keys,
    Bytes,
}

/// The quota that has refused a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExceededQuota {
    pub prefix: Bytes,
    pub quota: Quota,
    /// The bound that the write would pass. It is unknown in the answer to a resent write. A session can't store it, because
    /// all versions must compute the same digest of the stored results.
    pub bound: Option<QuotaBound>,
}

#[derive(Debug, Default)]
pub struct Quotas(BTreeMap<Bytes, QuotaUsage>);

#[derive(Debug, Default)]
struct QuotaUsage {
    quota: Quota,
    used: Quota,
}

/// How a write changes the use of a quota.
#[derive(Clone, Copy, Debug, Default)]
pub struct QuotaDelta {
    bytes: i64,
    keys: i64,
}

impl QuotaDelta {
    /// The key has a value of `old` bytes, and gets one of `new` bytes. `None` stands for an absent key.
    #[inline]
    pub fn new(key: &[u8], old: Option<usize>, new: Option<usize>) -> QuotaDelta {
        let bytes = |value: Option<usize>| value.map_or(0, |bytes| key.len() + bytes) as i64;
        QuotaDelta { bytes: bytes(new) - bytes(old), keys: i64::from(new.is_some()) - i64::from(old.is_some()) }
    }
}

fn up_to(key: &[u8]) -> (Bound<&[u8]>, Bound<&[u8]>) {
    (Bound::Unbounded, Bound::Included(key))
}

impl Quotas {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn prefixes(&self) -> impl Iterator<Item = &Bytes> {
        self.0.keys()
    }

    /// The prefix of the quota that `key` is under.
    pub fn prefix_of(&self, key: &[u8]) -> Option<&Bytes> {
        self.0
            .range::<[u8], _>(up_to(key))
            .next_back()
            .map(|(prefix, _)| prefix)
            .filter(|prefix| key.starts_with(prefix))
    }

    /// Notes a change of `key`.
    #[cold]
    pub fn count(&mut self, key: &[u8], growth: QuotaDelta) {
        let last = self.0.range_mut::<[u8], _>(up_to(key)).next_back();
        if let Some((_, QuotaUsage { used, .. })) = last.filter(|(prefix, _)| key.starts_with(prefix)) {
            used.bytes = used.bytes.strict_add_signed(growth.bytes);
            used.keys = used.keys.strict_add_signed(growth.keys);
        }
    }

    /// The first quota that the `changes` together would pass. What does not grow always fits.
    pub fn first_exceeded<'k>(&self, changes: impl Iterator<Item = (&'k [u8], QuotaDelta)>) -> Option<ExceededQuota> {
        let mut sums = BTreeMap::<&Bytes, QuotaDelta>::new();
        for (prefix, growth) in changes.filter_map(|(key, growth)| Some((self.prefix_of(key)?, growth))) {
            let sum = sums.entry(prefix).or_default();
            sum.bytes += growth.bytes;
            sum.keys += growth.keys;
        }
        let passes = |most: u64, used: u64, more: i64| most > 0 && more > 0 && used + more.unsigned_abs() > most;
        sums.into_iter().find_map(|(prefix, sum)| {
            let QuotaUsage { quota, used } = self.0[prefix];
            let bound = match (passes(quota.keys, used.keys, sum.keys), passes(quota.bytes, used.bytes, sum.bytes)) {
                (true, _) => QuotaBound::Keys,
                (false, true) => QuotaBound::Bytes,
                (false, false) => return None,
            };
            Some(ExceededQuota { prefix: prefix.clone(), quota, bound: Some(bound) })
        })
    }

    /// Takes time in proportion to the number of quotas.
    pub fn summary(&self) -> QuotaSummary {
        let mut summary = QuotaSummary::default();
        for (prefix, &QuotaUsage { quota, used }) in &self.0 {
            summary.count += 1;
            summary.nearly_full += u64::from(quota.is_nearly_full(used));
            let ratio = quota.used_ratio(used);
            let rank = summary.fullest.partition_point(|listed| listed.quota.used_ratio(listed.used) >= ratio);
            if rank < QuotaSummary::LISTED_MAX {
                summary.fullest.truncate(QuotaSummary::LISTED_MAX - 1);
                summary.fullest.insert(rank, QuotaInfo { prefix: prefix.clone(), quota, used });
            }
        }
        summary
    }

    pub(crate) fn check_new(&self, prefix: &[u8]) -> Result<(), AccessRefusal> {
        if self.0.contains_key(prefix) {
            return Ok(());
        }
        let next = self.0.range::<[u8], _>((Bound::Excluded(prefix), Bound::Unbounded)).next();
        if self.prefix_of(prefix).is_some() || next.is_some_and(|(inner, _)| inner.starts_with(prefix)) {
            return Err(AccessRefusal::QuotasNested);
        }
        if self.0.len() < QUOTAS_MAX { Ok(()) } else { Err(AccessRefusal::TooManyQuotas) }
    }

    /// The use of a new quota begins at zero.
    pub(crate) fn set(&mut self, prefix: &[u8], quota: Quota) {
        self.0.entry(Bytes::copy_from_slice(prefix)).or_default().quota = quota;
    }

    pub(crate) fn remove(&mut self, prefix: &[u8]) -> bool {
        self.0.remove(prefix).is_some()
    }

    pub(crate) fn describe(&self) -> Vec<QuotaInfo> {
        self.0
            .iter()
            .map(|(prefix, &QuotaUsage { quota, used })| QuotaInfo { prefix: prefix.clone(), quota, used })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_summary_lists_the_fullest_quotas_and_counts_all_that_have_reached_90_percent() {
        let mut quotas = Quotas::default();
        for percent in (0..130).map(|number| number * 7 % 130) {
            let prefix = format!("{:03}/", percent * 11 % 130);
            let (quota, delta) = if percent % 2 == 0 {
                (Quota { bytes: 100, keys: 1000 }, QuotaDelta { bytes: percent, keys: 1 })
            } else {
                (Quota { bytes: 0, keys: 100 }, QuotaDelta { bytes: 5000, keys: percent })
            };
            quotas.set(prefix.as_bytes(), quota);
            quotas.count(prefix.as_bytes(), delta);
        }
        let summary = quotas.summary();
        assert_eq!((summary.count, summary.nearly_full), (130, 40));
        let percents =
            summary.fullest.iter().map(|listed| (100.0 * listed.quota.used_ratio(listed.used)).round() as u64);
        assert_eq!(Vec::from_iter(percents), Vec::from_iter((110..130).rev()));
    }
}
