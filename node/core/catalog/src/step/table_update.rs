//! Applies UpdateTable to a table's description.

use super::capacity;
use crate::{
    Billing, BillingMode, CatalogRefusal, IndexUpdate, ON_DEMAND_WARM, OnDemandLimit, Stamp, TableDescription,
    TableUpdate, Throughput,
};

/// Returns the component-wise maximum of two throughputs.
pub(super) fn max_throughput(one: Throughput, other: Throughput) -> Throughput {
    Throughput { read_units: one.read_units.max(other.read_units), write_units: one.write_units.max(other.write_units) }
}

/// Returns the warm throughput of a new table or index. A value that is 0 in `requested` defaults to `capacity`.
pub(super) fn initial_warm(requested: Throughput, capacity: Throughput) -> Throughput {
    let or_default = |requested, default| if requested == 0 { default } else { requested };
    let read_units = or_default(requested.read_units, capacity.read_units);
    let write_units = or_default(requested.write_units, capacity.write_units);
    max_throughput(Throughput { read_units, write_units }, capacity.warm_min())
}

pub(super) fn apply(table: &mut TableDescription, update: &TableUpdate, at: &Stamp) -> Result<(), CatalogRefusal> {
    check_exclusive_changes(table, update)?;
    change_billing(table, update, at)?;
    set_on_demand_limits(&mut table.billing, update.on_demand_read, update.on_demand_write)?;
    raise_warm_throughput(&mut table.warm_throughput, update.warm_read_units, update.warm_write_units, "table")?;
    if let Some(class) = update.class
        && table.class != class
    {
        table.class = class;
        table.class_changed_ms = Some(at.now_ms);
    }
    if let Some(protection) = update.deletion_protection {
        table.deletion_protection = protection;
    }
    table.settings_replication = update.settings_replication.or(table.settings_replication);
    if update.sse == Some(false) && !table.sse {
        return invalid("Table is already encrypted by default");
    }
    table.sse = update.sse.unwrap_or(table.sse);
    Ok(())
}

fn invalid<T>(text: &str) -> Result<T, CatalogRefusal> {
    Err(CatalogRefusal::Invalid(format!("One or more parameter values were invalid: {text}")))
}

/// Rejects an update that does more than one of these: create or delete an index, change the stream, change capacity.
fn check_exclusive_changes(table: &TableDescription, update: &TableUpdate) -> Result<(), CatalogRefusal> {
    let is_create_or_delete = |change: &IndexUpdate| !matches!(change, IndexUpdate::Update { .. });
    let (indexes, stream) = (update.indexes.iter().any(is_create_or_delete), update.stream.is_some());
    // Unchanged capacity does not count as a change, because infrastructure-as-code tools send it with every update.
    let capacity = match &table.billing {
        Billing::OnDemand { .. } => {
            update.billing_mode == Some(BillingMode::Provisioned) || update.throughput.is_some()
        }
        Billing::Provisioned { throughput, .. } => {
            update.billing_mode == Some(BillingMode::OnDemand)
                || update.throughput.is_some_and(|requested| requested != *throughput)
        }
    };
    match (indexes, stream, capacity) {
        (true, true, _) => invalid("You cannot create or delete index while changing stream status"),
        (true, _, true) => invalid("You cannot create or delete index while updating table IOPS"),
        (_, true, true) => invalid("You cannot modify stream status while updating table IOPS"),
        _ => Ok(()),
    }
}

fn change_billing(table: &mut TableDescription, update: &TableUpdate, at: &Stamp) -> Result<(), CatalogRefusal> {
    let mode = match &table.billing {
        Billing::OnDemand { .. } => BillingMode::OnDemand,
        Billing::Provisioned { .. } => BillingMode::Provisioned,
    };
    match (mode, update.billing_mode.unwrap_or(mode), update.throughput) {
        (_, BillingMode::OnDemand, Some(_)) => invalid(
            "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified when BillingMode is PAY_PER_REQUEST",
        ),
        (BillingMode::OnDemand, BillingMode::OnDemand, None) => Ok(()),
        (BillingMode::Provisioned, BillingMode::OnDemand, None) => {
            table.billing = Billing::OnDemand { throughput: None };
            table.on_demand_since_ms = Some(at.now_ms);
            table.warm_throughput = max_throughput(table.warm_throughput, ON_DEMAND_WARM);
            Ok(())
        }
        (_, BillingMode::Provisioned, None) if update.billing_mode.is_some() => {
            invalid("ProvisionedThroughput must be specified when BillingMode is PROVISIONED")
        }
        (_, BillingMode::Provisioned, None) => Ok(()),
        (_, BillingMode::Provisioned, Some(throughput)) => {
            // Unchanged throughput is an error only if nothing else changes, because infrastructure-as-code tools
            // always send it.
            let is_only_change =
                TableUpdate { billing_mode: None, throughput: None, ..update.clone() } == TableUpdate::default();
            let changed = set_provisioned(&mut table.billing, &mut table.warm_throughput, throughput, at)?;
            if !changed && is_only_change { Err(unchanged_throughput(throughput)) } else { Ok(()) }
        }
    }
}

