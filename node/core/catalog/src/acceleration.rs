//! Metadata of the accelerator (the read cache): each table's consistency level, which reads use the cache, and which
//! nodes are cache-only.

use crate::{
    Catalog, CatalogRefusal, JoinTokenHash, NodeDescription, NodeInfo, Outcome, Stamp, SystemTable, TableDescription,
    TableStatus, step::begin_deletion,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, TableId};

/// The consistency guarantee of reads that are served from the read cache (accelerator).
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum ConsistencyLevel {
    /// Like Amazon DynamoDB Accelerator: cached data may be up to five minutes stale by default, despite later writes.
    Dax,
    /// Cached data is at most 300 ms stale. Writes do not wait for cache invalidation.
    Bounded,
    /// A read on any node sees every write that was acknowledged before the read started.
    #[default]
    Fresh,
    /// Like `Fresh`, and strongly consistent reads are also served from the cache.
    Strong,
}

/// A table's settings for the accelerator (the read cache).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Acceleration {
    /// The consistency level of the table's cached reads.
    pub consistency: ConsistencyLevel,
    /// Whether reads over HTTP also use the cache, in addition to reads from DAX clients.
    pub is_for_http: bool,
}

/// A catalog change that configures the accelerator (the read cache).
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum AcceleratorChange {
    /// Sets a table's accelerator settings.
    Accelerate {
        /// The table name.
        table: String,
        /// The new settings.
        acceleration: Acceleration,
    },
    /// Like `Change::AddNode`, but adds a cache-only node, which gets no replicas.
    AddNode {
        /// The joining node's information about itself.
        node: NodeInfo,
        /// The hash of the join token. `None` skips the token check.
        token: Option<JoinTokenHash>,
    },
    /// Deletes the system table that stores the attribute name lists of DAX clients, but only if it has this id, so
    /// that a retry cannot delete a newer table. The table is created again when a client next defines a list.
    ClearAttributeLists(TableId),
}

/// A read-only view of the catalog's metadata about the read cache (accelerator).
#[derive(Clone, Copy)]
pub struct AcceleratorView<'a>(pub &'a Catalog);

impl<'a> AcceleratorView<'a> {
    /// Returns a table's read cache settings. For the id of a global index, returns the settings of its table.
    pub fn table(self, table_id: TableId) -> Acceleration {
        let AcceleratorView(catalog) = self;
        if catalog.per_table.accelerations.is_empty() {
            return Acceleration::default();
        }
        let table_id = catalog.derived.index_owners.get(&table_id).unwrap_or(&table_id);
        catalog.per_table.accelerations.get(table_id).copied().unwrap_or_default()
    }

    /// Returns the nodes that may get replicas: all joined nodes that are neither cache-only nor being decommissioned.
    pub fn storage_nodes(self) -> impl Iterator<Item = &'a NodeDescription> {
        self.0
            .joined_nodes()
            .filter(move |node| self.is_storage_node(node.id) && !self.0.membership.leaving.contains(&node.id))
    }

    /// Returns whether the node may hold replicas, which is false for a cache-only node.
    pub fn is_storage_node(self, node: NodeId) -> bool {
        !self.0.membership.accelerators.contains(&node)
    }
}

impl AcceleratorChange {
    pub(crate) fn apply(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        match self {
            AcceleratorChange::Accelerate { table, acceleration } => accelerate(catalog, &table, acceleration),
            AcceleratorChange::AddNode { node, token } => {
                let is_known = catalog.node_of(node.directory).is_some();
                let added = catalog.add_node(node, token.as_ref(), at)?;
                if let (Outcome::Node(id), false) = (&added, is_known) {
                    catalog.membership.accelerators.insert(*id);
                }
                Ok(added)
            }
            AcceleratorChange::ClearAttributeLists(id) => Ok(clear_attribute_lists(catalog, id)),
        }
    }
}

fn clear_attribute_lists(catalog: &mut Catalog, id: TableId) -> Outcome {
    let table = catalog.system_table(SystemTable::AttributeLists);
    match table.filter(|table| table.id == id && table.status != TableStatus::Deleting).cloned() {
        Some(table) => begin_deletion(catalog, TableDescription::clone(&table)),
        None => Outcome::Unchanged,
    }
}

