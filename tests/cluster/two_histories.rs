//! Two nodes return from old copies of their directories, and only the third has the later writes.

use std::fs;

use rustix::process::Signal;
use serde_json::Value;

use crate::common::site::Site;
use crate::common::{WAIT_MAX, eventually};
use crate::copied_directory::copy_directory;

const PROBLEM: &str = "two histories exist";

/// Where node 1 is while the other history begins.
#[derive(Clone, Copy)]
enum Absence {
    Frozen,
    Stopped,
}

/// Only node 1 has the key `order`, and only the others have `later`. Node 1 has restarted since it noticed that.
fn with_two_histories(absence: Absence) -> Site {
    let mut site = Site::prepare(3).start(&["--auto-rejoin", "--compatible-with", "0.3.4"]);
    let images = [2, 3].map(|node| (node, site.path(&format!("image{node}"))));
    let cluster = &mut site.cluster;
    cluster.make_leader(1);
    cluster.client().put("shared", "v").unwrap();
    for (node, image) in &images {
        cluster.converge();
        cluster.kill(*node);
        copy_directory(&cluster.data_dir(*node), image);
        cluster.spawn(*node);
    }
    cluster.client().put("order", "paid").unwrap();
    cluster.converge();
    match absence {
        Absence::Frozen => cluster.signal(1, Signal::STOP),
        Absence::Stopped => assert_eq!(cluster.stop(1), Some(0)),
    }
    for (node, image) in &images {
        cluster.kill(*node);
        fs::remove_dir_all(cluster.data_dir(*node)).unwrap();
        fs::rename(image, cluster.data_dir(*node)).unwrap();
    }
    images.iter().for_each(|(node, _)| cluster.spawn(*node));
    cluster.client_of(&[2, 3], WAIT_MAX).put("later", "paid").unwrap();
    match absence {
        Absence::Frozen => cluster.signal(1, Signal::CONT),
        Absence::Stopped => cluster.spawn(1),
    }
    cluster.await_log(1, PROBLEM, 1);
    assert_eq!(cluster.stop(1), Some(0));
    let reports = cluster.log(1).matches(PROBLEM).count();
    cluster.spawn(1);
    cluster.await_log(1, PROBLEM, reports + 1);
    site
}

fn keys(site: &Site, node: usize) -> String {
    site.succeed(&format!("raftkv list --server {} --timeout-ms 60000", site.cluster.address(node)))
}

#[test]
fn the_only_copy_of_acknowledged_writes_outlasts_a_restart_and_can_be_recovered() {
    let mut site = with_two_histories(Absence::Stopped);
    let (status, said) = site.shell("raftkv status --check");
    assert!(status != 0 && said.contains("raftkv recover") && said.contains("give this copy up"), "{said}");
    eventually("node 1 shows the revision of its history", || {
        let status: Value = serde_json::from_str(&site.shell("raftkv status --json 2>/dev/null").1).unwrap();
        status["nodes"][0]["revision"] == 2
    });
    assert_ne!(site.shell("raftkv status --safe-to-stop 2").0, 0);
    (1..=3).for_each(|node| site.cluster.kill(node));
    let directory = site.cluster.data_dir(1);
    site.expect(&format!("raftkv inspect {}", directory.display()), 0, PROBLEM);
    site.expect(
        &format!("raftkv recover --new-cluster --yes --data-dir {}", directory.display()),
        0,
        "Two histories exist",
    );
    site.cluster.spawn(1);
    assert_eq!(keys(&site, 1), "order\nshared\n");
}

#[test]
fn a_node_that_gives_its_history_up_rejoins_the_others() {
    let mut site = with_two_histories(Absence::Frozen);
    site.cluster.kill(1);
    fs::remove_dir_all(site.cluster.data_dir(1)).unwrap();
    site.cluster.spawn(1);
    site.succeed("raftkv status --check --wait --timeout-ms 90000");
    assert_eq!(keys(&site, 1), "later\nshared\n");
}
