//! Completes the stream reads that need archived records.

use crate::{
    cache::Cache,
    files::{Index, IndexEntry, Records, SegmentName, decode},
};
use prometheus_client::{metrics::counter::Counter, registry::Registry};
use stator_backup_model::archive::{File, FileError};
use stator_backup_service::{Archive, ArchiveError, ChainKey, Store};
use stator_changelog::{SequenceNumber, decode_record};
use stator_commands::{
    Refusal, Reply,
    archive::BaseSnapshotFile,
    streams::{ArchivedQuery, ArchivedRead, PageBuilder},
};
use stator_environment::{BoxFuture, Environment, Register};
use stator_format::Record;
use stator_item::PartitionId;
use stator_replica::StreamArchive;
use std::sync::{Arc, Weak};

/// With the default sizes, an index takes up to 9 KiB.
const CACHED_INDEXES_MAX: usize = 64;
/// With the default sizes, a file of records takes 2 MiB, plus at most one record. A reader needs it for several pages.
const CACHED_FILES_MAX: usize = 12;

pub(crate) struct Reader {
    /// Weak, because the archive refers to the node, which owns this reader.
    archive: Weak<Archive>,
    environment: Environment,
    indexes: Cache<Index>,
    files: Cache<Records>,
    reads: Counter,
}

impl StreamArchive for Reader {
    fn read(&self, partition: PartitionId, read: ArchivedRead) -> BoxFuture<'_, Result<Reply, Refusal>> {
        Box::pin(async move {
            let archive =
                self.archive.upgrade().ok_or_else(|| Refusal::Unavailable("the node is stopping".to_owned()))?;
            self.reads.inc();
            self.complete(&archive, partition, read).await.map_err(|error| {
                archive.record_failure(&error);
                if error.is_archive_fault() {
                    Refusal::ArchiveUnreadable(error.to_string())
                } else {
                    Refusal::Overloaded
                }
            })
        })
    }
}

impl Reader {
    pub fn new(environment: &Environment, archive: &Arc<Archive>, registry: &mut Registry) -> Reader {
        Reader {
            archive: Arc::downgrade(archive),
            environment: environment.clone(),
            indexes: Cache::new(CACHED_INDEXES_MAX),
            files: Cache::new(CACHED_FILES_MAX),
            reads: registry.metric("archive_reads", "Stream reads that needed records in the archive"),
        }
    }

    async fn complete(
        &self,
        archive: &Archive,
        partition: PartitionId,
        read: ArchivedRead,
    ) -> Result<Reply, ArchiveError> {
        let ArchivedRead { stream, segment, query } = read;
        let (store, environment) = (&archive.store, &self.environment);
        let name = SegmentName {
            expires_ms: segment.expires_ms,
            partition,
            stream,
            shard: segment.shard,
            first: segment.first,
        };
        let damaged = |reason: String| ArchiveError::File { key: name.records(), error: FileError::Damaged(reason) };
        let index_file = BaseSnapshotFile { sha256: segment.index_sha256, bytes: segment.index_bytes };
        let index =
            self.indexes.get(environment, index_file.sha256, load(store, name.index(), &index_file, None)).await?;
        let has_answer = |entry: &&IndexEntry| match &query {
            ArchivedQuery::Since { created_ms } => entry.last_created_ms >= *created_ms,
            ArchivedQuery::Records { read, .. } => entry.last >= read.from,
        };
        let entry = index.files.iter().find(has_answer).ok_or_else(|| damaged("its index ends early".to_owned()))?;
        let key = store.chain_key(index.key.as_ref(), &name.records())?;
        let stored =
            self.files.get(environment, entry.file.sha256, load(store, name.records(), &entry.file, key)).await?;
        let record = |sequence: u64| {
            let stored = stored.0.get((sequence - entry.first.0) as usize);
            let stored = stored.ok_or_else(|| damaged("it ends early".to_owned()))?;
            decode_record(SequenceNumber(sequence), stored).map_err(|error| damaged(error.to_string()))
        };
        match query {
            ArchivedQuery::Since { created_ms } => {
                let mut sequence = entry.first.0;
                while record(sequence)?.created_ms < created_ms {
                    sequence += 1;
                }
                Ok(Reply::RecordPosition(SequenceNumber(sequence)))
            }
            ArchivedQuery::Records { read, key, view, ending, span } => {
                let mut page = PageBuilder::new(&read, &key, view, span);
                for sequence in read.from.max(entry.first).0..=entry.last.0 {
                    if page.push(record(sequence)?).map_err(|error| damaged(error.to_string()))?.is_break() {
                        break;
                    }
                }
                Ok(Reply::ShardRecords(Box::new(page.finish(ending))))
            }
        }
    }
}

fn load<T: Record + Send + 'static>(
    store: &Store,
    label: String,
    file: &BaseSnapshotFile,
    key: ChainKey,
) -> impl Future<Output = Result<T, ArchiveError>> + Send + 'static + use<T> {
    let (store, file) = (store.clone(), File::from(file));
    async move { store.read_file((label, &file), &key, decode).await }
}
