//! The working state of one round of decisions: each node's share of the work as it will be once all pending and
//! proposed moves are done, and the limits on further moves.

use crate::{
    Move, Settings,
    space::Disk,
    streams::StreamSpace,
    view::{ClusterView, PartitionStats},
};
use stator_catalog::{
    AcceleratorView, Catalog, Member, PartitionDescription, TableStatus,
    loading::{is_building, is_loading},
    placement::{Zones, has_majority, target, target_replica_count},
    resize::Resizes,
};
use stator_item::{NodeId, PartitionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet, btree_map},
    iter::Peekable,
    ops::{Index, IndexMut},
};

/// The capacity of a node for sending snapshots, and also for receiving them. A small partition takes one slot.
const SNAPSHOT_SLOTS: u32 = 8;
/// The slots that a large partition takes, so that a node sends two and receives two at a time.
const LARGE_SNAPSHOT_SLOTS: u32 = 4;
/// A node is out of balance if it differs from the mean by more than this fraction.
pub(crate) const BAND: f64 = 0.1;

/// A quantity that is balanced over the nodes, in order of priority.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Measure {
    /// Load units, relative to the node's cores.
    Load,
    /// Stored bytes, relative to the size of the node's disk.
    Bytes,
    /// The number of replicas.
    Count,
}

pub(crate) const MEASURES: [Measure; 3] = [Measure::Load, Measure::Bytes, Measure::Count];

#[derive(Clone, Debug, Default)]
pub(crate) struct Node {
    /// Nodes in the same zone have the same number.
    pub zone: usize,
    pub is_alive: bool,
    /// Whether the node may keep replicas: it stores data, is not leaving and is not presumed lost.
    pub is_usable: bool,
    /// Whether the node takes part in balancing.
    pub is_healthy: bool,
    /// The node's amount of each [`Measure`].
    pub amounts: [f64; 3],
    /// The node's capacity for each [`Measure`], in any unit that all nodes share.
    pub capacities: [f64; 3],
    pub disk: Option<Disk>,
    pub streams: StreamSpace,
    pub slots_in: u32,
    pub slots_out: u32,
    /// The leaderships that the node gives away in this round.
    pub transfers: u32,
    pub is_resizing: bool,
    /// The positions in [`Round::groups`] of the partitions that had a replica here when the round began.
    pub groups: Vec<usize>,
}

impl Node {
    /// Returns the node's amount of `measure` relative to its capacity.
    pub fn level(&self, measure: Measure) -> f64 {
        self.amounts[measure as usize] / self.capacities[measure as usize]
    }

    /// Returns whether more than `fraction` of the disk would be used after adding `bytes`.
    pub fn is_disk_above(&self, fraction: f64, bytes: u64) -> bool {
        self.disk.is_some_and(|disk| disk.fraction_with(bytes as f64) > fraction)
    }

    /// Returns whether a new replica of this size fits on the disk, or the disk is unknown.
    pub fn has_room(&self, bytes: u64) -> bool {
        self.disk.is_none_or(|disk| disk.has_room(bytes))
    }

    fn use_disk(&mut self, bytes: f64) {
        self.disk.iter_mut().for_each(|disk| disk.used += bytes);
    }
}

/// All nodes that ever joined. Node ids are small and dense, so they serve as positions.
pub(crate) struct Nodes(Vec<Node>);

impl Index<NodeId> for Nodes {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.0[id.0 as usize]
    }
}

impl IndexMut<NodeId> for Nodes {
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.0[id.0 as usize]
    }
}

impl Nodes {
    fn new(catalog: &Catalog, view: &ClusterView) -> Nodes {
        let last = catalog.nodes().map(|node| node.id.0 as usize).max().unwrap_or(0);
        let mut nodes = Nodes(vec![Node { capacities: [1.0; 3], ..Node::default() }; last + 1]);
        let mut zones = BTreeMap::new();
        for node in catalog.nodes() {
            let next = zones.len();
            nodes[node.id].zone = *zones.entry(&node.info.zone).or_insert(next);
            nodes[node.id].is_alive = view.alive.contains(&node.id);
        }
        let resources = |id| view.resources.get(&id).copied().unwrap_or_default();
        for id in AcceleratorView(catalog).storage_nodes().map(|node| node.id) {
            let node = &mut nodes[id];
            node.is_usable = !view.presumed_lost.contains(&id);
            node.is_healthy = node.is_usable && node.is_alive && !view.impaired.contains(&id);
            node.streams.quota_bytes = resources(id).stream_quota_bytes;
            node.disk = resources(id).disk.map(Disk::from);
        }
        nodes.set_capacities(Measure::Load, |id| resources(id).millicores.map(u64::from));
        nodes.set_capacities(Measure::Bytes, |id| resources(id).disk.map(|disk| disk.total_bytes));
        nodes
    }

