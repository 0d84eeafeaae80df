//! Resources of the Amazon DynamoDB Accelerator (DAX) management API: clusters, parameter groups and subnet groups.
//! They are only named settings. Creating or deleting one does not start or stop any node.

use crate::{Catalog, CatalogRefusal, Outcome, Stamp};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Maximum number of tags on a DAX cluster (DAX's quota).
const TAGS_MAX: usize = 50;
/// Maximum number of DAX events that the catalog keeps.
const EVENTS_MAX: usize = 100;
/// A TTL of 100 years, used for cached items that never expire.
const INFINITE_TTL: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
static DEFAULT_PARAMETERS: DaxParameterGroup =
    DaxParameterGroup { description: String::new(), record_ttl_ms: 300_000, query_ttl_ms: 300_000 };
static DEFAULT_SUBNETS: DaxSubnetGroup = DaxSubnetGroup { description: String::new(), subnets: Vec::new() };

/// The type of a DAX resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DaxKind {
    /// A DAX cluster.
    Cluster,
    /// A parameter group, which holds cache TTLs.
    ParameterGroup,
    /// A subnet group.
    SubnetGroup,
}

impl DaxKind {
    /// Returns the name of the built-in resource of this type, which always exists and cannot be changed.
    pub fn built_in(self) -> &'static str {
        match self {
            DaxKind::Cluster => "stator",
            DaxKind::ParameterGroup => "default.dax1.0",
            DaxKind::SubnetGroup => "default",
        }
    }

    /// Returns DAX's quota for resources of this type. DAX limits clusters only through its quota of 50 nodes.
    fn quota(self) -> usize {
        match self {
            DaxKind::Cluster | DaxKind::SubnetGroup => 50,
            DaxKind::ParameterGroup => 20,
        }
    }
}

/// A DAX cluster: a name for the set of all nodes that serve DAX clients. Most settings are only stored and reported
/// back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DaxCluster {
    /// The number of nodes that the API reports for the cluster.
    pub replication_factor: usize,
    /// The name of the cluster's parameter group.
    pub parameter_group: String,
    /// The name of the cluster's subnet group.
    pub subnet_group: String,
    /// The client's free-form `Description`.
    pub description: String,
    /// DAX's `NodeType`, as given by the client.
    pub node_type: String,
    /// DAX's `IamRoleArn`, as given by the client.
    pub role_arn: String,
    /// DAX's `SecurityGroupIds`, as given by the client.
    pub security_groups: Vec<String>,
    /// DAX's `PreferredMaintenanceWindow`, as given by the client.
    pub maintenance_window: Option<String>,
    /// DAX's `NotificationTopicArn`. It is stored, but no notifications are sent.
    pub topic_arn: Option<String>,
    /// DAX's `NetworkType`, as given by the client.
    pub network_type: Option<String>,
    /// Whether server-side encryption was requested (`SSESpecification.Enabled`).
    pub sse: bool,
    /// The cluster's tag values, by tag key.
    pub tags: BTreeMap<String, String>,
}

/// A DAX parameter group: the cache TTLs for tables with the consistency level
/// [`ConsistencyLevel::Dax`](crate::ConsistencyLevel::Dax).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DaxParameterGroup {
    /// The client's free-form `Description`.
    pub description: String,
    /// TTL of cached items in milliseconds. With 0, items stay cached until they are evicted.
    pub record_ttl_ms: u32,
    /// TTL of cached Query and Scan pages in milliseconds. With 0, pages are not cached.
    pub query_ttl_ms: u32,
}

/// A DAX subnet group. It is only stored and reported back.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DaxSubnetGroup {
    /// The client's free-form `Description`.
    pub description: String,
    /// DAX's `SubnetIds`, as given by the client.
    pub subnets: Vec<String>,
}

/// The action that a DAX event records.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DaxAction {
    /// The resource was created.
    Created,
    /// The resource's settings or tags were updated.
    Changed,
    /// The resource was deleted.
    Deleted,
}

/// A record of one change to a DAX resource, for `DescribeEvents`.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DaxEvent {
    /// The type of the affected resource.
    pub kind: DaxKind,
    /// The name of the affected resource.
    pub name: String,
    /// Whether the resource was created, changed or deleted.
    pub action: DaxAction,
    /// The time of the event, in milliseconds since 1970.
    pub at_ms: u64,
}

/// All DAX resources that clients have created. The built-in resources are not stored.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct DaxResources {
    /// DAX clusters by name.
    pub clusters: BTreeMap<String, DaxCluster>,
    /// Parameter groups by name.
    pub parameter_groups: BTreeMap<String, DaxParameterGroup>,
    /// Subnet groups by name.
    pub subnet_groups: BTreeMap<String, DaxSubnetGroup>,
    /// The most recent events, oldest first.
    pub events: VecDeque<DaxEvent>,
}

