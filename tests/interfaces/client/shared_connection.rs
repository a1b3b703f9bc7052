//! The reads, writes and scripts of one connection share commits, and still take effect in their order.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use raftkv::api::{IfNotLeading, KeyRange, Outcome};
use raftkv::base::access::{NewUser, Permission};
use raftkv::base::limits::{PEER_PROTOCOL_LEVEL, PIPELINES_LEVEL};
use raftkv::client::{Connection, Deadline};

use crate::access::guarded::{Guarded, PASSWORD, get, put, tenant, user};
use crate::common::talk::netcat;
use crate::common::{Processes, WAIT_MAX};
use crate::compatibility::resp::{Redis, eval};

/// The number of writes in a pipeline.
const WRITES: u64 = 32;

fn await_level(cluster: &Processes) {
    (1..=cluster.len()).for_each(|node| cluster.await_log(node, &format!("feature level {PEER_PROTOCOL_LEVEL}"), 1));
}

/// The number of log entries that the leader appends during `pipeline`.
fn entries_of(cluster: &mut Processes, pipeline: impl FnOnce(&Processes)) -> u64 {
    let leader = cluster.leader();
    let last = || cluster.client().status(&cluster.address(leader)).unwrap().last.0;
    let before = last();
    pipeline(cluster);
    last() - before
}

fn mix_in_resp(redis: &mut Redis) {
    redis
        .send(&Vec::from_iter((0..WRITES).map(|number| format!("SET k {number};GET k;MGET k none"))).join(";"))
        .unwrap();
    for number in 0..WRITES {
        ["+OK".to_string(), format!("${number}"), format!("*2 ${number} $-1")]
            .iter()
            .for_each(|answer| redis.hear(answer));
    }
}

fn mix_in_lines(cluster: &Processes, node: usize) {
    let mut talk = netcat(cluster, node);
    talk.say(&Vec::from_iter((0..WRITES).map(|number| format!("PUT k {number}\nGET k"))).join("\n"));
    (0..WRITES).for_each(|number| talk.hear(&format!("OK\n{number}")));
}

fn mix_in_frames(cluster: &Processes, node: usize) {
    let deadline = Deadline::until(Instant::now() + WAIT_MAX);
    let mut connection = Connection::dial(&cluster.address(node), deadline).unwrap();
    for number in 0..WRITES {
        connection.queue(&put("k", &number.to_string()), IfNotLeading::Forward);
        connection.queue(&get("k"), IfNotLeading::Read);
    }
    connection.flush(deadline).unwrap();
    for number in 0..WRITES {
        let [written, read] = [(); 2].map(|()| connection.receive(deadline).unwrap().1.result.unwrap());
        let (Outcome::Put { revision }, Outcome::Value { found: Some(found), .. }) = (written, read) else {
            panic!("request {number} has other answers")
        };
        assert_eq!((found.mod_revision, &found.value[..]), (revision, number.to_string().as_bytes()));
    }
}

fn increment(key: &str) -> String {
    eval("return redis.call('incr', KEYS[1])", &format!("1 {key}"))
}

fn run_scripts(redis: &mut Redis) {
    redis.ask("DEL n");
    redis.send(&vec![increment("n"); WRITES as usize].join(";")).unwrap();
    (1..=WRITES).for_each(|number| redis.hear(&format!(":{number}")));
}

const PIPELINES: [fn(&Processes, usize); 4] = [
    mix_in_lines,
    mix_in_frames,
    |cluster, node| mix_in_resp(&mut Redis::to(&cluster.address(node))),
    |cluster, node| run_scripts(&mut Redis::to(&cluster.address(node))),
];

#[test]
fn a_mixed_pipeline_needs_few_entries_in_each_protocol_and_at_each_node() {
    let mut cluster = Processes::start(3);
    await_level(&cluster);
    for node in 1..=3 {
        for (at, pipeline) in PIPELINES.into_iter().enumerate() {
            // A busy machine can split a pipeline into many turns, and so into many entries.
            let has_shared = (0..20).any(|_| entries_of(&mut cluster, |cluster| pipeline(cluster, node)) < WRITES / 2);
            assert!(has_shared, "pipeline {at} at node {node}");
        }
    }
}