    /// Sets the capacities of the healthy nodes. They stay equal unless all are known.
    fn set_capacities(&mut self, measure: Measure, of: impl Fn(NodeId) -> Option<u64>) {
        let known: Option<Vec<_>> = self.healthy().map(|id| Some((id, of(id)?.max(1)))).collect();
        for (id, capacity) in known.unwrap_or_default() {
            self[id].capacities[measure as usize] = capacity as f64;
        }
    }

    pub fn contains(&self, id: NodeId) -> bool {
        id.0 < self.0.len() as u64
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Node)> {
        (0..).map(NodeId).zip(&self.0)
    }

    pub fn healthy(&self) -> impl Iterator<Item = NodeId> {
        self.iter().filter(|(_, node)| node.is_healthy).map(|(id, _)| id)
    }

    /// Returns the healthy nodes in ascending order of their level.
    pub fn ranked(&self, measure: Measure) -> Vec<NodeId> {
        let mut ranked: Vec<NodeId> = self.healthy().collect();
        ranked.sort_by(|a, b| self[*a].level(measure).total_cmp(&self[*b].level(measure)));
        ranked
    }

    /// Returns the largest amount that can move between two nodes without reversing their order. For equal nodes, this
    /// is half of their difference.
    pub fn half_difference(&self, measure: Measure, from: NodeId, to: NodeId) -> f64 {
        let (from, to, at) = (&self[from], &self[to], measure as usize);
        (from.amounts[at] * to.capacities[at] - to.amounts[at] * from.capacities[at])
            / (from.capacities[at] + to.capacities[at])
    }
}

/// The levels of a measure that count as balanced.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Band {
    pub low: f64,
    pub mean: f64,
    pub high: f64,
}

impl Band {
    /// Returns the band of half the width.
    pub fn narrowed(self) -> Band {
        Band { low: self.low.midpoint(self.mean), high: self.high.midpoint(self.mean), ..self }
    }
}

/// A partition or the catalog's Raft group.
#[derive(Clone, Copy)]
pub(crate) struct Group<'a> {
    pub description: &'a PartitionDescription,
    pub stats: &'a PartitionStats,
    /// The leader, or the node that will lead once its replica has arrived.
    pub leader: Option<NodeId>,
    /// Whether a membership change, split, merge or restore's build is pending, or this round has proposed a move.
    pub is_changing: bool,
    /// Whether the group has the right number of replicas, and all are on live nodes that may keep them.
    pub is_complete: bool,
    pub is_deleting: bool,
    pub is_retired: bool,
    /// Whether a restore or an import is loading the table.
    pub is_loading: bool,
}

impl Group<'_> {
    pub fn id(&self) -> PartitionId {
        self.description.id
    }

    /// Returns whether the group is neither balanced nor resized.
    pub fn is_exempt(&self) -> bool {
        self.is_retired || self.is_loading
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.description.members.iter().map(|member| member.node)
    }

    pub fn is_on(&self, node: NodeId) -> bool {
        self.nodes().any(|other| other == node)
    }

    /// Returns the amount of each [`Measure`] that the group's replica on `node` accounts for.
    pub fn amounts_on(&self, node: NodeId) -> [f64; 3] {
        if self.is_retired {
            // Only its change log is left, which a stream keeps for a day.
            return [0.0, self.stats.bytes as f64, 0.0];
        }
        let load = self.stats.load;
        [if self.leader == Some(node) { load.of_leader() } else { load.of_replica() }, self.stats.bytes as f64, 1.0]
    }
}

pub(crate) struct Round<'a> {
    pub catalog: &'a Catalog,
    pub view: &'a ClusterView,
    pub settings: &'a Settings,
    pub nodes: Nodes,
    /// All groups in the order of their ids.
    pub groups: Vec<Group<'a>>,
    pub usable_count: usize,
    pub zones: Zones<'a>,
    /// The number of usable nodes that can be voters of one group.
    pub places: usize,
    pub moves: Vec<Move>,
}

