//! Mutants: deliberate bugs that can be switched on to verify that the tests detect them.
//!
//! Each bug is guarded by `mutants::is(Mutant::...)`. In a release build that is `false` at compile time, so the bug is
//! not in the binary. In a development build, at most one mutant is active per thread, because each simulated cluster
//! runs on one thread.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)+) => {
        /// A deliberate bug that the simulation can switch on to verify that its checks detect it.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Mutant {
            /// All mutants, in declaration order.
            pub const ALL: &'static [Mutant] = &[$(Mutant::$name),+];

            /// Returns the name that selects this mutant, such as `skip-deduplication`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Mutant::$name => $text,)+
                }
            }
        }
    };
}

mutants! {
    /// Injected bug: a leader serves strong reads under its lease after it has proposed to retire.
    KeepLeaseWhileRetiring = "keep-lease-while-retiring",
    /// Injected bug: a successor starts before its first state is durable.
    StartSuccessorBeforeFlush = "start-successor-before-flush",
    /// Injected bug: the Raft log of a source is purged before all members can reach its retirement.
    PurgeDuringResize = "purge-during-resize",
    /// Injected bug: a source retires although a member is not ready.
    RetireWithoutAllMembers = "retire-without-all-members",
    /// Injected bug: the catalog routes to successors that have not committed an entry.
    FinishResizeEarly = "finish-resize-early",
    /// Injected bug: a plan is dropped from the catalog without a log entry that cancels it.
    CancelInCatalogOnly = "cancel-in-catalog-only",
    /// Injected bug: a restarted node removes the stored replicas that an old catalog copy does not list.
    RemoveByStaleCatalog = "remove-by-stale-catalog",
    /// Injected bug: removing a retired replica deletes all item rows in its range, without a claim on them.
    ClearByRange = "clear-by-range",
    /// Injected bug: a new replica of a retired partition replays the log instead of waiting for a snapshot.
    ReplayRetiredLog = "replay-retired-log",
    /// Injected bug: a successor opens while its source still claims the item rows.
    OpenOverClaim = "open-over-claim",
    /// Injected bug: a retired partition opens before an ancestor on the same node has retired.
    OpenRetiredEarly = "open-retired-early",
    /// Injected bug: a log entry is treated as durable before it is synced.
    AcknowledgeBeforeSync = "acknowledge-before-sync",
    /// Injected bug: a restarted replica votes at once, although it may have promised a leader not to vote.
    VoteAfterRestart = "vote-after-restart",
    /// Injected bug: a leader's lease lasts as long as followers refuse to vote, with no margin for clock drift.
    LeaseWithoutMargin = "lease-without-margin",
    /// Injected bug: a leader's lease never expires, even if the process was paused.
    LeaseNeverExpires = "lease-never-expires",
    /// Injected bug: a leader keeps its lease during a leadership transfer.
    LeaseDuringTransfer = "lease-during-transfer",
    /// Injected bug: a cache stores a loaded item even if the item was invalidated during the load.
    CacheStaleLoad = "cache-stale-load",
    /// Injected bug: a cache counts its lease from the arrival of the response, not from the sending of the request.
    CacheLeaseFromResponse = "cache-lease-from-response",
    /// Injected bug: a restarted leader does not wait for the cache leases that it may have granted earlier.
    ForgetCacheLeases = "forget-cache-leases",
    /// Injected bug: a cache keeps a "not found" entry after the item is created.
    KeepNegativeEntry = "keep-negative-entry",
    /// Injected bug: a cache stores an item that has a transaction's write intent.
    CacheIgnoresIntent = "cache-ignores-intent",
    /// Injected bug: a cache keeps a partition key's query pages when one of its items is written.
    KeepStaleQueryPages = "keep-stale-query-pages",
    /// Injected bug: a cache keeps its entries after it has missed invalidations.
    KeepCacheAfterGap = "keep-cache-after-gap",
    /// Injected bug: a write is acknowledged before the caches have confirmed its invalidation.
    AcknowledgeBeforeInvalidation = "acknowledge-before-invalidation",
    /// Injected bug: a cache is filled from any replica, not only from the leader.
    FillCacheFromFollower = "fill-cache-from-follower",
    /// Injected bug: a leader's lease does not expire while its Raft group is quiescent.
    LeaseWhileQuiescent = "lease-while-quiescent",
    /// Injected bug: a leader that has lost contact with the majority keeps its followers from electing another.
    SkipCheckQuorum = "skip-check-quorum",
    /// Injected bug: a node keeps waiting for a command forwarded to a dead leader, although there is a new leader.
    WaitForFormerLeader = "wait-for-former-leader",
    /// Injected bug: any replica answers strongly consistent reads, even a follower.
    ReadOnFollower = "read-on-follower",
    /// Injected bug: strongly consistent reads are served as eventually consistent reads.
    StrongAsEventual = "strong-as-eventual",
    /// Injected bug: a leader serves strong reads before it has applied an entry of its own term.
    ReadBeforeOwnTerm = "read-before-own-term",
    /// Injected bug: a leader evaluates commands before it has applied an entry of its own term.
    EvaluateBeforeOwnTerm = "evaluate-before-own-term",
    /// Injected bug: a leader rejects a command without confirming that it is still the leader.
    RefuseWithoutLease = "refuse-without-lease",
    /// Injected bug: a reply is sent before the log entries that it depends on are applied.
    ReplyBeforeApplied = "reply-before-applied",
    /// Injected bug: a Raft entry takes effect although it was committed in a different term than the one in which the
    /// leader computed its writes.
    SkipTermGuard = "skip-term-guard",
    /// Injected bug: a Raft entry takes effect although the entry before it is not the one that the leader expected
    /// when it computed the writes.
    SkipPredecessorCheck = "skip-predecessor-check",
    /// Injected bug: command IDs are not recorded, so retries are not deduplicated.
    SkipDeduplication = "skip-deduplication",
    /// Injected bug: each retry of a command gets a new ID.
    NewIdForEachAttempt = "new-id-for-each-attempt",
    /// Injected bug: the Raft log is purged up to the applied index, although that state is not durable yet.
    PurgeTooEarly = "purge-too-early",
    /// Injected bug: the applied index is written before the rows that it covers.
    AppliedIndexBeforeRows = "applied-index-before-rows",
    /// Injected bug: a snapshot transfer ends too early and omits its last data.
    TruncateSnapshot = "truncate-snapshot",
    /// Injected bug: pagination skips one row between two pages.
    SkipRowBetweenPages = "skip-row-between-pages",
    /// Injected bug: an item's old entry stays in a local index after the item changes.
    KeepStaleIndexEntry = "keep-stale-index-entry",
    /// Injected bug: a global index applies a duplicate or outdated delivery of changes.
    ApplyDeliveryTwice = "apply-delivery-twice",
    /// Injected bug: a failed batch of changes is skipped, and the global index still accepts the next batch.
    ApplyDeliveryAfterGap = "apply-delivery-after-gap",
    /// Injected bug: an index backfill covers only the second half of the range of partition key hashes.
    SkipRangeInBackfill = "skip-range-in-backfill",
    /// Injected bug: changes are marked as delivered to a global index before the index has received them.
    AdvanceCursorEarly = "advance-cursor-early",
    /// Injected bug: change records are deleted before every consumer has read them.
    TrimUnread = "trim-unread",
    /// Injected bug: a write ignores another transaction's write intent on its item.
    WriteIgnoresIntent = "write-ignores-intent",
    /// Injected bug: a strong read ignores a write intent and returns the applied row.
    ReadIgnoresIntent = "read-ignores-intent",
    /// Injected bug: TransactGetItems ignores a write that is in progress.
    TransactGetIgnoresIntent = "transact-get-ignores-intent",
    /// Injected bug: a second commit or abort decision overwrites a transaction's first one.
    DecideTwice = "decide-twice",
    /// Injected bug: a transaction commits although not all participants have prepared.
    CommitUnprepared = "commit-unprepared",
    /// Injected bug: a partition loses its write intents when it is reopened.
    DropIntentsAtRestart = "drop-intents-at-restart",
    /// Injected bug: a transaction's abort record is dropped as soon as the abort is decided.
    ForgetAborts = "forget-aborts",
    /// Injected bug: participants apply their write intents before the transaction is decided.
    FinishBeforeDecision = "finish-before-decision",
    /// Injected bug: a commit record is dropped before all participants have applied the commit.
    ForgetBeforeFinished = "forget-before-finished",
    /// Injected bug: an old write intent is dropped without looking up its transaction's outcome.
    DropOldIntents = "drop-old-intents",
    /// Injected bug: a strong read that finds an intent returns the old item without looking up the outcome.
    ReadOldWithoutDecision = "read-old-without-decision",
    /// Injected bug: a strong read that finds no commit record returns the old item without rechecking the intent.
    ReadOldWithoutRecheck = "read-old-without-recheck",
    /// Injected bug: TransactGetItems does not check whether its items changed while it read them.
    SkipReadValidation = "skip-read-validation",
    /// Injected bug: a missing item always has the same version, even if it was created and deleted in between.
    ConstantMissingVersion = "constant-missing-version",
    /// Injected bug: a throttled write still takes effect.
    ThrottleTooLate = "throttle-too-late",
    /// Injected bug: throughput capacity that a node has granted to another node can still be consumed locally.
    GrantAndKeepCapacity = "grant-and-keep-capacity",
    /// Injected bug: the client request tokens of transactions are not recorded.
    ForgetRequestTokens = "forget-request-tokens",
    /// Injected bug: a client request token is recorded only in the partition where its transaction starts.
    SkipRequestTokenClaim = "skip-request-token-claim",
    /// Injected bug: a write that changes an item produces no change record.
    SkipChangeRecord = "skip-change-record",
    /// Injected bug: change records are written after the write batch with their rows, not atomically with it.
    ChangeRecordOutsideBatch = "change-record-outside-batch",
    /// Injected bug: a child shard is listed while its parent is still open.
    ChildBeforeParentClosed = "child-before-parent-closed",
    /// Injected bug: an event source mapping skips one stream record when it resumes.
    ResumeTriggerLate = "resume-trigger-late",
    /// Injected bug: an event source mapping's checkpoint advances before the function has responded.
    CheckpointTriggerEarly = "checkpoint-trigger-early",
    /// Injected bug: an item that the TTL scan found expired is deleted even if it has changed since.
    TtlUnconditional = "ttl-unconditional",
    /// Injected bug: the items of a committed transaction are not added to the TTL index.
    CommitSkipsTtlIndex = "commit-skips-ttl-index",
    /// Injected bug: an expired item leaves its entry behind in a local index.
    KeepExpiredIndexEntry = "keep-expired-index-entry",
    /// Injected bug: a transaction whose writes need several log entries counts as finished after the first.
    FinishFirstEntryOnly = "finish-first-entry-only",
    /// Injected bug: a write from another region overwrites the local item, even if the local item is newer.
    MergeByArrival = "merge-by-arrival",
    /// Injected bug: a write from another region is timestamped with its arrival time.
    TimestampOnArrival = "timestamp-on-arrival",
    /// Injected bug: a region timestamps writes with its own clock, even if that clock is far ahead of other regions.
    TimestampFromOwnClock = "timestamp-from-own-clock",
    /// Injected bug: deleting an item from a global table leaves no tombstone.
    SkipTombstones = "skip-tombstones",
    /// Injected bug: writes that another region did not accept count as replicated.
    CountUnsentAsSent = "count-unsent-as-sent",
    /// Injected bug: a node is removed immediately, without first moving its replicas to other nodes.
    RemoveWithoutDraining = "remove-without-draining",
    /// Injected bug: a Raft group keeps the voters of removed nodes unless other nodes replace them.
    KeepRemovedVoters = "keep-removed-voters",
    /// Injected bug: the Raft log is purged without regard to a snapshot that is being sent.
    PurgeDuringSnapshot = "purge-during-snapshot",
    /// Injected bug: a replica does not vote while it receives a snapshot.
    NoVoteWhileInstalling = "no-vote-while-installing",
    /// Injected bug: a replica serves eventually consistent reads once it knows a leader, before it has caught up.
    ReadBeforeCaughtUp = "read-before-caught-up",
    /// Injected bug: a read keeps using the rows of a replica that is being deleted.
    ReadDroppedRows = "read-dropped-rows",
    /// Injected bug: a removed replica is reopened if an outdated catalog still lists it.
    ReopenRemoved = "reopen-removed",
    /// Injected bug: a node with a stalled disk continues as if it were healthy.
    IgnoreStall = "ignore-stall",
    /// Injected bug: a node trusts its own wall clock even if the other nodes disagree with it.
    TrustOwnClock = "trust-own-clock",
    /// Injected bug: a write to an entity that an overloaded partition refuses is not retried alone.
    FailOverloadedEntityWrite = "fail-overloaded-entity-write",
    /// Injected bug: a leader removes a voter while it is about to transfer leadership to that voter.
    TransferDuringMembershipChange = "transfer-during-membership-change",
    /// Injected bug: a quiescent replica stays quiescent when leadership is transferred to it.
    SuccessorStaysQuiescent = "successor-stays-quiescent",
    /// Injected bug: a leader carries out a Raft membership change although the catalog now requests a different one.
    FollowStalePlan = "follow-stale-plan",
    /// Injected bug: after a Raft membership change was reversed, the catalog still accepts a member list that the
    /// group's leader reported before the reversal.
    AcceptStaleReport = "accept-stale-report",
    /// Injected bug: a leader reports its group's membership without confirming that it is still the leader.
    ReportWhenDeposed = "report-when-deposed",
    /// Injected bug: if the first items of a replication message from another region fill the partition's queue, the
    /// whole message is rejected.
    MergeAllOrNothing = "merge-all-or-nothing",
    /// Injected bug: a Raft group switches to a set of voters of which the majority has just failed.
    ChangeToDeadVoters = "change-to-dead-voters",
    /// Injected bug: a node waits for its local catalog replica, although that replica finds no leader.
    WaitForOwnCatalog = "wait-for-own-catalog",
    /// Injected bug: a node rejects reads of an index that its outdated copy of the catalog does not list yet.
    RefuseFromStaleCatalog = "refuse-from-stale-catalog",
    /// Injected bug: a command's start timestamp always comes from the sender's clock, even if the partition's
    /// timestamps are ahead of that clock.
    StartTsFromClockOnly = "start-ts-from-clock-only",
    /// Injected bug: transaction recovery always picks the oldest transactions, even if their partition is down.
    RecoverOldestOnly = "recover-oldest-only",
    /// Injected bug: after a backup has fixed its point in time (barrier), a partition still writes with timestamps at
    /// or before that time.
    BarrierWithoutAdvancingClock = "barrier-without-advancing-clock",
    /// Injected bug: the archive's resolved timestamp advances past transactions that are still unfinished.
    ResolvedTsIgnoresIntents = "resolved-ts-ignores-intents",
    /// Injected bug: a restore replays changes only up to the point at which copying the base snapshot began, although
    /// the snapshot contains newer writes.
    ReplayOnlyToBarrier = "replay-only-to-barrier",
    /// Injected bug: a restore stops at the first change past its target time, and misses transactions logged later.
    StopReplayAtFirstLaterChange = "stop-replay-at-first-later-change",
    /// Injected bug: a file whose upload failed counts as stored.
    CountFailedUpload = "count-failed-upload",
    /// Injected bug: a transaction's commit timestamp is set just above its last prepare timestamp. It can then fall
    /// before the point in time of a backup that started after the prepare.
    CommitAtPrepare = "commit-at-prepare",
    /// Injected bug: a restore can still write items to its table after it was marked complete.
    FillAfterSeal = "fill-after-seal",
    /// Injected bug: a backup chain (a base snapshot plus later changes) stops recording before the target time of a
    /// restore that is reading it.
    EndChainBeforeRestore = "end-chain-before-restore",
    /// Injected bug: a node resumes a restore that has already finished, finds that the backup has since been deleted,
    /// and marks the backup data as damaged.
    BreakChainForDeletedBackup = "break-chain-for-deleted-backup",
    /// Injected bug: a new global table replica becomes ACTIVE once the source table's first partition has sent its
    /// items, without waiting for the others.
    ActivateAfterFirstPartition = "activate-after-first-partition",
    /// Injected bug: a global table replica is removed once its first partition's writes have reached the other
    /// regions, without waiting for its other partitions.
    LeaveAfterFirstPartition = "leave-after-first-partition",
    /// Injected bug: a restore or export starts once the table's first partition has archived its changes, without
    /// waiting for the others.
    RestoreAfterFirstPartition = "restore-after-first-partition",
    /// Injected bug: a restored table becomes ACTIVE once its first partition's items have reached the global indexes,
    /// without waiting for its other partitions.
    SealAfterFirstPartition = "seal-after-first-partition",
    /// Injected bug: a restore or export that was interrupted in the middle of a file resumes at the next file.
    ResumeAtNextFile = "resume-at-next-file",
    /// Injected bug: an interrupted export resumes at the beginning of its partition.
    ResumeExportAtPartition = "resume-export-at-partition",
    /// Injected bug: an import that was interrupted in the middle of a file skips one record.
    ResumeImportLate = "resume-import-late",
    /// Injected bug: when a table is copied to another region, each page resumes at the next partition key, skipping
    /// the remaining items of the current one.
    ResumeCopyAtNextToken = "resume-copy-at-next-token",
    /// Injected bug: items that another region rejects because of a transaction are not sent again.
    DropBusyItems = "drop-busy-items",
    /// Injected bug: when a region rejects some replicated items, it reports their positions within one partition's
    /// batch instead of within the sender's whole message.
    MisnumberBusyItems = "misnumber-busy-items",
    /// Injected bug: the items of a restore or import that an overloaded partition rejects count as written.
    DropRefusedFill = "drop-refused-fill",
    /// Injected bug: a cached read uses the result of a cache load that started before the read.
    CoalesceStaleLoad = "coalesce-stale-load",
    /// Injected bug: an item that was cached at one consistency level is served at a stricter one.
    IgnoreCacheConsistencyLevel = "ignore-cache-consistency-level",
    /// Injected bug: at the cache consistency level `dax`, a write invalidates its item without waiting for a running
    /// cache load.
    InvalidateDuringLoad = "invalidate-during-load",
    /// Injected bug: a region expires items although another region has not confirmed that TTL is still enabled.
    ExpireWithoutLease = "expire-without-lease",
    /// Injected bug: a table is restored to a point in time at which its write timestamps were ahead of the clock.
    IgnoreClockSkew = "ignore-clock-skew",
    /// Injected bug: after a split, a trigger delivers the successors' records before those of their predecessor.
    TriggerSkipsPredecessor = "trigger-skips-predecessor",
    /// Injected bug: after a split, a successor announces a watermark although its predecessor has unsent changes.
    WatermarkSkipsPredecessor = "watermark-skips-predecessor",
    /// Injected bug: the successors of a split do not continue the backup chains.
    SplitDropsChains = "split-drops-chains",
    /// Injected bug: a backup chain's manifest is written again from the successors of the partitions that took its
    /// base snapshot.
    RewriteManifestFromSuccessors = "rewrite-manifest-from-successors",
    /// Injected bug: a successor archives its changes without waiting for its predecessors.
    ArchiveBeforePredecessors = "archive-before-predecessors",
    /// Injected bug: a backup chain that ends does not release retired partitions.
    KeepChainInRetiredPartition = "keep-chain-in-retired-partition",
    /// Injected bug: a backup chain starts while its table is being split or merged.
    StartChainDuringResize = "start-chain-during-resize",
    /// Injected bug: a partition is split or merged while a backup chain takes its base snapshot.
    ResizeDuringBaseSnapshot = "resize-during-base-snapshot",
    /// Injected bug: a retired partition resolves a barrier, although its intents have only moved to its successors.
    RetiredPartitionResolvesBarrier = "retired-partition-resolves-barrier",
    /// Injected bug: a cluster continues a backup chain in which a copy of the cluster has retired a partition.
    IgnoreForeignLogEnd = "ignore-foreign-log-end",
    /// Injected bug: after a split, a transaction is finished only in the successor that owns its first item there.
    FinishFirstSuccessorOnly = "finish-first-successor-only",
    /// Injected bug: a partition sends changes to a global index before its predecessors have sent theirs.
    DeliverBeforePredecessor = "deliver-before-predecessor",
    /// Injected bug: the successor of two merged index partitions gets the deliveries that were meant for either.
    DeliverByToken = "deliver-by-token",
    /// Injected bug: a partition that a restore has built keeps its Raft log, so its other replicas get no snapshot.
    BuildWithoutLogPurge = "build-without-log-purge",
    /// Injected bug: a partition that a restore has built does not send its items to the global indexes.
    BuildWithoutBackfill = "build-without-backfill",
    /// Injected bug: a restored table becomes ACTIVE while a partition has only the replica that built it.
    FinishRestoreWithOneVoter = "finish-restore-with-one-voter",
    /// Injected bug: an entity stores a message again although it has received that number from the sender.
    IgnoreSenderSequence = "ignore-sender-sequence",
    /// Injected bug: a dead letter keeps its delivery number, so the receiver drops it after one with a higher number.
    RedirectKeepsNumber = "redirect-keeps-number",
    /// Injected bug: a claim takes its candidates without checking that they are still due.
    ClaimBeforeDue = "claim-before-due",
    /// Injected bug: the receipt of an earlier claim settles a delivery that another receiver holds.
    AcceptOldReceipt = "accept-old-receipt",
    /// Injected bug: an entity accepts messages whose deliveries were chosen from outdated settings.
    IgnoreSettingsVersion = "ignore-settings-version",
    /// Injected bug: a scan of a due index raises its lower bound above the entries that were applied meanwhile.
    RaiseBoundOverNewEntries = "raise-bound-over-new-entries",
    /// Injected bug: a long poll goes on after its client has gone, and claims a message.
    KeepCancelledLongPoll = "keep-cancelled-long-poll",
    /// Injected bug: a quiescent group whose leader has died elects no other until a client needs it.
    SkipLeaderSearch = "skip-leader-search",
    /// Injected bug: an empty entity numbers its messages from 0 again, so old receipts match new deliveries.
    ReuseNumbers = "reuse-numbers",
    /// Injected bug: after a resharding, a sender does not ask the closed shards which of its records they have.
    IgnoreClosedShards = "ignore-closed-shards",
    /// Injected bug: a workflow commits a step although another step of the execution came first.
    TakeSecondResult = "take-second-result",
    /// Injected bug: a task token is valid only after the task that sent it has returned.
    RejectEarlyCallback = "reject-early-callback",
    /// Injected bug: a task's result is taken by a later attempt of the same branch.
    MatchResultByFrame = "match-result-by-frame",
    /// Injected bug: the other branches go on after one has failed.
    KeepBranchesAfterFailure = "keep-branches-after-failure",
    /// Injected bug: a child execution starts although its stop has arrived first.
    StartStoppedChild = "start-stopped-child",
    /// Injected bug: a retry of a Parallel or Map state keeps the finished branches of the first attempt.
    KeepResultsOnRetry = "keep-results-on-retry",
    /// Injected bug: an activity task that a worker has taken never times out.
    StartActivityWithoutTimer = "start-activity-without-timer",
    /// Injected bug: one step of a workflow runs any number of states.
    SkipStepLimit = "skip-step-limit",
    /// Injected bug: an execution stays open after its interpreter has panicked.
    RepeatStepAfterPanic = "repeat-step-after-panic",
    /// Injected bug: an object's row is written without the request's precondition.
    CommitWithoutPrecondition = "commit-without-precondition",
    /// Injected bug: a commit does not read the marker of DeleteBucket.
    CommitIntoDeletedBucket = "commit-into-deleted-bucket",
    /// Injected bug: the garbage collector deletes the bytes that objects name.
    CollectNamedBlobs = "collect-named-blobs",
    /// Injected bug: the garbage collector does not ask which bytes the backups name.
    CollectBackedUpBlobs = "collect-backed-up-blobs",
    /// Injected bug: the parts of an aborted or completed multipart upload are never deleted.
    KeepPartsOfEndedUpload = "keep-parts-of-ended-upload",
    /// Injected bug: a user's code stays valid after its use.
    KeepRedeemedCode = "keep-redeemed-code",
    /// Injected bug: an SRP challenge is accepted although it is marked as used.
    AcceptUsedChallenge = "accept-used-challenge",
    /// Injected bug: a session that cannot be read counts as missing.
    UnreadableSessionIsMissing = "unreadable-session-is-missing",
    /// Injected bug: a request takes an alias's claim without failing the previous user's change in progress.
    ClaimAliasWithoutFencing = "claim-alias-without-fencing",
    /// Injected bug: a sign-out is acknowledged although its write has failed or lost a conflict.
    IgnoreFailedSignOut = "ignore-failed-sign-out",
}

