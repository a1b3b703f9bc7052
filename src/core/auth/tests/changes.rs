//! The commands that change users, roles and quotas, with their refusals and limits.

use std::collections::BTreeSet;

use raftkv_api::access::limits::*;
use raftkv_api::access::{AccessRefusal, Need, Quota};

use super::*;

fn refusal_of(access: &mut Access, change: AccessChange) -> AccessRefusal {
    let before = (access.digest(), access.changes());
    let refusal = access.apply(Caller::NODE, &change).unwrap_err();
    assert_eq!((access.digest(), access.changes()), before);
    refusal
}

#[test]
fn a_refused_change_changes_nothing_and_each_state_returns_from_its_items() {
    let mut refusals = BTreeSet::new();
    for seed in 0..60 {
        let (random, mut access) = (&mut Random::new(seed), Access::default());
        let mut before = text_of(&access);
        for _ in 0..150 {
            let (change, caller) = (testing::access_change(random), testing::one_of([Caller::NODE, Caller(1)], random));
            let (digest, result) = (access.digest(), access.apply(caller, &change));
            let after = text_of(&access);
            if let Err(refusal) = result {
                assert_eq!(after, before, "seed {seed}: {change:?}");
                refusals.insert(refusal as u8);
            } else {
                assert_ne!(access.digest(), digest, "seed {seed}: {change:?}");
                let copy = restored(access.items().map(|item| &item[..])).unwrap();
                assert_eq!(text_of(&copy), after, "seed {seed}: {change:?}");
            }
            before = after;
        }
    }
    // The tests of the limits cover the other refusals.
    let expected = (1..=AccessRefusal::BadHash as u8).chain([AccessRefusal::OnlyForNodes as u8]);
    assert_eq!(refusals, expected.collect());
}

#[test]
fn a_caller_ends_with_its_credential_and_never_returns() {
    let (ann, token) = (|| "ann".to_string(), crate::secrets::new_token([1; 32]));
    let digest = crate::secrets::token_digest(token.as_bytes()).unwrap();
    let password = SetPassword { user: ann(), hash: Some(Secret::new(crate::secrets::DECOY_HASH)) };
    let add_token = AddToken { user: ann(), label: "t".into(), digest };
    let set_up = [add_user("ann", b"h/", &["home"]), password.clone(), add_token.clone()];
    let add_again = [RemoveUser { user: ann() }].into_iter().chain(set_up.clone()).collect();
    for (changes, stay) in [
        (vec![SetRate { user: ann(), requests_per_second: 1 }, SetHome { user: ann(), home: "h/".into() }], [true; 3]),
        (vec![password], [false, true, true]),
        (vec![RemoveToken { user: ann(), label: "t".into() }, add_token], [true, false, true]),
        (vec![SetHome { user: ann(), home: "h".into() }], [false; 3]),
        (add_again, [false; 3]),
    ] {
        let mut access = protected(set_up.clone());
        let by_token = access.identify_token(token.as_bytes()).unwrap().caller;
        let callers = [access.password_of("ann").unwrap().0, by_token, caller_of(&access, "ann")];
        apply(&mut access, changes.clone());
        let may_get = |caller| access.authorizer(caller, &NoLeases).enforce(&Need::get(b"h/k")).is_ok();
        assert_eq!(callers.map(may_get), stay, "{changes:?}");
    }
}

#[test]
fn a_credential_from_a_later_state_is_not_refused_for_ever() {
    let mut access = protected([add_user("ann", b"", &[])]);
    let (ended, later) = (caller_of(&access, "ann"), Caller(access.head.last_number + 1));
    apply(&mut access, [RemoveUser { user: "ann".into() }]);
    let callers = [Caller::ANONYMOUS, Caller::FAILED, ended, later, caller_of(&access, ROOT), Caller::RESCUE];
    assert_eq!(callers.map(|caller| access.is_unauthenticated(caller)), [true, true, true, false, false, false]);
}

#[test]
fn a_role_that_is_removed_and_added_again_has_no_holders() {
    let role = [AddRole { role: "r".into() }, add_rule("r", Permission::Read, KeyRange::default())];
    let mut access = protected(role.clone().into_iter().chain([add_user("ann", b"", &["r"])]));
    let may_get =
        |access: &Access| access.authorizer(caller_of(access, "ann"), &NoLeases).decide(&Need::get(b"k")).is_ok();
    assert!(may_get(&access));
    apply(&mut access, [RemoveRole { role: "r".into() }].into_iter().chain(role));
    assert!(!may_get(&access));
}

#[test]
fn the_numbers_of_users_roles_and_quotas_are_bounded() {
    let assert_bound = |count_max: usize, refusal, add: fn(String) -> AccessChange| {
        let mut access = Access::default();
        apply(&mut access, (0..count_max).map(|at| add(format!("{at}/"))));
        assert_eq!(refusal_of(&mut access, add("more".into())), refusal);
    };
    assert_bound(USERS_MAX, AccessRefusal::TooManyUsers, |name| add_user(&name, b"", &[]));
    assert_bound(ROLES_MAX, AccessRefusal::TooManyRoles, |role| AddRole { role });
    assert_bound(QUOTAS_MAX, AccessRefusal::TooManyQuotas, |name| SetQuota {
        prefix: name.into(),
        quota: Quota::default(),
    });
}

#[test]
fn the_roles_and_tokens_of_a_user_and_the_rules_of_a_role_are_bounded() {
    let mut access = protected((0..=USER_ROLES_MAX).map(|at| AddRole { role: at.to_string() }));
    apply(&mut access, [add_user("ann", b"", &[])]);
    let mut assert_bound = |count_max: usize, refusal, add: fn(String) -> AccessChange| {
        apply(&mut access, (0..count_max).map(|at| add(at.to_string())));
        assert_eq!(refusal_of(&mut access, add(count_max.to_string())), refusal);
    };
    assert_bound(USER_ROLES_MAX, AccessRefusal::UserFull, |role| GrantRole { user: "ann".into(), role });
    let add_token = |label: String| AddToken { user: "ann".into(), digest: Secret::new(&label), label };
    assert_bound(USER_TOKENS_MAX, AccessRefusal::UserFull, add_token);
    assert_bound(ROLE_RULES_MAX, AccessRefusal::RoleFull, |key| add_rule("0", Permission::Read, KeyRange::key(key)));
    assert_bound(ROLE_BYTES_MAX / 2048, AccessRefusal::RoleFull, |key| {
        add_rule("1", Permission::Read, KeyRange::prefix(format!("{key:>1023}/")))
    });
    assert!(restored(access.items().map(|item| &item[..])).is_some());
}

#[test]
fn a_full_state_still_loses_rights() {
    let mut access = protected([add_user("ann", b"", &["monitor"])]);
    for width in [1000, 1] {
        let quota = |at: u32| SetQuota { prefix: format!("{at:>width$}/").into(), quota: Quota::default() };
        let refusal = (0..).find_map(|at| access.apply(Caller::NODE, &quota(at)).err());
        assert_eq!(refusal, Some(AccessRefusal::TooLarge));
    }
    assert_eq!(refusal_of(&mut access, add_user("bob", b"", &[])), AccessRefusal::TooLarge);
    apply(&mut access, [RevokeRole { user: "ann".into(), role: "monitor".into() }, RemoveUser { user: "ann".into() }]);
}
