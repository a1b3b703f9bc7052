//! Disks that are full, fail, stall, or corrupt data.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use raftkv::api::{Operation, Request};
use raftkv::base::limits::PERSIST_STALL;
use rustix::process::{Pid, Signal, kill_process};

use crate::common::secluded::{self, shell};
use crate::common::site::Site;
use crate::common::{self, Processes, RAFTKV, WAIT_MAX, eventually, repeat_until, require};
use crate::load::{Figures, Load, Progress, report_rounds, under_load};

/// The exit status of a node that ends because its disk has failed.
const INPUT_OR_OUTPUT_FAILED: Option<i32> = Some(12);

fn last_line(cluster: &Processes, node: usize) -> String {
    cluster.log(node).lines().last().unwrap_or_default().to_string()
}

// ---- full ------------------------------------------------------------------------------------------------------

/// FreeSpace for a few segments of 4 MiB, and for the space that nodes leave free for small files.
const SMALL_MIB: usize = 28;
const SMALL: usize = 1;

/// Waits until the node reports that its small disk is full. This must not end the node.
fn await_full(cluster: &mut Processes, progress: &Progress) {
    let client = cluster.client_of(&[SMALL], WAIT_MAX);
    let reports_full_disk =
        |cluster: &Processes| client.status(&cluster.address(SMALL)).is_ok_and(|status| !status.problems.is_empty());
    repeat_until(&format!("the disk of node {SMALL} fills"), WAIT_MAX, || {
        let is_full = reports_full_disk(cluster);
        if !is_full {
            assert!(cluster.is_running(SMALL), "a full disk has ended the node");
            progress.await_acknowledged(10);
        }
        is_full
    });
}

/// Node 1 gets a small disk, which fills up and then becomes larger.
fn fill() -> Figures {
    let mut cluster = Processes::prepare(3);
    let directory = cluster.data_dir(SMALL);
    fs::create_dir(&directory).unwrap();
    shell(&format!("mount -t tmpfs -o size={SMALL_MIB}m,mode=700 none {}", directory.display()));
    // This node never leads while the others run, because a leader with a full disk may refuse all writes.
    let long_timeouts = ["--election-timeout-min-ms", "20000", "--election-timeout-max-ms", "30000"];
    cluster.add_options(SMALL, &long_timeouts);
    cluster.start_all();
    let load = Load { value_bytes: 32 * 1024, ..Load::default() };
    let figures = under_load(load, cluster, |cluster, progress| {
        await_full(cluster, progress);
        progress.await_acknowledged(300);
        shell(&format!("mount -o remount,size={}m {}", 4 * SMALL_MIB, directory.display()));
        cluster.leader(); // panics if a node has ended
        progress.await_acknowledged(100);
        1
    });
    shell(&format!("umount {}", directory.display()));
    figures
}

#[test]
fn a_full_disk_of_one_node_holds_up_nobody_and_with_space_it_comes_back() {
    let _alone = crate::alone();
    secluded::run(secluded::MOUNTS, || report_rounds("full disk", "times full", fill));
}

/// Makes several writes of a node in a row fail with ENOSPC. This happens on file systems where an overwrite needs new
/// space.
fn refuse_writes_of(cluster: &mut Processes, node: usize) {
    let pid = cluster.pid(node).as_raw_nonzero().to_string();
    let refused = "inject=pwrite64:error=ENOSPC:when=7..12";
    let mut tracer = trace(&["-e", "trace=pwrite64", "-e", refused, "-p", &pid]);
    assert!(common::attached(&mut tracer), "strace can't attach to node {node}");
    cluster.await_log(node, "the log can't be written before there is room", 1);
    cluster.await_log(node, "nothing is wrong with this node's disk", 1);
    kill_process(Pid::from_child(&tracer), Signal::INT).expect("strace runs");
    tracer.wait().expect("strace ends");
}

