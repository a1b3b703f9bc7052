//! The budget that the data and the history share. The values are too short for compression.

use raftkv_api::Instruction;
use raftkv_api::incident::{HistoryReport, PeerNote, StorageCapacity};
use raftkv_base::SpaceShortage;

use super::*;
use crate::{HistoryBudget, MemoryUse};

const DATA_LIMIT: u64 = 100_000;
const SHARE: u64 = 15_000;
const BUDGET: u64 = 130_000;

pub(super) fn flood(rig: &mut Rig) {
    for _ in 0..3 {
        rig.ask(Request::Writes(vec![Operation::Put { key: "k".into(), value: "v".into() }; 1000]));
    }
    commit(rig);
}

/// The history exceeds the budget, and the leader has had no tick since.
pub(super) fn flooded_leader(level: u32) -> Rig {
    let mut rig = leader_at(level);
    rig.replica = rig.replica.limited(Some(DATA_LIMIT));
    flood(&mut rig);
    rig
}

fn full_leader() -> Rig {
    let mut rig = flooded_leader(LEVEL_FLOOR);
    assert_trims_to(&mut rig, BUDGET);
    rig
}

#[track_caller]
fn assert_trims_to(rig: &mut Rig, bytes_max: u64) {
    rig.tick();
    commit(rig);
    let bytes = rig.replica.store().view().history().unwrap().stored_bytes();
    assert!((bytes_max * 97 / 100..=bytes_max).contains(&bytes), "{bytes} bytes instead of {bytes_max}");
}

/// Node 5 reports the leader's own figures, after `change`.
pub(super) fn report(rig: &mut Rig, change: impl FnOnce(&mut HistoryReport)) {
    let store = rig.replica.store();
    let history = store.view().history().unwrap();
    let mut report = HistoryReport {
        sent: rig.now,
        capacity: StorageCapacity { bytes: BUDGET, is_limited_by_disk: false },
        oldest: history.oldest(),
        plain_bytes: history.bytes(),
        stored_bytes: history.stored_bytes(),
        wanted_oldest: Revision::ZERO,
    };
    drop(store);
    change(&mut report);
    rig.on_net(FromNet::Told { from: node(5), note: PeerNote::HistoryReport(Box::new(report)) });
}

fn sent_report(effects: Effects) -> Option<Box<HistoryReport>> {
    effects.net.into_iter().find_map(|event| match event {
        ToNet::Tell { to: None, note: PeerNote::HistoryReport(report) } => Some(report),
        _ => None,
    })
}

fn is_added(rig: &mut Rig, key: usize) -> bool {
    let effects = rig.ask(Request::Write(Operation::Put { key: key.to_string().into(), value: vec![0; 5000].into() }));
    commit(rig);
    replies(&effects).is_empty()
}

#[test]
fn the_history_gives_way_until_the_data_have_their_whole_limit() {
    let mut rig = full_leader();
    for key in 0..19 {
        assert!(is_added(&mut rig, key));
        let data_bytes = rig.replica.store().view().bytes();
        assert_trims_to(&mut rig, BUDGET - data_bytes);
    }
    assert!(!is_added(&mut rig, 19));
}

#[test]
fn only_a_compaction_extends_the_history_beyond_the_options() {
    let mut rig = full_leader();
    rig.replica = rig.replica.keeping_history(HistoryBudget { bytes_max: 40_000, ..HistoryBudget::default() });
    assert_trims_to(&mut rig, 40_000);
    rig.ask(Instruction::Compact(Revision(3000)).into());
    flood(&mut rig);
    assert_trims_to(&mut rig, BUDGET);
    report(&mut rig, |report| report.capacity = StorageCapacity { bytes: 60_000, is_limited_by_disk: true });
    assert_trims_to(&mut rig, 60_000);
    let status = format!("{:?}", replies(&rig.ask(Request::Status)));
    assert!(status.contains("compact more often, or make room on the disk of node 5"), "{status}");
}

