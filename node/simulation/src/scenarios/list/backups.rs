//! The scenarios of backups, restores, exports and imports.

use crate::scenarios::{Scenario, archive};

scenarios! {
    /// A partition key is split by sort key before its backup chain starts, and splits and merges afterwards.
    RESTORE_OF_SPLIT_KEY = "restore-of-split-key", archive::sort_keys::restores;
    /// The object store fails for half a minute during each upload of a backup: the base snapshot, the change segments,
    /// and each manifest.
    FAILING_STORE = "failing-store", archive::failing_store;
    /// A leader is paused and deposed, and then resumes and continues uploading backup files.
    DEPOSED_UPLOADER = "deposed-uploader", archive::deposed_uploader;
    /// The node that runs a restore crashes, at a later step in each round.
    CRASH_DURING_RESTORE = "crash-during-restore", archive::crash_during_restore;
    /// A node is paused during a restore. Meanwhile the restored table becomes ACTIVE, clients write to it, and the
    /// backup is deleted. Then the node resumes the restore.
    PAUSED_RESTORE = "paused-restore", archive::paused_restore;
    /// A table with point-in-time recovery is deleted during an object store outage. Later its final backup is
    /// restored.
    DELETE_DURING_OUTAGE = "delete-during-outage", archive::delete_during_outage;
    /// A backup barrier (the backup's cut-off timestamp) is set by a node whose clock is ahead of the partition
    /// leaders' clocks, and the table is written right afterwards.
    BARRIER_AHEAD = "barrier-ahead", archive::barrier_ahead;
    /// A backup barrier (the backup's cut-off timestamp) is set while one transaction is prepared, and while another is
    /// decided but not finished.
    BARRIER_IN_TRANSACTION = "barrier-in-transaction", archive::barrier_in_transaction;
    /// A backup is created and point-in-time recovery is enabled while one node has a stale catalog.
    STALE_CATALOG_ARCHIVE = "stale-catalog-archive", archive::stale_catalog_archive;
    /// The object store is unavailable until the changes waiting for upload exceed their quota.
    ARCHIVE_QUOTA = "archive-quota", archive::quota;
    /// While the table is written, each backup chain (a base snapshot and the changes after it) is replaced by a new
    /// one.
    ROLL_OVER = "roll-over", archive::roll_over;
    /// A restore reads from a backup chain that is about to be ended. The chain's planned end time is earlier than the
    /// restore's target time.
    RESTORE_AT_ROLL_OVER = "restore-at-roll-over", archive::restore_at_roll_over;
    /// A backup chain is about to end while the files with its latest changes cannot be uploaded.
    CHAIN_END_DURING_OUTAGE = "chain-end-during-outage", archive::chain_end_during_outage;
    /// Changes pile up waiting for the object store, and then fill several backup segment files. The backup chain grows
    /// until it is larger than its table.
    SEGMENTS = "segments", archive::segments;
    /// A table's changes fill a backup segment file long before the next periodic upload is due.
    FULL_SEGMENT = "full-segment", archive::full_segment;
    /// A leader finds backup segment files that it did not upload: those of an earlier leader, and those of a clone of
    /// the cluster.
    FORKS = "forks", archive::forks;
    /// A cluster is cloned while a backup chain is starting. The clone then finds the original cluster's manifest or
    /// segments in the archive.
    CHAIN_STARTED_TWICE = "chain-started-twice", archive::chain_started_twice;
    /// A backup chain breaks because too many changes are waiting for upload, and later expires. The chain holds a
    /// backup that only a diverged clone of the cluster knows about.
    UNKNOWN_BACKUP = "unknown-backup", archive::unknown_backup;
    /// Time advances by three times the retention period of point-in-time recovery.
    RETENTION = "retention", archive::retention;
    /// One backup chain outlives its recovery period many times.
    ARCHIVE_COMPACTION = "archive-compaction", archive::compaction;
    /// Scheduled backups run through an object store outage and a node crash.
    SCHEDULED_BACKUPS = "scheduled-backups", archive::scheduled_backups;
    /// The node that runs an export crashes, at a later step in each round, while the table is written. Each export is
    /// then imported.
    CRASH_DURING_EXPORT = "crash-during-export", archive::crash_during_export;
    /// The node that runs an import crashes, at a later step in each round. In one round, the input objects also
    /// change.
    CRASH_DURING_IMPORT = "crash-during-import", archive::crash_during_import;
    /// The node that runs a bulk put job crashes. Another job is cancelled, and a third cannot store its report files.
    CRASH_DURING_BULK_PUTS = "crash-during-bulk-puts", archive::crash_during_bulk_puts;
    /// A bucket fails in each possible way for half a minute, while a table is exported to it and imported again.
    FAILING_BUCKET = "failing-bucket", archive::failing_bucket;
    /// Imports each input format and compression, then more objects than fit in one listing page, and more errors than
    /// the error log keeps.
    IMPORT_FORMATS = "import-formats", archive::files::imports::import_formats;
    /// The node that runs an import crashes in the middle of an input object that is read in several chunks.
    LONG_IMPORT = "long-import", archive::files::imports::long_import;
    /// Imports fail because the bucket denies access or is unavailable, or because the objects change or are too many.
    FAILED_IMPORTS = "failed-imports", archive::files::imports::failed_imports;
    /// Bulk put jobs write each kind of input record to a table with indexes, and produce each kind of report file.
    BULK_PUT_REPORTS = "bulk-put-reports", archive::files::puts::bulk_put_reports;
    /// The node that runs a bulk put job crashes in the middle of an input object, between writing a report file and
    /// saving the job's checkpoint.
    LONG_PUTS = "long-puts", archive::files::puts::long_puts;
    /// Bulk put jobs are slowed by their own rate limit and by the table's capacity. Jobs are also cancelled, or have
    /// their table deleted.
    SLOW_PUTS = "slow-puts", archive::files::puts::slow_puts;
    /// Bulk put jobs fail to decompress an object, to store a report, or to store their manifest.
    FAILED_PUTS = "failed-puts", archive::files::puts::failed_puts;
    /// Incremental exports cover a period that spans two backup chains. One export starts at the exact millisecond of a
    /// write, and another a millisecond later.
    INCREMENTAL_EXPORTS = "incremental-exports", archive::files::exports::incremental;
    /// Exports meet a bucket that denies access or is unavailable, a base snapshot that is slow to upload, and a
    /// corrupt backup file.
    FAILED_EXPORTS = "failed-exports", archive::files::exports::failed_exports;
    /// The archive's manifests must stay correct while a table with backups changes, the cluster gets an encryption
    /// key, and all backups are deleted.
    MANIFESTS = "manifests", archive::stored_files::manifests;
    /// Restores and a backup encounter corrupt archive files.
    DAMAGED_FILES = "damaged-files", archive::stored_files::damaged_files;
    /// One restore waits for a base snapshot, one progresses slowly, and one makes no progress at all.
    SLOW_RESTORES = "slow-restores", archive::stored_files::slow_restores;
    /// All clocks run ahead during a few writes, and are then corrected. Each restore must either return exactly the
    /// data of the requested time or be rejected.
    ARCHIVE_CLOCKS_AHEAD = "archive-clocks-ahead", archive::safeguards::clocks_ahead;
    /// All nodes start with clocks that are 40 days ahead. Backups may expire only if the clocks are not corrected.
    START_FAR_AHEAD = "start-far-ahead", archive::safeguards::start_far_ahead;
    /// A clone of the cluster holds the lease for writing to the backup archive, and then stops.
    ARCHIVE_LEASE = "archive-lease", archive::safeguards::lease_held_by_cluster_copy;
    /// One partition gets all writes. The archive must take a new base snapshot of the table only when that is worth
    /// its cost.
    HOT_PARTITION = "hot-partition", archive::safeguards::hot_partition;
    /// A stream is disabled, and is dropped after a day has passed.
    OLD_STREAM = "old-stream", archive::stored_files::old_stream;
    /// A table is restored to times before, during and after splits and merges.
    RESTORES_ACROSS_RESIZES = "restores-across-resizes", archive::resizes::restores;
    /// A partition is split while its uploads fail. Then all nodes crash, the chain ends, or the table is deleted.
    ARCHIVE_BEHIND_SPLIT = "archive-behind-split", archive::resizes::predecessor_behind;
    /// A backup chain is requested during a split, and a split during the chain's base snapshot.
    CHAIN_START_DURING_SPLIT = "chain-start-during-split", archive::resizes::chain_start;
    /// Partitions are split while a restore waits for a half-finished transaction.
    SPLIT_AT_BARRIER = "split-at-barrier", archive::resizes::split_at_barrier;
    /// The end markers of retired partitions are late, lost, or written by a copy of the cluster.
    END_MARKERS = "end-markers", archive::resizes::other_histories;
    /// An incremental export reads two backup chains whose partitions split and merge.
    EXPORT_ACROSS_RESIZES = "export-across-resizes", archive::files::exports::incremental_across_resizes;
    /// A restore starts while the uploads of one partition fail.
    PARTITION_BEHIND = "partition-behind", archive::partition_behind;
    /// An export resumes in the middle of a partition.
    RESUMED_EXPORT = "resumed-export", archive::files::resumed_export;
    /// The node that builds a restored partition loses power and restarts, at a later step in each round.
    BUILDER_CRASHES = "builder-crashes", archive::builds::builder_crashes;
    /// The node that builds a restored partition stays down until the table is ACTIVE, and finally for good.
    BUILDER_DIES = "builder-dies", archive::builds::builder_dies;
    /// A restore is cancelled while the only voter of one of its partitions is down.
    CANCELLED_BUILD = "cancelled-build", archive::builds::cancelled_build;
    /// The node that builds an imported partition crashes while it receives items, or merges them, and may stay down.
    IMPORT_BUILDER_FAILS = "import-builder-fails", archive::files::imports::import_builder_fails;
    /// The node that builds an imported partition loses items that it has acknowledged, as after a rollback.
    IMPORT_LOSES_RUNS = "import-loses-runs", archive::files::imports::import_loses_runs;
    /// The node that has built an imported partition restarts without the build, as after a rollback.
    IMPORT_LOSES_BUILD = "import-loses-build", archive::files::imports::import_loses_build;
    /// The node that has built a restored partition restarts without the build, as after a rollback.
    RESTORE_LOSES_BUILD = "restore-loses-build", archive::builds::restore_loses_build;
    /// The disk of the node that builds a restored partition is nearly full, so another node must build it.
    FULL_BUILDER = "full-builder", archive::builds::full_builder;
    /// The disk of every node that gets to build a restored partition fills up.
    BUILDERS_KEEP_FILLING = "builders-keep-filling", archive::builds::builders_keep_filling;
    /// An import needs several partitions. In a second one, the disk of every builder fills up.
    LARGE_IMPORT = "large-import", archive::files::imports::large_import;
    /// A read of the archive fails after a part of a restored partition was ingested.
    INTERRUPTED_BUILD = "interrupted-build", archive::builds::interrupted_build;
    /// The node that builds a restored partition is paused until clients have written to the table.
    PAUSED_BUILDER = "paused-builder", archive::paused_builder;
    /// A restore builds partitions that begin in the middle of the backup's files.
    REPARTITIONED_BUILD = "repartitioned-build", archive::repartitioning::repartitioned_build;
    /// A restore through the Raft log overloads its partitions, of which only the first has no items for the index.
    OVERLOADED_RESTORE = "overloaded-restore", archive::repartitioning::overloaded_restore;
}
