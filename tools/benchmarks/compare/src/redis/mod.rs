//! Measures redis-benchmark, a limiter and a lock with Lua scripts, and the pipelines of a shared connection, on raftkv's leader and on Redis.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;

use crate::commands::{leader_address, output_of};
use crate::options::Comparison;
use crate::setup::Setup;
use crate::systems::{Running, System, new_directory};
use crate::table::{Spread, cell_of, row, table};

pub mod connection;

use connection::Connection;

const LIMITER: &str = "local count = redis.call('incr', KEYS[1]) \
                       if count == 1 then redis.call('pexpire', KEYS[1], ARGV[1]) end return count";
const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
/// The lifetime of the counter and of the lock. Neither may expire during a measurement.
const LIFETIME_MS: &str = "864000000";
/// redis-benchmark ends after a count. It needs about one second for these counts.
const REQUESTS_PER_SECOND: u64 = 30_000;
const PIPELINED_REQUESTS_PER_SECOND: u64 = 200_000;

const PIPELINE_COMMANDS: usize = 64;

/// Makes the words of a command on this key.
type KeyCommand = fn(&str) -> Vec<&str>;

/// Measures one figure at an address, for about so many seconds.
type RedisLoad = fn(&str, u64) -> io::Result<f64>;

const LOADS: [(&str, RedisLoad); 7] = [
    ("`SET`, 50 clients: per second", |address, seconds| set_rate(address, 1, seconds * REQUESTS_PER_SECOND)),
    ("`SET`, 50 clients, 16 deep: per second", |address, seconds| {
        set_rate(address, 16, seconds * PIPELINED_REQUESTS_PER_SECOND)
    }),
    ("rate limiter, 64 clients: per second", limiter_rate),
    ("lock and unlock, 1 client: p50, us", lock_p50_us),
    ("one connection, 64 `SET`s: p50, us", |address, seconds| pipeline_p50_us(address, seconds, |_| set_command)),
    ("one connection, `SET` and `GET` in turns: p50, us", |address, seconds| {
        pipeline_p50_us(address, seconds, |number| if number % 2 == 0 { set_command } else { get_command })
    }),
    ("one connection, 64 scripts: p50, us", |address, seconds| pipeline_p50_us(address, seconds, |_| limiter_command)),
];

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare redis --rounds 7\n\nIt needs redis-benchmark.")]
pub struct Arguments {
    /// Rough duration of a load on one system, in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: u64,
    #[command(flatten)]
    comparison: Comparison,
}

pub fn run(Arguments { seconds, comparison }: &Arguments) -> io::Result<()> {
    let setup = Setup::new(comparison, &[System::Raftkv, System::Redis])?;
    let mut rows = Vec::new();
    for (name, load) in LOADS {
        let rounds = setup.turns.measure(name, &mut setup.systems.clone(), |&mut system, turn| {
            let directory = new_directory(setup.directory())?;
            let running = Running::start(system, &setup.programs, directory.path())?;
            running.wait_until_quiet()?;
            let address =
                if system == System::Raftkv { leader_address(&running)? } else { running.addresses[0].clone() };
            turn.end_preparation();
            load(&address, *seconds)
        })?;
        rows.push(row(name, rounds.into_iter().map(cell_of)));
    }
    setup.report(&table(&format!("load | {}", setup.system_names()), &rows))
}

/// Runs redis-benchmark with further `words`, and returns its rate.
fn benchmark(address: &str, requests: u64, words: &str) -> io::Result<f64> {
    let words = format!("-u redis://{address} -n {requests} --csv {words}");
    let report = output_of(Command::new("redis-benchmark").args(words.split(' ')))?;
    let rate = report.lines().last().and_then(|line| line.split('"').nth(3)?.parse().ok());
    rate.ok_or_else(|| io::Error::other(format!("redis-benchmark reports no rate: {report}")))
}

fn set_rate(address: &str, depth: u32, requests: u64) -> io::Result<f64> {
    benchmark(address, requests, &format!("-t SET -P {depth} -c 50 -r 10000 -d 128"))
}

fn limiter_rate(address: &str, seconds: u64) -> io::Result<f64> {
    let mut connection = Connection::to(address)?;
    let digest = connection.ask(&["SCRIPT", "LOAD", LIMITER])?;
    let requests = seconds * REQUESTS_PER_SECOND;
    let per_second = benchmark(address, requests, &format!("-c 64 EVALSHA {digest} 1 limit {LIFETIME_MS}"))?;
    // The rate is valid only if each script has counted once.
    connection.require(&["GETDEL", "limit"], &requests.to_string())?;
    Ok(per_second)
}

/// One latency covers both commands.
fn lock_p50_us(address: &str, seconds: u64) -> io::Result<f64> {
    let mut connection = Connection::to(address)?;
    let digest = connection.ask(&["SCRIPT", "LOAD", RELEASE])?;
    p50_us(seconds, |number| {
        let token = format!("{number:032}");
        connection.require(&["SET", "lock", &token, "NX", "PX", LIFETIME_MS], "OK")?;
        connection.require(&["EVALSHA", &digest, "1", "lock", &token], "1")
    })
}

/// One latency covers a whole pipeline, in which each command has its own key. `command_at` chooses the command for each position.
fn pipeline_p50_us(address: &str, seconds: u64, command_at: fn(usize) -> KeyCommand) -> io::Result<f64> {
    let mut connection = Connection::to(address)?;
    let keys = Vec::from_iter((0..PIPELINE_COMMANDS).map(|number| format!("key{number}")));
    connection.ask_all(&Vec::from_iter(keys.iter().map(|key| set_command(key))))?;
    let commands = Vec::from_iter(keys.iter().enumerate().map(|(number, key)| command_at(number)(key)));
    p50_us(seconds, |_| connection.ask_all(&commands).map(drop))
}

fn set_command(key: &str) -> Vec<&str> {
    vec!["SET", key, "0"]
}

fn get_command(key: &str) -> Vec<&str> {
    vec!["GET", key]
}

fn limiter_command(key: &str) -> Vec<&str> {
    vec!["EVAL", LIMITER, "1", key, LIFETIME_MS]
}

/// Repeats `operation`, which gets the number of its earlier calls.
fn p50_us(seconds: u64, mut operation: impl FnMut(usize) -> io::Result<()>) -> io::Result<f64> {
    let (until, mut latencies_us) = (Instant::now() + Duration::from_secs(seconds), Vec::new());
    while Instant::now() < until {
        let begun = Instant::now();
        operation(latencies_us.len())?;
        latencies_us.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Spread::from_values(latencies_us)
        .map(|spread| spread.median)
        .ok_or_else(|| io::Error::other("nothing was measured"))
}
