//! Keep-alives that need no write.

use std::time::Duration;

use raftkv::api::Lifetime;
use raftkv::base::LogIndex;
use raftkv_etcd::messages::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};

use crate::common::commands::succeed;
use crate::common::site::Site;
use crate::common::talk::{back_up, netcat, restore};
use crate::common::{Processes, WAIT_MAX, require};
use crate::compatibility::grpc::client::GrpcClient;

const TTL: Duration = Duration::from_secs(3600);
/// An election on a busy machine adds a few entries, but far fewer than this.
const KEEP_ALIVES: usize = 40;

fn last_entry(cluster: &mut Processes) -> LogIndex {
    let leader = cluster.leader();
    cluster.client().status(&cluster.address(leader)).unwrap().last
}

#[test]
fn a_steady_holder_causes_no_entries_in_any_protocol_at_any_node() {
    require!("curl");
    let mut site = Site::prepare(3).start(&[]);
    let id = site.cluster.client().grant_lease(TTL).unwrap();
    site.cluster.await_log(1, "feature level 22", 1);
    let leader = site.cluster.leader();
    for node in [leader, leader % 3 + 1] {
        let in_frames = |site: &Site| {
            let mut client = site.cluster.client_of(&[node], WAIT_MAX);
            (0..KEEP_ALIVES).for_each(|_| assert_eq!(client.keep_lease(id), Ok(TTL)));
        };
        let in_lines = |site: &Site| {
            let mut talk = netcat(&site.cluster, node);
            let kept = (0..10 * KEEP_ALIVES).filter(|_| talk.say(&format!("LEASE KEEP {id}")).line() == "OK");
            assert_eq!(kept.take(KEEP_ALIVES).count(), KEEP_ALIVES);
        };
        let by_script = |site: &Site| {
            succeed(&site.cluster, &["client"], format!("LEASE KEEP {id}\nPING\n").repeat(KEEP_ALIVES));
        };
        let by_gateway = |site: &Site| {
            let urls = format!(" http://{}/v3/lease/keepalive", site.http(node)).repeat(KEEP_ALIVES);
            site.expect(&format!("curl -d '{{\"ID\": \"{id}\"}}' {urls}"), 0, "\"TTL\":\"3600\"");
        };
        let by_grpc = |site: &Site| {
            let mut client = GrpcClient::to(&site.http(node));
            let stream = client.open("/etcdserverpb.Lease/LeaseKeepAlive");
            for _ in 0..KEEP_ALIVES {
                client.send(stream, &LeaseKeepAliveRequest { id: id.0.cast_signed() });
                assert_eq!(client.receive::<LeaseKeepAliveResponse>(stream).ttl, 3600);
            }
        };
        let holders: [&dyn Fn(&Site); 5] = [&in_frames, &in_lines, &by_script, &by_gateway, &by_grpc];
        for (protocol, keep_alive) in holders.into_iter().enumerate() {
            let before = last_entry(&mut site.cluster);
            keep_alive(&site);
            let entries = last_entry(&mut site.cluster).0.saturating_sub(before.0);
            assert!(entries < KEEP_ALIVES as u64 / 2, "{entries} entries for protocol {protocol} at node {node}");
        }
    }
}

#[test]
fn a_lease_that_is_kept_alive_outlasts_a_restart_and_a_restore() {
    let mut cluster = Processes::start(1);
    let mut client = cluster.client();
    let id = client.grant_lease(TTL).unwrap();
    client.keep_lease(id).unwrap();
    cluster.kill(1);
    cluster.start_all();
    client.keep_lease(id).unwrap();
    client.put_expiring("leased", "v", Lifetime::Lease(id)).unwrap();
    back_up(&cluster);
    restore(&mut cluster);
    assert!((TTL / 2..=TTL).contains(&client.lease_time_left(id).unwrap().expect("it is live").time));
    assert_eq!(client.end_lease(id), Ok(1));
}
