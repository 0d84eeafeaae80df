//! Continues backup chains across partition splits and merges (`docs/design/archive.md`, "Splits and merges").

use crate::{Archive, ArchiveError, Store, compaction::update_base, fork::mark_fork};
use futures::future::{join_all, try_join, try_join_all};
use stator_backup_model::archive::{Coverage, Folder, LogEnd, Manifest, PartitionRange};
use stator_catalog::{Catalog, PartitionDescription, archive::Chain, resize::Resizes};
use stator_commands::{
    Ask, Refusal,
    archive::{ArchiveLog, DescribeArchiveLog, MoveChain},
};
use stator_item::{PartitionId, TableId};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const CONCURRENT_LISTINGS_MAX: usize = 16;

/// Partitions, each with its answer to a command.
pub(crate) type Answers<T> = Vec<(Arc<PartitionDescription>, T)>;

/// Sends a command to the partitions that hold a table's items, other than `except`. If one has retired, waits until
/// the catalog routes to its successors, and asks those instead.
///
/// Returns the answers in key order, and the catalog that routes to exactly these partitions.
pub(crate) async fn ask_routed<A: Ask + Clone>(
    archive: &Archive,
    table: TableId,
    command: &A,
    except: Option<PartitionId>,
) -> Result<(Arc<Catalog>, Answers<A::Answer>), ArchiveError> {
    let (deadline, mut answers) = (archive.deadline(), BTreeMap::<PartitionId, A::Answer>::new());
    loop {
        let catalog = archive.tables.catalog();
        let partitions: Vec<_> = catalog.routing().partitions(table).cloned().collect();
        if partitions.is_empty() {
            return Err(Refusal::NoSuchTable.into());
        }
        let is_missing = |id: &PartitionId| Some(*id) != except && !answers.contains_key(id);
        let missing: Vec<PartitionId> = partitions.iter().map(|partition| partition.id).filter(is_missing).collect();
        let calls: Vec<_> =
            missing.iter().map(|id| archive.partition_client.ask_partition(*id, command.clone(), deadline)).collect();
        let (outcomes, mut retired) = (join_all(calls).await, None);
        for (id, outcome) in missing.into_iter().zip(outcomes) {
            match outcome {
                Ok(answer) => drop(answers.insert(id, answer)),
                Err(refusal @ Refusal::Retired { .. }) => retired = Some((id, refusal)),
                Err(refusal) => return Err(refusal.into()),
            }
        }
        let Some((id, refusal)) = retired else {
            let answered = partitions.into_iter().filter_map(|one| answers.remove(&one.id).map(|answer| (one, answer)));
            return Ok((catalog, answered.collect()));
        };
        let is_replaced = |catalog: &Catalog| catalog.routing().partitions(table).all(|partition| partition.id != id);
        if !archive.tables.wait_until_catalog(&is_replaced, deadline).await {
            return Err(refusal.into());
        }
    }
}

