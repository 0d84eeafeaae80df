//! The balancer's proposals, and the order of the rules that make them.

use crate::{Mode, leaders, repair, replicas, resize, round::Round, streams};
use stator_catalog::MembershipProposal;
use stator_item::{KeyPosition, NodeId, PartitionId};

/// One action that brings the cluster closer to the desired placement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Move {
    /// Add missing replicas, or replace those of lost and leaving nodes. The caller first records the change in the
    /// catalog and then carries it out in the Raft group.
    Members(MembershipProposal),
    /// Roll back the partition's pending membership change, or resume it if it is being rolled back. This is done only
    /// after the change or rollback in progress has been attempted.
    Reverse {
        /// The partition whose membership change is reversed.
        partition: PartitionId,
    },
    /// Move one replica of a healthy partition to another node.
    Exchange(Exchange),
    /// Transfer the partition's leadership.
    Leader {
        /// The partition whose leadership is transferred.
        partition: PartitionId,
        /// The node of the new leader.
        to: NodeId,
        /// The rule that asks for the transfer.
        reason: Reason,
    },
    /// Split a partition.
    Split {
        /// The partition to split.
        partition: PartitionId,
        /// The partition's current epoch.
        epoch: u64,
        /// The first token of the right successor.
        cut: KeyPosition,
        /// The rule that asks for the split.
        reason: Reason,
    },
    /// Merge two adjacent partitions that are on the same nodes.
    Merge {
        /// The partition with the lower tokens.
        left: PartitionId,
        /// The partition with the higher tokens.
        right: PartitionId,
    },
}

/// A membership change that replaces one voter.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Exchange {
    /// The change to record in the catalog.
    pub proposal: MembershipProposal,
    /// The node that loses its replica.
    pub from: NodeId,
    /// The node that gets a replica.
    pub to: NodeId,
    /// If `from` leads the partition, the node to which it must transfer the leadership first.
    pub interim_leader: Option<NodeId>,
    /// The rule that asks for the move.
    pub reason: Reason,
}

/// The rule behind a move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// Two replicas share a zone, although another zone has a node for one of them.
    Zone,
    /// A disk or a node's stream quota is nearly full.
    Disk,
    /// The load is uneven, or a partition is hot.
    Load,
    /// The stored bytes are uneven, or a partition is large.
    Size,
    /// The number of replicas or leaders is uneven.
    Count,
    /// The leadership follows a replica that has moved.
    Follow,
    /// The zones are distant, and the partition's requests come from another one than its leader's.
    Origin,
    /// The partition is to merge with the given one, and must first be on the same nodes.
    Merge(PartitionId),
}

/// Returns the moves to start now, most urgent first. `mode` selects the optional rules of this round.
pub(crate) fn moves(mut round: Round<'_>, mode: Mode) -> Vec<Move> {
    repair::reverse_stalled(&mut round);
    repair::repair(&mut round);
    leaders::follow_replicas(&mut round);
    replicas::separate_zones(&mut round, mode);
    leaders::follow_requests(&mut round);
    if mode >= Mode::Moves {
        replicas::relieve_disks(&mut round);
        streams::relieve_quotas(&mut round);
        if mode == Mode::All {
            resize::split(&mut round);
        }
        leaders::balance_load(&mut round);
        replicas::balance(&mut round);
    }
    if mode == Mode::All && round.is_quiet() {
        resize::merge(&mut round);
    }
    leaders::balance_count(&mut round);
    round.moves
}
