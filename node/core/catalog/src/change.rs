//! The commands that change the catalog, and their outcomes.

mod table_requests;

pub use crate::descriptions::OnDemandLimit;
pub use table_requests::{
    BillingMode, BillingSpec, CapacityUpdate, GlobalIndexSpec, IndexUpdate, LocalIndexSpec, StreamUpdate, TableSpec,
    TableUpdate,
};

use crate::{
    acceleration::AcceleratorChange,
    archive::{ArchiveChange, RestoreChange},
    authority::CaChange,
    cluster::{ClusterIdentity, JoinTokenHash, NodeInfo},
    loading::NewTable,
    partition::{Member, MembershipPlan, MembershipProposal},
    region::RegionChange,
    resource_policy::ResourcePolicyChange,
    scaling::ScalingChange,
    secret::Secret,
    section::{CHANGE, OUTCOME, Payload},
    system_table::SystemTable,
    table::{InsightsMode, TableDescription},
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, PartitionId, ReplicaId, TableId};
use std::{collections::BTreeMap, sync::Arc};

/// The timestamp that the catalog's leader attaches to a change when proposing it, so that the change has the same
/// outcome on every node.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The leader's wall clock time, in milliseconds since 1970.
    pub now_ms: u64,
}

/// A random id that all retries of one catalog change share, for deduplication.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ChangeId(pub u128);

