//! Limits and reports the backlogs of destinations. It reads the partitions' state instead of asking the senders, so
//! that it also works if a sender hangs.

use crate::destination::{REQUEST_TIMEOUT, discard, update};
use stator_catalog::{Catalog, SystemTable, recovery::recoveries};
use stator_cluster::{
    Impairment, Node, Tables,
    progress::{PendingWork, WorkId, WorkKind},
};
use stator_commands::{Refusal, destination::DestinationChange};
use stator_item::TableId;
use stator_jobs::{MONITOR_INTERVAL, Scan, WorkSource, describe};
use stator_kinesis_model::state::{DestinationUpdate, Failure, Streams};
use stator_partition::destination;
use stator_replica::Replica;
use std::{collections::BTreeMap, sync::Arc};

const KIND: WorkKind = WorkKind::KinesisDestination;
/// The limit of a node's backlog while its disk is full, so that it refuses the writes of tables.
const BACKLOG_BYTES_MAX_ON_FULL_DISK: u64 = 16 << 20;

/// Lists the unfinished work of destinations, for `stator status` and the alert on stalled work.
pub(crate) struct DestinationWork;

impl WorkSource for DestinationWork {
    fn in_catalog(&self, catalog: &Catalog, pending: &mut Vec<PendingWork>) {
        for destination in catalog.section::<Streams>().destinations() {
            let (id, table) = (WorkId::new(KIND, destination.table.0.into()), || describe(catalog, destination.table));
            if let Some(failure) = destination.failure {
                // Report it as stalled at once, because the stream misses changes until an operator acts.
                let name = format!("Kinesis destination of {} (disabled, because {failure})", table());
                pending.push(PendingWork::new(id, name).idle_for(KIND.stall_limit() + MONITOR_INTERVAL));
            } else if !destination.is_settled() {
                let name = format!("change of the Kinesis destination of {}", table());
                pending.push(PendingWork::new(id, name).at(destination.version));
            }
        }
    }

    fn in_partition(&self, scan: &mut Scan) {
        let Some(cursor) = destination::of(scan.state).cursor else { return };
        if is_system_table(scan.catalog, scan.state.table()) {
            return;
        }
        let name = || format!("Kinesis destination of {}", describe(scan.catalog, scan.state.table()));
        let work = scan.log(KIND, 0, cursor.0, name);
        scan.pending.extend(work);
    }
}

/// The streaming destination of a system table belongs to the table's service.
fn is_system_table(catalog: &Catalog, table: TableId) -> bool {
    catalog.table_by_id(table).is_some_and(|table| SystemTable::is_name(&table.name))
}

/// Checks this node's replicas, until the node stops.
pub(crate) async fn limit_backlogs(node: Arc<Node>, bytes_max: u64) {
    loop {
        node.environment().sleep(MONITOR_INTERVAL).await;
        let catalog = node.catalog();
        if catalog.section::<Streams>().destinations().next().is_none() && recoveries(&catalog).is_empty() {
            continue;
        }
        let mut outcome = disable_largest_backlog(&node, bytes_max).await;
        for replica in &node.locator().led_replicas() {
            outcome = outcome.and(disable_if_unknown(&node, replica).await);
        }
        if let Err(error) = outcome {
            tracing::warn!(%error, "cannot disable a Kinesis destination; will retry");
        }
    }
}

/// Counts followers too, because they store the same changes. Leaves out failed destinations, which are freeing theirs.
async fn disable_largest_backlog(node: &Node, bytes_max: u64) -> Result<(), Refusal> {
    let (catalog, mut by_destination) = (node.catalog(), BTreeMap::<(TableId, u64), u64>::new());
    for replica in node.replicas() {
        let table = replica.table_id();
        let backlog = replica.applied(|state| (destination::of(state).version, destination::backlog_bytes(state)));
        let destination = catalog.section::<Streams>().destination(table).filter(|it| it.is_delivering());
        if let Some((destination, (version, bytes))) = destination.zip(backlog)
            && version >= destination.first_version
        {
            *by_destination.entry((table, destination.version)).or_default() += bytes;
        }
    }
    let is_disk_full = node.impairments.of(node.id()).contains(&Impairment::DiskFull);
    let bytes_max = if is_disk_full { bytes_max.min(BACKLOG_BYTES_MAX_ON_FULL_DISK) } else { bytes_max };
    match by_destination.iter().max_by_key(|(_, bytes)| **bytes) {
        Some((&(table, version), _)) if by_destination.values().sum::<u64>() >= bytes_max => {
            update(node, table, DestinationUpdate::Fail(version, Failure::BacklogFull)).await
        }
        _ => Ok(()),
    }
}

/// Handles a partition that has a version of its destination which `stator recover` has discarded from the catalog.
async fn disable_if_unknown(node: &Node, replica: &Replica) -> Result<(), Refusal> {
    let Some(state) = replica.applied(destination::of) else { return Ok(()) };
    let table = replica.table_id();
    let version_in = |catalog: &Catalog| catalog.section::<Streams>().destination(table).map(|one| one.version);
    let is_unknown = |catalog: &Catalog| version_in(catalog).map_or(state.cursor.is_some(), |it| it < state.version);
    if !is_unknown(&node.catalog()) || is_system_table(&node.catalog(), table) {
        return Ok(());
    }
    let Some(catalog) = node.fresh(node.deadline(REQUEST_TIMEOUT)).await.filter(|it| is_unknown(it)) else {
        return Ok(());
    };
    if is_system_table(&catalog, table) {
        return Ok(());
    }
    match version_in(&catalog) {
        Some(_) => update(node, table, DestinationUpdate::Fail(state.version, Failure::Recovered)).await,
        None => {
            let last_change = replica.applied(|state| state.last_change());
            replica.ask(DestinationChange::Set { version: state.version + 1, is_enabled: false }).await?;
            let count = last_change.zip(state.cursor).map_or(0, |(last, cursor)| last.0.saturating_sub(cursor.0));
            discard(node, table, Failure::Recovered, count);
            Ok(())
        }
    }
}