/// A change requested through the DAX management API.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DaxChange {
    /// Creates a cluster or group.
    Create { name: String, resource: DaxResource },
    /// Updates an existing cluster or group.
    Update { name: String, update: DaxUpdate },
    /// Deletes a cluster or group. Refused for a group that a cluster uses.
    Delete { name: String, kind: DaxKind },
}

/// The settings of a DAX resource to create.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DaxResource {
    /// A new cluster.
    Cluster(Box<DaxCluster>),
    /// A new parameter group.
    ParameterGroup(DaxParameterGroup),
    /// A new subnet group.
    SubnetGroup(DaxSubnetGroup),
}

/// An update of a DAX cluster or group. Fields that are `None` stay unchanged.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DaxUpdate {
    /// Updates a cluster's settings.
    Cluster(DaxClusterUpdate),
    /// Sets and removes tags of a cluster.
    Tags {
        /// The tags to add or overwrite.
        set: BTreeMap<String, String>,
        /// The keys of the tags to remove. Each must exist.
        remove: Vec<String>,
    },
    /// Updates a parameter group's TTLs.
    ParameterGroup {
        /// The new TTL of cached items, in milliseconds.
        record_ttl_ms: Option<u32>,
        /// The new TTL of cached Query and Scan pages, in milliseconds.
        query_ttl_ms: Option<u32>,
    },
    /// Updates a subnet group.
    SubnetGroup {
        /// The new description.
        description: Option<String>,
        /// The new list of subnet ids.
        subnets: Option<Vec<String>>,
    },
}

/// An update of a DAX cluster's settings. Fields that are `None` stay unchanged.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct DaxClusterUpdate {
    /// The new number of nodes to report.
    pub replication_factor: Option<usize>,
    /// The name of the new parameter group, which must exist.
    pub parameter_group: Option<String>,
    /// The new description.
    pub description: Option<String>,
    /// The new `SecurityGroupIds`.
    pub security_groups: Option<Vec<String>>,
    /// The new `PreferredMaintenanceWindow`.
    pub maintenance_window: Option<String>,
    /// The new `NotificationTopicArn`. `Some(None)` removes the topic.
    pub topic_arn: Option<Option<String>>,
}

/// The reason why a change to a DAX resource was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum DaxRefusal {
    /// A resource of this type and name already exists.
    #[error("{name} already exists")]
    Exists { kind: DaxKind, name: String },
    /// No resource of this type and name exists.
    #[error("{name} does not exist")]
    NotFound { kind: DaxKind, name: String },
    /// The resource is built in and therefore read-only.
    #[error("{name} is built in and cannot be changed or deleted")]
    BuiltIn { kind: DaxKind, name: String },
    /// The group cannot be deleted because a cluster uses it.
    #[error("{name} is used by cluster {cluster}")]
    InUse { kind: DaxKind, name: String, cluster: String },
    /// The quota for resources of this type is reached.
    #[error("the limit of {max} resources of this type has been reached")]
    TooMany { kind: DaxKind, max: usize },
    /// The cluster would have too many tags.
    #[error("a cluster can have at most {max} tags")]
    TooManyTags { max: usize },
    /// A tag to remove does not exist. Holds the tag key.
    #[error("the cluster has no tag {0}")]
    NoSuchTag(String),
}

impl DaxResources {
    /// Returns all parameter groups with their names, starting with the built-in group.
    pub fn parameter_groups(&self) -> impl Iterator<Item = (&str, &DaxParameterGroup)> {
        with_built_in(DaxKind::ParameterGroup, &DEFAULT_PARAMETERS, &self.parameter_groups)
    }

    /// Returns all subnet groups with their names, starting with the built-in group.
    pub fn subnet_groups(&self) -> impl Iterator<Item = (&str, &DaxSubnetGroup)> {
        with_built_in(DaxKind::SubnetGroup, &DEFAULT_SUBNETS, &self.subnet_groups)
    }

