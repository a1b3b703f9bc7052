//! Criterion's benchmarks of a request's latency through a whole embedded cluster of three nodes, in memory and on disk.
//!
//! `cargo bench --bench latency` runs all of them, and `cargo bench --bench latency -- memory` only those in memory.

use std::hint::black_box;
use std::time::Duration;

use bytes::Bytes;
use criterion::{Criterion, criterion_group, criterion_main};
use raftkv::api::{Operation, Request};
use raftkv::node::EmbeddedClient;

use self::cluster::{FilledCluster, KEY_BYTES, StorageKind, VALUE_BYTES, keys};

mod cluster;

/// Puts and gets take turns in a pipeline of this length.
const PIPELINE_REQUESTS: usize = 64;
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

fn latency(criterion: &mut Criterion) {
    let (keys, value) = (keys(), Bytes::from(vec![b'w'; VALUE_BYTES]));
    let mut keys = keys.iter().cycle();
    let mut next_key = || keys.next().expect("a cycle has no end");
    for storage in StorageKind::ALL {
        let cluster = FilledCluster::start(storage, None);
        let mut client = cluster.leader_client();
        let mut group = criterion.benchmark_group(storage.name());
        group.bench_function("put", |bencher| {
            bencher.iter(|| client.put(next_key().to_vec(), value.clone()).expect("a healthy cluster answers"))
        });
        group.bench_function("get", |bencher| {
            bencher.iter(|| client.get(next_key()).expect("a healthy cluster answers").expect("the key exists"))
        });
        group.bench_function(format!("pipeline of {PIPELINE_REQUESTS} puts and gets"), |bencher| {
            bencher.iter(|| run_mixed_pipeline(&mut client, &mut next_key, &value))
        });
    }
}

/// Sends all requests, and then waits for all answers. Unlike a connection, an embedded client does not order its gets after its puts.
fn run_mixed_pipeline<'a>(
    client: &mut EmbeddedClient,
    mut next_key: impl FnMut() -> &'a [u8; KEY_BYTES],
    value: &Bytes,
) {
    for number in 0..PIPELINE_REQUESTS {
        let key = Bytes::copy_from_slice(next_key());
        let request = if number % 2 == 0 {
            Request::Write(Operation::Put { key, value: value.clone() })
        } else {
            Request::Get { key, revision: None }
        };
        client.send(request, true).expect("the node runs");
    }
    for _ in 0..PIPELINE_REQUESTS {
        let (_, reply) = client.receive(REPLY_TIMEOUT).expect("a healthy cluster answers");
        black_box(reply.result.expect("a healthy cluster refuses nothing"));
    }
}

criterion_group!(benchmarks, latency);
criterion_main!(benchmarks);
