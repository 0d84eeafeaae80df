//! Mutant tests, which show that the simulation detects bugs. Each test enables one deliberate bug (a mutant) and runs
//! seeds until a check fails.
//!
//! Each mutant has its own test: either a scenario, or random runs with suitable workloads, starting at the seed that
//! caught the mutant when the test was written. The failing run is then repeated without the mutant, and must pass.

use crate::{
    cross_feature,
    run::{RunSettings, run},
    scenarios::{self, Scenario, ScenarioResult},
    swarm::mix,
    throttling, user_pools,
};
use stator_mutants::Mutant;
use std::{ops::Range, time::Duration};

/// The simulation runs that are expected to detect a deliberately injected bug (a mutant).
#[derive(Clone, Copy, Debug)]
pub enum MutantTest {
    /// Random runs with the given workloads.
    Swarm {
        workloads: &'static [&'static str],
        seconds: u64,
        /// Whether reads of all tables are served from the cache.
        is_accelerated: bool,
        /// The first seed to try. It caught the mutant when the test was written.
        first: u64,
    },
    /// Random runs of the `cross-feature` workload. Tries seeds from `first` on, and skips those that pick another
    /// workload.
    Mixed {
        first: u64,
    },
    Scenario(Scenario),
}

/// Number of seeds to try in random runs. A code change can alter what each seed does, so the number is large enough
/// that some seed still catches the mutant.
const SWARM_SEEDS: u64 = 300;

/// Number of seeds with the workload `cross-feature` to try. It is lower, because these runs take longer.
const MIXED_SEEDS: usize = 100;

/// The seeds to try for a mutant that a scenario catches.
const SCENARIO_SEEDS: Range<u64> = 1..13;

/// Maximum length of a reported violation, in characters.
const VIOLATION_CHARS_MAX: usize = 200;

/// The run that caught a mutant.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Detection {
    /// The names of the run's workloads, or of its scenario.
    pub by: String,
    pub seed: u64,
    /// Number of runs tried, including the one that caught the mutant.
    pub tried: u64,
    /// The first violation that the run reported.
    pub violation: String,
}

/// Returns a mutant test of random runs with these workloads, starting at seed `first`.
const fn swarm(workloads: &'static [&'static str], seconds: u64, first: u64) -> MutantTest {
    MutantTest::Swarm { workloads, seconds, is_accelerated: false, first }
}

/// Like `swarm`, but with reads of all tables served from the cache.
const fn accelerated(workloads: &'static [&'static str], seconds: u64, first: u64) -> MutantTest {
    MutantTest::Swarm { workloads, seconds, is_accelerated: true, first }
}

const INDEXED: MutantTest = swarm(&["local-index"], 12, 1);
const COUNTED: MutantTest = swarm(&["counter"], 12, 1);
const DELIVERED: MutantTest = swarm(&["global-index"], 15, 1);
const TRANSACTED: MutantTest = swarm(&["bank", "transact-append"], 15, 1);

/// The test for deliberate throttling bugs (mutants). They need their own test, because no workload of the random runs
/// exceeds a table's capacity.
const THROTTLED: MutantTest = MutantTest::Scenario(Scenario {
    name: "throttling",
    run: |seed| ScenarioResult { checks: 1, violations: throttling::violations(seed) },
});

