//! `raftkv node`: checks the options, runs the node, and reports why it ended.
//!
//! | file | content |
//! |---|---|
//! | `args`, `access_args`, `http_args`, `memory_args` | the options of a node |
//! | `options_error` | why these options can't work, and which of them are at fault |
//! | `audit_log` | writes the file of `--audit-log` |
//! | `log_file` | checks the path of a log, before the node opens it |
//! | `config` | the options from variables and a file; `raftkv config` |
//! | `service_manager` | the notifications for systemd, and the exit status that asks it for another start |
//! | `etcd_package` | the warning that a purge of etcd's package would delete the data |
//! | `signals` | how a node reacts to signals |
//! | `template` | the id from the host's name, and the node's own entry in `--peer` |
//! | `huge_pages` | huge pages while a large snapshot loads |

pub(crate) mod access_args;
pub mod args;
mod audit_log;
pub mod config;
mod etcd_package;
pub(crate) mod http_args;
#[cfg(target_os = "linux")]
mod huge_pages;
pub(crate) mod log_file;
pub(crate) mod memory_args;
pub mod options_error;
mod service_manager;
pub(crate) mod signals;
pub(crate) mod template;

use std::io::{ErrorKind, Read, Write};
use std::process::ExitCode;
use std::sync::Arc;

use args::NodeArgs;
use audit_log::AuditLog;
use config::Sources;
use log::{Level, LevelFilter};
use options_error::OptionsError;
use parking_lot::Mutex;
use raftkv_base::NodeId;
use raftkv_base::NodeOption;
use raftkv_disk::{OpenError, OwnerRights};
use raftkv_server::node::settings::{MoreSettings, Settings};
use raftkv_server::node::start::failure::StartFailure;
use raftkv_server::node::start::{self, Node, NodeError, OnFullDisk, Stopper};
use raftkv_workers::background::report::PROGRAM;
use raftkv_workers::end::End;
use raftkv_workers::logging::latest_lines::LATEST_LINES;
use sd_notify::NotifyState;
pub(crate) use service_manager::{notify, retry_status};

use super::data_dir::image_workdir;
use super::output::journal::{self, Reader};
use super::output::print_error;
use super::{Exit, VERSION};

/// Whether cargo has built this program without `--release`.
pub(crate) const IS_UNOPTIMISED: bool = cfg!(debug_assertions);

/// Runs a node until it ends, and returns its exit status.
pub fn run_node(args: NodeArgs, sources: &Sources) -> ExitCode {
    let (settings, mut more, audit_log) = match prepare(&args) {
        Ok(settings) => settings,
        Err(error) => {
            print_error(&sources.explain(error));
            return Exit::NodeConfiguration.into();
        }
    };
    more.history.resumes_after_compaction = sources.has(NodeOption::HistorySeconds);
    let filters = std::env::var("RUST_LOG").unwrap_or_default();
    logger(args.id, args.log_level, &filters).init();
    let stop = match prepare_process() {
        Ok(stop) => stop,
        Err(sentence) => {
            print_error(&sentence);
            return Exit::NodeIo.into();
        }
    };
    if args.exit_on_stdin_close {
        stop_on_stdin_close(stop.clone());
    }
    let node = match start(&args, settings, &more) {
        Ok(started) => started,
        Err(failure) => return report_failed_start(failure, &more),
    };
    stop.started(node.stopper());
    // Readiness needs no leader, or the first node of a cluster would block the others.
    notify(NotifyState::Ready);
    wait(node, audit_log).into()
}

/// Makes this process a node's process: a panic ends it, and a signal stops it.
pub(crate) fn prepare_process() -> Result<Stop, String> {
    PROGRAM.get_or_init(|| VERSION.to_string());
    end_on_panic();
    let stop = Stop::default();
    let asked = stop.clone();
    signals::watch_for_node(move || asked.ask()).map_err(|error| format!("signals can't be caught: {error}"))?;
    Ok(stop)
}

/// Waits for the end of the node, and reports the reason.
pub(crate) fn wait(node: Node, audit_log: Option<Arc<AuditLog>>) -> Exit {
    let end = node.wait();
    audit_log.iter().for_each(|log| log.flush());
    match end {
        End::Stopped => {
            log::info!("stopped");
            Exit::Done
        }
        End::Io(why) => {
            last_word(&format!("{why}; acknowledged writes are safe. Restart the node after the cause is repaired"));
            Exit::NodeIo
        }
        End::Damaged(why) => {
            last_word(&why);
            Exit::NodeDamaged
        }
        other => {
            last_word(&format!("{other:?}"));
            Exit::NodeIo
        }
    }
}

fn prepare(args: &NodeArgs) -> Result<(Settings, MoreSettings, Option<Arc<AuditLog>>), OptionsError> {
    image_workdir::choose_working_directory(&args.data_dir()).map_err(|why| OptionsError::new(&["data-dir"], why))?;
    let (settings, mut more) = (args.settings()?, args.more_settings()?);
    let audit_log = args.access.open_audit_log(&settings, &mut more)?;
    Ok((settings, more, audit_log))
}

fn start(args: &NodeArgs, mut settings: Settings, more: &MoreSettings) -> Result<Node, StartFailure> {
    let http = args.http.bind(&mut settings, more)?;
    // The node's threads keep these rights.
    let rights = OwnerRights::assume_for_node(&settings.data_dir)?;
    settings.warnings.extend_from_slice(rights.notes());
    let mut node = start_node(&settings, &args.http.announced_in(&settings, more))?;
    if let Some(http) = http {
        http_args::serve(http, &mut node)?;
    }
    Ok(node)
}

