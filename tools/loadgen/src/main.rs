//! Puts load on a raftkv cluster, and reports rates and latencies. In a closed loop, each connection keeps `--depth`
//! requests in flight. In an open loop (`--rate`), requests leave at a fixed mean rate, however late the answers are.
//! One thread drives all connections.

#[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
#[path = "../../../src/name_services.rs"]
mod name_services;

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use clap::{CommandFactory, FromArgMatches, Parser, ValueEnum};
use loadgen::arrivals::Arrivals;
use loadgen::descriptors::allow_connections;
use loadgen::driver::{Driver, Settings, Until};
use loadgen::history::{Recorder, Witness};
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use loadgen::shape::{OPERATIONS_MAX, WriteKind, WriteShape};
use raftkv_api::{ErrorCode, ReadBy};
use raftkv_args::addresses::Address;
use raftkv_args::login::{self, LoginArgs};
use raftkv_base::address::is_loopback;
use raftkv_client::{Client, ClientSettings, Error};
use serde_json::{Value, json};
use signal_hook::consts::SIGINT;

/// The packages install this program under a longer name than cargo does.
fn program_name() -> &'static str {
    const PACKAGED_NAME: &str = "raftkv-loadgen";
    let path = std::env::args_os().next().unwrap_or_default();
    if Path::new(&path).ends_with(PACKAGED_NAME) { PACKAGED_NAME } else { "loadgen" }
}

fn examples(name: &str) -> String {
    format!(
        "\
Examples:
  {name} --servers localhost:5001 --connections 64 --duration-s 10
  {name} --connections 64 --rate 20000 --read-share 0.5 --preload --json report.json
  {name} --protocol lines --depth 16 --spread all
  {name} --preload --read-share 1 --read any
  {name} --write transaction --operations 10
  {name} --protocol resp --servers localhost:6379      the same load on Redis
  {name} --protocol grpc --servers localhost:2379 --connections 1 --depth 1000 --rate 500 --poisson

Open loop (--rate): latency counts from the time at which a request was due, so that a stall of the server shows.
The load overwrites keys below load/, and leaves them. Ctrl-C ends the run early, with its summary.
For a soak test with kills and a search for leaks, run tools/soak in raftkv's repository.
Exit status: 0 every request succeeded, 1 errors or unknown outcomes, 2 usage, 3 no node can be reached."
    )
}

/// Prints to standard error. A closed pipe must not change the exit status, so the function ignores errors.
fn print_message(message: &str) {
    let _ = writeln!(io::stderr(), "{}: {message}", program_name());
}

/// Puts load on a raftkv cluster and reports rates and latencies
#[derive(Parser, Debug)]
#[command(name = program_name(), version, max_term_width = 120, after_help = examples(program_name()))]
struct Arguments {
    /// Nodes, separated by commas; one is enough, because it names the others; resp and grpc use exactly these nodes
    #[arg(long, value_name = "HOST:PORT,...", env = "RAFTKV_SERVERS", value_delimiter = ',')]
    #[arg(default_value = "127.0.0.1:5001")]
    servers: Vec<Address>,

    #[command(flatten)]
    tls: raftkv_args::tls::ClientTlsArgs,

    #[command(flatten)]
    _login: LoginArgs,

    /// Number of connections in total
    #[arg(long, value_name = "COUNT", default_value_t = 64, value_parser = positive())]
    connections: u64,

