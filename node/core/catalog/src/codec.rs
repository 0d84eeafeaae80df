//! The binary encoding of catalog changes for the Raft log, and of the catalog's state for snapshots.
//!
//! A snapshot is a list of separately versioned parts (sections). Empty sections are omitted, so a release can add one
//! without changing the snapshots of clusters that do not use it.

use crate::{
    CaRotation, Catalog, Change, ChangeId, ClusterIdentity, ContributorInsights, DeletedTable, GlobalTable, JoinToken,
    JoinTokenHash, LinkedRegion, MembershipPlan, NodeDescription, Outcome, PartitionDescription, RegionToken,
    RegionTokenHash, ScalableDimension, ScalableTarget, Stamp, TableDescription, TableReplica,
    authority::PreviousCa,
    catalog::LastIds,
    global_table::settings::{ReplicaSettings, SettingVersions},
    region::UnlinkedRegion,
    section::Payload,
};
use bytes::Bytes;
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

/// The encoded catalog state: a list of its separately versioned parts (sections), each as a number and its bytes.
#[derive(Serialize, Deserialize)]
struct Sections(Vec<(u8, Bytes)>);

first_version!(10, LoggedChange => "catalog change", Sections => "catalog");

/// Encodes a change and its timestamp as an entry of the catalog's Raft log.
pub fn encode_change(change: &Change, at: &Stamp) -> Vec<u8> {
    stator_format::encode_as(LoggedChange::VERSION, &(change, at), 256)
}

/// Decodes an entry of the catalog's Raft log. Fails if the entry is damaged, has an unknown version, or belongs to a
/// service that has not registered its catalog state in this process.
pub fn decode_change(bytes: &[u8]) -> Result<(Change, Stamp), FormatError> {
    stator_format::decode(bytes).map(|LoggedChange(change, at)| (change, at))
}

/// Defines the snapshot records for the catalog's built-in state, as opposed to state that services own. Each record
/// holds the listed catalog fields, in the listed order.
macro_rules! records {
    ($($number:literal $record:ident $name:literal { $($($path:ident).+: $content:ty),+ $(,)? },)+) => {
        $(
            #[derive(PartialEq, Default, Serialize, Deserialize)]
            struct $record($($content,)+);

            first_version!(1, $record => $name);
        )+

        fn encode_records(catalog: &Catalog) -> BTreeMap<u8, Vec<u8>> {
            let mut records = BTreeMap::new();
            $(
                let record = $record($(catalog.$($path).+.clone(),)+);
                if record != $record::default() {
                    records.insert($number, stator_format::encode(&record, 256));
                }
            )+
            records
        }

        fn decode_record(catalog: &mut Catalog, number: u8, bytes: &[u8]) -> Result<(), FormatError> {
            match number {
                $($number => $record($(catalog.$($path).+,)+) = stator_format::decode::<$record>(bytes)?,)+
                _ => drop(catalog.sections.insert(number, Payload::state(number, bytes)?)),
            }
            Ok(())
        }
    };
}

