//! Runs the commands of the manual's recipes through a killed leader and a paused client.

use std::time::Duration;

use rustix::process::Signal;

use crate::common::site::Site;
use crate::common::talk::Running;
use crate::common::{RAFTKV, eventually, require, signal};

const PAGE: &str = include_str!("../../../src/manual/coordination.md");

/// The commands of a recipe.
fn commands<const COUNT: usize>(heading: &str) -> [&'static str; COUNT] {
    let section = PAGE.split("## ").find(|section| section.starts_with(heading)).unwrap();
    let blocks = section.split("```sh\n").skip(1).map(|rest| rest.split_once("\n```").unwrap().0);
    Vec::from_iter(blocks).try_into().unwrap()
}

/// A cluster, and the user's program beside it.
fn site(program: &str, script: &str) -> Site {
    let site = Site::prepare(3).start(&[]);
    site.succeed(&format!("printf '%s\\n' '#!/bin/sh' '{script}' > {program}; chmod +x {program}"));
    site
}

fn kill_leader(site: &mut Site) {
    let leader = site.cluster.leader();
    site.cluster.kill(leader);
}

/// Kills the leader, and waits until a keep-alive for the key's lease has reached the new leader.
fn kill_leader_and_await_renewal(site: &mut Site, key: &str) {
    let mut client = site.cluster.client();
    let lease = client.key_time_left(key).unwrap().unwrap().lease.unwrap();
    kill_leader(site);
    site.cluster.leader();
    let mut earlier = Duration::MAX;
    eventually("the lease is renewed", || {
        let left = client.lease_time_left(lease).unwrap().expect("the lease survives the failover").time;
        left > std::mem::replace(&mut earlier, left)
    });
}

/// Skips the reports of an outage.
fn next_output(running: &mut Running) -> String {
    std::iter::repeat_with(|| running.talk.line()).find(|line| !line.starts_with("raftkv: ")).unwrap()
}

#[test]
fn a_deployment_of_200_files_reloads_the_service_once() {
    let [deploy, follow] = commands("Configuration");
    let mut site = site("reload", "echo $(cat live/* | uniq -c)");
    let deploy = |site: &Site, files: usize, content: &str| {
        site.succeed(&format!(
            "rm -rf config; mkdir config; for name in $(seq {files}); do echo {content} > config/$name; done"
        ));
        site.succeed(deploy);
    };
    let hear_reload = |host: &mut Running, expected: &str| {
        assert!(next_output(host).starts_with("live: "));
        host.talk.hear(expected);
    };
    deploy(&site, 200, "one");
    let mut host = Running::start_line(&site.cluster, follow);
    hear_reload(&mut host, "200 one");
    kill_leader(&mut site);
    deploy(&site, 200, "two");
    hear_reload(&mut host, "200 two");
    signal(&host.process, Signal::STOP);
    deploy(&site, 200, "three");
    deploy(&site, 100, "four");
    signal(&host.process, Signal::CONT);
    hear_reload(&mut host, "100 four");
    deploy(&site, 1, "five");
    hear_reload(&mut host, "1 five");
}

#[test]
fn a_deployment_prints_no_value() {
    let [deploy, _] = commands("Configuration");
    let site = Site::prepare(1).start(&[]);
    for (workers, options) in [(4, ""), (8, ""), (16, "--json")] {
        site.succeed(&format!("mkdir -p config; printf 'PASSWORD=s3cret\\nWORKERS={workers}\\n' > config/.env"));
        let output = site.expect(&format!("{deploy} {options}"), 0, "config/.env");
        assert!(!output.contains("s3cret") && !output.contains("WORKERS"), "{output}");
    }
}

fn unit() -> String {
    PAGE.split_once("```ini\n").unwrap().1.split_once("```").unwrap().0.replace("/usr/bin/raftkv", RAFTKV)
}

#[test]
fn systemd_accepts_the_unit() {
    require!("systemd-analyze");
    let site = Site::prepare(1);
    std::fs::write(site.path("app-config.service"), unit()).unwrap();
    let complaints = site.succeed("systemd-analyze verify ./app-config.service");
    assert!(!complaints.contains("app-config"), "{complaints}");
}

