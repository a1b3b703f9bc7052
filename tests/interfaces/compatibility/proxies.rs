//! HAProxy and nginx in front of the nodes, with their default probes and their default version of HTTP.

use std::process::Command;
use std::time::Duration;

use crate::common::site::Site;
use crate::common::{eventually, free_ports, require};
use crate::compatibility::original::Original;
use crate::compatibility::resp::Redis;
use crate::compatibility::rest::Gateway;

struct Haproxy {
    _process: Original,
    http: String,
    redis: String,
}

fn free_addresses<const COUNT: usize>() -> [String; COUNT] {
    let ports = free_ports(COUNT);
    std::array::from_fn(|at| format!("127.0.0.1:{}", ports[at]))
}

impl Haproxy {
    fn start(site: &Site) -> Haproxy {
        let [http, redis] = free_addresses();
        let servers = |target: &dyn Fn(usize) -> String| -> String {
            let probed_port = |node| site.http(node).replace("127.0.0.1:", "");
            let server = |node| format!("server node{node} {} check port {}\n", target(node), probed_port(node));
            (1..=site.cluster.len()).map(server).collect()
        };
        let (http_ports, node_ports) = (servers(&|node| site.http(node)), servers(&|node| site.cluster.address(node)));
        let configuration = format!(
            "global\n maxconn 100\n nbthread 1
             defaults\n timeout connect 60s\n timeout client 60s\n timeout server 60s\n timeout check 60s
               default-server inter 100ms rise 1 fall 1
             listen http\n bind {http}\n mode http\n stats uri /stats\n option httpchk /ready\n {http_ports}
             listen redis\n bind {redis}\n option httpchk GET /ready\n http-check send hdr Host redis_pool\n {node_ports}
             backend writes\n option httpchk /ready?write\n {http_ports}"
        );
        std::fs::write(site.path("haproxy.cfg"), configuration).unwrap();
        let process = Original::start(Command::new("haproxy").args(["-db", "-f"]).arg(site.path("haproxy.cfg")), &http);
        Haproxy { _process: process, http, redis }
    }

    /// Waits until the last probes of the nodes in `pool` have these statuses of HTTP.
    #[track_caller]
    fn await_probes(&self, site: &Site, pool: &str, statuses: &[&str]) {
        eventually(&format!("{pool}: {statuses:?}"), || {
            let table = site.succeed(&format!("curl -f '{}/stats;csv'", self.http));
            let column = table.split(',').position(|name| name == "check_code").unwrap();
            let rows = table.lines().filter(|row| row.starts_with(&format!("{pool},node")));
            rows.map(|row| row.split(',').nth(column).unwrap()).eq(statuses.iter().copied())
        });
    }
}

#[test]
fn haproxy_passes_reads_and_deletes_to_a_full_cluster() {
    require!("haproxy", "curl");
    let site = Site::prepare(1).start(&["--data-mib", "1"]);
    let haproxy = Haproxy::start(&site);
    haproxy.await_probes(&site, "writes", &["200"]);
    let (mut client, mut keys) = (site.cluster.client_of(&[1], Duration::from_millis(500)), 0..);
    for bytes in [100_000, 3000, 100] {
        while !client
            .put(keys.next().unwrap().to_string(), vec![0; bytes])
            .is_err_and(|error| error.code() == "no_space")
        {}
    }
    for (pool, status) in [("writes", "503"), ("http", "200"), ("redis", "200")] {
        haproxy.await_probes(&site, pool, &[status]);
    }
    site.expect(&format!("curl -f -X DELETE -H X-Raftkv:1 {}/v1/kv/0", haproxy.http), 0, "\"existed\":true");
    Redis::to(&haproxy.redis).expect("DEL 1", ":1");
    haproxy.await_probes(&site, "writes", &["200"]);
}

#[test]
fn haproxy_keeps_a_learner_and_drops_a_voter_that_has_lost_its_data() {
    require!("haproxy", "curl");
    let mut site = Site::prepare(4).start(&[]);
    site.succeed("raftkv put a 1; raftkv member demote 4 --timeout-ms 60000");
    site.cluster.kill(3);
    std::fs::remove_dir_all(site.cluster.data_dir(3)).unwrap();
    site.cluster.spawn(3);
    let client = site.cluster.client();
    eventually("node 3 has the data", || client.status(&site.cluster.address(3)).is_ok_and(|status| status.keys == 1));
    let haproxy = Haproxy::start(&site);
    for pool in ["http", "redis", "writes"] {
        haproxy.await_probes(&site, pool, &["200", "200", "503", "200"]);
    }
}

#[test]
fn nginx_passes_probes_under_the_name_of_its_pool_and_streams_by_http_1_0() {
    require!("nginx", "curl");
    let site = Site::prepare(1).start(&[]);
    let ([by_pool, by_host], node) = (free_addresses(), site.http(1));
    let folders =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|name| format!("{name}_temp_path tmp;")).concat();
    let configuration = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr; events {{}}
         http {{
           access_log off; {folders}
           upstream pool {{ server {node}; }}
           server {{ listen {by_pool}; location / {{ proxy_pass http://pool; }} }}
           server {{ listen {by_host}; location / {{ proxy_pass http://pool; proxy_set_header Host $http_host; }} }}
         }}"
    );
    std::fs::write(site.path("nginx.conf"), configuration).unwrap();
    let _nginx = Original::start(
        Command::new("nginx").args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(site.path("")),
        &by_host,
    );
    site.succeed(&format!("curl -f {by_pool}/ready {by_pool}/health; raftkv put a 1"));
    site.expect(&format!("curl {by_pool}/v1/keys"), 0, "pool is no name of this node");
    let mut watch = Gateway::watch(&by_host, r#"{"create_request":{"key":"YQ=="}}"#);
    assert_eq!(watch.next().unwrap()["created"], true);
    site.succeed("raftkv put a 2");
    assert_eq!(watch.next().unwrap()["events"][0]["kv"]["value"], "Mg==");
}
