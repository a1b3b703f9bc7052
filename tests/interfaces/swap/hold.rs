//! The hold of an upgrade in members that run as etcd.

use super::layout::{keys, stopped_etcd, wait_for_newest_level};
use super::programs::{as_etcd, as_raftkv, lacks_etcd, put, shell};
use super::{Member, members, start_all};
use crate::common::{old_program, old_release};

const HOLD: &str = "RAFTKV_NODE_COMPATIBLE_WITH";

#[test]
fn a_new_cluster_keeps_its_hold() {
    let mut member = Member::new("one");
    member.variable(HOLD, "0.3.5").start();
    member.wait_for_log("feature level 21");
}

#[test]
fn a_hold_below_the_floor_leaves_the_data_to_etcd_and_a_later_hold_outlasts_the_takeover() {
    if lacks_etcd() {
        return;
    }
    let mut member = stopped_etcd(&[]);
    let log = member.variable(HOLD, "0.3.2").refusal();
    assert!(log.contains("remove the hold, or name one of"), "{log}");
    as_etcd(&mut member).start();
    member.stop();

    as_raftkv(&mut member).variable(HOLD, "0.3.5").start();
    member.wait_for_log("feature level 21");
    member.stop();
    member.variable(HOLD, "").start();
    wait_for_newest_level(&mut member);
    assert_eq!(keys(&member), ["old"]);
}

fn as_old_raftkv(member: &mut Member) -> &mut Member {
    member.program = member.dir().join("etcd-old");
    if !member.program.exists() {
        std::os::unix::fs::symlink(old_program(), &member.program).unwrap();
    }
    member
}

/// Restarts the members in turn, and writes through each.
fn restart_each(all: &mut [Member], round: &str, choose_program: fn(&mut Member) -> &mut Member) {
    for member in all {
        member.stop();
        choose_program(member).start();
        put(member, &format!("{round}/{}", member.name));
    }
}

#[test]
#[ignore = "needs a program of an old version: see tools/release/upgrade"]
fn held_members_return_to_the_old_version() {
    let mut all = members(3);
    all.iter_mut().for_each(|member| _ = as_old_raftkv(member).variable(HOLD, old_release()));
    start_all(&mut all);
    restart_each(&mut all, "there", as_raftkv);
    shell(
        &all[0],
        &format!("printf '\\nput txn/b 1\\nput txn/a 1\\n\\n\\n' | etcdctl --endpoints {} txn", all[0].client_url),
    );
    restart_each(&mut all, "again", as_raftkv);
    restart_each(&mut all, "back", as_old_raftkv);
    assert_eq!(keys(&all[2]).len(), 11);
}

#[test]
#[ignore = "needs a program of an old version: see tools/release/upgrade"]
fn the_old_version_opens_a_held_takeover() {
    let mut member = stopped_etcd(&[]);
    member.variable(HOLD, old_release()).start();
    put(&member, "old");
    member.stop();
    as_old_raftkv(&mut member).start();
    assert_eq!(keys(&member), ["old"]);
}
