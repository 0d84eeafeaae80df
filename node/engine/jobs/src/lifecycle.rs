//! Completes pending changes to tables. The catalog leader sends table descriptions to partitions, closes the
//! partitions of deleted tables, records the results in the catalog and removes expired streams.
//!
//! Every step is idempotent: resending a known description, closing a closed partition or repeating a catalog change
//! has no effect. So a new catalog leader can safely repeat any step.

use crate::{Settings, broadcast, change_catalog, controller::REQUEST_TIMEOUT, watch_catalog};
use futures::future::join;
use stator_catalog::{
    Change, GlobalIndex, IndexStatus, Resizes, TableDescription, TableStatus, TimeToLive, loading::is_loading,
};
use stator_cluster::Node;
use stator_commands::{
    Close, Refusal,
    expiry::{DescribeExpiries, ExpiriesStatus},
    global_indexes::{Backfill, DescribeFeeds, FeedStatus, MoveFeed},
};
use stator_environment::{AgeClock, InFlight};
use stator_item::TableId;
use std::{sync::Arc, time::Duration};

/// The resource that a lifecycle task reconciles.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum PendingResource {
    Table(TableId),
    OldStreams(TableId),
}

pub(crate) struct Lifecycle {
    node: Arc<Node>,
    poll_interval: Duration,
    in_flight: Arc<InFlight<PendingResource>>,
    /// The clock that determines when disabled streams expire.
    age: AgeClock,
}

impl Lifecycle {
    pub fn new(node: &Arc<Node>, settings: &Settings) -> Arc<Lifecycle> {
        Arc::new(Lifecycle {
            node: node.clone(),
            poll_interval: settings.poll_interval,
            // No concurrency limit, because all tables may be changing at once. AWS also allows 500 concurrent table
            // operations.
            in_flight: InFlight::new(usize::MAX),
            age: AgeClock::new(node.environment().clock.clone()),
        })
    }

    /// Reconciles pending changes while this node is the catalog leader. Runs until the node stops.
    pub async fn run(self: Arc<Lifecycle>) {
        watch_catalog(&self.node, self.poll_interval, || {
            if self.node.leads_catalog() {
                self.start_all();
            }
        })
        .await;
    }

    fn start_all(self: &Arc<Lifecycle>) {
        let catalog = self.node.catalog();
        let is_stable = |table: &TableDescription| {
            let is_changing = table.time_to_live.as_ref().is_some_and(TimeToLive::is_changing);
            table.status == TableStatus::Active
                && table.global_indexes.iter().all(GlobalIndex::is_queryable)
                && !is_changing
        };
        // Skip tables that a restore or import is loading, because that job sends the table description to the
        // partitions itself. Also skip deleted tables that are still being archived.
        let waits = |table: &TableDescription| {
            is_loading(&catalog, table.id)
                || (table.status == TableStatus::Deleting && catalog.archive.has_active_chain(table.id))
        };
        for table in catalog.tables().filter(|table| !is_stable(table) && !waits(table)).cloned() {
            self.start_round(PendingResource::Table(table.id), |lifecycle| async move {
                match table.status {
                    TableStatus::Active => lifecycle.advance_active(&table).await,
                    _ => lifecycle.advance(&table).await,
                }
            });
        }
        let now_ms = self.age.now_ms();
        for table in catalog.tables_with_expired_streams(now_ms) {
            self.start_round(PendingResource::OldStreams(table), |lifecycle| async move {
                change_catalog(&lifecycle.node, Change::ForgetStreams { table, now_ms }).await
            });
        }
    }

    /// Starts a task that completes the resource's pending changes, unless one is already running.
    fn start_round<F>(self: &Arc<Lifecycle>, resource: PendingResource, round: impl FnOnce(Arc<Lifecycle>) -> F)
    where
        F: Future<Output = Result<(), Refusal>> + Send + 'static,
    {
        let round = round(self.clone());
        let work = async move {
            if let Err(refusal) = round.await {
                tracing::debug!(?resource, %refusal, "could not complete a pending change; will retry");
            }
        };
        self.in_flight.spawn(&*self.node.environment().tasks, "lifecycle", resource, work);
    }

    /// Applies a table's creation, update or deletion to all partitions of the table and its indexes, then records
    /// completion in the catalog.
    async fn advance(&self, table: &Arc<TableDescription>) -> Result<(), Refusal> {
        // Update the indexes first, so that they are ready when the table's partitions send them changes.
        let indexes =
            table.global_indexes.iter().filter(|index| index.is_maintained() || table.status == TableStatus::Deleting);
        for table_id in indexes.map(|index| index.id).chain([table.id]) {
            match table.status {
                TableStatus::Deleting => self.close(table_id).await?,
                _ => drop(broadcast(&self.node, table_id, &**table).await?),
            }
        }
        change_catalog(
            &self.node,
            match table.status {
                TableStatus::Deleting => Change::TableDeleted { id: table.id },
                _ => Change::TableReady { id: table.id, version: table.version },
            },
        )
        .await
    }

