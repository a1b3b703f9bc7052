//! When the revocation of a lease is answered, and how many leases a leader grants.

use raftkv_api::protobuf::encode_envelope;
use raftkv_api::{Command, CommandKind, Envelope, Expiry, Instruction, LeaseCommand, LeaseResult, WriteGroup, WriteId};
use raftkv_base::LeaseId;
use raftkv_base::limits::{EXPIRED_KEYS_MAX, EXPIRY_OVERHEAD_BYTES};

use super::*;
use crate::RetentionPolicy;
use crate::writes::budget::tests::lose_uncommitted_and_lead_again;

const LEASE: LeaseId = LeaseId(7);
const END: Request = Request::Lease(LeaseCommand::End(LEASE));
const GRANT: Request = Request::Lease(LeaseCommand::Grant { ttl: Duration::from_secs(600) });

fn grants(ids: impl Iterator<Item = u64>) -> Request {
    Instruction::all(ids.map(|id| Instruction::Grant { id: LeaseId(id), ttl_ms: 600_000 }).collect()).into()
}

/// Commits entries until a client gets a reply. Returns the replies of that turn.
fn await_replies(rig: &mut Rig) -> Vec<Reply> {
    for _ in 0..20 {
        let arrived = Vec::from_iter(replies(&commit(rig)).into_iter().map(|(_, reply)| reply.clone()));
        if !arrived.is_empty() {
            return arrived;
        }
        rig.tick();
    }
    panic!("no answer has come");
}

fn call(rig: &mut Rig, write: Request) -> Reply {
    let refusal = replies(&rig.ask(write)).first().map(|(_, reply)| Reply::clone(reply));
    refusal.unwrap_or_else(|| await_replies(rig).remove(0))
}

/// Its [`LEASE`] needs this many entries to lose its keys.
fn leader_with_lease(pieces: usize) -> Rig {
    let mut rig = leader_at(limits::PEER_PROTOCOL_LEVEL);
    call(&mut rig, grants([LEASE.0].into_iter())).result.unwrap();
    let put =
        |key: usize| Instruction::Put { key: key.to_string().into(), value: "".into(), expiry: Expiry::Lease(LEASE) };
    for keys in Vec::from_iter(0..(pieces - 1) * EXPIRED_KEYS_MAX + 1).chunks(EXPIRED_KEYS_MAX) {
        call(&mut rig, Instruction::all(keys.iter().copied().map(put).collect()).into()).result.unwrap();
    }
    rig
}

fn ended_now(rig: &Rig, keys: usize) -> Outcome {
    assert!(rig.replica.store().view().is_empty(), "the lease still has keys");
    Outcome::Lease { revision: rig.replica.store().view().revision(), result: LeaseResult::Ended { keys: keys as u64 } }
}

#[test]
fn a_revocation_and_its_retry_and_a_second_revocation_are_answered_after_the_last_key() {
    let mut rig = leader_with_lease(3);
    let Ok(Outcome::Session { id: session, .. }) = call(&mut rig, Request::OpenSession).result else {
        panic!("a session opens")
    };
    let numbered = END.numbered(Some(WriteId { session, number: 1, confirmed: 0 }));
    let mut group = WriteGroup::default();
    group.push(END).unwrap();
    for request in [numbered.clone(), numbered, Request::WriteGroup(Box::new(group))] {
        rig.ask(request);
    }
    let [first, retry, second] = &await_replies(&mut rig)[..] else { panic!("all three are answered together") };
    assert_eq!((first.result.clone(), first), (Ok(ended_now(&rig, 2 * EXPIRED_KEYS_MAX + 1)), retry));
    let Ok(Outcome::WriteGroup(results)) = &second.result else { panic!("{second:?}") };
    assert_eq!(results[0].as_ref().unwrap_err().code, ErrorCode::LeaseExpired);
}

#[test]
fn other_writes_are_answered_while_a_revocation_waits() {
    let mut rig = leader_with_lease(2);
    rig.ask(END);
    assert!(matches!(call(&mut rig, put()).result, Ok(Outcome::Put { .. })));
}

