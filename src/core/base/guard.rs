//! Guards that tests can remove, one at a time, to prove that a test notices.
//!
//! Each guard is a rule that prevents lost data, wrong answers, or an attacker who takes a node down. Production code
//! asks [`mutant`] where it applies a rule, and skips the rule if a test has removed its guard. That is possible only in a
//! build with the feature `mutants`, which only the simulator and `tools/release/mutants` enable. In other builds [`mutant`] is
//! the constant `false`. So a reader can skip `|| mutant(…)` and `&& !mutant(…)`, and the program contains no guards.
//!
//! `tests/MUTANTS.md` lists all guards with the test that notices each one, and how soon. A new guard needs a row
//! there.
//!
//! | removed by | for | with |
//! |---|---|---|
//! | the simulator | the thread that runs the seed | `remove` and `assert_nothing` |
//! | `tools/release/mutants` | a process and its children | the environment: `RAFTKV_REMOVED=NAME`, `RAFTKV_ASSERTIONS=off` |

macro_rules! guards {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A rule, named after what holds. `tests/MUTANTS.md` says what goes wrong without it.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Guard { $($(#[$doc])+ $name,)+ }

        pub const ALL: &[Guard] = &[$(Guard::$name,)+];
    };
}

guards! {
    // ---- consensus ---------------------------------------------------------------------------------------------
    /// A leader changes the members only after it has committed an entry of its own term.
    ChangeAfterOwnEntry,
    /// A change of the members begins only after the last one is complete.
    OneChangeAtOnce,
    /// A node votes even if its log does not know yet that it is a voter.
    LearnerVotes,
    /// While the voters change, a majority of the old ones counts, too.
    BothMajorities,
    /// A node that refuses a pre-vote from an earlier term names the later term.
    PreVoteTermNamed,
    /// A node that hears no leader asks for pre-votes before it raises the term.
    PreVoteFirst,
    /// A node that hears its leader helps no other node to replace it.
    HeardLeaderProtected,
    /// An append moves the commit index only within the entries that this append has verified.
    CommitWithinVerified,
    /// The commit index of a heartbeat counts only as far as this leader has verified the log.
    HeartbeatCommitVerified,
    /// A follower acknowledges an append only up to the last entry that the append verified.
    MatchIsVerified,
    /// After a restart, a node treats no entry as committed until a leader says so.
    RestartCommitsNothing,
    /// A late append, which only repeats entries, keeps the entries after them.
    LateAppendKeepsLog,
    /// A node never truncates committed entries.
    CommittedKept,
    /// Counting copies commits only entries of the leader's own term.
    CommitOwnTermOnly,
    /// Term and vote are written to disk.
    VotePersisted,
    /// A node answers a vote request only after its vote is durable.
    VoteAfterDurable,
    /// A candidate asks for votes only after its own vote is durable, because that vote counts at once.
    VoteRequestAfterDurable,
    /// A node votes once in a term.
    VoteOnce,
    /// A candidate with a shorter log gets no vote (Raft paper, section 5.4.1).
    VoteForCompleteLog,
    /// The completion for overwritten entries does not count for the entries that replaced them.
    CompletionMatchesEntries,
    /// The leader counts its own copy of an entry only after its disk has synced it.
    LeaderCountsSynced,
    /// A follower acknowledges only durable entries.
    AckAfterDurable,
    /// A follower refuses an append whose entries are not consecutive, or whose terms decrease.
    AppendChecked,
    /// A leader whose disk hangs steps down.
    HungDiskStepsDown,
    /// A leader whose disk hangs keeps the lead until a majority's disks work.
    HungLeaderAwaitsDisks,
    /// A node helps to begin no further election while it stores its vote.
    SlowVoteAwaited,
    /// A completion from the wal counts only for the persists that it names.
    CompletionCoversItsPart,

    // ---- reads, clients, sessions ------------------------------------------------------------------------------
    /// A read waits for an entry of the leader's own term.
    ReadAfterNoop,
    /// A leader answers a read only after a majority has confirmed that it still leads.
    ReadWithQuorum,
    /// A leader that hears no majority steps down.
    MajorityLeads,
    /// A leader tells other nodes how far to apply for a read only with proof that it still leads.
    ReadIndexProven,
    /// A follower's request proves the lead only if it comes from the data directory that the members name.
    AskerOfItsDirectory,
    /// A follower's request proves the lead only if the follower has sent it in the leader's term.
    AskerOfThisTerm,
    /// A forwarded read that proves the lead does not overtake an earlier forwarded read that waits for a round.
    ProvenReadOrdered,
    /// An interleaved read sees none of the writes that have arrived after it.
    ReadBeforeLaterWrites,
    /// An interleaved read that no later write has placed waits for the writes that have arrived before it.
    ReadAfterEarlierWrites,
    /// A read on a follower joins no ReadIndex request that was sent to the leader before the read came.
    ReadAsksAnew,
    /// A follower refuses the read index of an earlier term's leader.
    ReadIndexOfThisTerm,
    /// An image of the state waits like a read, so that it includes all acknowledged writes.
    ImageWaitsLikeRead,
    /// Without a session, the client library does not repeat a write whose outcome is unknown.
    UnknownNotResent,
    /// The write of a replaced entry has no known outcome until a committed entry rules it out.
    ReplacedIsUnknown,
    /// A write that was not confirmed in time has an unknown outcome.
    ExpiredIsUnknown,
    /// A waiting client is found by log index and term.
    ReplyByTerm,
    /// The numbers of forwarded requests differ from those before the restart.
    ForwardsNumberedOn,
    /// The numbers of ReadIndex requests differ from those before the restart.
    ReadIndexNumberedOn,
    /// Reads and writes of one connection wait for each other.
    PipelineOrdered,
    /// A request waits behind the requests of its connection that wait for admission.
    WaitingOrdered,
    /// Waiting requests are admitted in fair shares, and not in the order of their arrival.
    SharesFair,
    /// A forwarded write is accepted only in the term that it was meant for.
    ForwardInItsTerm,
    /// A write that was accepted in one term is proposed in no other.
    StaleWriteRefused,

    /// A leader has a lease only after it has applied the first entry of its term.
    LeaseAfterNoop,
    /// A leader has a lease only while all committed entries are applied.
    LeaseAfterCommitted,
    /// A lease counts from when the leader asked for the promise.
    LeaseFromRequest,
    /// Leases allow for clocks that run at different rates.
    LeaseWithDrift,
    /// The net thread samples the clock after it has taken the read that the clock must decide about.
    ClockAfterRequest,
    /// A lease confirms reads only if it has lasted until after the loop has read the state.
    UnconfirmedReadsWithdrawn,
    /// The consensus thread samples the clock after it has taken the events that it handles at that time.
    ClockAfterEvents,
    /// A node that no longer leads gives up its lease at once.
    LeaseGivenUp,
    /// A node that restarts respects promises from before.
    PromiseRemembered,
    /// A node keeps its promise to help no other node to lead.
    PromiseKept,
    /// A leader relies on the promise that it was given, not on the promise that it asked for.
    GivenPromiseBelieved,
    /// A leader gives up its lease if its disk has lost something or its state differs.
    LeaseOnlyIfIntact,
    /// After an attempt to hand over, a leader has no lease for the rest of its term.
    LeaseEndsWithTransfer,
    /// A leader hands over only to a node that has the log, and this node waits for the last entries.
    SuccessorCurrent,
    /// A promise outlives the connection to the leader.
    PromiseOutlivesLink,
    /// While an old leader has writes of a connection, no later write of this connection goes to the new leader.
    OlderWritesFirst,
    /// A refused request is not repeated while a later request of its connection is with another node, or once that has its reply.
    RepeatsKeepOrder,

    // ---- members -----------------------------------------------------------------------------------------------
    /// The data directory of a removed node is never taken in again.
    RemovedStaysOut,
    /// After a member has moved, a process that does not know of the move gets no link at its old address.
    MovedCopyRefused,
    /// A node also tries the address at which another node reaches a peer.
    AddressesRelayed,
    /// A link stays when the log notes the address that the link leads to.
    FollowedMoveKeepsLink,
    /// A node that has formed a cluster alone stops serving when a member of another cluster lists it.
    WrongClusterWithdraws,
    /// A node with TLS believes in another cluster only if a node's certificate vouches for it.
    ClusterSignCertified,
    /// The nodes of an old cluster can't stop the cluster that a restore or a recovery has made of it.
    SuccessorKeepsServing,
    /// A client refuses addresses that lead to two clusters.
    ClientSeesOneCluster,
    /// A node that was removed does not campaign.
    RemovedNeverLeads,
    /// A node connects to new members as soon as its log names them.
    DialedWhenNamed,
    /// A learner becomes a voter only when it keeps up with the log.
    PromotedWhenCurrent,
    /// A voter gets a new data directory by a joint change, although the ids of the voters stay the same.
    RejoinIsJoint,
    /// In the joint entry of a rejoin, nobody's vote or acknowledgement counts for the replaced directory.
    ReplacedDirectoryUncounted,
    /// A new directory does not campaign while its rejoin is joint.
    RejoinerAwaitsChange,
    /// A node repeats its vote only for the data directory that has got it.
    VoteForOneDirectory,
    /// A lost entry after a joint entry may have been committed by the new voters alone.
    NewVotersMayHaveCommitted,
    /// A voter rejoins only if the other voters can form a majority.
    RejoinNeedsMajority,
    /// A vote counts only for the data directory that has asked for it.
    VoteNamesCandidate,
    /// A directory that its own log does not name yet votes for a candidate with a later log.
    RejoinerVotes,
    /// A directory that has belonged to a cluster never asks for a rejoin.
    OnlyNewDirectoryRejoins,
    /// A rejoin waits until the old directory has been silent for a while.
    RejoinAfterSilence,
    /// A leader tells the distance of a node that waits for a vote from a backlog.
    DistanceAllowed,
    /// A node dials a new directory that has met the old process under its id.
    SuccessorDialed,
    /// When a change of the members is cut from the log, the members before it count again.
    CutMembersForgotten,
    /// A leader that is no longer a voter leads until that change is committed, and not longer.
    RemovedLeaderLeaves,
    /// Nodes form a cluster only if their options name the same members.
    SameFounders,

    // ---- storage -----------------------------------------------------------------------------------------------
    /// A background job rests only briefly, even if its last step has waited for a hanging disk.
    RestCapped,
    /// A node that has met a second history still knows that after a restart.
    ConflictRecorded,
    /// A restarted node still knows which of its entries are committed, and so notices a second history.
    CommitRecorded,
    /// A new segment's name is made durable.
    NameSynced,
    /// A node starts although the log ends in an unfinished write.
    TornTailAccepted,
    /// Damage is not treated like a write that never finished.
    DamageToldFromTorn,
    /// A sector with a wrong checksum is refused.
    SectorChecked,
    /// A slot of the term file with a wrong checksum is refused.
    SlotChecked,
    /// A term file without an intact slot keeps the node from starting.
    BadSlotsStop,
    /// The log is synced.
    LogSynced,
    /// A failed fsync stops the node.
    SyncErrorStops,
    /// A failed fsync is not tried again.
    SyncTriedOnce,
    /// A failed or short write is noticed.
    ShortWriteNoticed,
    /// After an error, the wal refuses the next batch.
    FailureRemembered,
    /// A node starts even if the disk has no space for another segment.
    StartWithoutSpace,
    /// A write that the full disk refused is made again.
    RefusedWriteRepeated,
    /// A read is answered only after its index is applied.
    ReadAfterApplied,
    /// A follower answers a read only after it has applied the index that the leader named.
    FollowerReadsApplied,
    /// A loop answers the reads of a round only after consensus has confirmed that round.
    RoundConfirmed,
    /// A sector's checksum covers the offset of the sector.
    SectorOffsetSealed,
    /// Each start uses a new incarnation number.
    IncarnationRaised,
    /// A damaged node asks its peers for its lost entries.
    MissingAskedFor,
    /// When fewer than a majority of the nodes are intact, they elect a leader if all nodes vote.
    EveryVoteElects,
    /// Recovery writes again what it has read, which may exist only in the page cache.
    RecoveryRewrites,
    /// The rest of a batch that was cut is removed from the disk.
    CutZeroed,
    /// Each use of a reused segment ends its sectors with another phase than the previous use.
    SectorPhaseAlternates,
    /// A sector of a reused segment counts as unwritten only if it is valid for the recorded previous use.
    PreviousUseChecked,
    /// Before a segment is reused, its damaged sectors and the sectors of its older uses are zeroed.
    SpareChecked,
    /// A segment with a second link is not reused.
    SpareUnshared,
    /// A damaged segment counts as unused only if an unwritten block excludes a batch at its beginning.
    UnusedSegmentProven,
    /// The possible damage is recorded in the suspect file before a repair begins.
    SuspectFileFirst,
    /// A node with another data directory does not count in quorums under its old id.
    OtherInstanceUncounted,
    /// A node that has lost the list of the members does not stand for election.
    MembersKnown,
    /// A log that has disappeared is not treated like a new one.
    LostLogNoticed,
    /// Nodes with empty logs elect a leader only all together.
    FormationByAll,
    /// An operation that this version does not know stops the node.
    UnknownStops,
    /// A node whose state differs from the majority's stops serving.
    DigestCompared,

    /// A leader tells a node that it has dropped the entries that the node needs.
    DroppedLogNamed,
    /// The log stays for a node that answers and still needs it.
    LogKeptForPeers,
    /// A received snapshot is that of the entry for which it was sent.
    SnapshotOfItsEntry,
    /// A chunk of a snapshot with a wrong checksum is refused.
    ChunkChecked,
    /// A damaged snapshot that had replaced the log still says, by its name, which part of the log counts.
    ReplacedLogNamed,
    /// A snapshot for which the full disk has no space is given up, and the node goes on.
    SnapshotGivenUp,
    /// A start continues after the last entry of the snapshot that it has loaded.
    AppliedIsLoaded,
    /// After a snapshot has replaced the log, every new batch counts, whatever number it has.
    NewBatchesCount,
    /// A start makes the head of a snapshot durable before it removes anything that another head needs.
    HeadsRewritten,
    /// The names of new and removed snapshots are durable before the log is dropped.
    SnapshotNamesSynced,
    /// A node takes the parts of a snapshot in order, and only those of one snapshot.
    SnapshotPartsInOrder,
    /// The feature level of the cluster is a part of the state in a snapshot.
    LevelRestored,
    /// A snapshot replaces a log that does not have its last entry.
    OtherLogReplaced,
    /// A node takes no snapshot that ends before an entry that it needs or has applied.
    SnapshotNotOlder,
    /// A node says that it has dropped an entry, not that the entry was replaced.
    DroppedNotReplaced,
    /// The log stays until a majority has confirmed the state of the snapshot that replaces it.
    SnapshotConfirmed,
    /// A node whose state is wrong sends no snapshot to others.
    WrongStateKept,
    /// A node acknowledges a snapshot only after its disk has installed it.
    InstallDurable,
    /// The end of a damaged log stays uncertain when a snapshot replaces the beginning.
    UncertainEndKept,
    /// A member of which a runbook has wiped only a part does not start.
    WipeNoticed,
    /// A node's files move into the folder `member` only after its cluster has left version 0.3.1 for good.
    FlatLayoutKept,
    /// A member of a takeover fences its directory only after all members have staged their files.
    FenceAfterAllStaged,
    /// A member of a takeover starts its node only after all members have fenced their directories.
    PublishAfterAllFenced,
    /// A takeover fences etcd's log in its own folder.
    EtcdLogFenced,
    /// A log that was written after the takeover belongs to a restored member, and gets no fence.
    RestoredLogUnfenced,

    // ---- damage ------------------------------------------------------------------------------------------------
    /// A suspect node's vote does not count like others.
    SuspectVoteApart,
    /// A node with missing entries neither votes nor stands for election.
    VoteWithAll,
    /// A node does not acknowledge entries that it has lost.
    AckBeforeMissing,
    /// The lost end of a log stays uncertain although an entry of the leader's term is committed. This node may
    /// have acknowledged later entries to the same leader.
    EndSettledLate,
    /// An entry that replaces a lost one is checked.
    RefillChecked,
    /// An entry that may have been committed is not cut, even if no node has it.
    LostEntryKept,
    /// A cluster whose nodes have all lost the end of their logs does not continue as if nothing was lost.
    IntactNodeElects,

    // ---- network and limits ------------------------------------------------------------------------------------
    /// A read that returns held plaintext does not count as having drained the socket.
    TlsReadinessKept,
    /// A frame that is still arriving is a sign of life.
    ArrivingFrameCounts,
    /// The net thread accepts no connections while no file descriptor is free.
    AcceptPauses,
    /// A client that does not read its answers is disconnected.
    SlowReaderClosed,
    /// A client has a deadline to finish a frame or line.
    SlowSenderClosed,
    /// The buffers of all connections have a common limit.
    BufferBounded,
    /// The announced length of a frame is checked.
    FrameLengthChecked,
    /// Nested elements are counted before they are created.
    NestedCountsChecked,
    /// A handshake is accepted only from a peer, and only for this node.
    HelloChecked,
    /// A peer may send messages only in its own name, and only for this node.
    PeerMessageOfItsOwn,
    /// A node that is no longer a peer is not heard.
    FormerPeerIgnored,
    /// A failed write to a connection closes only this connection.
    BrokenWriteCloses,
    /// A connection gets no answers that were meant for the previous connection in its slot.
    GenerationCompared,
    /// A link whose peer accepts no data is closed.
    StalledLinkClosed,
    /// A heartbeat overtakes the queued entries.
    HeartbeatFirst,
    /// One turn writes a bounded number of bytes to clients.
    TurnBounded,
    /// A thread raises its sleeping flag before it checks its channel.
    FlagBeforeLook,
    /// A socket that a turn had no budget to read is read in a later turn.
    UnreadRemembered,
    /// The lines of an HTTP request are not run as commands.
    HttpRefused,

    // ---- snapshots and levels ----------------------------------------------------------------------------------
    /// A leader raises the feature level only after every member has announced that it can read it.
    LevelByAll,
    /// A learner that has never started holds back no feature level.
    UnstartedLearnerSkipped,
    /// A data directory gets its new format before the first entry that older versions can't read.
    FormatRaisedFirst,
    /// A restored backup is a cluster of its own.
    RestoredClusterNew,
    /// A restored cluster uses no revision that the cluster of the backup may have used.
    RestoredRevisionsNew,
    /// A restored cluster shows no state at a revision of the cluster of the backup.
    RestoredPastHidden,
    /// The leader accepts no more data than every member has memory for.
    DataBounded,

    // ---- transactions, sessions and history --------------------------------------------------------------------
    /// A session answers a repeated write with the kept result, and does not apply it again.
    ResendRecognized,
    /// A client reports an unknown outcome if a write was refused after an earlier attempt got no answer.
    ResendStaysUnknown,
    /// A snapshot includes the sessions and the history.
    AuxiliaryStateInSnapshot,
    /// A leader proposes transactions and sessions only after the feature level that has them.
    CommandsAfterLevel,
    /// Conditions are decided when their entry is applied.
    ConditionAtApply,
    /// Redis's `WATCH` notices a key that was deleted, also if the key was created meanwhile.
    WatchedDeleteNoticed,
    /// A write of an unknown session is refused.
    UnknownSessionRefused,
    /// A write whose result the session has forgotten is refused.
    ForgottenNumberRefused,
    /// Each cluster has its own session ids, also a restored cluster.
    SessionIdsOfCluster,
    /// Only a log entry trims the history.
    TrimByEntry,
    /// A transaction touches a bounded number of keys.
    TransactionKeysBounded,
    /// The ranges of all transactions count towards the keys of an entry.
    EntryKeysBounded,
    /// A turn applies a bounded number of keys in ranges.
    TurnKeysBounded,
    /// A series of long entries leaves gaps in which the state can be read.
    ReadGapInSeries,
    /// The routines that are not applied yet can copy only a bounded amount of values.
    CopiesBounded,

    // ---- expiry, watches and locks -----------------------------------------------------------------------------
    /// A watch goes on with the revision after its last page, and repeats none.
    WatchResumesAfterLast,
    /// A waiting poll moves past the revisions without a change for it, so a trim of those does not end the watch.
    PollFollowsRevision,
    /// A watcher gets a shared page only if it lacks every change in that page.
    SharedPageFits,
    /// While anything can expire, the leader appends a timestamp to the log now and then. So a restart does not begin a lifetime again.
    TimeInLog,
    /// The leader proposes an expiry as soon as it is due, and not with the next periodic timestamp.
    ExpiryWhenDue,
    /// Keys expire by the leader's entry, and never by a member's own clock.
    ExpiryByEntry,
    /// One command expires a bounded number of keys.
    ExpiredKeysBounded,
    /// A follower sets its cluster time to each applied timestamp, also backwards.
    TimeFromLastTimestamp,
    /// A new leader uses its cluster time only after it has applied all timestamps of earlier terms.
    TimestampAfterOwnEntry,
    /// A keep-alive never revives a lease that has begun to lose its keys.
    ExpiredLeaseStaysExpired,
    /// A backup holds the leases and lifetimes, so their keys do not become permanent.
    ExpiryInBackup,
    /// The leader answers a keep-alive without a write only after it has confirmed that it still leads.
    KeepAliveConfirmed,
    /// A keep-alive without a write needs the same permission as a keep-alive in the log.
    KeepAlivePermitted,
    /// The leader answers the keep-alives of marked leases while it applies a long entry.
    KeepAliveBesideLongEntry,
    /// A keep-alive overtakes a long entry only if no unapplied entry may revoke its lease or change the users.
    OvertakingKeepAliveSeesLog,
    /// A keep-alive that has waited in the log for a long entry gives its lease a full TTL from its answer on.
    DelayedKeepAliveGetsTtl,
    /// A keep-alive that has waited for a long entry gets no new TTL while an unapplied entry removes the mark of its lease.
    DelayedKeepAliveSeesRemoval,
    /// A user's other requests don't use up the rate of its keep-alives.
    KeepAliveRateApart,
    /// A connection's keep-alives and its other writes are never in flight together.
    KeepAliveOrdered,
    /// The leader renews a lease without a write only if the log has marked that lease.
    RenewalOnlyIfMarked,
    /// The leader renews a lease without a write only before its end. Afterwards, the removal of its mark may be in the log.
    RenewalBeforeEnd,
    /// The leader counts the end of a marked lease from its last renewal.
    RenewalRemembered,
    /// A new leader renews no lease without a write until it has applied the removal of the earlier marks.
    RenewalAfterInheritedMarks,
    /// A marked lease is live at any cluster time.
    MarkedLeaseStaysLive,
    /// The leader removes the mark of a lease that has had no keep-alive for its TTL.
    SilentLeaseUnmarked,
    /// The removal of a mark spares a lease that an earlier keep-alive in the log has renewed.
    LoggedKeepAliveWins,
    /// A new leader removes the marks of earlier terms.
    InheritedMarksRemoved,
    /// A lease gets its full TTL when a new leader removes its mark.
    InheritedLeaseGetsTtl,
    /// Below `KEPT_GRACE_LEVEL`, that extension uses up the lease's grace period.
    InheritedLeaseExtendedOnce,
    /// From `KEPT_GRACE_LEVEL` on, the lease keeps its grace period.
    GraceKeptAtFailover,
    /// A backup gives a marked lease its full TTL.
    BackupRenewsMarkedLease,
    /// A poll for trimmed revisions is refused.
    WatchGapReported,
    /// A watch from now begins at a revision that the leader has confirmed.
    WatchNowConfirmed,
    /// After an install, all waiting polls search the new history.
    PollsWokenByInstall,
    /// A holder counts its lease from the time at which it sent the request.
    LeaseFromSending,
    /// The fencing number is a revision at which the lock was held.
    FencingByRevision,

    // ---- TLS and HTTP ------------------------------------------------------------------------------------------
    /// With TLS required, a connection without TLS is neither a client nor a peer.
    PlainRefused,
    /// The HTTP port answers only under its own host names, so a page can't reach it by changing its DNS record.
    HostChecked,
    /// The HTTP port refuses requests from the pages of other sites.
    OriginChecked,
    /// A write over HTTP needs a header that no form can send.
    WriteHeaderRequired,
    /// A connection without a certificate has a deadline.
    UnauthenticatedDeadline,
    /// The connections without a certificate from one address have a share of the slots.
    UnauthenticatedShare,
    /// A turn of the net thread takes only a few steps of handshakes.
    TurnHandshakesBounded,
    /// A peer's certificate comes from the nodes' authority, and names the id in its hello.
    PeerCertified,
    /// A node that was removed under TLS gets no link, whatever its hello claims.
    RetiredIdRefused,
    /// Input that the TLS layer holds keeps a connection ready.
    HeldInputRemembered,
    /// No message repeats a key that was given in place of a file's name.
    SecretHidden,
    /// After a reload, each port checks its open connections again.
    OpenConnectionsRechecked,
    /// A member that is cut off makes etcd's client repeat a call only if the node has never got a write of that call.
    RedirectedWithoutEffect,

    // ---- users -------------------------------------------------------------------------------------------------
    /// Each node judges a write when it applies it.
    JudgedAtApply,
    /// A read is judged by the state that it reads, and not only when it arrives.
    JudgedAtRead,
    /// The effects of a script hold only if the keys that it has read are unchanged.
    ScriptConditions,
    /// A script of a pipeline takes effect only if the previous script has.
    PipelinedScriptsChained,
    /// A script never runs again after an unknown outcome.
    ScriptRunsOnce,
    /// A script without effects answers only after the lead is confirmed.
    ScriptReadConfirmed,
    /// A script runs only after the leader has applied all that was committed at its arrival.
    ScriptAfterApplied,
    /// Plain writes wait for a script that they have made fail twice.
    ScriptWritePause,
    /// A forwarded request keeps its caller.
    CallerForwarded,
    /// A continuous backup never gets the signing key of logins.
    SigningKeyBlank,
    /// A caller ends with its user, password or token.
    CredentialEnds,
    /// Only its owner and root may use a lease.
    LeaseOwned,
    /// Only its owner may use a session.
    SessionOwned,

    // ---- the takeover of etcd's data ---------------------------------------------------------------------------
    /// A takeover locks etcd's files, so that it never reads those of a running etcd.
    EtcdFilesLocked,
    /// A record of etcd's log with a wrong checksum is refused.
    EtcdRecordChecked,
    /// Damage in etcd's log is not treated like a torn write.
    EtcdDamageToldFromTorn,
    /// A later record of an index in etcd's log replaces that entry and all entries after it.
    EtcdEntryReplaces,
    /// A log of etcd that lacks a committed entry is refused.
    EtcdLogComplete,
    /// An unknown request in etcd's log counts as a write.
    EtcdUnknownRequestWrites,
    /// A change of the members that etcd has refused has no effect.
    EtcdRefusedChangeIgnored,
    /// A learner of etcd gets no vote, whatever etcd's list of members says about it.
    EtcdLearnerKept,
    /// A database with the alarm CORRUPT is refused.
    EtcdCorruptAlarmRefused,
    /// Keys of etcd's v2 API are not dropped in silence.
    EtcdOldApiKeysRefused,
    /// A rule that grants nothing in etcd grants nothing in raftkv.
    EtcdVoidRuleDropped,
    /// A watch from the revision of a takeover gets the changes of that revision, or an error.
    EtcdLastRevisionWatched,
    /// A member that etcd has removed takes no part in a takeover.
    TakeoverByMembersOnly,
    /// Each peer URL must lead to the directory of the member that has this URL.
    TakeoverPeerIdentified,
    /// All members must know the same members.
    TakeoverMembersAgree,
    /// The chosen database has applied each entry that may be committed.
    TakeoverSourceComplete,
    /// An entry that a quorum has stored may be committed, although no member knows so.
    TakeoverStoredMayCommit,
    /// Half of the voters count as a quorum, because the last change of the members may be unapplied.
    TakeoverHalfIsQuorum,
    /// A torn log, and a voter without a report, may have held any entry.
    TakeoverUnknownLogCounts,
    /// An entry of another term does not pass for the committed entry with its index.
    TakeoverTermsCompared,
    /// Databases that have applied the same entries must have the same keys.
    TakeoverDatabasesCompared,
    /// The new cluster id depends on all reports, so that files staged for older data don't count.
    TakeoverPlanNamesReports,
    /// A member takes only the image that the plan names.
    TakeoverImageChecked,
}

/// Whether a test has planted a bug by removing this guard.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn mutant(_guard: Guard) -> bool {
    false
}

/// Whether a node checks its assertions about itself. Only tests turn the assertions off, to see whether another check
/// notices the same fault.
#[cfg(not(feature = "mutants"))]
#[inline(always)]
pub const fn asserting() -> bool {
    true
}

/// A `debug_assert!` of a rule that a removed guard may break. See [`asserting`].
#[macro_export]
macro_rules! assert_rule {
    ($holds:expr $(, $($message:tt)+)?) => {
        debug_assert!($holds || !$crate::guard::asserting() $(, $($message)+)?)
    };
}

#[cfg(feature = "mutants")]
pub use switch::{assert_nothing, asserting, mutant, remove};

#[cfg(feature = "mutants")]
#[allow(clippy::disallowed_methods, reason = "only tests can remove a guard")]
mod switch {
    use std::cell::Cell;
    use std::env;

    use super::{ALL, Guard};

    thread_local! {
        static REMOVED: Cell<Option<Guard>> = Cell::new(removed_in_process());
        static ASSERTING: Cell<bool> = Cell::new(env::var_os("RAFTKV_ASSERTIONS").is_none_or(|word| word != "off"));
    }

    fn removed_in_process() -> Option<Guard> {
        let name = env::var("RAFTKV_REMOVED").ok()?;
        let named = ALL.iter().find(|guard| format!("{guard:?}") == name);
        Some(*named.unwrap_or_else(|| panic!("RAFTKV_REMOVED={name}: there is no guard of that name")))
    }

    /// Removes `guard` on this thread from now on. `None` removes none.
    pub fn remove(guard: Option<Guard>) {
        REMOVED.set(guard);
    }

    pub fn mutant(guard: Guard) -> bool {
        REMOVED.get() == Some(guard)
    }

    /// Turns the assertions of this thread's nodes off or on. Without them, a node checks even less than in a release
    /// build.
    pub fn assert_nothing(nothing: bool) {
        ASSERTING.set(!nothing);
    }

    pub fn asserting() -> bool {
        ASSERTING.get()
    }
}
