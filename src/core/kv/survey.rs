//! Finds the largest and the busiest groups of keys below a prefix. Pure. Its work has a bound, whatever the number of keys.
//!
//! | measure | source |
//! |---|---|
//! | keys | the tree counts each group exactly |
//! | bytes | a few records of each group |
//! | writes | the latest changes in the history |
//! | reads | the caller's sample |
//!
//! The search jumps from group to group. After [`STEPS`] jumps, it spreads as many further ones over the remaining keys. It then
//! still finds each group with a hundredth of these keys.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use raftkv_api::KeyRange;
use raftkv_api::survey::{KeyGroup, Survey, group_of};
use raftkv_base::Revision;

use super::store::view::View;

const STEPS: usize = 100;
const SAMPLES_OF_GROUP: usize = 8;
/// The number of latest revisions that count, and the most changes of them.
const LATEST_CHANGES: usize = 2048;

/// The keys outside all groups count under the surveyed prefix.
type PrefixGroups<'a> = BTreeMap<&'a [u8], KeyGroup>;

impl<'a> View<'a> {
    /// `reads` are the keys of some recent reads.
    pub fn survey(self, prefix: &'a [u8], reads: impl IntoIterator<Item = &'a [u8]>) -> Survey {
        let mut groups = self.sizes(prefix);
        let group = |key: &'a [u8]| key.starts_with(prefix).then(|| group_of(key, prefix).unwrap_or(prefix));
        let since = Revision(self.revision().0.saturating_sub(LATEST_CHANGES as u64)).max(self.oldest_revision());
        let changes = self.history().into_iter().flat_map(|history| history.changes_from(since.next(), &[]));
        for name in changes.take(LATEST_CHANGES).filter_map(|change| group(change.key)) {
            groups.entry(name).or_default().writes += 1;
        }
        for name in reads.into_iter().filter_map(group) {
            groups.entry(name).or_default().reads += 1;
        }
        let mut others =
            KeyGroup { prefix: Bytes::copy_from_slice(prefix), ..groups.remove(prefix).unwrap_or_default() };
        let (leading, mut listed) = (leading(&groups), Vec::new());
        for (name, group) in groups {
            if leading.contains(name) {
                listed.push(KeyGroup { writes: group.writes, reads: group.reads, ..self.measure_group(name) });
            } else {
                others.bytes += group.bytes;
                others.writes += group.writes;
                others.reads += group.reads;
            }
        }
        others.keys = self.count(&KeyRange::prefix(prefix)) as u64 - listed.iter().map(|group| group.keys).sum::<u64>();
        Survey { groups: [others].into_iter().chain(listed).collect() }
    }

    fn sizes(self, prefix: &'a [u8]) -> PrefixGroups<'a> {
        let records = self.records();
        let mut position = records.count_below(prefix);
        let end = position + self.count(&KeyRange::prefix(prefix));
        let (mut groups, mut stride) = (PrefixGroups::new(), 1);
        for step in 0.. {
            let Some(record) = records.at(position).filter(|_| position < end) else { break };
            if step == STEPS {
                stride = (end - position).div_ceil(STEPS);
            }
            let mut covered = 0;
            if let Some(name) = group_of(record.key(), prefix) {
                let group = groups.entry(name).or_insert(self.measure_group(name));
                covered = records.count_below(name) + group.keys as usize - position;
            }
            // This record stands for the keys that the stride skips.
            let skipped = stride.min(end - position).saturating_sub(covered);
            groups.entry(prefix).or_default().bytes += (skipped * (record.key().len() + record.value().len())) as u64;
            position += covered + skipped;
        }
        groups
    }

    fn measure_group(self, name: &[u8]) -> KeyGroup {
        let (first, keys) = (self.records().count_below(name), self.count(&KeyRange::prefix(name)));
        let samples = keys.min(SAMPLES_OF_GROUP);
        let records = (0..samples).filter_map(|at| self.records().at(first + (2 * at + 1) * keys / (2 * samples)));
        let sampled_bytes: usize = records.map(|record| record.key().len() + record.value().len()).sum();
        let bytes = (sampled_bytes * keys).checked_div(samples).unwrap_or(0) as u64;
        KeyGroup { prefix: Bytes::copy_from_slice(name), keys: keys as u64, bytes, ..KeyGroup::default() }
    }
}

/// The groups that lead in one of the measures.
fn leading<'a>(groups: &PrefixGroups<'a>) -> BTreeSet<&'a [u8]> {
    let measures: [fn(&KeyGroup) -> u64; 3] = [|group| group.bytes, |group| group.writes, |group| group.reads];
    let first_by = |measure: fn(&KeyGroup) -> u64| {
        let mut all: Vec<(u64, &[u8])> = groups.iter().map(|(name, group)| (measure(group), *name)).collect();
        all.sort_unstable();
        all.into_iter().rev().take(Survey::LEADING_GROUPS).filter(|(amount, _)| *amount > 0).map(|(_, name)| name)
    };
    measures.into_iter().flat_map(first_by).collect()
}

#[cfg(test)]
mod tests {
    use raftkv_api::Operation;
    use raftkv_base::limits::CHANGE_METADATA_LEVEL;

    use crate::Store;

    fn put(store: &mut Store, key: String, bytes: usize) {
        store.apply(&Operation::Put { key: key.into(), value: vec![0; bytes].into() }.into());
    }

    fn figures(store: &Store, prefix: &str, reads: &[&str]) -> Vec<(String, [u64; 4])> {
        let survey = store.view().survey(prefix.as_bytes(), reads.iter().map(|key| key.as_bytes()));
        let name = |prefix: &[u8]| String::from_utf8(prefix.to_vec()).unwrap();
        survey.groups.iter().map(|it| (name(&it.prefix), [it.keys, it.bytes, it.writes, it.reads])).collect()
    }

    #[test]
    fn a_few_large_values_and_a_busy_key_show_among_many_keys_and_groups() {
        let mut store = Store::new();
        store.on_level(CHANGE_METADATA_LEVEL);
        (0..3).for_each(|at| put(&mut store, format!("/a/{at}"), 100_000));
        (0..5000).for_each(|at| put(&mut store, format!("b{at:04}:x"), 1));
        (0..4000).for_each(|at| put(&mut store, format!("c:{at:04}"), 10));
        (0..3000).for_each(|at| put(&mut store, format!("loose{at:04}"), 1));
        (0..48).for_each(|_| put(&mut store, "hot/key".into(), 0));

        let found = figures(&store, "", &["b0007:x", "absent/key", "loose"]);
        let of = |name: &str| found.iter().find(|(prefix, _)| prefix == name).map(|(_, figures)| *figures);
        assert_eq!(of("/a/"), Some([3, 300_012, 0, 0]));
        assert_eq!(of("c:"), Some([4000, 64_000, 0, 0]));
        assert_eq!(of("hot/"), Some([1, 7, 48, 0]));
        assert_eq!([of("b0007:"), of("absent/")], [Some([1, 8, 0, 1]), Some([0, 0, 0, 1])]);
        let [_, bytes, writes, reads] = of("").unwrap();
        assert!((63_000..77_000).contains(&bytes) && (writes, reads) == (2000, 1), "{found:?}");
        assert_eq!(found.iter().map(|(_, figures)| figures[0]).sum::<u64>(), 12_004);

        assert_eq!(figures(&store, "/a/", &["c:1"]), [("/a/".to_string(), [3, 300_012, 0, 0])]);
        assert_eq!(figures(&store, "none", &[]), [("none".to_string(), [0; 4])]);
    }
}
