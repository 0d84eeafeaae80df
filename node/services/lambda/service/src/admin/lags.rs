//! The lag of each event source mapping. Only a partition's leader knows its lag, so each node adds the lags of the
//! partitions that it leads to its health report.

use crate::consumer::{backlogs, function_name};
use stator_catalog::{Catalog, MappingId, SystemTable};
use stator_cluster::Node;
use stator_lambda_model::state::LambdaCatalog;
use stator_proto::{admin::MappingLag, console::ListMappingLagsReply};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the lag of each mapping over the partitions that this node leads.
pub fn own_mapping_lags(node: &Node) -> Vec<MappingLag> {
    let (catalog, now_ms) = (node.catalog(), node.environment().clock.wall_ms());
    if catalog.mappings().iter().len() + catalog.kinesis_mappings().iter().len() == 0 {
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
    let of_tables = catalog.mappings().iter().filter(|one| one.runs()).map(|one| (one.id, &one.settings, one.table));
    let of_kinesis = catalog.kinesis_mappings().iter().filter(|one| one.enabled);
    let messages = catalog.system_table(SystemTable::MESSAGES);
    let of_kinesis = of_kinesis.filter_map(|one| Some((one.id, &one.settings, messages?.id)));
    for (id, _, table) in of_tables.chain(of_kinesis).filter(|one| function_name(&one.1.function) == function) {
        let (id, partitions) = (id.to_string(), catalog.routing().partitions(table));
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
