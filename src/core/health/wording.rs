//! Words the problems. "It" is the node that reports the problem. Released scripts search some of these sentences.

use std::fmt;

use raftkv_api::CapacityLimit;
use raftkv_api::release::{HOLD_VARIABLE, why_hold_has_no_effect};
use raftkv_api::sentences::{REFUSALS_AT, USER_RATE, stall};
use raftkv_base::limits::{CLUSTER_MEMBERS_MAX, DISK_LOW_WATER_BYTES};
use raftkv_base::{
    EntryId, LogIndex, NodeId, NodeOption, OptionNames, Revision, Space, SpaceShortage, Worded, counted, mebibytes,
    words,
};

use crate::{DataLimit, DataSource, DirectoryAdvice, HistoryLoss, LogDamage, Problem, QuotaUse};

/// With etcd's quota, a delete alone frees nothing, because the history keeps the value.
pub const COMPACTION_ADVICE: &str = "delete unneeded keys and compact the history (etcdctl compact)";
const MEMBER_STALL: &str = "has acknowledged no log entry for several seconds: check its disk and the network";

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.worded(OptionNames::OF_NODE))
    }
}

impl Worded for Problem {
    fn worded(&self, names: OptionNames) -> String {
        match self {
            Problem::WrongCluster(cause)
            | Problem::Removed(cause)
            | Problem::AwaitsCluster(cause)
            | Problem::DuplicateId { processes: cause, .. }
            | Problem::CertificateExpires(cause)
            | Problem::CertificateFiles(cause) => cause.clone(),

            Problem::EntryLost(EntryId { index, term }) => format!(
                "every copy of log entry {index} of term {term} is bad, and it may have been acknowledged: nothing goes on \
                 without it; bring back the disks of nodes that are down, or another disk that held the entry"
            ),
            Problem::AllLogsIncomplete => "every voter has lost the end of its log, and the last acknowledged writes may be lost: \
                 the cluster can't continue without a node whose disk is sound".into(),
            Problem::TwoHistories { id, own_entries } => two_histories(*id, *own_entries),
            Problem::LogBeyondRepair(what) => format!(
                "its log is damaged beyond repair, {what}: it works until it stops, but may not start again, so keep it \
                 running, and save the data with raftkv backup"
            ),
            Problem::LogDamaged(damage) => log_damage(*damage),
            Problem::WritesMayBeLost { term, damaged } => format!(
                "it leads term {term} by the votes of all, because no majority had an intact log: acknowledged writes may \
                 be lost if only {} held them; check your last writes",
                list(damaged)
            ),
            Problem::OldDirectory(member) => format!(
                "node {member} had lost log entries that it had acknowledged, and gets them again from this node: it was \
                 probably started on an older copy of its data directory, which can cost acknowledged writes; keep only \
                 its latest directory"
            ),
            Problem::StateDiffers { after } => format!(
                "its state differs from the majority's after log entry {after}, so it can't lead; it gets the data from \
                 another node, or from its disk after a restart (run the same version on all nodes, and test this \
                 machine's memory)"
            ),
            Problem::MemberStateDiffers { member, after } => {
                format!("the state of node {member} differs from the majority's after log entry {after}")
            }
            Problem::SnapshotDamaged => "a snapshot on its disk is damaged, or its history: the node replaces it by a new one, at the \
                 latest 30 s after the next write, if the disk has room".into(),
            Problem::SnapshotFailed(why) => format!("it can't write a snapshot, so its log grows: {why}"),
            Problem::AwaitsData(source) => awaited_data(*source),
            Problem::HistoryLost { before, loss } => history_loss(*before, *loss),

            Problem::Stalled(stage) => stall(*stage).into(),
            Problem::MemberStalled(member) => format!("node {member} {MEMBER_STALL}"),

            Problem::NoSpace { quota: None } => "the alarm NOSPACE is raised, because puts get no_space".into(),
            Problem::NoSpace { quota: Some(quota) } => format!(
                "the alarm NOSPACE is raised, and {quota}; once its cause is gone, etcdctl alarm disarm ends it"
            ),
            Problem::OwnDiskShort { space, shortage } => own_disk(*space, shortage.as_ref()),
            Problem::LittleDiskFree => format!(
                "its disk has less than {} free, so its log is full when the prepared space is used up: make room on that disk",
                mebibytes(DISK_LOW_WATER_BYTES)
            ),
            Problem::MemberDiskShort { member, space, is_down: true } => {
                format!("the disk of node {member} was {} at its last report", fullness(*space))
            }
            Problem::MemberDiskShort { member, space, is_down: false } => {
                format!("the disk of node {member} is {} (its own status says why)", fullness(*space))
            }
            Problem::TermAwaitsSpace { leader, term, full } => format!(
                "the first log entry of node {leader}'s term {term} waits for space on the disks of {}, and all reads and \
                 writes wait for this entry: make room there",
                list(full)
            ),
            Problem::SnapshotLacksSpace { bytes } => format!(
                "a snapshot would free space on its disk, but needs about {} more: free that much space, or delete more keys",
                mebibytes(bytes.next_multiple_of(1024 * 1024))
            ),
            Problem::HistoryUnsaved => "its history is only in memory, because its disk has no space for it: a restart would lose the \
                 past revisions, but no current data; free some space or compact the history, and it writes the history by itself".into(),
            Problem::MemoryNearlyFull { member, space, own_limit_bytes, has_quota } => {
                full_memory(*member, *space, *own_limit_bytes, *has_quota)
            }
            Problem::DataNearLimit { data_bytes, limit, has_memory } => data_near_limit(*data_bytes, *limit, *has_memory),
            Problem::QuotaNearlyFull(quota) => format!("{quota}, and puts get no_space at that limit; {}", quota.way_out()),
            Problem::HistoryNearLimit { compacted, bytes, bytes_max, way_out } => format!(
                "the history since the compaction at revision {compacted} takes {} of {}, and beyond that the oldest \
                 revisions are dropped early: compact more often, or {way_out}; with --history-seconds, the history's \
                 limits apply again once clients stop compacting",
                mebibytes(*bytes),
                mebibytes(*bytes_max)
            ),
            Problem::HistoryDropped { before } => format!(
                "it has dropped the history before revision {before} without a compaction, because a member had no memory for it: \
                 compact the history (etcdctl compact), or give the members more memory"
            ),

            Problem::DirectoryReplaced { id, own, successor } => format!(
                "the cluster has replaced data directory {own} of node {id} by directory {successor}, so this node gets no data, and \
                 serves nobody; {}",
                directory_advice(*id, &DirectoryAdvice::UsedBefore, names)
            ),
            Problem::ForeignDirectory { id, why, advice, voters } => {
                format!("{why}; {}{}", directory_advice(*id, advice, names), voters.map(lost_vote).unwrap_or_default())
            }
            Problem::RejoinStalled { id, after } => format!(
                "its rejoin has made no progress for over {} s. Stop any process on its old directory. Check with raftkv member list that \
                 the other voters are well, and that this node keeps up. If neither helps, run raftkv member replace {id} NEW_ID=HOST:PORT",
                after.as_secs()
            ),
            Problem::Unlisted => "it began with an empty data directory, and has no vote yet".into(),
            Problem::Joining => "it is joining, and has no vote yet".into(),
            Problem::MemberDown { member, why } => format!("no connection to node {member}: {why}"),
            Problem::MemberSilent { member, address, .. } => format!(
                "node {member} at {address} answers nothing though its connection is up: its process is stopped or its machine \
                 hangs, or its messages do not arrive"
            ),

            Problem::MemberUncounted => "it runs on another data directory than the cluster knows, and counts in no majority".into(),
            Problem::DirectoryUsedBefore => "its data directory was used before; start it with an empty one".into(),
            Problem::VersionTooOld => "its version of raftkv can't read the data of this cluster; update it".into(),
            Problem::TooLittleMemoryToVote => "it has too little memory for the data; give it more, and see --data-mib".into(),
            Problem::TooManyVoters => format!("the cluster has {CLUSTER_MEMBERS_MAX} voters, which is the limit; remove one"),
            Problem::VoteAwaitsVoter { joining, missing } => {
                format!("it votes when node {missing} is back; if that one is lost, run raftkv member replace {missing} {joining}")
            }

            Problem::TlsOptional { plain_link: None } => {
                "TLS is optional, which keeps nobody out: restart it without --tls-mode when all clients use TLS".into()
            }
            Problem::TlsOptional { plain_link: Some(peer) } => format!(
                "TLS is optional, which keeps nobody out: its link to node {peer} has no TLS yet, so check the certificates of both"
            ),
            Problem::AuthenticationOff => {
                "clients need no certificate, and authentication is not on, which keeps nobody out: run raftkv auth enable".into()
            }
            Problem::AuthenticationPending { leads } => pending_authentication(*leads),
            Problem::RescuePassword => format!(
                "it accepts a rescue password for root: set root's password, and restart it without {}",
                names.name(NodeOption::RescuePasswordFile)
            ),
            Problem::PeersUnverified { variable } => format!(
                "each process that reaches its peer URL can pose as a member, and so as any user: use peer URLs with https:// and \
                 --peer-trusted-ca-file, and unset {variable}"
            ),

            Problem::Refusals { limit, total, .. } => refusals(*limit, *total, names),
            Problem::MemoryWait(total) => format!(
                "clients have waited for memory, {:.1} s summed over all connections since its start: raftkv slow \
                 lists each wait when it has ended",
                total.as_secs_f64()
            ),
            Problem::OlderMembers(members) => format!(
                "an older version on {} holds back the feature level; to use the newest features, upgrade or remove each such member",
                list(members)
            ),
            Problem::UnreachedMembers(members) => format!(
                "the feature level can't rise, because the leader has not reached {} since its start; start or remove each such member",
                list(members)
            ),
            Problem::UpgradeHeld { release, holders, oldest_reader } => {
                let advice = why_hold_has_no_effect(*release, *oldest_reader)
                    .unwrap_or_else(|| format!("to finish the upgrade, restart without {HOLD_VARIABLE}"));
                format!("upgrade hold: {release} on {}; {advice}", list(holders))
            }

            Problem::Unreachable(None) => "it does not answer".into(),
            Problem::Unreachable(Some((address, why))) => format!("no status from {address}: {why}"),
            Problem::NoStorageReport(why) => format!("it does not report its storage: {why}"),
            Problem::NoLeader => "the cluster has no leader; raftkv status names the next step".into(),
            Problem::KnowsNoLeader => "it knows no leader".into(),
            Problem::FollowsOtherLeader { known, leader } => format!("it takes node {known} for the leader, but node {leader} leads"),
            Problem::Lagging { entries } => {
                format!("it has not applied {}", counted(*entries, "committed log entry", "committed log entries"))
            }
            Problem::NoMember => "it is no member of the cluster".into(),
            Problem::MixedClusters(clusters) => mixed_clusters(clusters),
            Problem::Unchecked => "the problems of the nodes can't be checked, because that needs the role monitor".into(),
        }
    }
}

