//! Shows that the simulation would notice: the product makes one mistake after the other, until a check fails.
//!
//! Each mistake has a hunt of its own: runs of the swarm with the workloads that show it, from the seed that did when the hunt was
//! written, or a schedule. What showed it is run again without it, and must pass.

use crate::{
    cross_feature,
    run::{RunSettings, run},
    schedules::{self, Played, Schedule},
    swarm::mix,
    throttling,
};
use stator_mutants::Mutant;
use std::{ops::Range, time::Duration};

/// How a mistake is looked for.
#[derive(Clone, Copy, Debug)]
pub enum Hunt {
    /// Runs of the swarm.
    Swarm {
        workloads: &'static [&'static str],
        seconds: u64,
        /// Whether all tables are answered from memory.
        is_accelerated: bool,
        /// The seed that showed it when this was written.
        first: u64,
    },
    /// The mixed seeds that have the workload `cross-feature`, from `first` on.
    Mixed {
        first: u64,
    },
    Schedule(Schedule),
}

/// Seeds of the swarm: so many that others show it, too, when a change of the code has given seeds another meaning.
const SWARM_SEEDS: u64 = 300;

/// The same for mixed seeds with the workload `cross-feature`, which take longer.
const MIXED_SEEDS: usize = 100;

/// Seeds with which a schedule is played.
const SCHEDULE_SEEDS: Range<u64> = 1..13;

/// Letters of what is told of a violation.
const LETTERS_MAX: usize = 200;

/// What showed a mistake.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Catch {
    /// Workloads or schedule.
    pub by: String,
    pub seed: u64,
    /// Runs until then, this one included.
    pub tried: u64,
    /// The first thing that was not true.
    pub violation: String,
}

/// Runs of the swarm with these workloads, from the first seed on.
const fn swarm(workloads: &'static [&'static str], seconds: u64, first: u64) -> Hunt {
    Hunt::Swarm { workloads, seconds, is_accelerated: false, first }
}

/// The same with all tables answered from memory.
const fn accelerated(workloads: &'static [&'static str], seconds: u64, first: u64) -> Hunt {
    Hunt::Swarm { workloads, seconds, is_accelerated: true, first }
}

const INDEXED: Hunt = swarm(&["local-index"], 12, 1);
const COUNTED: Hunt = swarm(&["counter"], 12, 1);
const DELIVERED: Hunt = swarm(&["global-index"], 15, 1);
const TRANSACTED: Hunt = swarm(&["bank", "transact-append"], 15, 1);

/// No workload of the swarm asks for more than a table's capacity.
const THROTTLED: Hunt = Hunt::Schedule(Schedule {
    name: "throttling",
    play: |seed| Played { moments: 1, broken: throttling::violations(seed) },
});

/// The hunt for a mistake.
pub fn hunt_for(mutant: Mutant) -> Hunt {
    match mutant {
        Mutant::ReadOnFollower | Mutant::StrongAsEventual | Mutant::ReplyBeforeApplied | Mutant::LeaveIndexEntry => {
            INDEXED
        }
        Mutant::ReadBeforeOwnTerm => swarm(&["local-index"], 12, 131),
        Mutant::ForgetIds | Mutant::NewIdForEachAttempt | Mutant::AppliedApart => COUNTED,
        Mutant::SkipRowBetweenPages => swarm(&["set"], 12, 1),
        Mutant::PurgeTooEarly => swarm(&[], 12, 34),
        Mutant::SnapshotWithoutTail => swarm(&[], 12, 53),
        Mutant::MoveCursorEarly | Mutant::TrimUnread | Mutant::TakeDeliveryAcrossGap | Mutant::SkipRangeInBackfill => {
            DELIVERED
        }
        Mutant::TakeDeliveryTwice => swarm(&["global-index"], 30, 1),
        Mutant::ClaimNoTokens => swarm(&["bank"], 15, 1),
        Mutant::ThrottleTooLate | Mutant::LendAndKeep => THROTTLED,
        Mutant::SkipChangeRecord | Mutant::ChangeRecordOutsideBatch | Mutant::ChildBeforeParentClosed => {
            swarm(&["stream"], 15, 1)
        }
        Mutant::ResumeTriggerLate | Mutant::MoveTriggerEarly => swarm(&["trigger"], 15, 1),
        Mutant::TtlUnconditional => swarm(&["ttl"], 15, 1),
        Mutant::FinishWithoutExpiry | Mutant::LeaveExpiredEntry | Mutant::FinishFirstEntryOnly => {
            swarm(&["everything"], 15, 1)
        }
        Mutant::StoreOutdated | Mutant::KeepAfterGap | Mutant::AcknowledgeUnconfirmed | Mutant::FillFromFollower => {
            swarm(&["cached"], 15, 1)
        }
        Mutant::StoreThroughIntent => accelerated(&["transact-append"], 15, 37),
        Mutant::KeepPages => accelerated(&["set"], 15, 1),
        // A request must be repeated after its answer was lost, which one seed in fifty or so brings about.
        Mutant::ForgetRequestTokens => swarm(&["bank", "transact-append"], 15, 151),
        Mutant::ReadThroughIntent | Mutant::ReadOldWithoutDecision => swarm(&["bank", "transact-append"], 15, 10),
        Mutant::WriteThroughIntent
        | Mutant::TransactGetThroughIntent
        | Mutant::DecideTwice
        | Mutant::ForgetAborts
        | Mutant::CommitUnprepared
        | Mutant::DropIntentsAtRestart
        | Mutant::FinishBeforeDecision
        | Mutant::ForgetBeforeFinished
        | Mutant::DropOldIntents
        | Mutant::ReadOnce => TRANSACTED,
        other => match first_mixed_seed(other) {
            Some(first) => Hunt::Mixed { first },
            None => schedule_for(other).map_or(swarm(&[], 12, 1), Hunt::Schedule),
        },
    }
}

