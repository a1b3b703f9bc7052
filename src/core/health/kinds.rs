//! The kinds of problems, and what each of them means. The manual's list of problems is generated from this table.
//!
//! Each kind but a notice fails `raftkv status --check`, and usually `raftkv scrub`. It also counts in the metric `raftkv_problems`,
//! and makes the live page ask for attention. A notice does none of that, and never enters the released fields for problems, because
//! the stop hooks of older programs read those fields.

use raftkv_api::health::Severity::{self, Critical, Notice, Warning};

use self::Consequence::{
    AwaitedByCheck, BlocksStop, CorruptAlarm, Incomplete, NoProgress, NoSpaceAlarm, NoVote, PassesScrub, Unready,
};
use self::Logging::{AtSource, Never, OnChange, Once, Rarely};

/// What a problem means, beyond its severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consequence {
    /// The leader's list of members shows the problem, so `--safe-to-stop` does not count on that member.
    BlocksStop,
    /// `/ready` and `/readyz` fail with the code `uncounted`.
    Unready,
    /// `/ready` and `/readyz` fail with the code `incomplete`.
    Incomplete,
    /// etcd's health checks fail, so that a runbook stops no other member.
    NoVote,
    /// `/readyz` and etcd's health checks fail with the code `stalled`. `/ready` ignores this consequence. Otherwise a stall of all
    /// nodes would empty their load balancer, although they still serve reads and keep-alives.
    NoProgress,
    /// etcd's alarm NOSPACE is raised, and `/ready?write` fails. A refused put must raise the alarm at once. So this consequence is the
    /// cause of its problem, and only the manual reads it.
    NoSpaceAlarm,
    /// The node raises etcd's alarm CORRUPT.
    CorruptAlarm,
    /// The problem says nothing about the data, so `raftkv scrub` succeeds.
    PassesScrub,
    /// The problem usually ends within a moment, so `--check` waits briefly.
    AwaitedByCheck,
}

/// How a problem enters the node's log. A critical problem is an error there, and a notice is only information.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Logging {
    /// When it begins, when its facts change, and when the last of these problems has ended.
    OnChange,
    /// When it begins. A silent member also gets a line when it answers again.
    Once,
    /// When it begins, and then at long intervals. Its facts change with each write.
    Rarely,
    /// The code that finds the problem writes its own lines.
    AtSource,
    Never,
}

#[derive(Clone, Copy, Debug)]
pub struct KindRow {
    /// A promise to programs.
    pub code: &'static str,
    pub severity: Severity,
    pub consequences: &'static [Consequence],
    pub logging: Logging,
    pub meaning: &'static str,
    pub next_step: &'static str,
}