/// A command of the catalog's state machine. A duplicate has no effect or is refused; see [`Change::Once`] for
/// deduplication.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Change {
    /// Bootstraps the cluster when its first node first starts. That node becomes [`FIRST_NODE`](crate::FIRST_NODE).
    InitCluster {
        /// The identity of the new cluster.
        identity: ClusterIdentity,
        /// The first node's information about itself.
        node: NodeInfo,
    },
    /// Adds a node to the cluster. A node that joins again with the same data directory gets the same id.
    AddNode {
        /// The joining node's information about itself.
        node: NodeInfo,
        /// The hash of the join token. `None` skips the token check, as in the simulation.
        token: Option<JoinTokenHash>,
    },
    /// Updates a node's information after it has restarted.
    UpdateNode {
        /// The restarted node.
        id: NodeId,
        /// The node's current information about itself.
        node: NodeInfo,
    },
    /// Removes a node immediately, regardless of the effect on its Raft groups. `stator clone` uses this.
    RemoveNode {
        /// The node to remove.
        id: NodeId,
    },
    /// Registers a token with which nodes can join the cluster.
    AddJoinToken {
        /// The hash of the token.
        token: JoinTokenHash,
        /// The token's expiry time, in milliseconds since 1970.
        expires_ms: u64,
        /// The maximum number of nodes that may join with the token, or `None` for no limit.
        nodes_max: Option<u64>,
    },
    /// Revokes a join token.
    RemoveJoinToken {
        /// The hash of the token.
        token: JoinTokenHash,
    },
    /// Creates a table and places its partitions (CreateTable).
    CreateTable {
        /// The validated request.
        table: Box<TableSpec>,
        /// The configured initial number of partitions. `None` uses the number that DynamoDB would choose.
        partitions: Option<u64>,
        /// The configured limit on the number of tables. `None` uses [`TABLES_MAX`](crate::TABLES_MAX).
        tables_max: Option<u64>,
        /// Unresponsive nodes. They get replicas only if there are too few other nodes.
        avoid: Vec<NodeId>,
    },
    /// Changes a table's settings or indexes (UpdateTable).
    UpdateTable {
        /// The table name.
        name: String,
        /// The validated request.
        update: Box<TableUpdate>,
        /// The configured initial number of partitions for a new index, as in `CreateTable`.
        partitions: Option<u64>,
        /// Unresponsive nodes to avoid when placing a new index.
        avoid: Vec<NodeId>,
    },
    /// Starts deleting a table (DeleteTable).
    DeleteTable {
        /// The table name.
        name: String,
    },
    /// Records that all partitions of the table have applied the given version of its description.
    TableReady {
        /// The table's id.
        id: TableId,
        /// The applied version of the table description.
        version: u64,
    },
    /// Completes a table's deletion once all its partitions are closed, which frees its name.
    TableDeleted {
        /// The table's id.
        id: TableId,
    },
    /// Sets and removes tags of a table or of one of its streams.
    ChangeTags {
        /// The table name.
        table: String,
        /// The stream whose tags change, or `None` for the table's own tags.
        stream: Option<crate::StreamLabel>,
        /// The tags to add or overwrite.
        set: BTreeMap<String, String>,
        /// The keys of the tags to remove.
        remove: Vec<String>,
    },
    /// Enables or disables Contributor Insights for a table or one of its global indexes.
    ChangeInsights {
        /// The table name.
        table: String,
        /// The index name, or `None` for the table itself.
        index: Option<String>,
        /// The new mode. `None` disables Contributor Insights.
        mode: Option<InsightsMode>,
    },
    /// Enables or disables a table's time to live (UpdateTimeToLive).
    ChangeTimeToLive {
        /// The table name.
        table: String,
        /// The name of the attribute that holds each item's expiry time.
        attribute: String,
        /// Whether to enable or disable time to live.
        enabled: bool,
        /// Whether the configuration allows a time to live change within an hour of the previous one.
        at_any_time: bool,
    },
    /// Records that all partitions of the table have applied the time to live change made at `changed_ms`.
    TimeToLiveReady {
        /// The table's id.
        table: TableId,
        /// The time of the applied change, in milliseconds since 1970.
        changed_ms: u64,
    },
    /// Plans a membership change of a partition's Raft group.
    PlanMembers(MembershipProposal),
    /// Records that the partition's Raft group has completed its pending membership change. A stale report is ignored.
    MembersChanged {
        /// The partition whose membership changed.
        partition: PartitionId,
        /// The partition's new epoch, which is one more than the epoch of the pending membership change.
        epoch: u64,
        /// The new members of the partition's Raft group.
        members: Vec<Member>,
    },
    /// Records that a replica has lost its data or may have forgotten a Raft vote. A replica with a new id will replace
    /// it.
    ReplicaLost {
        /// The lost replica.
        replica: ReplicaId,
    },
    /// Adds an access key for signing client requests.
    CreateAccessKey {
        /// The access key id.
        id: String,
        /// The secret access key.
        secret: Secret<Arc<str>>,
        /// A human-readable description.
        description: String,
        /// Whether this is the root key, which is created when the cluster is bootstrapped.
        is_root: bool,
    },
    /// Disables or re-enables an access key.
    SetAccessKeyDisabled {
        /// The access key id.
        id: String,
        /// `true` disables the key, and `false` enables it.
        disabled: bool,
    },
    /// Deletes an access key.
    DeleteAccessKey {
        /// The access key id.
        id: String,
    },
    /// Applies the wrapped change at most once. Retries with the same id get the outcome of the first attempt.
    Once {
        /// The id shared by all attempts.
        id: ChangeId,
        /// The change to apply.
        change: Box<Change>,
    },
    /// Records that the index's backfill is complete: it has all items that the table had when the index was created.
    IndexBackfilled {
        /// The base table's id.
        table: TableId,
        /// The index's id.
        index: TableId,
    },
    /// Completes an index's deletion once all its partitions are closed.
    IndexDeleted {
        /// The base table's id.
        table: TableId,
        /// The index's id.
        index: TableId,
    },
    /// Removes a table's streams that were disabled at least a day before `now_ms`. The table may have been deleted.
    ForgetStreams {
        /// The table's id.
        table: TableId,
        /// The time in milliseconds since 1970. The proposer supplies it because the leader's wall clock may be wrong.
        /// `u64::MAX` removes a deleted table without waiting for its streams to expire.
        now_ms: u64,
    },
    /// A change requested through, or made by, Application Auto Scaling.
    Scaling(ScalingChange),
    /// Creates a system table unless it exists.
    CreateSystemTable {
        /// The system table to create.
        table: SystemTable,
        /// Unresponsive nodes to avoid when placing replicas.
        avoid: Vec<NodeId>,
    },
    /// Sets or deletes a resource policy (PutResourcePolicy, DeleteResourcePolicy).
    ResourcePolicy(Box<ResourcePolicyChange>),
    /// A change to a global table's replicas or replication state.
    GlobalTable(Box<crate::GlobalTableChange>),
    /// A change to the links with other clusters (regions).
    Region(Box<RegionChange>),
    /// Starts or advances a rotation of the cluster's certificate authority.
    Authority(CaChange),
    /// A change to the accelerator (the read cache).
    Accelerator(AcceleratorChange),
    /// A step in removing a node from the cluster.
    Decommission(crate::Decommission),
    /// Recovers the cluster from a lost majority (`stator recover`).
    Recover(Box<crate::Recover>),
    /// A change to backups, point-in-time recovery or restores.
    Archive(Box<ArchiveChange>),
    /// Rolls back a pending membership change, so that the Raft group returns to the partition's current members.
    /// Applying this a second time resumes the original change.
    ReversePlan {
        /// The partition whose pending membership change is reversed.
        partition: PartitionId,
        /// The expected epoch of the pending membership change. The reversal is ignored if the epoch differs.
        epoch: u64,
    },
    /// Gives a copied cluster a new identity, which makes it an independent clone. See [`crate::clone`].
    ResetIdentity(crate::clone::NewIdentity),
    /// A change to a service's own catalog state (section). See [`Change::of`].
    Section(
        #[serde(serialize_with = "Payload::encode::<CHANGE, _>", deserialize_with = "Payload::decode::<CHANGE, _>")]
        Payload,
    ),
    /// A step in splitting or merging partitions.
    Resize(crate::ResizeChange),
    /// Starts, replaces or releases the maintenance [hold](crate::hold).
    Hold {
        /// The end of the hold, in milliseconds since 1970. `None` releases it.
        until_ms: Option<u64>,
    },
    /// Sets the number of replicas of a table and its indexes. The balancer then adds or removes replicas.
    SetReplicaCount {
        /// The table's name.
        table: String,
        /// The new count.
        count: crate::ReplicaCount,
    },
    /// Gives up all replicas of a node whose data is damaged.
    Rebuild(Box<crate::rebuild::Rebuild>),
    /// A change to a strongly consistent global table, or to a shared cluster.
    StrongTable(Box<crate::strong_table::StrongTableChange>),
}

