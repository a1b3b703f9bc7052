//! `watch`, `lock` and `lease register` while their tokens, certificates and nodes change.

use rustix::process::Signal;

use crate::common::site::Site;
use crate::common::talk::Running;
use crate::common::{eventually, signal};

const AS_ROOT: &str = "export RAFTKV_TOKEN_FILE=root";
const SERVICE: &str = "-- sh -c 'echo up; read line'";

/// The file `token` has the token `t1` of the user `web`.
fn site() -> Site {
    let site = Site::prepare(1).start(&[]);
    site.succeed(
        "raftkv user add root --role root --no-password; raftkv user token add root a > root
         raftkv user add web --home web/ --no-password; raftkv user token add web t1 > token
         raftkv auth enable --token-file root",
    );
    site
}

fn as_root(site: &Site, script: &str) -> String {
    site.succeed(&format!("{AS_ROOT}; {script}"))
}

fn start(site: &Site, words: &str) -> Running {
    Running::start_line(&site.cluster, &format!("env RAFTKV_TOKEN_FILE=token raftkv {words}"))
}

fn await_keep_alives(site: &Site) {
    let time_left = || {
        let leases = as_root(site, "raftkv lease list --json");
        let leases = leases.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        Vec::from_iter(leases.map(|lease| lease["left_ms"].as_u64().unwrap()))
    };
    let mut earlier = time_left();
    let mut is_renewed = vec![false; earlier.len()];
    eventually("each lease is renewed", || {
        let now = time_left();
        assert_eq!(now.len(), earlier.len(), "a lease has ended");
        (0..now.len()).for_each(|lease| is_renewed[lease] |= now[lease] > earlier[lease]);
        earlier = now;
        !is_renewed.contains(&false)
    });
}

#[test]
fn each_command_goes_on_with_a_rotated_token() {
    let site = site();
    let mut watch = start(&site, "watch tick --from 1");
    let mut services =
        ["lease register service a", "lock job"].map(|words| start(&site, &format!("{words} {SERVICE}")));
    services.iter_mut().for_each(|service| service.talk.hear("up"));
    let mut waiter = start(&site, &format!("lock job {SERVICE}"));
    eventually("the second lock waits", || as_root(&site, "raftkv list --count web/lock/") == "2\n");
    for old in 1..=2 {
        let new = old + 1;
        as_root(&site, &format!("raftkv user token add web t{new} > next; mv next token"));
        as_root(&site, &format!("raftkv user token remove web t{old}; raftkv put web/tick {new}"));
        assert!(watch.talk.line().ends_with(&format!("PUT tick {new}")));
        await_keep_alives(&site);
    }
    for mut service in services {
        service.talk.say("end");
        assert_eq!(service.end(), (Some(0), String::new()));
    }
    waiter.talk.hear("up");
    assert_eq!(as_root(&site, "raftkv get web/service"), "");
}

#[test]
fn without_a_valid_token_a_watch_and_a_lock_end_with_the_cause_and_a_registration_waits_for_one() {
    let site = site();
    as_root(&site, "raftkv put web/tick 1");
    let mut watch = start(&site, "watch tick --from 1");
    watch.talk.hear("1 PUT tick 1");
    let [mut registration, mut lock] =
        ["lease register service a", "lock job"].map(|words| start(&site, &format!("{words} {SERVICE}")));
    registration.talk.hear("up");
    lock.talk.hear("up");
    as_root(&site, "echo damaged > token; raftkv user token remove web t1");
    for (command, status) in [(&mut watch, 1), (&mut lock, 7)] {
        let (code, said) = command.end();
        assert!(code == Some(status) && said.contains("holds no token") && !said.contains("--ttl"), "{code:?} {said}");
    }
    registration.talk.hear_line_with("holds no token");
    eventually("the key expires", || as_root(&site, "raftkv get web/service").is_empty());

    as_root(&site, "raftkv user token add web t2 > next; mv next token");
    registration.talk.hear_line_with("registered again");
    assert_eq!(as_root(&site, "raftkv get web/service"), "a\n");
    signal(&registration.process, Signal::TERM);
    assert_eq!(registration.end().0, Some(143));
}

#[test]
fn a_waiter_and_an_observer_of_a_lock_go_on_if_the_new_token_comes_just_after_the_refusal() {
    let site = site();
    let mut holder = Running::start_line(&site.cluster, &format!("raftkv lock --token-file root job {SERVICE}"));
    holder.talk.hear("up");
    as_root(
        &site,
        "raftkv user set web --no-home; raftkv role add locks; raftkv role grant locks readwrite --prefix lock/",
    );
    as_root(&site, "raftkv user grant web locks; raftkv user token add web t2 > next");
    let mut observer = start(&site, "lock job --holder --watch");
    assert!(observer.talk.line().starts_with("process"));
    let mut waiter = start(&site, &format!("lock job --value second {SERVICE}"));
    eventually("the second lock waits", || as_root(&site, "raftkv list --count lock/") == "2\n");
    as_root(&site, "raftkv user token remove web t1");
    waiter.talk.hear_line_with("joins the queue again");
    site.succeed("mv next token");
    holder.talk.say("end");
    waiter.talk.hear_line_with("up");
    observer.talk.hear_line_with("second");
}

