//! A cluster's metadata at one time. It is stored as JSON, so the field names of all types in it are an archive format.

mod version_4;

use crate::state::{
    apis::ApiResources,
    events::EventResources,
    file::damaged,
    pools::PoolResources,
    scans::{Scanned, ScannedFiles},
};
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::FileError;
use stator_catalog::{
    Acceleration, AcceleratorView, Catalog, InsightsMode, MappingId, ReplicaCount, ScalingChange, Secret, Stamp,
    StartingPosition, TableDescription, TableStatus,
    archive::{ChainId, ChainState},
    loading::is_loading,
    section::StoredResources,
    stream_tags,
};
use stator_dax_model::state::DaxResources;
use stator_iam::{Entity, Iam};
use stator_lambda_model::state::{
    Function, FunctionCode, FunctionUrl, LambdaCatalog, Layers, MappingSettings, MappingState,
};
use std::{collections::BTreeMap, sync::Arc};

/// Everything that a restore needs besides items and code. It has no root keys, nodes, region links or CA.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct Snapshot {
    /// The region name in the cluster's ARNs.
    pub region: String,
    /// The account id in the cluster's ARNs.
    pub account_id: String,
    /// The tables, except those that are being deleted, restored or imported.
    pub tables: Vec<TableSettings>,
    /// The IAM entities, including the users and roles that adoption would create.
    pub entities: Vec<Entity>,
    /// The functions.
    pub functions: Vec<FunctionSettings>,
    /// The layers.
    pub layers: Layers,
    /// The DAX clusters and groups, without events.
    pub dax: DaxResources,
    /// The queues, topics, buses and schedule groups.
    #[serde(default, skip_serializing_if = "EventResources::is_empty")]
    pub events: EventResources,
    /// The files with the schedules of EventBridge Scheduler.
    #[serde(default, skip_serializing_if = "ScannedFiles::is_empty")]
    pub schedules: ScannedFiles,
    /// The user pools, with their keys and client secrets.
    #[serde(default, skip_serializing_if = "PoolResources::is_empty")]
    pub user_pools: PoolResources,
    /// The files with the users of user pools.
    #[serde(default, skip_serializing_if = "ScannedFiles::is_empty")]
    pub users: ScannedFiles,
    /// The files with the metadata of objects.
    #[serde(default, skip_serializing_if = "ScannedFiles::is_empty")]
    pub objects: ScannedFiles,
    /// The APIs, API keys and usage plans of API Gateway.
    #[serde(default, skip_serializing_if = "ApiResources::is_empty")]
    pub apis: ApiResources,
    /// The resources of the services that restore themselves.
    #[serde(flatten)]
    pub independent: StoredResources,
    /// Whether the cluster wrote [resolved times](crate::state::resolved). Early builds did not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_resolved_times: bool,
}

/// A table and all settings that belong to it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct TableSettings {
    /// The description, with tags, stream, time to live, capacity and deletion protection.
    pub description: Arc<TableDescription>,
    /// The table's resource policy.
    pub policy: Option<Arc<str>>,
    /// The resource policy of the enabled stream.
    pub stream_policy: Option<Arc<str>>,
    /// The tags of the enabled stream. Missing in the snapshots of builds whose streams had the tags of their table.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream_tags: Option<BTreeMap<String, String>>,
    /// The event source mappings of the enabled stream.
    pub mappings: Vec<StreamMapping>,
    /// The number of replicas.
    #[serde(default, skip_serializing_if = "ReplicaCount::is_three")]
    pub replica_count: ReplicaCount,
    /// The read cache settings.
    pub acceleration: Acceleration,
    /// The Contributor Insights mode of each global index that has one. The empty name is the table.
    pub insights: BTreeMap<String, InsightsMode>,
    /// The changes that register the scalable targets and put their policies.
    pub scaling: Vec<ScalingChange>,
    /// The period of point-in-time recovery in days, if it is enabled.
    pub recovery_days: Option<u8>,
    /// The chains that record no more changes although point-in-time recovery is enabled, because they broke or are
    /// from before it was enabled. Their files look like those of an idle table.
    #[serde(default)]
    pub stopped_chains: Vec<ChainId>,
    /// The interval and the retention of the backup schedule, in milliseconds.
    pub schedule: Option<(u64, u64)>,
    /// Whether the table has replicas in other regions.
    pub is_global: bool,
}

