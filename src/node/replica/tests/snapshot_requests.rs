//! When a client that asks for a snapshot gets its reply.

use std::time::Duration;

use bytes::Bytes;
use raftkv_api::{Error, ErrorCode, Outcome, Request};
use raftkv_base::limits::SNAPSHOTS_LEVEL;
use raftkv_base::{EntryKind, LogIndex, Revision};
use raftkv_raft::DiskEvent;

use super::{code, replies};
use crate::Effects;
use crate::jobs::EndedSnapshot;
use crate::testing::{Rig, entry, noop};

/// Node 2 leads term 2, the members can read snapshots, and entries 2 to 4 are applied.
pub fn following() -> Rig {
    let mut rig = Rig::start(0);
    rig.follow();
    let level = Bytes::copy_from_slice(&SNAPSHOTS_LEVEL.to_be_bytes());
    rig.append(2, 2, (1, 1), vec![entry(2, 2, EntryKind::Level, level), noop(3, 2), noop(4, 2)], 4);
    assert_eq!(rig.replica.applied(), LogIndex(4));
    rig
}

fn ask(rig: &mut Rig, at_least: u64) -> Effects {
    rig.ask(Request::Snapshot { at_least: LogIndex(at_least) })
}

fn ended(rig: &mut Rig, index: u64, result: Result<(), Error>) -> Vec<(u64, Option<ErrorCode>)> {
    let index = LogIndex(index);
    let result = result.map(|()| Outcome::Snapshot { revision: Revision(0), index, bytes: 8192, keys: 0 });
    let ended = EndedSnapshot { index, result };
    let effects = rig.turn(|replica, effects| replica.on_snapshot_ended(&ended, effects));
    replies(&effects).into_iter().map(|(sequence, reply)| (sequence, code(reply))).collect()
}

#[test]
fn a_request_waits_for_a_snapshot_that_includes_its_entry() {
    let mut rig = following();
    assert_eq!(ask(&mut rig, 0).snapshot_wanted, Some(LogIndex(4)), "all that is applied");
    assert_eq!(ask(&mut rig, 5).snapshot_wanted, None, "entry 5 is not applied");
    assert_eq!(rig.append(2, 2, (4, 2), vec![noop(5, 2)], 5).snapshot_wanted, Some(LogIndex(5)));
    assert_eq!(ended(&mut rig, 3, Ok(())), []);
    assert_eq!(ended(&mut rig, 4, Ok(())), [(1, None)]);
    assert_eq!(ended(&mut rig, 5, Ok(())), [(2, None)]);
    ask(&mut rig, 0);
    let full = Error::new(ErrorCode::NoSpace, "the disk is full");
    assert_eq!(ended(&mut rig, 0, Err(full)), [(3, Some(ErrorCode::NoSpace))]);
}

#[test]
fn a_client_that_gives_up_leaves_nothing_behind() {
    let mut rig = following();
    ask(&mut rig, 0);
    ask(&mut rig, 9);
    rig.now = rig.now + Duration::from_secs(5);
    let late = rig.tick();
    let codes: Vec<_> = replies(&late).into_iter().map(|(sequence, reply)| (sequence, code(reply))).collect();
    // The first one can go on waiting. The second one waits for an entry that may never come.
    assert_eq!(codes, [(1, Some(ErrorCode::Timeout)), (2, Some(ErrorCode::NoSnapshot))]);
    assert_eq!(ended(&mut rig, 9, Ok(())), []);
}

#[test]
fn a_node_with_a_wrong_state_takes_no_snapshot() {
    let mut rig = following();
    ask(&mut rig, 0);
    rig.on_disk(DiskEvent::StateDamaged { index: LogIndex(4) });
    let due = rig.turn(|replica, effects| replica.on_snapshot_due(effects));
    assert!(due.frozen.is_none());
    for effects in [due, ask(&mut rig, 0)] {
        let [(_, reply)] = &replies(&effects)[..] else { panic!("{effects:?}") };
        let error = reply.result.as_ref().unwrap_err();
        assert!(error.code == ErrorCode::NoSnapshot && error.message.contains("is damaged"), "{error}");
    }
}
