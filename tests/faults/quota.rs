//! Nodes that have only a part of a core, and get more requests than they can serve.

use std::fs;
use std::path::{Path, PathBuf};

use raftkv::base::Term;

use crate::common::{self, Processes, WAIT_MAX, repeat_until};
use crate::load::{Figures, Load, report_rounds, under_load};

/// The processor time of each node in each period: a tenth of a core, in the periods that containers have. A node that
/// has used up its time stalls for up to nine tenths of a period. That is longer than the interval of heartbeats, and
/// shorter than an election timeout.
const QUOTA_US: u64 = 10_000;
const PERIOD_US: u64 = 100_000;
/// The load counts as full after the nodes have used up their quotas this often.
const TIMES_USED_UP: u64 = 30;

/// A control group whose processes share a quota. Dropping this value removes the group. Its processes must have ended
/// before.
pub struct Quota(PathBuf);

impl Quota {
    /// Works with both versions of control groups.
    pub fn make(name: &str) -> Result<Quota, String> {
        let unified = Path::new("/sys/fs/cgroup");
        let root = if unified.join("cgroup.controllers").exists() { unified.into() } else { unified.join("cpu") };
        let quota = Quota(root.join(format!("raftkv-{}-{name}", std::process::id())));
        let failed = |path: &Path, error: std::io::Error| format!("{}: {error}", path.display());
        fs::create_dir(&quota.0).map_err(|error| failed(&quota.0, error))?;
        let write = |file: &str, text: String| {
            let path = quota.0.join(file);
            fs::write(&path, text).map_err(|error| failed(&path, error))
        };
        if quota.0.join("cpu.max").exists() {
            write("cpu.max", format!("{QUOTA_US} {PERIOD_US}"))?;
        } else {
            write("cpu.cfs_period_us", PERIOD_US.to_string())?;
            write("cpu.cfs_quota_us", QUOTA_US.to_string())?;
        }
        Ok(quota)
    }

    /// The number of periods in which the processes have used up the quota.
    pub fn times_used_up(&self) -> u64 {
        let text = fs::read_to_string(self.0.join("cpu.stat")).expect("a group has its figures");
        let line = text.lines().find_map(|line| line.strip_prefix("nr_throttled ")).expect("it counts them");
        line.parse().expect("it is a number")
    }

    /// From its next start on, the node runs in this group.
    pub fn confine(&self, cluster: &mut Processes, node: usize) {
        let members = self.0.join("cgroup.procs").display().to_string();
        cluster.put_before(node, &["sh", "-c", "echo $$ > \"$0\" && exec \"$@\"", &members]);
    }
}

impl Drop for Quota {
    fn drop(&mut self) {
        // A failure does no harm, because no other process uses the same name.
        let _ = fs::remove_dir(&self.0);
    }
}

/// The term of each node.
fn terms(cluster: &Processes) -> Vec<Term> {
    let status = |node| cluster.client_of(&[node], WAIT_MAX).status(&cluster.address(node)).expect("it answers");
    (1..=cluster.len()).map(|node| status(node).term).collect()
}

/// Runs more clients than the nodes can serve, until the nodes have used up their quotas often enough.
fn at_full_load(quotas: &[Quota]) -> Figures {
    let mut cluster = Processes::prepare(3);
    for (node, quota) in (1..).zip(quotas) {
        quota.confine(&mut cluster, node);
    }
    cluster.start_all();
    cluster.converge();
    let load = Load { clients: 32, timeout: WAIT_MAX, ..Load::default() };
    let used_up = || quotas.iter().map(Quota::times_used_up).sum::<u64>();
    under_load(load, cluster, |cluster, progress| {
        let (terms_before, used_up_before) = (terms(cluster), used_up());
        repeat_until("the full load uses up the quota of the nodes", WAIT_MAX, || {
            progress.await_acknowledged(100);
            used_up() >= used_up_before + TIMES_USED_UP
        });
        assert_eq!(terms(cluster), terms_before, "a leader was replaced under load");
        used_up() - used_up_before
    })
}

#[test]
fn a_tenth_of_a_core_at_full_load_changes_no_term() {
    let _alone = crate::alone();
    let quotas: Result<Vec<Quota>, String> = (1..=3).map(|node| Quota::make(&format!("node{node}"))).collect();
    let quotas = match quotas {
        Ok(quotas) => quotas,
        Err(why) => return common::skip(&format!("no control group with a quota can be made here: {why}")),
    };
    report_rounds("quota", "periods used up", || at_full_load(&quotas));
}
