//! The title, the steps and the manual's section for each problem. A command never stands in the text of a step.

use raftkv_base::{NodeId, words};

use super::{ShellCommand, Step};
use crate::ProblemKind;
use crate::next_step::{NextStep, Survivor};

const PROBLEMS: &str = "raftkv manual messages#problems";
const CORRUPTION: &str = "raftkv manual on-call#data-corruption";
const STALLS: &str = "raftkv manual on-call#stalled-writes";
const FULL_DISK: &str = "raftkv manual on-call#full-disk";
const MEMORY: &str = "raftkv manual limits#memory";
const NO_QUORUM: &str = "raftkv manual on-call#no-leader-or-no-quorum-a-node-is-down";
const RECOVERY: &str = "raftkv manual on-call#disaster-recovery";
const LOST_VOLUME: &str = "raftkv manual members#a-node-that-has-lost-its-volume";
const NEW_NODE: &str = "raftkv manual members#add-a-node";
const WRONG_CLUSTER: &str = "raftkv manual on-call#the-wrong-cluster";
const TWO_HISTORIES: &str = "raftkv manual on-call#two-histories";
const TLS: &str = "raftkv manual security#tls-and-certificates";
const AUTHENTICATION: &str = "raftkv manual security#enable-authentication";

fn say(text: impl Into<String>) -> Step {
    Step { text: text.into(), command: None }
}

fn run(text: &str, command: &'static str) -> Step {
    Step { text: text.into(), command: Some(ShellCommand::Runnable(command)) }
}

fn read(section: &'static str) -> Step {
    run("Read more:", section)
}

/// A title follows the names of its nodes, as in "Nodes 1 and 2: disk full".
fn title_and_section(kind: ProblemKind) -> (&'static str, &'static str) {
    use ProblemKind::*;
    match kind {
        EntryLost => ("log entry lost", "raftkv manual on-call#no-intact-copy-is-left"),
        AllLogsIncomplete => ("all logs incomplete", RECOVERY),
        LogBeyondRepair => ("log damaged beyond repair", CORRUPTION),
        TwoHistories => ("two histories", TWO_HISTORIES),
        LogDamaged => ("log damaged", CORRUPTION),
        WritesMayBeLost => ("writes may be lost", CORRUPTION),
        OldDirectory => ("old copy of the data", "raftkv manual backups#never-start-a-node-on-an-old-copy"),
        StateDiffers | MemberStateDiffers => ("data differ from the majority's", CORRUPTION),
        SnapshotDamaged => ("snapshot damaged", CORRUPTION),
        SnapshotFailed => ("snapshot failed", FULL_DISK),
        AwaitsData => ("waiting for data", PROBLEMS),
        HistoryLost => ("history incomplete", MEMORY),
        DiskStalled => ("disk stalled", STALLS),
        LogStalled => ("log stalled", STALLS),
        MemberStalled => ("acknowledging no writes", STALLS),
        NoSpace => ("no space for puts", MEMORY),
        DiskNearlyFull => ("disk nearly full", FULL_DISK),
        DiskFull => ("disk full", FULL_DISK),
        TermAwaitsSpace => ("the new leader waits for disk space", FULL_DISK),
        SnapshotLacksSpace => ("no disk space for a snapshot", FULL_DISK),
        HistoryUnsaved => ("no disk space for the history", FULL_DISK),
        MemoryNearlyFull => ("memory nearly full", MEMORY),
        DataNearLimit => ("data at or near their limit", MEMORY),
        HistoryNearLimit => ("history near its limit", MEMORY),
        WrongCluster => ("wrong cluster", WRONG_CLUSTER),
        MixedClusters => ("different clusters", WRONG_CLUSTER),
        Uncounted => ("running without a vote", LOST_VOLUME),
        RejoinStalled => ("rejoin stalled", LOST_VOLUME),
        AwaitsCluster => ("waiting for a cluster", NEW_NODE),
        Unlisted | Joining => ("no vote yet", NEW_NODE),
        JoinBlocked => ("unable to join", NEW_NODE),
        NoMember => ("no member", NEW_NODE),
        DuplicateId => ("two processes with one id", "raftkv manual on-call#two-processes-with-one-id"),
        MemberDown | Unreachable => ("unreachable", NO_QUORUM),
        MemberSilent => ("not answering", NO_QUORUM),
        NoLeader => ("no leader", NO_QUORUM),
        CertificateExpires => ("certificate needs renewal", "raftkv manual on-call#renew-the-certificates"),
        CertificateFiles => ("certificate unusable", TLS),
        TlsOptional => ("TLS optional", "raftkv manual security#change-a-running-cluster-to-tls"),
        PeersUnverified => ("peers unverified", TLS),
        AuthenticationOff => ("authentication off", AUTHENTICATION),
        AuthenticationPending => ("admitting only root", AUTHENTICATION),
        RescuePassword => ("rescue password active", "raftkv manual security#a-lost-root-password"),
        Overloaded => ("refusing clients", "raftkv manual monitoring#overload"),
        Lagging | Unchecked | Unclassified => ("problem reported", PROBLEMS),
        WasOverloaded | MemoryWait | RateLimited | OlderMember | UnreachedMember | UpgradeHeld => {
            ("notice", "raftkv manual messages#notices")
        }
    }
}