    /// Returns the cache TTLs of items and of Query and Scan pages under
    /// [`ConsistencyLevel::Dax`](crate::ConsistencyLevel::Dax). All DAX clusters share the same nodes, so the shortest
    /// TTL of any cluster applies.
    pub fn lifetimes(&self) -> (Duration, Duration) {
        let names = self.clusters.values().map(|cluster| &cluster.parameter_group);
        let mut groups: Vec<&DaxParameterGroup> = names.filter_map(|name| self.parameter_groups.get(name)).collect();
        if groups.len() < self.clusters.len().max(1) {
            groups.push(&DEFAULT_PARAMETERS);
        }
        let items = groups.iter().map(|group| match group.record_ttl_ms {
            0 => INFINITE_TTL,
            ms => Duration::from_millis(ms.into()),
        });
        let pages = groups.iter().map(|group| Duration::from_millis(group.query_ttl_ms.into()));
        (items.min().unwrap_or_default(), pages.min().unwrap_or_default())
    }

    fn create(&mut self, name: &str, resource: DaxResource) -> Result<DaxKind, DaxRefusal> {
        match resource {
            DaxResource::Cluster(cluster) => {
                self.check_groups(Some(&cluster.parameter_group), Some(&cluster.subnet_group))?;
                check_tags(&cluster.tags)?;
                insert(DaxKind::Cluster, &mut self.clusters, name, *cluster)
            }
            DaxResource::ParameterGroup(group) => {
                insert(DaxKind::ParameterGroup, &mut self.parameter_groups, name, group)
            }
            DaxResource::SubnetGroup(group) => insert(DaxKind::SubnetGroup, &mut self.subnet_groups, name, group),
        }
    }

    fn update(&mut self, name: &str, update: DaxUpdate) -> Result<DaxKind, DaxRefusal> {
        match update {
            DaxUpdate::Cluster(update) => {
                self.check_groups(update.parameter_group.as_deref(), None)?;
                let cluster = find(DaxKind::Cluster, &mut self.clusters, name)?;
                set(&mut cluster.replication_factor, update.replication_factor);
                set(&mut cluster.parameter_group, update.parameter_group);
                set(&mut cluster.description, update.description);
                set(&mut cluster.security_groups, update.security_groups);
                set(&mut cluster.maintenance_window, update.maintenance_window.map(Some));
                set(&mut cluster.topic_arn, update.topic_arn);
                Ok(DaxKind::Cluster)
            }
            DaxUpdate::Tags { set, remove } => {
                let cluster = find(DaxKind::Cluster, &mut self.clusters, name)?;
                let mut tags = cluster.tags.clone();
                for key in remove {
                    tags.remove(&key).ok_or(DaxRefusal::NoSuchTag(key))?;
                }
                tags.extend(set);
                check_tags(&tags)?;
                cluster.tags = tags;
                Ok(DaxKind::Cluster)
            }
            DaxUpdate::ParameterGroup { record_ttl_ms, query_ttl_ms } => {
                let group = find(DaxKind::ParameterGroup, &mut self.parameter_groups, name)?;
                set(&mut group.record_ttl_ms, record_ttl_ms);
                set(&mut group.query_ttl_ms, query_ttl_ms);
                Ok(DaxKind::ParameterGroup)
            }
            DaxUpdate::SubnetGroup { description, subnets } => {
                let group = find(DaxKind::SubnetGroup, &mut self.subnet_groups, name)?;
                set(&mut group.description, description);
                set(&mut group.subnets, subnets);
                Ok(DaxKind::SubnetGroup)
            }
        }
    }

    fn delete(&mut self, name: &str, kind: DaxKind) -> Result<DaxKind, DaxRefusal> {
        let uses = |cluster: &DaxCluster| match kind {
            DaxKind::Cluster => false,
            DaxKind::ParameterGroup => cluster.parameter_group == name,
            DaxKind::SubnetGroup => cluster.subnet_group == name,
        };
        let user = self.clusters.iter().find(|(_, cluster)| uses(cluster)).map(|(user, _)| user.clone());
        match kind {
            DaxKind::Cluster => find(kind, &mut self.clusters, name).map(drop),
            DaxKind::ParameterGroup => find(kind, &mut self.parameter_groups, name).map(drop),
            DaxKind::SubnetGroup => find(kind, &mut self.subnet_groups, name).map(drop),
        }?;
        if let Some(cluster) = user {
            return Err(DaxRefusal::InUse { kind, name: name.to_owned(), cluster });
        }
        match kind {
            DaxKind::Cluster => drop(self.clusters.remove(name)),
            DaxKind::ParameterGroup => drop(self.parameter_groups.remove(name)),
            DaxKind::SubnetGroup => drop(self.subnet_groups.remove(name)),
        }
        Ok(kind)
    }

