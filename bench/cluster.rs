//! Starts the cluster that `embedded` and `latency` measure: three nodes in this process, with all keys.

use std::time::Duration;

use raftkv::base::NodeId;
use raftkv::node::embedded::Storage;
use raftkv::node::settings::Tuning;
use raftkv::node::{EmbeddedClient, EmbeddedCluster, EmbeddedSettings};
use tempfile::TempDir;

const NODES: u32 = 3;
const KEYS: usize = 10_000;
pub const KEY_BYTES: usize = 15;
pub const VALUE_BYTES: usize = 128;

/// The allocator of the program `raftkv`. [`FilledCluster::start`] also turns off huge pages, as the program does.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Clone, Copy)]
pub enum StorageKind {
    Memory,
    Disk,
}

impl StorageKind {
    pub const ALL: [StorageKind; 2] = [StorageKind::Memory, StorageKind::Disk];

    pub fn name(self) -> &'static str {
        match self {
            StorageKind::Memory => "memory",
            StorageKind::Disk => "disk",
        }
    }
}

/// Dropping it stops the nodes, and then removes their data.
pub struct FilledCluster {
    cluster: EmbeddedCluster,
    leader: NodeId,
    _directory: TempDir,
}

impl FilledCluster {
    /// `spin`: see [`Tuning::spin`].
    pub fn start(kind: StorageKind, spin: Option<Duration>) -> FilledCluster {
        #[cfg(target_os = "linux")]
        let _ = rustix::thread::disable_transparent_huge_pages(true);
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a temporary directory");
        let storage = match kind {
            StorageKind::Memory => Storage::Volatile,
            StorageKind::Disk => Storage::Directory(directory.path().to_path_buf()),
        };
        let settings =
            EmbeddedSettings { nodes: NODES, storage, tuning: Tuning { spin, ..Tuning::default() }, seed: 1 };
        let cluster = EmbeddedCluster::start(settings).expect("the cluster starts");
        let leader = cluster.wait_for_leader(Duration::from_secs(30)).expect("a leader within 30 s");
        let mut client = cluster.client(leader);
        for key in keys() {
            client.put(key.to_vec(), vec![b'v'; VALUE_BYTES]).expect("the cluster takes writes");
        }
        FilledCluster { cluster, leader, _directory: directory }
    }

    pub fn leader_client(&self) -> EmbeddedClient {
        self.cluster.client(self.leader)
    }
}

pub fn keys() -> Vec<[u8; KEY_BYTES]> {
    let key = |number| format!("key{number:012}").as_bytes().try_into().expect("3 letters and 12 digits");
    (0..KEYS).map(key).collect()
}