/// The mixed seed that showed a mistake of regions, backups or the cache when this was written.
fn first_mixed_seed(mutant: Mutant) -> Option<u64> {
    Some(match mutant {
        Mutant::ActivateByOnePartition | Mutant::DropBusyItems => 5,
        Mutant::ResumeCopyAtNextToken | Mutant::KeepAcrossLevels => 15,
        Mutant::ResumeAtNextFile => 25,
        Mutant::ExpireWithoutLease | Mutant::RestoreByOnePartition => 32,
        Mutant::DropRefusedFill | Mutant::ResumeImportLate | Mutant::ResumeExportAtPartition => 43,
        Mutant::SealByOnePartition => 50,
        Mutant::IgnoreClockSkew => 64,
        Mutant::InvalidateDuringLoad => 77,
        Mutant::MisnumberBusyItems => 92,
        Mutant::LeaveByOnePartition => 320,
        Mutant::ShareOutdatedLoad => 677,
        _ => return None,
    })
}

/// The schedule that shows a mistake, if chance hardly does.
fn schedule_for(mutant: Mutant) -> Option<Schedule> {
    Some(match mutant {
        Mutant::AcknowledgeBeforeSync => schedules::LOST_POWER,
        Mutant::VoteAfterRestart => schedules::RESTARTED_VOTER,
        Mutant::LeaseWithoutMargin => schedules::SLOW_CLOCK,
        Mutant::LeaseForEver => schedules::STANDSTILL,
        Mutant::LeaseInTransfer => schedules::HAND_OVER,
        Mutant::LeaseAsleep => schedules::SLEEPING_GROUP,
        Mutant::SpeakUnheard => schedules::DEAF_LEADER,
        Mutant::WaitForFormerLeader => schedules::MUTE_LEADER,
        Mutant::RefuseWithoutLease => schedules::REFUSAL,
        Mutant::EvaluateBeforeOwnTerm => schedules::NEW_LEADER,
        Mutant::RemoveAtOnce | Mutant::NeverShrink => schedules::HASTY_OPERATOR,
        Mutant::PurgeUnderSnapshot => schedules::SNAPSHOT_UNDER_WRITES,
        Mutant::NoVoteWhileInstalling => schedules::VOTER_WITHOUT_STATE,
        Mutant::ReadBeforeCaughtUp => schedules::RETURNING_READER,
        Mutant::ReadDroppedRows | Mutant::ReopenRemoved => schedules::DROPPED_REPLICA,
        Mutant::IgnoreStall => schedules::STALLED_DISK,
        Mutant::TrustOwnClock => schedules::WRONG_CLOCK,
        Mutant::TransferBesideChange => schedules::SUCCESSOR_DROPPED,
        Mutant::ChangeToDeadVoters => schedules::DEATH_WHILE_LEAVING,
        Mutant::WaitForOwnCatalog => schedules::FORGOTTEN_CLUSTER,
        Mutant::RefuseByOldCopy => schedules::OLD_COPY_OF_INDEX,
        Mutant::SuccessorAsleep => schedules::SLEEPING_SUCCESSOR,
        Mutant::FollowOldPlan => schedules::LATE_PLAN,
        Mutant::BelieveLateReport => schedules::LATE_REPORT,
        Mutant::ReportWhenDeposed => schedules::DEPOSED_REPORTER,
        Mutant::MergeAllOrNothing => schedules::REGION_OVERFLOWS,
        Mutant::BirthByClock => schedules::CLOCKS_SET_BACK,
        Mutant::SweepOldestOnly => schedules::SICK_HOME,
        Mutant::SkipTermGuard => schedules::OTHER_TERM,
        Mutant::SkipPredecessorCheck => schedules::LOST_PREDECESSOR,
        Mutant::MissingAsEver => schedules::PASSED_BATON,
        Mutant::ReadOldWithoutLookingAgain => schedules::FORGOTTEN_COMMIT,
        Mutant::MergeByArrival
        | Mutant::StampOnArrival
        | Mutant::ForgetDeletes
        | Mutant::DropTombstonesEarly
        | Mutant::CountUnsentAsSent => schedules::REGIONS,
        Mutant::StampByOwnClock => schedules::REGION_AHEAD,
        Mutant::LentFromAnswer => schedules::LATE_LOAN,
        Mutant::ForgetLent => schedules::RESTARTED_LENDER,
        Mutant::KeepMissing => schedules::MISSING_ITEM,
        Mutant::CountFailedUpload | Mutant::LogOnlyToCut => schedules::FAILING_STORE,
        Mutant::SettleThroughIntents | Mutant::StopAtFirstLater | Mutant::CommitAtPrepare => {
            schedules::CUT_IN_TRANSACTION
        }
        Mutant::CutWithoutLifting => schedules::CUT_AHEAD,
        Mutant::FillAfterSeal | Mutant::BreakForDeletedBackup => schedules::LATE_RESTORER,
        Mutant::EndBeforeRestore => schedules::RESTORE_AT_ROLL_OVER,
        _ => return None,
    })
}

