//! The bytes of changes, queries and reports, and the way of answers out of a home. `raftkv_auth` tests the needs.

use std::fmt::Debug;

use bytes::BytesMut;
use raftkv_base::limits::KEY_BYTES_MAX;
use raftkv_base::{Random, Revision};

use super::*;
use crate::encoding::packing::Unpacker;
use crate::{
    Change, ChangePage, ErrorCode, Instruction, InstructionResult, KeyRange, Outcome, PageForm, Request, testing,
};

fn assert_round_trip<T: Debug + PartialEq>(value: T, packed: &[u8], unpack: impl Fn(&mut Unpacker<'_>) -> Option<T>) {
    for length in 0..packed.len() {
        assert_eq!(unpack(&mut Unpacker(&packed[..length])), None, "{length} bytes of {value:?}");
    }
    let mut from = Unpacker(packed);
    assert_eq!(unpack(&mut from), Some(value));
    assert!(from.0.is_empty());
}

#[test]
fn changes_queries_and_reports_return_from_their_bytes_and_need_all_of_them() {
    for seed in 0..1000 {
        let random = &mut Random::new(seed);
        let (change, query) = (testing::access_change(random), testing::access_query(random));
        let report = testing::access_report(random);
        assert_round_trip(change.clone(), Vec::new().change(&change), |from| from.change());
        assert_round_trip(query.clone(), Vec::new().query(&query), |from| from.query());
        assert_round_trip(report.clone(), Vec::new().report(&report), |from| from.report());
    }
}

/// Logs of the formats 9 and 10 hold these bytes.
#[test]
fn each_change_keeps_its_bytes() {
    use AccessChange::*;
    let (user, role, secret) = (|| "u".to_string(), || "r".to_string(), || Secret::new("s"));
    let new = NewUser {
        name: user(),
        password: Some(secret()),
        home: "h".into(),
        requests_per_second: 5,
        roles: vec![role()],
    };
    let rule = Rule { permission: Permission::Write, range: KeyRange::prefix("a") };
    let golden: [(AccessChange, &str); 18] = [
        (SetMode(AccessMode::On), "00 02"),
        (AddUser(new), "01 0000000175 01 0000000173 0000000168 0000000000000005 0000000000000001 0000000172"),
        (RemoveUser { user: user() }, "02 0000000175"),
        (SetPassword { user: user(), hash: None }, "03 0000000175 00"),
        (SetHome { user: user(), home: "h".into() }, "04 0000000175 0000000168"),
        (SetRate { user: user(), requests_per_second: 300 }, "05 0000000175 000000000000012c"),
        (GrantRole { user: user(), role: role() }, "06 0000000175 0000000172"),
        (RevokeRole { user: user(), role: role() }, "07 0000000175 0000000172"),
        (AddToken { user: user(), label: "l".into(), digest: secret() }, "08 0000000175 000000016c 0000000173"),
        (RemoveToken { user: user(), label: "l".into() }, "09 0000000175 000000016c"),
        (AddRole { role: role() }, "0a 0000000172"),
        (RemoveRole { role: role() }, "0b 0000000172"),
        (AddRule { role: role(), rule }, "0c 0000000172 01 0000000161 01 0000000162"),
        (RemoveRule { role: role(), range: KeyRange::default() }, "0d 0000000172 00000000 00"),
        (
            SetQuota { prefix: "p".into(), quota: Quota { bytes: 7, keys: 3 } },
            "0e 0000000170 0000000000000007 0000000000000003",
        ),
        (RemoveQuota { prefix: "p".into() }, "0f 0000000170"),
        (SetSigningKey(secret()), "10 0000000173"),
        (SetRedisPrefix("p".into()), "11 0000000170"),
    ];
    for (change, digits) in golden {
        assert_eq!(*Vec::new().change(&change), testing::from_hex(digits), "{change:?}");
    }
}

#[test]
fn the_query_and_the_report_of_the_prefix_of_redis_keep_their_bytes() {
    assert_eq!(*Vec::new().query(&AccessQuery::RedisPrefix), [7]);
    assert_eq!(*Vec::new().report(&AccessReport::RedisPrefix("p".into())), testing::from_hex("06 0000000170"));
}

#[test]
fn a_key_that_passes_the_limit_with_its_home_is_refused() {
    let enter = |bytes| Home("h/".into()).enter(Request::Get { key: vec![1; bytes].into(), revision: None });
    assert!(enter(KEY_BYTES_MAX - 2).is_ok());
    let error = enter(KEY_BYTES_MAX - 1).unwrap_err();
    assert!(error.code == ErrorCode::KeyTooLarge && error.message.contains("2 bytes of the home"), "{error:?}");
}

#[test]
fn an_answer_shows_neither_the_home_nor_a_key_outside_it() {
    let keys = |keys: &[&'static str]| keys.iter().map(|key| Bytes::from(*key)).collect::<Vec<_>>();
    let listed = |some| Outcome::Keys { revision: Revision(1), keys: keys(some), more: false };
    let of_lease = |some| {
        let lease = InstructionResult::Lease { left_ms: 1, ttl_ms: 2, keys: keys(some) };
        let returned = InstructionResult::Branch { held: true, results: vec![lease] };
        Outcome::Routine(Box::new(crate::RoutineResult { returned, ..testing::routine_result(&mut Random::new(0)) }))
    };
    let mut outcome = Outcome::WriteGroup(vec![Ok(listed(&["h/a", "h/h/b"])), Ok(of_lease(&["g", "h/a", "i"]))]);
    Home("h/".into()).leave(&mut outcome);
    assert_eq!(outcome, Outcome::WriteGroup(vec![Ok(listed(&["a", "h/b"])), Ok(of_lease(&["a"]))]));
}

#[test]
fn a_count_of_all_keys_counts_the_home() {
    let entered = Home("h/".into()).enter(Instruction::CountKeys.into());
    assert_eq!(entered, Ok(Instruction::Count(KeyRange::prefix("h/")).into()));
}

#[test]
fn a_page_that_leaves_a_home_does_not_keep_the_encoding_of_its_whole_keys() {
    let mut page = ChangePage::new(vec![Change::new(Revision(1), "h/k".into(), None, None)], Revision(2), Bytes::new());
    let _encodings = page.share();
    let first_key = |page: &ChangePage| {
        let mut out = BytesMut::new();
        page.write_as(PageForm::Lines, &mut out, |out| out.extend_from_slice(&page.changes[0].key));
        out
    };
    assert_eq!(first_key(&page), "h/k");
    let mut outcome = Outcome::Changes { revision: Revision(1), page: Box::new(page) };
    Home("h/".into()).leave(&mut outcome);
    assert!(matches!(outcome, Outcome::Changes { page, .. } if first_key(&page) == "k"));
}
