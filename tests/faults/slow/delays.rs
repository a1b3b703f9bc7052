//! The eight delays. Each function delays one request, and leaves the cluster as it has found it.

use std::fs;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use raftkv::api::{IfNotLeading, Request};
use raftkv::base::limits::VALUE_BYTES_MAX;
use raftkv::base::{LogIndex, Operation};
use raftkv::client::{Connection, Deadline};
use rustix::process::Signal;

use super::{Case, Delayed};
use crate::common::talk::netcat;
use crate::common::{self, Processes, WAIT_MAX, eventually, repeat_until};
use crate::network::Network;
use crate::quota::Quota;

const DELAY: Duration = Duration::from_millis(150);
const LARGE_VALUES: usize = 6;

/// The leader, and the two followers.
fn roles(cluster: &mut Processes) -> [usize; 3] {
    let leader = cluster.leader();
    [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
}

/// Sends the write of the case to `node`, calls `meanwhile`, and waits for any answer.
fn write(cluster: &Processes, node: usize, case: &Case, meanwhile: impl FnOnce()) {
    let mut talk = netcat(cluster, node);
    talk.say(&format!("PUT {} 1", case.key));
    meanwhile();
    talk.line();
}

/// The sleep is the delay itself.
fn after_the_delay(end_it: impl FnOnce()) -> impl FnOnce() {
    || {
        std::thread::sleep(DELAY);
        end_it();
    }
}

fn deadline() -> Deadline<'static> {
    Deadline { until: Instant::now() + WAIT_MAX, interrupt: None }
}

fn put(key: String, bytes: usize) -> Request {
    Request::Write(Operation::Put { key: key.into(), value: vec![b'v'; bytes].into() })
}

fn large_puts() -> impl Iterator<Item = Request> {
    (0..LARGE_VALUES).map(|number| put(format!("large/{number}"), VALUE_BYTES_MAX))
}

/// Sends all requests at once, and waits for any answers.
fn pipeline(cluster: &Processes, node: usize, requests: impl Iterator<Item = Request>) {
    let mut connection = Connection::dial(&cluster.address(node), deadline()).expect("the node listens");
    requests.for_each(|request| _ = connection.queue(&request, IfNotLeading::Forward));
    connection.flush(deadline()).expect("the node reads");
    while connection.waiting() > 0 {
        connection.receive(deadline()).expect("the node answers");
    }
}

pub fn election(cluster: &mut Processes, case: &Case) -> Delayed {
    let [leader, follower, _] = roles(cluster);
    cluster.kill(leader);
    write(cluster, follower, case, || {});
    cluster.spawn(leader);
    Delayed { at: follower, culprit: None }
}

/// Stops the leader for a follower's client, or both followers for the leader's client.
pub fn pause(cluster: &mut Processes, case: &Case) -> Delayed {
    let [leader, follower, other] = roles(cluster);
    let (at, stopped) =
        if case.number.is_multiple_of(2) { (leader, vec![follower, other]) } else { (follower, vec![leader]) };
    stopped.iter().for_each(|node| cluster.signal(*node, Signal::STOP));
    write(cluster, at, case, after_the_delay(|| cluster.signal(stopped[0], Signal::CONT)));
    stopped.iter().for_each(|node| cluster.signal(*node, Signal::CONT));
    Delayed { at, culprit: Some(stopped[0]) }
}

/// Asks for more than the sockets can hold, at the leader or at a follower, and reads it late.
pub fn slow_client(cluster: &mut Processes, case: &Case) -> Delayed {
    const READS: usize = 8;
    let at = roles(cluster)[case.number % 2];
    cluster.client().put(&case.key[..], vec![b'v'; VALUE_BYTES_MAX]).expect("the cluster works");
    let mut connection = Connection::dial(&cluster.address(at), deadline()).expect("the node listens");
    let get = Request::Get { key: case.key.clone().into(), revision: None };
    (0..READS).for_each(|_| _ = connection.queue(&get, IfNotLeading::Read));
    connection.flush(deadline()).expect("the node reads");
    std::thread::sleep(4 * DELAY);
    (0..READS).for_each(|_| drop(connection.receive(deadline()).expect("the node answers")));
    cluster.client().delete(&case.key[..]).expect("the cluster works");
    Delayed { at, culprit: None }
}

