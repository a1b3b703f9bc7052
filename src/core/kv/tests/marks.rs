//! Leases that a keep-alive has marked.

use std::time::Duration;

use raftkv_api::routine::Renewal;
use raftkv_api::{Instruction, InstructionResult, LeaseCommand, Lifetime, Routine};
use raftkv_base::LeaseId;
use raftkv_base::limits::{KEPT_GRACE_LEVEL, LOGGED_RENEWALS_LEVEL, MARKED_LEASES_LEVEL};

use super::expiry::{expire_at, lease_with_keys, run};
use super::*;
use crate::{BackupItem, LeaseEnds, LeaseHead, TransactionError};

const TTL_MS: u64 = 10_000;

/// Its lease has one key, and was kept alive at the cluster time 100.
fn store_with_kept_lease(level: u32) -> (Store, LeaseId) {
    let mut store = store();
    store.on_level(level);
    let id = lease_with_keys(&mut store, TTL_MS, "k", 1);
    store.on_time(100);
    run(&mut store, LeaseCommand::Keep(id)).unwrap();
    (store, id)
}

fn perform_at(store: &mut Store, time_ms: u64, instruction: Instruction) {
    store.on_time(time_ms);
    let result = store.apply(&Command::from_write(instruction.into()));
    assert!(matches!(result, CommandResult::Routine(Ok(_))), "{result:?}");
    *store = reloaded(store);
}

#[test]
fn an_older_level_marks_no_lease() {
    let (mut store, _) = store_with_kept_lease(MARKED_LEASES_LEVEL - 1);
    assert_eq!([10_100, 10_101].map(|time_ms| expire_at(&mut store, time_ms)), [1, 0]);
}

#[test]
fn a_marked_lease_stays_live_until_its_mark_is_removed() {
    let (mut store, id) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    assert_eq!((expire_at(&mut store, 500_000), store.view().next_deadline_ms()), (1, None));
    store.apply(&doing([Action::put_expiring("late", "", Lifetime::Lease(id))]));
    let mut listed = Vec::new();
    store.view().list_leases(None, LeaseId(0), &mut listed, &mut 0);
    let by_routine = store.view().read_routine(&Routine::new(Instruction::Leases), 500_000, None).unwrap().returned;
    assert_eq!((store.view().len(), listed, by_routine), (2, vec![id], InstructionResult::Leases(vec![id])));

    perform_at(&mut store, 500_000, Instruction::RemoveMarks(vec![LeaseId(1 << 50), id]));
    assert_eq!(run(&mut store, LeaseCommand::Keep(id)), Err(TransactionError::LeaseExpired(id)));
    assert_eq!(expire_at(&mut store, 500_000), 0);
}

#[test]
fn a_keep_alive_before_the_removal_saves_the_mark() {
    let (mut store, id) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    store.on_time(20_000);
    run(&mut store, LeaseCommand::Keep(id)).unwrap();
    perform_at(&mut store, 20_000, Instruction::RemoveMarks(vec![id]));
    assert_eq!(expire_at(&mut store, 500_000), 1);
}

#[test]
fn a_revocation_ends_a_marked_lease() {
    let (mut store, id) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    run(&mut store, LeaseCommand::End(id)).unwrap();
    assert_eq!((store.view().len(), store.view().lease_count(), store.view().marked_lease_count()), (0, 0, 0));
}

#[test]
fn a_revocation_ends_a_marked_lease_whose_keys_take_several_pieces() {
    let (mut store, _) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    let id = lease_with_keys(&mut store, 10_000, "many", raftkv_base::limits::EXPIRED_KEYS_MAX + 1);
    run(&mut store, LeaseCommand::Keep(id)).unwrap();
    run(&mut store, LeaseCommand::End(id)).unwrap();
    assert_eq!(run(&mut store, LeaseCommand::Keep(id)), Err(TransactionError::LeaseExpired(id)));
    assert_eq!(expire_at(&mut store, 1), 1);
}

