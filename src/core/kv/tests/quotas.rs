//! The use of quotas, and counts of ranges, against a recount.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::access::AccessChange::{RemoveQuota, SetQuota};
use raftkv_api::access::{AccessQuery, AccessReport, Quota, QuotaInfo};
use raftkv_api::{
    Expiry, Instruction, InstructionResult, KeyRange, LeaseCommand, Lifetime, SimpleExpected, SimpleWrite,
};
use raftkv_base::{LeaseId, Random};

use super::callers::{apply_entry, change, newest_store, returned, routine};
use super::*;

fn quotas(store: &Store) -> Vec<QuotaInfo> {
    let AccessReport::Quotas(quotas) = store.view().access().describe(&AccessQuery::Quotas) else { unreachable!() };
    quotas
}

fn recount(store: &Store, prefix: &[u8]) -> Quota {
    let frozen = store.freeze();
    let records = frozen.records_after(None).filter(|record| record.key().starts_with(prefix));
    let sizes = Vec::from_iter(records.map(|record| (record.key().len() + record.value().len()) as u64));
    Quota { bytes: sizes.iter().sum(), keys: sizes.len() as u64 }
}

fn key(random: &mut Random) -> Bytes {
    vec![b'a' + random.below(3) as u8, b'0' + random.below(6) as u8].into()
}

fn value(random: &mut Random) -> Bytes {
    vec![b'9'; 1 + random.below(12) as usize].into()
}

fn range(random: &mut Random) -> KeyRange {
    KeyRange { start: key(random), end: (random.below(8) > 0).then(|| key(random)) }
}

fn instruction(random: &mut Random) -> Instruction {
    let (key, to, value) = (key(random), key(random), value(random));
    match random.below(12) {
        0 => Instruction::Delete(key),
        1 => Instruction::DeleteRange(range(random)),
        2 => Instruction::Clear(range(random)),
        3 => Instruction::Copy { from: key, to },
        4 => Instruction::Move { from: key, to },
        5 => Instruction::Splice { key, offset: None, bytes: value },
        6 => Instruction::Add { key, amount: 1 },
        7 => Instruction::Retime { key, expiry: Expiry::AfterMs(200) },
        _ => Instruction::Put { key, value, expiry: Expiry::Never },
    }
}

fn command(random: &mut Random) -> Command {
    let (one, other, value, lease) = (key(random), key(random), value(random), LeaseId(7));
    let operations =
        [Operation::Put { key: one.clone(), value: value.clone() }, Operation::Delete { key: other.clone() }];
    match random.below(16) {
        0 => SimpleWrite::Delete { key: &one }.to_command(),
        1 => SimpleWrite::Add { key: &one, amount: 1 }.to_command(),
        2 => SimpleWrite::PutExpiring { key: &one, value: &value, ttl_ms: 200 }.to_command(),
        3 => SimpleWrite::PutIf { key: &one, value: &value, expected: SimpleExpected::Absent }.to_command(),
        4 => Command { operations: operations.into_iter().collect(), ..CommandKind::List.into() },
        5 => doing([Action::put_expiring(one, value, Lifetime::Lease(lease))]),
        6 => {
            doing([Action::put_expiring(one, value, Lifetime::Ttl(Duration::from_millis(200))), Action::add(other, 1)])
        }
        7 => doing([Action::add(one, 1)]),
        8 => routine(Instruction::Grant { id: lease, ttl_ms: 1000 }),
        9 => CommandKind::Lease { command: LeaseCommand::End(lease), after: SessionId(0) }.into(),
        10 => CommandKind::Expire.into(),
        11 => routine(instruction(random)),
        12 | 13 => routine(Instruction::all((0..3).map(|_| instruction(random)).collect())),
        _ => put(one, value),
    }
}

