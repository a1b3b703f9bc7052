//! Quotas and rates.

use raftkv::api::{ErrorCode, Request};
use raftkv::base::Operation;
use raftkv::base::access::{AccessChange, NewUser, Quota};

use super::guarded::{Guarded, PASSWORD, get, put, tenant};
use crate::common::site::eventually;
use crate::foreign::resp::Redis;

#[test]
fn a_quota_refuses_growth_in_each_protocol_also_after_a_restart_and_takes_deletes() {
    let mut cluster = Guarded::start(1);
    cluster.root.add_user(tenant("shop"));
    cluster.root.ask(&put("shop/a", "1")).unwrap();
    cluster.root.change(AccessChange::SetQuota { prefix: "shop/".into(), quota: Quota { bytes: 100, keys: 2 } });
    cluster.link(1, Some("shop")).ask(&put("b", "1")).unwrap();
    cluster.root.ask(&Request::Snapshot { at_least: Default::default() }).unwrap();
    cluster.site.cluster.kill(1);
    cluster.site.cluster.start_all();

    let mut shop = cluster.link(1, Some("shop"));
    for growth in [put("c", "1"), put("a", &"v".repeat(100))] {
        assert_eq!(shop.ask(&growth).unwrap_err().code, ErrorCode::QuotaExceeded);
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
    let status = format!("{:?}", cluster.root.ask(&raftkv::api::Request::Status));
    assert!(status.contains("at its limit on the rate of a user, 2 times"), "{status}");
    let mut shop = cluster.link(1, Some("shop"));
    eventually("time refills the allowance", || shop.ask(&get("k")).is_ok());
}
