//! The cases with a greedy client: beside a polite client, beside another tenant, and alone.

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};
use std::{io, thread};

use bytes::Bytes;
use loadgen::driver::Until;
use loadgen::link::Protocol;
use loadgen::plan::Mixer;
use raftkv_api::redis::ScriptCall;
use raftkv_api::{KeyRange, Request, Scan, Watch, WatchCursor};
use raftkv_base::Revision;
use serde_json::{Value, json};

use super::cases::{NodeRole, Target, TenantWork};
use super::lease;
use super::load::{self, Flood, POLITE_PER_SECOND, WARMUP};
use crate::beside::both;
use crate::cluster::Cluster;
use crate::generator::{Endpoint, Load, VALUE_BYTES, fill};
use crate::machine;

pub const TENANT_CONNECTIONS: usize = 1000;
const MODEST_CONNECTIONS: usize = 16;
const MODEST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
/// The modest tenant connects in this time. A longer warm-up could leave a backlog for the measurement.
const MODEST_WARMUP: Duration = Duration::from_millis(100);
/// A list returns this many keys, and a watch this many events.
const LISTED_KEYS: u64 = 200;
const SCRIPT: &str = "local sum = 0 for n = 1, 10000 do sum = sum + n end return redis.call('incr', KEYS[1])";
/// The first and the last rate of a flood each cover this time, or half of a short flood.
const END_SECONDS: usize = 5;

pub fn greedy(endpoint: &Endpoint, flood: Option<Flood>, measured: Duration) -> io::Result<Value> {
    let until = Until::Time { warmup: WARMUP, measured };
    let flood = || flood.map_or(Ok(Value::Null), |flood| flood.load().run(endpoint, until));
    let ((flood, polite), has_survived) =
        lease::keep_during(endpoint, || both(flood, || load::polite(endpoint, until)))?;
    Ok(json!({
        "leases_lost": u8::from(!has_survived),
        "polite": polite,
        "flood": flood,
    }))
}

pub fn tenants(cluster: &Cluster, target: Target, work: TenantWork, measured: Duration) -> io::Result<Value> {
    let mut endpoint = target.endpoint(cluster, NodeRole::Leader)?;
    fill(&endpoint, LISTED_KEYS, VALUE_BYTES)?;
    if work == TenantWork::Scripts {
        endpoint.protocol = Protocol::Resp;
    }
    let depth = if work == TenantWork::Puts { 16 } else { 4 };
    let mut flood = Load::closed(requests(work, "greedy"), TENANT_CONNECTIONS, depth);
    let mut modest = Load {
        rate: Some(POLITE_PER_SECOND),
        source: Some(MODEST_ADDRESS),
        ..Load::closed(requests(work, "modest"), MODEST_CONNECTIONS, 1)
    };
    let leader = cluster.running.process_ids().nth(cluster.leader()?).expect("each endpoint has a process");
    let begun = Instant::now();
    let before_us = machine::processor_us(leader);
    let (flood, modest) = both(
        || flood.run(&endpoint, Until::Time { warmup: WARMUP, measured }),
        || {
            thread::sleep(WARMUP - MODEST_WARMUP);
            modest.run(&endpoint, Until::Time { warmup: MODEST_WARMUP, measured })
        },
    )?;
    let used_us = machine::processor_us(leader).zip(before_us).map(|(after, before)| after - before);
    Ok(json!({
        // Answers after the flood's end don't count.
        "share_percent": 100.0 * mean(&each_second(&modest)) / POLITE_PER_SECOND,
        "leader_percent": used_us.map(|us| 100.0 * us / begun.elapsed().as_micros() as f64),
        "modest": modest,
        "flood": flood,
    }))
}

fn requests(work: TenantWork, tenant: &'static str) -> Mixer {
    let range = KeyRange::prefix("load/");
    match work {
        TenantWork::Puts => Flood::SMALL_VALUES.load().mixer,
        TenantWork::Lists => Mixer::repeating(Request::Scan { scan: Box::new(Scan::pairs(range)), revision: None }),
        TenantWork::Scripts => {
            let commands = vec![["EVAL", SCRIPT, "1", tenant].map(Bytes::from).to_vec()];
            Mixer::repeating(Request::Script(ScriptCall { commands, ..ScriptCall::default() }.into()))
        }
        TenantWork::Watches => {
            let mut watch = Watch::range(range);
            watch.from = Some(Revision(1));
            Mixer::repeating(WatchCursor::new(watch).request(Duration::ZERO))
        }
    }
}

pub fn alone(cluster: &Cluster, target: Target, measured: Duration) -> io::Result<Value> {
    // After a warm-up of the driver, the first second would lack the answers to earlier requests.
    let until = Until::Time { warmup: Duration::ZERO, measured: WARMUP + measured };
    let flood = Flood::SMALL_VALUES.load().run(&target.endpoint(cluster, NodeRole::Leader)?, until)?;
    let mut figures = rates(each_second(&flood).get(WARMUP.as_secs() as usize..).unwrap_or_default());
    figures["flood"] = flood;
    Ok(figures)
}

fn rates(seconds: &[f64]) -> Value {
    let count = seconds.len().div_ceil(2).min(END_SECONDS);
    let (first, last) = (mean(&seconds[..count]), mean(&seconds[seconds.len() - count..]));
    json!({"per_second": mean(seconds), "first_per_second": first, "last_per_second": last, "ratio": last / first})
}

fn each_second(figures: &Value) -> Vec<f64> {
    figures["each_second"].as_array().into_iter().flatten().filter_map(Value::as_f64).collect()
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ratio_compares_the_ends_of_a_flood_of_any_length() {
        assert_eq!(rates(&[[8.0; 5], [100.0; 5], [2.0; 5]].concat())["ratio"], 0.25);
        assert_eq!(rates(&[8.0, 4.0])["ratio"], 0.5);
        assert!(rates(&[])["ratio"].is_null());
    }
}
