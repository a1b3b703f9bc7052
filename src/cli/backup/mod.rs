//! `raftkv backup`: writes an image of the cluster's data to a file, once or again and again.
//!
//! | file | content |
//! |---|---|
//! | `copy` | gets an image from a node, and checks it |
//! | `service` | `--every`: makes backups for as long as it runs |
//! | `continuous` | `--follow`: keeps a base and every later change, and restores any moment |
//! | `names` | the names of the service's files |
//! | `directory`, `inventory` | notice that a service has lost its directory, or a file |
//! | `relogin` | reads the secret of a service again |
//!
//! `verify` and `restore` hold the commands with these names. `file` opens a backup for them, and `crypt` has the keys
//! of encrypted backups. `etcd` converts a snapshot of etcd, and `hash` checks the end of a file of `etcdctl snapshot save`.

pub(crate) mod continuous;
mod copy;
pub(crate) mod crypt;
mod directory;
mod etcd;
pub(crate) mod file;
mod hash;
mod inventory;
mod names;
mod relogin;
pub(crate) mod restore;
mod service;
pub(crate) mod verify;

use std::path::PathBuf;
use std::time::Duration;

use bytes::BytesMut;
use clap::{ArgGroup, Args};
use continuous::{CHANGES_BYTES_MIN, Schedule};
use copy::{Begun, Failure, begin_again};
use crypt::{Encryption, KeyArgs};
use directory::LockedDirectory;
use raftkv_base::{LogIndex, Revision, counted};
use raftkv_client::Client;
use serde_json::{Value, json};
use service::{Service, ServiceSetup};

use super::Exit;
use super::arguments::client::{TransferArgs, time_within};
use super::input::interrupt::Interrupt;
use super::output::destination::{self, Destination};
use super::output::new_file::IfExists;
use super::output::progress::Progress;
use super::output::{self, complain, emit, emit_json};

/// The longest interval of the service: 366 days.
const INTERVAL_SECONDS_MAX: u64 = 366 * 86_400;
/// The interval of `--follow` without `--every`.
const BASE_INTERVAL: Duration = Duration::from_secs(86_400);

/// Writes all keys and values to a file while the cluster runs
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("service").args(["every", "follow"]).multiple(true))]
#[command(group = ArgGroup::new("place").args(["directory", "follow"]))]
#[command(after_help = "\
The backup shows the data at one moment. It includes every write that was acknowledged before the command began. Any node \
can give it, and the leader is asked last.

Examples:
  raftkv backup monday.backup
  raftkv backup - | ssh archive 'cat > monday.backup'
  raftkv backup --passphrase monday.backup
  mkdir -p /var/backups/raftkv && raftkv backup --every 6h --keep 14 --directory /var/backups/raftkv
  raftkv backup --follow /var/backups/changes --keep 7       keeps every change, to restore any moment
  raftkv verify monday.backup                                checks every byte
  raftkv restore monday.backup --data-dir new                makes a new cluster from it

raftkv manual backups explains the service, encryption, and how to restore.

Exit status: 0 the backup is complete and durable, 1 it can't be written, 3 no node can give it. With --every or --follow: 0 \
the service was stopped by a signal, 1 it can't start or log in.")]
pub struct BackupArgs {
    /// The new file. `-` writes to standard output
    #[arg(required_unless_present = "service", conflicts_with = "service")]
    file: Option<PathBuf>,

    /// Replace the file if it exists. The old one stays until the new one is complete
    #[arg(long, conflicts_with = "service")]
    force: bool,

    /// Run as a service, and keep a base and every later change in this directory. It must exist
    #[arg(long, value_name = "DIR")]
    follow: Option<PathBuf>,

    /// With --follow: fewer changes than this never cause a further base. Tests lower it
    #[arg(long, hide = true, default_value_t = CHANGES_BYTES_MIN)]
    changes_bytes_min: u64,

    /// Run as a service, and make a backup after each such interval: 30m, 6h, 1d [default with --follow: 1d]
    #[arg(long, value_name = "TIME", value_parser = interval, requires = "place")]
    every: Option<Duration>,

    /// With --every: the directory for the backups. It must exist
    #[arg(long, value_name = "DIR", requires = "every")]
    directory: Option<PathBuf>,

    /// With --every or --follow: keep only so many backups of this cluster, and remove the oldest [default: keep all]
    #[arg(long, value_name = "COUNT", value_parser = backup_count, requires = "service")]
    keep: Option<usize>,

    #[command(flatten)]
    encryption: KeyArgs,

    #[command(flatten)]
    cluster: TransferArgs,

    /// Print the result as one JSON object. With --every or --follow: one line for each backup
    #[arg(long)]
    json: bool,
}

fn interval(text: &str) -> Result<Duration, String> {
    time_within(Duration::from_secs(1)..=Duration::from_secs(INTERVAL_SECONDS_MAX))(text)
}

fn backup_count(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|count| *count > 0).ok_or_else(|| "use a whole number of backups, 1 or more".to_string())
}

/// A complete backup.
struct Backup {
    file: String,
    index: LogIndex,
    revision: Revision,
    keys: u64,
    bytes: u64,
    /// The node that gave it.
    address: String,
}

