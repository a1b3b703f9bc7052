//! Runs a cluster with the setup of the manual's production guide under load for a long time. Meanwhile nodes are killed,
//! machines are replaced, and tokens and certificates are renewed. Node 1, the *permanent node*, is never restarted.
//!
//! The run fails if an acknowledged write is lost, if the nodes differ, if a lasting client stops working, or if a resource
//! of the permanent node or of a lasting client keeps growing.
//!
//! | job | modules |
//! |---|---|
//! | the setup | `arguments`, `admin`, `cluster` |
//! | kills, replacements and renewals | `schedule`, `operations` |
//! | the loads and their checks | `load`, `features`, `tls_stream` |
//! | a watch, a lock, a registration and a backup | `clients` |
//! | leaks | `resources`, `metrics`, `growth` |
//! | the report | `minutes`, `chart` |

use std::io;
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread::{self, ScopedJoinHandle};
use std::time::Duration;

use loadgen::ledger::Ledger;
use serde_json::Value;

use crate::setup::facts;
use crate::systems::System;
use crate::write_file;

mod admin;
mod arguments;
mod chart;
mod clients;
mod clock;
mod cluster;
mod features;
mod growth;
mod load;
mod metrics;
mod minutes;
mod operations;
mod resources;
mod schedule;
mod tls_stream;

use admin::Admin;
pub use arguments::Arguments;
use clients::LastingClient;
use clock::RunClock;
use cluster::{Cluster, Machine, PERMANENT_POSITION};
use growth::Span;
use load::Load;
use metrics::Monitor;
use minutes::{Kill, Minute, Minutes};
use operations::Operator;
use resources::{Samples, Subjects};

const NODES: usize = 3;
/// Time between two looks at the nodes' memory and disk.
const LOOK: Duration = Duration::from_secs(1);

/// Events for the main thread, which writes the report.
enum ToReport {
    /// loadgen's figures of one minute.
    Minute(Value),
    Kill(Kill),
}

pub fn run(arguments: &Arguments) -> io::Result<()> {
    let environment = &arguments.environment;
    environment.check()?;
    let programs = environment.programs()?;
    let directory = environment.data_directory()?;
    let log_directory = environment.out.as_deref().unwrap_or(directory.path());
    let machines = Machine::create(&[1, 2, 3], directory.path())?;
    let admin = Admin::create(&programs.raftkv, directory.path(), &machines[PERMANENT_POSITION].address)?;
    let cluster = Cluster::start(&admin, machines, arguments.node_arguments(), log_directory)?;
    admin.enable_authentication()?;
    let base_interval = clients::base_interval(arguments.duration(), arguments.estimated_bytes_per_second());
    let mut clients =
        clients::start(&admin, &cluster.addresses()[PERMANENT_POSITION + 1..], log_directory, base_interval)
            .map_err(|error| io::Error::other(format!("a lasting client does not start: {error}")))?;

    let facts = facts(&programs, &[System::Raftkv], directory.path());
    let mut report = Minutes::new(format!("{facts}\n- settings: {}", arguments.describe()));
    let soak = Soak { arguments, admin: &admin, cluster: &cluster, clock: RunClock::start() };
    let findings = soak.run_threads(&mut clients, &mut report)?;
    soak.conclude(findings, report)
}

/// The things that the threads of a run share.
struct Soak<'a> {
    arguments: &'a Arguments,
    admin: &'a Admin,
    cluster: &'a Cluster<'a>,
    clock: RunClock,
}

/// The results of the threads.
struct Findings {
    ledger: io::Result<Ledger>,
    samples: Samples,
    /// A sentence from each check.
    results: Vec<Result<String, String>>,
}

