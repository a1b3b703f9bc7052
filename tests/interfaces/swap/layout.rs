//! Runbooks that wipe, copy and replace the folder `member`, and the fences in that folder.

use std::process::Command;

use raftkv::base::limits::PEER_PROTOCOL_LEVEL;

use super::programs::{
    UNDO_TAKEOVER, as_etcd, as_raftkv, assert_etcd_fails, commands_in, content, lacks_etcd, lacks_strace, put, shell,
    spawn_until_call, start_etcd, start_raftkv, stop_all,
};
use super::{Member, READY, initial_cluster, members};
use crate::common::{RAFTKV, eventually};

/// Each system call that changes a name. strace counts each call separately.
const CALLS_ON_NAMES: [&str; 5] = ["/^mkdir", "/^symlink", "/^rename(at)?$", "renameat2", "/^unlink"];

/// Makes the layout of version 0.3.1.
pub const FLATTEN: &str = "cd data; mv member old; mv old/raftkv/* .; echo fence > member
                           if [ -d old/before-raftkv ]; then mv old/before-raftkv member.before-raftkv; fi; rm -r old";

/// A stopped etcd with one key. Its short timeouts make each start quick.
pub fn stopped_etcd(flags: &[&str]) -> Member {
    let mut member = Member::new("one");
    for flag in ["--heartbeat-interval=20", "--election-timeout=100"].iter().chain(flags) {
        member.flag(flag);
    }
    as_etcd(&mut member).start();
    put(&member, "old");
    member.stop();
    as_raftkv(&mut member);
    member
}

pub fn keys(member: &Member) -> Vec<String> {
    member.etcdctl(&["get", "", "--prefix", "--keys-only"]).split_whitespace().map(String::from).collect()
}

/// Restores the file `snapshot` into the new data directory `folder`.
pub fn restore(member: &Member, folder: &str) {
    let (url, cluster) = (&member.peer_url, format!("--initial-cluster={}={}", member.name, member.peer_url));
    let flags = ["--name", &member.name, "--initial-advertise-peer-urls", url, &cluster];
    member.etcdctl(&[&["snapshot", "restore", "snapshot", "--data-dir", folder], &flags[..]].concat());
}

pub fn wait_for_newest_level(member: &mut Member) {
    member.wait_for_log(&format!("feature level {PEER_PROTOCOL_LEVEL}"));
}

fn succeeds(member: &Member, script: &str) -> bool {
    Command::new("sh").args(["-ec", script]).current_dir(member.dir()).output().unwrap().status.success()
}

/// Tries the member's own flags, and an empty `--wal-dir`.
fn assert_is_fenced(member: &mut Member) {
    assert_etcd_fails(member);
    assert_etcd_fails(member.flag("--wal-dir=empty"));
    member.flags.pop();
}

/// Calls `check` after a kill at each change of a name, each time from the present state of the member's files.
fn kill_at_each_step(member: &mut Member, mut check: impl FnMut(&mut Member)) -> usize {
    shell(member, "mkdir -p volume pristine; cp -a --sparse=always data volume pristine");
    let mut kills = 0;
    for calls in CALLS_ON_NAMES {
        for number in 1.. {
            shell(member, "rm -rf data volume; cp -a --sparse=always pristine/* .");
            spawn_until_call(member, calls, number);
            let has_passed_steps =
                |member: &Member| member.log().contains("this member is") || member.log().contains(READY);
            eventually("the member ends or starts", || !member.is_running() || has_passed_steps(member));
            member.kill();
            if has_passed_steps(member) {
                break;
            }
            println!("killed before call {number} of {calls}");
            kills += 1;
            check(member);
        }
    }
    kills
}

#[test]
fn wiped_members_join_the_survivor_of_a_lost_quorum_after_a_takeover() {
    if lacks_etcd() {
        return;
    }
    let mut all = members(3);
    start_etcd(&mut all);
    put(&all[0], "old");
    stop_all(&mut all);
    start_raftkv(&mut all);
    stop_all(&mut all);
    all[..2].iter_mut().for_each(Member::spawn);
    all[0].wait_until_ready();
    shell(&all[2], "mv data/member aside");
    assert!(all[2].refusal().contains("has already been bootstrapped"));
    shell(&all[2], "mv aside data/member");
    stop_all(&mut all[..2]);
    all[0].flag("--force-new-cluster").start();
    for count in 2..=3 {
        let cluster = format!("--initial-cluster={}", initial_cluster(&all[..count]));
        let (first, member) = (&all[0], &all[count - 1]);
        let add = ["member", "add", &member.name, "--peer-urls", &member.peer_url];
        eventually("the member is added", || first.try_etcdctl(&add).status.success());
        shell(member, "rm -r data/member");
        all[count - 1].flag(cluster).flag("--initial-cluster-state=existing").start();
    }
    put(&all[0], "new");
    assert_eq!(keys(&all[2]), ["new", "old"]);
    assert!(all[2].data_dir().join("member/wal").is_dir());

    stop_all(&mut all);
    shell(
        &all[2],
        &format!(
            "{RAFTKV} recover --new-cluster --yes --data-dir data 2>&1 | grep 'start this member as etcd' >/dev/null"
        ),
    );
    all[2].start();
    assert_eq!(keys(&all[2]), ["new", "old"]);
}

