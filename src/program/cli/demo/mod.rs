//! `raftkv demo`: starts a cluster on this machine, and opens a prompt for it.

mod introduction;
mod nodes;

use std::fs::{DirBuilder, File, TryLockError};
use std::io::{self, ErrorKind, IsTerminal};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use clap::Args;
use nodes::{Nodes, Plan, free_ports, is_free, plan};
use parking_lot::Mutex;
use raftkv_api::ReadBy;
use raftkv_base::text::decode_file;
use raftkv_client::{Client, ClientSettings};
use raftkv_disk::{DataDir, OwnerRights};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcsetattr};
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};
use signal_hook::iterator::Signals;
use tempfile::TempDir;

use super::arguments::client::AnswerArgs;
use super::cluster::status;
use super::node::IS_UNOPTIMISED;
use super::node::signals::is_ignored;
use super::output::print_error;
use super::{Exit, prompt};
use raftkv_args::invisible::Invisible;

/// The demo gives up if the cluster has no leader after this time.
const LEADER_WITHIN: Duration = Duration::from_secs(30);
/// The file in `--data-dir` with the ports: a line `ID PORT` for each node. The log contains the addresses of the
/// members, so the nodes must use the same ports at each start.
const PORTS_FILE: &str = "demo.ports";
/// An unoptimised demo often runs beside a build, which can stall the leader for longer than the default timeouts.
/// A killed leader is still replaced soon, because its connections break.
const UNOPTIMISED_TIMEOUTS: [&str; 4] = ["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "1300"];

/// Starts a cluster on this machine, and opens a prompt for it
#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  raftkv demo
  raftkv demo --nodes 5 --data-dir ./demo     keeps its data and ports for the next run
  printf 'PUT a 1\\nGET a\\n' | raftkv demo

The nodes end with the demo, even if it is killed.")]
pub struct DemoArgs {
    /// Number of nodes: 1, 3, 5 or 7
    #[arg(long, value_name = "COUNT", default_value_t = 3, value_parser = node_count)]
    nodes: usize,

    /// Keep data and logs in this directory [default: a temporary directory, removed at the end]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,

    #[command(flatten)]
    answers: AnswerArgs,

    /// Print the bytes of values and keys without quotes, even to a terminal
    #[arg(long, conflicts_with = "json")]
    raw: bool,
}

fn node_count(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(count @ (1 | 3 | 5 | 7)) => Ok(count),
        _ => Err("a demo has 1, 3, 5 or 7 nodes".to_string()),
    }
}

/// Everything that the demo must clean up at its end. The thread that waits for signals shares it.
#[derive(Default)]
struct Cleanup {
    nodes: Nodes,
    temporary: Option<TempDir>,
    terminal: Option<Termios>,
    /// Locked while the demo runs, because a second demo on the same folder would use the cluster of the first one.
    folder: Option<File>,
}

impl Cleanup {
    fn run(&mut self) {
        self.nodes.stop();
        if let Some(temporary) = self.temporary.take() {
            let used = nodes_in(temporary.path());
            match used.is_empty() {
                // Files that can't be removed do no harm in the system's temporary directory.
                true => drop(temporary),
                false => keep(temporary, &used),
            }
        }
        if let Some(before) = self.terminal.take() {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, &before);
        }
    }
}

/// The nodes in `folder` that still run, because the user has restarted them by hand.
fn nodes_in(folder: &Path) -> Vec<String> {
    let names = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let mut used: Vec<String> = names
        .filter(|name| DataDir::is_in_use(&name.path()))
        .map(|name| name.file_name().to_string_lossy().into_owned())
        .collect();
    used.sort();
    used
}

fn keep(temporary: TempDir, used: &[String]) {
    let folder = temporary.keep();
    print_error(&format!(
        "{} still runs, because it was started by hand; stop it with Ctrl-C in its terminal, then remove {}",
        used.join(", "),
        folder.display()
    ));
}