impl From<ArchiveChange> for Change {
    fn from(change: ArchiveChange) -> Change {
        Change::Archive(Box::new(change))
    }
}

impl Change {
    /// Returns the table that this change creates for a restore or an import, if any.
    pub fn new_table(&mut self) -> Option<&mut NewTable> {
        match self {
            Change::Archive(change) => match &mut **change {
                ArchiveChange::Restore(RestoreChange::Start { table, .. }) => Some(table),
                _ => None,
            },
            Change::Section(change) => (change.section.new_table)(change),
            _ => None,
        }
    }

    /// Wraps the change in [`Change::Once`] if a retry would be refused or take effect a second time.
    pub fn once(self, id: ChangeId) -> Change {
        match self {
            Change::Archive(ref change) if !change.needs_once() => self,
            Change::Section(ref change) if !(change.section.needs_once)(change) => self,
            Change::Archive(_)
            | Change::CreateTable { .. }
            | Change::UpdateTable { .. }
            | Change::DeleteTable { .. }
            | Change::ChangeTimeToLive { .. }
            | Change::PlanMembers(_)
            | Change::Resize(_)
            | Change::DeleteAccessKey { .. }
            | Change::Recover(_)
            | Change::ResourcePolicy(_)
            | Change::Section(_)
            | Change::StrongTable(_)
            | Change::GlobalTable(_) => Change::Once { id, change: Box::new(self) },
            Change::InitCluster { .. }
            | Change::AddNode { .. }
            | Change::UpdateNode { .. }
            | Change::RemoveNode { .. }
            | Change::Decommission(_)
            | Change::Rebuild(_)
            | Change::Hold { .. }
            | Change::SetReplicaCount { .. }
            | Change::AddJoinToken { .. }
            | Change::RemoveJoinToken { .. }
            | Change::TableReady { .. }
            | Change::TableDeleted { .. }
            | Change::ChangeTags { .. }
            | Change::ChangeInsights { .. }
            | Change::TimeToLiveReady { .. }
            | Change::ReversePlan { .. }
            | Change::MembersChanged { .. }
            | Change::ReplicaLost { .. }
            | Change::CreateAccessKey { .. }
            | Change::SetAccessKeyDisabled { .. }
            | Change::IndexBackfilled { .. }
            | Change::IndexDeleted { .. }
            | Change::ForgetStreams { .. }
            | Change::Scaling(_)
            | Change::CreateSystemTable { .. }
            | Change::Region(_)
            | Change::Authority(_)
            | Change::ResetIdentity(_)
            | Change::Accelerator(_)
            | Change::Once { .. } => self,
        }
    }
}

/// The result of a catalog change that was not refused.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Outcome {
    /// The change had no effect, for example because the catalog was already in the requested state.
    Unchanged,
    /// The change was applied.
    Done,
    /// The id of the joining node, whether it is new or had joined before.
    Node(NodeId),
    /// The table's description after the change.
    Table(Arc<TableDescription>),
    /// The pending Raft membership change that was created.
    Planned(MembershipPlan),
    /// A resource policy was set or deleted.
    ResourcePolicy {
        /// The revision of the new or the deleted policy.
        revision: u64,
    },
    /// The id of the backup, export, import or bulk operation that was started.
    Job(crate::JobId),
    /// The result of a change to a service's own catalog state (section). See [`Outcome::of`] and [`Outcome::get`].
    Section(
        #[serde(serialize_with = "Payload::encode::<OUTCOME, _>", deserialize_with = "Payload::decode::<OUTCOME, _>")]
        Payload,
    ),
}
