//! Commands in the name of users: their verdicts, and the owners of leases and sessions.

use std::time::Duration;

use raftkv_api::access::AccessChange::*;
use raftkv_api::access::{AccessChange, AccessMode, Caller, NewUser, Permission, Rule};
use raftkv_api::protobuf::{encode_envelope, read_envelope};
use raftkv_api::{
    Envelope, Expiry, Instruction, InstructionResult, KeyRange, LeaseCommand, LeaseResult, Lifetime, Routine,
};
use raftkv_base::LeaseId;
use raftkv_base::limits::ACCESS_LEVEL;

use super::*;
use crate::{PendingEffects, ScriptDraft, ScriptEffects, SessionRefusal};

pub fn routine(root: impl Into<Instruction>) -> Command {
    CommandKind::Routine(Routine::new(root.into()).into()).into()
}

pub fn returned(result: CommandResult) -> InstructionResult {
    let CommandResult::Routine(Ok(result)) = result else { panic!("{result:?}") };
    result.returned
}

pub fn change(store: &mut Store, change: AccessChange) {
    assert_eq!(returned(store.apply_as(Caller::NODE, &routine(change))), InstructionResult::Done);
}

/// Applies the commands as one entry, and leaves the backlog.
pub fn apply_entry(store: &mut Store, commands: Vec<Command>) -> Vec<CommandResult> {
    let version = commands.iter().map(Command::version).max().unwrap();
    let (data, mut results) = (
        encode_envelope(&Envelope { version, cluster_time_ms: 0, date_ms: 0, is_from_redis: false, commands }),
        Vec::new(),
    );
    store.apply_all(&read_envelope(&data).unwrap().commands, Some(&mut results));
    results
}

pub fn newest_store() -> Store {
    let mut store = Store::new();
    store.on_level(ACCESS_LEVEL);
    store
}

fn add_rule(role: &str, permission: Permission, prefix: &str) -> AccessChange {
    AddRule { role: role.into(), rule: Rule { permission, range: KeyRange::prefix(prefix) } }
}

fn add_user(store: &mut Store, name: &str) -> Caller {
    change(store, AddUser(NewUser { name: name.into(), roles: vec![name.into()], ..NewUser::default() }));
    store.view().access().identify_certificate(name).unwrap().caller
}

/// Turns authentication on. Returns root, ann and bob. Each has the keys below its name, and those below `shared`.
fn protect(store: &mut Store) -> [Caller; 3] {
    let callers = ["root", "ann", "bob"].map(|name| {
        change(store, AddRole { role: name.into() });
        [name, "shared"].into_iter().for_each(|prefix| change(store, add_rule(name, Permission::ReadWrite, prefix)));
        add_user(store, name)
    });
    change(store, SetMode(AccessMode::On));
    callers
}

fn is_denied(result: &CommandResult) -> bool {
    matches!(result, CommandResult::Denied(_))
}

fn on_lease(command: LeaseCommand) -> Command {
    CommandKind::Lease { command, after: SessionId(0) }.into()
}

fn grant(store: &mut Store, caller: Caller) -> LeaseId {
    match store.apply_as(caller, &on_lease(LeaseCommand::Grant { ttl: Duration::from_secs(9) })) {
        CommandResult::Lease { result: LeaseResult::Granted(id), .. } => id,
        other => panic!("{other:?}"),
    }
}

fn put_into(id: LeaseId, key: &str) -> Command {
    doing([Action::put_expiring(key, "1", Lifetime::Lease(id))])
}

fn open_as(store: &mut Store, caller: Caller) -> u64 {
    match store.apply_as(caller, &CommandKind::OpenSession { after: SessionId(0) }.into()) {
        CommandResult::Session { id, .. } => id.0,
        other => panic!("{other:?}"),
    }
}

#[test]
fn each_command_of_an_entry_is_judged_for_its_own_caller_and_keeps_the_position_of_its_result() {
    let store = &mut newest_store();
    let [_, ann, bob] = protect(store);
    let named = |caller| Command::from(CommandKind::Caller(caller));
    let of_ann = [named(ann), put("ann1", ""), put("bob1", ""), put("ann2", ""), doing([Action::get("bob")])];
    let of_others = [named(bob), put("ann3", ""), put("bob2", ""), named(Caller::ANONYMOUS), put("bob3", "")];
    let results = apply_entry(store, of_ann.into_iter().chain(of_others).collect());
    assert_eq!(Vec::from_iter(results.iter().map(is_denied)), [false, true, false, true, true, false, true]);
    assert!(matches!(results[5], CommandResult::Written { revision: Revision(3), .. }));
    apply_entry(store, vec![named(ann), put("ann4", "")]);
    assert!(is_denied(&apply_entry(store, vec![put("ann5", "")])[0]), "a caller ends with its entry");
    let keys = Vec::from_iter(store.freeze().records_after(None).map(|record| record.key().to_vec()));
    assert_eq!(keys, [b"ann1", b"ann2", b"ann4", b"bob2"]);
}

