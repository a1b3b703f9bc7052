//! The verdicts on whole requests.

use raftkv_api::access::{Home, LeaseUse, Need, Needs, Right};
use raftkv_api::testing::one_of;
use raftkv_api::{ErrorCode, GroupAdmission, Instruction, Request, WriteGroup, WriteId};
use raftkv_base::SessionId;

use super::*;

fn requests() -> impl Iterator<Item = Request> {
    (0..6000).map(|seed| testing::request(&mut Random::new(seed))).filter(|request| request.check().is_ok())
}

fn each_need(request: &Request, mut visit: impl FnMut(Need<'_>)) {
    let _ = request.try_each_need(&mut |need| {
        visit(need);
        Ok::<(), ()>(())
    });
}

fn is_on_keys(need: Need<'_>) -> bool {
    matches!(need.right, Right::Key(..) | Right::Range(..) | Right::Prefix(..))
}

#[test]
fn a_request_that_has_entered_a_home_names_only_keys_of_that_home() {
    for home in [&b"h/"[..], b"\xff", b"a\xff", b"\0"] {
        let access = protected([add_user("ann", home, &["home"]), add_user("bob", b"other", &["home"])]);
        let [ann, bob] = ["ann", "bob"].map(|user| access.authorizer(caller_of(&access, user), &NoLeases));
        let mut checked = 0;
        for request in requests() {
            let entered = Home(Bytes::copy_from_slice(home)).enter(request.clone());
            let entered = entered.unwrap_or_else(|error| panic!("{request:?}: {error:?}"));
            each_need(&entered, |need| {
                if is_on_keys(need) {
                    assert!(ann.decide(&need).is_ok() && bob.decide(&need).is_err(), "{need:?} of {request:?}");
                    checked += 1;
                }
            });
        }
        assert!(checked > 1000, "{checked}");
    }
}

#[test]
fn an_unauthenticated_client_may_only_log_in_and_ask_for_the_mode() {
    let access = protected([]);
    let ask_for_mode = Request::from(Instruction::from(raftkv_api::access::AccessQuery::Status));
    for request in requests() {
        let is_open = matches!(request, Request::Login(_)) || request == ask_for_mode;
        for caller in [Caller::ANONYMOUS, Caller::FAILED, Caller(1000)] {
            let refusal = access.authorizer(caller, &NoLeases).enforce(&request).err().map(|error| error.code);
            assert_eq!(refusal, (!is_open).then_some(ErrorCode::LoginRequired), "{request:?}");
        }
    }
}

#[test]
fn only_a_caller_whose_credential_has_ended_is_refused_before_authentication_is_on() {
    for mode in [AccessMode::Off, AccessMode::Trial] {
        let access = protected([add_user("ann", b"", &[]), SetMode(mode)]);
        let callers = [Caller::ANONYMOUS, caller_of(&access, "ann"), Caller::FAILED, Caller(1000)];
        let passes = callers.map(|caller| access.authorizer(caller, &NoLeases).enforce(&Need::get(b"k")).is_ok());
        assert_eq!(passes, [true, true, false, false], "{mode:?}");
    }
}

#[test]
fn each_built_in_role_has_only_its_own_power() {
    let requests: [Request; 7] = [
        Request::Latency,
        Request::Image { prefix: Bytes::new() },
        Instruction::Compact(raftkv_base::Revision(1)).into(),
        Request::Script(Default::default()),
        Request::Scrub,
        Request::Get { key: "k".into(), revision: None },
        Instruction::ExtendLeases { now_ms: 0 }.into(),
    ];
    for (role, allowed) in
        [("monitor", 0..1), ("backup", 1..2), ("compact", 2..3), ("scripts", 3..4), ("home", 0..0), (ROOT, 0..6)]
    {
        let access = protected([add_user("ann", b"", &[role])]);
        let authorizer = access.authorizer(caller_of(&access, "ann"), &NoLeases);
        for (at, request) in requests.iter().enumerate() {
            assert_eq!(authorizer.decide(request).is_ok(), allowed.contains(&at), "{role}: {request:?}");
        }
    }
}

#[test]
fn a_simple_write_has_the_verdict_of_its_general_form_also_in_a_group_and_in_a_session() {
    let rules = Permission::ALL.map(|permission| add_rule("r", permission, KeyRange::key(permission.as_str())));
    let mut access = protected([AddRole { role: "r".into() }, add_user("ann", b"", &["r"])]);
    apply(&mut access, rules);
    let authorizer = access.authorizer(caller_of(&access, "ann"), &NoLeases);
    for seed in 0..300 {
        let random = &mut Random::new(seed);
        let key = one_of(["read", "write", "readwrite", "none"], random);
        let write = testing::simple_write(random, key.as_bytes(), b"v");
        let (request, mut group) = (write.to_command().into_request(), WriteGroup::new(GroupAdmission::EachWrite));
        assert!(group.push_simple(&write));
        let numbered = request.clone().numbered(Some(WriteId { session: SessionId(1), number: 1, confirmed: 0 }));
        let forms =
            [request, numbered, Request::WriteGroup(Box::new(group))].map(|form| authorizer.decide(&form).is_ok());
        let is_allowed = authorizer.decide(&write).is_ok();
        assert_eq!((forms, authorizer.decide(&write.to_command()).is_ok()), ([is_allowed; 3], is_allowed), "{write:?}");
        assert!(key == "write" || is_allowed == (key == "readwrite"), "{write:?}");
    }
}

#[test]
fn a_branch_that_would_not_run_needs_its_rights_too() {
    let access = protected([add_user("ann", b"h/", &["home"])]);
    let hidden = Instruction::If { conditions: vec![], then: vec![], otherwise: vec![Instruction::Get("x".into())] };
    let request = Request::from(Instruction::all(vec![Instruction::Get("h/a".into()), hidden]));
    let refusal = access.authorizer(caller_of(&access, "ann"), &NoLeases).decide(&request).unwrap_err();
    assert_eq!(refusal.message, r#"the user "ann" may not get the key "x": it is outside the user's home"#);
}

#[test]
fn an_unknown_lease_is_left_to_the_store() {
    let access = protected([add_user("ann", b"", &[])]);
    let need = Need { operation: "end", right: Right::Lease(LeaseUse::End, raftkv_base::LeaseId(1)) };
    assert_eq!(access.authorizer(caller_of(&access, "ann"), &NoLeases).decide(&need), Ok(()));
}