pub fn large_request(cluster: &mut Processes, case: &Case) -> Delayed {
    let leader = cluster.leader();
    pipeline(cluster, leader, large_puts().chain([put(case.key.clone(), 1)]));
    Delayed { at: leader, culprit: Some(leader) }
}

/// A follower returns after the leader has dropped its log. The majority needs this follower, because the other one stops.
pub fn snapshot(cluster: &mut Processes, case: &Case) -> Delayed {
    let [leader, away, other] = roles(cluster);
    cluster.kill(away);
    let last_known = cluster.last_segment(leader);
    pipeline(cluster, leader, large_puts());
    eventually("the leader drops the log", || {
        pipeline(
            cluster,
            leader,
            [put("filler".to_string(), 1), Request::Snapshot { at_least: LogIndex::ZERO }].into_iter(),
        );
        cluster.first_segment(leader) > last_known
    });
    let client = cluster.client();
    cluster.spawn(away);
    repeat_until(&format!("node {away} finds a leader"), WAIT_MAX, || {
        // The usual pause of a poll would let the snapshot end first.
        std::thread::sleep(Duration::from_millis(1));
        client.status(&cluster.address(away)).is_ok_and(|status| status.leader.is_some())
    });
    cluster.signal(other, Signal::STOP);
    write(cluster, leader, case, || {});
    cluster.signal(other, Signal::CONT);
    Delayed { at: leader, culprit: Some(away) }
}

/// Delays each fsync of the node's wal thread, until the tracer ends.
fn slow_down_disk(cluster: &Processes, node: usize, delay: Duration) -> Child {
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.pid(node).as_raw_nonzero())).expect("the node runs");
    let is_wal = |thread: &fs::DirEntry| {
        fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name.starts_with("wal-"))
    };
    let wal = threads.flatten().find(is_wal).expect("the node has a wal thread").file_name();
    let mut strace = Command::new("strace");
    strace.args(["-o", "/dev/null", "-e", "trace=fdatasync", "-e"]);
    strace.arg(format!("inject=fdatasync:delay_exit={}", delay.as_micros())).arg("-p").arg(wal);
    let mut tracer =
        strace.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("strace starts");
    assert!(common::attached(&mut tracer), "strace can't attach to node {node}");
    tracer
}

/// Two disks are slow, and the majority waits for the faster of them: a follower's or the leader's. Every other pair of
/// writes comes through a follower.
pub fn fsync(cluster: &mut Processes, case: &Case) -> Delayed {
    let [leader, follower, slowest] = roles(cluster);
    let culprit = [follower, leader][case.number % 2];
    let at = [leader, follower][case.number / 2 % 2];
    let tracers = [slow_down_disk(cluster, culprit, DELAY), slow_down_disk(cluster, slowest, 3 * DELAY)];
    write(cluster, at, case, || {});
    for mut tracer in tracers {
        common::signal(&tracer, Signal::INT);
        tracer.wait().expect("strace ends");
    }
    Delayed { at, culprit: Some(culprit) }
}

/// Loses the leader's packets to both followers for a while, or those of a forwarding follower to the leader.
pub fn link(network: &Network, cluster: &mut Processes, case: &Case) -> Delayed {
    let [leader, follower, other] = roles(cluster);
    let (at, cut_off) =
        if case.number.is_multiple_of(2) { (leader, vec![follower, other]) } else { (follower, vec![leader]) };
    cut_off.iter().for_each(|node| network.cut(at, *node));
    write(cluster, at, case, after_the_delay(|| network.join(at, cut_off[0])));
    network.heal();
    Delayed { at, culprit: Some(cut_off[0]) }
}

/// Writes until the only node has used up its quota several times.
pub fn quota(quota: &Quota, cluster: &mut Processes, case: &Case) -> Delayed {
    let (mut talk, enough) = (netcat(cluster, 1), quota.times_used_up() + 5);
    repeat_until("the node uses up its quota", WAIT_MAX, || {
        // Many writes at once keep the node busy, even while it waits for a slow disk.
        let writes = vec![format!("PUT {} {:0128}", case.key, 1); 1000];
        talk.say(&writes.join("\n"));
        writes.iter().for_each(|_| drop(talk.line()));
        quota.times_used_up() >= enough
    });
    Delayed { at: 1, culprit: Some(1) }
}
