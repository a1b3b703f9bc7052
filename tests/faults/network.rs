//! Links between nodes that are cut or slow. Each node has its own network namespace. A bridge connects the nodes with
//! the clients, which always reach every node.
//!
//! ```text
//!        node1 10.77.0.1    node2 10.77.0.2    node3 10.77.0.3
//!              |                  |                  |            a veth pair each
//!        ======+==================+==================+======      hub 10.77.0.254: the clients
//! ```
//!
//! The neighbour table of a node decides whether the node reaches another one. To cut a link in one direction, the test
//! writes a hardware address into this table that nobody owns. All packets then disappear without an error, as in a
//! broken switch. The test needs no firewall for this.

use std::time::Duration;

use crate::common::commands::{run, text};
use crate::common::secluded::{self, shell, try_shell};
use crate::common::{self, Processes, eventually, require};
use crate::load::{Load, Progress, report_rounds, under_load};

const NODES: usize = 3;
const PORT: u16 = 5001;
const NOBODY: &str = "02:00:00:00:00:99";
const HUB: usize = 254;

fn address(host: usize) -> String {
    format!("10.77.0.{host}")
}

fn hardware(host: usize) -> String {
    format!("02:00:00:00:00:{host:02x}")
}

/// The bridge and the links. They disappear with the test's namespaces.
pub struct Network;

impl Network {
    pub fn lay() -> Network {
        shell("ip link set lo up");
        // `ip netns` keeps the names of the namespaces as files in this folder.
        shell("mount -t tmpfs none /run");
        shell(&format!("ip link add hub address {} type bridge", hardware(HUB)));
        shell(&format!("ip address add {}/24 dev hub", address(HUB)));
        shell("ip link set hub up");
        for node in 1..=NODES {
            shell(&format!("ip netns add node{node}"));
            shell(&format!("ip link add port{node} type veth peer name wire netns node{node}"));
            shell(&format!("ip link set port{node} master hub up"));
            shell(&format!("ip -n node{node} link set lo up"));
            shell(&format!("ip -n node{node} link set wire address {} up", hardware(node)));
            shell(&format!("ip -n node{node} address add {}/24 dev wire", address(node)));
            shell(&format!("ip neigh replace {} lladdr {} dev hub nud permanent", address(node), hardware(node)));
            point(node, HUB, &hardware(HUB));
        }
        let network = Network;
        network.heal();
        network
    }

    pub fn cluster(&self, options: &[&str]) -> Processes {
        let mut cluster = Processes::prepare(NODES);
        for node in 1..=NODES {
            cluster.ports[node - 1] = PORT;
            cluster.set_host(node, &address(node));
            cluster.put_before(node, &["ip", "netns", "exec", &format!("node{node}")]);
            cluster.add_options(node, options);
        }
        cluster.start_all();
        cluster
    }

    /// Drops everything that node `from` sends to node `to`.
    pub fn cut(&self, from: usize, to: usize) {
        point(from, to, NOBODY);
    }

    fn cut_both(&self, one: usize, other: usize) {
        self.cut(one, other);
        self.cut(other, one);
    }

    /// Cuts a node off from all other nodes.
    pub fn isolate(&self, node: usize) {
        others(node).for_each(|other| self.cut_both(node, other));
    }

    /// Ends the cuts between two nodes.
    pub fn join(&self, one: usize, other: usize) {
        point(one, other, &hardware(other));
        point(other, one, &hardware(one));
    }

    pub fn heal(&self) {
        for node in 1..=NODES {
            others(node).for_each(|other| point(node, other, &hardware(other)));
        }
    }

    /// Sends all packets of the nodes through the queue `qdisc`, including their answers to clients.
    fn shape(&self, qdisc: &str) -> Result<(), String> {
        (1..=NODES).try_for_each(|node| try_shell(&format!("tc -n node{node} qdisc replace dev wire root {qdisc}")))
    }

    fn unshape(&self) {
        (1..=NODES).for_each(|node| shell(&format!("tc -n node{node} qdisc delete dev wire root")));
    }
}

pub fn others(node: usize) -> impl Iterator<Item = usize> {
    (1..=NODES).filter(move |other| *other != node)
}

fn point(from: usize, to: usize, hardware: &str) {
    shell(&format!("ip -n node{from} neigh replace {} lladdr {hardware} dev wire nud permanent", address(to)));
}

/// Waits until a node other than `old` leads, and writes succeed again.
fn await_another(cluster: &mut Processes, progress: &Progress, old: usize) {
    eventually(&format!("another node than {old} leads"), || cluster.leader() != old);
    progress.await_acknowledged(100);
}