pub fn run(args: DemoArgs) -> Exit {
    let cleanup = Arc::new(Mutex::new(Cleanup::default()));
    let at_prompt = Arc::new(AtomicBool::new(false));
    let result = watch_signals(&cleanup, &at_prompt)
        .map_err(|error| format!("signals can't be handled: {error}"))
        .and_then(|()| set_up(&args, &cleanup));
    let exit = match result {
        Ok(plans) => {
            if IS_UNOPTIMISED {
                eprintln!(
                    "This build is unoptimised, and has slower elections. For full speed: cargo run --release -- demo"
                );
            }
            at_prompt.store(io::stdin().is_terminal(), Ordering::Relaxed);
            let servers = plans.iter().map(|plan| plan.address.to_string()).collect();
            prompt::converse(servers, &args.answers, ReadBy::Leader, args.raw)
        }
        Err(sentence) => {
            print_error(&sentence);
            Exit::Refused
        }
    };
    cleanup.lock().run();
    exit
}

/// Ends the demo on SIGTERM, SIGHUP and SIGINT. At the prompt, SIGINT only cancels the current command. Under `nohup`,
/// the demo ignores SIGHUP, so it continues after its terminal is closed.
fn watch_signals(cleanup: &Arc<Mutex<Cleanup>>, at_prompt: &Arc<AtomicBool>) -> io::Result<()> {
    cleanup.lock().terminal = tcgetattr(io::stdin()).ok();
    let hangup = Some(SIGHUP).filter(|signal| !is_ignored(*signal));
    let mut signals = Signals::new([SIGTERM, SIGINT].into_iter().chain(hangup))?;
    let (cleanup, at_prompt) = (cleanup.clone(), at_prompt.clone());
    std::thread::Builder::new().name("signals".to_string()).spawn(move || {
        for signal in signals.forever() {
            if signal == SIGINT && at_prompt.load(Ordering::Relaxed) {
                continue;
            }
            cleanup.lock().run();
            std::process::exit(128 + signal);
        }
    })?;
    Ok(())
}

/// Starts the nodes and waits for their leader. Puts the nodes into `cleanup` as soon as they run, so that a signal
/// during the start stops them, too.
fn set_up(args: &DemoArgs, cleanup: &Mutex<Cleanup>) -> Result<Vec<Plan>, String> {
    let folder = folder(args, cleanup)?;
    let remembered = remembered_ports(&folder, args.nodes)?;
    let fresh = || free_ports(args.nodes).map_err(|error| format!("no free port: {error}"));
    let ports = remembered.clone().map_or_else(fresh, Ok)?;
    let plans = match start(&folder, &ports, cleanup) {
        Ok(plans) => plans,
        // Another process may have taken a port since its choice. A lasting cause fails the second start too.
        Err(StartFailure::NodeEnded(_)) if remembered.is_none() => {
            cleanup.lock().nodes.stop();
            start(&folder, &fresh()?, cleanup).map_err(StartFailure::into_sentence)?
        }
        Err(StartFailure::NodeEnded(why)) => {
            cleanup.lock().nodes.stop();
            if ports.iter().all(|port| is_free(*port)) {
                return Err(why);
            }
            let file = folder.join(PORTS_FILE);
            return Err(format!("{why}; this cluster can only use the ports in {}: free that port", file.display()));
        }
        Err(StartFailure::Other(why)) => return Err(why),
    };
    if remembered.is_none() && args.data_dir.is_some() {
        let lines: String = plans.iter().map(|plan| format!("{} {}\n", plan.id, plan.address.port())).collect();
        let file = folder.join(PORTS_FILE);
        let written = OwnerRights::assume_for_file(&file).and_then(|_rights| std::fs::write(&file, lines));
        written.map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(plans)
}

fn folder(args: &DemoArgs, cleanup: &Mutex<Cleanup>) -> Result<PathBuf, String> {
    let Some(folder) = &args.data_dir else {
        let temporary = tempfile::Builder::new().prefix("raftkv-demo-").tempdir();
        let temporary = temporary.map_err(|error| format!("no temporary directory can be made: {error}"))?;
        let folder = temporary.path().to_path_buf();
        cleanup.lock().temporary = Some(temporary);
        return Ok(folder);
    };
    let wrong = |error: io::Error| format!("--data-dir {}: {error}; give another directory", folder.display());
    let _rights = OwnerRights::assume_for_file(folder).map_err(wrong)?;
    DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(wrong)?;
    cleanup.lock().folder = Some(lock(folder)?);
    std::path::absolute(folder).map_err(wrong)
}

/// Locks the folder. The system releases the lock when this process ends, even if it is killed.
fn lock(folder: &Path) -> Result<File, String> {
    if folder.join("identity").exists() {
        return Err(format!(
            "--data-dir {} is the data directory of a single node; give the demo another one",
            folder.display()
        ));
    }
    let wrong = |error: io::Error| format!("--data-dir {}: {error}; give another directory", folder.display());
    let opened = File::open(folder).map_err(wrong)?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(TryLockError::WouldBlock) => {
            Err(format!("--data-dir {}: another demo runs there; end it, or give another directory", folder.display()))
        }
        Err(TryLockError::Error(error)) => Err(wrong(error)),
    }
}

