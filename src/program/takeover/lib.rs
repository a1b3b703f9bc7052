//! Takes over the data directories of a stopped etcd. It runs before the node starts, and leaves an ordinary data directory.
//!
//! No member coordinates. Each member asks all others for their status, again and again, and takes these steps:
//!
//! | step | when | action |
//! |---|---|---|
//! | report | at the start | locks etcd's files, tries the fence, reads the files, converts the database, and checks the limits |
//! | decide | all members have reported | computes the plan, a pure function of the reports |
//! | stage | it has the plan's image | writes the node's files into a folder beside etcd's |
//! | fence | all members have staged this plan | keeps etcd from starting on the directory |
//! | publish | all have also fenced, or a member that has seen this calls | moves the node's files into place |
//!
//! The new cluster id is a hash of the reports, and so names the plan. If etcd runs again on a directory without a fence, that
//! report changes, and all members stage again. A fenced member can do so, too, because etcd's files stay. Once all members have
//! staged and fenced, no report can change. So at most one plan is ever published, and it has etcd's last state.
//!
//! | module | content |
//! |---|---|
//! | `etcd/` | reads etcd's files, and makes the report |
//! | `image` | the converted database in a temporary file |
//! | `report` | the messages between the members |
//! | `decision`, `plan` | choose the database; name the new cluster and its members |
//! | `refusal` | the reasons why the reports give no plan |
//! | `protocol`, `port` | ask the other members; answer them |
//! | `steps` | the steps above |
//! | `outdated` | tells an outdated member from a node without its volume |
//! | `rehearsal` | the checks of the data, on a snapshot of a running etcd |
//! | `decoders` | the entry points for fuzz tests |
//! | `error` | why a takeover ends |
//!
//! [`TakeoverDirectory`] makes each step safe across a crash. This crate never applies an entry of etcd's log, never changes a
//! file of etcd, and never speaks etcd's peer protocol.

mod decision;
#[doc(hidden)]
pub mod decoders;
mod error;
mod etcd;
mod image;
mod outdated;
mod plan;
mod port;
mod protocol;
mod refusal;
mod rehearsal;
mod report;
mod steps;

use std::net::TcpListener;
use std::path::Path;

pub use error::TakeoverError;
use etcd::{EtcdFiles, fence_outdated_log};
use raftkv_base::url::Url;
use raftkv_disk::TakeoverDirectory;
use raftkv_tls::Certificates;
pub use refusal::PlanRefusal;
pub use rehearsal::{DirectoryContent, Rehearsal, RehearsalSettings, rehearse, rehearse_directory};
pub use report::EtcdMember;

/// The settings of the node that will run on the directory.
pub struct TakeoverSettings<'a> {
    pub data_dir: &'a Path,
    /// The folder of etcd's log, if the flags name one.
    pub wal_dir: Option<&'a Path>,
    pub cluster_name: &'a str,
    pub segment_bytes: u64,
    /// For dialing a peer URL with TLS.
    pub dial_certificates: Option<Certificates>,
    /// `None`: the peer port is plain.
    pub port_certificates: Option<Certificates>,
    /// Binds the peer port.
    pub bind: &'a dyn Fn() -> Result<Vec<TcpListener>, String>,
    /// Says why the node could not run. It is called before any change.
    pub check: &'a dyn Fn(&Requirements) -> Result<(), String>,
}

/// The demands that etcd's data make on the node.
pub struct Requirements {
    /// The memory for the keys, their values and the leases.
    pub data_bytes: u64,
    pub has_authentication: bool,
    /// The peer URLs of all other members.
    pub peer_urls: Vec<Url>,
    /// The peer URLs of this member in etcd's data.
    pub own_urls: Vec<Url>,
    /// The first peer URL of each other started member. A node dials only that URL.
    pub dialed_urls: Vec<Url>,
}

/// Takes over etcd's data if the directory has any, and fences it then. Waits for the other members without a time limit.
pub fn take_over(settings: &TakeoverSettings<'_>) -> Result<TakeoverDirectory, TakeoverError> {
    let directory = TakeoverDirectory::open(settings.data_dir, settings.wal_dir)?;
    if directory.has_node() {
        if settings.wal_dir.is_some() {
            fence_outdated_log(&directory);
        }
        return Ok(directory);
    }
    let files = EtcdFiles::lock(&directory)?;
    directory.check_movable()?;
    let Some(files) = files else {
        directory.fence_unused_files()?;
        return Ok(directory);
    };
    let tried = directory.try_fence().map_err(TakeoverError::from);
    let result = tried.and_then(|()| steps::run(settings, &directory, &files));
    // An etcd that already waits for these locks has passed the fence. So they stay until the process ends.
    std::mem::forget(files);
    result.map_err(|error| error.with_consequence(&directory))?;
    Ok(directory)
}