    /// Returns an error if the given parameter group or subnet group does not exist.
    fn check_groups(&self, parameters: Option<&str>, subnets: Option<&str>) -> Result<(), DaxRefusal> {
        let missing = |kind, name: &str| Err(DaxRefusal::NotFound { kind, name: name.to_owned() });
        match (parameters, subnets) {
            (Some(wanted), _) if !self.parameter_groups().any(|(name, _)| name == wanted) => {
                missing(DaxKind::ParameterGroup, wanted)
            }
            (_, Some(wanted)) if !self.subnet_groups().any(|(name, _)| name == wanted) => {
                missing(DaxKind::SubnetGroup, wanted)
            }
            _ => Ok(()),
        }
    }
}

impl DaxChange {
    pub(super) fn apply(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let resources = &mut catalog.dax;
        let (kind, name, action) = match self {
            DaxChange::Create { name, resource } => (resources.create(&name, resource)?, name, DaxAction::Created),
            DaxChange::Update { name, update } => (resources.update(&name, update)?, name, DaxAction::Changed),
            DaxChange::Delete { name, kind } => (resources.delete(&name, kind)?, name, DaxAction::Deleted),
        };
        if resources.events.len() >= EVENTS_MAX {
            resources.events.pop_front();
        }
        resources.events.push_back(DaxEvent { kind, name, action, at_ms: at.now_ms });
        Ok(Outcome::Done)
    }
}

fn with_built_in<'a, T>(
    kind: DaxKind,
    built_in: &'a T,
    resource: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a str, &'a T)> {
    std::iter::once((kind.built_in(), built_in))
        .chain(resource.iter().map(|(name, resource)| (name.as_str(), resource)))
}

fn insert<T>(kind: DaxKind, all: &mut BTreeMap<String, T>, name: &str, resource: T) -> Result<DaxKind, DaxRefusal> {
    if name == kind.built_in() || all.contains_key(name) {
        return Err(DaxRefusal::Exists { kind, name: name.to_owned() });
    }
    if all.len() >= kind.quota() {
        return Err(DaxRefusal::TooMany { kind, max: kind.quota() });
    }
    all.insert(name.to_owned(), resource);
    Ok(kind)
}

fn find<'a, T>(kind: DaxKind, all: &'a mut BTreeMap<String, T>, name: &str) -> Result<&'a mut T, DaxRefusal> {
    let name = name.to_owned();
    match all.get_mut(&name) {
        Some(found) => Ok(found),
        None if name == kind.built_in() => Err(DaxRefusal::BuiltIn { kind, name }),
        None => Err(DaxRefusal::NotFound { kind, name }),
    }
}

fn set<T>(member: &mut T, wanted: Option<T>) {
    if let Some(wanted) = wanted {
        *member = wanted;
    }
}

