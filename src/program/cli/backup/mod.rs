//! `raftkv backup`: writes an image of the cluster's data to a file, once or as a service.
//!
//! The crate `backup` does the work. This module has the arguments, the prompts, the output and the exit statuses.
//!
//! | file | content |
//! |---|---|
//! | `service` | runs the services of `--every` and `--follow` |
//! | `etcd_format` | `--format etcd`, from a cluster or from a backup |
//! | `report` | prints the result of a backup |
//! | `verify`, `restore` | the commands with these names |
//! | `file` | opens the backup that an argument names |
//! | `restore_points` | the choice of users and the messages of point-in-time recovery |
//! | `key_args` | the options, files and prompts for the key of an encrypted backup |

mod etcd_format;
pub(crate) mod file;
pub(crate) mod key_args;
mod report;
pub(crate) mod restore;
pub(crate) mod restore_points;
mod service;
pub(crate) mod verify;

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{ArgGroup, Args, ValueEnum};
use raftkv_backup::continuous::CHANGES_BYTES_MIN;
use raftkv_backup::encryption::Encryption;
use raftkv_backup::new_file::IfExists;
use raftkv_backup::{Backup, BackupError, Cancellation, Download, ReadObserver, retry_on_node_failure};
use raftkv_client::Client;

use self::file::TerminalObserver;
use self::key_args::KeyArgs;
use self::restore_points::UsersArgs;
use crate::Exit;
use crate::arguments::client::{TransferArgs, time_within};
use crate::input::interrupt::Interrupt;
use crate::output::destination::Destination;
use crate::output::progress::Waiting;
use crate::output::{destination, print_error};
use crate::when::When;

/// The longest interval of the service: 366 days.
const INTERVAL_SECONDS_MAX: u64 = 366 * 86_400;

/// Writes all keys and values to a file while the cluster runs
#[derive(Args, Debug)]
#[command(group = ArgGroup::new("service").args(["every", "follow"]).multiple(true))]
#[command(group = ArgGroup::new("target_directory").args(["directory", "follow"]))]
#[command(after_help = "\
The backup shows the data at one moment. It includes every write that was acknowledged before the command began. Any \
node can provide the backup. The command asks the followers before the leader.

Examples:
  raftkv backup monday.backup
  raftkv backup - | ssh archive 'cat > monday.backup'
  raftkv backup --passphrase monday.backup
  mkdir -p /var/backups/raftkv && raftkv backup --every 6h --keep 14 --directory /var/backups/raftkv
  raftkv backup --follow /var/backups/changes --keep 7       keeps every change, to restore any moment
  raftkv backup --format etcd monday.db                      for etcdutl snapshot restore
  raftkv backup --format etcd --from monday.backup monday.db
  raftkv verify monday.backup                                checks every byte
  raftkv restore monday.backup --data-dir new                makes a new cluster from it

raftkv manual backups explains the service, encryption, and how to restore.

Exit status: 0 the backup is complete and durable, 1 it can't be written, 3 no node can provide it. With --every or \
--follow: 0 the service was stopped by a signal, 1 it can't start or log in, or the directory of --follow has another \
cluster's data.")]
pub struct BackupArgs {
    /// The new file. A plain word needs an ending or a folder, as in monday.backup or ./monday. `-` writes to standard output
    #[arg(required_unless_present = "service", conflicts_with = "service")]
    #[arg(value_parser = PathBufValueParser::new().try_map(refuse_command_word))]
    file: Option<PathBuf>,

    /// Replace the file if it exists. The old one stays until the new one is complete
    #[arg(long, conflicts_with = "service")]
    force: bool,

    /// The format of the file. Both etcdutl and raftkv can restore the format etcd. That format can't be encrypted
    #[arg(long, value_enum, default_value_t = BackupFormat::Raftkv, conflicts_with = "service")]
    format: BackupFormat,

    /// With --format etcd: convert this file or directory of raftkv backup, and ask no cluster. `-` reads standard input
    #[arg(long, value_name = "BACKUP", conflicts_with = "service")]
    from: Option<PathBuf>,

    /// With a directory of backup --follow: the moment, as a revision, a duration such as 10m, or a date [default: the latest]
    #[arg(long, value_name = "WHEN", requires = "from", conflicts_with = "service")]
    to: Option<When>,

    #[command(flatten)]
    users: UsersArgs,

    /// Run as a continuous backup: write a full backup and every later change to this directory. The directory must
    /// exist
    #[arg(long, value_name = "DIR")]
    follow: Option<PathBuf>,

    /// With --follow: fewer changes than this never cause a further base. Tests lower it
    #[arg(long, hide = true, default_value_t = CHANGES_BYTES_MIN)]
    changes_bytes_min: u64,

