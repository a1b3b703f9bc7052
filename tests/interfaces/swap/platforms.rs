//! File systems and rights on which a fence or a move could stop halfway. Most of these tests need root.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};

use raftkv::disk::LOG_FENCE;

use super::Member;
use super::layout::{FLATTEN, keys, stopped_etcd, wait_for_newest_level};
use super::programs::{UNDO_TAKEOVER, as_etcd, lacks_etcd, lacks_strace, put, shell, spawn_with_fault_at};
use crate::common::small_file_system::{self, SmallFileSystem};
use crate::common::{secluded, skip};

fn lacks_root() -> bool {
    let is_missing = !rustix::process::geteuid().is_root();
    if is_missing {
        skip("only root can change an owner");
    }
    is_missing
}

/// Puts the data directory into a lower layer of overlayfs, as in a container without a volume.
fn put_into_image(member: &Member) -> Option<[SmallFileSystem; 2]> {
    let layers = SmallFileSystem::mount("size=1g", &member.dir().join("layers")).unwrap();
    shell(member, "mv data image; mkdir data layers/changes layers/work");
    let options = "lowerdir=image,upperdir=layers/changes,workdir=layers/work,redirect_dir=nofollow";
    let mut mount = Command::new("mount");
    mount.args(["-t", "overlay", "-o", options, "layers", "data"]).current_dir(member.dir());
    if let Err(why) = small_file_system::run(&mut mount) {
        skip(&format!("no overlayfs can be mounted: {why}"));
        return None;
    }
    Some([SmallFileSystem(member.data_dir()), layers])
}

#[test]
fn a_takeover_in_a_layer_of_an_image_is_refused_before_its_fence() {
    if lacks_etcd() {
        return;
    }
    secluded::run(secluded::MOUNTS, || {
        let mut member = stopped_etcd(&[]);
        let Some(_mounts) = put_into_image(&member) else { return };
        let log = member.refusal();
        assert!(log.contains("can't be renamed") && log.contains("etcd's files are unchanged"), "{log}");
        shell(&member, r#"test "$(cd data; find . | sort)" = "$(cd image; find . | sort)""#);
        as_etcd(&mut member).start();
        assert_eq!(keys(&member), ["old"]);
    });
}

#[test]
fn a_flat_member_in_a_layer_of_an_image_stays_flat_or_finishes_a_move_that_has_begun() {
    if lacks_etcd() {
        return;
    }
    secluded::run(secluded::MOUNTS, || {
        let mut member = Member::new("one");
        member.start();
        wait_for_newest_level(&mut member);
        put(&member, "kept");
        member.stop();
        shell(&member, FLATTEN);
        let Some(_mounts) = put_into_image(&member) else { return };
        member.start();
        assert_eq!(keys(&member), ["kept"]);
        assert!(member.stop().success() && member.data_dir().join("member").is_file());
        assert!(member.log().contains("can't be renamed"));

        // Version 0.3.2 has stopped at this step.
        let folders = format!("member/raftkv.unfinished member/wal/{LOG_FENCE}");
        shell(&member, &format!("cd data; mv member proxy; mkdir -p {folders}; ln -s snap member/snap"));
        member.start();
        assert_eq!(keys(&member), ["kept"]);
        shell(&member, r#"test "$(ls data)" = member"#);
    });
}

#[test]
fn root_takes_over_folders_that_their_user_writes_through_a_group() {
    if lacks_etcd() || lacks_root() {
        return;
    }
    let mut member = stopped_etcd(&["--wal-dir=volume"]);
    let shared = "volume data/member/snap";
    shell(&member, &format!("chown -R 6001:6001 data volume; chown 6003:6002 {shared}; chmod 755 {shared}"));
    for folder in ["volume", "data/member/snap"] {
        assert!(member.refusal().contains(&format!("{folder} belongs to user 6003")), "{folder}");
        shell(&member, &format!("test ! -e data/proxy; test -f data/member/snap/db; chmod 775 {folder}"));
    }
    member.start();
    assert_eq!(keys(&member), ["old"]);
    assert_eq!(member.data_dir().join("member/raftkv/identity").metadata().unwrap().uid(), 6001);
}

#[test]
fn a_fence_that_fails_halfway_is_not_reported_as_no_change() {
    if lacks_etcd() || lacks_strace() {
        return;
    }
    let mut member = stopped_etcd(&[]);
    for said in ["The fence is half made", "can't finish its fence"] {
        spawn_with_fault_at(&mut member, "member/before-raftkv", "/^mkdir", "error=EIO");
        member.wait();
        let log = member.log();
        assert!(log.contains(said) && log.contains("undo the takeover") && !log.contains("unchanged"), "{log}");
    }
    shell(&member, &format!("cd data; {UNDO_TAKEOVER}"));
    as_etcd(&mut member).start();
    assert_eq!(keys(&member), ["old"]);
}

/// Starts the member as the root of a user namespace whose ids 1 to 65536 belong to nobody outside.
fn start_rootless(member: &mut Member) {
    let node = member.command_with_flags();
    let mut command = Command::new("unshare");
    command.args(["--user", "sh", "-c", r#"echo unshared; read -r _; exec "$@""#, "-"]);
    command.arg(node.get_program()).args(node.get_args()).current_dir(member.dir()).stdin(Stdio::piped());
    command.env_remove("RUST_LOG").env("RAFTKV_NODE_SEGMENT_MIB", "4");
    member.spawn_command(command);
    member.wait_for_log("unshared");
    for map in ["uid_map", "gid_map"] {
        fs::write(format!("/proc/{}/{map}", member.pid().as_raw_nonzero()), "0 0 1\n1 100000 65536\n").unwrap();
    }
    drop(member.child.as_mut().unwrap().stdin.take());
    member.wait_until_ready();
}

#[test]
fn the_root_of_a_rootless_container_becomes_only_an_owner_who_has_an_id_there() {
    if lacks_root() {
        return;
    }
    if let Err(why) = secluded::try_shell("unshare --user true") {
        return skip(&format!("it needs a user namespace: {why}"));
    }
    // The container sees each of these owners as 65534, and only the last one has that id.
    for (owner, mode, user) in [("6001:0", "2770", 0), ("6001:6001", "777", 0), ("165533:165533", "700", 165_533)] {
        let mut member = Member::new("one");
        shell(&member, &format!("mkdir data; chown {owner} data; chmod {mode} data"));
        start_rootless(&mut member);
        assert_eq!(member.data_dir().join("member/raftkv/identity").metadata().unwrap().uid(), user, "{owner}");
    }
}
