//! The lag of each event source mapping. Only a partition's leader knows its lag, so each node adds the lags of the
//! partitions that it leads to its health report.

use crate::consumer::{backlogs, function_name, has_stream_mappings};
use stator_catalog::{Catalog, MappingId, SystemTable};
use stator_cluster::Node;
use stator_lambda_model::state::{EventSource, LambdaCatalog};
use stator_proto::{admin::MappingLag, console::ListMappingLagsReply};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the lag of each mapping over the partitions that this node leads.
pub fn own_mapping_lags(node: &Node) -> Vec<MappingLag> {
    let (catalog, now_ms) = (node.catalog(), node.environment().clock.wall_ms());
    if !has_stream_mappings(&catalog) {
        return Vec::new();
    }
    let mut lags: BTreeMap<u128, MappingLag> = BTreeMap::new();
    for replica in node.replicas() {
        for (id, backlog) in backlogs(&replica) {
            let lag = lags
                .entry(id)
                .or_insert_with(|| MappingLag { mapping: MappingId(id).to_string(), ..MappingLag::default() });
            lag.lag_ms = lag.lag_ms.max(backlog.age_ms(now_ms));
            lag.partitions.push(replica.description().id.0);
        }
    }
    lags.into_values().collect()
}

/// Returns the lags of a function's enabled mappings. `function` is a name or an ARN, and `reports` are the results of
/// [`own_mapping_lags`] on all nodes.
pub fn list_mapping_lags(catalog: &Catalog, function: &str, reports: &[&MappingLag]) -> ListMappingLagsReply {
    let function = function_name(function);
    let mut reply = ListMappingLagsReply::default();
    // A disabled mapping reads no records, so their age is unknown.
    for mapping in
        catalog.mappings().iter().filter(|one| one.runs() && function_name(&one.settings.function) == function)
    {
        let table = match (&mapping.source, catalog.system_table(SystemTable::MESSAGES)) {
            (EventSource::Table(source), _) => source.table,
            (EventSource::Kinesis(_), Some(messages)) => messages.id,
            _ => continue,
        };
        let (id, partitions) = (mapping.id.to_string(), catalog.routing().partitions(table));
        if let Some(lag_ms) = merged_lag_ms(&id, partitions.map(|partition| partition.id.0), reports) {
            reply.lags_ms.insert(id, lag_ms);
        }
    }
    reply
}

/// Returns the mapping's longest lag, or `None` if one of `partitions` is in no report. The reports may also cover
/// retired partitions, whose records are the oldest.
fn merged_lag_ms(mapping: &str, mut partitions: impl Iterator<Item = u64>, reports: &[&MappingLag]) -> Option<u64> {
    let own = || reports.iter().filter(|report| report.mapping == mapping);
    let reported: BTreeSet<u64> = own().flat_map(|report| report.partitions.iter().copied()).collect();
    if partitions.all(|id| reported.contains(&id)) { own().map(|report| report.lag_ms).max() } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapping_lag_is_the_longest_of_its_partitions_and_unknown_if_one_is_not_reported() {
        let report = |mapping: &str, lag_ms: u64, partitions: &[u64]| MappingLag {
            mapping: mapping.to_owned(),
            lag_ms,
            partitions: partitions.to_vec(),
        };
        let (first, second, other) = (report("a", 5, &[1, 2]), report("a", 70, &[3]), report("b", 900, &[3]));
        assert_eq!(merged_lag_ms("a", 1..=3, &[&first, &second, &other]), Some(70));
        assert_eq!(merged_lag_ms("a", 1..=3, &[&first, &other]), None);
    }
}
