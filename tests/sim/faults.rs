//! All kinds of faults, and how often each of them occurred.

use std::fmt;

macro_rules! faults {
    ($($name:ident $text:literal,)*) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Fault { $($name,)* }

        impl Fault {
            pub const ALL: &[Fault] = &[$(Fault::$name,)*];

            pub fn name(self) -> &'static str {
                match self { $(Fault::$name => $text,)* }
            }
        }
    };
}

faults! {
    Lost "message lost",
    Delayed "message delayed",
    Reordered "message overtaken",
    Repeated "message repeated",
    HeldAcrossTerm "message arrived again in a later term",
    LinkBroken "link broken",
    LinkLost "link lost in silence",
    FrameArriving "frame counted as a sign of life while it arrived",
    LoopPreempted "event loop preempted in the middle of a turn",
    ClientEncrypted "client connected with TLS",
    ClientStalled "client stopped reading for a while",
    ClientConnectionBroken "connection of a client reset, or lost in silence",
    PartitionSymmetric "partition, symmetric",
    PartitionOneWay "partition, one way",
    PartitionBridge "partition, one node bridges two halves",
    PartitionRolling "partition, rolling",
    Clogged "link clogged, opened later",
    LookUpFailed "name not resolved",
    LookUpSlow "look-up of a name took long",
    AcceptedSilently "connection accepted by a peer that stays silent",
    LeaderWithLearners "partition, the leader reaches only learners",
    Killed "process killed",
    Stopped "process stopped, and hands over before",
    Transferred "leader told to hand over",
    SuccessorFailed "named successor failed at the start of a hand-over",
    KilledVoting "process killed while it makes a vote durable",
    KilledSaving "process killed while it works on a snapshot",
    Absent "process down for long",
    Restarted "process restarted",
    SlowElection "election with slow disks or links",
    MovedTogether "several nodes moved at once",
    AddressesSwapped "nodes swapped their addresses",
    Upgraded "process restarted with a newer version",
    Paused "process paused beyond an election timeout",
    Suspended "machine suspended, its clock went on",
    LeaseRead "read answered by lease",
    ReadByFollower "read answered by a node that does not lead",
    ReadByLoop "confirmed read answered by a loop of clients",
    RequestWaited "turn after which requests waited for admission",
    ClosedWhileWaiting "connection closed while its requests waited for their turn",
    GreedyAnswered "answer to the greedy client compared with the model",
    LeaseRanOut "lease ran out between a read and its confirmation",
    ClockDrifted "clock drifts",
    ClockJumped "clock jumped",
    CacheOutlived "unsynced bytes outlived their process",
    Vanished "unsynced sectors vanished at a loss of power",
    Torn "write torn by sector",
    NameLost "unsynced name vanished at a loss of power",
    CutShort "operation cut short",
    SyncFailed "fsync failed",
    Stalled "disk stalled",
    Throttled "all disks throttled, so that they stall in each period",
    WritesCollected "turn in which a throttled leader lets writes wait for their batch",
    ReadsCollected "turn in which a node lets reads wait after a stop by its CPU quota",
    DiskHung "disk hung",
    LeaderDiskHung "disk of the leader alone hung",
    Full "disk full, noticed or write refused",
    FullForSmall "disk too full for a small file",
    FullForOverwrite "disk too full to overwrite",
    PowerSome "power lost by some",
    PowerAll "power lost by all",
    BitFlipped "bit flipped at rest",
    SectorBroken "sector unreadable",
    MajorityDamaged "a majority of the nodes damaged",
    WentAstray "write went to the wrong place",
    ReadFailed "read failed",
    Wiped "directory wiped",
    StartRefused "start refused because of damage",
    LevelRaised "feature level raised",
    SnapshotBegun "snapshot begun",
    SnapshotCut "snapshot cut short while it was written",
    ReceiptCut "snapshot cut short while it was received",
    InstallCut "snapshot cut short while it was installed",
    SnapshotRefused "snapshot refused by a full disk while it was written",
    ReceiptRefused "snapshot refused by a full disk while it was received",
    SnapshotDamaged "snapshot damaged, before a restart",
    HistoryDamaged "history file damaged, before a restart",
    HistoryLost "untrimmed history lost by a node",
    StateLost "start without any intact snapshot",
    OlderSnapshotUsed "older snapshot used, because the newest is damaged",
    LogDropped "log dropped up to a snapshot",
    SnapshotPart "part of a snapshot received",
    SnapshotInstalled "snapshot of another node installed",
    StateWrong "wrong value in the memory of a node",
    StateRepaired "wrong value in memory replaced by the right one",
    StateSpoiled "value that changed in memory found by a snapshot",
    Silence "silent phase",
    Storm "storm of pipelines and faults",
    GreedyDenied "request in a pipeline denied",
    IdleChecked "idle nodes compared with fresh ones",
    OldImage "node started on an old image of its disk",
    TwoHistories "node restarted after it had met a second history",
    Drilled "drill completed",
    ClientLost "client lost its connection",
    ListDone "list of writes taken as a whole",
    Transacted "transaction answered",
    ConditionUnmet "transaction with an unmet condition",
    NotANumber "transaction failed: not a number",
    Overflow "transaction failed: overflow",
    UpgradeNeeded "transaction refused until an upgrade",
    ResendRecognized "resend recognized",
    ResendAfterInstall "resend recognized by a leader that got the result in a snapshot",
    ConfirmedNumber "resend refused: its number is confirmed",
    UnknownSession "write refused: its session is unknown",
    Scanned "scan of the current state answered",
    PastRead "read of a past revision answered",
    PastTrimmed "read of a past revision refused",
    Trimmed "history trimmed",
    LeaseKept "client's lease kept alive",
    KeptWithoutEntry "client's lease kept alive without an entry",
    KeptBesideLongEntry "client's lease kept alive between the slices of an entry",
    RefusedWithoutEntry "keep-alive of an ended lease refused without an entry",
    MarkRemoved "mark of a lease removed after its last keep-alive",
    MarksInherited "marks of leases removed by a new leader",
    LeaseEnded "client's lease ended with several keys",
    EndedLeaseRefused "use of an ended lease refused",
    ExpiredAfterPromise "expiry compared with the time of its request",
    ExpiredUndisturbed "expiry under an undisturbed leader",
    StampChecked "stamp compared with the fastest clock",
    WatchFromNow "watch from now begun",
    ChangeDelivered "change delivered to a watch",
    WatchSignaled "watch engine signaled",
    WatchCompacted "watch ended by a trim",
    LockAcquired "lock acquired",
    LockInherited "lock acquired after the deadline of its last holder",
    EtcdAnswerChecked "answer of etcd's gateway compared with the model",
    ScriptAnswered "answer of a script compared with the model",
    ScriptSawPending "script run while the effects of an earlier one were pending",
    ReadInterleaved "read that travels between the writes of its connection",
    ScriptsPipelined "request with several scripts of one connection",
    LearnerAdded "members changed: learner added",
    LearnerNoted "members changed: directory of a learner noted",
    LearnerRemoved "members changed: learner removed",
    VoterAdded "members changed: learner became a voter",
    VoterReplaced "members changed: voter replaced",
    VoterDemoted "members changed: voter became a learner",
    VoterRemoved "members changed: voter removed",
    AskedToLoseQuorum "change of the members asked for that would cost the quorum",
    AskedToPromoteUnfit "promotion of a faulty learner asked for",
    Returned "directory of a removed node deleted, for a new node",
    VolumeLost "node restarted with an empty directory, the old one kept",
    VoterRejoined "members changed: voter got a new directory",
    RejoinStruck "fault aimed at an entry of a rejoin",
    RejoinAfterFaults "rejoin pending at the end of the faults",
    ReturnedSeated "directory returned that the cluster still knows",
    ReturnedInRejoin "directory returned during the joint entry of a rejoin",
    ReturnedReplaced "replaced directory returned",
    ReturnedOlder "replaced directory returned, from before the last one",
    ReturnedUnnamed "directory returned that is no member, and was not replaced",
    ReturnedToUnaware "replaced directories returned to a member that has missed their rejoins",
    MajorityLost "cluster stopped by lost volumes, until they returned",
    SecondProcess "second process started under a member's id",
    ProcessHung "process hung, and its successor started at another address",
    DuplicateReported "two processes with one id reported",
    MoveFollowed "peer reached at a new address",
    UnstartedAdded "member added that never starts",
    MemberNamed "members with names and URLs committed",
    DistantNodeCommitted "commit learned by a distant node",
    OlderVersionCommitted "commit learned by an older version",
    LevelHeld "feature level kept down by a hold",
    StoppedCleanly "clean stop completed",
    Damaged "durable data damaged",
    MemoryResized "limit on the memory changed",
    MemoryShort "memory nearly filled by buffers",
    StoreFull "write refused by the limit that follows from the memory",
    EtcdQuotaReached "write refused by etcd's quota",
    Compacted "history compacted",
    DeletedInSlices "delete applied in several turns",
    SessionEvicted "session evicted",
    RateLimited "request refused by a rate limit",
    SteadyHolderKept "lease kept alive for a whole TTL under a steady leader",
    CheckFailedWithoutVote "status --check failed while a voter lacked its vote",
    CheckFailedWithoutQuorum "status --check failed while a leader lacked a live quorum",
    SafeStop "node stopped after --safe-to-stop agreed",
    NodeReplaced "next step taken: node replaced",
    DirectoryBroughtBack "next step taken: node started with its directory",
    UpgradeFinished "next step taken: upgrade finished",
    Healed "whole cluster healed",
    RightsChanged "users or roles changed",
    PasswordAccepted "password accepted",
    ReadDenied "read denied",
    WatchDenied "open watch ended by a change of rights",
    ChangeShownToUser "change delivered to a user's watch",
    UserWrote "write of a user applied",
    DeniedAtApply "write admitted, and denied when it was applied",
    UserKeptLease "keep-alive of a user answered",
    KeepAliveDenied "keep-alive denied",
    QuotaReached "write refused at a quota",
    ImageTaken "image read to its end",
    LogFollowed "page of the log given to a backup",
    Audited "event recorded for the audit log",
}

/// How often each fault occurred.
#[derive(Clone, Debug)]
pub struct Tally([u64; Fault::ALL.len()]);

impl Default for Tally {
    fn default() -> Tally {
        Tally([0; Fault::ALL.len()])
    }
}

impl Tally {
    pub fn count(&mut self, fault: Fault) {
        self.add(fault, 1);
    }

    pub fn count_if(&mut self, fault: Fault, has_occurred: bool) {
        self.add(fault, u64::from(has_occurred));
    }

    pub fn add(&mut self, fault: Fault, times: u64) {
        self.0[fault as usize] += times;
    }

    pub fn times(&self, fault: Fault) -> u64 {
        self.0[fault as usize]
    }

    pub fn merge(&mut self, other: &Tally) {
        for (own, other) in self.0.iter_mut().zip(&other.0) {
            *own += other;
        }
    }

    pub fn never(&self) -> Vec<Fault> {
        Fault::ALL.iter().copied().filter(|fault| self.times(*fault) == 0).collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for fault in Fault::ALL {
            writeln!(f, "  {:>10}  {}", self.0[*fault as usize], fault.name())?;
        }
        Ok(())
    }
}