pub(crate) fn start_node(settings: &Settings, more: &MoreSettings) -> Result<Node, StartFailure> {
    etcd_package::warn_about_purge(&settings.data_dir);
    raftkv_threads::time_slice::enable();
    #[cfg(target_os = "linux")]
    let _huge_pages = huge_pages::HugePages::allow_for(&settings.data_dir, more);
    let node = start::start(settings, more, OnFullDisk::Wait)?;
    if IS_UNOPTIMISED {
        log::info!("this build is unoptimised; for full speed, build it with: cargo build --release");
    }
    Ok(node)
}

/// Reports why the node ends, even if the log level hides errors.
fn last_word(why: &str) {
    match log::log_enabled!(log::Level::Error) {
        true => log::error!("ended: {why}"),
        false => print_error(&format!("ended: {why}")),
    }
}

/// Stops the node when a signal asks for it. A start takes long if the log is long. A signal during the start ends the
/// process at once. This is safe, because a node can be killed at any time.
#[derive(Clone, Default)]
pub(crate) struct Stop(Arc<Mutex<Option<Stopper>>>);

impl Stop {
    pub(crate) fn started(&self, stopper: Stopper) {
        *self.0.lock() = Some(stopper);
    }

    fn ask(&self) {
        notify(NotifyState::Stopping);
        match &*self.0.lock() {
            Some(stopper) => stopper.stop(),
            None => {
                log::info!("stopped before it had started");
                std::process::exit(Exit::Done as i32);
            }
        }
    }
}

fn report_failed_start(failure: StartFailure, more: &MoreSettings) -> ExitCode {
    let is_temporary = failure.is_temporary();
    let error = failure.into_node_error(more.option_names);
    print_error(&error.to_string());
    let is_read_only =
        matches!(&error, NodeError::Open(OpenError::Io(error)) if error.kind() == ErrorKind::ReadOnlyFilesystem);
    match retry_status() {
        Some(retry) if is_temporary => retry,
        // The hardened unit makes a mistyped --data-dir read-only. The released status for that would cause endless restarts.
        Some(_) if is_read_only => {
            print_error("the unit may write only below /var/lib/raftkv, and in the folders of its ReadWritePaths=");
            Exit::NodeConfiguration.into()
        }
        _ => exit_of(&error).into(),
    }
}

fn exit_of(error: &NodeError) -> Exit {
    match error {
        NodeError::Configuration(_) | NodeError::Open(OpenError::Configuration(_)) => Exit::NodeConfiguration,
        NodeError::Open(OpenError::Damaged(_)) => Exit::NodeDamaged,
        _ => Exit::NodeIo,
    }
}

/// A filter in `RUST_LOG` for a single module applies in addition to `level`. A filter for all modules replaces `level`.
pub(crate) fn filtered_logger(level: LevelFilter, filters: &str) -> env_logger::Builder {
    let mut builder = env_logger::Builder::new();
    builder.filter_level(level).parse_filters(filters);
    builder
}

/// Each line has the time in UTC with milliseconds, the level, the node's id and the message. The node remembers the
/// latest lines for a support archive, except for those at the level trace: they are about single requests, and would
/// displace all others.
fn logger(id: NodeId, level: Option<LevelFilter>, filters: &str) -> env_logger::Builder {
    let mut builder = filtered_logger(level.unwrap_or(LevelFilter::Info), filters);
    builder.parse_write_style(&std::env::var("RUST_LOG_STYLE").unwrap_or_default());
    builder.format(move |out, record| {
        let line = format!("{} {:5} node {id}: {}", out.timestamp_millis(), record.level(), record.args());
        let written = writeln!(out, "{}", journal::stderr_reader().prioritised(record.level(), &line));
        if record.level() < Level::Trace {
            LATEST_LINES.add(line);
        }
        written
    });
    builder
}

/// Ends the process as soon as any thread panics, because the other threads can't work without it. The next start
/// recovers the state from the log.
fn end_on_panic() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        // The usual report has no priority, and only it can have a backtrace.
        if journal::stderr_reader() == Reader::Journal {
            print_error(&info.to_string());
        }
        report(info);
        std::process::abort();
    }));
}

fn stop_on_stdin_close(stop: Stop) {
    let run = move || {
        let mut ignored = [0; 64];
        while std::io::stdin().read(&mut ignored).is_ok_and(|count| count > 0) {}
        log::info!("standard input ended: stopping");
        stop.ask();
    };
    if let Err(error) = std::thread::Builder::new().name("stdin".to_string()).spawn(run) {
        log::warn!("standard input is not watched: {error}");
    }
}

#[cfg(test)]
mod tests {
    use log::{Log, Metadata};

    use super::*;

    fn logs(level: Option<LevelFilter>, filters: &str, target: &str, at: Level) -> bool {
        let logger = logger(NodeId::new(1).unwrap(), level, filters).build();
        logger.enabled(&Metadata::builder().target(target).level(at).build())
    }

    #[test]
    fn a_filter_for_a_module_keeps_the_level_and_a_global_filter_replaces_it() {
        let steps = "raftkv::steps=trace";
        assert!(logs(None, steps, "raftkv::steps", Level::Trace));
        assert!(logs(None, steps, "raftkv_server::node::start", Level::Info));
        assert!(!logs(None, steps, "raftkv_server::node::start", Level::Debug));
        assert!(!logs(Some(LevelFilter::Warn), steps, "raftkv_server::node::start", Level::Info));
        assert!(!logs(None, "warn", "raftkv_server::node::start", Level::Info));
        assert!(logs(None, "warn", "raftkv_server::node::start", Level::Warn));
        assert!(!logs(None, "off", "raftkv_server::node::start", Level::Error));
        assert!(logs(None, "", "raftkv_server::node::start", Level::Info));
        assert!(logs(None, "raftkv=debug", "raftkv_server::node::start", Level::Debug));
    }
}
