//! Records paced writes and their events for `compare watch`, which checks them. As with raftkv, one thread writes and
//! another thread drives all watchers.
//!
//! The output is JSON: `[[[revision, sent_us, acknowledged_us], ...], [events of a watcher, ...]]`. Each event is
//! `[revision, arrived_us]`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::ValueEnum;

use crate::Arguments;
use crate::etcd::{Etcd, WatchResponse};
use crate::grpc::{Failure, Responses};

const KEY: &[u8] = b"watched";
/// The timeout for each answer and each event.
const PATIENCE: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Nodes {
    Leader,
    Follower,
    All,
}

pub async fn run(arguments: &Arguments, watchers: usize, leader: String) -> Result<(), Failure> {
    let Arguments { watched_writes, value_bytes, .. } = *arguments;
    let interval = Duration::try_from_secs_f64(1.0 / arguments.rate.expect("--watchers requires --rate"))?;
    let mut all = arguments.endpoints.iter();
    let endpoints = match arguments.watch_on {
        Nodes::Leader => vec![&leader],
        Nodes::Follower => vec![all.find(|endpoint| **endpoint != leader).ok_or("--endpoints names no follower")?],
        Nodes::All => all.collect(),
    };
    let mut streams = Vec::new();
    for endpoint in endpoints.iter().cycle().take(watchers) {
        streams.push(
            tokio::time::timeout(PATIENCE, Etcd::connect(endpoint).await?.watch(Bytes::from_static(KEY))).await??,
        );
    }
    let begun = Instant::now();
    let tasks: Vec<_> =
        streams.into_iter().map(|stream| tokio::spawn(receive(stream, watched_writes, begun))).collect();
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
async fn receive(mut stream: Responses, count: u32, begun: Instant) -> Result<Vec<(i64, u128)>, Failure> {
    let mut events = Vec::new();
    while events.len() < count as usize {
        let Ok(response) = tokio::time::timeout(PATIENCE, stream.next::<WatchResponse>()).await else { break };
        let arrived_us = begun.elapsed().as_micros();
        events.extend(response?.ok_or("etcd ended a watch")?.revisions().map(|revision| (revision, arrived_us)));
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
            tokio::time::timeout(PATIENCE, client.put(Bytes::from_static(KEY), vec![b'v'; value_bytes].into()))
                .await??;
        writes.push((revision, sent_us, begun.elapsed().as_micros()));
    }
    Ok(writes)
}
