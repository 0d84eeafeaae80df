//! The settings of one run, in the shape of the file.

use crate::units::{Bandwidth, Offset, Time};
use serde::Deserialize;
use std::{collections::BTreeMap, time::Duration};

/// The name of the workload that measures staleness and lost writes. Only experiments have it.
pub const KEY_VALUE: &str = "key-value";

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    pub title: String,
    #[serde(default)]
    pub description: String,
    /// The time for which the clients run before the measurement and the timeline start.
    #[serde(default)]
    pub warm_up: Time,
    pub duration: Time,
    #[serde(default)]
    pub cluster: Cluster,
    /// Another database to test in place of Stator.
    pub system: Option<System>,
    #[serde(default)]
    pub network: Network,
    #[serde(default)]
    pub table: Table,
    #[serde(default)]
    pub workload: Workload,
    #[serde(default, rename = "fault")]
    pub faults: Vec<Fault>,
}

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Cluster {
    /// Each region is a cluster. Tables are created in the first.
    pub regions: Vec<String>,
    /// The nodes are assigned to these zones in turn.
    pub zones: Vec<String>,
    /// The number of nodes in each region.
    pub nodes: usize,
    /// Flags of `stator start`, without their leading hyphens.
    pub flags: BTreeMap<String, toml::Value>,
}

impl Default for Cluster {
    fn default() -> Cluster {
        Cluster { regions: vec!["us-east-1".to_owned()], zones: Vec::new(), nodes: 3, flags: BTreeMap::new() }
    }
}

/// A database other than Stator, or a cluster that is already running.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct System {
    pub name: String,
    /// The region for which requests are signed.
    pub region: Option<String>,
    #[serde(rename = "node")]
    pub nodes: Vec<SystemNode>,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SystemNode {
    /// HOST:PORT at which the node serves the DynamoDB API over plain HTTP. Without it, the node gets a free port on
    /// loopback.
    pub endpoint: Option<String>,
    /// The program and arguments that start the node, which must stay in the foreground. `{port}` stands for its port,
    /// and `{data}` for an empty directory. If empty, the node is already running and cannot be killed or paused.
    #[serde(default)]
    pub command: Vec<String>,
}

impl System {
    /// Returns whether the harness starts all nodes of this database itself.
    pub fn is_managed(&self) -> bool {
        self.nodes.iter().all(|node| !node.command.is_empty())
    }
}

/// The links between sites.
#[derive(Clone, PartialEq, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Network {
    pub round_trip: Time,
    /// The limit of each direction between each two sites.
    pub bandwidth: Option<Bandwidth>,
    /// Exceptions for single pairs of sites.
    #[serde(rename = "link")]
    pub links: Vec<Link>,
}

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Link {
    pub between: Vec<String>,
    pub round_trip: Option<Time>,
    pub bandwidth: Option<Bandwidth>,
}

impl Network {
    /// Returns the round-trip time and the bandwidth between two different sites.
    pub fn between(&self, one: &str, other: &str) -> (Time, Option<Bandwidth>) {
        let link = self.links.iter().find(|link| link.between == [one, other] || link.between == [other, one]);
        (
            link.and_then(|link| link.round_trip).unwrap_or(self.round_trip),
            link.and_then(|link| link.bandwidth).or(self.bandwidth),
        )
    }
}

/// The settings of all tables of the workloads.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Table {
    pub consistency: Consistency,
    pub partitions: usize,
    pub replicas: usize,
    pub cache: Cache,
}

impl Default for Table {
    fn default() -> Table {
        Table { consistency: Consistency::Eventual, partitions: 4, replicas: 3, cache: Cache::Off }
    }
}

/// How a table is replicated between regions.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Consistency {
    Eventual,
    Strong,
    /// The last region is the witness, and has no clients.
    StrongWithWitness,
}

/// The consistency level of the cache that serves the table's reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Cache {
    Off,
    Fresh,
    Bounded,
    Strong,
    Dax,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Workload {
    pub names: Vec<String>,
    /// The clients of each workload at each site.
    pub clients: usize,
    /// Exceptions to `clients`, by site.
    pub clients_in: BTreeMap<String, usize>,
    /// Steps per second of all clients together.
    pub rate: u64,
    pub key_value: Mix,
}

impl Default for Workload {
    fn default() -> Workload {
        let names = vec![KEY_VALUE.to_owned()];
        Workload { names, clients: 6, clients_in: BTreeMap::new(), rate: 200, key_value: Mix::default() }
    }
}