#[test]
fn a_write_after_the_removal_of_its_right_has_no_effect() {
    let store = &mut newest_store();
    let [_, ann, _] = protect(store);
    change(store, RevokeRole { user: "ann".into(), role: "ann".into() });
    let digest = store.view().digest();
    let writes = vec![CommandKind::Caller(ann).into(), put("ann", ""), doing([Action::put("ann", "")])];
    assert!(apply_entry(store, writes).iter().all(is_denied));
    assert_eq!(store.view().digest(), digest);
}

#[test]
fn only_its_owner_and_root_use_a_lease() {
    let store = &mut newest_store();
    let [root, ann, bob] = protect(store);
    let id = grant(store, ann);
    let store = &mut reloaded(store);
    let [read, list] = [false, true].map(|with_keys| routine(Instruction::Lease { id, with_keys }));
    for command in [put_into(id, "shared"), on_lease(LeaseCommand::Keep(id)), read, list] {
        let denied = [bob, ann, root].map(|caller| is_denied(&store.apply_as(caller, &command)));
        assert_eq!(denied, [true, false, false], "{command:?}");
    }
    let listed = [bob, ann, root].map(|caller| returned(store.apply_as(caller, &routine(Instruction::Leases))));
    assert_eq!(listed, [vec![], vec![id], vec![id]].map(InstructionResult::Leases));
    let end = on_lease(LeaseCommand::End(id));
    assert_eq!([bob, ann].map(|caller| is_denied(&store.apply_as(caller, &end))), [true, false]);
}

#[test]
fn a_lease_never_deletes_or_shows_a_key_without_the_right_on_it() {
    let store = &mut newest_store();
    let earlier = grant(store, Caller::ANONYMOUS);
    let [root, ann, _] = protect(store);
    for id in [earlier, grant(store, ann)] {
        for key in ["ann", "shared", "between"] {
            assert!(!is_denied(&store.apply_as(if key == "between" { root } else { ann }, &put_into(id, key))));
        }
        let uses = [routine(Instruction::Lease { id, with_keys: true }), on_lease(LeaseCommand::End(id))];
        assert!(uses.iter().all(|command| is_denied(&store.apply_as(ann, command))));
        store.apply_as(root, &put("between", "permanent"));
        assert!(!uses.iter().any(|command| is_denied(&store.apply_as(ann, command))));
    }
}

/// Such a key would keep the owner from revoking its lease, and so from releasing a lock.
#[test]
fn a_copy_puts_no_key_into_the_lease_of_another_user() {
    let store = &mut newest_store();
    let [_, ann, bob] = protect(store);
    let id = grant(store, ann);
    store.apply_as(ann, &put_into(id, "shared"));
    for (caller, to) in [(ann, "ann"), (bob, "bob")] {
        store.apply_as(caller, &routine(Instruction::Copy { from: "shared".into(), to: to.into() }));
    }
    let ended = store.apply_as(ann, &on_lease(LeaseCommand::End(id)));
    assert!(matches!(ended, CommandResult::Lease { result: LeaseResult::Ended { keys: 2 }, .. }), "{ended:?}");
    assert!(store.view().get(b"bob").is_some());
    store.on_time(9001);
    store.apply(&CommandKind::Expire.into());
    assert_eq!(store.view().len(), 0);
}

#[test]
fn a_script_copies_a_key_out_of_the_lease_of_another_user_too() {
    let store = &mut newest_store();
    let [_, ann, bob] = protect(store);
    let id = grant(store, ann);
    store.apply_as(ann, &put_into(id, "shared"));
    for (caller, keeps_lease) in [(ann, true), (bob, false)] {
        let (mut draft, mut pending) = (ScriptDraft::new(0, caller), PendingEffects::default());
        draft.run(store.view(), &pending, &Instruction::Copy { from: "shared".into(), to: "copy".into() }).unwrap();
        let Ok(ScriptEffects::Routine(effects)) = draft.finish(store.view(), &mut pending, 1) else {
            panic!("it writes")
        };
        let Instruction::If { then, .. } = effects.root() else { panic!("it has conditions") };
        let Some(Instruction::Put { expiry, .. }) = then.last() else { panic!("it puts the copy") };
        assert_eq!(*expiry == Expiry::Lease(id), keeps_lease, "{expiry:?}");
    }
}

