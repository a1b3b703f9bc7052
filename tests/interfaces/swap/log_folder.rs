//! etcd's log in a folder of its own, which `--wal-dir` names.

use super::Member;
use super::layout::{FLATTEN, keys, restore, stopped_etcd};
use super::programs::{as_etcd, as_raftkv, assert_etcd_fails, commands_in, lacks_etcd, put, shell};

const FENCE: &str = "volume/ffffffffffffffff-0000000000000000.wal";

/// A stopped member after a takeover, and a snapshot with a write that etcd's log lacks.
fn taken_over(wal_dir: &str) -> Member {
    let mut member = stopped_etcd(&[&format!("--wal-dir={wal_dir}")]);
    member.start();
    put(&member, "new");
    member.etcdctl(&["snapshot", "save", "snapshot"]);
    member.stop();
    member
}

pub fn replace_log_as_the_manual_says(member: &Member, wal_dir: &str) {
    let commands = commands_in("swap", "wal_dir=").replace("/mnt/etcd-wal", wal_dir);
    shell(member, &commands.replace("/var/lib/etcd/default", "data").replace("etcd:", "\"$(id -u)\""));
}

#[test]
fn the_way_back_fails_on_the_old_log_and_keeps_all_writes_with_the_restored_log() {
    if lacks_etcd() {
        return;
    }
    for wal_dir in ["volume", "data/wal"] {
        let mut member = taken_over(wal_dir);
        shell(&member, "mv data aside");
        restore(&member, "data");
        if wal_dir == "volume" {
            assert_etcd_fails(&mut member);
            assert!(member.refusal().contains("from before an earlier takeover"));
        }
        replace_log_as_the_manual_says(&member, wal_dir);
        as_etcd(&mut member).start();
        assert_eq!(keys(&member), ["new", "old"]);
        member.stop();
        as_raftkv(&mut member).start();
        assert_eq!(keys(&member), ["new", "old"]);
    }
}

#[test]
fn a_wiped_member_ignores_its_fenced_log() {
    if lacks_etcd() {
        return;
    }
    let mut member = taken_over("volume");
    shell(&member, "rm -r data/member");
    assert_etcd_fails(&mut member);
    shell(&member, "rm -rf data/member");
    member.start();
    assert!(keys(&member).is_empty());
}

#[test]
fn a_log_that_an_earlier_takeover_has_left_is_fenced_but_a_restored_log_is_not() {
    if lacks_etcd() {
        return;
    }
    let mut member = taken_over("volume");
    shell(&member, &format!("rm -r {FENCE}; {FLATTEN}"));
    shell(&member, "cp -a --sparse=always data flat");
    // A first start without the flag moves the data into member.
    let flag = member.flags.pop().unwrap();
    member.start();
    member.stop();
    member.flag(flag).start();
    member.stop();
    assert!(member.dir().join(FENCE).is_dir());

    restore(&member, "restored");
    shell(&member, "rm -r volume/*; mv restored/member/wal/*.wal volume");
    // Each of the two signs must be enough: the time of the log, and the database that the takeover has kept.
    for without_other_sign in ["rm -r data/member.before-raftkv/snap", "touch data/member data/identity"] {
        shell(&member, &format!("rm -r data; cp -a flat data; {without_other_sign}"));
        member.start();
        member.stop();
        assert!(member.log().contains("may belong to a restored member"), "{without_other_sign}");
        assert!(!member.dir().join(FENCE).exists(), "{without_other_sign}");
    }
}