/// The test restarts the unit's command, as its settings tell systemd to do.
#[test]
fn the_unit_brings_a_host_the_correction_of_a_bad_deployment() {
    let [deploy, follow] = commands("Configuration");
    let site = site("reload", "grep good live/app.conf");
    let unit = unit();
    let (section_unit, section_service) = unit.split_once("[Service]").unwrap();
    assert!(section_unit.contains("\nStartLimitIntervalSec=0\n") && section_service.contains("\nRestart=always\n"));
    let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
    assert_eq!(command.replacen(RAFTKV, "raftkv", 1), follow);

    site.succeed(&format!("mkdir config; echo typo > config/app.conf; {deploy}"));
    assert_eq!(Running::start_line(&site.cluster, command).end().0, Some(1));
    site.succeed(&format!("echo good > config/app.conf; {deploy}"));
    let mut host = Running::start_line(&site.cluster, command);
    assert!(next_output(&mut host).starts_with("live: "));
    host.talk.hear("good");
}

#[test]
fn a_service_is_listed_while_it_runs() {
    let [register, list, follow] = commands("Service discovery");
    let mut site = site("web-server", "echo up; read line");
    let mut observer = Running::start_line(&site.cluster, follow);
    let mut hear_instances = |expected: usize| {
        let lines = std::iter::repeat_with(|| next_output(&mut observer));
        let list = Vec::from_iter(lines.take_while(|line| line != "END"));
        assert!(list.len() == expected && list.iter().all(|line| line.contains("10.0.0.7:80")), "{list:?}");
    };
    hear_instances(0);
    let mut instance = Running::start_line(&site.cluster, register);
    instance.talk.hear("up");
    hear_instances(1);
    kill_leader_and_await_renewal(&mut site, "services/web/1");
    assert!(site.succeed(list).contains("10.0.0.7:80"));
    signal(&instance.process, Signal::STOP);
    hear_instances(0);
    signal(&instance.process, Signal::CONT);
    hear_instances(1);
    instance.talk.say("end");
    assert_eq!(instance.end().0, Some(0));
    hear_instances(0);
    assert_eq!(site.succeed(list), "");
}

#[test]
fn an_observer_sees_the_successor_of_a_paused_leader() {
    let [campaign, observe] = commands("Leader election");
    let mut site = site("scheduler", "echo leading; read line");
    let mut first = Running::start_line(&site.cluster, campaign);
    first.talk.hear("leading");
    let first_key = site.succeed("raftkv list election/");
    let mut second = Running::start_line(&site.cluster, &campaign.replace("10.0.0.7", "10.0.0.8"));
    let mut observer = Running::start_line(&site.cluster, observe);
    observer.talk.hear("10.0.0.7:80");
    eventually("the second host waits", || site.succeed("raftkv list --count election/") == "2\n");
    kill_leader_and_await_renewal(&mut site, first_key.trim());
    signal(&first.process, Signal::STOP);
    second.talk.hear("leading");
    assert_eq!(next_output(&mut observer), "10.0.0.8:80");
    signal(&first.process, Signal::CONT);
    first.talk.hear_line_with("the leadership is lost");
    assert_eq!(first.end().0, Some(7));
}

#[test]
fn the_recipe_and_a_program_in_rust_share_one_election() {
    let [campaign, observe] = commands("Leader election");
    let site = site("scheduler", "echo leading; read line");
    let mut client = site.cluster.client();
    let leadership = client.elect("scheduler", "10.0.0.9:80", Duration::from_secs(600)).unwrap();
    site.expect(&campaign.replace(" -- ", " --wait 0s -- "), 6, "a program has the leadership");
    let mut observer = Running::start_line(&site.cluster, observe);
    observer.talk.hear("10.0.0.9:80");

    let mut host = Running::start_line(&site.cluster, campaign);
    leadership.resign().unwrap();
    host.talk.hear("leading");
    assert_eq!(client.observe("scheduler").unwrap().leader().unwrap().value, "10.0.0.7:80");
}