impl Problem {
    /// The sentence for the row of a member in the leader's list. There, "it" is that member.
    pub fn in_member_list(&self) -> String {
        match self {
            Problem::MemberDown { why, .. } => why.clone(),
            Problem::MemberSilent { silence, .. } => format!("silent for {:.1} s", silence.as_secs_f64()),
            Problem::MemberStalled(_) => format!("it {MEMBER_STALL}"),
            Problem::OldDirectory(_) => "it runs on an old copy of its data directory".into(),
            Problem::MemberStateDiffers { .. } => "its state differs from the majority's".into(),
            Problem::OwnDiskShort { space, .. } | Problem::MemberDiskShort { space, .. } => {
                format!("its disk is {}", fullness(*space))
            }
            other => other.to_string(),
        }
    }
}

fn list(ids: &[NodeId]) -> String {
    words::nodes(ids).unwrap_or_default()
}

fn log_damage(damage: LogDamage) -> String {
    match damage {
        LogDamage::EntriesMissing { count, first, can_fetch } => {
            let entries = counted(count as u64, "log entry", "log entries");
            let what = if can_fetch {
                "lost entries are fetched from the other nodes, and its vote does not count until then"
            } else {
                "its vote does not count until all are restored"
            };
            format!("its disk has lost {entries}, the first is {first}: {what}")
        }
        LogDamage::EndLost => {
            "its disk has lost the end of its log: until it has caught up with the leader, its vote counts only \
             together with all others"
                .into()
        }
        LogDamage::NothingMissing => "a part of its log was damaged; no log entry is missing".into(),
    }
}

