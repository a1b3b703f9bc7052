//! Sends the requests, and checks at the end that the cluster has all acknowledged writes.

use std::io;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use loadgen::driver::{Driver, Settings, Until};
use loadgen::ledger::Ledger;
use loadgen::link::Protocol;
use loadgen::plan::{Distribution, Mixer, Plan};
use loadgen::report::Report;
use raftkv_api::Status;
use raftkv_client::Client;
use raftkv_tls::Certificates;
use serde_json::json;

use super::admin::Admin;
use super::clock::RunClock;
use super::{Arguments, ToReport};
use crate::table::number;

/// Time for the nodes to become equal after the load.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Pause before another look at the nodes.
const TRY_AGAIN: Duration = Duration::from_millis(100);
/// The number of wrong keys that an error names.
const NAMED_MAX: usize = 5;

pub struct Load {
    settings: Settings,
    plan: Plan,
    minutes: u32,
}

impl Load {
    /// The connections follow the leader. After a failure, they return to the permanent node at `address`.
    pub fn new(arguments: &Arguments, address: String, certificates: Certificates) -> Load {
        let settings = Settings {
            certificates: Some(certificates),
            leader: Some(address.clone()),
            addresses: vec![address],
            connections: usize::try_from(arguments.connections).expect("at most 10,000"),
            depth: 1,
            rate: arguments.rate.map(f64::from),
            protocol: Protocol::Frames,
            timeout: Duration::from_secs(10),
        };
        let plan = Plan {
            keys: arguments.keys,
            value_bytes: usize::try_from(arguments.value_bytes).expect("at most 1 MiB"),
            distribution: Distribution::Uniform,
            read_share: 0.0,
            seed: arguments.seed,
            run: Some("soak".to_string()),
        };
        Load { settings, plan, minutes: arguments.minutes }
    }

    /// Sends loadgen's report of each minute to `to`.
    pub fn run(self, to: &Sender<ToReport>, clock: &RunClock) -> io::Result<Ledger> {
        let (mut mixer, mut ledger) = (Mixer::new(self.plan), Ledger::default());
        let until = Until::Time { warmup: Duration::ZERO, measured: Duration::from_secs(60) };
        for _ in (0..self.minutes).take_while(|_| clock.is_running()) {
            let mut report = Report::default();
            let driver = Driver::new(self.settings.clone(), &mut mixer, &mut report, until)?;
            let elapsed = driver.watched_by(Some(&mut ledger)).stopped_by(clock.end_flag()).run(|_| ())?;
            let _ = to.send(ToReport::Minute(report.json(json!({}), elapsed)));
        }
        Ok(ledger)
    }
}

/// Returns a sentence about the result.
pub fn check(admin: &Admin, addresses: &[String], ledger: &Ledger) -> Result<String, String> {
    let client_of = |user| admin.client(user).map_err(|error| error.to_string());
    await_equal(&client_of("root")?, addresses)?;
    let mut client = client_of("load")?;
    let mut wrong = Vec::new();
    for key in ledger.keys() {
        let found = client.get(key.clone()).map_err(|error| format!("the check can't read {key:?}: {error}"))?;
        wrong.extend(ledger.check(key, found.as_ref()).err());
    }
    if !wrong.is_empty() {
        let named = wrong.iter().take(NAMED_MAX).cloned().collect::<Vec<_>>().join("; ");
        return Err(format!("{} keys are wrong: {named}", wrong.len()));
    }
    let acknowledged = number(ledger.acknowledged() as f64);
    Ok(format!("all {acknowledged} acknowledged writes are there, each once, and all nodes have the same data"))
}

/// Waits until all nodes have applied the same log, and compares their data.
fn await_equal(client: &Client, addresses: &[String]) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let statuses: Vec<Status> = addresses.iter().filter_map(|address| client.status(address).ok()).collect();
        let last = statuses.first().map(|status| status.last);
        let has_applied_all = |status: &Status| Some(status.applied) == last && Some(status.last) == last;
        if statuses.len() == addresses.len() && statuses.iter().all(has_applied_all) {
            let digests: Vec<u64> = statuses.iter().map(|status| status.digest).collect();
            let is_equal = digests.iter().all(|digest| *digest == digests[0]);
            return if is_equal { Ok(()) } else { Err(format!("the nodes have different data: {digests:x?}")) };
        }
        if begun.elapsed() > TIMEOUT {
            let progress: Vec<_> = statuses.iter().map(|status| (status.id, status.applied, status.last)).collect();
            return Err(format!("the nodes don't become equal; node, applied and last entry: {progress:?}"));
        }
        std::thread::sleep(TRY_AGAIN);
    }
}