impl Backup {
    fn new(file: String, begun: &Begun, bytes: u64) -> Backup {
        let (index, revision, keys) = (begun.index(), begun.revision(), begun.keys());
        Backup { file, index, revision, keys, bytes, address: begun.address().to_string() }
    }

    fn sentence(&self) -> String {
        let Backup { file, index, revision, keys, bytes, .. } = self;
        format!(
            "{file}: backup after entry {index}, revision {revision}, {}, {bytes} bytes",
            counted(*keys, "key", "keys")
        )
    }

    fn json(&self) -> Value {
        json!({
            "file": self.file,
            "index": self.index.0,
            "revision": self.revision.0,
            "keys": self.keys,
            "bytes": self.bytes,
            "address": self.address,
        })
    }
}

pub fn run(args: BackupArgs) -> Exit {
    let destination = args.file.as_deref().map(Destination::claim);
    if destination.as_ref().is_some_and(Destination::is_terminal) {
        complain("a backup is no text for a terminal; name a file, or send the output into a pipe or a file");
        return Exit::Usage;
    }
    // Before the signals are caught, so that they still end a question for a passphrase.
    let encryption = match args.encryption.for_writing() {
        Ok(encryption) => encryption,
        Err(why) => {
            destination::give_up();
            complain(&why);
            return Exit::Usage;
        }
    };
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let mut client = args.cluster.client(&interrupt);
    let (json, keep) = (args.json, args.keep);
    let follows = args.follow.is_some();
    if let Some(path) = args.follow.or(args.directory) {
        let option = if follows { "--follow" } else { "--directory" };
        let Ok(directory) = LockedDirectory::open(option, path).inspect_err(|why| complain(why)) else {
            return Exit::Refused;
        };
        service::logger().init();
        let setup = ServiceSetup { client, encryption, interrupt, directory, json };
        let every = args.every.unwrap_or(BASE_INTERVAL);
        if follows {
            return continuous::follow(setup, Schedule { every, keep, changes_bytes_min: args.changes_bytes_min });
        }
        return Service::new(setup, every, keep).run();
    }
    let Some(destination) = destination else { return Exit::Usage };
    let if_exists = if args.force { IfExists::Replace } else { IfExists::Refuse };
    let result = store(&destination, if_exists, &mut client, &encryption, &interrupt);
    if result.is_err() {
        destination::give_up();
    }
    let exit = report(&result, json, destination.shares_stdout());
    interrupt.pass_on();
    exit
}

fn store(
    destination: &Destination,
    if_exists: IfExists,
    client: &mut Client,
    encryption: &Encryption,
    interrupt: &Interrupt,
) -> Result<Backup, Failure> {
    // A pipe or a device keeps a part of each attempt, and does not say whether anybody stores the backup.
    let is_stream = destination.is_stream();
    let mut attempt = |failed: &[String]| {
        // Before the image, so that a wrong path costs the cluster no work.
        let file = destination.open(if_exists)?;
        let mut begun = Begun::begin(client, failed)?;
        let tally = begun.write_to(file, encryption, interrupt, Some(Progress::new("backup")))?;
        let bytes = tally.bytes;
        tally.output.publish()?;
        let stored = Backup::new(destination.name(), &begun, bytes);
        if !is_stream && let Err(error) = begun.confirm() {
            complain(&format!("the backup is complete, but raftkv status will not show it: {}", error.message()));
        }
        Ok(stored)
    };
    if is_stream { attempt(&[]) } else { begin_again(complain, attempt) }
}

/// Prints the result: to standard error if standard output has the backup.
fn report(result: &Result<Backup, Failure>, as_json: bool, to_stdout: bool) -> Exit {
    let exit = result.as_ref().map_or_else(Failure::exit, |_| Exit::Done);
    let said = match (result, as_json) {
        (Err(failure), false) => {
            complain(&failure.sentence());
            return exit;
        }
        (Ok(stored), false) if to_stdout => {
            complain(&stored.sentence());
            return exit;
        }
        (Ok(stored), false) => {
            return output::confirm(emit(format!("{}\n", stored.sentence()).as_bytes()), &stored.sentence());
        }
        (Ok(stored), true) => stored.json(),
        (Err(failure), true) => failure.json(),
    };
    if to_stdout {
        let mut line = BytesMut::new();
        output::line(&mut line, &said);
        output::tell(&line);
        return exit;
    }
    let printed = emit_json(&said);
    match result {
        Ok(stored) => output::confirm(printed, &stored.sentence()),
        Err(_) => exit.max(printed),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interval_has_a_number_and_a_unit() {
        let seconds = |text| interval(text).map(|interval| interval.as_secs());
        assert_eq!(["1s", "0.5h", "5H 60m", "1d"].map(seconds), [Ok(1), Ok(1800), Ok(21_600), Ok(86_400)]);
        for wrong in ["", "6", "h", "0h", "-1h", "367d", "99999999999999999999s", "6ü"] {
            assert!(interval(wrong).unwrap_err().contains("30m"), "{wrong:?}");
        }
    }
}