/// The requests of the workload [`KEY_VALUE`]. The first four fields are weights.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Mix {
    /// Puts of a shared key.
    pub updates: u16,
    /// Puts of a new key.
    pub inserts: u16,
    pub eventual_reads: u16,
    pub strong_reads: u16,
    /// The number of shared keys.
    pub keys: u64,
    /// The length of an item's filler attribute.
    pub item_bytes: usize,
}

impl Default for Mix {
    fn default() -> Mix {
        Mix { updates: 1, inserts: 1, eventual_reads: 1, strong_reads: 1, keys: 100, item_bytes: 100 }
    }
}

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    pub kind: FaultKind,
    /// Counted from the end of the warm-up.
    pub at: Time,
    /// Without it, the fault lasts until the end of the run.
    #[serde(rename = "for")]
    pub duration: Option<Time>,
    pub region: Option<String>,
    pub zone: Option<String>,
    /// Numbers within the region, counted from 1.
    pub nodes: Option<Vec<usize>>,
    pub round_trip: Option<Time>,
    pub bandwidth: Option<Bandwidth>,
    pub offset: Option<Offset>,
    pub inject: Option<String>,
    pub heal: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    Kill,
    Pause,
    /// A region is disconnected and killed, and never returns.
    Destroy,
    Isolate,
    Slow,
    Clock,
    Split,
    Merge,
    Command,
}

impl FaultKind {
    pub fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

/// A node, by the index of its region and its index in that region.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct NodeId {
    pub region: usize,
    pub index: usize,
}

/// A zone if the cluster has zones, and otherwise a region. Its clients use only its nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Site {
    pub name: String,
    pub nodes: Vec<NodeId>,
    /// The number of clients of each workload.
    pub clients: usize,
}

impl Settings {
    pub fn nodes(&self) -> Vec<NodeId> {
        let count = self.system.as_ref().map_or(self.cluster.nodes, |system| system.nodes.len());
        let of_region = |region| (0..count).map(move |index| NodeId { region, index });
        (0..self.cluster.regions.len()).flat_map(of_region).collect()
    }

    /// Returns the name of the node's site.
    pub fn site_of(&self, node: NodeId) -> &str {
        let Cluster { regions, zones, .. } = &self.cluster;
        match &self.system {
            Some(system) => &system.name,
            None if zones.is_empty() => &regions[node.region],
            None => &zones[node.index % zones.len()],
        }
    }

    pub fn sites(&self) -> Vec<Site> {
        let mut sites: Vec<Site> = Vec::new();
        for node in self.nodes() {
            let name = self.site_of(node);
            if let Some(site) = sites.iter_mut().find(|site| site.name == name) {
                site.nodes.push(node);
                continue;
            }
            let clients = self.workload.clients_in.get(name).copied().unwrap_or(self.workload.clients);
            let clients = if self.witness() == Some(name) { 0 } else { clients };
            sites.push(Site { name: name.to_owned(), nodes: vec![node], clients });
        }
        sites
    }

    /// Returns the name of the region that is the witness.
    pub fn witness(&self) -> Option<&str> {
        let has_witness = self.table.consistency == Consistency::StrongWithWitness;
        self.cluster.regions.last().filter(|_| has_witness).map(String::as_str)
    }

    /// Returns the regions that have a replica and are never destroyed.
    pub fn surviving_regions(&self) -> Vec<String> {
        let destroyed = self.faults.iter().filter(|fault| fault.kind == FaultKind::Destroy);
        let gone: Vec<&str> = destroyed.filter_map(|fault| fault.region.as_deref()).chain(self.witness()).collect();
        self.cluster.regions.iter().filter(|region| !gone.contains(&region.as_str())).cloned().collect()
    }

    /// Returns the nodes that match the fault's region, zone and numbers. That is all nodes if it has none of them.
    pub fn nodes_of(&self, fault: &Fault) -> Vec<NodeId> {
        let mut nodes = self.nodes();
        nodes.retain(|node| {
            fault.region.as_ref().is_none_or(|region| *region == self.cluster.regions[node.region])
                && fault.zone.as_ref().is_none_or(|zone| zone == self.site_of(*node))
                && fault.nodes.as_ref().is_none_or(|numbers| numbers.contains(&(node.index + 1)))
        });
        nodes
    }

    /// Returns the time at which the fault is healed, counted from the end of the warm-up.
    pub fn end_of(&self, fault: &Fault) -> Duration {
        fault.duration.map_or(self.duration.0, |duration| fault.at.0 + duration.0)
    }
}
