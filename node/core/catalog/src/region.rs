//! Links to other clusters, each of which is a region, and the global tables shared with them.

use crate::{AccessKey, Catalog, global_table::settings::SharedSettings};
use serde::{Deserialize, Serialize};
use stator_item::{RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// Another cluster (region) that this cluster is linked with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LinkedRegion {
    /// The region's id, derived from `cluster_id`.
    pub id: RegionId,
    /// The other cluster's random id.
    pub cluster_id: u128,
    /// The region name, as in ARNs and `RegionName`. It is unique among linked clusters.
    pub name: String,
    /// The PEM certificates of the region's certificate authorities (CAs): one, or two during a CA rotation. Peers with
    /// a certificate from these CAs may use only the RPC service for cross-region requests.
    pub ca_pem: String,
    /// The version of `ca_pem`, assigned by the other region.
    pub ca_version: u64,
    /// The peer addresses (`host:port`) of some of the region's nodes, or of a load balancer in front of them.
    pub contacts: Vec<String>,
    /// The time at which the link was created, in milliseconds since 1970.
    pub linked_ms: u64,
}

/// A view of the catalog's multi-region metadata: this cluster's region, its linked regions and its global tables.
#[derive(Clone, Copy)]
pub struct Regions<'a>(pub(crate) &'a Catalog);

impl<'a> Regions<'a> {
    /// Returns this cluster's region id, or `None` until the cluster has been bootstrapped.
    pub fn own(self) -> Option<RegionId> {
        self.0.identity().map(|cluster| RegionId::of_cluster(cluster.cluster_id))
    }

    /// Returns the clusters (regions) that this cluster is linked with.
    pub fn linked(self) -> impl ExactSizeIterator<Item = &'a LinkedRegion> {
        self.0.replication.regions.values()
    }

    /// Returns the linked region with the given name.
    pub fn named(self, name: &str) -> Option<&'a LinkedRegion> {
        self.linked().find(|region| region.name == name)
    }

    /// Returns whether a region with this name was linked in the past, but none is linked now.
    pub fn was_linked(self, name: &str) -> bool {
        self.named(name).is_none() && self.0.replication.unlinked_regions.values().any(|region| region.name == name)
    }

    /// Returns the linked region with the given id.
    pub fn with_id(self, id: RegionId) -> Option<&'a LinkedRegion> {
        self.0.replication.regions.get(&id)
    }

    /// Returns the tables that have or had replicas in other regions.
    pub fn tables(self) -> impl ExactSizeIterator<Item = (TableId, &'a Arc<GlobalTable>)> {
        self.0.replication.global_tables.iter().map(|(id, table)| (*id, table))
    }

    /// Returns whether this region's replica of the global table may be disassociated, which turns it into a
    /// single-region table.
    pub fn may_disassociate(self, table: TableId) -> bool {
        self.0.replication.disassociable.contains(&table)
    }

    /// Returns the strongly consistent global tables and their shared clusters.
    pub fn strong(self) -> &'a crate::strong_table::StrongTables {
        &self.0.replication.strong
    }

    /// Returns the replicas that DescribeTable shows for a global table of either kind.
    pub fn replicas(self, table: TableId) -> Option<&'a GlobalTable> {
        let strong = self.strong().tables.get(&table).map(|strong| &strong.global);
        strong.or_else(|| self.table(table).map(|global| &**global))
    }

    /// Returns the metadata of an eventually consistent global table, or `None` if the table is not one.
    pub fn table(self, table: TableId) -> Option<&'a Arc<GlobalTable>> {
        let own = self.own()?;
        self.0.replication.global_tables.get(&table).filter(|global| global.others(own).next().is_some())
    }
}

/// A cluster that used to be linked with this one. The record is kept because other regions may still refer to it, and
/// clients may still sign requests for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnlinkedRegion {
    /// The region's name.
    pub name: String,
    /// The time at which the link was removed, in milliseconds since 1970.
    pub unlinked_ms: u64,
}

/// Maximum number of regions that a cluster can be linked with.
pub const REGIONS_MAX: usize = 32;
/// Maximum number of contact addresses of a linked region.
pub const REGION_CONTACTS_MAX: usize = 8;

