//! The time slices of a real node's threads, also under seccomp filters.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::{fs, thread};

use crate::common::site::connect;
use crate::common::{Processes, skip};

const SHORT_SLICE_NS: u64 = 300_000;

/// The value of the line `name` in the scheduler's report on each thread of node 1. Kernels before 6.12 may lack the line.
fn scheduler_figures(cluster: &Processes, name: &str) -> Option<BTreeMap<String, u64>> {
    let threads = fs::read_dir(format!("/proc/{}/task", cluster.pid(1).as_raw_nonzero())).unwrap();
    let read = |thread: fs::DirEntry| {
        let report = fs::read_to_string(thread.path().join("sched")).ok()?;
        let line = report.lines().find(|line| line.split(' ').next() == Some(name))?;
        Some((report.split(' ').next()?.to_string(), line.rsplit(' ').next()?.parse().ok()?))
    };
    let figures: BTreeMap<String, u64> = threads.flatten().filter_map(read).collect();
    (!figures.is_empty()).then_some(figures)
}

fn has_custom_slices() -> bool {
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    version >= vec![6, 12]
}

/// Makes the kernel kill the calling thread's process, or any that the thread starts later, at the system call `forbidden`.
#[allow(unsafe_code)]
fn forbid(forbidden: libc::c_long) {
    let instruction = |code: u32, skipped_if_unequal: u8, value: u32| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: skipped_if_unequal,
        k: value,
    };
    let mut filter = [
        // The number of the call is the first word of the filter's input.
        instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        instruction(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, 1, forbidden as u32),
        instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_KILL_PROCESS),
        instruction(libc::BPF_RET, 0, libc::SECCOMP_RET_ALLOW),
    ];
    let program = libc::sock_fprog { len: filter.len() as u16, filter: filter.as_mut_ptr() };
    let mode = libc::c_ulong::from(libc::SECCOMP_MODE_FILTER);
    let (on, unused): (libc::c_ulong, libc::c_ulong) = (1, 0);
    // SAFETY: The kernel copies the program during the call, and both calls affect only this thread and its children.
    unsafe {
        assert_eq!(libc::prctl(libc::PR_SET_NO_NEW_PRIVS, on, unused, unused, unused), 0);
        assert_eq!(libc::prctl(libc::PR_SET_SECCOMP, mode, &raw const program), 0);
    }
}

/// Starts a node with the nice value 3, and writes to it. The test's own thread gets no filter.
fn serving_node(forbidden: Option<libc::c_long>) -> Processes {
    let mut cluster = Processes::prepare(1);
    cluster.put_before(1, &["nice", "-n", "3"]);
    thread::scope(|scope| {
        scope.spawn(|| {
            forbidden.into_iter().for_each(forbid);
            cluster.spawn(1);
        });
    });
    cluster.leader();
    cluster.client().put("k", "v").unwrap();
    cluster
}

/// The consensus thread starts the thread for scripts on first use.
fn run_script(cluster: &Processes) {
    let mut stream = connect(&cluster.address(1));
    stream.write_all(b"*3\r\n$4\r\nEVAL\r\n$8\r\nreturn 1\r\n$1\r\n0\r\n").unwrap();
    let mut answer = [0; 4];
    stream.read_exact(&mut answer).unwrap();
    assert_eq!(&answer, b":1\r\n");
}

#[test]
fn the_threads_of_a_request_get_a_short_slice_and_keep_their_priority() {
    // The second filter allows the request, like that of a container runtime.
    for forbidden in [None, Some(libc::SYS_reboot)] {
        let cluster = serving_node(forbidden);
        run_script(&cluster);
        let Some(slices) = scheduler_figures(&cluster, "se.slice").filter(|_| has_custom_slices()) else {
            return skip("it needs Linux 6.12");
        };
        let short = slices.iter().filter(|(_, slice_ns)| **slice_ns == SHORT_SLICE_NS).map(|(name, _)| name);
        assert_eq!(Vec::from_iter(short), ["consensus-1", "net-1", "wal-1"], "{slices:?}");
        let priorities = scheduler_figures(&cluster, "prio").unwrap();
        assert_eq!(priorities["consensus-1"], priorities["background-1"]);
    }
}

#[test]
fn a_node_serves_under_a_filter_that_kills_for_a_change_of_the_slice() {
    let cluster = serving_node(Some(libc::SYS_sched_setattr));
    assert!(cluster.client().get("k").unwrap().is_some());
}
