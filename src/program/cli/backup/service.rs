//! Runs `raftkv backup --every` and `--follow`: gives the service its log and its output.

use std::any::Any;
use std::io;
use std::io::{IsTerminal, Write};
use std::path::Path;
use std::time::Duration;

use log::LevelFilter;
use raftkv_backup::continuous::{BaseSchedule, FollowError};
use raftkv_backup::encryption::Encryption;
use raftkv_backup::{
    Backup, BackupError, Cancellation, LockedDirectory, PeriodicService, ProgressReporter, ReadObserver, ServiceHost,
    ServiceSetup, continuous,
};
use raftkv_client::Client;

use super::BackupArgs;
use super::file::TerminalObserver;
use super::report::{backup_json, exit_status, explain};
use crate::Exit;
use crate::output::progress::Waiting;
use crate::output::{emit_json, journal, print_error};

/// The interval of `--follow` without `--every`.
const BASE_INTERVAL: Duration = Duration::from_secs(86_400);

pub fn run(args: &BackupArgs, client: Client, encryption: Encryption, cancellation: Cancellation) -> Exit {
    let (option, path) = match (&args.follow, &args.directory) {
        (Some(path), _) => ("--follow", path),
        (None, Some(path)) => ("--directory", path),
        (None, None) => return Exit::Usage,
    };
    let name = format!("{option} {}", path.display());
    let directory = match LockedDirectory::open(name.clone(), path.clone(), warn_about_lock) {
        Ok(directory) => directory,
        Err(error) => {
            print_error(&error.to_string());
            return Exit::Refused;
        }
    };
    logger().init();
    let host = Box::new(CommandLineHost { json: args.json });
    let setup = ServiceSetup { client, encryption, cancellation, directory, host };
    let every = args.every.unwrap_or(BASE_INTERVAL);
    let ended = if args.follow.is_some() {
        let schedule = BaseSchedule { every, keep: args.keep, changes_bytes_min: args.changes_bytes_min };
        continuous::follow(setup, schedule).map_err(|error| fail(&name, &error))
    } else {
        PeriodicService::new(setup, every, args.keep).run().map_err(|error| exit_status(&error))
    };
    ended.err().unwrap_or(Exit::Done)
}

fn warn_about_lock(directory: &Path, error: &io::Error) {
    print_error(&format!("{} can't be locked ({error}); run only one backup service there", directory.display()));
}

fn fail(directory: &str, error: &FollowError) -> Exit {
    let (message, exit) = match error {
        FollowError::LoginLost(logged) => return exit_status(logged),
        FollowError::Denied(failure) => (explain(failure), exit_status(failure)),
        FollowError::Resume(why) => {
            (format!("{directory}: {why}; go on as the backup was begun, or use a new directory"), Exit::Refused)
        }
        FollowError::OtherHistory(why) => {
            let way_out = "restore the cluster from this directory, or give the present data a new directory";
            (format!("{directory}: {why}; {way_out}"), Exit::Refused)
        }
        FollowError::Io(_) => (error.to_string(), Exit::Refused),
    };
    print_error(&message);
    exit
}

struct CommandLineHost {
    json: bool,
}

impl ServiceHost for CommandLineHost {
    fn explain(&self, error: &BackupError) -> String {
        explain(error)
    }

    fn begin_waiting(&self, client: &Client) -> Box<dyn Any> {
        Box::new(Waiting::new(client))
    }

    fn begin_download(&self) -> Option<ProgressReporter> {
        io::stderr().is_terminal().then(|| TerminalObserver.begin_task("backup"))
    }

    fn on_stored(&self, backup: &Backup) {
        if self.json {
            emit_json(&backup_json(backup));
        }
    }
}

/// Each line has the time in UTC and the level, like the log of a node.
fn logger() -> env_logger::Builder {
    let mut builder = env_logger::Builder::new();
    let filters = std::env::var("RUST_LOG").unwrap_or_default();
    builder.filter_level(LevelFilter::Info).parse_filters(&filters);
    builder.parse_write_style(&std::env::var("RUST_LOG_STYLE").unwrap_or_default());
    builder.format(|out, record| {
        let line = format!("{} {:5} {}", out.timestamp_millis(), record.level(), record.args());
        writeln!(out, "{}", journal::stderr_reader().prioritised(record.level(), &line))
    });
    builder
}
