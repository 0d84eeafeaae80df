//! The accelerator: how old a table's answers from memory may be, who gets them, and which nodes do nothing else.

mod dax;

pub use dax::{
    DaxChange, DaxCluster, DaxClusterUpdate, DaxDeed, DaxEvent, DaxKind, DaxParameterGroup, DaxRefusal, DaxResource,
    DaxResources, DaxSubnetGroup, DaxUpdate,
};

use crate::{
    Catalog, CatalogRefusal, JoinTokenHash, NodeDescription, NodeInfo, Outcome, Stamp, SystemTable, TableDescription,
    TableStatus, step::begin_deletion,
};
use serde::{Deserialize, Serialize};
use stator_item::{NodeId, TableId};

/// What holds for answers from memory.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum Promise {
    /// As Amazon DynamoDB Accelerator: up to five minutes old, whatever was written meanwhile.
    Dax,
    /// At most 300 ms old. Writes wait for nothing.
    Bounded,
    /// Whoever reads after a write was acknowledged sees it, on any node.
    #[default]
    Fresh,
    /// Strongly consistent reads are answered from memory, too.
    Strong,
}

/// The accelerator's settings of a table.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Acceleration {
    pub promise: Promise,
    /// Whether reads that come over HTTP are answered from memory, too.
    pub is_for_http: bool,
}

/// A change of what the accelerator does.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum AcceleratorChange {
    Accelerate {
        table: String,
        acceleration: Acceleration,
    },
    /// As `Change::AddNode`, for a node that gets no replicas.
    AddNode {
        node: NodeInfo,
        token: Option<JoinTokenHash>,
    },
    /// What DAX's API asks for.
    Dax(Box<DaxChange>),
    /// Deletes the system table of attribute lists if it has this id, so a retry cannot delete its successor. The next
    /// list that a client defines creates a new table.
    ClearAttributeLists(TableId),
}

/// What a catalog says of the accelerator.
#[derive(Clone, Copy)]
pub struct Accelerated<'a>(pub &'a Catalog);

impl<'a> Accelerated<'a> {
    /// The settings of a table, also for the id of one of its global indexes.
    pub fn table(self, table_id: TableId) -> Acceleration {
        let Accelerated(catalog) = self;
        if catalog.accelerations.is_empty() {
            return Acceleration::default();
        }
        let table_id = catalog.index_owners.get(&table_id).unwrap_or(&table_id);
        catalog.accelerations.get(table_id).copied().unwrap_or_default()
    }

    /// Nodes that may have replicas. The others only answer reads from memory.
    pub fn storing_nodes(self) -> impl Iterator<Item = &'a NodeDescription> {
        self.0.joined_nodes().filter(move |node| self.stores(node.id) && !self.0.leaving.contains(&node.id))
    }

    /// What DAX's API has made.
    pub fn dax(self) -> &'a DaxResources {
        &self.0.dax
    }

    /// Whether a node may have replicas.
    pub fn stores(self, node: NodeId) -> bool {
        !self.0.accelerators.contains(&node)
    }
}

