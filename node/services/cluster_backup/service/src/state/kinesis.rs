//! The Kinesis streams and the tables' streaming destinations in a snapshot.

use serde::{Deserialize, Serialize};
use stator_catalog::{Catalog, TableStatus, section::Step};
use stator_kinesis_model::state::{
    DestinationUpdate, Precision, Stream, StreamChange, StreamId, StreamStatus, Streams,
};
use std::collections::BTreeMap;

/// The definitions of Kinesis Data Streams, without records.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct KinesisResources {
    /// The streams with their open shards and their consumers.
    pub streams: Vec<Stream>,
    /// The enabled destinations, by the name of their table.
    pub destinations: BTreeMap<String, (StreamId, Precision)>,
}

impl KinesisResources {
    pub(crate) fn capture(catalog: &Catalog) -> KinesisResources {
        let section = catalog.section::<Streams>();
        let streams = section.iter().filter(|stream| stream.status != StreamStatus::Deleting);
        let destinations = section.destinations().filter(|one| one.is_enabled()).filter_map(|one| {
            let table = catalog.table_by_id(one.table).filter(|table| table.status != TableStatus::Deleting)?;
            Some((table.name.clone(), (one.stream, one.precision)))
        });
        KinesisResources { streams: streams.map(|it| it.definition()).collect(), destinations: destinations.collect() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    /// Returns the number of the snapshot's streams that the catalog has.
    pub fn restored_streams(&self, catalog: &Catalog) -> usize {
        self.streams.iter().filter(|stream| catalog.section::<Streams>().stream_by_id(stream.id).is_some()).count()
    }

    /// Returns a step for each missing stream, and for each missing destination of a restored table. A destination is
    /// enabled, like a table's DynamoDB stream, because it writes only within the cluster.
    pub(crate) fn steps(&self, catalog: &Catalog) -> Vec<Step> {
        let (section, mut steps) = (catalog.section::<Streams>(), Vec::new());
        for stream in self.streams.iter().filter(|stream| section.stream_by_id(stream.id).is_none()) {
            let is_free = section.stream(&stream.name).is_none();
            let change = is_free.then(|| StreamChange::Restore(Box::new(stream.clone())).into());
            steps.push(Step { resource: format!("Kinesis stream {}", stream.name), change });
        }
        let restored = catalog.section::<crate::state::ClusterBackup>().restore.as_ref().map(|restore| &restore.tables);
        for (name, (stream, precision)) in &self.destinations {
            let table =
                catalog.table(name).map(|table| table.id).filter(|id| restored.is_some_and(|it| it.contains(id)));
            if let Some(table) = table.filter(|table| section.destination(*table).is_none()) {
                let change = StreamChange::Destination(table, DestinationUpdate::Enable(*stream, *precision));
                steps.push(Step {
                    resource: format!("Kinesis destination of table {name}"),
                    change: Some(change.into()),
                });
            }
        }
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::{
        ClusterBackup,
        section::{ClusterRestore, RestoreOrigin},
    };
    use stator_catalog::testing;
    use stator_kinesis_model::state::{NewStream, StreamMode};

    #[test]
    fn destination_is_restored_after_its_stream_and_only_for_a_restored_table() {
        let mut old = testing::cluster(1);
        let (table, id) = (testing::active(&mut old, testing::spec("table")), StreamId(7));
        let mut new = old.clone();
        let stream = NewStream { name: "s".into(), id, mode: StreamMode::OnDemand, shard_count: None, tags: [].into() };
        let enable = StreamChange::Destination(table, DestinationUpdate::Enable(id, Precision::Microsecond));
        for change in [StreamChange::Create(stream), enable] {
            testing::step_at(&mut old, change, 900).unwrap();
        }
        let json = serde_json::to_value(KinesisResources::capture(&old)).unwrap();
        let resources: KinesisResources = serde_json::from_value(json).unwrap();
        assert_eq!(resources.steps(&new).len(), 1, "the table is a client's");
        let origin = RestoreOrigin { location: String::new(), at_ms: 0 };
        new.section_mut::<ClusterBackup>().restore = Some(ClusterRestore { origin, tables: [table].into() });
        for step in resources.steps(&new) {
            testing::step_at(&mut new, step.change.unwrap(), 1_000).unwrap();
        }
        assert!(resources.steps(&new).is_empty());
        assert_eq!(KinesisResources::capture(&new), resources);
    }
}