/// Sends a command to the table's retired partitions. Omits those that have been deleted meanwhile.
pub(crate) async fn ask_retired<A: Ask + Clone>(
    archive: &Archive,
    (catalog, table): (&Catalog, TableId),
    command: &A,
) -> Result<Answers<A::Answer>, ArchiveError> {
    let (retired, deadline): (Vec<_>, _) = (Resizes(catalog).retired(table).cloned().collect(), archive.deadline());
    let calls: Vec<_> =
        retired.iter().map(|one| archive.partition_client.ask_partition(one.id, command.clone(), deadline)).collect();
    let (outcomes, mut answers) = (join_all(calls).await, Vec::new());
    for (partition, outcome) in retired.into_iter().zip(outcomes) {
        match outcome {
            Ok(answer) => answers.push((partition, answer)),
            Err(Refusal::Retired { .. } | Refusal::NoSuchTable) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(answers)
}

/// Drops the backup chain from the table's retired partitions, newest first. A successor that still had the chain would
/// take its predecessor's log for complete, and upload segments to which no marker leads.
pub(crate) async fn end_in_retired(archive: &Archive, catalog: &Catalog, chain: &Chain) -> Result<(), ArchiveError> {
    let retired: Vec<PartitionId> = Resizes(catalog).retired(chain.table).map(|partition| partition.id).collect();
    for partition in retired.into_iter().rev() {
        let end = MoveChain::End { chain: chain.id };
        match archive.partition_client.ask_partition(partition, end, archive.deadline()).await {
            Ok(()) | Err(Refusal::Retired { .. } | Refusal::NoSuchTable) => {}
            Err(refusal) => return Err(refusal.into()),
        }
    }
    Ok(())
}

/// Returns the retired partitions that have not ended their log in the backup chain yet.
pub(crate) async fn unfinished_logs(
    archive: &Archive,
    catalog: &Catalog,
    chain: &Chain,
) -> Result<Answers<Box<ArchiveLog>>, ArchiveError> {
    let mut logs = ask_retired(archive, (catalog, chain.table), &DescribeArchiveLog).await?;
    logs.retain(|(_, log)| log.status.chains.contains_key(&chain.id));
    Ok(logs)
}

/// Returns the marker that ends the log of a retired partition.
pub(crate) fn log_end(partition: PartitionId, log: &ArchiveLog) -> LogEnd {
    let successors = log.successors.iter().map(|(id, span)| PartitionRange {
        partition: id.0,
        first_token: span.first.token().0,
        last_token: span.last.token().0,
    });
    LogEnd {
        partition: partition.0,
        up_to: log.last_change,
        barrier_ms: log.barrier_ms,
        successors: successors.collect(),
    }
}

/// Writes the marker that ends the log of a retired partition. All its segments must be stored.
///
/// # Errors
/// [`ArchiveError::NotYet`] if a copy of the cluster has continued the log, or has ended it differently. The chain is
/// then marked as forked.
pub(crate) async fn store_log_end(archive: &Archive, chain: &Chain, end: &LogEnd) -> Result<(), ArchiveError> {
    let (store, folder) = (&archive.store, Folder::from(chain));
    archive.check_chain_writable(chain).await?;
    store.objects.put(&(folder.log_end_prefix() + &end.name()), Default::default()).await?;
    let (ends, segments) = try_join(store.log_ends(&folder), store.segments(&folder, end.partition, None)).await?;
    if !has_other_end(&ends, end) && segments.iter().all(|segment| end.admits(segment)) {
        return Ok(());
    }
    archive.check_writable().await?;
    mark_fork(archive, chain).await?;
    Err(ArchiveError::NotYet("the backup chain is broken and is being replaced"))
}

/// Returns whether one of the `stored` markers ends the same partition's log differently than `end`.
pub(crate) fn has_other_end(stored: &[LogEnd], end: &LogEnd) -> bool {
    stored.iter().any(|other| other.partition == end.partition && other != end)
}

/// Returns the number of partitions that the table had after the last split or merge in the manifest.
pub(crate) fn partition_count(manifest: &Manifest) -> usize {
    let mut first_tokens = BTreeSet::<u64>::new();
    for (range, _) in manifest.logs() {
        first_tokens.retain(|token| !range.tokens().contains(token));
        first_tokens.insert(range.first_token);
    }
    first_tokens.len()
}

impl Store {
    /// Lists the markers that end the logs of a backup chain's retired partitions.
    pub async fn log_ends(&self, folder: &Folder) -> Result<Vec<LogEnd>, ArchiveError> {
        let prefix = folder.log_end_prefix();
        let markers = self.list(&prefix).await?;
        Ok(markers.iter().filter_map(|marker| LogEnd::parse(marker.key.strip_prefix(&prefix)?)).collect())
    }

    /// Lists the segments of the manifest's partitions and their successors, and adds those needed to restore `at_ms`.
    /// See [`Manifest::select_segments`] for the result.
    pub(crate) async fn select_segments(
        &self,
        manifest: &mut Manifest,
        at_ms: u64,
    ) -> Result<Result<Coverage, u64>, ArchiveError> {
        loop {
            let at_ms = if manifest.generation > 0 { at_ms.max(manifest.from_ms) } else { at_ms };
            let coverage = self.select_listed_segments(manifest, at_ms).await?;
            // A compaction may have deleted files during the listings.
            if coverage.is_ok_and(|coverage| coverage.reached_ms >= at_ms) || !update_base(self, manifest).await? {
                return Ok(coverage);
            }
        }
    }

    async fn select_listed_segments(
        &self,
        manifest: &mut Manifest,
        at_ms: u64,
    ) -> Result<Result<Coverage, u64>, ArchiveError> {
        let folder = manifest.folder();
        let ends = self.log_ends(&folder).await?;
        let successors = ends.iter().flat_map(|end| &end.successors).map(|range| range.partition);
        let partitions: BTreeSet<u64> = manifest.parts.iter().map(|part| part.partition).chain(successors).collect();
        let mut listed = BTreeMap::new();
        for batch in Vec::from_iter(partitions).chunks(CONCURRENT_LISTINGS_MAX) {
            let listings: Vec<_> = batch.iter().map(|partition| self.segments(&folder, *partition, None)).collect();
            listed.extend(batch.iter().copied().zip(try_join_all(listings).await?));
        }
        let mut coverage = manifest.select_segments(listed, &ends, at_ms);
        if let Ok(Coverage { reached_ms, gap: gap @ None }) = &mut coverage
            && *reached_ms < at_ms
        {
            // A successor stores its first segment after the markers of its predecessors. So if no marker leads to a
            // partition's files, one is lost, unless it was written during these listings.
            let mut unreachable = &self.partitions_in(&folder).await? - &manifest.expired;
            manifest.logs().for_each(|(range, _)| _ = unreachable.remove(&range.partition));
            if !unreachable.is_empty() && self.log_ends(&folder).await? == ends {
                *gap = unreachable.first().copied();
            }
        }
        Ok(coverage)
    }

    /// Returns the partitions that have files in the folder. Reads at most one page of the listing for each.
    async fn partitions_in(&self, folder: &Folder) -> Result<BTreeSet<u64>, ArchiveError> {
        let (prefix, mut partitions, mut after) = (folder.data(), BTreeSet::new(), None::<String>);
        let partition_of = |key: &str| key.strip_prefix(&prefix)?.split_once('/')?.0.parse::<u64>().ok();
        loop {
            let page = self.objects.list(&prefix, after.as_deref()).await?;
            let Some(last) = page.last() else { return Ok(partitions) };
            partitions.extend(page.iter().filter_map(|object| partition_of(&object.key)));
            // `~` sorts after the names of all files of a partition.
            let skipped = partition_of(&last.key).map(|partition| format!("{prefix}{partition}/~"));
            after = skipped.max(Some(last.key.clone()));
        }
    }
}
