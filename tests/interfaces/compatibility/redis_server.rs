//! The answers about the cluster and the node: Sentinel and `INFO`. And how a node tells inline commands from the line protocol.

use std::io::Write;

use crate::common::site::Site;
use crate::common::talk::netcat;
use crate::common::{Processes, eventually, require};
use crate::compatibility::resp::Redis;

#[test]
fn each_node_names_the_leader_as_the_master_and_tells_of_the_next_one() {
    let mut cluster = Processes::start(3);
    let old = cluster.leader();
    let (mut redis, mut listener) =
        (Redis::to(&cluster.address(old % 3 + 1)), Redis::to(&cluster.address(old % 3 + 1)));
    let host_and_port = |address: String| address.replace(':', " ");
    let old_host_and_port = host_and_port(cluster.address(old));
    redis.expect("SENTINEL get-master-addr-by-name mymaster", &format!("*2 ${}", old_host_and_port.replace(' ', " $")));
    redis.expect("SENTINEL get-master-addr-by-name other", "*-1");
    redis.expect("SENTINEL masters", "*2 *16 $name");
    // Predis reads from a listed replica, and then refuses its ROLE.
    redis.expect("SENTINEL replicas mymaster", "*0");
    redis.expect("SENTINEL slaves mymaster", "*0");
    redis.expect("SENTINEL sentinels mymaster", "*3 ");
    redis.0.get_mut().write_all(b"SENTINEL master mymaster\r\n").unwrap();
    assert!(redis.receive().unwrap().flat().ends_with("$num-slaves $0 $num-other-sentinels $2 $quorum $2"));
    listener.expect("SUBSCRIBE +switch-master", "*3 $subscribe");
    redis.expect("PUBLISH +switch-master forged", ":0");
    cluster.kill(old);
    let new = cluster.leader();
    let switch = format!("{old_host_and_port} {}", host_and_port(cluster.address(new)));
    assert!(listener.receive().unwrap().flat().ends_with(&switch));
    listener.hear(&format!("*3 $message $+switch-master $mymaster {switch}"));
    redis.expect(
        "SENTINEL master mymaster",
        &format!("*16 $name $mymaster $ip $127.0.0.1 $port ${}", cluster.ports[new - 1]),
    );
}

#[test]
fn plain_lines_are_commands_of_redis_only_where_that_is_certain() {
    let site = Site::prepare(1).start(&[]);
    let mut redis = Redis::to(&site.cluster.address(1));
    redis.expect("PING", "+PONG");
    redis.0.get_mut().write_all(b"set a \"b c\"\r\nGET a\n").unwrap();
    ["+OK", "$b c"].into_iter().for_each(|answer| redis.hear(answer));
    let mut talk = netcat(&site.cluster, 1);
    assert!(talk.say("SET a 1\n").line().contains("PUT key value"));
    talk.say("PING\n").hear("PONG");
    require!("redis-cli");
    for (count, start, end) in [(2, "", ""), (3, "\\357\\273\\277", "\\r"), (30_000, "", "")] {
        let lines = format!("printf '{start}'; seq {count} | sed 's/.*/SET k& v{end}/'");
        // On a loaded machine, a pipe could pause for longer than the node waits.
        let script = format!("({lines}) > input; redis-cli -p {} --pipe < input", site.cluster.ports[0]);
        site.expect(&script, 0, &format!("errors: 0, replies: {count}"));
    }
    redis.expect("GET k30000", "$v");
}

#[test]
fn info_counts_the_keys_of_each_database_and_the_clients() {
    let cluster = Processes::start(1);
    let (mut redis, mut other) = (Redis::to(&cluster.address(1)), Redis::to(&cluster.address(1)));
    other.expect("SET a 1;SET b 1 EX 900;SELECT 9;SET c 1", "+OK");
    let info = redis.ask("INFO").text;
    for line in [
        "db0:keys=2,expires=1,",
        "db9:keys=1,expires=0,",
        "connected_clients:2",
        "used_memory:",
        "total_commands_processed:",
    ] {
        assert!(info.contains(line), "{line} in {info}");
    }
    drop(other);
    eventually("the client is gone", || redis.ask("INFO clients").text.contains("connected_clients:1"));
}