#[test]
fn a_watch_ends_when_the_home_of_its_user_changes() {
    let site = site();
    as_root(&site, "raftkv put web/k old; raftkv put moved/k other");
    let mut watch = start(&site, "watch k --from 1");
    watch.talk.hear_line_with("old");
    as_root(&site, "raftkv user set web --home moved/");
    watch.talk.hear_line_with("the user's home has changed");
    assert_eq!(watch.end().0, Some(1));
}

#[test]
fn a_watch_names_the_fault_of_its_new_certificate_and_goes_on_after_the_repair() {
    let site = Site::prepare(1).secured().start(&[]);
    site.succeed("raftkv certs add certs old; raftkv certs add certs new; cp -r certs/old host");
    let mut client = site.cluster.client();
    client.put("tick", "1").unwrap();
    let mut watch = Running::start_line(&site.cluster, "raftkv watch tick --from 1 --certs host");
    watch.talk.hear("1 PUT tick 1");
    site.succeed("cp certs/new/cert.pem host; raftkv certs revoke certs old");
    watch.talk.hear_line_with("the changed certificates can't be used");
    site.succeed("cp certs/new/key.pem host");
    client.put("tick", "2").unwrap();
    watch.talk.hear_line_with("2 PUT tick 2");
}

#[test]
fn the_command_of_a_watch_gets_the_present_members_after_the_named_one_has_left() {
    let mut site = Site::prepare(3).start(&[]);
    let addresses = site.cluster.addresses();
    site.succeed("raftkv put tick 1 --timeout-ms 60000");
    let words = format!("watch tick --from 1 --timeout-ms 60000 --server {}", addresses[2]);
    let mut watch = Running::start(&site.cluster, &words, "echo $RAFTKV_REVISION $RAFTKV_SERVERS");
    watch.talk.hear(&format!("1 {}", addresses[2]));
    site.succeed("raftkv member remove 3 --timeout-ms 60000");
    // A new connection shows the watch the new members at once.
    (1..=3).for_each(|node| site.cluster.kill(node));
    (1..=2).for_each(|node| site.cluster.spawn(node));
    let line = eventually("the command gets other addresses", || {
        site.succeed("raftkv put tick 2 --timeout-ms 60000");
        let line = std::iter::repeat_with(|| watch.talk.line()).find(|line| !line.starts_with("raftkv: ")).unwrap();
        (!line.contains(&addresses[2])).then_some(line)
    });
    assert!(line.contains(&addresses[0]) && line.contains(&addresses[1]), "{line}");
}

#[test]
fn at_a_learned_address_the_services_refuse_an_unrelated_cluster_and_follow_the_recovered_one() {
    let mut site = Site::prepare(2).start(&[]);
    let (given, learned) = (site.cluster.address(1), site.cluster.address(2));
    site.succeed("mkdir changes; raftkv put tick before --timeout-ms 60000");
    let is_stored = |site: &Site, value| site.shell("raftkv history tick --from-backup changes").1.contains(value);
    let start = |words: &str| Running::start_line(&site.cluster, &format!("env RAFTKV_SERVERS={given} raftkv {words}"));
    let mut backup = start("backup --follow changes");
    let mut registration = start(&format!("lease register service a --ttl 3s {SERVICE}"));
    registration.talk.hear("up");
    // The base is readable before its node has confirmed it. A kill in between would delay the next base by a whole timeout.
    backup.talk.hear_line_with("backup after entry");
    assert!(is_stored(&site, "before"));

    // The registration reports only the first error of an outage, so it must not see the empty address.
    signal(&registration.process, Signal::STOP);
    (1..=2).for_each(|node| site.cluster.kill(node));
    let unrelated = format!("raftkv node --id 1 --listen {learned} --data-dir unrelated --segment-mib 4");
    let unrelated = Running::start_line(&site.cluster, &unrelated);
    site.succeed("raftkv put tick unrelated --timeout-ms 60000");
    signal(&registration.process, Signal::CONT);
    registration.talk.hear_line_with("belongs to another cluster");
    assert_eq!(site.succeed("raftkv get service"), "");
    drop(unrelated);

    site.succeed(&format!("raftkv recover --new-cluster --yes --data-dir '{}'", site.cluster.data_dir(2).display()));
    site.cluster.spawn(2);
    site.succeed("raftkv put tick recovered --timeout-ms 60000");
    registration.talk.hear_line_with("registered again");
    eventually("the backup follows", || is_stored(&site, "recovered"));
}