/// A leader with an age limit of a minute. Only the compactions keep its history above its limit of [`SHARE`].
fn compacted_leader(limits: HistoryBudget, compactions: u64) -> Rig {
    let mut rig = flooded_leader(LEVEL_FLOOR);
    rig.replica =
        rig.replica.keeping_history(HistoryBudget { bytes_max: SHARE, age_max: Duration::from_secs(60), ..limits });
    for revision in 1..=compactions {
        rig.ask(Instruction::Compact(Revision(revision)).into());
    }
    commit(&mut rig);
    assert_trims_to(&mut rig, BUDGET);
    rig
}

fn resuming() -> HistoryBudget {
    HistoryBudget { resumes_after_compaction: true, ..HistoryBudget::default() }
}

/// Also checks that the status and the problems agree with the trims.
#[track_caller]
fn limits_apply_after(rig: &mut Rig, seconds: u64) -> bool {
    rig.now = rig.now + Duration::from_secs(seconds);
    for _ in 0..3 {
        let (term, matched) = (rig.replica.view().term, rig.replica.view().last);
        for peer in [2, 3] {
            rig.receive(peer, term.0, Body::AppendAccepted { matched, round: 0 });
        }
        rig.tick();
    }
    let is_trimmed = rig.replica.store().view().history().unwrap().bytes() <= SHARE;
    assert_eq!(rig.replica.data_in_memory().history_retention.unwrap().age_max.is_some(), is_trimmed);
    assert_eq!(rig.problems().concat().contains("--history-seconds"), !is_trimmed, "{:?}", rig.problems());
    is_trimmed
}

#[test]
fn the_limits_resume_after_their_age_and_an_hour_after_repeated_compactions() {
    for (compactions, wait_s) in [(1, 60), (2, 3600)] {
        let mut rig = compacted_leader(resuming(), compactions);
        assert!(!limits_apply_after(&mut rig, wait_s - 1));
        assert!(limits_apply_after(&mut rig, 1));

        rig.ask(Instruction::Compact(Revision(3000)).into());
        flood(&mut rig);
        assert_eq!([0, 3599, 1].map(|seconds| limits_apply_after(&mut rig, seconds)), [false, false, true]);
    }
}

#[test]
fn by_default_a_compaction_ends_the_limits_for_good() {
    assert!(!limits_apply_after(&mut compacted_leader(HistoryBudget::default(), 1), 1_000_000));
}

#[test]
fn a_new_leader_begins_the_wait_for_a_compaction_anew() {
    let mut rig = compacted_leader(resuming(), 2);
    assert!(!limits_apply_after(&mut rig, 3000));
    rig.receive(2, 3, Body::AppendAccepted { matched: LogIndex::ZERO, round: 0 });
    rig.now = rig.now + Duration::from_secs(60);
    rig.win_term(4, [(2, false), (3, false)]);
    assert_eq!([0, 3599, 1].map(|seconds| limits_apply_after(&mut rig, seconds)), [false, false, true]);
}

#[test]
fn a_full_history_is_no_problem_if_its_revisions_are_compacted() {
    let mut rig = full_leader();
    let mut warns_after_compaction_at = |revision| {
        rig.ask(Instruction::Compact(Revision(revision)).into());
        commit(&mut rig);
        format!("{:?}", replies(&rig.ask(Request::Status))).contains("compact more often")
    };
    assert!(warns_after_compaction_at(1));
    assert!(!warns_after_compaction_at(3000));
}

#[test]
fn a_member_without_a_report_counts_with_its_announced_limit() {
    let mut rig = full_leader();
    rig.on_net(link_up_with(5, LEVEL_FLOOR, DATA_LIMIT / 2));
    assert_trims_to(&mut rig, BUDGET / 2);
}

#[test]
fn a_member_that_compresses_worse_limits_the_history_also_while_it_is_down() {
    let mut rig = full_leader();
    report(&mut rig, |report| report.stored_bytes *= 2);
    assert_trims_to(&mut rig, BUDGET / 2);
    rig.on_net(FromNet::LinkDown { peer: node(5), why: "refused".to_string() });
    flood(&mut rig);
    assert_trims_to(&mut rig, BUDGET / 2);
    report(&mut rig, |_| {});
    flood(&mut rig);
    assert_trims_to(&mut rig, BUDGET);
}