/// Hunts a mistake, and shows that the mistake alone is what was caught. An error says how it survived.
pub fn hunt(mutant: Mutant) -> Result<Catch, String> {
    let hunt = hunt_for(mutant);
    let seeds = hunt.seeds();
    for (tried, &seed) in (1..).zip(&seeds) {
        stator_mutants::activate(Some(mutant));
        let caught = hunt.run(seed);
        stator_mutants::activate(None);
        let Some((by, violation)) = caught else { continue };
        if let Some((_, sound)) = hunt.run(seed) {
            return Err(format!("seed {seed} fails without it as well: {sound}"));
        }
        return Ok(Catch { by, seed, tried, violation });
    }
    Err(format!("{} seeds of {hunt:?} did not show it", seeds.len()))
}

impl Hunt {
    fn seeds(&self) -> Vec<u64> {
        match *self {
            Hunt::Swarm { first, .. } => (first..first + SWARM_SEEDS).collect(),
            Hunt::Mixed { first } => {
                let settings = RunSettings::default();
                (first..).filter(|seed| mix(*seed, &settings).has(cross_feature::NAME)).take(MIXED_SEEDS).collect()
            }
            Hunt::Schedule(_) => SCHEDULE_SEEDS.collect(),
        }
    }

    /// What caught it with this seed, and the first line of what was not true.
    fn run(&self, seed: u64) -> Option<(String, String)> {
        let (by, broken) = match *self {
            Hunt::Swarm { workloads, seconds, is_accelerated, .. } => {
                let settings = RunSettings {
                    torment: Duration::from_secs(seconds),
                    workloads: workloads.to_vec(),
                    is_accelerated,
                    ..RunSettings::default()
                };
                let outcome = run(seed, &settings);
                (outcome.workloads.join(", "), outcome.violations)
            }
            Hunt::Mixed { .. } => return swarm(&[], 15, seed).run(seed),
            Hunt::Schedule(Schedule { name, play }) => (format!("schedule {name}"), play(seed).broken),
        };
        let violation = broken.into_iter().next()?;
        Some((by, violation.lines().next().unwrap_or_default().chars().take(LETTERS_MAX).collect()))
    }
}
