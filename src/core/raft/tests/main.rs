//! Tests of consensus by scripts and by random runs.
//!
//! Each file in `scenarios` is a script: commands, then `---`, then their expected output. The first command creates the
//! cluster. `UPDATE_GOLDENFILES=1 cargo test -p raftkv-raft scripts::` replaces the expected output with the current one.
//! `RAFT_SCRIPT=FILE cargo test -p raftkv-raft --test raft -- --ignored` runs a script that is not in the list yet. A relative
//! FILE begins in the crate's folder.

mod cluster;
mod describe;
mod healing;
mod hostile;
mod random;
mod scripts;

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt::Write as _;
use std::path::Path;
use std::time::Duration;

use cluster::{Cluster, ELECTION_TIMEOUT_MAX, Settings, member};
use describe::{describe, describe_health, describe_log, describe_members};
use goldenscript::{ArgumentConsumer, Command, Context};
use raftkv_base::limits::LEASE_DRIFT_PERCENT;
use raftkv_base::{HardState, LogIndex, Member, Members, NodeId, Space, Term};
use raftkv_raft::{DiskEvent, Input, LeaderLeaseConfig};

type Answer<T> = Result<T, Box<dyn Error>>;

/// Runs one script.
struct Script {
    cluster: Cluster,
    /// Nodes whose disks don't complete any batch.
    hung: BTreeSet<NodeId>,
}

fn node(text: &str) -> Answer<NodeId> {
    NodeId::new(text.parse()?).ok_or_else(|| "there is no node 0".into())
}

fn nodes(args: &mut ArgumentConsumer<'_>) -> Answer<Vec<NodeId>> {
    let mut nodes = Vec::new();
    while let Some(text) = args.next_pos() {
        nodes.push(node(text)?);
    }
    Ok(nodes)
}

/// The members that `node` knows, except for the sets that the command names.
fn wanted(cluster: &Cluster, node: NodeId, args: &mut ArgumentConsumer<'_>) -> Answer<Members> {
    let known = cluster.raft(node).ok_or("the node is down")?.view().members;
    let set =
        |ids: &str| ids.split_whitespace().map(|id| known_member(cluster, &known, id)).collect::<Answer<Vec<_>>>();
    let (voters, learners) = (args.take_key("voters"), args.take_key("learners"));
    let voters = voters.map_or_else(|| Ok(known.voters.clone()), &set)?;
    let mut learners = learners.map_or_else(|| Ok(known.learners.clone()), &set)?;
    learners.retain(|learner| voters.iter().all(|voter| voter.id != learner.id));
    Ok(Members { learners, ..Members::new(known.cluster, voters) })
}

/// A new member gets the directory that the node has now. `4?` leaves it open.
fn known_member(cluster: &Cluster, known: &Members, text: &str) -> Answer<Member> {
    let id = node(text.trim_end_matches('?'))?;
    if let Some(known) = known.get(id).filter(|known| known.instance.is_some()) {
        return Ok(known.clone());
    }
    let instance = cluster.nodes.get(&id).ok_or("there is no such node")?.instance;
    Ok(member(id, (!text.ends_with('?')).then_some(instance)))
}

/// A link in one direction: `1-2` leads from node 1 to node 2.
fn link(text: &str) -> Answer<(NodeId, NodeId)> {
    let (from, to) = text.split_once('-').ok_or("a link is written 1-2")?;
    Ok((node(from)?, node(to)?))
}

fn number<T: std::str::FromStr>(args: &mut ArgumentConsumer<'_>, key: &str, default: T) -> T {
    args.take_key(key).and_then(|value| value.parse().ok()).unwrap_or(default)
}

/// The lease setting from `promise` and `drift`; `None` without a promise.
fn lease_setting(args: &mut ArgumentConsumer<'_>) -> Option<LeaderLeaseConfig> {
    let promise: u64 = number(args, "promise", 0);
    let drift_percent = number(args, "drift", LEASE_DRIFT_PERCENT);
    (promise > 0).then_some(LeaderLeaseConfig { promise: Duration::from_millis(promise), drift_percent })
}

