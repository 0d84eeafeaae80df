//! Other clusters, each a region: which of them this one is linked with, and the tables that they have together.

use crate::{AccessKey, Catalog, global_table::settings::SharedSettings};
use serde::{Deserialize, Serialize};
use stator_item::{RegionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A cluster that this one is linked with.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct LinkedRegion {
    /// Made of `cluster_id`.
    pub id: RegionId,
    pub cluster_id: u128,
    /// As in ARNs and `RegionName`. Two linked clusters never have the same.
    pub name: String,
    /// The certificates of its authorities in PEM: one, or two while it replaces the first. Whoever they prove may use the region service,
    /// and nothing else.
    pub authority_pem: String,
    /// Of `authority_pem`: the region itself counts it.
    pub authority_version: u64,
    /// `host:port` for other nodes, of some of its nodes or of a balancer before them.
    pub contacts: Vec<String>,
    /// Milliseconds since 1970.
    pub linked_ms: u64,
}

/// What the catalog knows of this cluster as one region among others.
#[derive(Clone, Copy)]
pub struct Regions<'a>(pub(crate) &'a Catalog);

impl<'a> Regions<'a> {
    /// This cluster; `None` before its first start is over.
    pub fn own(self) -> Option<RegionId> {
        self.0.identity().map(|cluster| RegionId::of_cluster(cluster.cluster_id))
    }

    /// The clusters that this one is linked with.
    pub fn linked(self) -> impl ExactSizeIterator<Item = &'a LinkedRegion> {
        self.0.regions.values()
    }

    pub fn named(self, name: &str) -> Option<&'a LinkedRegion> {
        self.linked().find(|region| region.name == name)
    }

    /// Whether a region of that name was linked once, and none is now.
    pub fn was_linked(self, name: &str) -> bool {
        self.named(name).is_none() && self.0.unlinked_regions.values().any(|region| region.name == name)
    }

    pub fn with_id(self, id: RegionId) -> Option<&'a LinkedRegion> {
        self.0.regions.get(&id)
    }

    /// The tables that have or had replicas in other regions.
    pub fn tables(self) -> impl ExactSizeIterator<Item = (TableId, &'a Arc<GlobalTable>)> {
        self.0.global_tables.iter().map(|(id, table)| (*id, table))
    }

    /// Whether the table's replica here may be taken out of its group.
    pub fn may_disassociate(self, table: TableId) -> bool {
        self.0.disassociable.contains(&table)
    }

    /// `None`: the table lies in this region alone.
    pub fn table(self, table: TableId) -> Option<&'a Arc<GlobalTable>> {
        let own = self.own()?;
        self.0.global_tables.get(&table).filter(|global| global.others(own).next().is_some())
    }
}

/// A cluster that this one was linked with. Others may still speak of it, and clients sign requests for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct UnlinkedRegion {
    pub name: String,
    /// Milliseconds since 1970.
    pub unlinked_ms: u64,
}

/// Most clusters that one is linked with.
pub const REGIONS_MAX: usize = 32;
/// Most contacts of a linked region.
pub const REGION_CONTACTS_MAX: usize = 8;

/// SHA-256 of the token in a region secret; the token itself is shown once and kept nowhere.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct RegionTokenHash(pub [u8; 32]);

/// For whom a region token is good: for the first cluster that comes with it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RegionToken {
    /// Milliseconds since 1970.
    pub expires_ms: u64,
    /// The cluster that came. It may come again, as the reply may have been lost.
    pub cluster_id: Option<u128>,
    /// Whether the clusters copy each other's access keys.
    pub with_keys: bool,
}

/// How a cluster came to be linked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Introduction {
    /// An operator had this cluster go there.
    Operator,
    /// It came with a token of this cluster.
    Token(RegionTokenHash),
    /// A linked region told of it. That may be old news: a cluster that was unlinked since stays so.
    Region,
}

/// Changes of links with other clusters.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RegionChange {
    AddToken {
        token: RegionTokenHash,
        /// Milliseconds since 1970.
        expires_ms: u64,
        /// Whether the cluster that comes with it gets the access keys, and gives its own.
        with_keys: bool,
    },
    /// Links with all of these clusters or with none. Those that are linked already stay as they are, but for new contacts.
    Link {
        /// A cluster, and maybe those that it is linked with, this one among them.
        regions: Vec<LinkedRegion>,
        /// Of all of them.
        account_id: String,
        by: Introduction,
    },
    Unlink {
        id: RegionId,
    },
    /// Takes in another region's access keys. Those whose ids are known stay as they are here.
    CopyAccessKeys(Vec<AccessKey>),
    /// A region has replaced its authorities, as it has told itself.
    ReplaceAuthority {
        id: RegionId,
        authority_pem: String,
        /// Lower than the known one: it is old news.
        version: u64,
    },
}