#[test]
fn a_new_leader_gives_each_marked_lease_its_full_ttl_once() {
    let (mut store, _) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    lease_with_keys(&mut store, 55_000, "never kept", 1);
    // After an outage, the new leader first extends the other leases.
    perform_at(&mut store, 0, Instruction::ExtendLeases { now_ms: 50_000 });
    perform_at(&mut store, 50_000, Instruction::RemoveAllMarks);
    assert_eq!([55_100, 55_101].map(|time_ms| expire_at(&mut store, time_ms)), [2, 1]);
    perform_at(&mut store, 0, Instruction::ExtendLeases { now_ms: 59_000 });
    perform_at(&mut store, 59_000, Instruction::RemoveAllMarks);
    assert_eq!([60_000, 60_001].map(|time_ms| expire_at(&mut store, time_ms)), [1, 0]);
}

#[test]
fn a_lease_gets_one_grace_period_after_a_change_of_the_leader() {
    let (mut store, _) = store_with_kept_lease(KEPT_GRACE_LEVEL);
    perform_at(&mut store, 50_000, Instruction::RemoveAllMarks);
    for now_ms in [70_000, 74_000] {
        perform_at(&mut store, 0, Instruction::ExtendLeases { now_ms });
        perform_at(&mut store, now_ms, Instruction::RemoveAllMarks);
    }
    assert_eq!([75_000, 75_001].map(|time_ms| expire_at(&mut store, time_ms)), [1, 0]);
}

#[test]
fn a_logged_renewal_only_raises_the_deadline_of_its_own_marked_lease() {
    let (mut store, lease) = store_with_kept_lease(LOGGED_RENEWALS_LEVEL);
    let deadline_ms_after = |store: &mut Store, ttl_ms, at_ms| {
        perform_at(store, 50_000, Instruction::NoteRenewals(vec![Renewal { lease, ttl_ms, at_ms }]));
        store.view().live_lease(lease).map(|head| head.deadline_ms)
    };
    assert_eq!(deadline_ms_after(&mut store, TTL_MS, 30_000), Ok(40_001));
    assert_eq!(deadline_ms_after(&mut store, TTL_MS, 20_000), Ok(40_001));
    assert_eq!(deadline_ms_after(&mut store, TTL_MS + 1, 49_000), Ok(40_001));
    perform_at(&mut store, 50_000, Instruction::RemoveMarks(vec![lease]));
    assert_eq!(deadline_ms_after(&mut store, TTL_MS, 49_000), Err(TransactionError::LeaseExpired(lease)));
}

#[test]
fn a_backup_has_no_mark_and_gives_a_marked_lease_its_full_ttl() {
    let (mut store, _) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    lease_with_keys(&mut store, 55_000, "never kept", 1);
    store.on_time(50_000);
    let mut deadlines_ms = Vec::new();
    // The reload also compares the backup's digest with its items.
    reloaded(&store).freeze_for_backup().auxiliary_items(&mut AuxiliaryCursor::default(), |item| {
        if let BackupItem::Lease(lease) = BackupItem::unpack(item).expect("a backup may hold the item") {
            deadlines_ms.push(lease.deadline_ms);
        }
        true
    });
    assert_eq!(deadlines_ms, [60_001, 55_101]);
}

#[test]
fn only_a_read_with_the_leaders_knowledge_sees_a_later_end() {
    struct RenewedAt(u64);
    impl LeaseEnds for RenewedAt {
        fn end_ms(&self, lease: LeaseHead) -> u64 {
            lease.deadline_from(self.0)
        }
    }
    let (store, id) = store_with_kept_lease(MARKED_LEASES_LEVEL);
    let (view, ends) = (store.view(), RenewedAt(49_000));
    let of_key = Routine::new(Instruction::TimeLeft("k0".into()));
    assert_eq!(view.read_routine(&of_key, 50_000, None).unwrap().returned, InstructionResult::Number(0));
    assert_eq!(view.read_routine_by(&ends, &of_key, 50_000, None).unwrap().returned, InstructionResult::Number(9000));
    let of_lease = Routine::new(Instruction::Lease { id, with_keys: false });
    let expected = InstructionResult::Lease { left_ms: 9000, ttl_ms: TTL_MS, keys: Vec::new() };
    assert_eq!(view.read_routine_by(&ends, &of_lease, 50_000, None).unwrap().returned, expected);
    let logged = view.lease_time_left(id, 50_000).unwrap();
    assert_eq!(view.time_left_by(&ends, logged, 50_000).time, Duration::from_secs(9));
}