impl goldenscript::Runner for Script {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &Context) -> Answer<String> {
        let mut args = command.consume_args();
        let mut output = String::new();
        let name = &command.name;
        if !self.shape(name, &mut args)? && !self.change(name, &mut args)? && !self.act(name, &mut args, &mut output)? {
            self.show(name, &mut args, &mut output)?;
        }
        args.reject_next()?;
        Ok(std::mem::take(&mut self.cluster.events) + &output)
    }
}

impl Script {
    fn new() -> Script {
        Script { cluster: Cluster::new(1, Settings::default()), hung: BTreeSet::new() }
    }

    /// Commands that prepare the cluster, its links and its disks. Returns false if `name` is no such command.
    fn shape(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer<bool> {
        let cluster = &mut self.cluster;
        match name {
            // cluster SIZE [append=BYTES] [window=BYTES] [messages=N] [memory=BYTES] [uncommitted=BYTES]
            //   [promise=MS [drift=PERCENT]]: creates a cluster; `promise` turns leader leases on
            "cluster" => {
                let usual = Settings::default();
                let settings = Settings {
                    append_bytes_max: number(args, "append", usual.append_bytes_max),
                    window_bytes_max: number(args, "window", usual.window_bytes_max),
                    window_messages_max: number(args, "messages", usual.window_messages_max),
                    log_memory_bytes_max: number(args, "memory", usual.log_memory_bytes_max),
                    uncommitted_bytes_max: number(args, "uncommitted", usual.uncommitted_bytes_max),
                    lease: lease_setting(args),
                    seed: usual.seed,
                };
                *cluster = Cluster::new(args.next_pos().ok_or("how many nodes?")?.parse()?, settings);
            }
            // setting NODE [promise=MS [drift=PERCENT]]: restarts the node with its own lease setting, or without
            // leases
            "setting" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                cluster.crash(node);
                cluster.nodes.get_mut(&node).ok_or("there is no such node")?.own_lease = Some(lease_setting(args));
                cluster.start(node);
            }
            // disk NODE "TERM TERM ..." [term=N] [vote=NODE]: restarts the node with this log
            "disk" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                let terms =
                    args.next_pos().unwrap_or_default().split(' ').map(str::parse).collect::<Result<Vec<u64>, _>>()?;
                let term = number(args, "term", *terms.last().unwrap_or(&0));
                let vote = NodeId::new(number(args, "vote", 0));
                cluster.crash(node);
                cluster.write_disk(node, HardState { term: Term(term), vote }, &terms);
                cluster.start(node);
            }
            // partition A B ...: cuts the links between these nodes and all others
            "partition" => {
                let cut: BTreeSet<NodeId> = nodes(args)?.into_iter().collect();
                let all: Vec<NodeId> = cluster.nodes.keys().copied().collect();
                for from in &all {
                    for to in all.iter().filter(|to| cut.contains(from) != cut.contains(to)) {
                        cluster.blocked.insert((*from, *to));
                    }
                }
            }
            // block A-B ...: cuts the link from A to B, but not from B to A
            "block" => {
                while let Some(text) = args.next_pos() {
                    cluster.blocked.insert(link(text)?);
                }
            }
            "heal" => cluster.blocked.clear(),
            // lose NODE INDEX ...: the disk loses the content of these entries
            "lose" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                let mut indexes = Vec::new();
                while let Some(text) = args.next_pos() {
                    indexes.push(LogIndex(text.parse()?));
                }
                cluster.lose(node, &indexes);
            }
            // loseend NODE [entries=N]: the disk of a node that is down loses the end of its log
            "loseend" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                let entries = number(args, "entries", 0);
                cluster.lose_end(node, entries);
            }
            "hang" => self.hung.extend(nodes(args)?),
            "unhang" => self.hung.clear(),
            // hangreads NODE: the node's segments never answer again
            "hangreads" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                cluster.nodes.get_mut(&node).ok_or("there is no such node")?.reads_hang = true;
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Commands that change the members of the cluster, or a node's directory. Returns false if `name` is no such command.
    fn change(&mut self, name: &str, args: &mut ArgumentConsumer<'_>) -> Answer<bool> {
        let cluster = &mut self.cluster;
        match name {
            // change NODE [voters="1 2 4"] [learners="5 6?"]: the node begins a change to these members. A set that is not
            // named stays. `6?`: the cluster does not know the directory of node 6.
            "change" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                let wanted = wanted(cluster, node, args)?;
                cluster.change(node, wanted);
            }
            // rejoin A-B: node A begins the change that gives node B its present directory
            "rejoin" => {
                let (leader, id) = link(args.next_pos().ok_or("which nodes?")?)?;
                let mut wanted = Members::clone(&cluster.raft(leader).ok_or("the node is down")?.view().members);
                let member = wanted.voters.iter_mut().find(|voter| voter.id == id).ok_or("it is no voter")?;
                member.instance = Some(cluster.nodes[&id].instance);
                cluster.change(leader, wanted);
            }
            // join NODE ...: starts each node with an empty directory, ready to join the cluster
            "join" => nodes(args)?.into_iter().for_each(|node| cluster.join(node)),
            // return NODE ...: restarts each node with the directory that it had before
            "return" => nodes(args)?.into_iter().for_each(|node| cluster.return_directory(node)),
            // removed NODE at=INDEX: another member says that the node is no member since this entry
            "removed" => {
                let at = LogIndex(number(args, "at", 0));
                nodes(args)?.into_iter().for_each(|node| cluster.step(node, Input::Removed { at }));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Commands that make the nodes or the network act. Returns false if `name` is no such command.
    fn act(&mut self, name: &str, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Answer<bool> {
        let cluster = &mut self.cluster;
        match name {
            // campaign NODE: its election timeout passes, but no other node gets a tick
            "campaign" => cluster.pass_awake(&nodes(args)?, ELECTION_TIMEOUT_MAX),
            // lead NODE: campaigns, and then settles the cluster
            "lead" => {
                cluster.pass_awake(&nodes(args)?, ELECTION_TIMEOUT_MAX);
                cluster.settle(&self.hung);
            }
            // tick NODE ... [ms=N]: lets time pass with regular ticks for these nodes only; without `ms`, one tick
            "tick" => {
                let time = Duration::from_millis(number(args, "ms", 0));
                cluster.pass_awake(&nodes(args)?, time);
            }
            // oversleep NODE ... ms=N: lets time pass, and then ticks these nodes once, as after a stall
            "oversleep" => {
                cluster.pass(Duration::from_millis(number(args, "ms", 0)));
                nodes(args)?.into_iter().for_each(|node| cluster.tick(node));
            }
            // clock NODE ... gains=PERCENT: their clocks run faster by this much from now on
            "clock" => {
                let gains = number(args, "gains", 0);
                for node in nodes(args)? {
                    cluster.nodes.get_mut(&node).ok_or("there is no such node")?.gains_percent = gains;
                }
            }
            // run MS: lets time pass with ticks for all nodes, and settles the cluster after each one
            "run" => {
                let time: u64 = args.next_pos().ok_or("how long?")?.parse()?;
                cluster.run(Duration::from_millis(time), &self.hung);
            }
            "settle" => cluster.settle(&self.hung),
            "deliver" | "drop" | "repeat" | "reverse" => self.network(name, args, output)?,
            // persist NODE ... [count=N]: makes the oldest N batches of each node durable, or all batches
            "persist" => {
                let count = number(args, "count", usize::MAX);
                for node in nodes(args)? {
                    (0..count).take_while(|_| cluster.persist(node)).count();
                }
            }
            // fetch NODE ... [count=N]: the segments answer, with at most N entries in each answer
            "fetch" => {
                let count = number(args, "count", usize::MAX);
                for node in nodes(args)? {
                    cluster.fetch(node, count);
                }
            }
            "propose" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                while let Some(data) = args.next_pos() {
                    cluster.propose(node, data);
                }
            }
            "read" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                while let Some(read) = args.next_pos() {
                    cluster.read(node, read.parse()?);
                }
            }
            // readhere NODE READ ...: reads that the node must answer even if it does not lead
            "readhere" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                while let Some(read) = args.next_pos() {
                    cluster.read_here(node, read.parse()?);
                }
            }
            // space NODE plenty|low|exhausted: sets the free space on the node's disk
            "space" => {
                let node = node(args.next_pos().ok_or("which node?")?)?;
                let space = match args.next_pos() {
                    Some("plenty") => Space::Plenty,
                    Some("low") => Space::Low,
                    Some("exhausted") => Space::Exhausted,
                    other => return Err(format!("space is plenty, low or exhausted, not {other:?}").into()),
                };
                cluster.step(node, Input::Disk(DiskEvent::Space(space)));
            }
            // flip NODE ...: flips a bit in the memory of the state machine
            "flip" => nodes(args)?.into_iter().for_each(|node| cluster.flip(node)),
            "linkdown" => {
                let (node, peer) = link(args.next_pos().ok_or("which link?")?)?;
                cluster.step(node, Input::LinkDown { peer });
            }
            // unheard A-B: node A learns that the connection on which node B sends to it broke
            "unheard" => {
                let (node, peer) = link(args.next_pos().ok_or("which link?")?)?;
                cluster.step(node, Input::Unheard { peer });
            }
            // arriving A-B ... ms=N: like `run`, while each node A receives a large message of node B
            "arriving" => {
                let time_ms: u64 = number(args, "ms", 0);
                let links = std::iter::from_fn(|| args.next_pos().map(link)).collect::<Answer<Vec<_>>>()?;
                for _ in 0..time_ms / 25 {
                    links.iter().for_each(|&(node, peer)| cluster.step(node, Input::Arriving { peer }));
                    cluster.run(Duration::from_millis(25), &self.hung);
                }
            }
            // transfer A-B: node A hands over the lead to node B, if it can
            "transfer" => {
                let (node, to) = link(args.next_pos().ok_or("to which node?")?)?;
                if let Some(why) = cluster.raft(node).and_then(|raft| raft.why_unfit(cluster.now, to)) {
                    writeln!(output, "no: {why}")?;
                }
                cluster.step(node, Input::Transfer { to });
            }
            "crash" => nodes(args)?.into_iter().for_each(|node| cluster.crash(node)),
            "start" => nodes(args)?.into_iter().for_each(|node| cluster.start(node)),
            "restart" | "wipe" => {
                for node in nodes(args)? {
                    if name == "wipe" {
                        cluster.wipe(node)
                    } else {
                        cluster.crash(node)
                    }
                    cluster.start(node);
                }
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// deliver|drop|repeat|reverse [A-B ...]: acts on the messages in flight, on these links or on all.
    fn network(&mut self, name: &str, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Answer<()> {
        let mut links = BTreeSet::new();
        while let Some(text) = args.next_pos() {
            links.insert(link(text)?);
        }
        let all = std::mem::take(&mut self.cluster.network);
        let (mut chosen, rest): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|m| links.is_empty() || links.contains(&(m.from, m.to)));
        self.cluster.network = rest;
        match name {
            "reverse" => {
                chosen.reverse();
                self.cluster.network.extend(chosen);
            }
            "repeat" => self.cluster.network.extend(chosen.iter().chain(&chosen).cloned()),
            "drop" => chosen.iter().for_each(|m| writeln!(output, "lost: {}", describe(m)).unwrap()),
            _ => {
                for message in chosen {
                    writeln!(self.cluster.events, "{}", describe(&message))?;
                    let behind = self.cluster.network.len();
                    self.cluster.network.push(message);
                    self.cluster.deliver(behind);
                }
            }
        }
        Ok(())
    }

    /// Commands that show the cluster's state.
    fn show(&mut self, name: &str, args: &mut ArgumentConsumer<'_>, output: &mut String) -> Answer<()> {
        let cluster = &self.cluster;
        let mut asked = nodes(args)?;
        if asked.is_empty() {
            asked = cluster.up();
        }
        match name {
            "network" => cluster.network.iter().for_each(|m| writeln!(output, "{}", describe(m)).unwrap()),
            "status" => {
                for node in asked {
                    let Some(raft) = cluster.raft(node) else { continue };
                    let view = raft.view();
                    let leader = view.leader.map_or("none".to_string(), |leader| leader.to_string());
                    let (role, term) = (view.role.as_str(), view.term);
                    let (commit, durable, last) = (view.commit, view.durable, view.last);
                    writeln!(
                        output,
                        "{node} {role} term={term} leader={leader} commit={commit} durable={durable} last={last}"
                    )?;
                }
            }
            "health" => {
                for node in asked {
                    let Some(raft) = cluster.raft(node) else { continue };
                    let diverged = raft.diverged().map_or(String::new(), |at| format!(", diverged at {at}"));
                    let differing: Vec<_> =
                        raft.differing().iter().map(|(id, at)| format!(", {id} differs at {at}")).collect();
                    writeln!(output, "{node}: {}{diverged}{}", describe_health(&raft.health()), differing.concat())?;
                }
            }
            // lease [NODE ...]: the remaining time in which the node may answer reads without a round trip
            "lease" => {
                for node in asked {
                    let lease = cluster.lease(node).map(|lease| lease.as_millis());
                    let lease = lease.map_or("none".to_string(), |ms| {
                        if ms > 1000 { "for ever".into() } else { format!("{ms} ms") }
                    });
                    writeln!(output, "{node}: {lease}")?;
                }
            }
            "room" => {
                for node in asked {
                    let Some(raft) = cluster.raft(node) else { continue };
                    let short: Vec<_> =
                        raft.short_of_space().map(|(id, space)| format!(", node {id} is {space:?}")).collect();
                    writeln!(output, "{node}: {:?}{}", raft.usable_space(cluster.now), short.concat())?;
                }
            }
            // members [NODE ...]: the members that the node knows; a leader also says which learners keep up
            "members" => {
                for node in asked {
                    let Some(raft) = cluster.raft(node) else { continue };
                    let members = raft.view().members;
                    let current = members.learners.iter().filter(|learner| raft.keeps_up(learner.id));
                    let current: String = current.map(|learner| format!(", {} keeps up", learner.id)).collect();
                    let changing = if raft.is_changing() { ", changing" } else { "" };
                    writeln!(output, "{node}: {}{current}{changing}", describe_members(&members))?;
                }
            }
            "progress" => {
                for node in asked {
                    for (peer, progress) in cluster.raft(node).map(|raft| raft.progress()).unwrap_or_default() {
                        let counted = if progress.counted { "" } else { ", not counted" };
                        writeln!(output, "{node}: {peer} matched={}{counted}", progress.matched)?;
                    }
                }
            }
            "log" => {
                asked.iter().for_each(|n| writeln!(output, "{n}: {}", describe_log(&cluster.nodes[n].log)).unwrap())
            }
            "wal" => {
                for node in asked {
                    for batch in &cluster.nodes[&node].wal {
                        let messages: Vec<String> = batch.messages.iter().map(describe).collect();
                        let (seq, entries) = (batch.seq, describe_log(&batch.entries));
                        let term = batch
                            .hard_state
                            .map_or(String::new(), |hard| format!(" term={} vote={:?}", hard.term, hard.vote));
                        let cut = batch.cut_from.map_or(String::new(), |from| format!(" cut={from}"));
                        writeln!(output, "{node}: {seq}{cut}{term} [{entries}] then [{}]", messages.join(", "))?;
                    }
                }
            }
            _ => return Err(format!("unknown command {name}").into()),
        }
        Ok(())
    }
}

fn run_file(path: &Path) {
    goldenscript::run(&mut Script::new(), path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
}

#[test]
#[ignore = "runs the script that RAFT_SCRIPT names"]
fn a_new_script_can_be_tried() {
    run_file(Path::new(&std::env::var_os("RAFT_SCRIPT").expect("RAFT_SCRIPT names a script")));
}