/// An event source mapping, without its progress.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct StreamMapping {
    /// The mapping's UUID.
    pub id: MappingId,
    /// Lambda's `StartingPosition`.
    pub starting: StartingPosition,
    /// The function and the batching settings.
    pub settings: MappingSettings,
    /// Whether the mapping was enabled.
    pub enabled: bool,
    /// Tag values by key.
    pub tags: BTreeMap<String, String>,
}

/// A function with its versions, aliases, permissions and invoke settings.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct FunctionSettings {
    /// The function.
    pub function: Arc<Function>,
    /// The requested provisioned concurrency by qualifier.
    pub provisioned: BTreeMap<String, u32>,
    /// The URLs of the function and its aliases.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub urls: Vec<FunctionUrl>,
}

impl Snapshot {
    /// Captures the metadata of `catalog`, including secrets. The caller adds the scans and `has_resolved_times`.
    pub fn capture(catalog: &Catalog) -> Snapshot {
        let tables = catalog.table_names(None).filter_map(|name| catalog.table(name));
        let tables = tables.filter(|table| table.status != TableStatus::Deleting && !is_loading(catalog, table.id));
        let functions = catalog.functions().iter().map(|function| {
            let configs = catalog.provisioned_concurrency().of(function.id);
            let provisioned = configs.map(|(qualifier, config)| (qualifier.to_owned(), config.requested)).collect();
            let urls = catalog.function_urls().of(&function.name).cloned().collect();
            FunctionSettings { function: function.clone(), provisioned, urls }
        });
        let mut dax = catalog.section::<DaxResources>().clone();
        dax.events.clear();
        Snapshot {
            region: catalog.identity().map(|identity| identity.region.clone()).unwrap_or_default(),
            account_id: catalog.identity().map(|identity| identity.account_id.clone()).unwrap_or_default(),
            tables: tables.map(|table| table_settings(catalog, table)).collect(),
            entities: adopted_entities(catalog),
            functions: functions.collect(),
            layers: catalog.layers().clone(),
            dax,
            events: EventResources::capture(catalog),
            schedules: ScannedFiles::default(),
            user_pools: PoolResources::capture(catalog),
            users: ScannedFiles::default(),
            objects: ScannedFiles::default(),
            apis: ApiResources::capture(catalog),
            independent: StoredResources::capture(catalog),
            has_resolved_times: false,
        }
    }

    /// Returns the files with one kind of scanned data.
    pub fn scanned(&self, kind: Scanned) -> &ScannedFiles {
        match kind {
            Scanned::Schedules => &self.schedules,
            Scanned::Users => &self.users,
            Scanned::Objects => &self.objects,
        }
    }

    /// Removes the secret access keys, the functions' environment variables, the URLs of HTTP subscriptions, APIs and
    /// user pools.
    pub fn without_secrets(mut self) -> Snapshot {
        for entity in &mut self.entities {
            if let Entity::User(user) = entity {
                for key in &mut Arc::make_mut(user).keys {
                    key.secret = Secret(Arc::from(""));
                }
            }
        }
        for settings in &mut self.functions {
            let Function { latest, versions, .. } = Arc::make_mut(&mut settings.function);
            for version in std::iter::once(latest).chain(versions.values_mut()) {
                Arc::make_mut(version).configuration.environment = None;
            }
        }
        self.events.remove_secrets();
        self.apis.remove_secrets();
        self.user_pools.remove_secrets();
        self
    }

    /// Returns the zip files of all functions and layers. A file may repeat.
    pub fn code(&self) -> Vec<FunctionCode> {
        let of_functions = self.functions.iter().flat_map(|settings| code_of(&settings.function));
        of_functions.chain(self.layers.all_versions().map(|version| version.code)).collect()
    }

    /// Encodes the snapshot as JSON.
    pub fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("all map keys in a snapshot are strings or numbers")
    }

    /// Decodes the output of [`Snapshot::encode`]. The error has no part of the input, which contains secrets.
    pub fn decode(bytes: &[u8]) -> Result<Snapshot, FileError> {
        let invalid = |error: serde_json::Error| damaged(format!("invalid JSON at column {}", error.column()));
        let mut snapshot = serde_json::from_slice(bytes).map_err(invalid)?;
        version_4::read_trailers(bytes, &mut snapshot).map_err(invalid)?;
        Ok(snapshot)
    }
}

