//! The lines of `stator status` that say whether the cluster survives the loss of a zone.

use stator_catalog::{Catalog, placement::Zones};
use stator_cluster::admin::text;
use stator_item::PartitionId;
use std::collections::BTreeMap;

const GUIDE: &str = "docs/operations/zones.md";

/// Returns a warning for each zone that some groups depend on, although there are three zones.
pub(crate) fn warnings(catalog: &Catalog) -> Vec<String> {
    let (zones, mut by_zone) = (Zones::of(catalog), BTreeMap::<&str, Vec<PartitionId>>::new());
    for partition in catalog.partitions() {
        if let Some(zone) = zones.with_majority(&partition.members) {
            by_zone.entry(zone).or_default().push(partition.id);
        }
    }
    let warning = |(zone, groups): (&str, Vec<PartitionId>)| {
        let partitions =
            text::counted(groups.iter().filter(|id| **id != PartitionId::CATALOG).count() as u64, "partitions");
        let groups = match groups[..] {
            [PartitionId::CATALOG] => "the catalog".to_owned(),
            [PartitionId::CATALOG, ..] => format!("the catalog and {partitions}"),
            _ => partitions,
        };
        format!(
            "{groups} would not survive the loss of zone {zone:?} yet: voters are being moved, which needs live nodes \
             with disk space in the other zones. {GUIDE}"
        )
    };
    by_zone.into_iter().map(warning).collect()
}

pub(crate) fn notice(catalog: &Catalog) -> Option<String> {
    (Zones::of(catalog).count() == 2).then(|| {
        format!("the nodes are in two zones, and the loss of one can stop the cluster: add a node in a third. {GUIDE}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::testing::cluster;

    #[test]
    fn status_names_the_zone_that_a_group_depends_on() {
        let [one, two, three] = [1, 2, 3].map(cluster);
        assert_eq!([&one, &two, &three].map(|catalog| notice(catalog).is_some()), [false, true, false]);
        assert!(warnings(&two).is_empty());
        assert!(warnings(&three)[0].starts_with("the catalog would not survive the loss of zone \"zone-1\" yet"));
    }
}