#[test]
fn the_use_of_a_quota_equals_a_recount_and_never_grows_past_its_bound() {
    let mut refused = 0;
    for seed in 0..30 {
        let (random, mut store, mut twin) = (&mut Random::new(seed), newest_store(), newest_store());
        for step in 0..200 {
            let prefix = key(random).slice(..1);
            let command = match random.below(30) {
                0 => routine(RemoveQuota { prefix }),
                1..4 => routine(SetQuota { prefix, quota: Quota { bytes: random.below(40), keys: random.below(5) } }),
                _ => command(random),
            };
            let (before, context) = (quotas(&store), format!("seed {seed}, step {step}: {command:?}"));
            [&mut store, &mut twin].into_iter().for_each(|store| store.on_time(step * 20));
            let result = store.apply(&command);
            refused += u32::from(format!("{result:?}").contains("QuotaExceeded"));
            assert_eq!(apply_entry(&mut twin, vec![command]), [result], "{context}");
            twin.settle();
            if step % 16 == 0 {
                twin = reloaded(&twin);
            }
            assert_eq!((twin.view().digest(), quotas(&twin)), (store.view().digest(), quotas(&store)), "{context}");
            for QuotaInfo { prefix, quota, used } in quotas(&store) {
                assert_eq!(used, recount(&store, &prefix), "{context}");
                let old = before.iter().find(|old| old.prefix == prefix).map_or(used, |old| old.used);
                let fits = |most: u64, old: u64, new: u64| most == 0 || new <= most.max(old);
                assert!(fits(quota.bytes, old.bytes, used.bytes) && fits(quota.keys, old.keys, used.keys), "{context}");
            }
        }
    }
    assert!(refused > 200, "{refused}");
}

#[test]
fn writes_that_do_not_grow_work_above_the_quota() {
    let store = &mut newest_store();
    store.apply(&doing(["a1", "a2", "a3", "a4"].map(|key| Action::put(key, "long"))));
    change(store, SetQuota { prefix: "a".into(), quota: Quota { bytes: 1, keys: 1 } });
    let digest = store.view().digest();
    let refused = store.apply(&doing([Action::put("b", ""), Action::put("a5", "")]));
    assert!(matches!(refused, CommandResult::Refused(_)) && store.view().digest() == digest, "{refused:?}");
    let rename = routine(Instruction::Move { from: "a3".into(), to: "a5".into() });
    let clear = routine(Instruction::Clear(KeyRange::key("a4")));
    apply_entry(store, vec![put("a1", "1"), Operation::Delete { key: "a2".into() }.into(), rename, clear]);
    store.settle();
    assert_eq!(quotas(store)[0].used, Quota { bytes: 9, keys: 2 });
    assert!(store.view().get(b"a5").is_some());
}

#[test]
fn a_new_quota_measures_many_keys_in_slices_before_the_next_write() {
    let store = &mut newest_store();
    for at in 0..10_000 {
        store.put(format!("a{at:04}").as_bytes(), b"v");
    }
    store.put(b"b", b"v");
    apply_entry(store, vec![routine(SetQuota { prefix: "a".into(), quota: Quota { bytes: 0, keys: 10_001 } })]);
    assert!(!store.is_settled());
    let results = apply_entry(store, vec![put("a", ""), put("aa", "")]);
    assert!(matches!(results[..], [CommandResult::Written { .. }, CommandResult::Refused(_)]), "{results:?}");
    assert_eq!(quotas(store)[0].used, Quota { bytes: 60_001, keys: 10_001 });
}

#[test]
fn a_count_sees_the_earlier_changes_of_its_routine() {
    let store = &mut newest_store();
    for seed in 0..2000 {
        let random = &mut Random::new(seed);
        let (mut instructions, range) =
            (Vec::from_iter((0..random.below(6)).map(|_| instruction(random))), range(random));
        instructions.push(Instruction::Count(range.clone()));
        let InstructionResult::Branch { results, .. } = returned(store.apply(&routine(Instruction::all(instructions))))
        else {
            unreachable!()
        };
        assert_eq!(results.last(), Some(&InstructionResult::Number(store.view().count(&range) as i64)), "seed {seed}");
    }
}
