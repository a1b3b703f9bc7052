//! Records paced writes and their events for `compare watch`, which checks them. As with raftkv, one thread writes and
//! another thread drives all watchers.
//!
//! The output is JSON: `[[[revision, sent_us, acknowledged_us], ...], [events of a watcher, ...]]`. Each event is
//! `[revision, arrived_us]`. A watcher with several watches has an event when its last watch has it.

use std::collections::BTreeMap;
use std::iter::repeat_n;
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::ValueEnum;

use crate::Arguments;
use crate::etcd::{Etcd, WatchResponse};
use crate::grpc::{Failure, Responses};

const KEY: &[u8] = b"watched";
/// The timeout for each answer and each event.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_CONNECTIONS: u64 = 100;
/// The first window of HTTP/2, and of Go's gRPC.
const UNREAD_WINDOW_BYTES: u32 = 65_535;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Nodes {
    Leader,
    Follower,
    All,
}

/// Begins the watches that only burden the server. They last as long as the result.
pub async fn open_bystanders(arguments: &Arguments, endpoint: &str) -> Result<Vec<Responses>, Failure> {
    let mut streams = Vec::new();
    for first in 0..IDLE_CONNECTIONS.min(arguments.idle_watches) {
        // These keys lie between the written ones.
        let key = |number: u64| format!("load/{:011}/{}", number / 10, number % 10).into();
        let keys = (first..arguments.idle_watches).step_by(IDLE_CONNECTIONS as usize).map(key);
        streams.push(tokio::time::timeout(ANSWER_TIMEOUT, Etcd::connect(endpoint).await?.watch(keys)).await??);
    }
    for _ in 0..arguments.unread_watchers {
        let mut etcd = Etcd::connect_with_window(endpoint, UNREAD_WINDOW_BYTES).await?;
        streams.push(tokio::time::timeout(ANSWER_TIMEOUT, etcd.watch(repeat_n(Bytes::from_static(KEY), 1))).await??);
    }
    Ok(streams)
}

pub async fn run(arguments: &Arguments, watchers: usize, leader: String) -> Result<(), Failure> {
    let Arguments { watched_writes, value_bytes, watches_each, .. } = *arguments;
    let interval = Duration::try_from_secs_f64(1.0 / arguments.rate.expect("--watchers requires --rate"))?;
    let mut all = arguments.endpoints.iter();
    let endpoints = match arguments.watch_on {
        Nodes::Leader => vec![&leader],
        Nodes::Follower => vec![all.find(|endpoint| **endpoint != leader).ok_or("--endpoints names no follower")?],
        Nodes::All => all.collect(),
    };
    let mut streams = Vec::new();
    for endpoint in endpoints.iter().cycle().take(watchers) {
        let keys = repeat_n(Bytes::from_static(KEY), watches_each as usize);
        streams.push(tokio::time::timeout(ANSWER_TIMEOUT, Etcd::connect(endpoint).await?.watch(keys)).await??);
    }
    let begun = Instant::now();
    let tasks: Vec<_> =
        streams.into_iter().map(|stream| tokio::spawn(receive(stream, watches_each, watched_writes, begun))).collect();
    let write = move || write_paced(&leader, watched_writes, value_bytes, interval, begun);
    let writes = tokio::task::spawn_blocking(write).await??;
    let mut events = Vec::new();
    for task in tasks {
        events.push(task.await??);
    }
    println!("{}", serde_json::to_string(&(writes, events))?);
    Ok(())
}

/// Returns fewer than `count` events after a timeout.
async fn receive(mut stream: Responses, watches: u32, count: u32, begun: Instant) -> Result<Vec<(i64, u128)>, Failure> {
    let (mut events, mut copies) = (Vec::new(), BTreeMap::<i64, u32>::new());
    while events.len() < count as usize {
        let Ok(response) = tokio::time::timeout(ANSWER_TIMEOUT, stream.next::<WatchResponse>()).await else { break };
        let arrived_us = begun.elapsed().as_micros();
        for revision in response?.ok_or("the server ended a watch")?.revisions() {
            let copies = copies.entry(revision).or_default();
            *copies += 1;
            if copies.is_multiple_of(watches) {
                events.push((revision, arrived_us));
            }
        }
    }
    Ok(events)
}

/// The writer has its own runtime, so the watchers can't delay an acknowledgement.
#[tokio::main(flavor = "current_thread")]
async fn write_paced(
    leader: &str,
    count: u32,
    value_bytes: usize,
    interval: Duration,
    begun: Instant,
) -> Result<Vec<(i64, u128, u128)>, Failure> {
    let (mut client, mut writes) = (Etcd::connect(leader).await?, Vec::new());
    for number in 0..count {
        tokio::time::sleep_until((begun + interval * number).into()).await;
        let sent_us = begun.elapsed().as_micros();
        let revision =
            tokio::time::timeout(ANSWER_TIMEOUT, client.put(Bytes::from_static(KEY), vec![b'v'; value_bytes].into()))
                .await??;
        writes.push((revision, sent_us, begun.elapsed().as_micros()));
    }
    Ok(writes)
}
