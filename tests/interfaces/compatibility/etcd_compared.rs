//! The same random requests go to a cluster and to a real etcd 3.4. A watch on each must deliver the same events.

use std::process::Command;

use raftkv::base::Random;
use serde_json::Value;

use crate::common::site::Site;
use crate::common::{free_ports, skip};
use crate::compatibility::original::{Original, seeds};
use crate::compatibility::rest::{Gateway, revision};
use crate::compatibility::templates::{ETCD, expand};

const REQUESTS: usize = 800;
const WATCH_ALL: &str = r#"{"create_request":{"key":"AA==","range_end":"AA==","prev_kv":true}}"#;

fn remove_everywhere(value: &mut Value, names: &[&str]) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| remove_everywhere(item, names)),
        Value::Object(fields) => {
            fields.retain(|name, _| !names.contains(&name.as_str()));
            fields.values_mut().for_each(|field| remove_everywhere(field, names));
        }
        _ => {}
    }
}

/// Removes the differences that the manual allows, the ids of the cluster, the passing time, and etcd's random orders.
fn settled(request: &str, mut answer: Value) -> Value {
    remove_everywhere(&mut answer, &["cluster_id", "member_id", "raft_term", "raftkv"]);
    if request.contains("\"revision\"") {
        remove_everywhere(&mut answer, &["lease"]);
    }
    // A member answers the keep-alive of an expired lease with its own revision, which may lag. A follower of etcd does so too.
    if request.starts_with("lease/keepalive") && answer["result"].get("TTL").is_none() {
        remove_everywhere(&mut answer, &["header"]);
    }
    if answer.get("grantedTTL").is_some() {
        answer["TTL"] = answer["TTL"].as_str().unwrap().parse::<u64>().unwrap().div_ceil(1000).into();
    }
    for list in ["keys", "leases"] {
        answer
            .get_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .for_each(|items| items.sort_by_key(Value::to_string));
    }
    answer
}

fn next_events(watch: &mut impl Iterator<Item = Value>) -> Vec<Value> {
    let mut events = watch.next().unwrap()["events"].as_array().unwrap().clone();
    events.iter_mut().for_each(|event| remove_everywhere(&mut event["prev_kv"], &["lease"]));
    events
}

/// Reports `test` as skipped if Debian's etcd is missing.
pub fn has_etcd() -> bool {
    let version = Command::new("etcd").arg("--version").output();
    let is_installed = version.is_ok_and(|output| output.stdout.starts_with(b"etcd Version: 3.4."));
    if !is_installed {
        skip("etcd-server 3.4 is not installed");
    }
    is_installed
}

pub fn start_etcd(site: &Site, options: &[&str]) -> (Original, String) {
    let ports = free_ports(2);
    let [clients, peers] = [0, 1].map(|at| format!("http://127.0.0.1:{}", ports[at]));
    let (mut etcd, address) = (Command::new("etcd"), format!("127.0.0.1:{}", ports[0]));
    etcd.args(["--listen-client-urls", &clients, "--advertise-client-urls", &clients, "--listen-peer-urls", &peers]);
    (Original::start(etcd.args(options).current_dir(site.path("")), &address), address)
}

fn compare(seed: u64) {
    let site = Site::prepare(3).start(&[]);
    let (_etcd, address) = start_etcd(&site, &[]);
    let (mut nodes, mut etcd) = ([1, 2, 3].map(|node| Gateway::to(&site.http(node))), Gateway::to(&address));
    let mut current = revision(&nodes[0].succeed(r#"kv/range {"key":"YQ=="}"#)).unwrap();
    let mut watches = [site.http(1), address].map(|address| Gateway::watch(&address, WATCH_ALL).skip(1));
    let mut random = Random::new(seed);
    for _ in 0..REQUESTS {
        let request = (0..10).fold(expand("<request>", ETCD, &mut random), |request, back| {
            request.replace(&format!("#{back}"), &current.saturating_sub(back).max(2).to_string())
        });
        let answers = [&mut nodes[random.below(3) as usize], &mut etcd].map(|gateway| gateway.ask(&request));
        let [ours, theirs] = answers.map(|(status, answer)| (status, settled(&request, answer)));
        // A request with several faults may name any of them.
        let may_have_faults = request.contains("ignore") && (request.starts_with("kv/txn") || theirs.0 == 404);
        let are_refused = may_have_faults && [ours.0, theirs.0].iter().all(|status| [400, 404].contains(status));
        assert!(
            ours == theirs || are_refused,
            "seed {seed}: {request}\nours   {} {}\ntheirs {} {}",
            ours.0,
            ours.1,
            theirs.0,
            theirs.1
        );
        if revision(&theirs.1) > Some(current) {
            current += 1;
            let [ours, theirs] = watches.each_mut().map(next_events);
            assert_eq!(ours, theirs, "seed {seed}: {request}");
        }
    }
    assert!(current > REQUESTS as u64 / 8, "too few writes have succeeded");
}

#[test]
fn random_requests_get_the_answers_and_the_events_of_etcd() {
    if has_etcd() {
        seeds().for_each(compare);
    }
}
