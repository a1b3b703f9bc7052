//! Routines on their way through a leader's log.

use raftkv_api::{Instruction, InstructionResult};
use raftkv_base::limits::{UNAPPLIED_COPIES_BYTES_MAX, VALUE_BYTES_MAX};

use super::*;

fn append() -> Request {
    Instruction::Splice { key: "k".into(), offset: None, bytes: "x".into() }.into()
}

#[test]
fn writes_wait_in_their_order_while_the_log_may_copy_too_much() {
    let (mut rig, fitting) = (leader_at(LEVEL_FLOOR), UNAPPLIED_COPIES_BYTES_MAX as usize / VALUE_BYTES_MAX);
    (0..=fitting).for_each(|_| _ = rig.ask(append()));
    rig.ask(Request::Write(Operation::Delete { key: "k".into() }));
    assert_eq!(replies(&commit(&mut rig)).len(), fitting);
    rig.tick();
    let effects = commit(&mut rig);
    let outcomes: Vec<_> = replies(&effects).into_iter().map(|(_, reply)| reply.result.clone().unwrap()).collect();
    let [Outcome::Routine(last), Outcome::Deleted { .. }] = &outcomes[..] else { panic!("{outcomes:?}") };
    assert_eq!(last.returned, InstructionResult::Number(fitting as i64 + 1));
}

#[test]
fn replaced_entries_hold_up_no_write_of_a_later_term() {
    let mut rig = leader_at(LEVEL_FLOOR);
    let committed = rig.replica.view().commit.0;
    (0..UNAPPLIED_COPIES_BYTES_MAX as usize / VALUE_BYTES_MAX).for_each(|_| _ = rig.ask(append()));
    rig.append(3, 3, (committed, 2), vec![noop(committed + 1, 3)], committed);
    rig.win_term(4, [(2, false), (3, false)]);
    let commit = |rig: &mut Rig| {
        let matched = rig.replica.view().last;
        rig.receive(2, 4, Body::AppendAccepted { matched, round: 0 });
        rig.receive(3, 4, Body::AppendAccepted { matched, round: 0 })
    };
    commit(&mut rig);
    (0..8).for_each(|_| _ = rig.ask(append()));
    assert_eq!(replies(&commit(&mut rig)).len(), 8);
}