impl Soak<'_> {
    /// Runs the loads, the operations and the checks until the main load ends.
    fn run_threads(&self, clients: &mut [Box<dyn LastingClient>], report: &mut Minutes) -> io::Result<Findings> {
        let Soak { arguments, admin, cluster, clock, .. } = self;
        let permanent = cluster.machine(PERMANENT_POSITION);
        let certificates = admin.certificates("load")?;
        let load = Load::new(arguments, permanent.address.clone(), certificates.clone());
        let steps = schedule::draw(arguments.seed, arguments.duration(), arguments.intervals());
        let operator = Operator::new(admin, cluster, self.monitor()?, clock);
        let mut monitor = self.monitor()?;
        let subjects = Subjects {
            node_process: self.permanent_process()?,
            node_directory: &permanent.directory,
            clients: clients.iter().map(|client| (client.process().name, client.process().id())).collect(),
        };
        let (from_load, events) = mpsc::channel();
        let from_operator = from_load.clone();
        let mut findings = thread::scope(|scope| {
            let load = scope.spawn(move || {
                let ledger = load.run(&from_load, clock);
                clock.end();
                ledger
            });
            let sampler = scope.spawn(|| Samples::collect(&subjects, &mut monitor, clock));
            let mut checks = vec![
                scope.spawn(move || operator.run(&steps, &from_operator)),
                scope.spawn(|| {
                    let result = features::cycle_leases(cluster.addresses(), certificates.clone(), clock);
                    result.map_err(|error| clock.failure("the load of leases", error))
                }),
                scope.spawn(|| {
                    let result = features::repeat_grpc(arguments, cluster, &certificates, clock);
                    result.map_err(|error| clock.failure("the gRPC load", error))
                }),
            ];
            checks.extend(clients.iter_mut().map(|client| scope.spawn(|| clients::supervise(client.as_mut(), clock))));
            let recorded = self.record_minutes(&events, report);
            clock.end();
            let results = checks.into_iter().map(join).collect();
            recorded.map(|()| Findings { ledger: join(load), samples: join(sampler), results })
        })?;
        findings.results.push(monitor.result());
        Ok(findings)
    }

    /// Returns when the main load and the operations have ended.
    fn record_minutes(&self, events: &Receiver<ToReport>, report: &mut Minutes) -> io::Result<()> {
        let mut minute = Minute::default();
        loop {
            match events.recv_timeout(LOOK) {
                Ok(ToReport::Minute(figures)) => {
                    report.add(Minute { figures, ..std::mem::take(&mut minute) });
                    report.write(self.out())?;
                }
                Ok(ToReport::Kill(kill)) => report.add_kill(kill),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return Ok(()),
            }
            minute.look(self.cluster);
            if self.permanent_process().is_err() {
                self.clock.end();
            }
        }
    }

    /// Checks the data and the resources, and writes the final report.
    fn conclude(&self, findings: Findings, mut report: Minutes) -> io::Result<()> {
        let Findings { ledger, samples, mut results } = findings;
        results.push(match self.permanent_process().and(ledger) {
            Ok(ledger) => load::check(self.admin, &self.cluster.addresses(), &ledger),
            Err(error) => Err(error.to_string()),
        });
        let (resource_table, verdict) = self.judge_resources(&samples);
        results.push(verdict);
        report.end(&results, &resource_table);
        println!("{}", report.markdown());
        report.write(self.out())?;
        if let Some(out) = self.out() {
            write_file(&out.join("resources.csv"), &samples.csv())?;
        }
        let failures: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        if failures.is_empty() { Ok(()) } else { Err(io::Error::other(failures.join("\n"))) }
    }

    /// Returns a table, and a sentence about the result.
    fn judge_resources(&self, samples: &Samples) -> (String, Result<String, String>) {
        let warm_up = self.arguments.warm_up_duration();
        if let Some(span) = Span::for_run(self.arguments.duration(), warm_up) {
            return samples.judge(span);
        }
        let minutes_min = Span::run_min(warm_up).as_secs() / 60;
        let notice =
            format!("**NOT JUDGED**: the search for leaks needs --minutes {minutes_min}, or a shorter --warm-up");
        eprintln!("{notice}");
        (String::new(), Ok(notice))
    }

    fn permanent_process(&self) -> io::Result<u32> {
        self.cluster.process_id(PERMANENT_POSITION).ok_or_else(|| io::Error::other("node 1 has ended; see its log"))
    }

    fn monitor(&self) -> io::Result<Monitor> {
        Ok(Monitor::new(self.cluster.machine(PERMANENT_POSITION).http_address, self.admin.certificates("prometheus")?))
    }

    fn out(&self) -> Option<&Path> {
        self.arguments.environment.out.as_deref()
    }
}

fn join<T>(thread: ScopedJoinHandle<'_, T>) -> T {
    thread.join().expect("no thread of the soak panics")
}