/// Why a cluster is not linked or unlinked. Each text says what to do.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum RegionRefusal {
    #[error("some nodes run an older release, which knows no regions: upgrade them first")]
    OldNodes,
    #[error(
        "the region secret is unknown, was used by another cluster, or has expired: `stator regions secret` makes another one"
    )]
    BadToken,
    #[error("there are {max} region secrets already: wait until some have expired")]
    TokensMax { max: usize },
    #[error("both are the same cluster: give the address of a node of the other one")]
    SameCluster,
    #[error(
        "two clusters would be region {0}. If that region was rebuilt, first run `stator regions remove {0}` in every \
         region that is still linked with the old cluster. Otherwise start one of them with an empty data directory \
         and another --region, because a cluster's region is fixed at its first start"
    )]
    SameName(String),
    #[error("region {0} has the same id as another one, {1}: begin one of the clusters anew")]
    SameId(String, RegionId),
    #[error("region {0} shows another authority than before: remove it, then link with it again")]
    OtherAuthority(String),
    #[error("this cluster has the account {own}, the other one {other}: begin one of them anew with --account-id")]
    OtherAccount { own: String, other: String },
    #[error("there would be more than {max} regions: `stator regions remove` takes one away")]
    RegionsMax { max: usize },
    #[error("the description of region {0:?} is not valid")]
    Malformed(String),
    #[error(
        "region {region} has replicas of tables ({}). Take each out first: UpdateTable with ReplicaUpdates `Delete={{RegionName={region}}}`. \
         If that region has removed this one already, it keeps its tables",
        .tables.join(", ")
    )]
    HasReplicas { region: String, tables: Vec<String> },
    #[error("there would be more than {max} access keys: delete some")]
    AccessKeysMax { max: usize },
}

/// A table that lies in several regions.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct GlobalTable {
    /// Names it in all of them. Made with the first replica; a table that is made again under its old name has another.
    pub group: u128,
    /// Every region that has or had a replica, this one too.
    pub replicas: BTreeMap<RegionId, TableReplica>,
    pub settings: SharedSettings,
    /// Regions that were given up: some of what they wrote may be in one other region only.
    pub lost: BTreeSet<RegionId>,
}

/// What a region knows of a replica. Regions exchange this; of two that differ, the greater is right.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct TableReplica {
    /// Grows with every change of the status that a request makes.
    pub version: u64,
    pub status: ReplicaStatus,
    /// `RegionName`.
    pub region: String,
}

/// `ReplicaStatus` of the API. Of one version, a later one is further on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum ReplicaStatus {
    /// The region makes its table, or gets what the others have.
    Creating,
    /// The region cannot make the table; says why.
    Failed(String),
    Active,
    /// The region deletes its table.
    Deleting {
        /// A client has asked for it there. What another region asks for is taken back if it would be the last replica.
        here: bool,
    },
    /// The region takes its table out of the group. Comes behind `Deleting`: if both are asked for at once, the table stays.
    Disassociating,
    /// There is none any more.
    Gone,
}

impl ReplicaStatus {
    pub fn is_deleting(&self) -> bool {
        matches!(self, ReplicaStatus::Deleting { .. })
    }
}

impl GlobalTable {
    /// The other regions with which this one exchanges what is written: also those whose replicas are to be deleted, until they have sent all
    /// that they have.
    pub fn partners(&self, own: RegionId) -> impl Iterator<Item = RegionId> {
        let leaving = self.replicas.iter().filter(move |(id, replica)| **id != own && replica.status.is_deleting());
        self.receivers(own).chain(leaving.map(|(id, _)| *id))
    }

    /// The other regions that are to have what is written here.
    pub fn receivers(&self, own: RegionId) -> impl Iterator<Item = RegionId> {
        let takes = |replica: &TableReplica| {
            matches!(replica.status, ReplicaStatus::Creating | ReplicaStatus::Active | ReplicaStatus::Disassociating)
        };
        self.replicas.iter().filter(move |(id, replica)| **id != own && takes(replica)).map(|(id, _)| *id)
    }
}