    /// Run as a service, and make a full backup at this interval, such as 30m, 6h or 1d [default with --follow: 1d]
    #[arg(long, value_name = "TIME", value_parser = interval, requires = "target_directory")]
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum BackupFormat {
    Raftkv,
    Etcd,
}

impl BackupArgs {
    pub fn is_service(&self) -> bool {
        self.every.is_some() || self.follow.is_some()
    }

    fn if_exists(&self) -> IfExists {
        if self.force { IfExists::Replace } else { IfExists::Refuse }
    }

    /// The encryption of the new file. With `--from`, a key belongs to the old file.
    fn output_encryption(&self) -> Result<Encryption, String> {
        match (self.format, &self.from) {
            (BackupFormat::Raftkv, None) => self.encryption.for_writing(),
            (BackupFormat::Raftkv, Some(_)) => Err("--from converts a backup, so it needs --format etcd".to_string()),
            (BackupFormat::Etcd, None) if self.encryption.is_requested() => Err(etcd_format::NO_ENCRYPTION.to_string()),
            (BackupFormat::Etcd, _) => Ok(Encryption::None),
        }
    }
}

/// A person who guesses a subcommand would write all data to a file with that name, and make the last backup look fresh.
fn refuse_command_word(file: PathBuf) -> Result<PathBuf, String> {
    // A scheduled job may replace its file with --force, or write into a named pipe. Without --force, no file is replaced.
    if file.exists() {
        return Ok(file);
    }
    file.to_str().and_then(about_command_word).map_or(Ok(file), Err)
}

/// The advice for a word that could be a subcommand: it has only letters, and perhaps hyphens between them.
pub fn about_command_word(word: &str) -> Option<String> {
    let word = word.trim();
    let is_word = word.split('-').all(|part| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphabetic()));
    is_word.then(|| {
        format!(
            "raftkv backup has no subcommands; raftkv status shows the last backup, and raftkv verify and raftkv restore read one; \
             to write a file with this name, use ./{word}"
        )
    })
}

fn interval(text: &str) -> Result<Duration, String> {
    time_within(Duration::from_secs(1)..=Duration::from_secs(INTERVAL_SECONDS_MAX))(text)
}

fn backup_count(text: &str) -> Result<usize, String> {
    text.parse().ok().filter(|count| *count > 0).ok_or_else(|| "use a whole number of backups, 1 or more".to_string())
}

pub fn run(args: BackupArgs) -> Exit {
    let destination = args.file.as_deref().map(Destination::claim);
    if destination.as_ref().is_some_and(Destination::is_terminal) {
        print_error("a backup is no text for a terminal; name a file, or send the output into a pipe or a file");
        return Exit::Usage;
    }
    // Before the signals are caught, so that they still end a prompt for a passphrase.
    let encryption = match args.output_encryption() {
        Ok(encryption) => encryption,
        Err(why) => {
            destination::give_up();
            print_error(&why);
            return Exit::Usage;
        }
    };
    if let (Some(source), Some(destination)) = (&args.from, &destination) {
        return etcd_format::convert(&args, source, destination);
    }
    let interrupt = match Interrupt::watch() {
        Ok(interrupt) => interrupt,
        Err(exit) => return exit,
    };
    let mut client = args.cluster.client(&interrupt);
    let cancellation = Cancellation::new(interrupt.flag());
    let Some(destination) = destination else { return service::run(&args, client, encryption, cancellation) };
    let result = store(&args, &destination, &mut client, &encryption, &cancellation);
    finish(&args, &destination, &result, &interrupt)
}

fn finish(
    args: &BackupArgs,
    destination: &Destination,
    result: &Result<Backup, BackupError>,
    interrupt: &Interrupt,
) -> Exit {
    if result.is_err() {
        destination::give_up();
    }
    let exit = report::print(result, args.json, destination.shares_stdout());
    interrupt.reraise();
    exit
}

fn store(
    args: &BackupArgs,
    destination: &Destination,
    client: &mut Client,
    encryption: &Encryption,
    cancellation: &Cancellation,
) -> Result<Backup, BackupError> {
    // A pipe or a device keeps a part of each attempt, and does not say whether anybody stores the backup.
    let is_stream = destination.is_stream();
    let mut attempt = |failed: &[String]| {
        // Before the image, so that a wrong path costs the cluster no work.
        let file = destination.open(args.if_exists())?;
        let waiting = Waiting::new(client);
        let mut download = Download::begin(client, failed)?;
        drop(waiting);
        let stored = match args.format {
            BackupFormat::Raftkv => {
                let progress = Some(TerminalObserver.begin_task("backup"));
                download.save(file, destination.name(), encryption, cancellation, progress)?
            }
            BackupFormat::Etcd => download.save_for_etcd(etcd_format::output(args, destination, file), cancellation)?,
        };
        if !is_stream && let Err(error) = download.confirm() {
            print_error(&format!("the backup is complete, but raftkv status will not show it: {}", error.message()));
        }
        Ok(stored)
    };
    if is_stream { attempt(&[]) } else { retry_on_node_failure(print_error, attempt) }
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
