//! Prints how long the store works on each command whose length grows with the data. Later entries wait for the whole command, and
//! heartbeats wait for one slice.

use std::time::{Duration, Instant};

use raftkv::api::access::{AccessChange, Caller, NewUser, Quota};
use raftkv::api::protobuf::LoggedCommand;
use raftkv::api::{
    Action, Attribute, Command, CommandKind, Comparison, Instruction, KeyRange, LeaseCommand, Lifetime, Routine,
    RoutineCondition, Transaction,
};
use raftkv::base::limits::PEER_PROTOCOL_LEVEL;
use raftkv::base::{LeaseId, SessionId};
use raftkv::kv::Store;

const KEYS: u64 = 1_000_000;
const LEASES: u64 = 100_000;
const TRANSACTION_PUTS: usize = 100;
const LEASE: LeaseId = LeaseId(7);
const TTL: Duration = Duration::from_secs(3600);
/// Has no common divisor with [`KEYS`], so its multiples visit each key once.
const SCATTERING_FACTOR: u64 = 7919;

pub fn print_all() {
    println!("| command | time, ms | longest slice, ms |\n|---|---|---|");
    for (order, factor) in [("written in order", 1), ("written in a scattered order", SCATTERING_FACTOR)] {
        let store = &mut filled(factor, None);
        print_row(&format!("comparison of a million keys, {order}"), store, comparison());
        let quota = AccessChange::SetQuota { prefix: "key".into(), quota: Quota { bytes: 0, keys: 2 * KEYS } };
        print_row("a new quota for them", store, routine(quota));
        store.apply_as(Caller::NODE, &routine(AccessChange::RemoveQuota { prefix: "key".into() }));
        print_row("their delete", store, delete_all());
        print_row("the trim of that delete", store, CommandKind::Trim { oldest: store.view().revision() }.into());
    }
    let store = &mut filled(1, Some(LEASE));
    print_row("one piece of a revocation or an expiry", store, on_lease(LeaseCommand::End(LEASE)));
    print_row("delete of a million keys that expire", store, delete_all());
    let begun = Instant::now();
    store.evict_history(0, usize::MAX);
    print_times("their eviction from a full memory", begun.elapsed(), begun.elapsed());
    let removal = AccessChange::RemoveUser { user: "holder".into() };
    print_row("removal of a user with 100,000 leases", &mut with_leases_of("holder"), routine(removal));
}

fn print_row(name: &str, store: &mut Store, command: Command) {
    let begun = Instant::now();
    store.apply_all(&[LoggedCommand::from(command)], None);
    let mut longest = begun.elapsed();
    while !store.is_settled() {
        let slice_begun = Instant::now();
        store.settle_some();
        longest = longest.max(slice_begun.elapsed());
    }
    print_times(name, begun.elapsed(), longest);
}

fn print_times(name: &str, whole: Duration, longest_slice: Duration) {
    println!("| {name} | {:.0} | {:.1} |", whole.as_secs_f64() * 1e3, longest_slice.as_secs_f64() * 1e3);
}

fn newest_store() -> Store {
    let mut store = Store::new();
    store.on_level(PEER_PROTOCOL_LEVEL);
    store
}

/// The nth put writes the key `n * factor % KEYS`. So a `factor` of 1 writes the keys in their order.
fn filled(factor: u64, lease: Option<LeaseId>) -> Store {
    let mut store = newest_store();
    store.apply(&routine(Instruction::Grant { id: LEASE, ttl_ms: TTL.as_millis() as u64 }));
    let put = |number| {
        let (key, value) = (super::key(number * factor % KEYS), vec![b'v'; super::VALUE_BYTES]);
        match lease {
            Some(lease) => Action::put_expiring(key, value, Lifetime::Lease(lease)),
            None => Action::put(key, value),
        }
    };
    for first in (0..KEYS).step_by(TRANSACTION_PUTS) {
        let puts = (first..).take(TRANSACTION_PUTS).map(put);
        store.apply(&CommandKind::Transaction(puts.fold(Transaction::new(), Transaction::then).into()).into());
    }
    store
}

fn with_leases_of(user: &str) -> Store {
    let mut store = newest_store();
    store.apply(&routine(AccessChange::AddUser(NewUser { name: user.into(), ..NewUser::default() })));
    let caller = store.view().access().identify_certificate(user).expect("the user exists").caller;
    for _ in 0..LEASES {
        store.apply_as(caller, &on_lease(LeaseCommand::Grant { ttl: TTL }));
    }
    assert_eq!(
        store.view().owned_lease_count(store.view().access().rights_of(caller).expect("the user exists").id),
        LEASES as usize
    );
    store
}

fn routine(root: impl Into<Instruction>) -> Command {
    CommandKind::Routine(Routine::new(root.into()).into()).into()
}

fn on_lease(command: LeaseCommand) -> Command {
    CommandKind::Lease { command, after: SessionId(0) }.into()
}

fn comparison() -> Command {
    let each_exists = RoutineCondition::Each {
        range: KeyRange::prefix("key"),
        how: Comparison::Greater,
        attribute: Attribute::Version(0),
    };
    routine(Instruction::all(vec![Instruction::CompareInSlices, Instruction::when(vec![each_exists], Vec::new())]))
}

fn delete_all() -> Command {
    routine(Instruction::Clear(KeyRange::prefix("key")))
}