/// Returns the test that should catch `mutant`.
pub fn test_for(mutant: Mutant) -> MutantTest {
    match mutant {
        Mutant::ReadOnFollower
        | Mutant::StrongAsEventual
        | Mutant::ReplyBeforeApplied
        | Mutant::KeepStaleIndexEntry => INDEXED,
        Mutant::SkipDeduplication | Mutant::NewIdForEachAttempt | Mutant::AppliedIndexBeforeRows => COUNTED,
        Mutant::SkipRowBetweenPages => swarm(&["set"], 12, 1),
        Mutant::AdvanceCursorEarly
        | Mutant::TrimUnread
        | Mutant::ApplyDeliveryAfterGap
        | Mutant::SkipRangeInBackfill => DELIVERED,
        Mutant::SkipRequestTokenClaim => swarm(&["bank"], 15, 1),
        Mutant::ThrottleTooLate | Mutant::GrantAndKeepCapacity => THROTTLED,
        Mutant::SkipChangeRecord | Mutant::ChangeRecordOutsideBatch | Mutant::ChildBeforeParentClosed => {
            swarm(&["stream"], 15, 1)
        }
        Mutant::ResumeTriggerLate | Mutant::CheckpointTriggerEarly => swarm(&["trigger"], 15, 1),
        Mutant::TtlUnconditional => swarm(&["ttl"], 15, 1),
        Mutant::CommitSkipsTtlIndex | Mutant::KeepExpiredIndexEntry | Mutant::FinishFirstEntryOnly => {
            swarm(&["everything"], 15, 1)
        }
        Mutant::CacheStaleLoad
        | Mutant::KeepCacheAfterGap
        | Mutant::AcknowledgeBeforeInvalidation
        | Mutant::FillCacheFromFollower => swarm(&["cached"], 15, 1),
        Mutant::CacheIgnoresIntent => accelerated(&["transact-append"], 15, 83),
        Mutant::KeepStaleQueryPages => accelerated(&["set"], 15, 1),
        Mutant::ReadIgnoresIntent | Mutant::ReadOldWithoutDecision => swarm(&["bank", "transact-append"], 15, 10),
        Mutant::WriteIgnoresIntent
        | Mutant::TransactGetIgnoresIntent
        | Mutant::DecideTwice
        | Mutant::ForgetAborts
        | Mutant::CommitUnprepared
        | Mutant::DropIntentsAtRestart
        | Mutant::FinishBeforeDecision
        | Mutant::ForgetBeforeFinished
        | Mutant::DropOldIntents
        | Mutant::SkipReadValidation => TRANSACTED,
        Mutant::ClaimAliasWithoutFencing => swarm(&[user_pools::NAME], 15, 1),
        other => match first_mixed_seed(other) {
            Some(first) => MutantTest::Mixed { first },
            None => scenario_for(other).map_or(swarm(&[], 12, 1), MutantTest::Scenario),
        },
    }
}

/// Returns the seed with which the `cross-feature` workload detected `mutant` when that mutant's test was written.
/// Covers the mutants (deliberate bugs) in replication and the cache.
fn first_mixed_seed(mutant: Mutant) -> Option<u64> {
    Some(match mutant {
        Mutant::ActivateAfterFirstPartition | Mutant::IgnoreCacheConsistencyLevel => 25,
        Mutant::DropBusyItems => 32,
        Mutant::ResumeCopyAtNextToken => 15,
        _ => return None,
    })
}