    /// Requests in flight on one connection; in an open loop, the maximum
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = positive())]
    depth: u64,

    /// Open loop: operations per second over all connections [default: closed loop]
    #[arg(long, value_name = "PER_SECOND", value_parser = rate)]
    rate: Option<f64>,

    /// Send at random moments, as many unrelated clients do; --rate is then the mean [default: even gaps]
    #[arg(long, requires = "rate")]
    poisson: bool,

    /// Size of a value, in bytes
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = clap::value_parser!(u64).range(1..=1_048_576))]
    value_bytes: u64,

    /// Number of keys
    #[arg(long, value_name = "COUNT", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..=10_000_000_000))]
    keys: u64,

    /// How often each key is chosen
    #[arg(long, value_enum, default_value_t = Distribution::Uniform)]
    distribution: Distribution,

    /// Kind of each write; only put works with --history, or with a protocol other than frames
    #[arg(long, value_enum, default_value_t = WriteKind::Put)]
    write: WriteKind,

    /// Number of puts in each transaction of --write transaction; a transaction counts once in the rate
    #[arg(long, value_name = "COUNT", default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=OPERATIONS_MAX))]
    operations: u64,

    /// Share of reads, 0 to 1
    #[arg(long, value_name = "SHARE", default_value_t = 0.0, value_parser = share)]
    read_share: f64,

    /// Nodes that may answer reads: the leader, or any node; any also spreads the connections as --spread all does
    #[arg(long, value_name = "leader|any", default_value = "leader")]
    read: ReadBy,

    /// How long to measure, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 10.0, value_parser = seconds)]
    duration_s: f64,

    /// Warm-up before the measurement, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 1.0, value_parser = seconds)]
    warmup_s: f64,

    /// Write each key once before the run, so that reads find values
    #[arg(long)]
    preload: bool,

    /// Protocol of the requests
    #[arg(long, value_enum, default_value_t = Protocol::Frames)]
    protocol: Protocol,

    /// Nodes to connect to
    #[arg(long, value_enum, default_value_t = Spread::Leader)]
    spread: Spread,

    /// Timeout of a request, in milliseconds; its connection is closed then
    #[arg(long, value_name = "MS", default_value_t = 10_000, value_parser = positive())]
    timeout_ms: u64,

    /// Write the report as JSON to a file, or to standard output for -: one line for each second, then one for the
    /// whole run
    #[arg(long, value_name = "FILE")]
    json: Option<String>,

    /// Record every operation in a file, for the linearizability checker in raftkv's source; the run then uses new keys
    #[arg(long, value_name = "FILE", conflicts_with = "preload")]
    history: Option<String>,

    /// Seed for the choice of keys, operations and moments: the same seed sends the same requests
    #[arg(long, value_name = "NUMBER", default_value_t = 1)]
    seed: u64,
}

impl Arguments {
    fn plan(&self) -> Plan {
        Plan {
            keys: self.keys,
            value_bytes: usize::try_from(self.value_bytes).expect("at most 1 MiB"),
            distribution: self.distribution,
            read_share: self.read_share,
            seed: self.seed,
            run: self.history.as_ref().map(|_| run_name()),
        }
    }

    fn shape(&self) -> WriteShape {
        WriteShape { kind: self.write, operations: self.operations }
    }

    fn arrivals(&self) -> Arrivals {
        if self.poisson { Arrivals::Poisson { seed: self.seed } } else { Arrivals::Even }
    }

    /// Refuses options that contradict each other.
    fn check(&self) -> Result<(), String> {
        if self.read == ReadBy::Any && self.protocol != Protocol::Frames {
            return Err("--read any works only with --protocol frames; leave out --protocol or --read any".to_string());
        }
        if self.protocol == Protocol::Grpc && self.history.is_some() {
            return Err("--history can't record --protocol grpc; leave out --history or --protocol".to_string());
        }
        if self.protocol == Protocol::Grpc && self.tls.certificates().is_some() {
            return Err("--protocol grpc works only without TLS; leave out --certs or --protocol".to_string());
        }
        if self.protocol == Protocol::Grpc && login::credentials().is_some_and(|login| !login.user.is_empty()) {
            return Err(
                "--protocol grpc logs in only with a token of raftkv; use --token-file, without --user".to_string()
            );
        }
        let Arguments { write, operations, keys, .. } = *self;
        if operations > 1 && write != WriteKind::Transaction {
            return Err(format!("--operations {operations} works only with --write transaction"));
        }
        if operations > keys {
            return Err(format!("--operations {operations} needs as many keys, but --keys is {keys}; raise --keys"));
        }
        let name = self.shape().name();
        if write != WriteKind::Put && self.protocol != Protocol::Frames {
            return Err(format!("--write {name} works only with --protocol frames; leave out --protocol or --write"));
        }
        if write != WriteKind::Put && self.history.is_some() {
            return Err(format!("--history can't record --write {name}; leave out --history or --write"));
        }
        Ok(())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Spread {
    /// All connections go to the leader, and move when it changes; with --protocol lines they don't move, because its
    /// answers name no leader
    Leader,
    /// Evenly over all nodes
    All,
}

fn positive() -> clap::builder::RangedU64ValueParser<u64> {
    clap::value_parser!(u64).range(1..=1_000_000)
}

fn number(text: &str, range: std::ops::RangeInclusive<f64>) -> Result<f64, String> {
    let number = text.parse().ok().filter(|number| range.contains(number));
    number.ok_or_else(|| format!("a number from {} to {}", range.start(), range.end()))
}

fn rate(text: &str) -> Result<f64, String> {
    number(text, 0.1..=10_000_000.0)
}

fn share(text: &str) -> Result<f64, String> {
    number(text, 0.0..=1.0)
}

fn seconds(text: &str) -> Result<f64, String> {
    number(text, 0.0..=86_400.0)
}

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    name_services::use_built_in_name_services();
    let matches = Arguments::command().get_matches();
    let arguments = Arguments::from_arg_matches(&matches).unwrap_or_else(|error| error.exit());
    if let Err(why) = login::read_credentials(&matches).and_then(|()| arguments.check()) {
        print_message(&why);
        return ExitCode::from(2);
    }
    let settings = match settings(&arguments) {
        Ok(settings) => settings,
        Err(exit) => return exit,
    };
    match run_until_ctrl_c(&arguments, settings) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::from(1),
        Err(error) => {
            print_message(&error.to_string());
            ExitCode::from(1)
        }
    }
}

