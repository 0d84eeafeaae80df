//! Enables and disables time to live.

use crate::{Catalog, CatalogRefusal, Outcome, Stamp, TableDescription, TableStatus, TimeToLive, TimeToLiveStatus};
use stator_item::TableId;

/// Minimum time between two time to live changes of a table. "Any additional UpdateTimeToLive calls for the same table
/// during this one hour duration result in a ValidationException" (AWS API reference, UpdateTimeToLive).
const CHANGE_INTERVAL_MS_MIN: u64 = 60 * 60 * 1_000;

/// Enables or disables time to live. The table stays ACTIVE while its partitions apply the change.
pub(super) fn change(
    catalog: &mut Catalog,
    name: &str,
    (attribute, enabled): (String, bool),
    at_any_time: bool,
    at: &Stamp,
) -> Result<Outcome, CatalogRefusal> {
    let table = catalog.table_named(name)?;
    if table.status != TableStatus::Active {
        return Err(CatalogRefusal::TableBusy { name: name.to_owned(), status: table.status });
    }
    super::strong_tables::check_time_to_live(catalog, table.id)?;
    let before = table.time_to_live.as_ref();
    check(before, &attribute, enabled)?;
    let is_interval_over = |before: &TimeToLive| before.changed_ms.saturating_add(CHANGE_INTERVAL_MS_MIN) <= at.now_ms;
    // Partitions apply one time to live change at a time, so a change in progress blocks the next one, even if
    // `at_any_time` waives the one-hour interval.
    if before.is_some_and(|before| before.is_changing() || !at_any_time && !is_interval_over(before)) {
        return invalid("Time to live has been modified multiple times within a fixed interval".to_owned());
    }
    let changed = changed(before, attribute, enabled, at);
    let mut table = TableDescription::clone(table);
    table.time_to_live = Some(changed);
    table.version += 1;
    Ok(Outcome::Table(catalog.put_table(table)))
}

/// Completes a time to live change once all partitions have applied it. The table's version is not incremented,
/// because partitions do not need the final status.
pub(super) fn ready(catalog: &mut Catalog, id: TableId, changed_ms: u64) -> Outcome {
    let Some(table) = catalog.tables.get(&id).filter(|table| table.status == TableStatus::Active) else {
        return Outcome::Unchanged;
    };
    let Some(before) = table.time_to_live.as_ref().filter(|before| before.changed_ms == changed_ms) else {
        return Outcome::Unchanged;
    };
    let status = match before.status {
        TimeToLiveStatus::Enabling => TimeToLiveStatus::Enabled,
        TimeToLiveStatus::Disabling => TimeToLiveStatus::Disabled,
        TimeToLiveStatus::Enabled | TimeToLiveStatus::Disabled => return Outcome::Unchanged,
    };
    let after = TimeToLive { status, ..before.clone() };
    let mut table = TableDescription::clone(table);
    table.time_to_live = Some(after);
    Outcome::Table(catalog.put_table(table))
}

/// Returns the time to live state that results from enabling or disabling it at `at`.
pub(super) fn changed(before: Option<&TimeToLive>, attribute: String, enabled: bool, at: &Stamp) -> TimeToLive {
    // `changed_ms` identifies the change, so it must differ from the previous change's timestamp.
    let changed_ms = before.map_or(at.now_ms, |before| at.now_ms.max(before.changed_ms.saturating_add(1)));
    let status = if enabled { TimeToLiveStatus::Enabling } else { TimeToLiveStatus::Disabling };
    TimeToLive { attribute, status, changed_ms }
}

fn check(before: Option<&TimeToLive>, attribute: &str, enabled: bool) -> Result<(), CatalogRefusal> {
    match before.filter(|before| before.is_enabled()) {
        None if enabled => Ok(()),
        None => invalid("TimeToLive is already disabled".to_owned()),
        Some(current) if current.attribute != attribute => invalid(format!(
            "TimeToLive is active on a different AttributeName: current AttributeName is {}",
            current.attribute
        )),
        Some(_) if enabled => invalid("TimeToLive is already enabled".to_owned()),
        Some(_) => Ok(()),
    }
}

fn invalid<T>(text: String) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(text))
}