/// The SHA-256 hash of the secret token with which another cluster links to this one. The token itself is shown to the
/// operator once and is never stored.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct RegionTokenHash(pub [u8; 32]);

/// A token that allows another cluster to link with this one. It is valid only for the first cluster that presents it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionToken {
    /// The token's expiry time, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The cluster that has used the token, if any. That cluster may present it again, because the reply may have been
    /// lost.
    pub cluster_id: Option<u128>,
    /// Whether the clusters copy each other's access keys.
    pub with_keys: bool,
}

/// The way in which a link with another cluster was initiated.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum LinkOrigin {
    /// An operator instructed this cluster to link with the other one.
    Operator,
    /// The other cluster presented a token that this cluster had issued.
    Token(RegionTokenHash),
    /// A region that is already linked listed the other cluster among its own links. That list may be stale, so it does
    /// not restore a link that was removed more recently.
    Region,
}

/// A catalog change to the links with other clusters (regions).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RegionChange {
    /// Registers a token with which another cluster can link with this one.
    AddToken {
        /// The hash of the token.
        token: RegionTokenHash,
        /// The token's expiry time, in milliseconds since 1970.
        expires_ms: u64,
        /// Whether this cluster and the cluster that presents the token exchange their access keys.
        with_keys: bool,
    },
    /// Links with all of the given clusters atomically. For clusters that are already linked, only the contact
    /// addresses are updated.
    Link {
        /// The cluster to link with, optionally followed by that cluster's own linked regions. The list may include the
        /// local cluster.
        regions: Vec<LinkedRegion>,
        /// The account id of all clusters in `regions`.
        account_id: String,
        /// The way in which the link was initiated.
        by: LinkOrigin,
    },
    /// Removes the link with a region.
    Unlink {
        /// The region to unlink.
        id: RegionId,
    },
    /// Adds another region's access keys. Keys whose ids already exist in this cluster are left unchanged.
    CopyAccessKeys(Vec<AccessKey>),
    /// Updates a linked region's certificate authorities (CAs) after that region has reported a CA rotation.
    ReplaceCa {
        /// The reporting region.
        id: RegionId,
        /// The PEM certificates of the region's current CAs.
        ca_pem: String,
        /// The version of the certificates. A report with a version below the stored one is stale and is ignored.
        version: u64,
    },
}

/// The reason why a cluster cannot be linked or unlinked. Each message tells the operator how to proceed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum RegionRefusal {
    #[error(
        "the region secret is unknown, was used by another cluster, or has expired: create a new one with `stator \
         regions secret`"
    )]
    /// The secret token for linking regions is unknown, expired, or already used by another cluster.
    BadToken,
    /// The limit on unexpired tokens for linking regions is reached.
    #[error("the limit of {max} secrets for linking regions has been reached: wait until one expires")]
    TokensMax {
        /// The limit.
        max: usize,
    },
    /// The cluster tried to link with itself.
    #[error("a cluster cannot be linked with itself: give the address of a node in the other cluster")]
    SameCluster,
    #[error(
        "two clusters would be region {0}. If that region was rebuilt, first run `stator regions remove {0}` in every \
         region that is still linked with the old cluster. Otherwise start one of them with an empty data directory \
         and another --region, because a cluster's region is fixed at its first start"
    )]
    /// Two different clusters have this region name.
    SameName(String),
    /// Two different clusters have the same region id.
    #[error("region {0} has the same id, {1}, as another region: recreate one of the two clusters")]
    SameId(String, RegionId),
    /// An already linked region presented a different certificate authority.
    #[error(
        "region {0} presents a different certificate authority than before: remove the region, then link with it again"
    )]
    CaMismatch(String),
    /// The two clusters have different account ids.
    #[error(
        "this cluster has account id {own}, but the other cluster has {other}: recreate one of them with a matching \
         --account-id"
    )]
    AccountMismatch {
        /// This cluster's account id.
        own: String,
        /// The other cluster's account id.
        other: String,
    },
    /// The limit on linked regions would be exceeded.
    #[error("the limit of {max} regions would be exceeded: remove a region with `stator regions remove`")]
    RegionsMax {
        /// The limit.
        max: usize,
    },
    /// The description of the named region is invalid.
    #[error("the information received about region {0:?} is not valid")]
    Malformed(String),
    #[error(
        "region {region} has replicas of tables ({}). Remove each replica first: UpdateTable with ReplicaUpdates \
         `Delete={{RegionName={region}}}`. If that region has already removed this region, it keeps its tables",
        .tables.join(", ")
    )]
    /// The region cannot be unlinked while it has replicas of global tables.
    HasReplicas {
        /// The region's name.
        region: String,
        /// The names of the tables with a replica in that region.
        tables: Vec<String>,
    },
    /// Copying the other region's access keys would exceed the limit.
    #[error("the limit of {max} access keys would be exceeded: delete some access keys")]
    AccessKeysMax {
        /// The limit.
        max: usize,
    },
    /// The region cannot be unlinked while it is one of the three regions of this strongly consistent table.
    #[error(
        "the region is one of the three that the strongly consistent table {0} needs. First delete the table's other \
         replicas and its witness in one UpdateTable request. If both other regions are lost, run `stator regions \
         detach {0}`"
    )]
    HasStrongTable(String),
}