fn accelerate(catalog: &mut Catalog, table: &str, settings: Acceleration) -> Result<Outcome, CatalogRefusal> {
    let table_id = catalog.table(table).ok_or_else(|| CatalogRefusal::NoSuchTable(table.to_owned()))?.id;
    if AcceleratorView(catalog).table(table_id) == settings {
        return Ok(Outcome::Unchanged);
    }
    // Do not store default settings, so that equal catalogs have equal encodings.
    if settings == Acceleration::default() {
        catalog.per_table.accelerations.remove(&table_id);
    } else {
        catalog.per_table.accelerations.insert(table_id, settings);
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Change, TableSpec,
        step::tests::{
            cluster, create, done, node, refused,
            samples::{active, plain_index},
            spec,
        },
    };

    fn accelerate(table: &str, acceleration: Acceleration) -> Change {
        Change::Accelerator(AcceleratorChange::Accelerate { table: table.to_owned(), acceleration })
    }

    #[test]
    fn read_cache_settings_are_stored_per_table_unless_they_are_the_defaults() {
        let mut catalog = cluster(1);
        let Outcome::Table(table) = done(&mut catalog, create(spec("t"))) else {
            panic!("CreateTable should return the table")
        };
        let strong = Acceleration { consistency: ConsistencyLevel::Strong, is_for_http: true };
        assert_eq!(done(&mut catalog, accelerate("t", Acceleration::default())), Outcome::Unchanged);
        done(&mut catalog, accelerate("t", strong));
        assert_eq!(AcceleratorView(&catalog).table(table.id), strong);
        assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
        done(&mut catalog, accelerate("t", Acceleration::default()));
        assert!(catalog.per_table.accelerations.is_empty());
        assert!(catalog.step(accelerate("u", strong), &Stamp { now_ms: 1 }).is_err());
    }

    #[test]
    fn cache_only_node_gets_no_replicas() {
        let mut catalog = cluster(1);
        let add = |number| Change::Accelerator(AcceleratorChange::AddNode { node: node(number, 1), token: None });
        assert_eq!(done(&mut catalog, add(2)), Outcome::Node(NodeId(2)));
        assert!(!AcceleratorView(&catalog).is_storage_node(NodeId(2)));
        done(&mut catalog, create(spec("t")));
        let members = catalog.partitions().flat_map(|partition| &partition.members);
        assert!(members.into_iter().all(|member| member.node == NodeId(1)));
    }

    #[test]
    fn index_inherits_the_read_cache_settings_of_its_base_table() {
        let mut catalog = cluster(1);
        let table = active(&mut catalog, TableSpec { global_indexes: vec![plain_index("i", None)], ..spec("t") });
        let (index, other) = (catalog.tables[&table].global_indexes[0].id, active(&mut catalog, spec("u")));
        let (plain, bounded) =
            (Acceleration::default(), Acceleration { consistency: ConsistencyLevel::Bounded, is_for_http: false });
        assert_eq!(plain, Acceleration { consistency: ConsistencyLevel::Fresh, is_for_http: false });
        done(&mut catalog, accelerate("u", bounded));
        for settings in
            [Acceleration { is_for_http: true, ..plain }, Acceleration { is_for_http: true, ..bounded }, plain]
        {
            let outcomes = [0; 2].map(|_| done(&mut catalog, accelerate("t", settings)));
            assert_eq!(outcomes, [Outcome::Done, Outcome::Unchanged]);
            assert_eq!(
                [table, index, other].map(|id| AcceleratorView(&catalog).table(id)),
                [settings, settings, bounded]
            );
        }
    }

    #[test]
    fn storage_nodes_exclude_cache_only_removed_and_decommissioning_nodes() {
        let mut catalog = cluster(4);
        let add = |number, token| Change::Accelerator(AcceleratorChange::AddNode { node: node(number, 2), token });
        assert_eq!(refused(&mut catalog, add(5, Some(JoinTokenHash([1; 32])))), CatalogRefusal::BadJoinToken);
        for number in [2, 5, 5] {
            assert_eq!(done(&mut catalog, add(number, None)), Outcome::Node(NodeId(number)));
        }
        done(&mut catalog, Change::RemoveNode { id: NodeId(3) });
        catalog.membership.leaving.insert(NodeId(4));
        assert!(AcceleratorView(&catalog).storage_nodes().map(|node| node.id.0).eq([1, 2]));
    }
}
