//! What the API of Amazon DynamoDB Accelerator (DAX) makes: clusters, parameter groups and subnet groups. They are names with settings:
//! the nodes are there without them.

use crate::{Catalog, CatalogRefusal, Outcome, Stamp};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

/// Most tags of a DAX cluster, DAX's quota.
const TAGS_MAX: usize = 50;
/// Most events that are kept.
const EVENTS_MAX: usize = 100;
/// Longer than any node runs.
const FOR_EVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);
static DEFAULT_PARAMETERS: DaxParameterGroup =
    DaxParameterGroup { description: String::new(), record_ttl_ms: 300_000, query_ttl_ms: 300_000 };
static DEFAULT_SUBNETS: DaxSubnetGroup = DaxSubnetGroup { description: String::new(), subnets: Vec::new() };

/// What a name of the API stands for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DaxKind {
    Cluster,
    ParameterGroup,
    SubnetGroup,
}

impl DaxKind {
    /// The one that is there without having been made. It cannot be changed.
    pub fn built_in(self) -> &'static str {
        match self {
            DaxKind::Cluster => "stator",
            DaxKind::ParameterGroup => "default.dax1.0",
            DaxKind::SubnetGroup => "default",
        }
    }

    /// DAX's quotas. Of clusters it has none but that of 50 nodes.
    fn most(self) -> usize {
        match self {
            DaxKind::Cluster | DaxKind::SubnetGroup => 50,
            DaxKind::ParameterGroup => 20,
        }
    }
}

/// A DAX cluster: a name for all nodes that serve clients of the accelerator. Most settings are only recorded and shown.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DaxCluster {
    /// How many nodes are shown.
    pub replication_factor: usize,
    pub parameter_group: String,
    pub subnet_group: String,
    pub description: String,
    pub node_type: String,
    pub role_arn: String,
    pub security_groups: Vec<String>,
    pub maintenance_window: Option<String>,
    /// Where notifications would go.
    pub topic_arn: Option<String>,
    pub network_type: Option<String>,
    /// `SSESpecification`: whether it is `Enabled`.
    pub sse: bool,
    pub tags: BTreeMap<String, String>,
}

/// How long answers may be used under [`Promise::Dax`](crate::Promise::Dax).
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DaxParameterGroup {
    pub description: String,
    /// Of items; 0: until something else needs their room.
    pub record_ttl_ms: u32,
    /// Of pages of Query and Scan; 0: they are not kept.
    pub query_ttl_ms: u32,
}

/// Subnets as they were given.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct DaxSubnetGroup {
    pub description: String,
    pub subnets: Vec<String>,
}

/// What was done to a cluster or group.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum DaxDeed {
    Created,
    Changed,
    Deleted,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DaxEvent {
    pub kind: DaxKind,
    pub name: String,
    pub deed: DaxDeed,
    /// Milliseconds since 1970.
    pub at_ms: u64,
}

/// Clusters and groups by their names, without those that are built in.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct DaxResources {
    pub clusters: BTreeMap<String, DaxCluster>,
    pub parameter_groups: BTreeMap<String, DaxParameterGroup>,
    pub subnet_groups: BTreeMap<String, DaxSubnetGroup>,
    /// The latest ones, the oldest first.
    pub events: VecDeque<DaxEvent>,
}

/// A change that the API asks for.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DaxChange {
    Create { name: String, made: DaxResource },
    Update { name: String, update: DaxUpdate },
    Delete { name: String, kind: DaxKind },
}

/// A new cluster or group.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DaxResource {
    Cluster(Box<DaxCluster>),
    ParameterGroup(DaxParameterGroup),
    SubnetGroup(DaxSubnetGroup),
}

/// New settings of a cluster or group. `None` leaves a member as it is.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum DaxUpdate {
    Cluster(DaxClusterUpdate),
    /// Tags of a cluster to set, and the names of those to remove.
    Tags {
        set: BTreeMap<String, String>,
        remove: Vec<String>,
    },
    ParameterGroup {
        record_ttl_ms: Option<u32>,
        query_ttl_ms: Option<u32>,
    },
    SubnetGroup {
        description: Option<String>,
        subnets: Option<Vec<String>>,
    },
}

/// New settings of a cluster. `None` leaves a member as it is.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct DaxClusterUpdate {
    pub replication_factor: Option<usize>,
    pub parameter_group: Option<String>,
    pub description: Option<String>,
    pub security_groups: Option<Vec<String>>,
    pub maintenance_window: Option<String>,
    /// `Some(None)`: no notifications any more.
    pub topic_arn: Option<Option<String>>,
}

/// Why a change that the API asks for was refused.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error, Serialize, Deserialize)]
pub enum DaxRefusal {
    #[error("{name} exists already")]
    Exists { kind: DaxKind, name: String },
    #[error("{name} does not exist")]
    NotFound { kind: DaxKind, name: String },
    #[error("{name} is built in: it cannot be changed or deleted")]
    BuiltIn { kind: DaxKind, name: String },
    #[error("{name} is used by cluster {cluster}")]
    InUse { kind: DaxKind, name: String, cluster: String },
    #[error("there are {max} already")]
    TooMany { kind: DaxKind, max: usize },
    #[error("a cluster can have at most {max} tags")]
    TooManyTags { max: usize },
    #[error("the cluster has no tag {0}")]
    NoSuchTag(String),
}

