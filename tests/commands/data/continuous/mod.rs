//! Continuous backups of real nodes: `raftkv backup --follow`, and the commands that read its directory.

mod advice;
mod damage;
mod histories;
mod history;
mod losses;
mod moments;
mod service;
mod users;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use raftkv::api::{KeyRange, Scan};
use raftkv::base::Revision;
use raftkv::client::Client;
use rustix::process::Signal;
use serde_json::Value;

use crate::common::site::Site;
use crate::common::{Processes, RAFTKV, eventually, require, signal};

type Pairs = BTreeMap<String, String>;

/// A running cluster, and the empty directory `backup` beside its data.
fn site(nodes: usize) -> Site {
    let site = Site::prepare(nodes).start(&[]);
    fs::create_dir(site.path("backup")).unwrap();
    site
}

/// A service that writes to `backup`. Dropping it sends SIGKILL.
struct Service {
    child: Child,
    log: PathBuf,
}

impl Service {
    fn start(site: &Site, options: &str) -> Service {
        Service::start_after(site, "", options)
    }

    /// The shell that becomes the service runs `prelude` first.
    fn start_after(site: &Site, prelude: &str, options: &str) -> Service {
        Service::spawn(site, prelude, &format!("--follow backup {options}"))
    }

    /// A service of either kind.
    fn spawn(site: &Site, prelude: &str, options: &str) -> Service {
        let log = site.path("service.log");
        let mut command = Command::new("sh");
        command.args(["-ec", &format!("{prelude}\nexec \"$0\" backup {options}"), RAFTKV]);
        command.env("RAFTKV_SERVERS", site.cluster.addresses().join(",")).env_remove("RUST_LOG");
        command.current_dir(site.path("")).stdin(Stdio::null()).stderr(File::create(&log).unwrap());
        Service { child: command.spawn().unwrap(), log }
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).unwrap()
    }

    #[track_caller]
    fn await_log(&self, what: &str, times: usize) {
        eventually(what, || self.log().matches(what).count() >= times);
    }

    #[track_caller]
    fn await_bases(&self, count: usize) {
        self.await_log("backup after entry", count);
    }

    fn stop(mut self) {
        signal(&self.child, Signal::TERM);
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        if std::thread::panicking() {
            eprintln!("---- log of the service\n{}", self.log());
        }
    }
}

/// The object in the last line of `output`.
#[track_caller]
fn object(output: &str) -> Value {
    let line = output.lines().last().unwrap_or_default();
    serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {output}"))
}

fn report(site: &Site, options: &str) -> Value {
    object(&site.shell(&format!("raftkv verify backup --json {options}")).1)
}

/// The first and the last revision of each span.
fn spans(report: &Value) -> Vec<(u64, u64)> {
    let revisions = |span: &Value| ["from", "to"].map(|end| span[end]["revision"].as_u64().unwrap()).into();
    report["spans"].as_array().into_iter().flatten().map(revisions).collect()
}

#[track_caller]
fn await_stored(site: &Site, options: &str, revision: Revision) {
    let is_stored = || {
        let report = report(site, options);
        // A base can have the revision before the changes reach it. Until then, the report has a gap without damage.
        let last_gap = report["gaps"].as_array().and_then(|gaps| gaps.last());
        let is_base_ahead = report["ok"] == true && last_gap.is_some_and(|gap| gap["cause"] == "lost");
        !is_base_ahead && spans(&report).last().is_some_and(|(_, last)| *last == revision.0)
    };
    eventually(&format!("revision {revision} is stored"), is_stored);
}

/// The files in `backup` with this ending, in the order of their making.
fn files(site: &Site, ending: &str) -> Vec<PathBuf> {
    let paths = site.path("backup").read_dir().unwrap().map(|entry| entry.unwrap().path());
    let mut paths: Vec<_> = paths.filter(|path| path.to_str().unwrap().ends_with(ending)).collect();
    paths.sort();
    paths
}

/// Gives the only node a new data directory with this command, and starts the node again.
fn replace_data(site: &mut Site, command: &str) {
    site.cluster.kill(1);
    site.succeed(&format!("rm -r node1; {command}"));
    site.cluster.start_all();
}

/// Starts a new cluster from the site's backup. Also returns the result of the restore.
#[track_caller]
fn restored(site: &Site, options: &str) -> (Site, Value) {
    let mut new = Site::prepare(1);
    let (data_dir, address) = (new.cluster.data_dir(1), new.cluster.address(1));
    let line =
        format!("raftkv restore backup --json --data-dir '{}' --address {address} {options}", data_dir.display());
    let result = object(&site.succeed(&line));
    new.cluster.spawn(1);
    (new, result)
}

fn pairs(cluster: &Processes) -> Pairs {
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let mut client = cluster.client();
    let pages = client.scan(Scan::pairs(KeyRange::prefix("")), None).flat_map(|page| page.unwrap().1.pairs);
    pages.map(|(key, found)| (text(&key), text(&found.value))).collect()
}

/// Gives the key `n` each of these values. Returns the last revision.
fn count(client: &mut Client, values: std::ops::RangeInclusive<u64>) -> Revision {
    values.map(|value| client.put("n", value.to_string()).unwrap()).last().unwrap()
}

/// Checks that the key `n` had the number of each of these revisions.
#[track_caller]
fn assert_counted(site: &Site, options: &str, revisions: &[u64]) {
    for revision in revisions {
        site.expect(
            &format!("raftkv export --from backup --to {revision} {options}"),
            0,
            &format!("PUT n {revision}\n"),
        );
    }
}

#[test]
fn the_nodes_report_the_lag_after_a_crash_and_after_a_clean_stop() {
    require!("curl");
    let site = site(3);
    let metrics =
        || String::from_iter((1..=3).map(|node| site.succeed(&format!("curl -f {}/metrics", site.http(node)))));
    let crashing = Service::start(&site, "");
    crashing.await_bases(1);
    drop(crashing);
    assert!(metrics().contains("\nraftkv_backup_lag_seconds "));

    let service = Service::start(&site, "");
    await_stored(&site, "", count(&mut site.cluster.client(), 1..=1));
    service.stop();
    let after_stop = metrics();
    assert!(after_stop.contains("\nraftkv_backup_lag_seconds "), "{after_stop}");
    assert_eq!(after_stop.matches("\nraftkv_backup_stop_timestamp_seconds ").count(), 3);
    let status = site.expect("raftkv status", 0, "continuous backup: not running");
    assert!(status.contains("stopped on purpose"), "{status}");
}
