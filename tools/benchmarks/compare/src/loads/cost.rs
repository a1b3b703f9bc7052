//! Measures the cost of one operation: processor time by process and thread, context switches, wakes, packets, written
//! bytes and fdatasyncs. The figures come from /proc, so they exist only on Linux. The meter reads /proc before and after
//! a load, and so delays no request. `system_calls` counts in a pass of its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Instant;

use serde_json::{Value, json};

use super::system_calls::NOT_COUNTED;
use crate::machine;
use crate::systems::Running;
use crate::table::{Spread, spread};

/// The counters of one thread.
#[derive(Clone, Debug, Default, PartialEq)]
struct ThreadUsage {
    name: String,
    /// The scheduler's own sum of nanoseconds. Clock ticks are too coarse for an idle node.
    us: f64,
    /// How often the thread has slept, and so needed a wake. A wait for the disk is a sleep too.
    wakes: f64,
}

/// The threads of one process, by their ids.
type Threads = BTreeMap<u32, ThreadUsage>;

/// The counters of the machine and of all processes at one moment.
struct Sample {
    at: Instant,
    machine: machine::Usage,
    packets: Option<f64>,
    /// This process, which is the load generator.
    generator: Threads,
    servers: Vec<Threads>,
    written_bytes: Option<f64>,
}

impl Sample {
    /// `None`: the system does not report the machine's usage, or the threads of a server.
    fn now(on: &Running) -> Option<Sample> {
        Some(Sample {
            at: Instant::now(),
            machine: machine::usage()?,
            packets: machine::loopback_packets(),
            generator: threads(std::process::id())?,
            servers: on.process_ids().map(threads).collect::<Option<_>>()?,
            written_bytes: on.process_ids().map(machine::written_bytes).sum(),
        })
    }
}

fn threads(process: u32) -> Option<Threads> {
    let entries = fs::read_dir(format!("/proc/{process}/task")).ok()?.flatten();
    // A thread may end at any time.
    let threads: Threads = entries
        .filter_map(|thread| Some((thread.file_name().to_str()?.parse().ok()?, thread_usage(&thread.path())?)))
        .collect();
    (!threads.is_empty()).then_some(threads)
}

fn thread_usage(thread: &Path) -> Option<ThreadUsage> {
    let read = |file: &str| fs::read_to_string(thread.join(file)).ok();
    let nanos: f64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
    let wakes = machine::field(&thread.join("status"), "voluntary_ctxt_switches")?.parse().ok()?;
    // The names of raftkv's threads end with the id of the node, and every node may lead.
    let name =
        read("comm")?.trim().trim_end_matches(|digit: char| digit.is_ascii_digit()).trim_end_matches('-').to_string();
    Some(ThreadUsage { name, us: nanos / 1000.0, wakes })
}

/// The usage of each thread between two samples. /proc forgets a thread that has ended.
fn used_between(begin: &Threads, end: &Threads) -> Vec<ThreadUsage> {
    let used = |(id, end): (&u32, &ThreadUsage)| {
        let begin = begin.get(id).cloned().unwrap_or_default();
        ThreadUsage { name: end.name.clone(), us: end.us - begin.us, wakes: end.wakes - begin.wakes }
    };
    end.iter().map(used).collect()
}

fn sum_us(threads: &[ThreadUsage]) -> f64 {
    threads.iter().map(|used| used.us).sum()
}

fn rise(begin: Option<f64>, end: Option<f64>) -> Option<f64> {
    Some(end? - begin?)
}

/// Measures a system from `start` to `stop`.
pub struct Meter<'a> {
    on: &'a Running,
    syncs: Option<f64>,
    begin: Option<Sample>,
}

impl<'a> Meter<'a> {
    pub fn start(on: &'a Running) -> Meter<'a> {
        // The question for the syncs makes the servers work, so it stays outside the two samples.
        let syncs = on.syncs();
        Meter { on, syncs, begin: Sample::now(on) }
    }

    /// `None`: the system does not report its usage.
    pub fn stop(self) -> Option<Reading> {
        let (begin, end) = (self.begin?, Sample::now(self.on)?);
        Some(Reading { begin, end, syncs: rise(self.syncs, self.on.syncs()) })
    }
}

/// The result of a [`Meter`].
pub struct Reading {
    begin: Sample,
    end: Sample,
    /// The leader's fdatasyncs between the samples.
    syncs: Option<f64>,
}

impl Reading {
    /// The cost of one second, and its processor times as shares of a core.
    pub fn per_second(&self) -> Value {
        let second = self.per((self.end.at - self.begin.at).as_secs_f64());
        let percent = |key: &str| second[key].as_f64().map(|us| us / 10_000.0);
        let shares = json!({"servers": percent("servers_us"), "leader": percent("leader_us"), "follower": percent("follower_us")});
        json!({"second": second, "percent_of_core": shares})
    }