#[test]
fn a_copy_a_restored_folder_and_a_wipe_mean_the_same_as_in_etcd() {
    if lacks_etcd() {
        return;
    }
    let mut member = stopped_etcd(&[]);
    member.start();
    member.etcdctl(&["snapshot", "save", "snapshot"]);
    put(&member, "copied");
    member.stop();
    shell(&member, "tar -cSf copy.tar -C data member");
    member.start();
    put(&member, "later");
    member.stop();

    shell(&member, "rm -r data; mkdir data; tar -xf copy.tar -C data");
    assert_is_fenced(&mut member);
    member.start();
    assert_eq!(keys(&member), ["copied", "old"]);
    member.stop();

    restore(&member, "restored");
    shell(&member, "rm -r data/member; mv restored/member data");
    member.start();
    assert_eq!(keys(&member), ["old"]);
    member.stop();

    shell(&member, "rm -r data/member/*");
    member.start();
    assert!(keys(&member).is_empty());
    member.stop();
    assert_is_fenced(&mut member);
}

#[test]
fn no_job_copies_the_database_and_own_commands_find_the_data() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    member.start();
    put(&member, "kept");
    member.stop();
    for job in ["cp data/member/snap/db copy", "cp -a data/member/snap/db copy", "tar -cf - data/member/snap/db"] {
        assert!(!succeeds(&member, job) && !member.dir().join("copy").exists(), "{job}");
    }
    shell(&member, &format!("{RAFTKV} inspect data | grep -q 'no damage'"));

    shell(&member, &format!("cd data; {}", commands_in("etcd-operations", "member/snap/db")));
    assert!(member.data_dir().join("member/snap/db").is_file());
    member.program = "etcd".into();
    assert!(member.flag("--wal-dir=empty").refusal().contains("invalid database"));
    as_raftkv(&mut member).start();
    assert_eq!(keys(&member), ["kept"]);
}

#[test]
fn a_kill_at_any_step_of_the_fence_can_be_finished_and_undone() {
    if lacks_etcd() || lacks_strace() {
        return;
    }
    for flags in [&[][..], &["--wal-dir=volume"]] {
        let mut member = stopped_etcd(flags);
        let wal_dir = if flags.is_empty() { "member/wal" } else { "../volume" };
        let mut fenced_count = 0;
        kill_at_each_step(&mut member, |member| {
            let has = |name| member.data_dir().join(name).exists();
            let (has_published, has_database, has_proxy) = (has("member/raftkv"), has("member/snap/db"), has("proxy"));
            if has_proxy || !has_database {
                fenced_count += 1;
                assert_is_fenced(member);
            }
            if !has_database {
                shell(member, "mv data killed; mkdir data; tar -cSf - -C killed member | tar -xf - -C data");
                assert_is_fenced(member);
                shell(member, "rm -r data; mv killed data");
            }
            if !has_published {
                shell(member, "rm -rf undone; mkdir undone; cp -a --sparse=always data volume undone");
                shell(member, &format!("cd undone/data; set -- {wal_dir}; {UNDO_TAKEOVER}"));
                let list = "find . ! -path ./data/member/wal | sort";
                shell(member, &format!("test \"$(cd undone; {list})\" = \"$(cd pristine; {list})\""));
            }
            member.start();
            assert_eq!(keys(member), ["old"]);
            member.kill();
        });
        assert!(fenced_count >= 6, "{fenced_count}");
    }
}

#[test]
fn a_kill_at_any_step_of_a_first_start_leaves_a_directory_that_starts() {
    if lacks_etcd() || lacks_strace() {
        return;
    }
    let mut member = Member::new("one");
    shell(&member, "mkdir data");
    let kills = kill_at_each_step(&mut member, |member| {
        if member.data_dir().join("member/snap").is_symlink() {
            assert_is_fenced(member);
        } else {
            assert!(!member.data_dir().join("member/raftkv/identity").exists());
        }
        member.start();
        member.kill();
    });
    assert!(kills >= 5, "{kills}");
}

#[test]
fn the_flat_layout_moves_into_member_whatever_step_is_interrupted() {
    if lacks_etcd() || lacks_strace() {
        return;
    }
    let mut member = stopped_etcd(&[]);
    member.start();
    wait_for_newest_level(&mut member);
    put(&member, "new");
    let before = content(&member, &[]);
    member.stop();
    shell(&member, FLATTEN);
    shell(&member, &format!("{RAFTKV} inspect data | grep -q 'no damage'"));
    let kills = kill_at_each_step(&mut member, |member| {
        assert_etcd_fails(member);
        if member.data_dir().join("member").exists() {
            shell(member, "mv data killed; mkdir data; cp -a --sparse=always killed/member data");
            member.spawn();
            eventually("the copy is refused or starts", || !member.is_running() || member.log().contains(READY));
            assert!(!member.is_running() || content(member, &[]) == before, "a copy of member has lost data");
            member.kill();
            shell(member, "rm -r data; mv killed data");
        }
        member.start();
        assert_eq!(content(member, &[]), before);
        member.kill();
        shell(
            member,
            "test -z \"$(ls data | grep -v -x -e member -e lock)\"; test -f data/member/before-raftkv/snap/db",
        );
    });
    assert!(kills >= 12, "{kills}");
}

#[test]
fn a_flat_directory_without_its_fence_stops_only_if_it_has_run_as_etcd() {
    if lacks_etcd() {
        return;
    }
    let mut member = Member::new("one");
    member.start();
    put(&member, "kept");
    shell(&member, &format!("{RAFTKV} backup ./backup --server {} >/dev/null 2>&1", member.peer_address()));
    member.stop();
    shell(&member, &format!("{FLATTEN}; rm member"));
    let log = member.refusal();
    assert!(log.contains("To finish the wipe") && log.contains("touch "), "{log}");
    shell(&member, "touch data/member");
    member.start();
    assert_eq!(keys(&member), ["kept"]);
    member.stop();

    shell(&member, &format!("rm -r data; {RAFTKV} restore backup --data-dir data >/dev/null"));
    member.start();
    assert_eq!(keys(&member), ["kept"]);
}