impl AcceleratorChange {
    pub(crate) fn make(self, catalog: &mut Catalog, at: &Stamp) -> Result<Outcome, CatalogRefusal> {
        match self {
            AcceleratorChange::Accelerate { table, acceleration } => accelerate(catalog, &table, acceleration),
            AcceleratorChange::AddNode { node, token } => {
                let is_known = catalog.node_of(node.directory).is_some();
                let added = catalog.add_node(node, token.as_ref(), at)?;
                if let (Outcome::Node(id), false) = (&added, is_known) {
                    catalog.accelerators.insert(*id);
                }
                Ok(added)
            }
            AcceleratorChange::Dax(change) => change.make(catalog, at),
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

fn accelerate(catalog: &mut Catalog, table: &str, wanted: Acceleration) -> Result<Outcome, CatalogRefusal> {
    let table_id = catalog.table(table).ok_or_else(|| CatalogRefusal::NoSuchTable(table.to_owned()))?.id;
    if Accelerated(catalog).table(table_id) == wanted {
        return Ok(Outcome::Unchanged);
    }
    // The defaults are not stored, so that older nodes can read the catalog until the accelerator is used.
    if wanted == Acceleration::default() {
        catalog.accelerations.remove(&table_id);
    } else {
        catalog.accelerations.insert(table_id, wanted);
    }
    Ok(Outcome::Done)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        Change, TableSpec, placement,
        step::tests::{
            cluster, create, done, node, refused,
            samples::{active, plain_index},
            spec,
        },
    };
    use stator_item::PartitionId;

    fn accelerate(table: &str, acceleration: Acceleration) -> Change {
        Change::Accelerator(AcceleratorChange::Accelerate { table: table.to_owned(), acceleration })
    }

    #[test]
    fn settings_go_with_their_table_and_defaults_leave_no_trace() {
        let mut catalog = cluster(1);
        let Outcome::Table(table) = done(&mut catalog, create(spec("t"))) else { panic!("a table") };
        let strong = Acceleration { promise: Promise::Strong, is_for_http: true };
        assert_eq!(done(&mut catalog, accelerate("t", Acceleration::default())), Outcome::Unchanged);
        done(&mut catalog, accelerate("t", strong));
        assert_eq!(Accelerated(&catalog).table(table.id), strong);
        assert_eq!(Catalog::decode(&catalog.encode()).as_ref(), Ok(&catalog));
        done(&mut catalog, accelerate("t", Acceleration::default()));
        assert!(catalog.accelerations.is_empty());
        assert!(catalog.step(accelerate("u", strong), &Stamp { now_ms: 1 }).is_err());
    }

    #[test]
    fn a_node_that_only_accelerates_gets_no_replicas() {
        let mut catalog = cluster(1);
        let add = |number| Change::Accelerator(AcceleratorChange::AddNode { node: node(number, 1), token: None });
        assert_eq!(done(&mut catalog, add(2)), Outcome::Node(NodeId(2)));
        assert!(!Accelerated(&catalog).stores(NodeId(2)));
        done(&mut catalog, create(spec("t")));
        let members = catalog.partitions().flat_map(|partition| &partition.members);
        assert!(members.into_iter().all(|member| member.node == NodeId(1)));
        let view = placement::ClusterView { alive: [NodeId(1), NodeId(2)].into(), ..Default::default() };
        assert_eq!(placement::moves(&catalog, &view, 10), [], "not the catalog's own group either");
        done(&mut catalog, Change::AddNode { node: node(3, 1), token: None });
        let view = placement::ClusterView { alive: [1, 2, 3].map(NodeId).into(), ..Default::default() };
        let placement::Move::Members(plan) = &placement::moves(&catalog, &view, 10)[0] else { panic!("a plan") };
        assert_eq!((plan.partition, plan.add[0].0), (PartitionId::CATALOG, NodeId(3)));
    }

    #[test]
    fn an_index_has_the_settings_of_its_table_and_other_tables_their_own() {
        let mut catalog = cluster(1);
        let table = active(&mut catalog, TableSpec { global_indexes: vec![plain_index("i", None)], ..spec("t") });
        let (index, other) = (catalog.tables[&table].global_indexes[0].id, active(&mut catalog, spec("u")));
        let (plain, bounded) =
            (Acceleration::default(), Acceleration { promise: Promise::Bounded, is_for_http: false });
        assert_eq!(plain, Acceleration { promise: Promise::Fresh, is_for_http: false });
        done(&mut catalog, accelerate("u", bounded));
        for wanted in
            [Acceleration { is_for_http: true, ..plain }, Acceleration { is_for_http: true, ..bounded }, plain]
        {
            let outcomes = [0; 2].map(|_| done(&mut catalog, accelerate("t", wanted)));
            assert_eq!(outcomes, [Outcome::Done, Outcome::Unchanged]);
            assert_eq!([table, index, other].map(|id| Accelerated(&catalog).table(id)), [wanted, wanted, bounded]);
        }
    }

    #[test]
    fn a_node_stays_what_it_joined_as_and_stores_until_it_leaves() {
        let mut catalog = cluster(4);
        let add = |number, token| Change::Accelerator(AcceleratorChange::AddNode { node: node(number, 2), token });
        assert_eq!(refused(&mut catalog, add(5, Some(JoinTokenHash([1; 32])))), CatalogRefusal::BadJoinToken);
        for number in [2, 5, 5] {
            assert_eq!(done(&mut catalog, add(number, None)), Outcome::Node(NodeId(number)));
        }
        done(&mut catalog, Change::RemoveNode { id: NodeId(3) });
        catalog.leaving.insert(NodeId(4));
        assert!(Accelerated(&catalog).storing_nodes().map(|node| node.id.0).eq([1, 2]));
    }
}
