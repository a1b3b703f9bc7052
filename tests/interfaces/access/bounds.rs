//! Quotas and rates.

use std::time::Duration;

use raftkv::api::{Credentials, ErrorCode, LeaseCommand, LeaseResult, Outcome, Request};
use raftkv::base::Operation;
use raftkv::base::access::{AccessChange, NewUser, Quota};
use raftkv_etcd::messages::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};

use super::guarded::{Guarded, PASSWORD, get, put, tenant};
use crate::common::talk::netcat;
use crate::common::{WAIT_MAX, eventually, require};
use crate::compatibility::grpc::client::GrpcClient;
use crate::compatibility::resp::Redis;

#[test]
fn a_quota_refuses_growth_in_each_protocol_also_after_a_restart_and_takes_deletes() {
    require!("curl");
    let mut cluster = Guarded::start(1);
    cluster.root.add_user(tenant("shop"));
    cluster.root.ask(&put("shop/a", "1")).unwrap();
    cluster.root.change(AccessChange::SetQuota { prefix: "shop/".into(), quota: Quota { bytes: 100, keys: 2 } });
    cluster.link(1, Some("shop")).ask(&put("b", "1")).unwrap();
    cluster.root.ask(&Request::Snapshot { at_least: Default::default() }).unwrap();
    cluster.site.cluster.kill(1);
    cluster.site.cluster.start_all();

    let mut shop = cluster.link(1, Some("shop"));
    for (growth, bound) in [(put("c", "1"), "--keys 2;"), (put("a", &"v".repeat(100)), "--bytes 100;")] {
        let refusal = shop.ask(&growth).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::QuotaExceeded);
        assert!(refusal.to_string().contains(&format!("its bound {bound}")), "{refusal}");
    }
    let mut redis = Redis::to(&cluster.site.cluster.address(1));
    redis.expect(&format!("AUTH shop {PASSWORD};COPY a c"), "-OOM quota_exceeded");
    redis.expect("SETRANGE a 100 x", "-OOM quota_exceeded");
    cluster.site.expect(&format!("curl -i -ushop:{PASSWORD} -X PUT -H X-Raftkv:1 -d v $HTTP/v1/kv/c"), 0, " 507 ");
    redis.expect("RENAME a renamed", "+OK");
    shop.ask(&Request::Write(Operation::Delete { key: "b".into() })).unwrap();
    shop.ask(&put("c", "1")).unwrap();
}

#[test]
fn a_rate_holds_for_all_connections_of_its_user_and_for_no_other_user() {
    let mut cluster = Guarded::start(1);
    cluster.root.add_user(NewUser { requests_per_second: 2, ..tenant("shop") });
    for request in [get("k"), put("k", "v")] {
        let refusal = (0..1000).find_map(|_| cluster.link(1, Some("shop")).ask(&request).err()).unwrap();
        assert_eq!(refusal.code, ErrorCode::RateLimited, "{refusal}");
        (0..20).for_each(|_| assert!(cluster.root.ask(&request).is_ok()));
    }
    let report = format!("{:?}", cluster.root.ask(&Request::Storage));
    assert!(report.contains("at its limit on the rate of a user, 2 times"), "{report}");
    let mut shop = cluster.link(1, Some("shop"));
    eventually("time refills the allowance", || shop.ask(&get("k")).is_ok());
}

#[test]
fn a_user_above_its_rate_keeps_its_leases_in_each_protocol_and_a_flood_has_a_bound() {
    require!("curl");
    const TTL: Duration = Duration::from_secs(3600);
    let mut cluster = Guarded::start(1);
    cluster.root.add_user(tenant("shop"));
    let token = cluster.root.add_token("shop", "holder");
    let mut shop = cluster.link(1, Some("shop"));
    let [flooded, leases @ ..] = [(); 5].map(|()| match shop.ask(&Request::Lease(LeaseCommand::Grant { ttl: TTL })) {
        Ok(Outcome::Lease { result: LeaseResult::Granted(id), .. }) => id,
        other => panic!("{other:?}"),
    });
    cluster.root.change(AccessChange::SetRate { user: "shop".into(), requests_per_second: 1 });
    // A run passes as a whole, and uses up the rate of the next minutes.
    let mut talk = netcat(&cluster.site.cluster, 1);
    talk.say(&format!("LOGIN shop {PASSWORD}")).hear("OK");
    talk.say(&["PUT k v"; 200].join("\n"));
    (0..200).for_each(|_| drop(talk.line()));
    let refusal = (0..1000).find_map(|_| shop.ask(&Request::Lease(LeaseCommand::Keep(flooded))).err()).unwrap();
    assert_eq!(refusal.code, ErrorCode::RateLimited, "{refusal}");
    assert_eq!((0..1000).find_map(|_| shop.ask(&get("k")).err()).unwrap().code, ErrorCode::RateLimited);

    let [by_client, in_lines, by_gateway, by_grpc] = leases;
    assert!(cluster.link(1, Some("shop")).ask(&Request::Status).is_ok(), "a holder can connect");
    let mut client = cluster.site.cluster.client_of(&[1], WAIT_MAX).with_credentials(Credentials::token(token.clone()));
    assert_eq!(client.keep_lease(by_client), Ok(TTL));
    talk.say(&format!("LEASE KEEP {in_lines}")).hear("OK");
    let post = format!("curl -H 'Authorization: {token}' -d '{{\"ID\": \"{by_gateway}\"}}' $HTTP/v3/lease/keepalive");
    cluster.site.expect(&post, 0, "\"TTL\":\"3600\"");
    let mut grpc = GrpcClient::to(&cluster.site.http(1));
    grpc.token = Some(token);
    let stream =
        grpc.begin("/etcdserverpb.Lease/LeaseKeepAlive", &LeaseKeepAliveRequest { id: by_grpc.0.cast_signed() });
    assert_eq!(grpc.receive::<LeaseKeepAliveResponse>(stream).ttl, 3600);
}
