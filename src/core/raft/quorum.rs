//! Defines what a majority is. All other files ask this one.
//!
//! Commits, votes, CheckQuorum, read rounds and leases need the same result: the highest value that a majority has
//! reached. During a change of membership, this takes a majority of the old members and a majority of the new ones
//! (dissertation, section 4.3). Learners never count. Neither does a directory that a rejoin replaces (see `changes`).

use raftkv_base::guard::{Guard, mutant};
use raftkv_base::{Member, Members};

/// The highest value that a majority of the voters has reached. If there are outgoing voters, a majority of them must
/// have reached it, too. `value` returns `None` for a member that does not count. Without voters, the result is `None`.
pub(super) fn reached<T: Ord>(members: &Members, value: impl Fn(&Member) -> Option<T>) -> Option<T> {
    let incoming = reached_in(&members.voters, &value)?;
    if !members.is_joint() || mutant(Guard::BothMajorities) {
        return Some(incoming);
    }
    Some(incoming.min(reached_by_outgoing(members, &value)?))
}

/// The same as [`reached`] for the members at the end of a joint change.
pub(super) fn reached_without_outgoing<T: Ord>(members: &Members, value: impl Fn(&Member) -> Option<T>) -> Option<T> {
    reached_in(&members.voters, &value)
}

#[cold]
fn reached_by_outgoing<T: Ord>(members: &Members, value: &impl Fn(&Member) -> Option<T>) -> Option<T> {
    let is_replaced = |member: &Member| members.is_rejoining(member.id) && !mutant(Guard::ReplacedDirectoryUncounted);
    reached_in(&members.outgoing, &|member| if is_replaced(member) { None } else { value(member) })
}

/// Each turn asks several times, so the usual sizes need no allocation. `None` is less than any value.
#[inline]
fn reached_in<T: Ord>(set: &[Member], value: &impl Fn(&Member) -> Option<T>) -> Option<T> {
    match set {
        [only] => value(only),
        [first, second, third] => median([first, second, third].map(value)),
        _ => {
            let mut values: Vec<T> = set.iter().filter_map(value).collect();
            values.sort_unstable_by(|a, b| b.cmp(a));
            values.into_iter().nth(set.len() / 2)
        }
    }
}

fn median<T: Ord>([first, second, third]: [T; 3]) -> T {
    if first <= second { third.clamp(first, second) } else { third.clamp(second, first) }
}

#[cfg(test)]
mod tests {
    use raftkv_base::{ClusterId, InstanceId, NodeId};

    use super::*;

    fn members(voters: u32, outgoing: &[u32], learners: &[u32]) -> Members {
        let member = |id: u32| Member { id: NodeId::new(id).unwrap(), instance: None, address: "".into() };
        let set = |ids: &[u32]| ids.iter().copied().map(member).collect();
        Members {
            cluster: ClusterId(1),
            voters: (1..=voters).map(member).collect(),
            outgoing: set(outgoing),
            learners: set(learners),
            joining: Vec::new(),
            moved: Vec::new(),
            retired: Vec::new(),
            profiles: Default::default(),
        }
    }

    /// Members 1, 2, ... have reached `values`. A member with 0 does not count.
    fn quorum_value(members: &Members, values: &[u64]) -> Option<u64> {
        reached(members, |member| values.get(member.id.get() as usize - 1).copied().filter(|value| *value > 0))
    }

    #[test]
    fn the_median_decides_at_every_size() {
        assert_eq!(quorum_value(&members(1, &[], &[]), &[7]), Some(7));
        assert_eq!(quorum_value(&members(2, &[], &[]), &[7, 5]), Some(5));
        assert_eq!(quorum_value(&members(3, &[], &[]), &[9, 2, 5]), Some(5));
        assert_eq!(quorum_value(&members(4, &[], &[]), &[9, 8, 5, 1]), Some(5));
        assert_eq!(quorum_value(&members(5, &[], &[]), &[1, 9, 3, 8, 2]), Some(3));
        assert_eq!(quorum_value(&members(7, &[], &[]), &[1, 2, 3, 4, 5, 6, 7]), Some(4));
    }

    #[test]
    fn less_than_a_majority_reaches_nothing() {
        assert_eq!(quorum_value(&members(3, &[], &[]), &[9, 0, 0]), None);
        assert_eq!(quorum_value(&members(4, &[], &[]), &[9, 9, 0, 0]), None);
        assert_eq!(quorum_value(&members(0, &[], &[1]), &[9]), None);
    }

    #[test]
    fn a_joint_change_needs_a_majority_of_both_sets() {
        let joint = members(3, &[3, 4, 5], &[]);
        assert_eq!(quorum_value(&joint, &[9, 9, 1, 1, 4]), Some(1));
        assert_eq!(quorum_value(&joint, &[9, 9, 1, 6, 4]), Some(4));
        assert_eq!(quorum_value(&joint, &[9, 9, 9, 0, 0]), None);
    }

    #[test]
    fn a_rejoining_id_counts_in_no_majority_of_the_outgoing_voters() {
        let mut rejoin = members(3, &[1, 2, 3], &[]);
        rejoin.voters[2].instance = Some(InstanceId(103));
        assert_eq!(quorum_value(&rejoin, &[9, 0, 9]), None);
        assert_eq!(quorum_value(&rejoin, &[9, 4, 9]), Some(4));
    }

    #[test]
    fn learners_never_count() {
        assert_eq!(quorum_value(&members(3, &[], &[4, 5]), &[9, 0, 0, 9, 9]), None);
    }
}