fn check_tags(tags: &BTreeMap<String, String>) -> Result<(), DaxRefusal> {
    if tags.len() > TAGS_MAX { Err(DaxRefusal::TooManyTags { max: TAGS_MAX }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    mod members;

    use super::*;
    use crate::{
        AcceleratorChange, AcceleratorView, Change,
        step::tests::{cluster, samples::step_at},
    };

    fn step(catalog: &mut Catalog, change: DaxChange) -> Result<(), DaxRefusal> {
        let change = Change::Accelerator(AcceleratorChange::Dax(Box::new(change)));
        match step_at(catalog, change, 5) {
            Ok(_) => Ok(()),
            Err(CatalogRefusal::Dax(refusal)) => Err(refusal),
            Err(refusal) => panic!("{refusal}"),
        }
    }

    fn create(name: &str, resource: DaxResource) -> DaxChange {
        DaxChange::Create { name: name.to_owned(), resource }
    }

    fn delete(name: &str, kind: DaxKind) -> DaxChange {
        DaxChange::Delete { name: name.to_owned(), kind }
    }

    fn parameters(record_ttl_ms: u32, query_ttl_ms: u32) -> DaxResource {
        DaxResource::ParameterGroup(DaxParameterGroup { description: String::new(), record_ttl_ms, query_ttl_ms })
    }

    fn dax_cluster(parameter_group: &str) -> DaxResource {
        let (parameter_group, subnet_group) = (parameter_group.to_owned(), "default".to_owned());
        DaxResource::Cluster(Box::new(DaxCluster { parameter_group, subnet_group, ..DaxCluster::default() }))
    }

    #[test]
    fn cache_ttls_are_the_minimum_over_parameter_groups_in_use() {
        let mut catalog = cluster(1);
        let lifetimes = |catalog: &Catalog| {
            let (items, pages) = AcceleratorView(catalog).dax().lifetimes();
            (items.as_millis(), pages.as_millis())
        };
        assert_eq!(lifetimes(&catalog), (300_000, 300_000));
        step(&mut catalog, create("quick", parameters(0, 7))).expect("made");
        assert_eq!(
            lifetimes(&catalog),
            (300_000, 300_000),
            "a parameter group that no cluster uses must not affect the TTLs"
        );
        step(&mut catalog, create("a", dax_cluster("quick"))).expect("made");
        assert_eq!(lifetimes(&catalog), (INFINITE_TTL.as_millis(), 7));
        step(&mut catalog, create("b", dax_cluster("default.dax1.0"))).expect("made");
        assert_eq!(lifetimes(&catalog), (300_000, 7));
        let update = DaxUpdate::ParameterGroup { record_ttl_ms: Some(9), query_ttl_ms: None };
        step(&mut catalog, DaxChange::Update { name: "quick".to_owned(), update }).expect("changed");
        assert_eq!(lifetimes(&catalog), (9, 7));
        assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
    }

    #[test]
    fn parameter_group_cannot_be_deleted_while_a_cluster_uses_it() {
        let mut catalog = cluster(1);
        let kind = DaxKind::ParameterGroup;
        let missing = DaxRefusal::NotFound { kind, name: "g".to_owned() };
        assert_eq!(step(&mut catalog, create("c", dax_cluster("g"))), Err(missing.clone()));
        step(&mut catalog, create("g", parameters(1, 1))).expect("made");
        step(&mut catalog, create("c", dax_cluster("g"))).expect("made");
        let in_use = DaxRefusal::InUse { kind, name: "g".to_owned(), cluster: "c".to_owned() };
        assert_eq!(step(&mut catalog, delete("g", kind)), Err(in_use));
        step(&mut catalog, delete("c", DaxKind::Cluster)).expect("deleted");
        step(&mut catalog, delete("g", kind)).expect("deleted");
        assert_eq!(step(&mut catalog, delete("g", kind)), Err(missing));
        let events = &AcceleratorView(&catalog).dax().events;
        assert_eq!(events.iter().filter(|event| event.action == DaxAction::Deleted).count(), 2);
    }

    #[test]
    fn only_unused_subnet_group_can_be_deleted() {
        let mut catalog = cluster(1);
        for name in ["used", "other"] {
            step(&mut catalog, create(name, DaxResource::SubnetGroup(DaxSubnetGroup::default()))).expect("made");
        }
        let DaxResource::Cluster(mut user) = dax_cluster("default.dax1.0") else { unreachable!() };
        user.subnet_group = "used".to_owned();
        step(&mut catalog, create("c", DaxResource::Cluster(user))).expect("made");
        let is_deleted = |name| step(&mut catalog, delete(name, DaxKind::SubnetGroup)).is_ok();
        assert_eq!(["used", "other"].map(is_deleted), [false, true]);
    }

    #[test]
    fn built_in_resources_cannot_be_deleted_or_recreated() {
        let mut catalog = cluster(1);
        for kind in [DaxKind::Cluster, DaxKind::ParameterGroup, DaxKind::SubnetGroup] {
            let name = kind.built_in().to_owned();
            let refusal = DaxRefusal::BuiltIn { kind, name: name.clone() };
            assert_eq!(step(&mut catalog, delete(&name, kind)), Err(refusal));
        }
        let exists = step(&mut catalog, create("default.dax1.0", parameters(1, 1)));
        assert!(matches!(exists, Err(DaxRefusal::Exists { .. })), "{exists:?}");
    }

    #[test]
    fn numbers_of_groups_events_and_tags_are_limited() {
        let mut catalog = cluster(1);
        for number in 0..20 {
            step(&mut catalog, create(&format!("g{number}"), parameters(1, 1))).expect("made");
        }
        let refusal = step(&mut catalog, create("one-more", parameters(1, 1)));
        assert_eq!(refusal, Err(DaxRefusal::TooMany { kind: DaxKind::ParameterGroup, max: 20 }));
        step(&mut catalog, create("c", dax_cluster("g1"))).expect("made");
        let tags = |from: u32, to: u32| {
            let set = (from..to).map(|number| (number.to_string(), String::new())).collect();
            DaxChange::Update { name: "c".to_owned(), update: DaxUpdate::Tags { set, remove: Vec::new() } }
        };
        step(&mut catalog, tags(0, 50)).expect("tagged");
        assert_eq!(step(&mut catalog, tags(50, 51)), Err(DaxRefusal::TooManyTags { max: 50 }));
        for _ in 0..2 * EVENTS_MAX {
            step(&mut catalog, tags(0, 1)).expect("tagged");
        }
        assert_eq!(AcceleratorView(&catalog).dax().events.len(), EVENTS_MAX);
    }
}