#[test]
fn a_former_leader_answers_a_revocation_when_its_successor_has_deleted_the_keys() {
    let mut rig = leader_with_lease(2);
    rig.ask(END);
    assert!(replies(&commit(&mut rig)).is_empty());
    let last = rig.replica.view().commit.0;
    let expire = Command::from(CommandKind::Expire);
    let data = encode_envelope(&Envelope { version: expire.version(), commands: vec![expire], ..Envelope::default() });
    assert!(replies(&rig.append(3, 3, (last, 2), vec![noop(last + 1, 3)], last + 1)).is_empty());
    let done = rig.append(3, 3, (last + 1, 3), vec![entry(last + 2, 3, EntryKind::Commands, data)], last + 2);
    assert_eq!(replies(&done)[0].1.result, Ok(ended_now(&rig, EXPIRED_KEYS_MAX + 1)));
}

#[test]
fn a_revocation_whose_keys_stay_too_long_has_an_unknown_outcome() {
    let mut rig = leader_with_lease(3);
    rig.ask(END);
    rig.ask(END);
    assert!(replies(&commit(&mut rig)).is_empty());
    rig.now = rig.now + Duration::from_secs(6);
    let codes = Vec::from_iter(replies(&rig.tick()).iter().map(|(_, reply)| code(reply)));
    assert_eq!(codes, [Some(ErrorCode::OutcomeUnknown); 2]);
}

/// A leader whose limit on the data, or else whose quota, holds 1,000 leases.
fn small_leader(has_quota: bool) -> Rig {
    let bytes = Some(1000 * EXPIRY_OVERHEAD_BYTES as u64);
    let mut rig = leader_at(LEVEL_FLOOR);
    rig.replica = if has_quota {
        rig.replica.retaining(Some(RetentionPolicy { quota_bytes: bytes, auto_compaction: None }))
    } else {
        rig.replica.limited(bytes)
    };
    rig.tick();
    rig
}

#[test]
fn a_lease_without_space_is_refused_before_the_log() {
    for mut rig in [false, true].map(small_leader) {
        // These grants count although they are not applied yet.
        assert!(replies(&rig.ask(grants(1..=1000))).is_empty());
        let mut group = WriteGroup::default();
        group.push(Instruction::Grant { id: LeaseId(2000), ttl_ms: 1000 }.into()).unwrap();
        for grant in [GRANT, grants(2000..2001), Request::WriteGroup(Box::new(group))] {
            let refused = rig.ask(grant);
            let error = replies(&refused)[0].1.result.clone().unwrap_err();
            assert!(error.code == ErrorCode::NoSpace && error.message.contains("more than 1000 leases"), "{error}");
            assert!(refused.raft.persists.is_empty());
        }
        await_replies(&mut rig)[0].result.as_ref().unwrap();
        call(&mut rig, Request::Lease(LeaseCommand::Keep(LEASE))).result.unwrap();
        call(&mut rig, END).result.unwrap();
        assert_eq!([(); 2].map(|()| code(&call(&mut rig, GRANT))), [None, Some(ErrorCode::NoSpace)]);
    }
}

#[test]
fn the_grants_of_replaced_entries_take_no_space_in_a_later_term() {
    for mut rig in [false, true].map(small_leader) {
        for first in (1..1000).step_by(100) {
            assert!(replies(&rig.ask(grants(first..first + 100))).is_empty());
        }
        lose_uncommitted_and_lead_again(&mut rig);
        let effects = rig.ask(grants(1..=900));
        assert!(replies(&effects).is_empty() && !effects.raft.persists.is_empty(), "{:?}", effects.net);
    }
}

#[test]
fn a_full_store_still_grants_a_few_leases() {
    let mut rig = small_leader(false);
    let fill = |key: usize| Request::Write(Operation::Put { key: key.to_string().into(), value: vec![0; 1000].into() });
    assert!((0..1000).any(|key| call(&mut rig, fill(key)).result.is_err()));
    assert_eq!((0..1000).take_while(|_| call(&mut rig, GRANT).result.is_ok()).count(), 50);
}