    /// The cost of each of the `operations`. Wakes and written bytes are those of all servers.
    pub fn per(&self, operations: f64) -> Value {
        let Reading { begin, end, syncs } = self;
        let each = |total: f64| total / operations;
        let mut servers: Vec<Vec<ThreadUsage>> =
            begin.servers.iter().zip(&end.servers).map(|(begin, end)| used_between(begin, end)).collect();
        // The busiest server counts as the leader.
        servers.sort_by(|one, other| sum_us(other).total_cmp(&sum_us(one)));
        let servers_us: Vec<f64> = servers.iter().map(|threads| each(sum_us(threads))).collect();
        let by_name = |threads: &Vec<ThreadUsage>| {
            let mut sums = BTreeMap::<String, f64>::new();
            for used in threads {
                *sums.entry(used.name.clone()).or_default() += each(used.us);
            }
            sums
        };
        json!({
            "machine_us": each(end.machine.busy_us - begin.machine.busy_us),
            "user_us": each(end.machine.user_us - begin.machine.user_us),
            "switches": each(end.machine.switches - begin.machine.switches),
            "wakes": each(servers.iter().flatten().map(|used| used.wakes).sum()),
            "packets": rise(begin.packets, end.packets).map(each),
            "written_bytes": rise(begin.written_bytes, end.written_bytes).map(each),
            "generator_us": each(sum_us(&used_between(&begin.generator, &end.generator))),
            "servers_us": servers_us.iter().sum::<f64>(),
            "leader_us": servers_us.first(),
            "follower_us": servers_us.get(1),
            "operations_per_sync": syncs.filter(|syncs| *syncs > 0.0).map(|syncs| operations / syncs),
            "threads": servers.iter().map(by_name).collect::<Vec<_>>(),
        })
    }
}

/// The column headings for [`cells`].
pub const FIGURES: &str = "processor time, whole machine | user mode's part | leader | busiest follower | load generator | \
                           context switches | servers' wakes | servers' system calls | packets | \
                           operations for each fdatasync";

/// The cells of one row: the cost of one operation. `None`: no round has measured it.
pub fn cells(rounds: &[Value]) -> Option<String> {
    let of = |key: &str| spread(rounds, &format!("/cost/{key}"));
    let us = |key| of(key).map_or("-".to_string(), |spread| format!("{:.1} us", spread.median));
    let count = |key, missing: &str| of(key).map_or(missing.to_string(), |spread| format!("{:.2}", spread.median));
    let machine = of("machine_us")?;
    let cells = [
        format!("{:.1} us ({:.1}-{:.1})", machine.median, machine.low, machine.high),
        us("user_us"),
        us("leader_us") + &by_thread(rounds, 0),
        us("follower_us") + &by_thread(rounds, 1),
        us("generator_us"),
        count("switches", "-"),
        count("wakes", "-"),
        count("system_calls", NOT_COUNTED),
        count("packets", "-"),
        count("operations_per_sync", "-"),
    ];
    Some(cells.join(" | "))
}

/// The threads of one server that use at least 1 us for each operation.
fn by_thread(rounds: &[Value], server: usize) -> String {
    let of = |round: &Value| round["cost"]["threads"][server].as_object().cloned().unwrap_or_default();
    let names: Vec<String> = rounds.first().map(of).unwrap_or_default().keys().cloned().collect();
    let costs = names.iter().filter_map(|name| {
        let median =
            Spread::from_values(rounds.iter().filter_map(|round| of(round).get(name)?.as_f64()).collect())?.median;
        (median >= 1.0).then(|| format!("{name} {median:.1}"))
    });
    let costs: Vec<String> = costs.collect();
    if costs.len() < 2 { String::new() } else { format!(" ({})", costs.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each server has two equal threads. A thread wakes once in each 10 us.
    fn sample(busy_us: f64, servers_us: [f64; 3], packets: f64) -> Sample {
        let thread = |name: &str, us| ThreadUsage { name: name.to_string(), us, wakes: us / 10.0 };
        let threads = |us| Threads::from([(1, thread("net", us)), (2, thread("wal", us))]);
        Sample {
            at: Instant::now(),
            machine: machine::Usage { busy_us, ..machine::Usage::default() },
            packets: Some(packets),
            generator: threads(0.0),
            servers: servers_us.map(threads).into(),
            written_bytes: None,
        }
    }

    fn reading() -> Reading {
        Reading { begin: sample(100.0, [5.0; 3], 7.0), end: sample(600.0, [25.0, 95.0, 35.0], 67.0), syncs: Some(2.0) }
    }

    #[test]
    fn the_threads_of_a_server_add_up_to_its_cost() {
        let mut round = json!({"cost": reading().per(10.0)});
        assert_eq!(round["cost"]["servers_us"], 28.0);
        round["cost"]["system_calls"] = json!(9.5);
        assert_eq!(
            cells(&[round]).unwrap(),
            "50.0 us (50.0-50.0) | 0.0 us | 18.0 us (net 9.0, wal 9.0) | 6.0 us (net 3.0, wal 3.0) | 0.0 us | \
             0.00 | 2.80 | 9.50 | 6.00 | 5.00"
        );
    }

    #[test]
    fn a_missing_count_is_named_and_is_not_zero() {
        let cost = reading().per(10.0);
        assert!(cost["written_bytes"].is_null());
        assert!(cells(&[json!({ "cost": cost })]).unwrap().contains(NOT_COUNTED));
    }

    #[test]
    fn a_thread_that_has_ended_lowers_no_sum() {
        let mut reading = reading();
        reading.begin.servers[0].insert(3, ThreadUsage { name: "net".to_string(), us: 1000.0, wakes: 100.0 });
        assert_eq!(reading.per(10.0)["servers_us"], 28.0);
    }
}
