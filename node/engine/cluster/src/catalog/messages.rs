//! The requests and responses that nodes exchange on `Service::Catalog`.

use crate::{
    impairments::{DiskReport, Impairment},
    recovery::{Inventory, StoredReplicas},
};
use serde::{Deserialize, Serialize};
use stator_balancer::{
    report::{LoadReport, LoadRequest},
    status::BalancerStatus,
};
use stator_capacity::{
    insights::Contributor,
    throttle::{CapacityGrant, Pool},
};
use stator_catalog::{
    CatalogRefusal, Change, Member, NodeInfo, Outcome,
    sync::{Changes, Piece, Version},
};
use stator_format::{Record, first_version};
use stator_item::{NodeId, PartitionId, TableId};
use stator_replica::ConsumedHalfUnits;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

first_version!(4, Message => "request between nodes", Answer => "response between nodes");
first_version!(1, Report => "node report");

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Applies a catalog change, if the receiver leads the catalog.
    Change(Box<Change>),
    /// Requests the current catalog revision. The receiver first confirms that it still leads the catalog.
    Revision,
    /// Long-polls for the whole catalog, at a revision above `newer_than`. A large catalog is answered with its first
    /// piece.
    Watch { newer_than: u64 },
    /// Checks whether the receiver is alive.
    Heartbeat,
    /// Requests a report of the replicas that run on the receiver.
    Report,
    /// Changes the members of a partition's Raft group, if the receiver leads the partition.
    ChangeMembers { partition: PartitionId, members: Vec<Member> },
    /// Transfers the leadership of a partition to the node `to`, if the receiver leads the partition.
    TransferLeadership { partition: PartitionId, to: NodeId },
    /// Requests the most accessed keys of a table or global index on the receiver (Contributor Insights).
    Insights { table_id: TableId },
    /// Requests a grant of table capacity that the receiver's partitions do not use.
    GrantCapacity { table_id: TableId, pool: Pool, shortfall: CapacityGrant },
    /// Requests the capacity that each table and index has consumed on the receiver.
    Consumed,
    /// Requests the list of the receiver's replicas and their state, for `stator recover`.
    Inventory,
    /// Makes a replica on the receiver the only member of its Raft group, for `stator recover`.
    RestartAsSoleMember { replica: stator_item::ReplicaId },
    /// Requests the progress of the snapshots that the receiver sends for planned membership changes.
    SnapshotProgress,
    /// Requests the receiver's health report. If `probe` is set, the receiver also tests access to the backup archive.
    Health { probe: bool },
    /// Asks a member of a split's or merge's source to get ready for its retirement.
    GetReadyToResize { source: PartitionId, plan: PartitionId },
    /// Asks whether the receiver's replica of a retired partition has passed its rows on.
    HasReleasedRows { partition: PartitionId },
    /// Long-polls for the catalog's changes after the version `since`, and for the digest of their result if
    /// `with_digest` is set. Answered like `Watch` if the receiver lacks those changes.
    WatchChanges { since: Version, with_digest: bool },
    /// Requests the piece at the byte `offset` of the catalog snapshot with this digest.
    CatalogPiece { digest: u128, offset: u64 },
    /// Requests the receiver's load report.
    Load(LoadRequest),
    /// Requests the balancer's status.
    BalancerStatus,
    /// Requests the index of the last entry that the receiver's replica has applied.
    AppliedIndex { partition: PartitionId },
    /// Requests the claims and states of the receiver's replicas, for `stator recover`.
    Claims,
    /// Requests samples of the receiver's history for the web console.
    History(bytes::Bytes),
    /// Asks the receiver to have the catalog mark all replicas of the sender, whose data is damaged, as lost.
    Rebuild(NodeInfo),
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The outcome of a catalog change, and a catalog revision that includes the change.
    Changed {
        outcome: Result<Outcome, CatalogRefusal>,
        revision: u64,
    },
    Revision(u64),
    Catalog(Option<Vec<u8>>),
    Report(#[serde(with = "stator_format::versioned")] Report),
    Done,
    /// The receiver is not the leader. The sender should retry on `leader`, if it is set.
    NotLeader {
        leader: Option<NodeId>,
    },
    /// The receiver could not execute the request now, for the given reason.
    Failed(String),
    Insights(Vec<Contributor>),
    CapacityGranted(CapacityGrant),
    Consumed(BTreeMap<TableId, ConsumedHalfUnits>),
    /// The node is alive and has this revision of the catalog.
    Heartbeat {
        revision: u64,
        /// The node's wall clock, in milliseconds since 1970.
        wall_ms: u64,
        /// The cluster time (the median of the nodes' clocks) in milliseconds since 1970, if the node knows it.
        cluster_ms: Option<u64>,
        accelerator: Option<SocketAddr>,
        impairments: BTreeSet<Impairment>,
        /// The tables that have used up their share of the node's stream quota.
        full_streams: BTreeSet<TableId>,
        disk: DiskReport,
    },
    Inventory(Inventory),
    /// The bytes that each replica has received in its current snapshot transfer.
    SnapshotProgress(BTreeMap<stator_item::ReplicaId, u64>),
    /// The encoded health report, or `None` if the node is still starting.
    Health(Option<bytes::Bytes>),
    CatalogChanges(#[serde(with = "stator_format::versioned")] Changes),
    CatalogPiece(#[serde(with = "stator_format::versioned")] Piece),
    /// `None` if the node could not measure its load in time.
    Load(Option<LoadReport>),
    /// `None` unless the node leads the catalog.
    BalancerStatus(Option<Box<BalancerStatus>>),
    /// `None` if the replica is not running.
    AppliedIndex(Option<u64>),
    Claims(StoredReplicas),
    /// An inventory without the bytes of its large catalog, and the first piece of those.
    InventoryWithPiece(Inventory, #[serde(with = "stator_format::versioned")] Piece),
    /// The encoded samples, or `None` if the node is still starting or cannot decode the request.
    History(Option<bytes::Bytes>),
}

/// A node's report about itself and its replicas.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub replicas: Vec<ReplicaReport>,
    /// Size of the node's Raft log on disk, in bytes.
    pub log_bytes: u64,
    /// Size of the node's rows on disk, in bytes.
    pub rows_bytes: u64,
    pub version: String,
}

/// The status of one replica, as reported by the node that hosts it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub partition: PartitionId,
    pub replica: stator_item::ReplicaId,
    pub leads: bool,
    pub term: u64,
    pub quiescent: bool,
    pub last_index: u64,
    pub applied_index: u64,
    pub items: u64,
    pub bytes: u64,
    /// The lag of each change log consumer, by name: the age in milliseconds of its oldest unprocessed change, or 0 if
    /// it has none. Followers have no consumers.
    pub lags_ms: BTreeMap<String, u64>,
    /// Whether this is a follower that has not applied the entries which were committed two seconds before its last
    /// contact with the leader, or that has had no contact yet.
    pub is_catching_up: bool,
    /// How the replica searches, if it belongs to a vector index.
    pub search_mode: Option<stator_replica::SearchMode>,
}

pub(crate) fn encode(value: &impl Record) -> bytes::Bytes {
    stator_format::encode(value, 64).into()
}

/// Decodes a message from another node. Returns `None` if the format is unknown, which callers treat like a missing
/// response.
pub(crate) fn decode<T: Record>(bytes: &[u8]) -> Option<T> {
    stator_format::decode(bytes)
        .inspect_err(|error| tracing::warn!(%error, "cannot decode a message from another node"))
        .ok()
}
