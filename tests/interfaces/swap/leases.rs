//! Many leases, large leases, and comparisons over large ranges.

use std::ops::RangeInclusive;
use std::time::Duration;

use raftkv::api::routine::LISTED_LEASES_MAX;
use raftkv::api::{Action, ErrorCode, KeyRange, Lifetime, Request, Transaction};
use raftkv::backup::ImageReader;
use raftkv::base::access::{AccessMode, Permission};
use raftkv::base::limits::{EXPIRED_KEYS_MAX, LEVEL_FLOOR, PEER_PROTOCOL_LEVEL, TRANSACTION_KEYS_MAX};
use raftkv::base::{Instruction, LeaseId};
use raftkv::client::Client;
use raftkv_etcd::messages::etcdserverpb::compare::{CompareResult, CompareTarget};
use raftkv_etcd::messages::etcdserverpb::request_op::Request::{RequestPut, RequestRange, RequestTxn};
use raftkv_etcd::messages::etcdserverpb::response_op::Response::{ResponseRange, ResponseTxn};
use raftkv_etcd::messages::etcdserverpb::*;

use crate::access::guarded::{Guarded, tenant, user};
use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{eventually, require};
use crate::compatibility::grpc::client::GrpcClient;

const TXN: &str = "/etcdserverpb.KV/Txn";
/// A loaded machine must cause neither a timeout nor an election.
const LONG_TIMEOUT: &[&str] =
    &["--request-timeout-ms", "60000", "--election-timeout-min-ms", "1500", "--election-timeout-max-ms", "2000"];

fn start(nodes: usize, options: &[&str]) -> Site {
    let site = Site::prepare(nodes).start(&[LONG_TIMEOUT, options].concat());
    (1..=nodes).for_each(|node| site.cluster.await_log(node, &format!("feature level {PEER_PROTOCOL_LEVEL}"), 1));
    site
}

/// Gives a new lease this many keys below `k/`.
fn lease_with_keys(client: &mut Client, keys: usize) -> LeaseId {
    let lease = client.grant_lease(Duration::from_secs(3600)).unwrap();
    let put = |key: &usize| Action::put_expiring(format!("k/{key:05}"), "v", Lifetime::Lease(lease));
    for keys in Vec::from_iter(0..keys).chunks(TRANSACTION_KEYS_MAX) {
        let puts = keys.iter().map(put).fold(Transaction::new(), Transaction::then);
        assert!(client.transact(puts).unwrap().is_committed());
    }
    lease
}

fn grants(ids: RangeInclusive<u64>) -> Request {
    Instruction::all(ids.map(|id| Instruction::Grant { id: LeaseId(id), ttl_ms: 3_600_000 }).collect()).into()
}

fn count_of_prefix() -> RangeRequest {
    RangeRequest { key: "k/".into(), range_end: "k0".into(), count_only: true, ..Default::default() }
}

#[test]
fn a_follower_has_no_key_of_a_lease_once_it_has_answered_the_revoke() {
    let mut site = start(3, &[]);
    let follower = site.cluster.leader() % 3 + 1;
    let id = lease_with_keys(&mut site.cluster.client(), 2 * EXPIRED_KEYS_MAX + 1).0.cast_signed();
    let mut grpc = GrpcClient::to(&site.http(follower));
    let revoked: LeaseRevokeResponse = grpc.call("/etcdserverpb.Lease/LeaseRevoke", &LeaseRevokeRequest { id });
    let left = RangeRequest { serializable: true, revision: revoked.header.unwrap().revision, ..count_of_prefix() };
    assert_eq!(grpc.call::<RangeResponse>("/etcdserverpb.KV/Range", &left).count, 0);
    // The id is free again.
    grpc.call::<()>("/etcdserverpb.Lease/LeaseGrant", &LeaseGrantRequest { id, ttl: 60 });
}

#[test]
fn the_commands_after_the_end_of_a_lease_find_none_of_its_keys() {
    let site = start(1, &[]);
    let script = || {
        let lease = lease_with_keys(&mut site.cluster.client(), EXPIRED_KEYS_MAX + 1);
        format!("PUT a 1\nPUT a 2\nLEASE END {lease}\nADD k/{EXPIRED_KEYS_MAX:05} 1\n")
    };
    // The old value is no number.
    netcat(&site.cluster, 1).say(script().trim_end()).hear("OK\nOK\nOK\n1");
    std::fs::write(site.path("script"), script()).unwrap();
    assert_eq!(site.succeed("raftkv client < script").lines().last(), Some("1"));
}

#[test]
fn more_leases_than_one_answer_holds_are_listed_and_saved() {
    require!("etcdctl");
    const LEASES: u64 = LISTED_LEASES_MAX as u64 + 1;
    let site = start(1, &[]);
    let mut client = site.cluster.client_of(&[1], Duration::from_secs(120));
    for first in (1..=LEASES).step_by(2000) {
        client.call(&grants(first..=LEASES.min(first + 1999))).unwrap();
    }
    let list: LeaseLeasesResponse =
        GrpcClient::to(&site.http(1)).call("/etcdserverpb.Lease/LeaseLeases", &LeaseLeasesRequest {});
    assert!(list.leases.iter().map(|lease| lease.id.cast_unsigned()).eq(1..=LEASES));
    site.succeed(&format!("ETCDCTL_API=3 etcdctl --endpoints {} snapshot save etcd.db", site.http(1)));
    site.succeed("raftkv backup own.backup");
    let backup = ImageReader::open(std::fs::File::open(site.path("own.backup")).unwrap()).unwrap();
    assert_eq!(backup.about().level, LEVEL_FLOOR, "the previous release must restore it");
}