macro_rules! kinds {
    ($($kind:ident: $code:literal, $severity:ident, $consequences:expr, $logging:ident, $meaning:literal, $next_step:literal;)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum ProblemKind {
            $(#[doc = $meaning] $kind,)*
        }

        impl ProblemKind {
            pub const ALL: &[ProblemKind] = &[$(ProblemKind::$kind,)*];
        }

        static ROWS: &[KindRow] = &[$(KindRow {
            code: $code,
            severity: $severity,
            consequences: &$consequences,
            logging: $logging,
            meaning: $meaning,
            next_step: $next_step,
        },)*];
    };
}

kinds! {
    // The stored data.
    EntryLost: "entry_lost", Critical, [], OnChange,
        "Every copy of a log entry is damaged.",
        "Start the nodes that are down. Otherwise see raftkv manual on-call#data-corruption.";
    AllLogsIncomplete: "all_logs_incomplete", Critical, [], OnChange,
        "Every voter has lost the end of its log.",
        "Bring back a node with an intact disk. Otherwise see raftkv manual on-call#disaster-recovery.";
    LogBeyondRepair: "log_beyond_repair", Critical, [], OnChange,
        "No peer can repair the node's log, so the node may not start again.",
        "Keep the node running, and run raftkv backup.";
    TwoHistories: "two_histories", Critical, [Unready, NoVote], OnChange,
        "The log of another node contradicts this node's committed entries. The node keeps its data, and neither votes nor serves.",
        "Keep all data directories, and choose a history; see raftkv manual on-call#two-histories.";
    LogDamaged: "log_damaged", Warning, [], OnChange,
        "The node repairs its log from its peers.",
        "Keep the other nodes running, and check the disk.";
    WritesMayBeLost: "writes_may_be_lost", Warning, [], OnChange,
        "The leader was elected although no majority had an intact log.",
        "Check your last writes. Then end this report with raftkv transfer, or restart the leader.";
    OldDirectory: "old_directory", Warning, [BlocksStop], OnChange,
        "A member was started on an older copy of its data directory, and still lacks entries that it had acknowledged.",
        "Wait until the member has caught up, and keep only its latest directory.";
    StateDiffers: "state_differs", Warning, [CorruptAlarm], OnChange,
        "The node's data differ from the majority's. It fetches them again.",
        "Run one version on all nodes, and test the machine's memory.";
    MemberStateDiffers: "member_state_differs", Warning, [BlocksStop], OnChange,
        "The data of another member differ from the majority's.",
        "Read the problems of that member.";
    SnapshotDamaged: "snapshot_damaged", Warning, [], OnChange,
        "A snapshot or its history is damaged. The node replaces it.",
        "Check the disk, and delete no file.";
    SnapshotFailed: "snapshot_failed", Warning, [], OnChange,
        "The disk has refused a snapshot, so the log grows.",
        "Make room, or repair the disk.";
    AwaitsData: "awaits_data", Warning, [Incomplete], AtSource,
        "The node gets its data from another node, or waits for that.",
        "Keep the other nodes running.";
    HistoryLost: "history_lost", Warning, [], AtSource,
        "The node lacks a part of the history. Its current data are complete.",
        "Wait until it has fetched that part, or give it more memory.";

    // Progress.
    DiskStalled: "disk_stalled", Warning, [BlocksStop, NoProgress], OnChange,
        "The node's disk has completed no write of the log for several seconds.",
        "Check the disk; see raftkv manual on-call#stalled-writes.";
    LogStalled: "log_stalled", Warning, [BlocksStop, NoProgress], OnChange,
        "The node has committed or applied none of its pending log entries for several seconds.",
        "Check the disks of all nodes, and the network; see raftkv manual on-call#stalled-writes.";
    MemberStalled: "member_stalled", Warning, [BlocksStop], Once,
        "A voter answers the leader, but has acknowledged none of its pending log entries for several seconds.",
        "Check its disk and the network, and stop no other member.";

    // Space and memory.
    NoSpace: "no_space", Warning, [NoSpaceAlarm], Never,
        "The cluster refuses puts.",
        "Delete keys, or remove the cause that another problem names.";
    DiskNearlyFull: "disk_nearly_full", Warning, [BlocksStop], OnChange,
        "The disk of a member is nearly full.",
        "Make room, or delete keys.";
    DiskFull: "disk_full", Warning, [BlocksStop], OnChange,
        "The disk of a member takes no further log entries.",
        "Make room.";
    TermAwaitsSpace: "term_awaits_space", Warning, [], OnChange,
        "The new leader can't commit, so all requests wait.",
        "Make room on the named disks.";
    SnapshotLacksSpace: "snapshot_lacks_space", Warning, [], AtSource,
        "A snapshot would free space, but does not fit.",
        "Free the named amount, or delete more keys.";
    HistoryUnsaved: "history_unsaved", Warning, [], AtSource,
        "The history is only in memory, because the disk is full.",
        "Make room, or compact the history.";
    MemoryNearlyFull: "memory_nearly_full", Warning, [], OnChange,
        "The memory of a member is nearly full.",
        "Delete keys, or give the member more memory.";
    DataNearLimit: "data_near_limit", Warning, [], Rarely,
        "The data are near the data limit, or near etcd's quota.",
        "Delete keys, or raise the limit.";
    HistoryNearLimit: "history_near_limit", Warning, [], AtSource,
        "The leader must drop revisions that no client has compacted.",
        "Compact more often, or give the members more memory or disk space. If no client compacts any more, give raftkv node --history-seconds.";

    // The members.
    WrongCluster: "wrong_cluster", Critical, [Unready, NoVote], OnChange,
        "The node has formed a cluster of its own by mistake, and serves nobody.",
        "Stop it, and see raftkv manual on-call#the-wrong-cluster.";
    Uncounted: "uncounted", Warning, [BlocksStop, Unready, NoVote], OnChange,
        "The cluster has removed the node, or knows another data directory for it.",
        "Start it with its previous directory, or let it rejoin.";
    RejoinStalled: "rejoin_stalled", Warning, [], Once,
        "A rejoin makes no progress.",
        "Stop the old process, repair the other voters, or replace the node.";
    AwaitsCluster: "awaits_cluster", Warning, [Unready, NoVote], AtSource,
        "The node waits until a cluster takes it in.",
        "Check its option --join, and read its log.";
    Unlisted: "unlisted", Warning, [Unready, NoVote, AwaitedByCheck], Never,
        "The node began with an empty data directory, and has no vote yet.",
        "Wait, and stop no other member.";
    Joining: "joining", Warning, [NoVote, AwaitedByCheck, PassesScrub], Never,
        "A new member has no vote yet.",
        "Wait, and stop no other member.";
    JoinBlocked: "join_blocked", Warning, [BlocksStop], Never,
        "A new member can't get its data or its vote.",
        "Do what raftkv member list says.";
    DuplicateId: "duplicate_id", Warning, [], AtSource,
        "Two processes run with one id.",
        "Stop the process that was started by mistake.";
    MemberDown: "member_down", Warning, [BlocksStop], AtSource,
        "There is no connection to a member.",
        "Start it, or check the network.";
    MemberSilent: "member_silent", Warning, [BlocksStop], Once,
        "A member is connected, but answers nothing.",
        "Check its machine and the network.";

    // Security.
    CertificateExpires: "certificate_expires", Warning, [], AtSource,
        "A certificate or its authority expires soon, or has expired.",
        "Renew it; see raftkv manual security#tls-and-certificates.";
    CertificateFiles: "certificate_files", Warning, [], AtSource,
        "A certificate or a revocation list is revoked, missing or unusable.",
        "Correct the named file.";
    TlsOptional: "tls_optional", Warning, [], Never,
        "The change to TLS is not complete.",
        "Restart the node without --tls-mode.";
    AuthenticationOff: "authentication_off", Warning, [], Never,
        "Clients need neither a certificate nor a login.",
        "Run raftkv auth enable.";
    AuthenticationPending: "authentication_pending", Warning, [], Never,
        "The node admits only root until authentication is on.",
        "If this lasts, do what the message says.";
    RescuePassword: "rescue_password", Warning, [], AtSource,
        "The node accepts a rescue password for root.",
        "Set root's password, and restart the node without the rescue password.";
    PeersUnverified: "peers_unverified", Warning, [], AtSource,
        "Any process can pose as a member, and so as any user.",
        "Give the peers certificates.";

    // Load.
    Overloaded: "overloaded", Warning, [PassesScrub], AtSource,
        "The node refuses clients at one of its limits.",
        "Reduce the load, or raise the limit.";

    // Only a command that asks all nodes finds these.
    Unreachable: "unreachable", Warning, [], Never,
        "A member does not answer the command.",
        "Start it, or check the network and the login.";
    NoLeader: "no_leader", Critical, [], Never,
        "The cluster or a node has no current leader.",
        "Run raftkv status, which names the next step.";
    Lagging: "lagging", Warning, [AwaitedByCheck], Never,
        "A node has not applied all committed entries.",
        "Wait, or check its disk and the network.";
    NoMember: "no_member", Warning, [], Never,
        "A node answers, but is no member.",
        "Stop it, or add it.";
    MixedClusters: "mixed_clusters", Critical, [], Never,
        "The nodes belong to different clusters.",
        "Stop the nodes that were left behind.";
    Unchecked: "unchecked", Warning, [], Never,
        "The login may not see the problems.",
        "Use a login with the role monitor.";
    Unclassified: "unclassified", Warning, [], Never,
        "A node has reported a problem without its code, for example because its disk hangs.",
        "Do what the message says.";

    // Notices.
    WasOverloaded: "was_overloaded", Notice, [], AtSource,
        "The node has refused clients in the last two minutes, but no longer does.",
        "If this recurs, reduce the load, or raise the limit.";
    MemoryWait: "memory_wait", Notice, [], AtSource,
        "Clients have waited for the node's memory in the last two minutes.",
        "Give the node more memory, or spread the clients over more nodes.";
    RateLimited: "rate_limited", Notice, [], AtSource,
        "A user has reached its rate limit in the last two minutes.",
        "Slow the client down, or raise its rate.";
    OlderMember: "older_member", Notice, [], Never,
        "A member of an older version keeps the cluster from using its newest features.",
        "Upgrade the member, or remove it.";
    UnreachedMember: "unreached_member", Notice, [], Never,
        "The feature level can't rise, because the leader does not know the version of a member.",
        "Start the member, or remove it.";
    UpgradeHeld: "upgrade_held", Notice, [], AtSource,
        "A member keeps the data readable for an older release.",
        "To finish the upgrade, restart it without the hold.";
}

impl ProblemKind {
    pub fn row(self) -> &'static KindRow {
        &ROWS[self as usize]
    }

    /// `None`: a newer version has added the code.
    pub fn from_code(code: &str) -> Option<ProblemKind> {
        ProblemKind::ALL.iter().copied().find(|kind| kind.row().code == code)
    }

    pub fn has(self, consequence: Consequence) -> bool {
        self.row().consequences.contains(&consequence)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_its_own_code_and_a_notice_has_no_consequence() {
        for kind in ProblemKind::ALL {
            assert_eq!(ProblemKind::from_code(kind.row().code), Some(*kind));
            assert!(kind.row().severity > Notice || kind.row().consequences.is_empty(), "{kind:?}");
        }
    }
}