fn awaited_data(source: DataSource) -> String {
    let waits = "it waits for the data from another node, because";
    match source {
        DataSource::Transfer { from, percent, is_loading } => {
            let stage = if is_loading { "; they are on its disk, and it loads them" } else { "" };
            format!("it gets its data from node {from}: {percent} %{stage}")
        }
        DataSource::NoSnapshot => without_snapshot("its disk"),
        DataSource::NoSpaceForLog => format!("{waits} its disk has no space for the log"),
        DataSource::LogTruncated => format!("{waits} the others have removed log entries that it lacks"),
    }
}

/// Describes a node that has no intact snapshot, and whose log does not go back to the first entry.
pub fn without_snapshot(disk: &str) -> String {
    format!(
        "no snapshot on {disk} is sound: the node serves no client before another one has sent it the data; start all \
         nodes, and name them as peers in this node's options. Only if none has a sound snapshot or its whole log, fill a new cluster \
         from a backup (raftkv manual on-call#data-corruption)"
    )
}

fn two_histories(id: NodeId, own_entries: Option<(LogIndex, LogIndex)>) -> String {
    let entries =
        own_entries.map_or(String::new(), |(first, last)| format!(", at least log entries {first} to {last}"));
    format!(
        "two histories exist, probably because nodes were started on old copies of their data: node {id} keeps its own, and neither \
         votes nor serves data. Either recover the cluster from this copy (raftkv recover), which loses the writes that only the other \
         history has. Or give this copy up (an empty data directory), which loses the acknowledged writes that only this history \
         has{entries}; see raftkv manual on-call#two-histories"
    )
}

