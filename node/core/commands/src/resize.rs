//! Commands that split and merge partitions.

use crate::{Command, ask::impl_ask, items::IndexCount, streams::DescribeShardsUnlessRetired};
use serde::{Deserialize, Serialize};
use stator_catalog::{MappingId, ResizePlan, archive::ChainId};
use stator_item::{PartitionId, RegionId, TableId};
use std::sync::Arc;

/// A step of a resize, sent to one of its sources. It is idempotent, and its reply is the phase after the step.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Resize {
    /// Stops purging the Raft log, so that every member can reach `Retire` without a snapshot. Has no effect if the
    /// plan was cancelled.
    Prepare(ResizePlan),
    /// Hands the partition's range over to the successors of the prepared plan with this id.
    Retire(PartitionId),
    /// Ensures that the plan with this id never retires the partition, unless it already has.
    Cancel(PartitionId),
}

/// How far a partition is on its way to retirement.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Phase {
    /// No plan is prepared.
    #[default]
    Idle,
    /// The partition serves requests, and the plan may retire it.
    Prepared(Arc<ResizePlan>),
    /// The plan's successors own the partition's range. This phase is final.
    Retired(Arc<ResizePlan>),
}

impl Phase {
    /// Returns whether the plan with this id is prepared.
    pub fn is_prepared_for(&self, id: PartitionId) -> bool {
        matches!(self, Phase::Prepared(plan) if plan.id() == id)
    }

    /// Returns whether the partition is retired.
    pub fn is_retired(&self) -> bool {
        matches!(self, Phase::Retired(_))
    }
}

/// Reads a partition's [`ResizeStatus`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DescribeResize;

/// The reply to [`DescribeResize`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ResizeStatus {
    /// The partition's phase.
    pub phase: Phase,
    /// An encoding of the table settings that the partition has applied. Two sources merge only if theirs are equal.
    pub settings: Vec<u8>,
}

/// A consumer of a retired partition's change log. As a command, it reads whether the partition is retired and the
/// consumer has processed all its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Drain {
    /// The deliveries to a global index.
    Index(TableId),
    /// An event source mapping.
    Mapping(MappingId),
    /// The replication to another region.
    Region(RegionId),
    /// All consumers, so that the partition may be deleted.
    All,
    /// The upload to a backup chain.
    Chain(ChainId),
    /// The table's streaming destination.
    Destination,
}

/// Replaces a successor's estimated counts with exact ones, once. Holds the exact counts minus the estimates at one
/// point in time, as wrapping differences.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CorrectCounts(pub Vec<IndexCount>);

impl_ask!(Resize, Phase(Phase));
impl_ask!(DescribeResize, Resize(ResizeStatus));
impl_ask!(Drain, Drained(bool));
impl_ask!(CorrectCounts, Done);

impl Command {
    /// Returns whether a retired partition executes the command, because it concerns only the change log and its
    /// consumers. All other commands get [`Refusal::Retired`](crate::Refusal::Retired).
    pub fn is_served_when_retired(&self) -> bool {
        matches!(
            self,
            Command::Resize(_)
                | Command::DescribeResize(_)
                | Command::IsDrained(_)
                | Command::DescribeArchiveLog(_)
                | Command::ReadChanges(_)
                | Command::MoveChain(_)
                | Command::Close(_)
                | Command::TrimGaps(_)
                | Command::DescribeShards(_)
                | Command::FindRecord(_)
                | Command::ReadShard(_)
                | Command::MaintainStreams(_)
                | Command::AddSegment(_)
                | Command::StartTrigger(_)
                | Command::ChangeTrigger(_)
                | Command::DescribeTrigger(_)
                | Command::Replicate(_)
                | Command::ReadRegionFeed(_)
                | Command::ReadChangeBatch(_)
                | Command::MoveRegionFeed(_)
                | Command::ReleaseLog(_)
                | Command::DescribeRegionFeeds(_)
                | Command::ReadFeed(_)
                | Command::MoveFeed(_)
                | Command::ChangeDestination(_)
                | Command::ReadDestination(_)
        )
    }

    /// Returns the variant of the command that a retired partition refuses, if it has one.
    pub fn unless_retired(self) -> Option<Command> {
        match self {
            Command::DescribeShards(describe) => Some(DescribeShardsUnlessRetired(describe).into()),
            _ => None,
        }
    }

    /// Returns whether the command changes table settings, which all partitions of a table must share.
    pub fn changes_settings(&self) -> bool {
        matches!(
            self,
            Command::Describe(_)
                | Command::Replicate(_)
                | Command::RetainChains(_)
                | Command::FenceWrites(_)
                | Command::Follow(_)
                | Command::Close(_)
        )
    }
}