/// The state of a table or global index that affects its partitions.
#[derive(Clone, Copy, Default)]
struct TableState {
    is_deleting: bool,
    is_loading: bool,
}

impl TableState {
    fn of(catalog: &Catalog, id: TableId) -> TableState {
        let Some(table) = catalog.owning_table(id) else { return TableState::default() };
        let is_index_deleted = table.global_index_by_id(id).is_some_and(|index| !index.is_maintained());
        TableState {
            is_deleting: table.status == TableStatus::Deleting || is_index_deleted,
            is_loading: is_loading(catalog, table.id),
        }
    }
}

/// Advances an iterator over a map to the key `id`, and returns its value.
fn seek<'a, T>(entries: &mut Peekable<btree_map::Iter<'a, PartitionId, T>>, id: PartitionId) -> Option<&'a T> {
    while entries.next_if(|(key, _)| **key < id).is_some() {}
    entries.next_if(|(key, _)| **key == id).map(|(_, value)| value)
}

/// The statistics of a partition that no leader has reported yet.
static UNKNOWN: std::sync::LazyLock<PartitionStats> = std::sync::LazyLock::new(PartitionStats::default);

impl<'a> Round<'a> {
    pub fn new(catalog: &'a Catalog, view: &'a ClusterView, settings: &'a Settings) -> Round<'a> {
        let nodes = Nodes::new(catalog, view);
        let usable_count = nodes.iter().filter(|(_, node)| node.is_usable).count();
        let groups = Vec::with_capacity(catalog.partitions().len());
        let usable = nodes.iter().filter(|(_, node)| node.is_usable).map(|(id, _)| id);
        let (zones, places) = (Zones::of(catalog), Zones::of_nodes(catalog, usable).places());
        let mut round =
            Round { catalog, view, settings, nodes, groups, usable_count, zones, places, moves: Vec::new() };
        // Walk the maps in step, because a lookup for each of 100,000 partitions would take most of the round.
        let (mut stats, mut leaders) = (view.partitions.iter().peekable(), view.leaders.iter().peekable());
        let retired: BTreeSet<PartitionId> = Resizes(catalog).all_retired().collect();
        let mut tables = BTreeMap::new();
        for partition in catalog.partitions() {
            let table = *tables.entry(partition.table).or_insert_with(|| TableState::of(catalog, partition.table));
            let group = Group {
                description: partition,
                stats: seek(&mut stats, partition.id).unwrap_or(&UNKNOWN),
                leader: seek(&mut leaders, partition.id).copied().filter(|node| round.nodes.contains(*node)),
                is_changing: table.is_loading && is_building(catalog, partition.id),
                is_complete: false,
                is_deleting: table.is_deleting,
                is_retired: retired.contains(&partition.id),
                is_loading: table.is_loading,
            };
            round.add_group(group);
        }
        round
    }

    /// Completes the group with its pending changes, and adds its replicas to their nodes.
    fn add_group(&mut self, mut group: Group<'a>) {
        let Group { description, stats, leader: current_leader, .. } = group;
        let (catalog, id) = (self.catalog, description.id);
        let (plan, is_resizing) = (catalog.plan(id), Resizes(catalog).plan_of(id).is_some());
        let members = if plan.is_some() { target(catalog, description) } else { &description.members };
        let is_member = |node: &NodeId| members.iter().any(|member| member.node == *node);
        let is_intact = |member: &Member| {
            self.nodes[member.node].is_usable && self.nodes[member.node].is_alive && !catalog.is_lost(member.replica)
        };
        group.leader = stats.next_leader.filter(is_member).or(current_leader);
        group.is_changing |= plan.is_some() || is_resizing;
        group.is_complete =
            members.len() == target_replica_count(catalog, description, self.places) && members.iter().all(is_intact);
        for member in members {
            let node = &mut self.nodes[member.node];
            node.groups.push(self.groups.len());
            node.is_resizing |= is_resizing;
            node.streams.used_bytes += stats.log.stream_bytes;
            node.amounts.iter_mut().zip(group.amounts_on(member.node)).for_each(|(sum, amount)| *sum += amount);
        }
        // A group without a live majority sends no snapshot, so its plan must not keep other repairs waiting.
        if plan.is_some() && has_majority(catalog, &description.members, &self.view.alive) {
            for added in
                members.iter().filter(|member| !description.members.iter().any(|m| m.replica == member.replica))
            {
                self.reserve_snapshot(&group, current_leader, added.node);
            }
            for removed in group.nodes().filter(|node| !is_member(node)) {
                self.nodes[removed].use_disk(-(stats.bytes as f64));
            }
        }
        self.groups.push(group);
    }

    pub fn group(&self, id: PartitionId) -> Option<usize> {
        self.groups.binary_search_by_key(&id, Group::id).ok()
    }

    /// Returns whether no membership change is pending and nothing has been proposed.
    pub fn is_quiet(&self) -> bool {
        self.moves.is_empty() && self.catalog.plans().len() == 0
    }

    /// Returns whether the optional rules may change the group.
    pub fn is_available(&self, group: &Group<'_>) -> bool {
        !group.is_retired && self.is_movable(group)
    }

    /// Returns whether the group's replicas may move off a node that runs out of space.
    pub fn is_movable(&self, group: &Group<'_>) -> bool {
        let is_blocked = group.is_changing || group.is_deleting || group.is_loading;
        !is_blocked && group.is_complete && group.leader.is_some() && group.stats.cooldown.retry <= self.view.now
    }

    /// Returns the band of a measure, or `None` if there is too little of it to balance.
    pub fn band(&self, measure: Measure) -> Option<Band> {
        let healthy = || self.nodes.healthy().map(|id| &self.nodes[id]);
        let amount: f64 = healthy().map(|node| node.amounts[measure as usize]).sum();
        let counts = match measure {
            Measure::Load => self.view.is_busy,
            Measure::Bytes => amount > (self.settings.small_bytes() * healthy().count() as u64) as f64,
            Measure::Count => true,
        };
        let mean = amount / healthy().map(|node| node.capacities[measure as usize]).sum::<f64>();
        (counts && amount > 0.0).then_some(Band { low: mean * (1.0 - BAND), mean, high: mean * (1.0 + BAND) })
    }

    /// Returns the band into which the nodes are moved. See [`ClusterView::is_converging`].
    pub fn target_band(&self, measure: Measure) -> Option<Band> {
        self.band(measure).map(|band| if self.view.is_converging { band.narrowed() } else { band })
    }

    fn slots_of(&self, group: &Group<'_>) -> u32 {
        if group.stats.bytes > self.settings.small_bytes() { LARGE_SNAPSHOT_SLOTS } else { 1 }
    }

    /// Returns whether a node that has `used` slots in one direction can take another snapshot of the group.
    pub fn has_slots(&self, used: u32, group: &Group<'_>) -> bool {
        used + self.slots_of(group) <= SNAPSHOT_SLOTS
    }

    pub fn has_free_slot(&self, receiver: NodeId) -> bool {
        self.nodes[receiver].slots_in < SNAPSHOT_SLOTS
    }

    fn reserve_snapshot(&mut self, group: &Group<'_>, sender: Option<NodeId>, receiver: NodeId) {
        let slots = self.slots_of(group);
        sender.into_iter().for_each(|sender| self.nodes[sender].slots_out += slots);
        self.nodes[receiver].slots_in += slots;
        self.nodes[receiver].use_disk(group.stats.bytes as f64);
    }

    /// Accounts for a new replica on `to`, which gets its snapshot from `sender` and adds `amounts`.
    pub fn add_replica(&mut self, group: &Group<'_>, sender: Option<NodeId>, to: NodeId, amounts: [f64; 3]) {
        self.reserve_snapshot(group, sender, to);
        self.nodes[to].streams.used_bytes += group.stats.log.stream_bytes;
        self.nodes[to].amounts.iter_mut().zip(amounts).for_each(|(sum, amount)| *sum += amount);
    }

    pub fn remove_replica(&mut self, group: &Group<'_>, from: NodeId) {
        self.nodes[from].use_disk(-(group.stats.bytes as f64));
        let streams = &mut self.nodes[from].streams;
        streams.used_bytes = streams.used_bytes.saturating_sub(group.stats.log.stream_bytes);
        self.nodes[from].amounts.iter_mut().zip(group.amounts_on(from)).for_each(|(sum, amount)| *sum -= amount);
    }

    /// Adds a move of the group at position `at`, which then gets no other move in this round.
    pub fn propose(&mut self, at: usize, proposed: Move) {
        self.groups[at].is_changing = true;
        self.moves.push(proposed);
    }
}