/// After Ctrl-C, the process prints its summary and then ends by that signal, so that a shell ends its script too.
fn run_until_ctrl_c(arguments: &Arguments, settings: Settings) -> io::Result<bool> {
    let stop = Arc::<AtomicBool>::default();
    // A second Ctrl-C ends the process at once.
    signal_hook::flag::register_conditional_default(SIGINT, stop.clone())?;
    signal_hook::flag::register(SIGINT, stop.clone())?;
    let plan = arguments.plan();
    let is_clean = run(arguments, settings, &plan, &stop)?;
    if arguments.preload || arguments.read_share < 1.0 {
        print_message(&plan.describe_keys());
    }
    if stop.load(Ordering::SeqCst) {
        signal_hook::low_level::emulate_default_handler(SIGINT)?;
    }
    Ok(is_clean)
}

/// Finds the nodes and the leader. If no node serves this client, it prints the reasons.
fn settings(arguments: &Arguments) -> Result<Settings, ExitCode> {
    let given: Vec<String> = arguments.servers.iter().map(ToString::to_string).collect();
    let has_plain_login = login::credentials().is_some() && arguments.tls.certificates().is_none();
    if has_plain_login && let Some(address) = given.iter().find(|address| !is_loopback(address)) {
        login::warn_about_plain_text(address);
    }
    if !arguments.protocol.is_native() {
        return Ok(settings_for(arguments, given, None));
    }
    let mut client = Client::with_tls(given, ClientSettings::default(), arguments.tls.certificates());
    if let Some(credentials) = login::credentials() {
        client.set_credentials(credentials);
    }
    let cluster_status = client.cluster_status();
    let reached: Vec<String> =
        cluster_status.nodes.iter().filter(|seen| seen.status.is_ok()).map(|seen| seen.address.clone()).collect();
    if reached.is_empty() {
        let errors: Vec<&Error> = cluster_status.nodes.iter().filter_map(|seen| seen.status.as_ref().err()).collect();
        print_message(&Vec::from_iter(errors.iter().map(ToString::to_string)).join("; "));
        if errors.iter().any(|error| error.is(ErrorCode::LoginRequired)) {
            print_message("to log in, use --user NAME or --token-file FILE");
        }
        let is_wrong_login = errors.iter().any(|error| error.is(ErrorCode::LoginFailed));
        return Err(ExitCode::from(if is_wrong_login { 1 } else { 3 }));
    }
    let leader = cluster_status.leader().map(|seen| seen.address.clone());
    if leader.is_none() {
        print_message(&format!("the cluster has no leader now; the load starts at {}", reached[0]));
    }
    let to_leader = arguments.spread == Spread::Leader && arguments.read == ReadBy::Leader;
    let leader = to_leader.then(|| leader.unwrap_or_else(|| reached[0].clone()));
    Ok(settings_for(arguments, cluster_status.nodes.into_iter().map(|seen| seen.address).collect(), leader))
}

fn settings_for(arguments: &Arguments, addresses: Vec<String>, leader: Option<String>) -> Settings {
    Settings {
        addresses,
        leader,
        connections: usize::try_from(arguments.connections).expect("at most a million"),
        depth: usize::try_from(arguments.depth).expect("at most a million"),
        rate: arguments.rate,
        protocol: arguments.protocol,
        certificates: arguments.tls.certificates(),
        timeout: Duration::from_millis(arguments.timeout_ms),
    }
}

