//! The lasting clients: real `raftkv` processes that start once, and must work until the end of the run. Each client has a
//! thread that checks its effect, because a process that merely lives may have lost the cluster long ago.
//!
//! The clients get only the addresses of the nodes 2 and 3, which are replaced first. They must discover all other nodes.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use super::admin::Admin;
use super::clock::RunClock;

mod backup;
mod leases;
mod process;
mod watch;

pub use backup::base_interval;
use process::{ClientProcess, Launcher};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type Checked<T> = Result<T, Box<dyn Error>>;

pub trait LastingClient: Send {
    fn process(&self) -> &ClientProcess;

    /// Checks that the client does its job now.
    fn check(&mut self) -> Checked<()>;

    /// Makes the last check, and returns a sentence about the whole run.
    fn finish(&mut self) -> Checked<String>;
}

/// Starts the four clients. `addresses` are the nodes that they know.
pub fn start(
    admin: &Admin,
    addresses: &[String],
    log_directory: &Path,
    base_interval: Duration,
) -> Checked<Vec<Box<dyn LastingClient>>> {
    let launcher = Launcher { admin, servers: addresses.join(","), log_directory };
    Ok(vec![
        Box::new(watch::Watch::start(&launcher)?),
        Box::new(leases::Lock::start(&launcher)?),
        Box::new(leases::Registration::start(&launcher)?),
        Box::new(backup::Backup::start(&launcher, base_interval)?),
    ])
}

/// Checks a client until the run ends or the client fails. Returns a sentence about the result.
pub fn supervise(client: &mut dyn LastingClient, clock: &RunClock) -> Result<String, String> {
    check_until_end(client, clock).map_err(|error| {
        let process = client.process();
        clock.failure(&format!("the {}", process.name), format!("{error}; {}", process.describe()))
    })
}

fn check_until_end(client: &mut dyn LastingClient, clock: &RunClock) -> Checked<String> {
    while clock.pause(CHECK_INTERVAL) {
        client.process().check_alive()?;
        client.check()?;
    }
    client.finish()
}
