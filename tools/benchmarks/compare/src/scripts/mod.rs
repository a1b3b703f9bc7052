//! Measures a limiter and a lock with Lua scripts on raftkv and on Redis, and the failover of a client of Sentinel.
//! Each load goes to the leader.

use std::io;
use std::process::Command;
use std::time::{Duration, Instant};

use clap::Args;

use crate::Common;
use crate::foreign::{benchmark_rate, rate};
use crate::heading::heading;
use crate::leader::{await_healthy, leader_of};
use crate::page::markdown::table;
use crate::systems::{Running, System};
use crate::table::Spread;
use crate::turns::Turns;

mod connection;

use connection::Connection;

const LIMITER: &str = "local count = redis.call('incr', KEYS[1]) \
                       if count == 1 then redis.call('pexpire', KEYS[1], ARGV[1]) end return count";
const RELEASE: &str = "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end return 0";
/// The lifetime of the counter and of the lock. Neither may expire during a measurement.
const LIFETIME_MS: &str = "864000000";
const LIMITER_CLIENTS: u32 = 64;
/// redis-benchmark ends after a count. It needs about one second for this count.
const LIMITER_REQUESTS: u64 = 30_000;

const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause of the client after all sentinels have failed it.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

#[derive(Args, Debug)]
#[command(after_help = "Example:\n  compare scripts --rounds 7 --seconds 2\n\n\
Names for --only: limiter (needs redis-server and redis-tools), lock (needs redis-server), failover.")]
pub struct Arguments {
    #[command(flatten)]
    common: Common,
    /// How often the leader is killed
    #[arg(long, value_name = "COUNT", default_value_t = 25, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    times: u32,
}

pub fn run(Arguments { common, times }: &Arguments) -> io::Result<()> {
    common.check(&["limiter", "lock", "failover"])?;
    let (programs, directory) = (common.environment.programs()?, common.environment.data_directory()?);
    let mut raftkv = Running::start(System::Raftkv, &programs, directory.path())?;
    let mut rows = Vec::new();
    if common.wants("limiter") || common.wants("lock") {
        let redis = Running::start(System::Redis, &programs, directory.path())?;
        rows.extend(beside_redis(common, &redis, &raftkv)?);
    }
    if common.wants("failover") {
        rows.push(failover_row(&mut raftkv, *times)?);
    }
    let versions: Vec<_> = [programs.raftkv.as_path()].into_iter().chain(programs.redis.as_deref()).collect();
    let settings = "3 nodes, defaults; one Redis with appendfsync always; loopback";
    let heading = heading(common, &versions, directory.path(), settings);
    let text = format!("{heading}\n{}", table("figure | Redis | raftkv | ratio in the same round", &rows));
    println!("{text}");
    common.environment.out.as_ref().map_or(Ok(()), |out| crate::write_file(&out.join("scripts.md"), &text))
}

fn beside_redis(common: &Common, redis: &Running, raftkv: &Running) -> io::Result<Vec<String>> {
    let address =
        |variant: usize| io::Result::Ok([&redis.addresses[0], &raftkv.addresses[leader_of(raftkv)?]][variant]);
    let mut rows = Vec::new();
    if common.wants("limiter") {
        let name = format!("limiter on one key, {LIMITER_CLIENTS} clients, rate/s");
        let requests = LIMITER_REQUESTS * common.seconds;
        let turns = Turns::measure(&name, common.rounds, |variant| limiter_rate(address(variant)?, requests))?;
        rows.push(format!("{name} | {}", turns.cells()));
    }
    if common.wants("lock") {
        let name = "acquire and release of a lock, 1 client, p50 us";
        let turns = Turns::measure(name, common.rounds, |variant| lock_p50_us(address(variant)?, common.duration()))?;
        rows.push(format!("{name} | {}", turns.cells()));
    }
    Ok(rows)
}

fn limiter_rate(address: &str, requests: u64) -> io::Result<f64> {
    let mut connection = Connection::to(address)?;
    let digest = connection.ask(&["SCRIPT", "LOAD", LIMITER])?;
    let options = format!("-u redis://{address} -n {requests} -c {LIMITER_CLIENTS} --csv");
    let mut command = Command::new("redis-benchmark");
    command.args(options.split(' ')).args(["EVALSHA", &digest, "1", "limit", LIFETIME_MS]);
    let per_second = rate(&mut command, benchmark_rate)?;
    // The rate is valid only if each script has counted once.
    connection.require(&["GETDEL", "limit"], &requests.to_string())?;
    Ok(per_second)
}

/// One latency covers both commands.
fn lock_p50_us(address: &str, duration: Duration) -> io::Result<f64> {
    let mut connection = Connection::to(address)?;
    let digest = connection.ask(&["SCRIPT", "LOAD", RELEASE])?;
    let (until, mut latencies_us) = (Instant::now() + duration, Vec::new());
    while Instant::now() < until {
        let token = format!("{:032}", latencies_us.len());
        let begun = Instant::now();
        connection.require(&["SET", "lock", &token, "NX", "PX", LIFETIME_MS], "OK")?;
        connection.require(&["EVALSHA", &digest, "1", "lock", &token], "1")?;
        latencies_us.push(begun.elapsed().as_secs_f64() * 1e6);
    }
    Spread::of(latencies_us).map(|spread| spread.median).ok_or_else(|| io::Error::other("no lock was acquired"))
}

pub fn failover_name(times: u32) -> String {
    format!("from a kill of the leader to the next write by Sentinel, {times} kills, ms")
}

fn failover_row(cluster: &mut Running, times: u32) -> io::Result<String> {
    let name = failover_name(times);
    eprintln!("{name}");
    let all_ms = (0..times).map(|_| failover_ms(cluster)).collect::<io::Result<_>>()?;
    let spread = Spread::of(all_ms).expect("the leader was killed at least once");
    Ok(format!("{name} | - | {} | -", spread.text()))
}

fn failover_ms(cluster: &mut Running) -> io::Result<f64> {
    await_healthy(cluster)?;
    write_by_any(&cluster.addresses)?;
    let leader = leader_of(cluster)?;
    let begun = Instant::now();
    cluster.kill(leader);
    write_by_any(&cluster.addresses)?;
    let elapsed = begun.elapsed();
    cluster.start_again(leader)?;
    Ok(elapsed.as_secs_f64() * 1000.0)
}

/// Tries the sentinels in turn, as the client libraries do, until a master has acknowledged a write.
fn write_by_any(sentinels: &[String]) -> io::Result<()> {
    let begun = Instant::now();
    loop {
        for sentinel in sentinels {
            match write_by(sentinel) {
                Ok(()) => return Ok(()),
                Err(error) if begun.elapsed() > TIMEOUT => {
                    return Err(io::Error::other(format!("no master takes a write; sentinel {sentinel}: {error}")));
                }
                Err(_) => {}
            }
        }
        std::thread::sleep(RETRY_PAUSE);
    }
}

fn write_by(sentinel: &str) -> io::Result<()> {
    let host_and_port = Connection::to(sentinel)?.ask(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"])?;
    Connection::to(&host_and_port.replace(' ', ":"))?.require(&["SET", "failover", "done"], "OK")
}
