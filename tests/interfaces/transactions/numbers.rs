//! Conditions on numbers, and the refusal of a comparison of bytes that looks like one.

use raftkv::api::{Action, Comparison, Condition, ErrorCode, Expected, Transaction};

use crate::common::Processes;
use crate::common::site::Site;
use crate::common::talk::netcat;

fn bounded_increment() -> Transaction {
    Transaction::new().when(Condition::new("n", Expected::Number(Comparison::Less, 50))).then(Action::add("n", 1))
}

#[test]
fn a_condition_reads_a_value_as_an_addition_does() {
    let mut cluster = Processes::start(2);
    let follower = cluster.leader() % 2 + 1;
    let mut talk = netcat(&cluster, follower);
    for (value, condition, holds) in [
        ("100", "NUMBER < 50", false),
        ("9", "NUMBER < 50", true),
        ("100", "NUMBER > 50", true),
        ("-7", "NUMBER < -6", true),
        ("+007", "NUMBER 7", true),
        ("7", "NUMBER != 7", false),
        ("seven", "NUMBER != 7", false),
        ("1.5", "NUMBER < 2", false),
        ("100", "BYTES < 50", true),
        ("2026-12-31", "BYTES < 2027-01-01", true),
        ("v10", "VALUE < v9", true),
        ("50", "VALUE 50", true),
    ] {
        talk.say(&format!("PUT n {value}\nIF {condition} DELETE n")).hear("OK");
        assert_eq!(talk.line() == "OK", holds, "{value}: {condition}");
    }
    talk.say("IF NUMBER < 1 ADD absent 1").hear("1");
    talk.say("IF NUMBER < 1 ADD absent 1").hear("(unmet)");
}

#[test]
fn each_interface_with_text_refuses_to_order_bytes_by_a_number() {
    let site = Site::prepare(1).start(&[]);
    site.succeed("raftkv add n 100");
    for condition in ["< 50", "> \"50\"", "< -1", "< \" 50\"", "< 007"] {
        netcat(&site.cluster, 1).say(&format!("IF VALUE {condition} ADD n 1")).hear_line_with("write IF NUMBER < 50");
    }
    for condition in ["< 5,000", "> 0.5", "< -.5", "< 50ms", "< 2027-01-01"] {
        let mut talk = netcat(&site.cluster, 1);
        let answer = talk.say(&format!("IF VALUE {condition} ADD n 1")).line();
        assert!(answer.contains("write IF BYTES") && !answer.contains("IF NUMBER"), "{condition}: {answer}");
    }
    let answer = netcat(&site.cluster, 1).say("IF NUMBER >= 50 ADD n 1").line();
    assert!(answer.contains(">= is no comparison") && !answer.contains("quotes"), "{answer}");
    let (status, said) = site.shell("printf 'IF VALUE < 50 n\\nADD n 1\\n' | raftkv txn");
    assert!(status != 0 && said.contains("write IF BYTES < 50"), "{said}");
    let post = |field: &str| {
        let body = format!(r#"{{"if":[{{"key":"n","is":"<",{field}}}],"then":[{{"add":"n","amount":1}}]}}"#);
        site.shell(&format!("curl -H 'X-Raftkv: 1' -d '{body}' $HTTP/v1/txn")).1
    };
    assert!(post(r#""value":"50""#).contains("'value' compares bytes"));
    assert!(post(r#""value":"5,000""#).contains("write 'bytes' in place of 'value'"));
    assert!(post(r#""number":50"#).contains("IF NUMBER < 50 n does not hold"));
    assert_eq!(site.succeed("raftkv get n"), "100\n");
    assert!(post(r#""bytes":"50""#).contains(r#""committed":true"#));
}

#[test]
fn a_hold_keeps_a_condition_on_a_number_out_of_the_log() {
    let mut cluster = Processes::prepare(1);
    cluster.hold_at(1, "0.3.5");
    cluster.start_all();
    assert!(cluster.client().transact(bounded_increment()).unwrap_err().is(ErrorCode::UpgradeNeeded));
    cluster.stop(1);
    cluster.hold_at(1, "");
    cluster.start_all();
    assert!(cluster.client().transact(bounded_increment()).unwrap().is_committed());
}