#[test]
fn a_held_cluster_gives_each_write_of_a_mixed_pipeline_its_own_entry() {
    let mut cluster = Processes::prepare(2);
    cluster.hold_at(1, "0.3.4");
    cluster.start_all();
    cluster.await_log(1, &format!("feature level {}", PIPELINES_LEVEL - 1), 1);
    for pipeline in PIPELINES {
        assert!(entries_of(&mut cluster, |cluster| pipeline(cluster, 2)) >= WRITES);
    }
    assert_eq!(cluster.data_format(2), 18);
}

#[test]
fn a_read_between_writes_needs_the_right_to_read_and_stays_in_its_home() {
    let mut cluster = Guarded::start(2);
    await_level(&cluster.site.cluster);
    cluster
        .root
        .add_role("own", [(Permission::ReadWrite, KeyRange::prefix("a/")), (Permission::Read, KeyRange::prefix("b/"))]);
    cluster.root.add_user(user("ann", &["own"]));
    cluster.root.add_user(NewUser { roles: vec!["home".into(), "scripts".into()], ..tenant("shop") });
    cluster.root.ask(&put("b/1", "shared")).unwrap();
    for node in [cluster.leader, cluster.follower()] {
        let mut redis = Redis::to(&cluster.site.cluster.address(node));
        redis.expect(&format!("AUTH ann {PASSWORD}"), "+OK");
        redis.send("SET a/1 x;GET b/1;GET c;SET b/1 y;GET b/1;GET a/1;SET a/1 z").unwrap();
        for start in ["+OK", "$shared", "-NOPERM", "-NOPERM", "$shared", "$x", "+OK"] {
            let answer = redis.receive().unwrap().flat();
            assert!(answer.starts_with(start), "{answer} for {start} at node {node}");
        }
        redis.expect(&format!("AUTH shop {PASSWORD}"), "+OK");
        mix_in_resp(&mut redis);
        run_scripts(&mut redis);
    }
    assert_eq!(cluster.value("k"), None);
}

/// The leader runs only the first script of the first pipeline, because that script writes nothing.
#[test]
fn a_rate_limit_counts_each_pipelined_script_once_and_allows_no_larger_burst() {
    let mut cluster = Guarded::start(1);
    await_level(&cluster.site.cluster);
    let scripts = format!("{};{}", eval("return 0", "0"), vec![increment("n"); 7].join(";"));
    let mut redis = Redis::to(&cluster.site.cluster.address(1));
    redis.expect(&format!("AUTH root {PASSWORD};{scripts}"), ":7");
    cluster.root.add_user(NewUser {
        roles: vec!["home".into(), "scripts".into()],
        requests_per_second: 10,
        ..tenant("shop")
    });
    redis.expect(&format!("AUTH shop {PASSWORD}"), "+OK");
    redis.expect(&scripts, ":7");
    redis.expect(&vec![increment("n"); 64].join(";"), "-ERR rate_limited");
}

/// Plain writes make the scripts on the key `hot` run again, while the scripts between them could succeed at once.
#[test]
fn pipelined_scripts_keep_their_order_and_count_once_beside_conflicting_writes() {
    let cluster = Processes::start(3);
    await_level(&cluster);
    let is_done = AtomicBool::new(false);
    let keys = Vec::from_iter((0..200).map(|number| format!("own{number}")));
    let script = |number: usize| {
        let reads = if number.is_multiple_of(5) { "redis.call('get', 'hot') " } else { "" };
        eval(&format!("{reads}return redis.call('incr', KEYS[1])"), &format!("1 {}", keys[number]))
    };
    let answers: Vec<String> = std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut redis = Redis::to(&cluster.address(1));
            (0..100_000).take_while(|_| !is_done.load(Ordering::Relaxed)).for_each(|_| redis.expect("INCR hot", ":"));
        });
        let mut redis = Redis::to(&cluster.address(2));
        redis.send(&Vec::from_iter((0..keys.len()).map(script)).join(";")).unwrap();
        let answers = keys.iter().map_while(|_| redis.receive().ok()).map(|answer| answer.text).collect();
        is_done.store(true, Ordering::Relaxed);
        answers
    });
    assert_eq!(answers, vec![":1"; keys.len()]);
    let mut client = cluster.client();
    let stored =
        Vec::from_iter(keys.iter().map(|key| client.get(key.as_str()).unwrap().expect("its script has written it")));
    assert!(stored.iter().all(|found| found.version == 1) && stored.is_sorted_by_key(|found| found.mod_revision));
}