/// The replication metadata of a global table, which is a table with replicas in several regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GlobalTable {
    /// The id of the replication group, which identifies the global table in all regions. The id is generated when the
    /// first replica is added, so a table recreated under the same name gets a new one.
    pub group: u128,
    /// The replica record of every region that has or had a replica, including this region.
    pub replicas: BTreeMap<RegionId, TableReplica>,
    /// The settings that are synchronised between the replicas.
    pub settings: SharedSettings,
    /// Regions that were declared permanently lost. Some of their writes may have reached only one other region.
    pub lost: BTreeSet<RegionId>,
}

/// The state of one region's replica of a global table. Regions exchange these records. In a conflict, the record with
/// the higher version, and then the later status, wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TableReplica {
    /// A version number that increases whenever a request changes the replica's status.
    pub version: u64,
    /// The replica's lifecycle status.
    pub status: ReplicaStatus,
    /// The replica's region (`RegionName`).
    pub region: String,
}

/// The `ReplicaStatus` of a global table's replica. If two replica records have the same version, the status that is
/// declared later in this enum wins.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ReplicaStatus {
    /// The region is creating its table or receiving the existing items from other regions.
    Creating,
    /// The region cannot create the table, for the given reason.
    Failed(String),
    /// The replica serves requests and replicates writes.
    Active,
    /// The region is deleting its table.
    Deleting {
        /// Whether a client requested the deletion in the replica's own region. A deletion requested from another
        /// region is cancelled if it would remove the last replica.
        is_local_request: bool,
    },
    /// The region is leaving the global table but keeps its local table. This status sorts after `Deleting`, so that it
    /// wins if deletion and disassociation are requested concurrently.
    Disassociating,
    /// The region no longer has a replica.
    Gone,
}

impl ReplicaStatus {
    /// Returns whether the status is `Deleting`.
    pub fn is_deleting(&self) -> bool {
        matches!(self, ReplicaStatus::Deleting { .. })
    }
}

impl GlobalTable {
    /// Returns the other regions with which this region exchanges writes. This includes regions whose replicas are
    /// being deleted, until they have sent all their writes.
    pub fn partners(&self, own: RegionId) -> impl Iterator<Item = RegionId> {
        let leaving = self.replicas.iter().filter(move |(id, replica)| **id != own && replica.status.is_deleting());
        self.receivers(own).chain(leaving.map(|(id, _)| *id))
    }

    /// Returns the other regions that must receive this region's writes.
    pub fn receivers(&self, own: RegionId) -> impl Iterator<Item = RegionId> {
        let receives_writes = |replica: &TableReplica| {
            matches!(replica.status, ReplicaStatus::Creating | ReplicaStatus::Active | ReplicaStatus::Disassociating)
        };
        self.replicas.iter().filter(move |(id, replica)| **id != own && receives_writes(replica)).map(|(id, _)| *id)
    }
}