// A new snapshot record must stay empty until the cluster format supports it. Record numbers from
// `section::NUMBER_MIN` on belong to services.
records! {
    1 Cluster "catalog's cluster" { revision: u64, format: u32, identity: Option<ClusterIdentity>, last_ids: LastIds },
    2 Nodes "catalog's nodes" {
        membership.nodes: BTreeMap<NodeId, NodeDescription>,
        membership.join_tokens: BTreeMap<JoinTokenHash, JoinToken>,
    },
    3 Keys "catalog's access keys" { access_keys: crate::cluster::AccessKeys },
    4 Changes "catalog's recent changes" { recent_outcomes: VecDeque<(ChangeId, Outcome)> },
    5 Partitions "catalog's partitions" {
        placement.partitions: rpds::RedBlackTreeMapSync<PartitionId, Arc<PartitionDescription>>,
        placement.plans: BTreeMap<PartitionId, MembershipPlan>,
        placement.lost_replicas: BTreeSet<ReplicaId>,
    },
    6 Tables "catalog's tables" {
        tables: BTreeMap<TableId, Arc<TableDescription>>,
        deleted_tables: BTreeMap<TableId, DeletedTable>,
        per_table.on_demand_switches: BTreeMap<TableId, Vec<u64>>,
    },
    7 Insights "catalog's Contributor Insights" { per_table.insights: BTreeMap<TableId, ContributorInsights> },
    8 Policies "catalog's resource policies and stream tags" {
        per_table.resource_policies: crate::resource_policy::ResourcePolicies,
        per_table.stream_tags: crate::stream_tags::StreamTags,
    },
    9 Scaling "catalog's scalable targets" { per_table.scalable_targets: BTreeMap<ScalableDimension, ScalableTarget> },
    12 Regions "catalog's regions" {
        replication.regions: BTreeMap<RegionId, LinkedRegion>,
        replication.region_tokens: BTreeMap<RegionTokenHash, RegionToken>,
        replication.unlinked_regions: BTreeMap<RegionId, UnlinkedRegion>,
    },
    13 GlobalTables "catalog's global tables" {
        replication.global_tables: BTreeMap<TableId, Arc<GlobalTable>>,
        replication.former_replicas: VecDeque<(u128, TableReplica)>,
        replication.adopted_settings: BTreeMap<TableId, SettingVersions>,
        replication.disassociable: BTreeSet<TableId>,
    },
    14 Authority "catalog's certificate authority" {
        ca.version: u64,
        ca.rotation: Option<CaRotation>,
        ca.previous: Option<PreviousCa>,
    },
    15 Accelerator "catalog's accelerator" {
        per_table.accelerations: BTreeMap<TableId, crate::Acceleration>,
        membership.accelerators: BTreeSet<NodeId>,
    },
    16 Leaving "catalog's leaving nodes" { membership.leaving: BTreeSet<NodeId> },
    17 Recoveries "catalog's recoveries" { membership.recoveries: Vec<crate::Recovery> },
    18 Archive "catalog's archive" { archive: Arc<crate::archive::Inventory>, per_table.loading: BTreeSet<TableId> },
    22 History "catalog's history hash" { membership.history_hash: u64 },
    23 AntiEntropy "catalog's anti-entropy" { anti_entropy: crate::anti_entropy::AntiEntropy },
    24 ArchiveClocks "catalog's archive clocks" { archive_clocks: crate::archive::Clocks },
    25 ArchiveSessions "catalog's archive sessions" { archive_sessions: BTreeMap<NodeId, u64> },
    27 CancelledReplicas "catalog's cancelled replicas" { replication.cancelled_replicas: BTreeSet<TableId> },
    28 AppliedOverrides "catalog's applied replica overrides" {
        replication.applied_overrides: BTreeMap<TableId, ReplicaSettings>,
    },
    29 ResizeRecord "catalog's splits and merges" { placement.resizes: crate::resize::ResizeState },
    30 Hold "catalog's maintenance hold" { membership.hold_until_ms: Option<u64> },
    33 Builds "catalog's partition builds" { per_table.builds: BTreeMap<TableId, Arc<crate::loading::Builds>> },
    45 SecretDeletion "catalog's last deletion of a secret" { last_secret_deletion: u64 },
    46 FiveReplicas "catalog's tables with five replicas" { per_table.five_replicas: BTreeSet<TableId> },
    50 Rebuilds "catalog's rebuilt nodes" { membership.rebuilds: BTreeMap<NodeId, BTreeMap<u64, u64>> },
    52 Strong "catalog's strongly consistent tables" { replication.strong: crate::strong_table::StrongTables },
}

impl Catalog {
    /// Encodes the whole catalog, for snapshots and for nodes that watch the catalog. The result contains secrets.
    pub fn encode(&self) -> Vec<u8> {
        let mut records = encode_records(self);
        records.extend(self.sections.iter().map(|(number, state)| (*number, (state.section.encode_state)(state))));
        let bytes = records.values().map(|record| record.len() + 8).sum();
        stator_format::encode(
            &Sections(records.into_iter().map(|(number, record)| (number, record.into())).collect()),
            bytes,
        )
    }

    /// Decodes the output of [`Catalog::encode`]. Fails if it is damaged, has an unknown version, or contains the state
    /// of a service that is not registered in this process.
    pub fn decode(bytes: &[u8]) -> Result<Catalog, FormatError> {
        let mut catalog = Catalog::default();
        let Sections(records) = stator_format::decode(bytes)?;
        for (number, record) in records {
            decode_record(&mut catalog, number, &record)?;
        }
        catalog.remove_empty_sections();
        catalog.derive();
        Ok(catalog)
    }
}