#[test]
fn a_user_leaves_space_for_the_leases_of_others() {
    let mut cluster = Guarded::over(start(1, &["--data-mib", "1"]), AccessMode::On);
    cluster.root.add_user(tenant("shop"));
    let mut shop = cluster.link(1, Some("shop"));
    let batches = (0..100).take_while(|batch| shop.ask(&grants(batch * 100 + 1..=batch * 100 + 100)).is_ok()).count();
    // The limit holds 5,461 leases, and the user gets four fifths of them.
    assert_eq!(batches, 43);
    let refusal = shop.ask(&grants(9000..=9099)).unwrap_err();
    assert!(refusal.code == ErrorCode::NoSpace && refusal.message.contains("its share"), "{refusal}");
    cluster.root.ask(&grants(9000..=9999)).unwrap();
}

fn unchanged_since(revision: i64) -> Compare {
    Compare {
        key: "k/".into(),
        range_end: "k0".into(),
        target: CompareTarget::Mod.into(),
        result: CompareResult::Less.into(),
        mod_revision: revision + 1,
        ..Default::default()
    }
}

fn txn(compare: Vec<Compare>, request: request_op::Request) -> TxnRequest {
    TxnRequest { compare, success: vec![RequestOp { request: Some(request) }], failure: Vec::new() }
}

#[test]
fn a_comparison_over_a_large_prefix_guards_writes_and_reads_at_a_follower() {
    const KEYS: usize = TRANSACTION_KEYS_MAX + 1;
    let mut site = start(3, &[]);
    let follower = site.cluster.leader() % 3 + 1;
    let mut client = site.cluster.client();
    lease_with_keys(&mut client, KEYS);
    let read_at = client.put("mark", "").unwrap().0.cast_signed();
    let put = RequestPut(PutRequest { key: "sum".into(), prev_kv: true, ..Default::default() });
    let serializable = RangeRequest { serializable: true, ..count_of_prefix() };
    let operations = [put, RequestRange(count_of_prefix()), RequestRange(serializable)];
    let mut grpc = GrpcClient::to(&site.http(follower));
    for is_unchanged in [true, false] {
        for operation in &operations {
            let guarded = txn(vec![unchanged_since(read_at); 2], operation.clone());
            let answer: TxnResponse = grpc.call(TXN, &guarded);
            assert_eq!(answer.succeeded, is_unchanged, "{operation:?}");
            if let Some(ResponseOp { response: Some(ResponseRange(range)) }) = answer.responses.first() {
                assert_eq!(range.count, KEYS as i64);
            }
            let outer: TxnResponse = grpc.call(TXN, &txn(Vec::new(), RequestTxn(guarded)));
            let Some(ResponseTxn(inner)) = &outer.responses[0].response else { panic!("{outer:?}") };
            assert_eq!(inner.succeeded, is_unchanged, "{operation:?}");
        }
        client.put(format!("k/{:05}", KEYS - 1), "changed").unwrap();
    }
    assert_eq!(client.get("sum").unwrap().unwrap().version, 2);
    site.cluster.converge();
}

#[test]
fn a_large_comparison_needs_the_right_to_read_its_range_and_its_write_is_audited() {
    let site = Site::prepare(1);
    let audit = site.path("audit.log");
    let options = ["--audit-log", audit.to_str().unwrap(), "--audit-writes"];
    let mut cluster = Guarded::over(site.start(&[LONG_TIMEOUT, &options].concat()), AccessMode::On);
    lease_with_keys(&mut cluster.site.cluster.client(), TRANSACTION_KEYS_MAX + 1);
    let put = RequestPut(PutRequest { key: "sum".into(), ..Default::default() });
    let get = RequestRange(RangeRequest { key: "sum".into(), ..Default::default() });
    for (name, readable, is_allowed) in [("narrow", "k/0000", false), ("wide", "k/", true)] {
        let rules = [(Permission::Read, KeyRange::prefix(readable)), (Permission::ReadWrite, KeyRange::key("sum"))];
        cluster.root.add_role(name, rules);
        cluster.root.add_user(user(name, &[name]));
        let mut grpc = GrpcClient::to(&cluster.site.http(1));
        grpc.token = Some(cluster.root.add_token(name, name));
        for operation in [put.clone(), get.clone()] {
            let answer = grpc.try_call::<TxnResponse>(TXN, &txn(vec![unchanged_since(1 << 40)], operation));
            assert_eq!(answer.as_ref().is_ok_and(|answer| answer.succeeded), is_allowed, "{name}: {answer:?}");
        }
    }
    let is_audited = |line: &str| line.contains("\"wide\"") && line.contains("\"sum\"");
    eventually("the audit log has the put", || std::fs::read_to_string(&audit).unwrap().lines().any(is_audited));
}
