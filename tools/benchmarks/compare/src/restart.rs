//! Measures the memory of many keys, and the time of a restart with them. Only one system runs at a time.
//!
//! All processes are killed, so that a start has only the data on the disk. A restart ends with the answer to a
//! linearizable read, which waits until all committed entries are applied.

use std::io;
use std::time::Instant;

use clap::Args;

use crate::cluster::Cluster;
use crate::gateway::{KeySet, await_key, retry};
use crate::generator::{self, VALUE_BYTES};
use crate::options::Comparison;
use crate::redis::connection::Connection;
use crate::setup::Setup;
use crate::systems::{Running, System};
use crate::table::{cell_of, number, row, table};

#[derive(Args, Debug)]
pub struct Arguments {
    /// Number of keys, each with a value of 128 bytes
    #[arg(long, value_name = "COUNT", default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    keys: u64,
    #[command(flatten)]
    comparison: Comparison,
}

enum FilledStore {
    Cluster(Cluster),
    Redis(Running),
}

pub fn run(Arguments { keys, comparison }: &Arguments) -> io::Result<()> {
    let setup = Setup::new(comparison, &[System::Raftkv, System::Etcd, System::Redis])?;
    let mut stores = Vec::new();
    let mut megabytes = Vec::new();
    for system in &setup.systems {
        eprintln!("{}: writing {keys} keys", system.name());
        let mut store = FilledStore::start(*system, &setup, *keys)?;
        megabytes.push(number(store.running().resident_bytes()? / 1e6));
        store.running().kill_all();
        stores.push(store);
    }
    let rounds = setup.turns.measure("restart", &mut stores, |store, _| store.start_ms(*keys))?;
    let rows =
        [row("memory of a node, measured once, MB", megabytes), row("restart, ms", rounds.into_iter().map(cell_of))];
    setup.report(&table(&format!("{} keys | {}", number(*keys as f64), setup.system_names()), &rows))
}

impl FilledStore {
    fn start(system: System, setup: &Setup<'_>, keys: u64) -> io::Result<FilledStore> {
        if system == System::Redis {
            let redis = Running::start(system, &setup.programs, setup.directory())?;
            generator::fill(&redis.endpoint(), keys, VALUE_BYTES)?;
            return Ok(FilledStore::Redis(redis));
        }
        let cluster = Cluster::start(system, &setup.programs, setup.directory(), None)?;
        KeySet::LOAD.fill(&cluster.http_addresses[cluster.leader()?], keys)?;
        cluster.http_addresses.iter().try_for_each(|gateway| await_key(gateway, keys - 1))?;
        Ok(FilledStore::Cluster(cluster))
    }

    fn running(&mut self) -> &mut Running {
        match self {
            FilledStore::Cluster(cluster) => &mut cluster.running,
            FilledStore::Redis(redis) => redis,
        }
    }

    /// Starts the killed processes, measures until the first of them answers, and kills them again.
    fn start_ms(&mut self, keys: u64) -> io::Result<f64> {
        let begun = Instant::now();
        self.running().start_all_again()?;
        match self {
            FilledStore::Cluster(cluster) => await_key(&cluster.http_addresses[0], keys - 1)?,
            FilledStore::Redis(redis) => {
                retry(|| Connection::to(&redis.addresses[0])?.require(&["DBSIZE"], &keys.to_string()))?
            }
        }
        let elapsed = begun.elapsed();
        self.running().kill_all();
        Ok(elapsed.as_secs_f64() * 1000.0)
    }
}
