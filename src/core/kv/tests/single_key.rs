//! A write of a single key has the same effect with and without a draft.

use raftkv_api::protobuf::{LoggedCommand, NumberedOperation};
use raftkv_api::{Comparison, Condition, Lifetime, SimpleExpected, SimpleWrite, WriteId};
use raftkv_base::Random;

use super::*;

const VALUES: [&str; 8] = ["", "7", "-3", "+4", "007", "x", "9223372036854775807", "-9223372036854775808"];

/// Runs `step` on two stores, with other writes and expiries in between. The stores must stay equal.
fn compare(step: impl Fn(&mut Random, &[u8], &[u8], [&mut Store; 2])) {
    let random = &mut Random::new(1);
    let mut stores = [store(), store()];
    let mut frozen = Vec::new();
    for time_ms in 0..4000 {
        let (key, value) = (format!("k{}", random.below(5)), VALUES[random.below(8) as usize]);
        for store in &mut stores {
            store.on_time(time_ms);
            match time_ms % 50 {
                0 => frozen.push(store.freeze()),
                1 | 25 => drop(store.apply(&put(key.clone(), value))),
                2 | 26 => drop(store.apply(&CommandKind::Expire.into())),
                _ => {}
            }
        }
        step(random, key.as_bytes(), value.as_bytes(), stores.each_mut());
        let [quick, drafted] = stores.each_ref().map(|store| (store.view().digest(), store.view().bytes()));
        assert_eq!(quick, drafted, "at {time_ms} ms");
    }
    assert_eq!(items(&stores[0]), items(&stores[1]));
    let changes = |store: &Store| {
        Vec::from_iter(store.view().changes_from(Revision(1), &[]).map(|change| (change.revision, change.key.to_vec())))
    };
    assert_eq!(changes(&stores[0]), changes(&stores[1]));
    reloaded(&stores[0]);
}

#[test]
fn a_simple_write_has_the_effect_of_its_command() {
    compare(|random, key, value, [quick, drafted]| {
        let conditions =
            [SimpleExpected::Exists, SimpleExpected::Absent, SimpleExpected::Version(Comparison::Equal, 2)];
        let write = match random.below(8) {
            6.. => SimpleWrite::PutIf { key, value, expected: conditions[random.below(3) as usize] },
            0 => SimpleWrite::Put { key, value },
            1 => SimpleWrite::Delete { key },
            2 => SimpleWrite::PutExpiring { key, value, ttl_ms: [0, 3, 40, u64::MAX][random.below(4) as usize] },
            _ => SimpleWrite::Add { key, amount: random.below(5) as i64 - 2 },
        };
        // A follower wants no results.
        let mut results = (random.below(2) == 0).then(Vec::new);
        quick.apply_all(&[LoggedCommand::Simple(write)], results.as_mut());
        let expected = drafted.apply(&write.to_command());
        assert!(results.is_none_or(|results| results == [expected]), "{write:?}");
    });
}

#[test]
fn a_transaction_of_one_action_has_the_same_effect_as_on_a_draft() {
    compare(|random, key, value, [quick, drafted]| {
        let (key, value) = (key.to_vec(), value.to_vec());
        let action = match random.below(5) {
            0 => Action::put_expiring(key, value, Lifetime::Ttl(std::time::Duration::from_millis(random.below(60)))),
            1 => Action::put_expiring(key, value, Lifetime::Lease(raftkv_base::LeaseId(1))),
            _ => Action::add(key, random.below(5) as i64 - 2),
        };
        // A second action makes the store use a draft.
        let mut expected = drafted.apply(&doing([action.clone(), Action::get("absent")]));
        if let CommandResult::Transaction(transaction) = &mut expected {
            transaction.results.pop();
        }
        assert_eq!(quick.apply(&doing([action.clone()])), expected, "{action:?}");
    });
}

#[test]
fn a_transaction_of_puts_and_deletes_has_the_same_effect_as_on_a_draft() {
    compare(|random, key, value, [quick, drafted]| {
        let mut transaction = Transaction::new().when(Condition::exists(key.to_vec()));
        for _ in 0..random.below(5) {
            let key = format!("k{}", random.below(7));
            transaction.then.push(if random.below(3) == 0 {
                Action::delete(key)
            } else {
                Action::put(key, value.to_vec())
            });
        }
        let lifetime = Lifetime::Ttl(std::time::Duration::from_millis(30));
        transaction.otherwise.push(Action::put_expiring(key.to_vec(), "v", lifetime));
        // With two commands, the store has a path to the first key of each.
        let commands = [Command::from_write(transaction.clone().into()), doing([])].map(LoggedCommand::from);
        let mut results = Vec::new();
        quick.apply_all(&commands, Some(&mut results));
        let mut expected = drafted.apply(&Command::from_write(transaction.then(Action::get("absent")).into()));
        if let CommandResult::Transaction(transaction) = &mut expected
            && transaction.is_committed()
        {
            transaction.results.pop();
        }
        assert_eq!(results[0], expected, "{commands:?}");
    });
}

#[test]
fn a_numbered_operation_has_the_effect_of_its_command() {
    compare(|random, key, value, [quick, general]| {
        if random.below(100) == 0 {
            assert_eq!(open(quick), open(general));
        }
        // Some sessions are unknown, and some numbers are taken or forgotten.
        let confirmed = quick.view().time_ms() / 10 + random.below(2);
        let id = WriteId { session: SessionId(100 + random.below(4)), number: confirmed + random.below(6), confirmed };
        let operation = NumberedOperation { id, key, value: (random.below(3) > 0).then_some(value) };
        let mut commands = vec![LoggedCommand::Numbered(operation)];
        if random.below(2) == 0 {
            commands.insert(0, Command::from(CommandKind::Caller(raftkv_api::access::Caller::ANONYMOUS)).into());
        }
        let mut results = Vec::new();
        quick.apply_all(&commands, Some(&mut results));
        assert_eq!(results, [general.apply(&operation.to_command())], "{operation:?}");
    });
}