#[test]
fn a_node_whose_writes_have_no_space_for_a_while_loses_nothing_and_goes_on() {
    let _alone = crate::alone();
    if !may_trace() {
        return;
    }
    report_rounds("refused writes", "nodes", || {
        under_load(Load::default(), Processes::start(3), |cluster, progress| {
            let leader = cluster.leader();
            for node in [leader, leader % 3 + 1, (leader + 1) % 3 + 1] {
                progress.await_acknowledged(100);
                refuse_writes_of(cluster, node);
                progress.await_acknowledged(100);
            }
            3
        })
    });
}

// ---- failing ---------------------------------------------------------------------------------------------------

fn trace(arguments: &[&str]) -> Child {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-o", "/dev/null"]).args(arguments);
    strace.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("strace starts")
}

/// Whether strace works here. If not, reports that the test is skipped.
pub fn may_trace() -> bool {
    let runs = || Command::new("strace").args(["-o", "/dev/null", "true"]).output();
    let why = match common::has("strace") {
        false => "there is no strace (apt-get install strace)",
        true if runs().is_ok_and(|output| output.status.success()) => return true,
        true => "strace may not trace here (ptrace is not permitted)",
    };
    common::skip(why);
    false
}

/// Makes the nth system call of this kind fail in each thread.
fn injection(call: &str, nth: usize) -> String {
    format!("inject={call}:error=EIO:when={nth}")
}

/// Makes a system call of a running node fail, and waits until the node has ended. strace ends with it.
fn fail_call_of(cluster: &mut Processes, node: usize, call: &str, nth: usize) {
    let pid = cluster.pid(node).as_raw_nonzero().to_string();
    let mut tracer = trace(&["-e", &format!("trace={call}"), "-e", &injection(call, nth), "-p", &pid]);
    assert!(common::attached(&mut tracer), "strace can't attach to node {node}");
    ended_by_its_disk(cluster, node, if call == "fdatasync" { "sync" } else { "write" });
    tracer.wait().expect("strace ends");
}

fn ended_by_its_disk(cluster: &mut Processes, node: usize, doing: &str) {
    assert_eq!(cluster.end(node), INPUT_OR_OUTPUT_FAILED, "node {node}:\n{}", cluster.log(node));
    let last = last_line(cluster, node);
    assert!(
        last.contains(doing) && last.contains("Input/output error"),
        "the last line does not name the error: {last}"
    );
}

/// Makes an fdatasync or the write of a batch fail on each running node, the leader first. Then makes each of the first
/// four fdatasyncs of a start fail. Returns the number of failures.
fn failures(cluster: &mut Processes, progress: &Progress) -> u64 {
    let leader = cluster.leader();
    let [second, third] = [leader % 3 + 1, (leader + 1) % 3 + 1];
    for (node, call, nth) in [(leader, "fdatasync", 20), (second, "pwrite64", 7), (third, "fdatasync", 1)] {
        progress.await_acknowledged(100);
        fail_call_of(cluster, node, call, nth);
        progress.await_acknowledged(100);
        cluster.spawn(node);
        cluster.leader();
    }
    for nth in 1..=4 {
        let node = nth % 3 + 1;
        progress.await_acknowledged(100);
        cluster.kill(node);
        // With -D, strace runs as a grandchild. So the node itself remains a child of this test, which can wait for it.
        let strace = [
            "strace",
            "-D",
            "-f",
            "-qq",
            "-o",
            "/dev/null",
            "-e",
            "trace=fdatasync",
            "-e",
            &injection("fdatasync", nth),
        ];
        cluster.put_before(node, &strace);
        cluster.spawn(node);
        ended_by_its_disk(cluster, node, "sync");
        cluster.put_before(node, &[]);
        cluster.spawn(node);
        cluster.leader();
    }
    7
}

#[test]
fn a_node_whose_write_or_fdatasync_fails_ends_and_has_all_acknowledged_writes_after_its_restart() {
    let _alone = crate::alone();
    if !may_trace() {
        return;
    }
    report_rounds("fdatasync", "failures", || under_load(Load::default(), Processes::start(3), failures));
}

// ---- stalled ---------------------------------------------------------------------------------------------------

/// The strace that holds up each fsync of a node. A drop ends the stall.
struct DiskStall(Child);