/// Returns the scenario that catches `mutant`, if random runs are unlikely to catch it.
fn scenario_for(mutant: Mutant) -> Option<Scenario> {
    Some(match mutant {
        Mutant::AcknowledgeBeforeSync => scenarios::LOST_POWER,
        Mutant::VoteAfterRestart => scenarios::RESTARTED_VOTER,
        Mutant::LeaseWithoutMargin => scenarios::SLOW_CLOCK,
        Mutant::LeaseNeverExpires => scenarios::PAUSED_LEADER,
        Mutant::LeaseDuringTransfer => scenarios::LEADERSHIP_TRANSFER,
        Mutant::LeaseWhileQuiescent => scenarios::QUIESCENT_GROUP,
        Mutant::SkipCheckQuorum => scenarios::LEADER_CANNOT_RECEIVE,
        Mutant::WaitForFormerLeader => scenarios::LEADER_CANNOT_SEND,
        Mutant::RefuseWithoutLease => scenarios::STALE_REFUSAL,
        Mutant::EvaluateBeforeOwnTerm => scenarios::NEW_LEADER,
        Mutant::RemoveWithoutDraining | Mutant::KeepRemovedVoters => scenarios::RAPID_NODE_REMOVAL,
        Mutant::PurgeDuringSnapshot => scenarios::SNAPSHOT_UNDER_WRITES,
        Mutant::PurgeTooEarly => scenarios::KILL_AFTER_PURGE,
        Mutant::TruncateSnapshot => scenarios::SNAPSHOT_OF_MANY_CHUNKS,
        Mutant::NoVoteWhileInstalling => scenarios::VOTER_WITHOUT_STATE,
        Mutant::ReadBeforeCaughtUp => scenarios::RETURNING_READER,
        Mutant::ReadDroppedRows | Mutant::ReopenRemoved => scenarios::DROPPED_REPLICA,
        Mutant::IgnoreStall => scenarios::STALLED_DISK,
        Mutant::TrustOwnClock => scenarios::WRONG_CLOCK,
        Mutant::FailOverloadedEntityWrite => scenarios::OVERLOADED_SHARDS,
        Mutant::TransferDuringMembershipChange => scenarios::SUCCESSOR_DROPPED,
        Mutant::ChangeToDeadVoters => scenarios::CRASH_DURING_REMOVAL,
        Mutant::WaitForOwnCatalog => scenarios::STALE_BOOTSTRAP_NODE,
        Mutant::RefuseFromStaleCatalog => scenarios::STALE_CATALOG_INDEX,
        Mutant::SuccessorStaysQuiescent => scenarios::QUIESCENT_SUCCESSOR,
        Mutant::FollowStalePlan => scenarios::LATE_PLAN,
        Mutant::AcceptStaleReport => scenarios::LATE_REPORT,
        Mutant::ReportWhenDeposed => scenarios::DEPOSED_REPORTER,
        Mutant::MergeAllOrNothing => scenarios::REGION_QUEUE_OVERFLOW,
        Mutant::MisnumberBusyItems => scenarios::REGION_LOCKED_ITEM,
        Mutant::StartTsFromClockOnly => scenarios::CLOCKS_SET_BACK,
        Mutant::RecoverOldestOnly => scenarios::HOME_PARTITION_DOWN,
        Mutant::SkipTermGuard => scenarios::OTHER_TERM,
        Mutant::SkipPredecessorCheck => scenarios::LOST_PREDECESSOR,
        Mutant::ConstantMissingVersion => scenarios::TRANSACT_GET_RACE,
        Mutant::ReadOldWithoutRecheck => scenarios::FORGOTTEN_COMMIT,
        Mutant::MergeByArrival | Mutant::TimestampOnArrival | Mutant::SkipTombstones | Mutant::CountUnsentAsSent => {
            scenarios::REGIONS
        }
        Mutant::TimestampFromOwnClock => scenarios::REGION_CLOCK_AHEAD,
        Mutant::WatermarkSkipsPredecessor => scenarios::REGION_SPLIT,
        Mutant::TriggerSkipsPredecessor => scenarios::TRIGGER_SPLIT,
        Mutant::CacheLeaseFromResponse => scenarios::LATE_CACHE_LEASE,
        Mutant::ForgetCacheLeases => scenarios::RESTART_DURING_CACHE_LEASE,
        Mutant::CoalesceStaleLoad | Mutant::InvalidateDuringLoad => scenarios::SLOW_CACHE_LOAD,
        Mutant::LeaveAfterFirstPartition => scenarios::REGION_PARTITION_BEHIND,
        Mutant::ExpireWithoutLease => scenarios::REGION_TTL_DISABLED,
        Mutant::KeepNegativeEntry => scenarios::MISSING_ITEM,
        Mutant::ReadBeforeOwnTerm => scenarios::NEW_LEADER_READ,
        Mutant::ApplyDeliveryTwice => scenarios::LATE_DELIVERY,
        Mutant::ForgetRequestTokens => scenarios::RETRY_AFTER_RESIZE,
        Mutant::FinishFirstSuccessorOnly => scenarios::SPLIT_BEFORE_FINISH,
        Mutant::DeliverBeforePredecessor => scenarios::INDEX_SUCCESSOR_AHEAD,
        Mutant::DeliverByToken => scenarios::INDEX_MERGES_DURING_DELIVERY,
        _ => return archive_scenario_for(mutant).or(application_scenario_for(mutant)),
    })
}

/// Like [`scenario_for`], for the mutants in buckets and user pools.
fn application_scenario_for(mutant: Mutant) -> Option<Scenario> {
    Some(match mutant {
        Mutant::CommitIntoDeletedBucket => scenarios::BUCKET_DELETION,
        Mutant::CommitWithoutPrecondition
        | Mutant::CollectNamedBlobs
        | Mutant::CollectBackedUpBlobs
        | Mutant::KeepPartsOfEndedUpload => scenarios::OBJECT_COLLECTION,
        Mutant::KeepRedeemedCode
        | Mutant::AcceptUsedChallenge
        | Mutant::UnreadableSessionIsMissing
        | Mutant::IgnoreFailedSignOut => scenarios::USER_POOL_OUTAGE,
        _ => return None,
    })
}