impl Mutant {
    /// The bugs in the protocol of splits and merges. Unit tests of `stator-cluster` catch them instead of the
    /// simulation, because each needs the protocol to be run step by step.
    pub const OF_RESIZES: &'static [Mutant] = &[
        Mutant::KeepLeaseWhileRetiring,
        Mutant::StartSuccessorBeforeFlush,
        Mutant::PurgeDuringResize,
        Mutant::RetireWithoutAllMembers,
        Mutant::FinishResizeEarly,
        Mutant::CancelInCatalogOnly,
        Mutant::RemoveByStaleCatalog,
        Mutant::ClearByRange,
        Mutant::ReplayRetiredLog,
        Mutant::OpenOverClaim,
        Mutant::OpenRetiredEarly,
    ];

    /// The bugs in durable messages. Unit tests of `stator-messaging`, `stator-replica` and
    /// `stator-kinesis-service` catch them, each by a scripted order of events.
    pub const OF_MESSAGES: &'static [Mutant] = &[
        Mutant::IgnoreSenderSequence,
        Mutant::RedirectKeepsNumber,
        Mutant::ClaimBeforeDue,
        Mutant::AcceptOldReceipt,
        Mutant::IgnoreSettingsVersion,
        Mutant::RaiseBoundOverNewEntries,
        Mutant::KeepCancelledLongPoll,
        Mutant::SkipLeaderSearch,
        Mutant::ReuseNumbers,
        Mutant::IgnoreClosedShards,
    ];

    /// The bugs in workflows. Unit tests of `stator-step-functions-model` and `stator-step-functions-service` catch
    /// them, each by a scripted order of events.
    pub const OF_WORKFLOWS: &'static [Mutant] = &[
        Mutant::TakeSecondResult,
        Mutant::RejectEarlyCallback,
        Mutant::MatchResultByFrame,
        Mutant::KeepBranchesAfterFailure,
        Mutant::StartStoppedChild,
        Mutant::KeepResultsOnRetry,
        Mutant::StartActivityWithoutTimer,
        Mutant::SkipStepLimit,
        Mutant::RepeatStepAfterPanic,
    ];
}

/// Returns the responses of all partitions, or only the first one if `mutant` is active.
pub fn first_only<T>(answers: &[T], mutant: Mutant) -> &[T] {
    if is(mutant) { &answers[..answers.len().min(1)] } else { answers }
}

/// Returns whether this deliberate bug is active, which it never is in a release build.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn is(_mutant: Mutant) -> bool {
    false
}

#[cfg(debug_assertions)]
thread_local!(static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) });

/// Returns whether this deliberate bug is active on the current thread.
#[cfg(debug_assertions)]
pub fn is(mutant: Mutant) -> bool {
    ACTIVE.get() == Some(mutant)
}

/// Makes `mutant` the only active deliberate bug on the current thread. `None` deactivates it.
#[cfg(debug_assertions)]
pub fn activate(mutant: Option<Mutant>) {
    ACTIVE.set(mutant);
}
