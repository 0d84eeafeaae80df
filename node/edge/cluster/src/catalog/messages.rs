//! What nodes say to each other about the catalog (`Service::Catalog`).

use crate::{impairments::Impairment, recovery::Survey};
use serde::{Deserialize, Serialize};
use stator_catalog::{CatalogRefusal, Change, Member, Outcome};
use stator_format::{Record, first_version};
use stator_item::{NodeId, PartitionId, TableId};
use stator_partition::{
    insights::Contributor,
    throttle::{Loan, Pool},
};
use stator_replica::ConsumedHalves;
use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

first_version!(4, Message => "question between nodes", Answer => "answer between nodes");
first_version!(1, Report => "report of a node");

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Message {
    /// Makes a change, if the receiver leads the catalog.
    Change(Box<Change>),
    /// Asks for the catalog's revision, if the receiver confirms that it leads the catalog.
    Revision,
    /// Asks for the whole catalog, once there is one newer than this. Waits for it a while.
    Watch { newer_than: u64 },
    /// Asks whether the receiver is alive.
    Heartbeat,
    /// Asks which replicas run on the receiver.
    Report,
    /// Changes the members of a partition's group, if the receiver leads it.
    ChangeMembers { partition: PartitionId, members: Vec<Member> },
    /// Transfers the leadership of a partition, if the receiver leads it.
    HandOver { partition: PartitionId, to: NodeId },
    /// Asks for the keys of a table or global index that the receiver had most requests for.
    Insights { table_id: TableId },
    /// Asks which partitions the receiver leads.
    Leading,
    /// Asks for capacity of a pool that the receiver's partitions do not use.
    Lend { table_id: TableId, pool: Pool, wanted: Loan },
    /// Asks for the capacity of tables and indexes that was consumed on the receiver.
    Consumed,
    /// Asks what the receiver has of the cluster's data, for a recovery.
    Survey,
    /// Makes a replica on the receiver the only member of its group, in a recovery.
    RestartAlone { replica: stator_item::ReplicaId },
    /// Asks how far the snapshots have come that the receiver sends for partitions with a plan.
    SnapshotProgress,
    /// Asks for the receiver's health report. `probe`: it also tries its archive. Since cluster format 5.
    Health { probe: bool },
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The change's outcome, and the revision of the catalog that shows it.
    Changed {
        outcome: Result<Outcome, CatalogRefusal>,
        revision: u64,
    },
    Revision(u64),
    Catalog(Option<Vec<u8>>),
    /// The node is alive, and knows this revision of the catalog.
    Alive {
        revision: u64,
        /// The node's wall clock, in milliseconds since 1970.
        wall_ms: u64,
    },
    Report(#[serde(with = "stator_format::versioned")] Report),
    Done,
    /// The node does not lead. Ask the leader, if it names one.
    NotLeader {
        leader: Option<NodeId>,
    },
    /// The node leads, and could not do it now.
    Failed(String),
    Insights(Vec<Contributor>),
    Leading(Vec<PartitionId>),
    Lent(Loan),
    Consumed(BTreeMap<TableId, ConsumedHalves>),
    /// `Alive`, of a node that serves clients of the accelerator. Told once the cluster's format has it.
    Accelerates {
        revision: u64,
        wall_ms: u64,
        address: SocketAddr,
    },
    /// Takes the place of `Alive` and `Accelerates` once the cluster's format has it.
    Heartbeat {
        revision: u64,
        wall_ms: u64,
        /// The cluster's time, if the node knows it.
        cluster_ms: Option<u64>,
        accelerator: Option<SocketAddr>,
        impairments: BTreeSet<Impairment>,
    },
    Survey(Survey),
    /// The bytes that each replica has received in its current transfer.
    SnapshotProgress(BTreeMap<stator_item::ReplicaId, u64>),
    /// `None`: the node is still starting.
    Health(Option<bytes::Bytes>),
}

/// The first format of a cluster whose nodes all read [`Answer::Accelerates`].
pub(crate) const ACCELERATOR_FORMAT: u32 = 2;
/// The first format with [`Answer::Heartbeat`], leaving nodes and recoveries.
pub(crate) const OPERATIONS_FORMAT: u32 = 3;

/// A node's report about itself and its replicas.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Report {
    pub replicas: Vec<ReplicaReport>,
    /// Bytes of the node's Raft log and of its rows on disk.
    pub log_bytes: u64,
    pub rows_bytes: u64,
    pub version: String,
}

/// One replica, as its node sees it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaReport {
    pub partition: PartitionId,
    pub replica: stator_item::ReplicaId,
    pub leads: bool,
    pub term: u64,
    pub asleep: bool,
    pub last_index: u64,
    pub applied_index: u64,
    pub items: u64,
    pub bytes: u64,
    /// For how long the oldest change has waited for each consumer that works behind this partition's writes, by the consumer's name;
    /// 0: none waits. Empty on followers.
    pub lags_ms: BTreeMap<String, u64>,
}

pub(crate) fn encode(value: &impl Record) -> bytes::Bytes {
    stator_format::encode(value, 64).into()
}

/// `None` if the bytes were written by a program of an unknown format. The caller treats that as no answer.
pub(crate) fn decode<T: Record>(bytes: &[u8]) -> Option<T> {
    stator_format::decode(bytes)
        .inspect_err(|error| tracing::warn!(%error, "a message between nodes is unreadable"))
        .ok()
}
