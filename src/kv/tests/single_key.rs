//! A write of a single key has the same effect with and without a draft.

use raftkv_api::protobuf::LoggedCommand;
use raftkv_api::{Comparison, Lifetime, SimpleExpected, SimpleWrite};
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
    reloaded(&stores[0]);
}

#[test]
fn a_simple_write_does_what_its_command_does() {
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
fn a_transaction_of_one_action_does_what_the_action_does_on_a_draft() {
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