    /// Closes all partitions of a table or index that is being deleted, including the retired ones.
    async fn close(&self, table: TableId) -> Result<(), Refusal> {
        // Let a pending split or merge end first, or its successors would stay open. No new one can be planned.
        let catalog = self.node.catalog();
        if Resizes(&catalog).has_plan(table) {
            return Err(Refusal::Unavailable("a partition is being split or merged".to_owned()));
        }
        broadcast(&self.node, table, &Close).await?;
        for retired in Resizes(&catalog).retired(table) {
            match self
                .node
                .partition_client()
                .ask_partition(retired.id, Close, self.node.deadline(REQUEST_TIMEOUT))
                .await
            {
                Ok(()) | Err(Refusal::Retired { .. }) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(())
    }

    /// Advances the pending TTL and index changes of an ACTIVE table.
    async fn advance_active(&self, table: &Arc<TableDescription>) -> Result<(), Refusal> {
        let (time_to_live, indexes) = join(self.advance_time_to_live(table), self.advance_indexes(table)).await;
        time_to_live.and(indexes)
    }

    /// Applies a TTL change to all partitions. The change is complete once every expiry index is backfilled or removed.
    async fn advance_time_to_live(&self, table: &Arc<TableDescription>) -> Result<(), Refusal> {
        let Some(changing) = table.time_to_live.as_ref().filter(|time_to_live| time_to_live.is_changing()) else {
            return Ok(());
        };
        broadcast(&self.node, table.id, &**table).await?;
        let expected = table.expiry_attribute();
        let follows = |status: &Option<ExpiriesStatus>| {
            let attribute = status.as_ref().map(|status| status.attribute.as_deref());
            attribute == Some(expected)
                && (expected.is_none() || status.as_ref().is_some_and(|status| status.is_backfilled))
        };
        if !broadcast(&self.node, table.id, &DescribeExpiries).await?.iter().all(follows) {
            return Ok(());
        }
        change_catalog(&self.node, Change::TimeToLiveReady { table: table.id, changed_ms: changing.changed_ms }).await
    }

    /// Advances the indexes of an ACTIVE table that are being backfilled or deleted.
    async fn advance_indexes(&self, table: &Arc<TableDescription>) -> Result<(), Refusal> {
        for index in &table.global_indexes {
            let (table, index_id) = (table.id, index.id);
            match index.status {
                IndexStatus::Backfilling if self.is_backfilled(table, index_id).await? => {
                    change_catalog(&self.node, Change::IndexBackfilled { table, index: index_id }).await?;
                }
                // The table is ACTIVE again, so all its partitions have already stopped writing to the index that is
                // being deleted.
                IndexStatus::Deleting => {
                    self.release_retired_feeds(table, index_id).await?;
                    self.close(index_id).await?;
                    change_catalog(&self.node, Change::IndexDeleted { table, index: index_id }).await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Makes the table's retired partitions give up their undelivered changes for a deleted index. They take no table
    /// description, so they would otherwise wait for the index forever, and never be deleted.
    async fn release_retired_feeds(&self, table: TableId, index: TableId) -> Result<(), Refusal> {
        let (catalog, client) = (self.node.catalog(), self.node.partition_client());
        let retired: Vec<_> = Resizes(&catalog).retired(table).map(|partition| partition.id).collect();
        for partition in retired {
            let deadline = self.node.deadline(REQUEST_TIMEOUT);
            match client.ask_partition(partition, MoveFeed::release(index), deadline).await {
                // A retired partition serves this command, so `Retired` means that it has been deleted.
                Ok(()) | Err(Refusal::Retired { .. }) => {}
                Err(refusal) => return Err(refusal),
            }
        }
        Ok(())
    }

    /// Returns whether all partitions of the table have finished backfilling the index.
    async fn is_backfilled(&self, table: TableId, index: TableId) -> Result<bool, Refusal> {
        let is_done = |feed: &FeedStatus| feed.index == index && feed.backfill == Backfill::Done;
        let feeds = broadcast(&self.node, table, &DescribeFeeds).await?;
        Ok(feeds.iter().all(|feeds| feeds.as_ref().is_some_and(|feeds| feeds.iter().any(is_done))))
    }
}
