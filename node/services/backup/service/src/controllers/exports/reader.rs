//! Reads the items of a full export, or the item changes of an incremental export, from the backup archive.

use super::{Batch, Batches, Continuation, ExportStepError};
use crate::{Archive, ArchiveError, ChangedItemReader, ItemReader, RestorePoint};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use stator_backup_model::{
    archive::{ItemChange, Row},
    state::export::{Export, ExportState},
};
use stator_catalog::{KeySpan, archive::ChainId};
use stator_cluster::Node;
use stator_item::{TableId, Token};
use stator_mutants::{Mutant, is};
use std::{sync::Arc, time::Duration};

/// Maximum time that an export waits before each batch for the node to have no client requests in flight.
const IDLE_WAIT_TIMEOUT: Duration = Duration::from_millis(20);

/// Returns the batches of items that the export has not written yet. The stream is lazy and ends after the first error.
pub fn batches(node: &Arc<Node>, archive: &Arc<Archive>, export: &Export) -> Batches {
    let ExportState::Data(position) = &export.state else { return stream::empty().boxed() };
    let reader = ExportReader {
        node: node.clone(),
        archive: archive.clone(),
        table: export.table,
        chains: export.chains.clone(),
        after_ms: export.request.incremental.map(|incremental| incremental.from_ms.saturating_sub(1)),
        points: Vec::new(),
        part: position.partition,
        partitions: export.partitions,
        after: position.after.clone().filter(|_| !is(Mutant::ResumeExportAtPartition)).unwrap_or_default().into(),
        entries: None,
    };
    let batches = stream::try_unfold(Some(reader), |reader| async move {
        let Some(mut reader) = reader else { return Ok(None) };
        let batch = reader.next().await.inspect_err(|error| reader.archive.record_failure(error))?;
        let rest = (batch.next != Continuation::End).then_some(reader);
        Ok(Some((batch, rest)))
    });
    let failure = |error: ArchiveError| match error.is_permanent() {
        true => ExportStepError::Permanent(error.to_string()),
        false => ExportStepError::Unavailable(error.to_string()),
    };
    batches.map_err(failure).boxed()
}

struct ExportReader {
    node: Arc<Node>,
    archive: Arc<Archive>,
    table: TableId,
    chains: Vec<(ChainId, u64)>,
    /// For an incremental export, only changes after this time are read. `None` for a full export.
    after_ms: Option<u64>,
    /// The point in time to read from each backup chain, loaded on first use.
    points: Vec<RestorePoint>,
    /// The index of the current token range, and their number.
    part: u64,
    partitions: u64,
    /// The key after which reading starts.
    after: Bytes,
    entries: Option<Entries>,
}

enum Entries {
    All(Box<ItemReader>),
    Changed(Box<ChangedItemReader>),
}

impl ExportReader {
    async fn next(&mut self) -> Result<Batch, ArchiveError> {
        for (chain, at_ms) in self.chains.iter().skip(self.points.len()) {
            self.points.push(self.archive.restore_point((self.table, *chain), *at_ms).await?);
        }
        let first = self
            .points
            .first()
            .ok_or_else(|| ArchiveError::Lost("the export does not refer to any backup chain".to_owned()))?;
        if self.part >= self.partitions {
            return Err(ArchiveError::Lost(format!("the export has no partition with index {}", self.part)));
        }
        let (Token(start), Token(last)) = KeySpan::slice(self.part, self.partitions).tokens().into_inner();
        let (after, settings) = (self.after.clone(), &self.archive.settings);
        let entries = match (self.entries.take(), self.after_ms) {
            (Some(entries), _) => entries,
            (None, None) => Entries::All(Box::new(first.items(start..=u64::MAX, after, settings))),
            (None, Some(ms)) => {
                Entries::Changed(Box::new(ChangedItemReader::new(&self.points, ms, (start, after), settings)?))
            }
        };
        let entries = self.entries.insert(entries);
        self.node.requests().idle(self.node.environment(), IDLE_WAIT_TIMEOUT).await;
        let entry = |Row { key, item }| ItemChange { key, at_ms: first.at_ms, old: None, new: Some(item) };
        let mut read = match entries {
            Entries::All(items) => items.next(last).await.map(|rows| Some(rows?.into_iter().map(entry).collect())),
            Entries::Changed(changes) => changes.next(last).await,
        };
        // Mark a backup chain as damaged only if the export reads from a single chain. With several chains, it is
        // unknown which one is damaged.
        if let [(chain, _)] = self.chains[..] {
            read = self.archive.break_if_damaged((self.table, chain), read).await;
        }
        if let Some(entries) = read? {
            return Ok(Batch { entries, next: Continuation::Batch });
        }
        self.part += 1;
        let next = if self.part < self.partitions { Continuation::Partition } else { Continuation::End };
        Ok(Batch { entries: Vec::new(), next })
    }
}