/// One sentence for the kinds whose messages are long, and repeat the steps.
pub fn summary(kind: ProblemKind) -> Option<&'static str> {
    match kind {
        ProblemKind::DiskNearlyFull => Some("Puts are refused once the leader or a majority is short of space"),
        ProblemKind::DiskFull => Some("A full node takes no writes, and continues by itself once it has space"),
        ProblemKind::Uncounted => {
            Some("The cluster knows another data directory for the node, or has removed the node")
        }
        ProblemKind::TwoHistories => Some(kind.row().meaning),
        _ => None,
    }
}

/// The title and the steps. Most kinds need only the next step of their row.
pub fn of_kind(kind: ProblemKind) -> (&'static str, Vec<Step>) {
    use ProblemKind::*;
    let (title, section) = title_and_section(kind);
    let mut steps = match kind {
        MemberDown => {
            let steps = vec![
                say("Start the node. If it runs already, check the network."),
                run("If its disk is lost, read how it rejoins:", LOST_VOLUME),
                run("If its machine is lost, read how to replace it:", "raftkv manual members#replace-a-dead-node"),
            ];
            return (title, steps);
        }
        NoLeader => vec![ask_all_nodes()],
        Uncounted => vec![
            say(
                "Unless you have removed the node, restart it with the directory that the cluster knows. Never use an older copy.",
            ),
            say("If that directory is lost, restart the node with --auto-rejoin. If it has that option, wait."),
            say("Stop no other member meanwhile."),
        ],
        DiskFull | DiskNearlyFull => vec![
            say(
                "Grow the file system, delete other programs' files, or delete keys. Never delete a file in the data directory.",
            ),
            say("If the disk has space, check its quota and the directory's permissions."),
        ],
        DataNearLimit | MemoryNearlyFull => {
            vec![say("Find the largest prefixes in the view Keys."), say(kind.row().next_step)]
        }
        EntryLost => vec![say("Start the nodes that are down.")],
        AllLogsIncomplete => vec![say("Bring back a node with an intact disk.")],
        LogBeyondRepair => vec![say("Keep the node running."), run("Save the data:", "raftkv backup rescue.backup")],
        TwoHistories => vec![say("Keep all data directories, and choose a history.")],
        WritesMayBeLost => {
            vec![say("Check your last writes."), say("Then restart the leader, which ends this report.")]
        }
        DiskStalled => vec![say("Check the disk, and keep the other nodes running.")],
        LogStalled => vec![say("Check the disks of all nodes, and the network.")],
        HistoryNearLimit => vec![say("Compact more often, or give the members more memory or disk space.")],
        WrongCluster => vec![say("Stop the node.")],
        JoinBlocked => vec![run("Do what the list of members says:", "raftkv member list")],
        CertificateExpires => vec![say("Renew the certificate.")],
        AuthenticationOff => vec![run("Turn authentication on:", "raftkv auth enable")],
        Overloaded => vec![run("Find the largest clients:", "raftkv slow"), say(kind.row().next_step)],
        _ => vec![say(kind.row().next_step)],
    };
    steps.push(read(section));
    (title, steps)
}

pub fn of_refused_node() -> Vec<Step> {
    let text = "If this node is to join their cluster, add it with its id and its address:".into();
    let add = Step { text, command: Some(ShellCommand::Template("raftkv member add ID=HOST:PORT")) };
    vec![add, say("Otherwise correct the option that the message names."), ask_all_nodes(), read(NEW_NODE)]
}