fn history_loss(before: Revision, loss: HistoryLoss) -> String {
    let (cause, end) = match loss {
        HistoryLoss::EvictedAlone => (
            "has no memory for",
            "; a restart with more memory brings those revisions back, unless the node has trimmed them or taken a snapshot by then",
        ),
        HistoryLoss::AwaitsMemory => (
            "has no memory for",
            ", and this ends when the cluster trims or compacts those revisions, or the node gets more memory and fetches them from a \
             member that has them",
        ),
        HistoryLoss::AwaitsPeer => (
            "has lost",
            ", and this ends when it has fetched those revisions from another member, or the cluster trims them",
        ),
    };
    format!(
        "it {cause} the history before revision {before}, and answers revision_compacted for it: the current data are complete{end}"
    )
}

fn fullness(space: Space) -> &'static str {
    if space == Space::Low { "nearly full" } else { "full" }
}

fn own_disk(space: Space, shortage: Option<&SpaceShortage>) -> String {
    let (what, deletes) = match space {
        Space::Low => {
            ("while it leads, or a majority is short of space, only deletes are accepted", " or delete enough keys")
        }
        _ => ("it accepts no new log entries, and can't campaign", ""),
    };
    if let Some(SpaceShortage { is_full: false, what: why }) = shortage {
        return format!(
            "it can't create the next part of its log ({why}): {what}; fix that, and it continues by itself"
        );
    }
    let why = shortage.map_or(String::new(), |shortage| format!(" ({})", shortage.what));
    format!(
        "its disk is {}{why}: {what}; make room in the file system of its data directory{deletes}, and it continues by itself",
        fullness(space)
    )
}

fn full_memory(member: NodeId, space: Space, own_limit_bytes: Option<u64>, has_quota: bool) -> String {
    let what = match space {
        Space::Exhausted => "only deletes are accepted",
        _ if has_quota => "puts are refused",
        _ => "writes that add data are refused",
    };
    let advice = if has_quota { COMPACTION_ADVICE } else { "delete keys" };
    match own_limit_bytes.map(mebibytes) {
        Some(limit) => {
            format!("its memory is nearly full (the limit is {limit}), and {what}: {advice}, or give it more memory")
        }
        None => format!("the memory of node {member} is nearly full, and {what}"),
    }
}

fn data_near_limit(data_bytes: u64, limit: DataLimit, has_memory: bool) -> String {
    let (taken, way_out) = (mebibytes(data_bytes), limit.way_out());
    match limit.bytes.saturating_sub(data_bytes) {
        0 => format!(
            "the data take {taken} and have reached their limit, {limit}: writes that add data get no_space; {way_out}"
        ),
        // Another problem says that the memory limits the writes.
        _ if !has_memory => format!("the data take {taken} of {limit}; {way_out}"),
        free_bytes => format!(
            "the data take {taken}, {} % of {limit}: there is room for {} more, and a write that adds more than that \
             gets no_space; {way_out}",
            u128::from(data_bytes) * 100 / u128::from(limit.bytes),
            mebibytes(free_bytes)
        ),
    }
}

impl fmt::Display for DataLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} for which {} has memory", mebibytes(self.bytes), self.owner())
    }
}

impl DataLimit {
    fn owner(&self) -> String {
        if self.is_shared { "every node".to_string() } else { format!("node {}", self.node) }
    }

    pub fn way_out(&self) -> String {
        format!("delete keys, or give {} more memory and a larger --data-mib", self.owner())
    }
}

impl fmt::Display for QuotaUse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (used_bytes, limit) = match *self {
            QuotaUse::Quota { used_bytes, quota_bytes } => (used_bytes, format!("the quota of {quota_bytes} bytes")),
            QuotaUse::Memory { used_bytes, limit } => (used_bytes, limit.to_string()),
        };
        write!(f, "the data and the history take {} of {limit}", mebibytes(used_bytes))
    }
}