impl Drop for DiskStall {
    fn drop(&mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).expect("strace runs");
        self.0.wait().expect("strace ends");
    }
}

fn stall_disk_of(cluster: &Processes, node: usize) -> DiskStall {
    let pid = cluster.pid(node).as_raw_nonzero().to_string();
    let delay = "inject=fsync,fdatasync:delay_enter=300000000";
    let mut tracer = trace(&["-e", "trace=fsync,fdatasync", "-e", delay, "-p", &pid]);
    assert!(common::attached(&mut tracer), "strace can't attach to node {node}");
    DiskStall(tracer)
}

#[test]
fn each_node_answers_keep_alives_beside_a_blocked_write_while_all_disks_stall() {
    let _alone = crate::alone();
    if !may_trace() {
        return;
    }
    // Stalled disks elect nobody, so the leader must outlast the pauses of a busy machine.
    let long_timeout = ["--election-timeout-min-ms", "1500", "--election-timeout-max-ms", "2000"];
    let mut cluster = Processes::start_with(3, &long_timeout);
    let (leader, ttl) = (cluster.leader(), Duration::from_secs(3600));
    cluster.await_log(leader, "feature level 22", 1);
    let id = cluster.client().grant_lease(ttl).unwrap();
    cluster.client().keep_lease(id).unwrap();

    let tracers = [1, 2, 3].map(|node| stall_disk_of(&cluster, node));
    // The put waits beyond the time after which a leader gives up its disk.
    let put = Request::Write(Operation::Put { key: "blocked".into(), value: "v".into() });
    assert!(cluster.client_of(&[leader], 2 * PERSIST_STALL).call(&put).is_err());
    let renewals = [1, 2, 3].map(|node| cluster.client_of(&[node], 5 * PERSIST_STALL).keep_lease(id));
    drop(tracers);
    assert_eq!(renewals, [Ok(ttl), Ok(ttl), Ok(ttl)]);
}