/// Returns the zip files of all versions of a function and of their layers, each once.
pub fn code_of(function: &Function) -> Vec<FunctionCode> {
    let mut code = Vec::new();
    // A container image stays in its registry.
    for version in function.all_versions().filter(|version| version.configuration.image.is_none()) {
        code.push(version.code);
        code.extend(version.configuration.layers.iter().map(|layer| layer.code));
    }
    code.sort_by_key(|code| code.sha256);
    code.dedup();
    code
}

/// Returns the IAM entities as they would be after adoption. So a restore has only one kind of access key to handle,
/// and a function keeps its permissions whether or not the new cluster has adopted roles.
fn adopted_entities(catalog: &Catalog) -> Vec<Entity> {
    let roles = || -> Vec<String> {
        let versions = catalog.functions().iter().flat_map(|function| function.all_versions());
        versions.map(|version| version.configuration.role.clone()).collect()
    };
    // The seed and the time are constant, so that an unchanged catalog gives an equal snapshot.
    let seed = catalog.identity().map_or(0, |identity| identity.cluster_id);
    let adopted = stator_iam::adoption(catalog, roles, seed).and_then(|change| {
        let mut copy = catalog.clone();
        copy.step(change.into(), &Stamp { now_ms: 0 }).is_ok().then_some(copy)
    });
    adopted.as_ref().unwrap_or(catalog).section::<Iam>().entities().cloned().collect()
}

fn table_settings(catalog: &Catalog, table: &Arc<TableDescription>) -> TableSettings {
    let label = table.stream().map(|stream| stream.label);
    let policy = |stream| catalog.resource_policies().get(table.id, stream).map(|policy| policy.document.clone());
    let mappings = catalog.table_mappings().iter().filter(|mapping| {
        mapping.source.table == table.id
            && Some(mapping.source.stream) == label
            && mapping.state != MappingState::Deleting
    });
    let mappings = mappings.map(|mapping| StreamMapping {
        id: mapping.id,
        starting: mapping.source.starting,
        settings: mapping.settings.clone(),
        enabled: mapping.enabled,
        tags: mapping.tags.clone(),
    });
    let indexes = table.global_indexes.iter().filter(|index| index.is_maintained());
    let ids = indexes.map(|index| (index.name.clone(), index.id)).chain([(String::new(), table.id)]);
    let has_replicas = |own| catalog.regions().replicas(table.id).is_some_and(|of| of.others(own).next().is_some());
    let recovery_days = catalog.archive.recovery_days.get(&table.id).copied();
    // Leave out dropped chains and tables without recovery, so that routine backups cause no new snapshot.
    let chains = catalog.archive.chains_of(table.id).filter(|_| recovery_days.is_some());
    let kept = chains.filter(|chain| !matches!(chain.state, ChainState::Dropped { .. }));
    let stopped = kept.filter(|chain| chain.failure.is_some() || !chain.is_continuous);
    TableSettings {
        description: table.clone(),
        policy: policy(None),
        stream_policy: label.and_then(|label| policy(Some(label))),
        stream_tags: label.map(|label| stream_tags(catalog, table.id, label).clone()),
        mappings: mappings.collect(),
        replica_count: ReplicaCount::of(catalog, table.id),
        acceleration: AcceleratorView(catalog).table(table.id),
        insights: ids.filter_map(|(name, id)| Some((name, catalog.insights(id)?.mode?))).collect(),
        scaling: scaling(catalog, table),
        recovery_days,
        stopped_chains: stopped.map(|chain| chain.id).collect(),
        schedule: catalog.archive.schedules.get(&table.name).map(|one| (one.interval_ms, one.retention_ms)),
        is_global: catalog.regions().own().is_some_and(has_replicas),
    }
}

fn scaling(catalog: &Catalog, table: &TableDescription) -> Vec<ScalingChange> {
    let mut changes = Vec::new();
    for (dimension, target) in catalog.scalable_targets().filter(|(dimension, _)| dimension.table == table.id) {
        // Skip the target of an index that is being deleted, because the restored table lacks that index.
        let resource = catalog.scaling_resource(&dimension).filter(|resource| catalog.dimension(resource).is_some());
        let Some(resource) = resource else { continue };
        changes.push(ScalingChange::Register {
            resource: resource.clone(),
            min: Some(target.min),
            max: Some(target.max),
            role_arn: target.role_arn.clone(),
            suspended: Some(target.suspended),
            tags: target.tags.clone(),
        });
        changes.extend(target.policies.iter().map(|(name, policy)| ScalingChange::PutPolicy {
            resource: resource.clone(),
            name: name.clone(),
            tracking: policy.tracking,
        }));
    }
    changes
}