impl QuotaUse {
    pub fn way_out(&self) -> String {
        match self {
            QuotaUse::Quota { .. } => format!("{COMPACTION_ADVICE}, or raise --quota-backend-bytes on all members"),
            QuotaUse::Memory { limit, .. } => format!("{COMPACTION_ADVICE}, or give {} more memory", limit.owner()),
        }
    }
}

fn directory_advice(id: NodeId, advice: &DirectoryAdvice, names: OptionNames) -> String {
    let auto_rejoin = names.name(NodeOption::AutoRejoin);
    match advice {
        DirectoryAdvice::UsedBefore => format!(
            "this directory never counts again. Stop the node, and start it with the directory that the cluster knows, which may \
             lie beneath the mount point of this volume. If that one is gone, move this directory away, and start the node with \
             {auto_rejoin}"
        ),
        DirectoryAdvice::RejoinIsOff => format!(
            "start it with its previous directory, not with an older copy of it. If that directory is lost for good, restart \
             the node with {auto_rejoin}, and it gets its vote back by itself"
        ),
        DirectoryAdvice::NoMajority => {
            "it can't rejoin, because the other voters are no majority. Start it with its previous \
             directory; if that directory is lost for good, see raftkv manual on-call#disaster-recovery"
                .into()
        }
        DirectoryAdvice::NoLeader => {
            "it can rejoin only if the other voters elect a leader; raftkv status names the next step".into()
        }
        DirectoryAdvice::Rejoins { after_silence } => format!(
            "it rejoins by itself once it has caught up, and the old directory has been silent for \
             {} s. If the volume of node {id} still exists, stop the node now, and mount that volume",
            after_silence.as_secs()
        ),
    }
}

/// A further sentence about the effect on a cluster of so many `voters`, while one of them does not count.
fn lost_vote(voters: usize) -> String {
    match voters.saturating_sub(1).checked_sub(voters / 2 + 1) {
        Some(spare) => format!(
            ". Until then, the cluster stops when {}",
            counted(spare as u64 + 1, "more node fails", "more nodes fail")
        ),
        None => ". Until then, the cluster can't continue".into(),
    }
}

fn pending_authentication(leads: bool) -> String {
    let way_out = if leads {
        "if this lasts, give root the role root, and run raftkv auth enable"
    } else {
        "if this lasts, give the leader that option too"
    };
    format!("it has --root-password-file, and admits only root's certificate until authentication is on; {way_out}")
}

fn refusals(limit: CapacityLimit, total: u64, names: OptionNames) -> String {
    let raise = |option| format!("raise {} and the limit on open files", names.name(option));
    let more_connections = raise(NodeOption::ConnectionsMax);
    let more_of_http = raise(NodeOption::HttpConnectionsMax);
    let (subject, way_out) = match limit {
        CapacityLimit::Connections => ("connections", more_connections.as_str()),
        CapacityLimit::HttpConnections => ("connections of the HTTP port", more_of_http.as_str()),
        CapacityLimit::HttpWatches => ("connections with watches at the HTTP port", more_of_http.as_str()),
        CapacityLimit::Address => ("connections of one address before their handshake", "the log names the address"),
        CapacityLimit::OpenFiles => ("open files", "raise it (ulimit -n)"),
        CapacityLimit::Buffers => (
            "buffers and the memory of connections",
            "give it more memory, or find the clients that send much, don't read, or open many connections",
        ),
        CapacityLimit::Requests => ("requests in progress", "send fewer at once, or use more nodes"),
        CapacityLimit::Watches => ("watches", "spread them over more connections and nodes"),
        CapacityLimit::Queues => ("queued requests", "send fewer at once; raftkv slow names the bottleneck"),
        CapacityLimit::Logins => ("waiting passwords", "let programs log in with tokens or certificates"),
        CapacityLimit::UserRate => (USER_RATE, "raftkv user list shows the rates"),
    };
    format!("{REFUSALS_AT} {subject}, {} since its start: {way_out}", counted(total, "time", "times"))
}

fn mixed_clusters(clusters: &[(String, Vec<NodeId>)]) -> String {
    let named = clusters.iter().map(|(cluster, nodes)| {
        let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
        format!("nodes {} in {cluster}", ids.join(", "))
    });
    format!(
        "these nodes belong to different clusters: {}; stop those that were left behind",
        Vec::from_iter(named).join("; ")
    )
}