#[test]
fn the_full_disk_of_a_silent_member_stops_counting_but_its_memory_does_not() {
    let mut rig = full_leader();
    report(&mut rig, |report| report.capacity.bytes = BUDGET / 2);
    report(&mut rig, |report| {
        report.capacity = StorageCapacity { bytes: 0, is_limited_by_disk: true };
        report.wanted_oldest = Revision(u64::MAX);
    });
    for bytes_max in [SHARE, BUDGET / 2] {
        rig.now = rig.now + Duration::from_secs(30);
        commit(&mut rig);
        flood(&mut rig);
        assert_trims_to(&mut rig, bytes_max);
    }
}

#[test]
fn a_lagging_member_gets_the_trim_that_it_asks_for_and_no_more() {
    let mut rig = full_leader();
    let wanted = Revision(rig.replica.store().view().oldest_revision().0 + 10);
    report(&mut rig, |report| {
        report.oldest = Revision::ZERO;
        report.stored_bytes *= 3;
        report.wanted_oldest = wanted;
    });
    assert_trims_to(&mut rig, BUDGET);
    assert_eq!(rig.replica.store().view().oldest_revision(), wanted);
    assert!(rig.tick().raft.persists.is_empty());
}

#[test]
fn no_report_takes_the_fixed_share_away() {
    let mut rig = full_leader();
    report(&mut rig, |report| {
        report.capacity.bytes = 0;
        report.stored_bytes = u64::MAX;
        report.wanted_oldest = Revision(u64::MAX);
    });
    assert_trims_to(&mut rig, SHARE);
}

#[test]
fn a_node_without_space_reports_early_and_asks_for_the_smallest_trim() {
    let mut rig = full_leader();
    rig.now = rig.now + Duration::from_millis(20);
    assert_eq!(sent_report(rig.tick()), None);
    flood(&mut rig);
    let wanted = sent_report(rig.tick()).expect("it needs a trim").wanted_oldest;
    let store = rig.replica.store();
    let fits = |oldest| store.view().bytes() + store.view().history().unwrap().stored_bytes_after(oldest) <= BUDGET;
    assert!(fits(wanted) && !fits(wanted.prev()));
}

#[test]
fn the_history_gives_way_before_the_disk_is_full() {
    let mut rig = full_leader();
    rig.replica.on_disk_free((256 << 20) + 50_000);
    assert_trims_to(&mut rig, 50_000);
    rig.replica.on_shortage(Some(SpaceShortage { is_full: true, what: "the quota is used up".into() }));
    assert_trims_to(&mut rig, SHARE);
}

#[test]
fn short_memory_costs_a_long_history_before_it_costs_a_put() {
    let mut rig = full_leader();
    let see = |rig: &mut Rig, resident| {
        rig.turn(|replica, effects| replica.on_resident(MemoryUse { resident, limit: 10_000_000_000 }, effects))
    };
    see(&mut rig, 8_500_014_000);
    assert_trims_to(&mut rig, BUDGET - 14_000);
    let _copy = rig.shared.served.store().freeze();
    see(&mut rig, 9_000_050_000);
    assert_trims_to(&mut rig, SHARE);
    assert!(is_added(&mut rig, 0));
    see(&mut rig, 9_500_000_000);
    assert_trims_to(&mut rig, 0);
    assert!(!is_added(&mut rig, 1));
}

#[test]
fn the_reported_limit_is_the_one_at_which_the_leader_trims() {
    use raftkv_api::HistoryLimitKind::{HistoryMib, Room};
    for (bytes_max, limit_bytes, limited_by) in [(50_000, 50_000, HistoryMib), (u64::MAX, BUDGET, Room)] {
        let mut rig = flooded_leader(LEVEL_FLOOR);
        rig.replica = rig.replica.keeping_history(HistoryBudget { bytes_max, ..HistoryBudget::default() });
        assert_trims_to(&mut rig, limit_bytes);
        let retention = rig.replica.data_in_memory().history_retention.unwrap();
        assert!((limit_bytes * 99 / 100..=limit_bytes).contains(&retention.plain_bytes_max.unwrap()), "{retention:?}");
        assert_eq!(retention.limited_by, limited_by);
        assert_eq!(retention.oldest_revision, rig.replica.store().view().oldest_revision());
    }
}
