//! Measures the cost of one operation: processor time by process and thread, context switches, and fdatasyncs. The figures
//! come from /proc, so they exist only on Linux.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use loadgen::report::Second;
use serde_json::{Value, json};

use crate::machine;
use crate::systems::Running;
use crate::table::{Spread, spread};

/// The processor time and the sleeps of all threads with one name.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct ThreadUsage {
    us: f64,
    /// The number of waits for an event.
    sleeps: f64,
}

type Threads = BTreeMap<String, ThreadUsage>;

/// The counters of the machine and of all processes at one moment.
struct Sample {
    machine: machine::Usage,
    /// This process, which is the load generator.
    generator: Threads,
    servers: Vec<Threads>,
    syncs: Option<f64>,
}

impl Sample {
    fn now(on: &Running) -> Option<Sample> {
        let servers = on.process_ids().map(threads).collect();
        let generator = threads(std::process::id());
        Some(Sample { machine: machine::usage()?, generator, servers, syncs: on.syncs() })
    }
}

fn threads(process: u32) -> Threads {
    let mut threads = Threads::new();
    for thread in fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten() {
        // A thread may end at any time.
        if let Some((name, used)) = thread_use(&thread.path()) {
            let sum = threads.entry(name).or_default();
            (sum.us, sum.sleeps) = (sum.us + used.us, sum.sleeps + used.sleeps);
        }
    }
    threads
}

fn thread_use(thread: &Path) -> Option<(String, ThreadUsage)> {
    let read = |file: &str| fs::read_to_string(thread.join(file)).ok();
    let nanos: f64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
    let sleeps = machine::field(&thread.join("status"), "voluntary_ctxt_switches")?.parse().ok()?;
    // The names of raftkv's threads end with the id of the node, and every node may lead.
    let name =
        read("comm")?.trim().trim_end_matches(|digit: char| digit.is_ascii_digit()).trim_end_matches('-').to_string();
    Some((name, ThreadUsage { us: nanos / 1000.0, sleeps }))
}

/// Measures a load from its first second to its last one.
pub struct Meter<'a> {
    on: &'a Running,
    begin: Option<Sample>,
    end: Option<Sample>,
    operations: f64,
}