/// Like [`scenario_for`], for the mutants in backups, restores, exports and imports.
fn archive_scenario_for(mutant: Mutant) -> Option<Scenario> {
    Some(match mutant {
        Mutant::CountFailedUpload | Mutant::ReplayOnlyToBarrier => scenarios::FAILING_STORE,
        Mutant::ResolvedTsIgnoresIntents | Mutant::StopReplayAtFirstLaterChange | Mutant::CommitAtPrepare => {
            scenarios::BARRIER_IN_TRANSACTION
        }
        Mutant::BarrierWithoutAdvancingClock => scenarios::BARRIER_AHEAD,
        Mutant::FillAfterSeal | Mutant::BreakChainForDeletedBackup => scenarios::PAUSED_RESTORE,
        Mutant::EndChainBeforeRestore => scenarios::RESTORE_AT_ROLL_OVER,
        Mutant::SplitDropsChains | Mutant::RewriteManifestFromSuccessors => scenarios::RESTORES_ACROSS_RESIZES,
        Mutant::ArchiveBeforePredecessors | Mutant::KeepChainInRetiredPartition => scenarios::ARCHIVE_BEHIND_SPLIT,
        Mutant::StartChainDuringResize | Mutant::ResizeDuringBaseSnapshot => scenarios::CHAIN_START_DURING_SPLIT,
        Mutant::RetiredPartitionResolvesBarrier => scenarios::SPLIT_AT_BARRIER,
        Mutant::IgnoreForeignLogEnd => scenarios::END_MARKERS,
        Mutant::IgnoreClockSkew => scenarios::ARCHIVE_CLOCKS_AHEAD,
        Mutant::RestoreAfterFirstPartition => scenarios::PARTITION_BEHIND,
        Mutant::ResumeExportAtPartition => scenarios::RESUMED_EXPORT,
        Mutant::BuildWithoutLogPurge | Mutant::BuildWithoutBackfill | Mutant::FinishRestoreWithOneVoter => {
            scenarios::INTERRUPTED_BUILD
        }
        Mutant::ResumeAtNextFile => scenarios::REPARTITIONED_BUILD,
        Mutant::DropRefusedFill | Mutant::SealAfterFirstPartition => scenarios::OVERLOADED_RESTORE,
        Mutant::ResumeImportLate => scenarios::LONG_IMPORT,
        _ => return None,
    })
}

/// Runs a mutant's test until a seed fails, and verifies that this seed passes without the mutant. The error explains
/// why the mutant survived.
pub fn test_mutant(mutant: Mutant) -> Result<Detection, String> {
    let test = test_for(mutant);
    let seeds = test.seeds();
    for (tried, &seed) in (1..).zip(&seeds) {
        stator_mutants::activate(Some(mutant));
        let caught = test.run(seed);
        stator_mutants::activate(None);
        let Some((by, violation)) = caught else { continue };
        if let Some((_, baseline_violation)) = test.run(seed) {
            return Err(format!("seed {seed} also fails without the mutant: {baseline_violation}"));
        }
        return Ok(Detection { by, seed, tried, violation });
    }
    Err(format!("{} seeds of {test:?} did not catch the mutant", seeds.len()))
}

impl MutantTest {
    fn seeds(&self) -> Vec<u64> {
        match *self {
            MutantTest::Swarm { first, .. } => (first..first + SWARM_SEEDS).collect(),
            MutantTest::Mixed { first } => {
                let settings = RunSettings::default();
                (first..).filter(|seed| mix(*seed, &settings).has(cross_feature::NAME)).take(MIXED_SEEDS).collect()
            }
            MutantTest::Scenario(_) => SCENARIO_SEEDS.collect(),
        }
    }

    /// Runs one seed. If it fails, returns the name of its workloads or scenario, and the first line of the first
    /// violation.
    fn run(&self, seed: u64) -> Option<(String, String)> {
        let (by, violations) = match *self {
            MutantTest::Swarm { workloads, seconds, is_accelerated, .. } => {
                let settings = RunSettings {
                    fault_duration: Duration::from_secs(seconds),
                    workloads: workloads.to_vec(),
                    is_accelerated,
                    // Resizes make runs slower, and make the states that these mutants need rarer.
                    forces_resizes: false,
                    ..RunSettings::default()
                };
                let outcome = run(seed, &settings);
                (outcome.workloads.join(", "), outcome.violations)
            }
            MutantTest::Mixed { .. } => return swarm(&[], 15, seed).run(seed),
            MutantTest::Scenario(Scenario { name, run }) => (format!("scenario {name}"), run(seed).violations),
        };
        let violation = violations.into_iter().next()?;
        Some((by, violation.lines().next().unwrap_or_default().chars().take(VIOLATION_CHARS_MAX).collect()))
    }
}
