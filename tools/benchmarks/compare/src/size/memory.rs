//! Measures the resident memory of one node: beside Redis for several sizes of values, and after many deletes.

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use limit::leftovers::directory_in;
use raftkv_api::Operation;
use raftkv_base::Random;

use super::{Arguments, LOOK, SETTLING, VALUE_BYTES, fill};
use crate::programs::Programs;
use crate::setup::Setup;
use crate::systems::{Running, System};
use crate::table::{number, row, table};

/// Sizes at, below and between the size classes of both allocators.
const VALUE_SIZES: [usize; 8] = [100, 250, 1000, 1024, 3000, 4096, 10_000, 102_400];
const KEYS_MAX: u64 = 4_000_000;
const DELETES_WATCHED: Duration = Duration::from_secs(60);
const DELETES_IN_LIST: usize = 1000;

fn resident_megabytes(running: &Running) -> io::Result<f64> {
    Ok(running.resident_bytes()? / 1e6)
}

/// Redis has no history, so the node keeps none.
pub fn beside_redis(arguments: &Arguments, setup: &Setup<'_>) -> io::Result<String> {
    let mut rows = Vec::new();
    for value_bytes in VALUE_SIZES {
        let keys = (arguments.data_bytes() / value_bytes as u64).min(KEYS_MAX);
        let weigh = |system: &System| {
            let directory = directory_in(setup.directory())?;
            let running = match system {
                System::Raftkv => Running::cluster(&setup.programs, directory.path(), 1, &["--history-mib=0".into()])?,
                _ => Running::start(*system, &setup.programs, directory.path())?,
            };
            fill(&running, keys, value_bytes)?;
            std::thread::sleep(SETTLING);
            resident_megabytes(&running).map(number)
        };
        let label = format!("{} values of {} bytes", number(keys as f64), number(value_bytes as f64));
        rows.push(row(&label, setup.systems.iter().map(weigh).collect::<io::Result<Vec<_>>>()?));
    }
    Ok(table(&format!("memory, MB | {}", setup.system_names()), &rows))
}

/// Deletes nine of ten keys in random order, with the default history.
pub fn after_deletes(arguments: &Arguments, programs: &Programs, directory: &Path) -> io::Result<String> {
    let directory = directory_in(directory)?;
    let node = Running::cluster(programs, directory.path(), 1, &[])?;
    fill(&node, arguments.keys(), VALUE_BYTES)?;
    let before = resident_megabytes(&node)?;
    let (mut ranks, mut random) = (Vec::from_iter(0..arguments.keys()), Random::new(1));
    ranks.sort_by_cached_key(|_| random.next());
    let mut client = node.client();
    for list in ranks[ranks.len() / 10..].chunks(DELETES_IN_LIST) {
        let delete = |rank: &u64| Operation::Delete { key: format!("load/{rank:011}").into() };
        client.write_all(&Vec::from_iter(list.iter().map(delete))).map_err(io::Error::other)?;
    }
    let (deleted, mut third_after) = (Instant::now(), None);
    while deleted.elapsed() < DELETES_WATCHED {
        if resident_megabytes(&node)? <= before / 3.0 {
            third_after.get_or_insert(deleted.elapsed());
        }
        std::thread::sleep(LOOK);
    }
    let third_after = third_after.map_or("not reached".to_string(), |time| format!("{:.1} s", time.as_secs_f64()));
    let [before, after] = [before, resident_megabytes(&node)?].map(number);
    Ok(format!(
        "\n| memory before the deletes, MB | a minute after them, MB | a third of it after |\n|---|---|---|\n\
         | {before} | {after} | {third_after} |\n"
    ))
}