/// Stalls the disks of `stalled` while node 1 leads, and sends one put. The `unhealthy` nodes must report that until the stall ends.
fn check_stall(nodes: usize, stalled: &[usize], unhealthy: &[usize], meanwhile: impl FnOnce(&Site)) {
    require!("curl");
    require!("etcdctl");
    let _alone = crate::alone();
    if !may_trace() {
        return;
    }
    let mut site =
        Site::prepare(nodes).start(&["--election-timeout-min-ms", "1500", "--election-timeout-max-ms", "2000"]);
    site.cluster.make_leader(1);
    site.cluster.await_log(1, "feature level 22", 1);
    let is_well = || site.shell("raftkv status --check --server $NODE").0 == 0;
    let passes = |node, path| site.shell(&format!("curl -f '{}{path}'", site.http(node))).0 == 0;
    eventually("the cluster is well", is_well);

    let stalls = Vec::from_iter(stalled.iter().map(|node| stall_disk_of(&site.cluster, *node)));
    site.shell("raftkv put k v --server $NODE");
    for &node in stalled {
        site.cluster.await_log(node, "its disk is stalled", 1);
        site.expect(&format!("curl {}/metrics", site.http(node)), 0, r#"code="disk_stalled""#);
    }
    site.expect("raftkv status --check --server $NODE", 1, "its disk is stalled");
    for node in 1..=nodes {
        let is_healthy = !unhealthy.contains(&node);
        for path in ["/readyz", "/health?serializable=false"] {
            eventually(&format!("{path} at node {node} follows the stall"), || passes(node, path) == is_healthy);
        }
        let (status, text) = site.shell(&format!("etcdctl --endpoints {} endpoint health", site.http(node)));
        assert_eq!(status == 0, is_healthy, "{text}");
        for path in ["/ready", "/livez", "/health", "/health?exclude=NOSPACE&serializable=true"] {
            assert!(passes(node, path), "{path} at node {node}");
        }
    }
    meanwhile(&site);

    drop(stalls);
    eventually("the stall ends", || is_well() && (1..=nodes).all(|node| passes(node, "/readyz")));
}

#[test]
fn a_single_node_is_unhealthy_while_its_disk_stalls() {
    check_stall(1, &[1], &[1], |_| {});
}

#[test]
fn all_nodes_are_unhealthy_while_the_disks_of_a_majority_stall() {
    for stalled in [&[1, 2, 3][..], &[1, 2], &[2, 3]] {
        check_stall(3, stalled, &[1, 2, 3], |site| {
            site.expect("raftkv status --safe-to-stop 3 --server $NODE", 1, "is stalled");
        });
    }
}

#[test]
fn only_the_node_whose_disk_stalls_is_unhealthy_and_safe_to_stop() {
    for node in [1, 3] {
        check_stall(3, &[node], &[node], |site| {
            let ask = |id| site.shell(&format!("raftkv status --safe-to-stop {id} --server $NODE"));
            eventually("the leader lists the stall", || ask(2).1.contains("has acknowledged no log entry"));
            assert_eq!([ask(2).0, ask(node).0], [1, 0]);
        });
    }
}

// ---- rotten ----------------------------------------------------------------------------------------------------

const WRITTEN_BEFORE: usize = 40;

/// Flips a bit in the first segment, where `text` first stands. An entry lies in another block on each node, because each node forms
/// its own batches.
fn flip(data_dir: &Path, text: &str) {
    let segment = data_dir.join("wal/0000000000000001.seg");
    let bytes = fs::read(&segment).expect("a node has a first segment");
    let at = bytes.windows(text.len()).position(|window| window == text.as_bytes()).expect("the segment has the text");
    let file = OpenOptions::new().write(true).open(segment).unwrap();
    file.write_all_at(&[bytes[at] ^ 0x40], at as u64).unwrap();
}

fn await_health(cluster: &Processes) {
    eventually("all nodes become healthy", || {
        let cluster_status = cluster.client().cluster_status();
        let intact = cluster_status.nodes.iter().filter(|seen| {
            let status = seen.status.as_ref();
            status.is_ok_and(|status| status.problems.is_empty() && status.leader.is_some())
        });
        (intact.count() == cluster.len()).ok_or(cluster_status)
    });
}

/// Runs a command for all nodes. Returns its exit status and its output.
fn command(cluster: &Processes, name: &str) -> (Option<i32>, String) {
    let output = Command::new(RAFTKV).args([name, "--server", &cluster.addresses().join(",")]).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    (output.status.code(), text)
}

/// Flips a bit in three places on each node, but never in the same entry on two nodes. Returns the results of the
/// clients.
fn rot() -> Figures {
    let mut cluster = Processes::start(3);
    let mut client = cluster.client();
    for number in 0..WRITTEN_BEFORE {
        client.put(format!("before/{number}"), format!("value {number}")).unwrap();
        // A flipped bit damages its whole batch. A follower that lags would put several of these writes into one.
        cluster.converge();
    }
    under_load(Load::default(), cluster, |cluster, progress| {
        progress.await_acknowledged(300);
        (1..=3).for_each(|node| cluster.kill(node));
        for node in 1..=3 {
            for number in [node, 10 + node, 20 + node] {
                flip(&cluster.data_dir(node), &format!("before/{number}"));
            }
        }
        cluster.start_all();
        progress.await_acknowledged(100);
        await_health(cluster);
        for number in 0..WRITTEN_BEFORE {
            let found = client.get(format!("before/{number}")).unwrap().expect("it was acknowledged");
            assert_eq!(found.value, format!("value {number}"));
        }
        for node in 1..=3 {
            assert!(cluster.log(node).contains("damage"), "node {node} found nothing:\n{}", cluster.log(node));
        }
        let (status, table) = command(cluster, "status");
        assert!(status == Some(0) && !table.contains("suspect") && !table.contains("damage"), "{table}");
        let (status, text) = command(cluster, "scrub");
        assert_eq!((status, text.matches("no damage").count()), (Some(0), 3), "{text}");
        9
    })
}

#[test]
fn bits_that_rot_in_other_places_of_every_stopped_node_are_all_repaired() {
    let _alone = crate::alone();
    report_rounds("rot", "bits flipped", rot);
}