/// The ports of the cluster in `folder`, if there is one.
fn remembered_ports(folder: &Path, nodes: usize) -> Result<Option<Vec<u16>>, String> {
    let file = folder.join(PORTS_FILE);
    let text = match std::fs::read(&file) {
        Ok(content) => decode_file(&content).map_err(|error| format!("{}: {error}", file.display()))?,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(format!("{}: {error}", file.display())),
    };
    let port = |(at, line): (usize, &str)| {
        let (id, port) = line.trim().split_once(char::is_whitespace)?;
        (id.parse() == Ok(at + 1)).then_some(port.trim().parse().ok().filter(|port| *port != 0)?)
    };
    let ports: Option<Vec<u16>> = text.lines().filter(|line| !line.trim().is_empty()).enumerate().map(port).collect();
    let ports = ports.ok_or_else(|| {
        let why = Invisible::in_text(&text).map_or("a line is not ID PORT".to_string(), |found| found.with_line());
        format!("{}: {why}; correct or remove it", file.display())
    })?;
    if ports.len() != nodes {
        let kept = ports.len();
        return Err(format!("{} holds a cluster of {kept}; run it with --nodes {kept}", folder.display()));
    }
    Ok(Some(ports))
}

enum StartFailure {
    NodeEnded(String),
    Other(String),
}

impl From<String> for StartFailure {
    fn from(why: String) -> StartFailure {
        StartFailure::Other(why)
    }
}

impl StartFailure {
    fn into_sentence(self) -> String {
        let (StartFailure::NodeEnded(why) | StartFailure::Other(why)) = self;
        why
    }
}

