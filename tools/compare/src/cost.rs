//! What an operation costs the machine: processor time by process and thread, context switches, and fdatasyncs. The figures
//! come from /proc, so they exist only on Linux.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use loadgen::report::Second;
use serde_json::{Value, json};

use crate::machine;
use crate::systems::Running;
use crate::table::{Spread, spread};

/// What one thread, or several with the same name, have used.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Use {
    us: f64,
    /// How often it has waited for an event.
    sleeps: f64,
}

type Threads = BTreeMap<String, Use>;

/// What everything has used until now.
struct Usage {
    machine: machine::Usage,
    /// This process, which is the load generator.
    generator: Threads,
    servers: Vec<Threads>,
    syncs: Option<f64>,
}

impl Usage {
    fn now(on: &Running) -> Option<Usage> {
        let servers = on.process_ids().map(threads).collect();
        let generator = threads(std::process::id());
        Some(Usage { machine: machine::usage()?, generator, servers, syncs: on.syncs() })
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

fn thread_use(thread: &Path) -> Option<(String, Use)> {
    let read = |file: &str| fs::read_to_string(thread.join(file)).ok();
    let nanos: f64 = read("schedstat")?.split(' ').next()?.parse().ok()?;
    let sleeps = machine::field(&thread.join("status"), "voluntary_ctxt_switches")?.parse().ok()?;
    // The names of raftkv's threads end with the id of the node, and every node may lead.
    let name =
        read("comm")?.trim().trim_end_matches(|digit: char| digit.is_ascii_digit()).trim_end_matches('-').to_string();
    Some((name, Use { us: nanos / 1000.0, sleeps }))
}

/// Measures a load from its first second to its last one.
pub struct Meter<'a> {
    on: &'a Running,
    begin: Option<Usage>,
    end: Option<Usage>,
    operations: f64,
}

impl<'a> Meter<'a> {
    pub fn new(on: &'a Running) -> Meter<'a> {
        Meter { on, begin: None, end: None, operations: 0.0 }
    }

    /// Call this after each second of the load.
    pub fn on_second(&mut self, second: &Second) {
        let usage = Usage::now(self.on);
        if self.begin.is_none() {
            self.begin = usage;
        } else {
            self.operations += second.json["operations"]["count"].as_f64().unwrap_or(0.0);
            self.end = usage;
        }
    }

    /// The cost of one operation. Null: the load was shorter than two seconds, or the system does not report it.
    pub fn json(&self) -> Value {
        let (Some(begin), Some(end), true) = (&self.begin, &self.end, self.operations > 0.0) else {
            return Value::Null;
        };
        let each = |begin: f64, end: f64| (end - begin) / self.operations;
        let of = |begin: &Threads, end: &Threads| -> Threads {
            let each = |(name, end): (&String, &Use)| {
                let begin = begin.get(name).copied().unwrap_or_default();
                (name.clone(), Use { us: each(begin.us, end.us), sleeps: each(begin.sleeps, end.sleeps) })
            };
            end.iter().map(each).collect()
        };
        let us = |threads: &Threads| threads.values().map(|used| used.us).sum::<f64>();
        let generator = of(&begin.generator, &end.generator);
        let mut servers: Vec<Threads> =
            begin.servers.iter().zip(&end.servers).map(|(begin, end)| of(begin, end)).collect();
        servers.sort_by(|one, other| us(other).total_cmp(&us(one)));
        let sleeps = servers.iter().chain([&generator]).flat_map(BTreeMap::values).map(|used| used.sleeps).sum::<f64>();
        let syncs = begin.syncs.zip(end.syncs).map(|(begin, end)| self.operations / (end - begin));
        let leader = servers.first().map(us);
        let followers = servers.get(1..).filter(|followers| !followers.is_empty());
        let follower = followers.map(|followers| followers.iter().map(us).sum::<f64>() / followers.len() as f64);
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
pub const FIGURES: &str = "processor time, whole machine | user mode's part | leader | each follower | load generator | \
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
