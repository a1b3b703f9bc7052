//! A write of a session takes effect once, whatever the session has forgotten.

use raftkv_base::limits::{
    SESSION_RESULTS_MAX, SESSIONS_BYTES_MAX, SESSIONS_MAX, TRANSACTION_KEYS_MAX, VALUE_BYTES_MAX,
};

use super::*;
use crate::SessionRefusal;

/// Returns the revision of the write.
fn write(store: &mut Store, session: u64, sequence: u64, confirmed: u64) -> Result<u64, SessionRefusal> {
    let before = store.view().digest();
    match store.apply(&Command { session, sequence, confirmed, ..put("k", "v") }) {
        CommandResult::Written { revision, .. } => Ok(revision.0),
        CommandResult::SessionRefusal { why, .. } if store.view().digest() == before => Err(why),
        other => panic!("{other:?}"),
    }
}

#[test]
fn numbers_in_any_order_take_effect_once_also_after_a_snapshot() {
    let mut store = store();
    let (one, other) = (open(&mut store), open(&mut store));
    for _ in 0..3 {
        let revisions = [(one, 7), (one, 3), (other, 7)].map(|(session, number)| write(&mut store, session, number, 0));
        assert_eq!((revisions, store.view().revision()), ([Ok(1), Ok(2), Ok(3)], Revision(3)));
        store = reloaded(&store);
    }
    let different = store.apply(&Command { session: one, sequence: 7, ..put("k", "w") });
    assert!(
        matches!(different, CommandResult::SessionRefusal { why: SessionRefusal::NumberTaken, .. }),
        "{different:?}"
    );
}

#[test]
fn a_number_whose_result_is_gone_is_refused() {
    let mut store = store();
    let session = open(&mut store);
    assert_eq!([write(&mut store, session, 1, 0), write(&mut store, session, 3, 2)], [Ok(1), Ok(2)]);
    assert_eq!([1, 2].map(|number| write(&mut store, session, number, 0)), [Err(SessionRefusal::Forgotten); 2]);
    for number in 0..SESSION_RESULTS_MAX as u64 {
        assert_eq!(write(&mut store, session, 3, 0), Ok(2));
        write(&mut store, session, 4 + number, 0).unwrap();
    }
    assert_eq!(write(&mut reloaded(&store), session, 3, 0), Err(SessionRefusal::Forgotten));
}

#[test]
fn the_least_recently_used_session_expires_and_its_late_retry_is_refused() {
    let mut store = store();
    let (used, idle) = (open(&mut store), open(&mut store));
    assert_eq!([write(&mut store, idle, 1, 0), write(&mut store, used, 1, 0)], [Ok(1), Ok(2)]);
    store = reloaded(&store);
    assert!((1..SESSIONS_MAX).all(|_| open(&mut store) > idle), "no id comes again");
    assert_eq!(
        [write(&mut store, idle, 1, 0), write(&mut store, used, 1, 0)],
        [Err(SessionRefusal::UnknownSession), Ok(2)]
    );
}

#[test]
fn the_largest_results_fit_a_snapshot_and_take_bounded_memory() {
    let mut store = store();
    store.on_level(raftkv_base::limits::ETCD_LEVEL);
    let small = open(&mut store);
    assert_eq!(write(&mut store, small, 1, 0), Ok(1));
    store.apply(&put("large", vec![1; VALUE_BYTES_MAX]));
    let adds = vec![Action::add("n", 1); TRANSACTION_KEYS_MAX - 1];
    let largest = doing(adds.into_iter().chain([Action::get("large")]));
    for session in [(); 12].map(|()| open(&mut store)).into_iter().rev() {
        for sequence in 1..5 {
            store.apply(&Command { session, sequence, ..largest.clone() });
        }
    }
    assert_eq!(write(&mut store, small, 1, 0), Ok(1), "large results end no small session");
    let bytes: usize = items(&reloaded(&store)).iter().map(Vec::len).sum();
    assert!((SESSIONS_BYTES_MAX / 2..SESSIONS_BYTES_MAX).contains(&bytes), "{bytes}");
}

#[test]
fn a_routine_in_a_session_runs_once_and_keeps_its_result_or_error_across_a_snapshot() {
    use raftkv_api::{Expiry, Instruction, KeyRange, Routine};
    use raftkv_base::LeaseId;

    let add = |amount| Instruction::Add { key: "n".into(), amount };
    let future = Instruction::Scan { scan: Scan::keys(KeyRange::key(b"n")).into(), at: Some(Revision(99)) };
    let leased = Instruction::Put { key: "k".into(), value: "v".into(), expiry: Expiry::Lease(LeaseId(1)) };
    let mut store = store();
    let session = open(&mut store);
    let numbered = |sequence, last| {
        let routine = Routine::new(Instruction::all(vec![add(1), last]));
        Command { session, sequence, ..CommandKind::Routine(routine.into()).into() }
    };
    let lasts = [Instruction::Get("n".into()), Instruction::Refuse("no".into()), future, leased];
    let commands: Vec<Command> = (1..).zip(lasts).map(|(sequence, last)| numbered(sequence, last)).collect();
    let results: Vec<CommandResult> = commands.iter().map(|command| store.apply(command)).collect();
    assert!(matches!(results[0], CommandResult::Routine(Ok(_))));
    assert!(results[1..].iter().all(|result| matches!(result, CommandResult::Routine(Err(_)))));

    let mut store = reloaded(&store);
    assert_eq!(commands.iter().map(|command| store.apply(command)).collect::<Vec<_>>(), results);
    assert!(
        matches!(store.apply(&numbered(1, add(2))), CommandResult::SessionRefusal { .. }),
        "another write has the number"
    );
    assert_eq!(store.view().get(b"n").unwrap().value(), b"1");
}