/// Starts the nodes and waits for a leader. If a node ends, the error is the last line of its log.
fn start(folder: &Path, ports: &[u16], cleanup: &Mutex<Cleanup>) -> Result<Vec<Plan>, StartFailure> {
    let program = std::env::current_exe().map_err(|error| format!("the path of this program is unknown: {error}"))?;
    let mut plans = plan(folder, ports);
    let free = free_ports(2 * ports.len()).map_err(|error| format!("no free port: {error}"))?;
    let pages: Vec<String> = free
        .iter()
        .filter(|port| !ports.contains(port))
        .take(ports.len())
        .map(|port| format!("127.0.0.1:{port}"))
        .collect();
    for (plan, page) in plans.iter_mut().zip(&pages) {
        plan.options.extend(["--http".to_string(), page.clone()]);
        if IS_UNOPTIMISED {
            plan.options.extend(UNOPTIMISED_TIMEOUTS.map(String::from));
        }
    }
    cleanup.lock().nodes =
        Nodes::start(&program, &plans).map_err(|error| format!("a node can't be started: {error}"))?;
    let settings = ClientSettings { timeout: Duration::from_secs(1), ..ClientSettings::default() };
    let servers = plans.iter().map(|plan| plan.address.to_string()).collect();
    let mut client = Client::new(servers, settings);
    let mut ended = None;
    let (cluster_status, leading) = status::await_leader(&mut client, Instant::now() + LEADER_WITHIN, || {
        ended = cleanup.lock().nodes.ended();
        ended.is_none()
    });
    // A leader does not prove that all nodes run: it may be a node of this cluster that the user started by hand.
    if let Some((id, last_line)) = ended.or_else(|| cleanup.lock().nodes.ended()) {
        return Err(StartFailure::NodeEnded(format!(
            "node {id} did not start: {}",
            last_line.trim_start_matches("raftkv: ")
        )));
    }
    if status::login_refusal(&cluster_status).is_some() {
        introduction::print_before_login(&program, &plans);
        return Ok(plans);
    }
    let leader = leading.map(|leading| leading.id).ok_or_else(|| {
        format!("no leader within {} s; the logs are in {}", LEADER_WITHIN.as_secs(), folder.display())
    })?;
    introduction::print(&program, &plans, &pages, leader, &cleanup.lock().nodes);
    Ok(plans)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kept_cluster_comes_back_at_its_ports_or_says_why_not() {
        let folder = tempfile::tempdir().unwrap();
        let remembered = |nodes| remembered_ports(folder.path(), nodes);
        assert_eq!(remembered(3), Ok(None));
        std::fs::write(folder.path().join(PORTS_FILE), "1 7001\n2 7002\n3 7003\n").unwrap();
        assert_eq!(remembered(3), Ok(Some(vec![7001, 7002, 7003])));
        assert!(remembered(5).unwrap_err().contains("--nodes 3"));
        let saved: Vec<u8> = "\u{feff}1 7001 \r\n\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        std::fs::write(folder.path().join(PORTS_FILE), saved).unwrap();
        assert_eq!(remembered(1), Ok(Some(vec![7001])));
        for damaged in ["2 7001\n", "1 0\n", "1 x\n", "1\n"] {
            std::fs::write(folder.path().join(PORTS_FILE), damaged).unwrap();
            assert!(remembered(1).unwrap_err().contains("correct or remove"), "{damaged:?}");
        }
    }

    #[test]
    fn a_folder_that_is_taken_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let first = lock(folder.path()).unwrap();
        assert!(lock(folder.path()).unwrap_err().contains("another demo runs there"));
        drop(first);
        assert!(lock(folder.path()).is_ok());
        std::fs::write(folder.path().join("identity"), "").unwrap();
        assert!(lock(folder.path()).unwrap_err().contains("data directory of a single node"));
        assert!(lock(&folder.path().join("none")).unwrap_err().contains("none"));
    }

    #[test]
    fn a_directory_in_which_a_node_still_runs_is_kept() {
        let folder = tempfile::tempdir().unwrap();
        let wanted = raftkv_disk::Wanted { node: raftkv_base::NodeId::new(2).unwrap(), cluster_name: "raftkv".into() };
        let held = DataDir::open(&folder.path().join("node2"), &wanted).unwrap();
        std::fs::create_dir(folder.path().join("node1")).unwrap();
        assert_eq!(nodes_in(folder.path()), ["node2"]);
        let path = folder.path().to_path_buf();
        let mut cleanup = Cleanup { temporary: Some(folder), ..Cleanup::default() };
        cleanup.run();
        assert!(path.join("node2/identity").exists(), "the node lost its directory");
        drop(held);
        cleanup.temporary = Some(TempDir::new_in(&path).unwrap());
        cleanup.run();
        assert_eq!(nodes_in(&path), Vec::<String>::new());
        std::fs::remove_dir_all(&path).unwrap();
    }

    #[test]
    fn a_demo_has_an_odd_number_of_nodes() {
        assert_eq!(node_count("5"), Ok(5));
        assert!(["0", "2", "8", "x"].iter().all(|count| node_count(count).is_err()));
    }
}
