//! The `stator status` warnings about wrong wall clocks that affect backups. They are derived from the catalog, so
//! every node reports the same warnings.

use stator_catalog::{
    Catalog,
    archive::{DAY_MS, needed_chains},
};
use stator_cluster::admin::text;

const DOCS_PAGE: &str = "docs/operations/backups.md#wrong-clocks";

pub(super) fn warnings(catalog: &Catalog, now_ms: u64) -> Vec<String> {
    let skewed = catalog.archive_clocks.skews.iter().filter_map(|(table, skews)| {
        let name = &catalog.table_by_id(*table).filter(|_| catalog.archive.recovery_days.contains_key(table))?.name;
        let skew = skews.iter().find(|skew| skew.is_open)?;
        let (from, until) = (text::date(skew.from_ms), text::date(skew.until_ms));
        Some(format!(
            "the timestamps of table {name} are ahead of the clock: it cannot be restored to a time between {from} and \
             {until}. Check the clocks, and rely on backups until then. {DOCS_PAGE}"
        ))
    });
    skewed.chain(delayed_expiry(catalog, now_ms)).collect()
}

/// Returns a warning if a forward clock jump of a day or more is delaying the deletion of old backups. Shorter jumps
/// are ignored, because they look like ordinary downtime.
fn delayed_expiry(catalog: &Catalog, now_ms: u64) -> Option<String> {
    let (inventory, clock) = (&catalog.archive, catalog.archive_clocks.retention);
    let jump_ms = u64::try_from(clock.jump_ms).ok().filter(|jump_ms| *jump_ms >= DAY_MS)?;
    let needed = needed_chains(catalog, now_ms);
    let is_delayed = inventory.backups.values().any(|backup| inventory.may_expire(backup, now_ms))
        || inventory.kept_chains().any(|chain| !needed.contains(&chain.id));
    let (jump, left) = (text::duration(jump_ms), text::duration(DAY_MS.saturating_sub(clock.waited_ms)));
    is_delayed.then(|| {
        format!(
            "the clock jumped forward by {jump}, or the cluster was down for that long: backups that are too old by \
             the new time will be deleted in {left}. If the clock is wrong, correct it before then. {DOCS_PAGE}"
        )
    })
}