impl DaxResources {
    /// All parameter groups, the one that is built in first.
    pub fn parameter_groups(&self) -> impl Iterator<Item = (&str, &DaxParameterGroup)> {
        with_built_in(DaxKind::ParameterGroup, &DEFAULT_PARAMETERS, &self.parameter_groups)
    }

    /// All subnet groups, the one that is built in first.
    pub fn subnet_groups(&self) -> impl Iterator<Item = (&str, &DaxSubnetGroup)> {
        with_built_in(DaxKind::SubnetGroup, &DEFAULT_SUBNETS, &self.subnet_groups)
    }

    /// How long items, and pages of Query and Scan, may be used under [`Promise::Dax`](crate::Promise::Dax). All clusters have the same
    /// nodes, so the shortest of their times holds.
    pub fn lifetimes(&self) -> (Duration, Duration) {
        let names = self.clusters.values().map(|cluster| &cluster.parameter_group);
        let mut groups: Vec<&DaxParameterGroup> = names.filter_map(|name| self.parameter_groups.get(name)).collect();
        if groups.len() < self.clusters.len().max(1) {
            groups.push(&DEFAULT_PARAMETERS);
        }
        let items = groups.iter().map(|group| match group.record_ttl_ms {
            0 => FOR_EVER,
            ms => Duration::from_millis(ms.into()),
        });
        let pages = groups.iter().map(|group| Duration::from_millis(group.query_ttl_ms.into()));
        (items.min().unwrap_or_default(), pages.min().unwrap_or_default())
    }

    fn create(&mut self, name: &str, made: DaxResource) -> Result<DaxKind, DaxRefusal> {
        match made {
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

    /// Refuses groups that do not exist.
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
    pub(super) fn make(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        let resources = &mut catalog.dax;
        let (kind, name, deed) = match self {
            DaxChange::Create { name, made } => (resources.create(&name, made)?, name, DaxDeed::Created),
            DaxChange::Update { name, update } => (resources.update(&name, update)?, name, DaxDeed::Changed),
            DaxChange::Delete { name, kind } => (resources.delete(&name, kind)?, name, DaxDeed::Deleted),
        };
        if resources.events.len() >= EVENTS_MAX {
            resources.events.pop_front();
        }
        resources.events.push_back(DaxEvent { kind, name, deed, at_ms: at.now_ms });
        Ok(Outcome::Done)
    }
}

fn with_built_in<'a, T>(
    kind: DaxKind,
    built_in: &'a T,
    made: &'a BTreeMap<String, T>,
) -> impl Iterator<Item = (&'a str, &'a T)> {
    std::iter::once((kind.built_in(), built_in)).chain(made.iter().map(|(name, made)| (name.as_str(), made)))
}

fn insert<T>(kind: DaxKind, all: &mut BTreeMap<String, T>, name: &str, made: T) -> Result<DaxKind, DaxRefusal> {
    if name == kind.built_in() || all.contains_key(name) {
        return Err(DaxRefusal::Exists { kind, name: name.to_owned() });
    }
    if all.len() >= kind.most() {
        return Err(DaxRefusal::TooMany { kind, max: kind.most() });
    }
    all.insert(name.to_owned(), made);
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
        Accelerated, AcceleratorChange, Change,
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

    fn create(name: &str, made: DaxResource) -> DaxChange {
        DaxChange::Create { name: name.to_owned(), made }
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
    fn lifetimes_are_those_of_the_clusters_groups() {
        let mut catalog = cluster(1);
        let lifetimes = |catalog: &Catalog| {
            let (items, pages) = Accelerated(catalog).dax().lifetimes();
            (items.as_millis(), pages.as_millis())
        };
        assert_eq!(lifetimes(&catalog), (300_000, 300_000));
        step(&mut catalog, create("quick", parameters(0, 7))).expect("made");
        assert_eq!(lifetimes(&catalog), (300_000, 300_000), "no cluster has the group");
        step(&mut catalog, create("a", dax_cluster("quick"))).expect("made");
        assert_eq!(lifetimes(&catalog), (FOR_EVER.as_millis(), 7));
        step(&mut catalog, create("b", dax_cluster("default.dax1.0"))).expect("made");
        assert_eq!(lifetimes(&catalog), (300_000, 7));
        let update = DaxUpdate::ParameterGroup { record_ttl_ms: Some(9), query_ttl_ms: None };
        step(&mut catalog, DaxChange::Update { name: "quick".to_owned(), update }).expect("changed");
        assert_eq!(lifetimes(&catalog), (9, 7));
        assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
    }

    #[test]
    fn groups_outlive_the_clusters_that_use_them() {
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
        let events = &Accelerated(&catalog).dax().events;
        assert_eq!(events.iter().filter(|event| event.deed == DaxDeed::Deleted).count(), 2);
    }

    #[test]
    fn of_two_subnet_groups_the_one_in_use_stays() {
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
    fn what_is_built_in_stays_as_it_is() {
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
    fn groups_events_and_tags_are_bounded() {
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
        assert_eq!(Accelerated(&catalog).dax().events.len(), EVENTS_MAX);
    }
}