/// Returns the initial billing state of a table or index that switches to provisioned mode.
pub(super) fn provisioned(throughput: Throughput) -> Billing {
    Billing::Provisioned { throughput, last_increase_ms: None, last_decrease_ms: None, decreases_today: 0 }
}

/// Sets the provisioned throughput of a table or index. Returns whether it changed.
pub(super) fn set_provisioned(
    billing: &mut Billing,
    warm: &mut Throughput,
    requested: Throughput,
    at: &Stamp,
) -> Result<bool, CatalogRefusal> {
    let warmed = max_throughput(*warm, requested.warm_min());
    let Billing::Provisioned { throughput: current, last_increase_ms, last_decrease_ms, decreases_today } = billing
    else {
        *warm = warmed;
        *billing = provisioned(requested);
        return Ok(true);
    };
    if *current == requested {
        return Ok(false);
    }
    // Lowering read and write units in one request counts as one decrease.
    if requested.read_units < current.read_units || requested.write_units < current.write_units {
        *decreases_today = capacity::count_decrease(*last_decrease_ms, *decreases_today, at)?;
        *last_decrease_ms = Some(at.now_ms);
    }
    if requested.read_units > current.read_units || requested.write_units > current.write_units {
        *last_increase_ms = Some(at.now_ms);
    }
    *current = requested;
    *warm = warmed;
    Ok(true)
}

fn unchanged_throughput(Throughput { read_units, write_units }: Throughput) -> CatalogRefusal {
    CatalogRefusal::Invalid(format!(
        "The provisioned throughput for the table will not change. The requested value equals the current value. \
         Current ReadCapacityUnits provisioned for the table: {read_units}. Requested ReadCapacityUnits: {read_units}. \
         Current WriteCapacityUnits provisioned for the table: {write_units}. Requested WriteCapacityUnits: \
         {write_units}. Refer to the Amazon DynamoDB Developer Guide for current limits and how to request higher \
         limits."
    ))
}

/// Sets the on-demand read and write limits of a table or index. `None` leaves that limit unchanged.
pub(super) fn set_on_demand_limits(
    billing: &mut Billing,
    read: Option<OnDemandLimit>,
    write: Option<OnDemandLimit>,
) -> Result<(), CatalogRefusal> {
    if read.is_none() && write.is_none() {
        return Ok(());
    }
    let Billing::OnDemand { throughput } = billing else {
        let name = if read.is_some() { "MaxReadRequestUnits" } else { "MaxWriteRequestUnits" };
        return invalid(&format!(
            "{name} for OnDemandThroughput cannot be specified when the table BillingMode is PROVISIONED"
        ));
    };
    *throughput = throughput.unwrap_or_default().with(read, write);
    Ok(())
}

/// Raises the warm throughput of a table or index. Fails if a requested value is below the current one.
pub(super) fn raise_warm_throughput(
    warm: &mut Throughput,
    read: Option<u64>,
    write: Option<u64>,
    resource_kind: &str,
) -> Result<(), CatalogRefusal> {
    for (name, requested, current) in
        [("ReadUnitsPerSecond", read, &mut warm.read_units), ("WriteUnitsPerSecond", write, &mut warm.write_units)]
    {
        let Some(requested) = requested else { continue };
        if requested < *current {
            return invalid(&format!(
                "Requested {name} for WarmThroughput for {resource_kind} is lower than current WarmThroughput, \
                 decreasing WarmThroughput is not supported"
            ));
        }
        *current = requested;
    }
    Ok(())
}
