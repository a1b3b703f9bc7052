//! The place of the data: below the working directory of an earlier image, or in the folder of etcd's package.

use std::fs;

use super::Member;
use crate::common::secluded;
use crate::common::site::Site;

#[test]
fn the_image_finds_data_that_an_earlier_image_has_stored_below_the_root() {
    let mut member = Member::new("a");
    member.start();
    assert!(member.stop().success());
    let (old, workdir) = (member.data_dir(), member.dir().canonicalize().unwrap());
    let relative = old.strip_prefix("/").unwrap().to_str().unwrap();
    member.variable("RAFTKV_IMAGE_WORKDIR", workdir.to_str().unwrap()).flag(format!("--data-dir={relative}"));
    member.start();
    assert!(member.log().contains(&format!("the data directory is {}", old.display())));
    assert!(!workdir.join(relative).exists());
    assert!(member.stop().success());

    // With another working directory, the operator has chosen the place.
    member.variable("RAFTKV_IMAGE_WORKDIR", "/var/lib/etcd").start();
    assert!(member.stop().success() && workdir.join(relative).exists());

    member.variable("RAFTKV_IMAGE_WORKDIR", workdir.to_str().unwrap());
    assert!(member.refusal().contains("hold data: earlier images used the first"));
    let site = Site::prepare(1);
    let in_image = format!("cd '{0}'; export RAFTKV_IMAGE_WORKDIR='{0}'; raftkv", workdir.display());
    for (command, status) in [
        ("node --id 1 --listen $NODE --data-dir", 10),
        ("recover --new-cluster --data-dir", 1),
        ("restore missing --data-dir", 1),
        ("inspect", 2),
    ] {
        site.expect(&format!("{in_image} {command} '{relative}'"), status, "earlier images used the first");
    }
}

#[test]
fn a_member_warns_while_a_purge_of_etcd_would_delete_its_data() {
    secluded::run(secluded::MOUNTS, || {
        secluded::shell("mount -t tmpfs tmpfs /var/lib");
        fs::create_dir_all("/var/lib/dpkg/info").unwrap();
        let warns = |data_dir: &str| {
            let mut member = Member::new("a");
            member.flag(format!("--data-dir={data_dir}")).start();
            member.log().contains("apt purge etcd-server")
        };
        assert!(!warns("/var/lib/etcd/first"));
        fs::write("/var/lib/dpkg/info/etcd-server.postrm", "rm -rf /var/lib/etcd || true\n").unwrap();
        assert!(warns("/var/lib/etcd/second"));
        assert!(!warns("/var/lib/etcd-own"));
    });
}