#[test]
fn a_retry_never_gets_the_result_of_another_user() {
    let store = &mut newest_store();
    let [root, ann, bob] = protect(store);
    let write = Command { session: open_as(store, ann), sequence: 1, ..doing([Action::add("shared", 1)]) };
    let first = store.apply_as(ann, &write);
    let store = &mut reloaded(store);
    assert_eq!(store.apply_as(ann, &write), first);
    change(store, RemoveUser { user: "ann".into() });
    for caller in [bob, root, add_user(store, "ann")] {
        let result = store.apply_as(caller, &write);
        assert!(
            matches!(result, CommandResult::SessionRefusal { why: SessionRefusal::UnknownSession, .. }),
            "{result:?}"
        );
    }
}

#[test]
fn a_retry_gets_its_result_only_while_it_has_the_right() {
    let store = &mut newest_store();
    let [_, ann, _] = protect(store);
    let write = Command { session: open_as(store, ann), sequence: 1, ..doing([Action::add("shared", 1)]) };
    let first = store.apply_as(ann, &write);
    change(store, add_rule("ann", Permission::Write, "shared"));
    assert!(is_denied(&store.apply_as(ann, &write)));
    change(store, add_rule("ann", Permission::ReadWrite, "shared"));
    assert_eq!(store.apply_as(ann, &write), first);
}

#[test]
fn a_store_that_never_had_a_user_keeps_the_digest_and_the_items_of_the_level_before() {
    let [old, new] = [ACCESS_LEVEL - 1, ACCESS_LEVEL].map(|level| {
        let mut store = Store::new();
        store.on_level(level);
        let (session, id) = (open(&mut store), grant(&mut store, Caller::ANONYMOUS));
        store.apply(&Command { session, sequence: 1, ..put_into(id, "k") });
        store
    });
    let mut new = new;
    new.apply(&routine(RemoveUser { user: "unknown".into() }));
    assert_eq!((new.view().digest(), items(&new)), (old.view().digest(), items(&old)));
    assert!(!new.view().access().is_in_use());
}

#[test]
fn a_user_leaves_leases_for_other_users_and_its_removal_revokes_its_leases_without_keys() {
    let mut store = newest_store();
    let [_, ann, bob] = protect(&mut store);
    let with_key = grant(&mut store, ann);
    store.apply_as(ann, &doing([Action::put_expiring("ann", "v", Lifetime::Lease(with_key))]));
    let asked = on_lease(LeaseCommand::Grant { ttl: Duration::from_secs(9) });
    while matches!(store.apply_as(ann, &asked), CommandResult::Lease { .. }) {}
    assert_eq!(store.view().expiries().lease_count(), 80_000);
    let by_id = routine(Instruction::Grant { id: LeaseId(u64::MAX), ttl_ms: 9000 });
    assert!(matches!(store.apply_as(ann, &by_id), CommandResult::Routine(Err(_))));
    let mut store = reloaded(&store);
    let of_bob = grant(&mut store, bob);
    change(&mut store, RemoveUser { user: "ann".into() });
    store.settle();
    assert_eq!(
        store.view().expiries().leases_after(0, None, usize::MAX, &crate::expiry::marks::LoggedEnds),
        [with_key, of_bob]
    );
}

#[test]
fn a_flood_of_sessions_evicts_no_session_of_another_user() {
    let mut store = newest_store();
    let [_, ann, bob] = protect(&mut store);
    let mut open = |caller| match store.apply_as(caller, &CommandKind::OpenSession { after: SessionId(0) }.into()) {
        CommandResult::Session { id, .. } => id.0,
        other => panic!("{other:?}"),
    };
    let (of_bob, of_ann) = (open(bob), open(ann));
    for _ in 0..raftkv_base::limits::SESSIONS_MAX {
        open(ann);
    }
    let mut write = |caller, session| store.apply_as(caller, &Command { session, sequence: 1, ..put("shared", "v") });
    assert!(matches!(write(bob, of_bob), CommandResult::Written { .. }));
    assert!(matches!(write(ann, of_ann), CommandResult::SessionRefusal { why: SessionRefusal::UnknownSession, .. }));
}
