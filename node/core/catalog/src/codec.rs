//! The binary encoding of catalog changes for the Raft log, and of the catalog's state for snapshots.
//!
//! The state is a list of separately versioned sections. Empty sections are omitted, so a node that lacks a feature can
//! read the catalog until that feature is used.

use crate::{
    Acceleration, CaRotation, Catalog, Change, ChangeId, ClusterIdentity, ContributorInsights, DeletedTable,
    GlobalTable, JoinToken, JoinTokenHash, LinkedRegion, MembershipPlan, NodeDescription, Outcome,
    PartitionDescription, RegionToken, RegionTokenHash, ScalableDimension, ScalableTarget, Stamp, TableDescription,
    TableReplica, authority::PreviousCa, catalog::LastIds, global_table::settings::SettingVersions,
    region::UnlinkedRegion,
};
use serde::{Deserialize, Serialize};
use stator_format::{FormatError, Record, first_version};
use stator_item::{NodeId, PartitionId, RegionId, ReplicaId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

/// A catalog change and its timestamp, as stored in the Raft log.
#[derive(Serialize, Deserialize)]
struct LoggedChange(Change, Stamp);

/// The encoded catalog state: a list of section numbers, each with the section's encoded record.
#[derive(Serialize, Deserialize)]
struct Sections(Vec<(u8, Vec<u8>)>);

first_version!(10, LoggedChange => "catalog change", Sections => "catalog");

/// Encodes a change and its timestamp as an entry of the catalog's Raft log.
pub fn encode_change(change: &Change, at: &Stamp) -> Vec<u8> {
    stator_format::encode_as(LoggedChange::VERSION, &(change, at), 256)
}

/// Decodes an entry of the catalog's Raft log. Fails if the entry is damaged or has an unknown version.
pub fn decode_change(bytes: &[u8]) -> Result<(Change, Stamp), FormatError> {
    stator_format::decode(bytes).map(|LoggedChange(change, at)| (change, at))
}

macro_rules! sections {
    ($($number:literal $section:ident { $($field:ident: $content:ty),+ $(,)? },)+) => {
        $(
            #[derive(Clone, PartialEq, Default, Serialize, Deserialize)]
            struct $section {
                $($field: $content,)+
            }
        )+

        impl Catalog {
            /// Encodes the whole catalog, for snapshots and for nodes that watch the catalog. The result contains
            /// secrets.
            pub fn encode(&self) -> Vec<u8> {
                let mut sections = Vec::new();
                $(
                    let section = $section { $($field: self.$field.clone(),)+ };
                    if section != $section::default() {
                        sections.push(($number, stator_format::encode(&section, 256)));
                    }
                )+
                let bytes = sections.iter().map(|(_, section)| section.len() + 8).sum();
                stator_format::encode(&Sections(sections), bytes)
            }

            /// Decodes the output of [`Catalog::encode`]. Fails if it is damaged or has an unknown section or version.
            pub fn decode(bytes: &[u8]) -> Result<Catalog, FormatError> {
                let mut catalog = Catalog::default();
                let Sections(sections) = stator_format::decode(bytes)?;
                for (number, section) in sections {
                    match number {
                        $($number => {
                            let section: $section = stator_format::decode(&section)?;
                            $(catalog.$field = section.$field;)+
                        })+
                        _ => return Err(FormatError::UnknownVersion { what: "catalog section", version: number }),
                    }
                }
                catalog.derive();
                Ok(catalog)
            }
        }
    };
}

// Append new sections at the end. A new section must stay empty until the cluster format supports it.
sections! {
    1 Cluster { revision: u64, format: u32, identity: Option<ClusterIdentity>, last_ids: LastIds },
    2 Nodes { nodes: BTreeMap<NodeId, NodeDescription>, join_tokens: BTreeMap<JoinTokenHash, JoinToken> },
    3 Keys { access_keys: crate::cluster::AccessKeys },
    4 Changes { recent_outcomes: VecDeque<(ChangeId, Outcome)> },
    5 Partitions {
        partitions: BTreeMap<PartitionId, Arc<PartitionDescription>>,
        plans: BTreeMap<PartitionId, MembershipPlan>,
        lost_replicas: BTreeSet<ReplicaId>,
    },
    6 Tables {
        tables: BTreeMap<TableId, Arc<TableDescription>>,
        deleted_tables: BTreeMap<TableId, DeletedTable>,
        on_demand_switches: BTreeMap<TableId, Vec<u64>>,
    },
    7 Insights { insights: BTreeMap<TableId, ContributorInsights> },
    8 Policies { resource_policies: crate::resource_policy::ResourcePolicies },
    9 Scaling { scalable_targets: BTreeMap<ScalableDimension, ScalableTarget> },
    10 Functions { functions: crate::function::Functions },
    11 Mappings { mappings: crate::mapping::Mappings },
    12 Regions {
        regions: BTreeMap<RegionId, LinkedRegion>,
        region_tokens: BTreeMap<RegionTokenHash, RegionToken>,
        unlinked_regions: BTreeMap<RegionId, UnlinkedRegion>,
    },
    13 GlobalTables {
        global_tables: BTreeMap<TableId, Arc<GlobalTable>>,
        former_replicas: VecDeque<(u128, TableReplica)>,
        adopted_settings: BTreeMap<TableId, SettingVersions>,
        disassociable: BTreeSet<TableId>,
    },
    14 Authority { ca_version: u64, ca_rotation: Option<CaRotation>, previous_ca: Option<PreviousCa> },
    15 Accelerations {
        accelerations: BTreeMap<TableId, Acceleration>,
        accelerators: BTreeSet<NodeId>,
        dax: crate::acceleration::DaxResources,
    },
    16 Leaving { leaving: BTreeSet<NodeId> },
    17 Recoveries { recoveries: Vec<crate::Recovery> },
    18 Archive { archive: Arc<crate::archive::Inventory>, loading: BTreeSet<TableId> },
    19 Exports { exports: crate::export::Exports },
    20 Imports { imports: crate::import::Jobs<crate::import::TableParameters> },
    21 BulkOperations { bulk_operations: crate::import::Jobs<crate::import::bulk::BulkSettings> },
    23 AntiEntropy { anti_entropy: crate::anti_entropy::AntiEntropy },
    24 ArchiveClocks { archive_clocks: crate::archive::Clocks },
    25 ArchiveSessions { archive_sessions: BTreeMap<NodeId, u64> },
    26 LatestDescriptions { latest_descriptions: BTreeMap<crate::FunctionId, String> },
    27 CancelledReplicas { cancelled_replicas: BTreeSet<TableId> },
    28 AppliedOverrides { applied_overrides: BTreeMap<TableId, crate::global_table::settings::ReplicaSettings> },
}

first_version!(
    1,
    Cluster => "catalog's cluster",
    Nodes => "catalog's nodes",
    Keys => "catalog's access keys",
    Changes => "catalog's recent changes",
    Partitions => "catalog's partitions",
    Tables => "catalog's tables",
    Insights => "catalog's Contributor Insights",
    Policies => "catalog's resource policies",
    Scaling => "catalog's scalable targets",
    Functions => "catalog's functions",
    Mappings => "catalog's event source mappings",
    Regions => "catalog's regions",
    GlobalTables => "catalog's global tables",
    AntiEntropy => "catalog's anti-entropy",
    Authority => "catalog's certificate authority",
    Accelerations => "catalog's accelerator",
    Leaving => "catalog's leaving nodes",
    Recoveries => "catalog's recoveries",
    Archive => "catalog's archive",
    ArchiveClocks => "catalog's archive clocks",
    ArchiveSessions => "catalog's archive sessions",
    Exports => "catalog's exports",
    Imports => "catalog's imports",
    BulkOperations => "catalog's bulk operations",
    LatestDescriptions => "catalog's function descriptions",
    CancelledReplicas => "catalog's cancelled replicas",
    AppliedOverrides => "catalog's applied replica overrides",
);