impl<'a> Meter<'a> {
    pub fn new(on: &'a Running) -> Meter<'a> {
        Meter { on, begin: None, end: None, operations: 0.0 }
    }

    /// Call this after each second of the load.
    pub fn on_second(&mut self, second: &Second) {
        let usage = Sample::now(self.on);
        if self.begin.is_none() {
            self.begin = usage;
        } else {
            self.operations += second.json["operations"]["count"].as_f64().unwrap_or(0.0);
            self.end = usage;
        }
    }

    /// The cost of one operation. Null: the load was shorter than two seconds, or the system does not report it.
    pub fn json(&self) -> Value {
        let samples = self.begin.as_ref().zip(self.end.as_ref()).filter(|_| self.operations > 0.0);
        samples.map_or(Value::Null, |(begin, end)| Sample::cost(begin, end, self.operations))
    }
}

impl Sample {
    /// The cost of each of the `operations` between two samples.
    fn cost(begin: &Sample, end: &Sample, operations: f64) -> Value {
        let each = |begin: f64, end: f64| (end - begin) / operations;
        let of = |begin: &Threads, end: &Threads| -> Threads {
            let each = |(name, end): (&String, &ThreadUsage)| {
                let begin = begin.get(name).copied().unwrap_or_default();
                (name.clone(), ThreadUsage { us: each(begin.us, end.us), sleeps: each(begin.sleeps, end.sleeps) })
            };
            end.iter().map(each).collect()
        };
        let us = |threads: &Threads| threads.values().map(|used| used.us).sum::<f64>();
        let generator = of(&begin.generator, &end.generator);
        let mut servers: Vec<Threads> =
            begin.servers.iter().zip(&end.servers).map(|(begin, end)| of(begin, end)).collect();
        // The busiest server counts as the leader.
        servers.sort_by(|one, other| us(other).total_cmp(&us(one)));
        let sleeps = servers.iter().chain([&generator]).flat_map(BTreeMap::values).map(|used| used.sleeps).sum::<f64>();
        let syncs = begin
            .syncs
            .zip(end.syncs)
            .filter(|(begin, end)| end > begin)
            .map(|(begin, end)| operations / (end - begin));
        let [leader, follower] = [0, 1].map(|at| servers.get(at).map(us));
        let threads =
            |threads: &Threads| threads.iter().map(|(name, used)| (name.clone(), json!(used.us))).collect::<Value>();
        json!({
            "machine_us": each(begin.machine.busy_us, end.machine.busy_us),
            "user_us": each(begin.machine.user_us, end.machine.user_us),
            "switches": each(begin.machine.switches, end.machine.switches),
            "sleeps": sleeps,
            "generator_us": us(&generator),
            "leader_us": leader,
            "follower_us": follower,
            "operations_per_sync": syncs,
            "threads": servers.iter().map(threads).collect::<Vec<_>>(),
        })
    }
}

/// The column headings for [`cells`].
pub const FIGURES: &str = "processor time, whole machine | user mode's part | leader | busiest follower | load generator | \
                           context switches | sleeps | operations for each fdatasync";

/// The cells of one row: the cost of one operation. `None`: no round has measured it.
pub fn cells(rounds: &[Value]) -> Option<String> {
    let of = |key| spread(rounds, "cost", key);
    let us = |key| of(key).map_or("-".to_string(), |spread| format!("{:.1} us", spread.median));
    let count = |key| of(key).map_or("-".to_string(), |spread| format!("{:.1}", spread.median));
    let machine = of("machine_us")?;
    let whole = format!("{:.1} us ({:.1}-{:.1})", machine.median, machine.low, machine.high);
    let leader = format!("{}{}", us("leader_us"), by_thread(rounds, 0));
    let follower = format!("{}{}", us("follower_us"), by_thread(rounds, 1));
    let counts = ["switches", "sleeps", "operations_per_sync"].map(count).join(" | ");
    Some(format!("{whole} | {} | {leader} | {follower} | {} | {counts}", us("user_us"), us("generator_us")))
}

/// The threads of one server that use at least 1 us for each operation.
fn by_thread(rounds: &[Value], server: usize) -> String {
    let of = |round: &Value| round["cost"]["threads"][server].as_object().cloned().unwrap_or_default();
    let names: Vec<String> = rounds.first().map(of).unwrap_or_default().keys().cloned().collect();
    let costs = names.iter().filter_map(|name| {
        let median = Spread::of(rounds.iter().filter_map(|round| of(round).get(name)?.as_f64()).collect())?.median;
        (median >= 1.0).then(|| format!("{name} {median:.1}"))
    });
    let costs: Vec<String> = costs.collect();
    if costs.len() < 2 { String::new() } else { format!(" ({})", costs.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(busy_us: f64, servers_us: [f64; 3], syncs: f64) -> Sample {
        let threads =
            |us| Threads::from(["net", "wal"].map(|name| (name.to_string(), ThreadUsage { us, sleeps: 0.0 })));
        let machine = machine::Usage { busy_us, user_us: 0.0, switches: 0.0 };
        Sample { machine, generator: threads(0.0), servers: servers_us.map(threads).into(), syncs: Some(syncs) }
    }

    #[test]
    fn the_threads_of_a_server_add_up_to_its_cost() {
        let cost = Sample::cost(&sample(100.0, [5.0; 3], 1.0), &sample(600.0, [25.0, 95.0, 35.0], 3.0), 10.0);
        assert_eq!(
            cells(&[json!({ "cost": cost })]).unwrap(),
            "50.0 us (50.0-50.0) | 0.0 us | 18.0 us (net 9.0, wal 9.0) | 6.0 us (net 3.0, wal 3.0) | 0.0 us | 0.0 | 0.0 | 5.0"
        );
    }
}