/// Returns whether every request succeeded.
fn run(arguments: &Arguments, settings: Settings, plan: &Plan, stop: &AtomicBool) -> io::Result<bool> {
    allow_connections(arguments.connections, "--connections")?;
    if arguments.preload && !preload(&settings, plan, stop)? {
        return Ok(false);
    }
    let (mut mixer, mut report) = (Mixer::new(plan.clone()).writing(arguments.shape()), Report::default());
    let until = Until::Time {
        warmup: Duration::from_secs_f64(arguments.warmup_s),
        measured: Duration::from_secs_f64(arguments.duration_s),
    };
    // If the JSON goes to standard output, the lines for people go to standard error.
    let to_stderr = arguments.json.as_deref() == Some("-");
    // Write errors are ignored: a closed pipe (`loadgen | head`) must not end the run.
    let say = |line: &str| {
        drop(if to_stderr { writeln!(io::stderr(), "{line}") } else { writeln!(io::stdout(), "{line}") });
    };
    let mut json: Box<dyn Write> = match arguments.json.as_deref() {
        None => Box::new(io::sink()),
        Some("-") => Box::new(io::stdout()),
        Some(file) => Box::new(File::create(file).map_err(|error| at("--json", file, &error))?),
    };
    let mut written = Ok(());
    let mut recorder = arguments.history.as_deref().map(recorder).transpose()?;
    let driver =
        Driver::new(settings, &mut mixer, &mut report, until)?.logging_in(login::credentials()).stopped_by(stop);
    let witness = recorder.as_mut().map(|recorder| recorder as &mut dyn Witness);
    let mut driver = driver.arriving(arguments.arrivals()).reading_by(arguments.read).watched_by(witness);
    let elapsed = driver.run(|second| {
        say(&second.text);
        if written.is_ok() {
            written = writeln!(json, "{}", second.json);
        }
    })?;
    recorder.map_or(Ok(()), Recorder::finish)?;
    say(report.summary(elapsed).trim_end());
    written.and_then(|()| writeln!(json, "{}", report.json(plan_json(arguments), elapsed)))?;
    Ok(report.is_clean())
}

fn recorder(file: &str) -> io::Result<Recorder> {
    Recorder::create(file).map_err(|error| at("--history", file, &error))
}

fn at(option: &str, file: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{option} {file}: {error}"))
}

/// A name that no other run has.
fn run_name() -> String {
    let since_epoch = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    format!("{:x}-{:x}", since_epoch.as_nanos(), std::process::id())
}

/// Writes every key once, in a closed loop with at least 16 requests in flight on each connection.
fn preload(settings: &Settings, plan: &Plan, stop: &AtomicBool) -> io::Result<bool> {
    let settings = Settings { rate: None, depth: settings.depth.max(16), ..settings.clone() };
    let plan = Plan { distribution: Distribution::Sequential, read_share: 0.0, ..plan.clone() };
    let (keys, mut report) = (plan.keys, Report::default());
    let elapsed = Driver::new(settings, &mut Mixer::new(plan), &mut report, Until::Count(keys))?
        .logging_in(login::credentials())
        .stopped_by(stop)
        .run(|_| ())?;
    eprintln!("preload: {}", report.summary(elapsed).trim_end().replace('\n', "; "));
    Ok(report.is_clean())
}

fn plan_json(arguments: &Arguments) -> Value {
    let name = |value: Option<clap::builder::PossibleValue>| value.map(|value| value.get_name().to_string());
    json!({
        "connections": arguments.connections,
        "depth": arguments.depth,
        "rate": arguments.rate,
        "poisson": arguments.poisson,
        "value_bytes": arguments.value_bytes,
        "keys": arguments.keys,
        "distribution": name(arguments.distribution.to_possible_value()),
        "write": arguments.shape().name(),
        "operations": arguments.operations,
        "read_share": arguments.read_share,
        "read": if arguments.read == ReadBy::Any { "any" } else { "leader" },
        "protocol": name(arguments.protocol.to_possible_value()),
        "spread": name(arguments.spread.to_possible_value()),
        "seed": arguments.seed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_are_consistent() {
        Arguments::command().debug_assert();
    }

    #[test]
    fn a_refusal_names_the_option_that_contradicts_the_write() {
        let check = |line: &str| Arguments::try_parse_from(format!("loadgen {line}").split(' ')).unwrap().check();
        assert_eq!(check("--write transaction --operations 10 --keys 10"), Ok(()));
        assert_eq!(check("--write put --protocol lines --history h"), Ok(()));
        for (line, option) in [
            ("--write conditional --protocol lines", "--protocol"),
            ("--write transaction --protocol resp", "--protocol"),
            ("--write conditional --history h", "--history"),
            ("--protocol grpc --history h", "--history"),
            ("--write conditional --operations 2", "--operations"),
            ("--write transaction --operations 10 --keys 9", "--keys"),
        ] {
            assert!(check(line).unwrap_err().contains(option), "{line}");
        }
    }
}
