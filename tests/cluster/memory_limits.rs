//! Real nodes whose memory is smaller than before: while they run, at a start, and when they join.

use std::fs;
use std::path::Path;
use std::time::Duration;

use raftkv::api::{ErrorCode, StoredData};

use crate::common::site::eventually;
use crate::common::{Processes, secluded, small_file_system};

const MIB: u64 = 1024 * 1024;

fn storage(cluster: &Processes, node: usize) -> Option<StoredData> {
    cluster.client().storage(&cluster.address(node)).ok()
}

/// Files in a private mount take the place of the control groups, in both versions.
#[test]
fn a_member_learns_the_changing_memory_limit_of_another_member() {
    let name = "memory_limits::a_member_learns_the_changing_memory_limit_of_another_member";
    secluded::run(name, secluded::MOUNTS, || {
        let groups = Path::new("/sys/fs/cgroup");
        small_file_system::mount("size=1m", groups).unwrap();
        fs::create_dir(groups.join("memory")).unwrap();
        let limit_to = |mib: u64| {
            for file in ["memory.max", "memory/memory.limit_in_bytes"] {
                fs::write(groups.join(file), (mib * MIB).to_string()).unwrap();
            }
        };
        limit_to(500);
        let mut cluster = Processes::prepare(2);
        cluster.add_options(1, &["--data-mib", "450"]);
        cluster.start_all();
        for (memory_mib, data_mib) in [(500, 244), (450, 194), (600, 344)] {
            limit_to(memory_mib);
            eventually("the limits are in force", || {
                storage(&cluster, 1).is_some_and(|other| other.data_bytes_max == data_mib * MIB)
                    && storage(&cluster, 2).is_some_and(|own| own.memory_bytes_max == Some(memory_mib * MIB))
            });
        }
        cluster.await_log(2, "the limit on the memory has changed from 450 MiB to 600 MiB; data: at most 344 MiB", 1);
        let mut client = cluster.client_of(&[1, 2], Duration::from_millis(500));
        eventually("a put passes", || client.put("kept", "value").is_ok());
        limit_to(1);
        eventually("puts are refused", || client.put("new", "value").is_err_and(|error| error.is(ErrorCode::NoSpace)));
        assert!(cluster.client().get("kept").unwrap().is_some());
        limit_to(500);
        eventually("a put passes again", || client.put("new", "value").is_ok());
    });
}
