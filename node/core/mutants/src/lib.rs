//! Mistakes that the product could have made, to see that its tests would notice.
//!
//! Where one could have been made stands `mutants::is(Mutant::...)`. In a release that is `false` at compile time, and nothing of it
//! is in the binary. In a development build one thread makes one mistake at a time, if told to: a simulated cluster lives on a thread.

#![cfg_attr(not(test), deny(clippy::disallowed_methods, clippy::disallowed_types))]

macro_rules! mutants {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal,)+) => {
        /// A mistake.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Mutant {
            $($(#[doc = $doc])+ $name,)+
        }

        impl Mutant {
            pub const ALL: &'static [Mutant] = &[$(Mutant::$name),+];

            /// The name by which it is asked for.
            pub fn name(self) -> &'static str {
                match self {
                    $(Mutant::$name => $text,)+
                }
            }
        }
    };
}

mutants! {
    /// A log entry counts as durable before it is.
    AcknowledgeBeforeSync = "acknowledge-before-sync",
    /// A replica votes right after its start, though its former life may have promised not to.
    VoteAfterRestart = "vote-after-restart",
    /// A lease lasts as long as followers refuse to vote, whatever the clocks.
    LeaseWithoutMargin = "lease-without-margin",
    /// A lease does not end by itself: it ignores that the process stood still.
    LeaseForEver = "lease-for-ever",
    /// A leader keeps its lease while it hands over.
    LeaseInTransfer = "lease-in-transfer",
    /// A cache stores what it read, whatever it was told since.
    StoreOutdated = "store-outdated",
    /// A cache counts the time that it was lent from when it heard of that.
    LentFromAnswer = "lent-from-answer",
    /// A leader that starts again does not wait for what it may have lent before.
    ForgetLent = "forget-lent",
    /// A cache keeps that an item is not there when the item is made.
    KeepMissing = "keep-missing",
    /// A cache stores an item on which a transaction's intent stands.
    StoreThroughIntent = "store-through-intent",
    /// A cache keeps pages of a partition key when one of its items is written.
    KeepPages = "keep-pages",
    /// A cache goes on where it was not told everything.
    KeepAfterGap = "keep-after-gap",
    /// A write is acknowledged before caches have confirmed that they know of it.
    AcknowledgeUnconfirmed = "acknowledge-unconfirmed",
    /// A cache is filled by any replica.
    FillFromFollower = "fill-from-follower",
    /// A group keeps its lease for as long as it sleeps.
    LeaseAsleep = "lease-asleep",
    /// A leader that hears no majority goes on to hold its followers.
    SpeakUnheard = "speak-unheard",
    /// Whoever has forwarded a command to a leader that is gone waits for its answer, though another leads by now.
    WaitForFormerLeader = "wait-for-former-leader",
    /// Strong reads are answered by whoever is asked.
    ReadOnFollower = "read-on-follower",
    /// Strong reads are answered as if they were eventual.
    StrongAsEventual = "strong-as-eventual",
    /// A leader answers strong reads before it has applied an entry of its own term.
    ReadBeforeOwnTerm = "read-before-own-term",
    /// A leader evaluates commands before it has applied an entry of its own term.
    EvaluateBeforeOwnTerm = "evaluate-before-own-term",
    /// A refusal goes out without asking whether this replica still leads.
    RefuseWithoutLease = "refuse-without-lease",
    /// A reply goes out before what it was evaluated on is applied.
    ReplyBeforeApplied = "reply-before-applied",
    /// An entry takes effect in another term than it was evaluated in.
    SkipTermGuard = "skip-term-guard",
    /// An entry takes effect on another entry than it was evaluated on.
    SkipPredecessorCheck = "skip-predecessor-check",
    /// Ids of commands are not remembered.
    ForgetIds = "forget-ids",
    /// Each attempt of a command has an id of its own.
    NewIdForEachAttempt = "new-id-for-each-attempt",
    /// The log is purged up to what is applied, not to what is durable.
    PurgeTooEarly = "purge-too-early",
    /// The applied position is written before the rows that it speaks of.
    AppliedApart = "applied-apart",
    /// A snapshot ends a piece too early.
    SnapshotWithoutTail = "snapshot-without-tail",
    /// A page goes on one row too far behind the place where the last one ended.
    SkipRowBetweenPages = "skip-row-between-pages",
    /// What an item had in a local index stays there when it changes.
    LeaveIndexEntry = "leave-index-entry",
    /// An index takes a delivery again, or one that others have overtaken.
    TakeDeliveryTwice = "take-delivery-twice",
    /// A delivery that failed is left out, and the index takes the next one all the same.
    TakeDeliveryAcrossGap = "take-delivery-across-gap",
    /// An index is filled with the second half of what was there before it.
    SkipRangeInBackfill = "skip-range-in-backfill",
    /// A feed's cursor moves before the index has what it passes.
    MoveCursorEarly = "move-cursor-early",
    /// Change records go though a consumer has not passed them.
    TrimUnread = "trim-unread",
    /// A write takes no notice of another transaction's intent on its item.
    WriteThroughIntent = "write-through-intent",
    /// A strong read takes no notice of an intent: it answers the row as applied.
    ReadThroughIntent = "read-through-intent",
    /// TransactGetItems takes no notice of a write that is under way.
    TransactGetThroughIntent = "transact-get-through-intent",
    /// A decision replaces the one that stands.
    DecideTwice = "decide-twice",
    /// A transaction commits though not all participants have prepared.
    CommitUnprepared = "commit-unprepared",
    /// A partition that is opened again knows none of its intents.
    DropIntentsAtRestart = "drop-intents-at-restart",
    /// An abort is forgotten as soon as it is decided.
    ForgetAborts = "forget-aborts",
    /// Participants make rows of their intents before the transaction is decided.
    FinishBeforeDecision = "finish-before-decision",
    /// A commit is forgotten before its participants have applied it.
    ForgetBeforeFinished = "forget-before-finished",
    /// An old intent is dropped without asking what was decided.
    DropOldIntents = "drop-old-intents",
    /// A strong read that meets an intent answers the old item without asking what was decided.
    ReadOldWithoutDecision = "read-old-without-decision",
    /// A strong read that hears of no commit answers the old item without looking whether the intent still stands.
    ReadOldWithoutLookingAgain = "read-old-without-looking-again",
    /// TransactGetItems does not look whether its items changed while it read them.
    ReadOnce = "read-once",
    /// Whatever is missing has the same version, also where it was there meanwhile.
    MissingAsEver = "missing-as-ever",
    /// A write that is throttled has its effects all the same.
    ThrottleTooLate = "throttle-too-late",
    /// What is lent to another node can still be consumed here.
    LendAndKeep = "lend-and-keep",
    /// Request tokens are not remembered.
    ForgetRequestTokens = "forget-request-tokens",
    /// Request tokens are remembered where their transactions begin, and nowhere else.
    ClaimNoTokens = "claim-no-tokens",
    /// A write that changes an item leaves no change record.
    SkipChangeRecord = "skip-change-record",
    /// Change records are written behind the batch that has their rows.
    ChangeRecordOutsideBatch = "change-record-outside-batch",
    /// A child shard is listed while its parent is still open.
    ChildBeforeParentClosed = "child-before-parent-closed",
    /// Whoever goes on with a trigger leaves out the record that comes next.
    ResumeTriggerLate = "resume-trigger-late",
    /// A trigger's position moves before the function has answered.
    MoveTriggerEarly = "move-trigger-early",
    /// An item that was due when it was looked for is deleted, whatever it is by now.
    TtlUnconditional = "ttl-unconditional",
    /// What a transaction wrote is not put in the order of expiry when the transaction is finished.
    FinishWithoutExpiry = "finish-without-expiry",
    /// An item that expires leaves its entry in a local index.
    LeaveExpiredEntry = "leave-expired-entry",
    /// A finish that was too large for one entry counts as done after its first.
    FinishFirstEntryOnly = "finish-first-entry-only",
    /// What comes from another region replaces what stands, whichever is later.
    MergeByArrival = "merge-by-arrival",
    /// What comes from another region counts as written when it came.
    StampOnArrival = "stamp-on-arrival",
    /// A region stamps its writes by its own clock, however far that is ahead of the others'.
    StampByOwnClock = "stamp-by-own-clock",
    /// Nothing is kept of an item that was deleted from a global table.
    ForgetDeletes = "forget-deletes",
    /// What was deleted from a global table is forgotten though others may still send what they wrote before.
    DropTombstonesEarly = "drop-tombstones-early",
    /// What another region did not take counts as sent.
    CountUnsentAsSent = "count-unsent-as-sent",
    /// A node is removed at once, whatever becomes of its groups.
    RemoveAtOnce = "remove-at-once",
    /// A group keeps the voters of removed nodes unless other nodes take their places.
    NeverShrink = "never-shrink",
    /// The log is purged without regard to a snapshot on its way.
    PurgeUnderSnapshot = "purge-under-snapshot",
    /// A replica that receives a snapshot does not vote.
    NoVoteWhileInstalling = "no-vote-while-installing",
    /// A replica answers eventually consistent reads as soon as it hears a leader.
    ReadBeforeCaughtUp = "read-before-caught-up",
    /// A read goes on over the rows of a replica that is being dropped.
    ReadDroppedRows = "read-dropped-rows",
    /// A replica that was removed is opened again if an old catalog names it.
    ReopenRemoved = "reopen-removed",
    /// A node whose disk hangs goes on as if it did not.
    IgnoreStall = "ignore-stall",
    /// A node goes by its own wall clock, whatever the others show.
    TrustOwnClock = "trust-own-clock",
    /// A leader drops a voter while it is about to transfer its leadership to that one.
    TransferBesideChange = "transfer-beside-change",
    /// A quiescent replica stays so when leadership is transferred to it.
    SuccessorAsleep = "successor-asleep",
    /// A leader changes its group's members as it is asked to, whatever the catalog says by now.
    FollowOldPlan = "follow-old-plan",
    /// The catalog believes a report of a group's members that was made before the plan was reversed.
    BelieveLateReport = "believe-late-report",
    /// A leader reports its group's members without asking whether it still leads.
    ReportWhenDeposed = "report-when-deposed",
    /// A message of another region is refused as a whole if its own first items have filled the queue.
    MergeAllOrNothing = "merge-all-or-nothing",
    /// A group changes to voters of which most have just died.
    ChangeToDeadVoters = "change-to-dead-voters",
    /// A node waits for its own replica of the catalog, though that finds no leader.
    WaitForOwnCatalog = "wait-for-own-catalog",
    /// A node refuses to read an index that its copy of the catalog does not have yet.
    RefuseByOldCopy = "refuse-by-old-copy",
    /// Commands are born by the clock, also when partitions have been further than that.
    BirthByClock = "birth-by-clock",
    /// The sweep of transactions takes the oldest ones, also if they wait for a partition that does not answer.
    SweepOldestOnly = "sweep-oldest-only",
    /// A partition that is cut goes on to write at or before the time of the cut.
    CutWithoutLifting = "cut-without-lifting",
    /// A moment counts as stored while transactions that may have happened before it are not finished.
    SettleThroughIntents = "settle-through-intents",
    /// A moment is read with the log up to its cut, though rows were copied later.
    LogOnlyToCut = "log-only-to-cut",
    /// A moment is read with the log up to its first later change, though transactions may stand behind that.
    StopAtFirstLater = "stop-at-first-later",
    /// A file whose upload has failed counts as stored.
    CountFailedUpload = "count-failed-upload",
    /// A transaction happens right after its last prepare, though the partition that decides may have been cut later than that.
    CommitAtPrepare = "commit-at-prepare",
    /// A table that was sealed still takes the items of a restore.
    FillAfterSeal = "fill-after-seal",
    /// A chain ends before the time of a restore that reads it.
    EndBeforeRestore = "end-before-restore",
    /// A node that goes on with a restore after its end takes the deletion of the backup for damage of the chain.
    BreakForDeletedBackup = "break-for-deleted-backup",
    /// A new replica becomes ACTIVE when the first partition has sent its items.
    ActivateByOnePartition = "activate-by-one-partition",
    /// A replica leaves when the other regions have the writes of its first partition.
    LeaveByOnePartition = "leave-by-one-partition",
    /// A restore or export begins when the first partition has stored its changes.
    RestoreByOnePartition = "restore-by-one-partition",
    /// A restored table becomes ACTIVE when the global indexes have the items of its first partition.
    SealByOnePartition = "seal-by-one-partition",
    /// A restore or export that was interrupted in the middle of a file resumes at the next file.
    ResumeAtNextFile = "resume-at-next-file",
    /// An interrupted export resumes at the beginning of its partition.
    ResumeExportAtPartition = "resume-export-at-partition",
    /// An import that was interrupted in the middle of a file skips one record.
    ResumeImportLate = "resume-import-late",
    /// A page of a copy for another region skips the remaining items of the previous page's last partition key.
    ResumeCopyAtNextToken = "resume-copy-at-next-token",
    /// Items that another region refuses because of a transaction are not sent again.
    DropBusyItems = "drop-busy-items",
    /// A region reports refused items by their positions in one partition's command, not in the message.
    MisnumberBusyItems = "misnumber-busy-items",
    /// The items of a restore or import that an overloaded partition refuses count as written.
    DropRefusedFill = "drop-refused-fill",
    /// A cached read takes the result of a load that began before it.
    ShareOutdatedLoad = "share-outdated-load",
    /// An item that was cached under one promise is served under a stricter one.
    KeepAcrossLevels = "keep-across-levels",
    /// Under the promise `dax`, a write invalidates its item without waiting for a load that is in flight.
    InvalidateDuringLoad = "invalidate-during-load",
    /// A region expires items although another region has not confirmed that time to live is still enabled.
    ExpireWithoutLease = "expire-without-lease",
    /// A table is restored to a time at which its timestamps were ahead of the clock.
    IgnoreClockSkew = "ignore-clock-skew",
}

/// The answers of all partitions, or only the first if `mutant` is active.
pub fn first_only<T>(answers: &[T], mutant: Mutant) -> &[T] {
    if is(mutant) { &answers[..answers.len().min(1)] } else { answers }
}

/// Whether the mistake is to be made here and now.
#[cfg(not(debug_assertions))]
#[inline(always)]
pub const fn is(_mutant: Mutant) -> bool {
    false
}

#[cfg(debug_assertions)]
thread_local!(static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) });

/// Whether the mistake is to be made here and now.
#[cfg(debug_assertions)]
pub fn is(mutant: Mutant) -> bool {
    ACTIVE.get() == Some(mutant)
}

/// From now on this thread makes that mistake, and no other.
#[cfg(debug_assertions)]
pub fn activate(mutant: Option<Mutant>) {
    ACTIVE.set(mutant);
}