fn ask_all_nodes() -> Step {
    run("Ask all nodes, also those that this node can't reach:", "raftkv status")
}

/// The cause as a sentence, and the steps. As in the sentences of [`NextStep`], the harmless remedy comes first.
pub fn of_next_step(step: &NextStep) -> (String, Vec<Step>) {
    let last_resort = run("Only if too many data directories are lost for good, read:", RECOVERY);
    let (cause, mut steps, last) = match step {
        NextStep::Start { missing, newest: None, .. } => {
            let cause = "The nodes that answer are empty, and a new cluster needs all its members";
            (cause.into(), vec![start(missing)], last_resort)
        }
        NextStep::Start { missing, lost, .. } => {
            let cause = format!(
                "No connection to {}. If only the network has failed, other nodes may be serving",
                list(missing)
            );
            (cause, [start(missing)].into_iter().chain(remount(lost)).collect(), last_resort)
        }
        NextStep::ChangeDirectories { successors, missing } => {
            let restart = |(id, directory)| say(format!("Restart node {id} with data directory {directory}."));
            let mut steps = Vec::from_iter(successors.iter().map(restart));
            steps.push(Step {
                text: "Keep all data directories. This command shows a directory's id as instance:".into(),
                command: Some(ShellCommand::Template("raftkv inspect DIR")),
            });
            steps.extend(words::nodes(missing).map(|missing| say(format!("Also start {missing}."))));
            ("A node runs on a data directory that a rejoin has replaced".into(), steps, last_resort)
        }
        NextStep::CheckNodes { nodes, lost } => {
            let cause = format!("No status from {}. A node that hangs may have the newest data", list(nodes));
            let check = say(format!("Read the log of {}. Keep all data directories.", list(nodes)));
            (cause, [check].into_iter().chain(remount(lost)).collect(), last_resort)
        }
        NextStep::CheckNetwork { pairs } => {
            let pairs = Vec::from_iter(pairs.iter().map(|(one, other)| format!("{one} and {other}"))).join(", ");
            let check = say("Check the network, the addresses and the certificates between them.");
            (format!("Nodes {pairs} run, but are not connected"), vec![check], read(NO_QUORUM))
        }
        NextStep::Recover { lost, survivor } => {
            let recover = run("A recovery can lose writes. Only if the data are lost for good, read:", RECOVERY);
            (format!("Too few voters have their data. {}", describe(survivor)), Vec::from_iter(remount(lost)), recover)
        }
        NextStep::SeparateClusters => {
            let find = run("Read how to find the right cluster:", WRONG_CLUSTER);
            ("The nodes have the data of different clusters".into(), vec![say("Keep all data directories.")], find)
        }
        NextStep::ChooseHistory { nodes } => {
            let cause = format!("Another history contradicts that of {}", list(nodes));
            (cause, vec![say("Keep all data directories.")], run("Read how to choose one history:", TWO_HISTORIES))
        }
        NextStep::AwaitFormation => {
            let steps = vec![
                say("If the cluster is new, wait until it has formed. If it doesn't form, read the nodes' logs."),
                say("If the cluster had data, start the nodes with their old data directories."),
            ];
            let restore =
                run("If those are lost, read how to restore a backup:", "raftkv manual backups#restore-a-backup");
            ("All nodes are empty".into(), steps, restore)
        }
        NextStep::AwaitElection => {
            let steps = vec![
                say("Wait some seconds for the election."),
                say("If it takes longer, look for a full or damaged disk, and for a network that drops packets."),
            ];
            ("Enough nodes run with their data".into(), steps, read(NO_QUORUM))
        }
    };
    steps.extend([ask_all_nodes(), last]);
    (cause, steps)
}

fn start(missing: &[NodeId]) -> Step {
    say(format!("Start {}, or repair the network. Keep all data directories.", list(missing)))
}

fn remount(lost: &[NodeId]) -> Option<Step> {
    let lost = words::nodes(lost)?;
    Some(say(format!("Restart {lost} with the original data directory. It may be on a volume that is not mounted.")))
}

fn describe(Survivor { id, last, other_candidates, .. }: &Survivor) -> String {
    match words::nodes(other_candidates) {
        None => format!("Node {id} has the newest data, up to log entry {last}"),
        Some(others) => format!("Node {id} has the longest log, but the data of {others} may be newer"),
    }
}

fn list(ids: &[NodeId]) -> String {
    words::nodes(ids).unwrap_or_default()
}
