//! The entries of an export, from the archive.

use super::{Batch, Batches, Failure, Next};
use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use stator_archive::{ItemChange, Row};
use stator_backups::{Archive, ArchiveError, ChangedItems, Items, Point};
use stator_catalog::{
    archive::ChainId,
    export::{Export, ExportState},
};
use stator_cluster::Node;
use stator_item::TableId;
use stator_mutants::{Mutant, is};
use std::{sync::Arc, time::Duration};

/// An export waits for a lull between requests before each batch, but no longer than this.
const YIELD_MAX: Duration = Duration::from_millis(20);

/// From where the export stands. Nothing is done before the first one is asked for; they end behind an error.
pub fn batches(node: &Arc<Node>, archive: &Arc<Archive>, export: &Export) -> Batches {
    let ExportState::Data(position) = &export.state else { return stream::empty().boxed() };
    let reading = Reading {
        node: node.clone(),
        archive: archive.clone(),
        table: export.table,
        chains: export.chains.clone(),
        after_ms: export.request.incremental.map(|incremental| incremental.from_ms.saturating_sub(1)),
        points: Vec::new(),
        part: usize::try_from(position.partition).unwrap_or(usize::MAX),
        after: position.after.clone().filter(|_| !is(Mutant::ResumeExportAtPartition)).unwrap_or_default().into(),
        entries: None,
    };
    let batches = stream::try_unfold(Some(reading), |reading| async move {
        let Some(mut reading) = reading else { return Ok(None) };
        let batch = reading.next().await.inspect_err(|error| reading.archive.note(error))?;
        let rest = (batch.next != Next::End).then_some(reading);
        Ok(Some((batch, rest)))
    });
    let failure = |error: ArchiveError| match error.is_lasting() {
        true => Failure::Final(error.to_string()),
        false => Failure::Unavailable(error.to_string()),
    };
    batches.map_err(failure).boxed()
}

struct Reading {
    node: Arc<Node>,
    archive: Arc<Archive>,
    table: TableId,
    chains: Vec<(ChainId, u64)>,
    /// Only changes behind this time are read. `None`: all items.
    after_ms: Option<u64>,
    /// One for each chain, once they are found.
    points: Vec<Point>,
    part: usize,
    /// Where the reading of that part begins.
    after: Bytes,
    entries: Option<Entries>,
}

enum Entries {
    All(Box<Items>),
    Changed(ChangedItems),
}

impl Reading {
    async fn next(&mut self) -> Result<Batch, ArchiveError> {
        for (chain, at_ms) in self.chains.iter().skip(self.points.len()) {
            self.points.push(self.archive.point((self.table, *chain), *at_ms).await?);
        }
        let first = self.points.first().ok_or_else(|| ArchiveError::Lost("the export names no chain".to_owned()))?;
        let (after, settings) = (std::mem::take(&mut self.after), &self.archive.settings);
        let entries = self.entries.get_or_insert_with(|| match self.after_ms {
            None => Entries::All(Box::new(first.items(self.part, after, settings))),
            Some(ms) => Entries::Changed(ChangedItems::new(&self.points, ms, (self.part, after), settings)),
        });
        self.node.requests().idle(self.node.environment(), YIELD_MAX).await;
        let entry = |Row { key, item }| ItemChange { key, at_ms: first.at_ms, old: None, new: Some(item) };
        let mut read = match entries {
            Entries::All(items) => items.next().await.map(|rows| Some(rows?.into_iter().map(entry).collect())),
            Entries::Changed(changes) => changes.next().await,
        };
        // Of several chains it is not known which one is damaged.
        if let [(chain, _)] = self.chains[..] {
            read = self.archive.break_if_damaged((self.table, chain), read).await;
        }
        if let Some(entries) = read? {
            return Ok(Batch { entries, next: Next::Batch });
        }
        (self.part, self.entries) = (self.part + 1, None);
        let next = if self.part < first.manifest.parts.len() { Next::Partition } else { Next::End };
        Ok(Batch { entries: Vec::new(), next })
    }
}