/// Makes each kind of cut once. Returns the number of cuts.
fn cuts(network: &Network, cluster: &mut Processes, progress: &Progress) -> u64 {
    let mut count = 0;
    let mut healed = |progress: &Progress| {
        network.heal();
        progress.await_acknowledged(100);
        count += 1;
    };
    progress.await_acknowledged(100);

    let leader = cluster.leader();
    network.isolate(leader);
    await_another(cluster, progress, leader);
    healed(progress);

    // The leader still receives from the other nodes, but they receive nothing from it.
    let leader = cluster.leader();
    others(leader).for_each(|other| network.cut(leader, other));
    await_another(cluster, progress, leader);
    healed(progress);

    // The other nodes still receive from the leader, but it receives nothing from them. Its heartbeats alone must not
    // keep it in its role.
    let leader = cluster.leader();
    others(leader).for_each(|other| network.cut(other, leader));
    await_another(cluster, progress, leader);
    healed(progress);

    // Two nodes don't reach each other. The third node reaches both.
    for bridge in 1..=NODES {
        let ends: Vec<usize> = others(bridge).collect();
        network.cut_both(ends[0], ends[1]);
        progress.await_acknowledged(100);
        healed(progress);
    }

    // Each node is cut off in turn, as soon as the one before is connected again.
    for node in 1..=NODES {
        network.heal();
        network.isolate(node);
        progress.await_acknowledged(100);
    }
    healed(progress);
    count + 2
}

#[test]
fn a_cut_network_loses_and_doubles_nothing() {
    let _alone = crate::alone();
    require!("ip");
    secluded::run(secluded::NETWORK, || {
        let network = Network::lay();
        report_rounds("network", "cuts and heals", || {
            under_load(Load::default(), network.cluster(&[]), |cluster, progress| cuts(&network, cluster, progress))
        });
    });
}

#[test]
fn the_node_that_connects_the_others_is_not_safe_to_stop() {
    let _alone = crate::alone();
    require!("ip");
    secluded::run(secluded::NETWORK, || {
        let network = Network::lay();
        let mut cluster = network.cluster(&["--election-timeout-min-ms", "1000", "--election-timeout-max-ms", "2000"]);
        cluster.make_leader(1);
        let await_verdict = |node: &str, status: i32, part: &str| {
            eventually(&format!("the verdict on node {node} says {part:?}"), || {
                let output = run(&cluster, &["status", "--safe-to-stop", node, "--json"], "");
                (output.status.code() == Some(status) && text(&output.stdout).contains(part))
                    .then_some(())
                    .ok_or(output)
            })
        };
        network.cut(2, 3);
        await_verdict("1", 1, "between nodes 2 and 3");
        await_verdict("2", 0, "can be stopped");
        network.heal();
        await_verdict("1", 0, "can be stopped");
    });
}

/// With slow links, writes must succeed, and a leader that is cut off must be replaced.
fn slow(name: &'static str, qdisc: &str) {
    let _alone = crate::alone();
    require!("ip", "tc");
    secluded::run(secluded::NETWORK, || {
        let network = Network::lay();
        if let Err(why) = network.shape(qdisc) {
            return common::skip(&format!("this kernel has no such queue: {why}"));
        }
        network.unshape();
        report_rounds(name, "cuts and heals", || {
            under_load(Load::default(), network.cluster(&[]), |cluster, progress| {
                network.shape(qdisc).expect("it worked a moment ago");
                progress.await_acknowledged(100);
                let leader = cluster.leader();
                network.isolate(leader);
                await_another(cluster, progress, leader);
                network.heal();
                progress.await_acknowledged(100);
                network.unshape();
                progress.await_acknowledged(100);
                1
            })
        });
    });
}

#[test]
fn links_that_delay_and_lose_packets_lose_no_write() {
    slow("delay and loss", "netem delay 15ms 5ms loss 1%");
}

/// For kernels without netem. A full queue in front of a narrow link also delays packets and drops some of them.
#[test]
fn narrow_links_lose_no_write() {
    slow("narrow links", "tbf rate 4mbit burst 4kb latency 50ms");
}

/// Both followers share the leader's link, so the value takes longer than the timeout of a request.
#[test]
fn a_large_value_commits_on_a_link_of_one_megabit_without_an_election() {
    let _alone = crate::alone();
    require!("ip", "tc");
    secluded::run(secluded::NETWORK, || {
        let network = Network::lay();
        let mut cluster = network.cluster(&[]);
        let mut client = cluster.client_of(&[1, 2, 3], Duration::from_secs(60));
        client.put("small", "v").expect("the cluster works");
        cluster.converge();
        if let Err(why) = network.shape("tbf rate 1mbit burst 4kb latency 50ms") {
            return common::skip(&format!("this kernel has no such queue: {why}"));
        }
        let elections = || (1..=NODES).map(|node| cluster.log(node).matches("it was elected").count()).sum::<usize>();
        // With the default timeouts, a busy machine can cause an election too.
        let keeps_leader = |_| {
            let before = elections();
            client.put("large", vec![7; 600_000]).expect("the value commits");
            before > 0 && elections() == before
        };
        assert!((0..3).any(keeps_leader), "each put has caused an election");
    });
}
