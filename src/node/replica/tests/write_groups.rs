//! Write groups on their way through a leader's log.

use std::time::Duration;

use raftkv_api::{GroupAdmission, LeaseCommand, LeaseResult, WriteGroup};

use super::*;

fn group(admission: GroupAdmission, writes: impl IntoIterator<Item = Request>) -> Request {
    let mut group = WriteGroup::new(admission);
    writes.into_iter().for_each(|write| group.push(write).unwrap());
    Request::WriteGroup(Box::new(group))
}

fn put_of(key: &'static str, value_bytes: usize) -> Request {
    Request::Write(Operation::Put { key: key.into(), value: vec![b'v'; value_bytes].into() })
}

fn only_result(effects: &Effects) -> Result<Outcome, ErrorCode> {
    let [(_, reply)] = replies(effects)[..] else { panic!("{effects:?}") };
    reply.result.clone().map_err(|error| error.code)
}

fn nearly_full() -> Rig {
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.replica = rig.replica.limited(Some(1000));
    rig.tick();
    rig
}

#[test]
fn each_write_of_a_joined_group_is_admitted_by_itself() {
    let mut rig = nearly_full();
    rig.ask(group(GroupAdmission::EachWrite, [put_of("a", 1), put_of("b", 2000), put_of("c", 1), put_of("d", 2000)]));
    let Ok(Outcome::WriteGroup(results)) = only_result(&commit(&mut rig)) else { panic!("no results") };
    let results: Vec<_> = results.into_iter().map(|result| result.map_err(|error| error.code)).collect();
    let done = |revision| Ok(Outcome::Put { revision: raftkv_base::Revision(revision) });
    assert_eq!(results, [done(1), Err(ErrorCode::NoSpace), done(2), Err(ErrorCode::NoSpace)]);
    assert_eq!(rig.replica.store().view().len(), 2);
}

#[test]
fn the_group_of_a_script_is_refused_as_a_whole() {
    let effects = nearly_full().ask(group(GroupAdmission::AllOrNone, [put_of("a", 1), put_of("b", 2000)]));
    assert!(effects.raft.persists.is_empty());
    assert_eq!(only_result(&effects), Err(ErrorCode::NoSpace));
}

#[test]
fn a_lease_in_a_group_gets_its_id_from_the_series_of_the_cluster() {
    let grant = || Request::Lease(LeaseCommand::Grant { ttl: Duration::from_secs(9) });
    let granted = |request| {
        let mut rig = leader_at(LEVEL_FLOOR);
        rig.ask(request);
        only_result(&commit(&mut rig))
    };
    let alone = granted(grant()).unwrap();
    assert!(matches!(alone, Outcome::Lease { result: LeaseResult::Granted(id), .. } if id.0 > 1), "{alone:?}");
    assert_eq!(granted(group(GroupAdmission::EachWrite, [grant()])), Ok(Outcome::WriteGroup(vec![Ok(alone)])));
}
