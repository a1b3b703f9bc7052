//! Measures the rate and latency of a cluster of three nodes in one process. There are four loads: writes, reads, 80 %
//! reads with 20 % writes, and writes from 4 threads. Each load runs in memory and on disk. Reads don't copy the value.
//!
//! `cargo bench --bench embedded` prints one row for each load. Options follow after `--`:
//!
//! | option | effect |
//! |---|---|
//! | `--seconds N` | runs each load for N seconds (default 5) |
//! | `--rounds N` | runs all loads N times in turn, and prints the medians (default 3) |
//! | `--only WORDS` | runs only the loads whose printed name contains these words |
//! | `--spin-us N` | sets how long a thread polls for the next event before it sleeps (default: measured at start) |

use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use raftkv::base::Random;
use raftkv::node::EmbeddedClient;

use self::cluster::{FilledCluster, StorageKind, VALUE_BYTES, keys};

mod cluster;

#[derive(Clone, Copy)]
struct Row {
    name: &'static str,
    threads: u64,
    read_share: f64,
}

const ROWS: [Row; 4] = [
    Row { name: "write", threads: 1, read_share: 0.0 },
    Row { name: "read", threads: 1, read_share: 1.0 },
    Row { name: "mixed 80R/20W", threads: 1, read_share: 0.8 },
    Row { name: "write, 4 threads", threads: 4, read_share: 0.0 },
];

/// The results of one run of a load.
struct Figures {
    rate: f64,
    p50_us: f64,
    p99_us: f64,
}

fn main() {
    let seconds = option("--seconds").unwrap_or(5);
    let rounds = option("--rounds").unwrap_or(3);
    for storage in StorageKind::ALL {
        let wanted = |row: &Row| words("--only").is_none_or(|words| name_of(storage, row).contains(&words));
        if !ROWS.iter().any(wanted) {
            continue;
        }
        let cluster = FilledCluster::start(storage, option("--spin-us").map(Duration::from_micros));
        let mut figures: Vec<Vec<Figures>> = ROWS.iter().map(|_| Vec::new()).collect();
        for _ in 0..rounds {
            for (row, figures) in ROWS.iter().zip(&mut figures).filter(|(row, _)| wanted(row)) {
                figures.push(run(&cluster, *row, Duration::from_secs(seconds)));
            }
        }
        for (row, figures) in ROWS.iter().zip(&figures).filter(|(row, _)| wanted(row)) {
            let median = |value: fn(&Figures) -> f64| {
                let mut values: Vec<f64> = figures.iter().map(value).collect();
                values.sort_by(f64::total_cmp);
                values[values.len() / 2]
            };
            let (rate, p50, p99) = (median(|f| f.rate), median(|f| f.p50_us), median(|f| f.p99_us));
            let name = name_of(storage, row);
            println!("{name:25} {rate:>10.0}/s  p50 {p50:>8.2} us  p99 {p99:>8.2} us");
        }
    }
}

fn name_of(storage: StorageKind, row: &Row) -> String {
    format!("{} {}", storage.name(), row.name)
}

fn words(option: &str) -> Option<String> {
    std::env::args().skip_while(|argument| argument != option).nth(1)
}

fn option(name: &str) -> Option<u64> {
    words(name).and_then(|value| value.parse().ok())
}

fn run(cluster: &FilledCluster, row: Row, duration: Duration) -> Figures {
    let began = Instant::now();
    let histograms: Vec<Histogram<u64>> = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..row.threads)
            .map(|thread| {
                let mut client = cluster.leader_client();
                scope.spawn(move || closed_loop(&mut client, row.read_share, thread, duration))
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().expect("the thread does not panic")).collect()
    });
    let elapsed = began.elapsed();
    let mut all = Histogram::new(3).expect("3 digits are allowed");
    for histogram in histograms {
        all.add(histogram).expect("the histograms resize themselves");
    }
    let us = |quantile| all.value_at_quantile(quantile) as f64 / 1000.0;
    Figures { rate: all.len() as f64 / elapsed.as_secs_f64(), p50_us: us(0.5), p99_us: us(0.99) }
}

/// Sends one request at a time, and each request as soon as the previous answer has arrived. Returns the latencies in
/// nanoseconds: the time from the previous answer to this one.
fn closed_loop(client: &mut EmbeddedClient, read_share: f64, seed: u64, duration: Duration) -> Histogram<u64> {
    let mut histogram = Histogram::new(3).expect("3 digits are allowed");
    let mut random = Random::new(seed);
    // Chooses random keys before the measurement, and stores them next to each other in memory. Otherwise, the
    // latencies would include the time to choose a key and to load it from memory.
    let keys = keys();
    let drawn: Vec<_> = (0..4 * keys.len()).map(|_| keys[random.below(keys.len() as u64) as usize]).collect();
    let mut drawn = drawn.iter().cycle();
    let value = Bytes::from(vec![b'w'; VALUE_BYTES]);
    let reads_of_a_million = (read_share * 1e6) as u64;
    let mut began = Instant::now();
    let end = began + duration;
    loop {
        let key = drawn.next().expect("a cycle has no end");
        if random.below(1_000_000) < reads_of_a_million {
            let length = client.get_with(key, |value| value.map(<[u8]>::len)).expect("a healthy cluster answers");
            assert_eq!(std::hint::black_box(length), Some(VALUE_BYTES));
        } else {
            client.put(key.to_vec(), value.clone()).expect("a healthy cluster answers");
        }
        let answered = Instant::now();
        histogram.record((answered - began).as_nanos() as u64).expect("the histogram resizes itself");
        if answered >= end {
            return histogram;
        }
        began = answered;
    }
}
