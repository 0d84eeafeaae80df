//! Schedules of faults that are written down: each brings about one moment that chance would meet in one of thousands of seeds,
//! and looks whether a promise holds in it.
//!
//! A schedule is played with a seed, which decides all that it leaves open: delays, elections, how long syncs take. The sound product
//! passes each with every seed; `mutants.rs` says which mistakes each shows.

mod archive;
pub(crate) mod asking;
mod caches;
mod capacity;
mod catching_up;
pub(crate) mod consumers;
mod damage;
mod entries;
mod impairments;
mod indexes;
mod leases;
mod members;
mod operators;
mod outages;
mod regressions;
mod requests;
mod stage;
mod streams;
pub(crate) mod sweep;
mod transaction_retries;
mod transactions;
mod triggers;

/// What came of a schedule.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Played {
    /// How often its moment came about. After zero nothing is known.
    pub moments: u32,
    /// What was not true.
    pub broken: Vec<String>,
}

impl Played {
    /// The moment came about; `broken`: what was not true in it.
    fn note(&mut self, broken: Option<String>) {
        self.moments += 1;
        self.broken.extend(broken);
    }
}

/// A schedule of faults, and what is looked at meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Schedule {
    pub name: &'static str,
    pub play: fn(u64) -> Played,
}

macro_rules! schedules {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal, $play:path;)+) => {
        $($(#[doc = $doc])+ pub const $name: Schedule = Schedule { name: $text, play: $play };)+

        /// Every schedule.
        pub const ALL: &[Schedule] = &[$($name),+];
    };
}

schedules! {
    /// A leader whose clock runs at half the speed of the others' is cut off, and asked for what its successor has written.
    SLOW_CLOCK = "slow-clock", leases::slow_clock;
    /// A leader stands still while another takes over, with a read in its hand.
    STANDSTILL = "standstill", leases::standstill;
    /// A leader is cut off in the moment in which it hands over.
    HAND_OVER = "hand-over", leases::hand_over;
    /// The leader of a group that sleeps is cut off.
    SLEEPING_GROUP = "sleeping-group", leases::sleeping_group;
    /// A follower that has just promised the leader its time dies, starts again, and is asked for its vote.
    RESTARTED_VOTER = "restarted-voter", leases::restarted_voter;
    /// A leader that was deposed without knowing it refuses a write by what it has.
    REFUSAL = "refusal", leases::refusal;
    /// A cache hears that it may answer reads when the leader has long stopped waiting for it.
    LATE_LOAN = "late-loan", caches::late_loan;
    /// The only voter of a group dies and is back at once, while a cache that is cut off may still answer reads.
    RESTARTED_LENDER = "restarted-lender", caches::restarted_lender;
    /// An item is made of which a cache knows that it is not there.
    MISSING_ITEM = "missing-item", caches::missing_item;
    /// Power is lost everywhere as soon as a write is acknowledged, while syncs take long.
    LOST_POWER = "lost-power", outages::lost_power;
    /// A leader dies as soon as a write is acknowledged, and its successor is asked at once to write on what was written.
    NEW_LEADER = "new-leader", outages::new_leader;
    /// A leader hears nobody, and everybody hears it.
    DEAF_LEADER = "deaf-leader", outages::deaf_leader;
    /// A leader hears everybody, and nobody hears it.
    MUTE_LEADER = "mute-leader", outages::mute_leader;
    /// A transaction ends, and is forgotten, between a read that met its intent and the question for its decision.
    FORGOTTEN_COMMIT = "forgotten-commit", transactions::forgotten_commit;
    /// A coordinator dies when all others have prepared; then the leader of what it left behind dies with it.
    ABANDONED_INTENT = "abandoned-intent", transactions::abandoned_intent;
    /// A participant is without a majority for two minutes, from the moment in which it has prepared.
    LONG_AFTER_COMMIT = "long-after-commit", transactions::long_after_commit;
    /// A committed transaction is retried after a new index has made its items invalid. The retry must succeed.
    RETRY_AFTER_NEW_INDEX = "retry-after-new-index", transaction_retries::retry_after_new_index;
    /// Transactions are left at each of their steps, many at once, in groups that would fall asleep.
    SWEEP = "sweep", sweep::sweep;
    /// Of two items one is there at any moment: each goes while the other is read, and comes back.
    PASSED_BATON = "passed-baton", transactions::passed_baton;
    /// An addition's answer is lost, and its second attempt meets a full queue.
    FULL_QUEUE = "full-queue", regressions::full_queue;
    /// A node has heard of a table while it was made, and nothing since.
    OLD_COPY_OF_NEW_TABLE = "old-copy-of-new-table", regressions::old_copy_of_new_table;
    /// A table is deleted and made again behind a node's back.
    OLD_COPY_OF_TABLE_MADE_AGAIN = "old-copy-of-table-made-again", regressions::old_copy_of_table_made_again;
    /// A global index is added behind a node's back, and later deleted and added again.
    OLD_COPY_OF_INDEX = "old-copy-of-index", regressions::old_copy_of_index;
    /// Power is lost everywhere right after a node has joined.
    POWER_LOST_AT_JOINING = "power-lost-at-joining", regressions::power_lost_at_joining;
    /// Three regions have a table together while lines are cut, nodes die and clocks are wrong.
    REGIONS = "regions", crate::regions::play;
    /// A region whose clock is hours ahead is cut off, and writes an item before another region does.
    REGION_AHEAD = "region-ahead", crate::regions::troubles::ahead;
    /// A region cannot take what comes: its disk is full, its release is older, its index wants another type, its capacity is used up.
    REGION_HINDERED = "region-hindered", crate::regions::troubles::hindered;
    /// One message of a region has more for a partition than its queue holds.
    REGION_OVERFLOWS = "region-overflows", crate::regions::troubles::overflows;
    /// A table gets replicas while it is written and nodes die; later it is made again while one of them still has writes for the old one.
    REGION_COMES_AND_GOES = "region-comes-and-goes", crate::regions::troubles::comes_and_goes;
    /// A replica is deleted, or leaves its group while it is written, when one of the other regions lacks its writes.
    REGION_LEAVES = "region-leaves", crate::regions::troubles::leaves;
    /// A region is away for a week, while items are written and deleted on both sides.
    REGION_AWAY = "region-away", crate::regions::troubles::away;
    /// An item expires in one region, and by the clock of another it has not yet.
    REGION_EXPIRES = "region-expires", crate::regions::troubles::expires;
    /// A region dies for good when only one of the others has its last write.
    REGION_LOST = "region-lost", crate::regions::troubles::lost;
    /// Items are deleted while a region with an older write is away. Their tombstones go when it is back, and not before.
    REGION_TOMBSTONES = "region-tombstones", crate::regions::troubles::tombstones;
    /// A table of many pages gets replicas while nobody writes; later a region is away, and transactions hold items that come to it.
    REGION_CATCHES_UP = "region-catches-up", crate::regions::troubles::catches_up;
    /// Items are deleted shortly before all regions stop writing. Their tombstones go all the same.
    REGIONS_FALL_SILENT = "regions-fall-silent", crate::regions::troubles::fall_silent;
    /// A region misses writes on purpose. Anti-entropy repairs or reports them while its coordinator is killed.
    REGION_LOSES_WRITES = "region-loses-writes", crate::regions::troubles::anti_entropy::loses_writes;
    /// Expiries, which bear old versions, are delayed while passes run. Anti-entropy finds no difference.
    REGION_EXPIRIES_IN_FLIGHT = "region-expiries-in-flight", crate::regions::troubles::anti_entropy::expiries_in_flight;
    /// Other regions cannot read the requests of a pass. It reports that, and completes after their upgrade.
    REGION_OLDER_RELEASE = "region-older-release", crate::regions::troubles::anti_entropy::older_release;
    /// A region restarts long before its next anti-entropy pass is due. It runs a pass at once.
    REGION_STARTUP_PASS = "region-startup-pass", crate::regions::troubles::two_regions::startup_pass;
    /// An item is deleted in clusters whose format has no anti-entropy. Its tombstone stays until both regions have it.
    REGION_OLD_FORMAT = "region-old-format", crate::regions::troubles::two_regions::tombstones_in_old_format;
    /// Time to live is disabled while a region is cut off, and then the items' time passes.
    REGION_TTL_DISABLED = "region-ttl-disabled", crate::regions::troubles::divergence::ttl_disabled;
    /// An item expires while one region answers but takes no items.
    REGION_EXPIRY_UNSENT = "region-expiry-unsent", crate::regions::troubles::divergence::expiry_unsent;
    /// A replica is disassociated while it is written, and one of its links is slow.
    REGION_LEAVES_UNDER_LOAD = "region-leaves-under-load", crate::regions::troubles::divergence::leaves_under_load;
    /// A replica is written and deleted while it is cut off, and meanwhile the table gets another replica.
    REGION_MISSES_REPLICA = "region-misses-replica", crate::regions::troubles::divergence::misses_replica;
    /// The only replica that has the last write of a lost region is deleted before that region is removed.
    REGION_LEAVES_AFTER_LOSS = "region-leaves-after-loss", crate::regions::troubles::divergence::leaves_after_loss;
    /// An empty table gets a replica in a region that is cut off.
    REGION_EMPTY_REPLICA = "region-empty-replica", crate::regions::troubles::divergence::empty_replica;
    /// A sender's session ends right after it has announced a watermark.
    REGION_WATERMARK = "region-watermark", crate::regions::troubles::divergence::watermark;
    /// A replica is disassociated while the other one is being deleted and has undelivered writes.
    REGION_DISASSOCIATES = "region-disassociates", crate::regions::troubles::divergence::disassociates_during_deletion;
    /// A table with a policy gets a replica, and the policy changes before any item has arrived.
    REGION_POLICY_FIRST = "region-policy-first", crate::regions::troubles::divergence::policy_first;
    /// Several partitions have a backlog for a region whose link is slow.
    REGION_SLOW_LINK = "region-slow-link", crate::regions::troubles::divergence::slow_link;
    /// A leader ends in order while all others have just started.
    SUCCESSOR_JUST_STARTED = "successor-just-started", regressions::successor_just_started;
    /// The leader of a group that sleeps hands over, and nobody hears its successor ask for votes.
    SLEEPING_SUCCESSOR = "sleeping-successor", regressions::sleeping_successor;
    /// The leader of a group that sleeps dies, and is taken out of the cluster before anybody counts it as dead.
    SLEEPING_LEADER_REMOVED = "sleeping-leader-removed", regressions::sleeping_leader_removed;
    /// A node's disk fails while it opens replicas.
    DISK_FAILS_AT_OPENING = "disk-fails-at-opening", regressions::disk_fails_at_opening;
    /// An operator makes five nodes three without waiting, one of these dies, and he tries to remove another.
    HASTY_OPERATOR = "hasty-operator", operators::hasty_operator;
    /// One of three nodes is to leave, and another one dies before the groups have changed.
    DEATH_WHILE_LEAVING = "death-while-leaving", operators::death_while_leaving;
    /// A leader is about to hand over to a voter, and is told to drop all others.
    SUCCESSOR_DROPPED = "successor-dropped", members::successor_dropped;
    /// The request to carry out a plan comes once more, when the next plan has been carried out.
    LATE_PLAN = "late-plan", members::late_plan;
    /// The report that a group has its new members comes when the plan has been reversed, and the group has gone back.
    LATE_REPORT = "late-report", members::late_report;
    /// A leader that was deposed without knowing it is asked for the members that it still has.
    DEPOSED_REPORTER = "deposed-reporter", members::deposed_reporter;
    /// The founder loses its replica of the catalog while it is cut off, and starts with a copy in which it is alone.
    FORGOTTEN_CLUSTER = "forgotten-cluster", operators::forgotten_cluster;
    /// One node after the other dies, and the last one tells what is missing.
    NO_MAJORITY = "no-majority", operators::no_majority;
    /// Two of three nodes are lost for good, and the cluster is recovered from the third.
    LOST_MAJORITY = "lost-majority", operators::lost_majority;
    /// Three of five nodes are lost for good, and with them all replicas of a partition.
    LOST_PARTITION = "lost-partition", operators::lost_partition;
    /// A replica needs a snapshot that takes long, while its table is written to and the log is short.
    SNAPSHOT_UNDER_WRITES = "snapshot-under-writes", catching_up::snapshot_under_writes;
    /// A leader dies for good while one of its two followers receives a snapshot.
    VOTER_WITHOUT_STATE = "voter-without-state", catching_up::voter_without_state;
    /// A node that has missed many writes is asked for eventually consistent reads as soon as it is back.
    RETURNING_READER = "returning-reader", catching_up::returning_reader;
    /// A replica moves by a snapshot that takes much longer than a move may go without progress.
    SLOW_MOVE = "slow-move", catching_up::slow_move;
    /// A leader is cut off until it needs a snapshot, in which an item is about to expire, and leads again.
    REBUILT_LEADER = "rebuilt-leader", catching_up::rebuilt_leader;
    /// A replica is moved away under slow reads; then its node starts again, and hears only one that does not know of it.
    DROPPED_REPLICA = "dropped-replica", catching_up::dropped_replica;
    /// A leader's disk syncs nothing for two minutes.
    STALLED_DISK = "stalled-disk", impairments::stalled_disk;
    /// One disk after the other is nearly full.
    FULL_DISKS = "full-disks", impairments::full_disks;
    /// A leader's clock is wrong by minutes or by a month, and its node starts again with it.
    WRONG_CLOCK = "wrong-clock", impairments::wrong_clock;
    /// All nodes start with clocks that are hours ahead, and these are set right while the nodes run.
    CLOCKS_SET_BACK = "clocks-set-back", impairments::clocks_set_back;
    /// Many transactions wait for a partition without a majority, and another one loses its coordinator.
    SICK_HOME = "sick-home", impairments::sick_home;
    /// Request tokens fill their share of memory, and their partitions fall asleep.
    MANY_TOKENS = "many-tokens", impairments::many_tokens;
    /// The store fails for half a minute: in the middle of a backup's copy, at its segments, at each manifest.
    FAILING_STORE = "failing-store", archive::failing_store;
    /// A deposed leader wakes and goes on uploading.
    OLD_UPLOADER = "old-uploader", archive::old_uploader;
    /// The node that restores dies, each time at a later step.
    DYING_RESTORER = "dying-restorer", archive::dying_restorer;
    /// A node wakes and goes on with a restore whose table is ACTIVE and written, and whose backup is deleted.
    LATE_RESTORER = "late-restorer", archive::late_restorer;
    /// A table with point-in-time recovery is deleted while the store is away; later its last backup is restored.
    DELETED_WHILE_AWAY = "deleted-while-away", archive::deleted_while_away;
    /// A table is cut by a clock that is ahead of its leaders', and written at once.
    CUT_AHEAD = "cut-ahead", archive::cut_ahead;
    /// A table is cut while a transaction is prepared, and while one is decided and not finished.
    CUT_IN_TRANSACTION = "cut-in-transaction", archive::cut_in_transaction;
    /// A backup is made and point-in-time recovery enabled behind a node's back.
    OLD_COPY_OF_ARCHIVE = "old-copy-of-archive", archive::old_copy_of_archive;
    /// The store is away until the changes that wait for it reach their quota.
    ARCHIVE_QUOTA = "archive-quota", archive::quota;
    /// One chain follows the other while the table is written.
    ROLL_OVER = "roll-over", archive::roll_over;
    /// A chain is to end before the time of a restore that reads it.
    RESTORE_AT_ROLL_OVER = "restore-at-roll-over", archive::restore_at_roll_over;
    /// A chain is to end while its segments cannot be stored.
    ENDING_WHILE_AWAY = "ending-while-away", archive::ending_while_away;
    /// Changes wait for the store, and then take several segments. The chain grows until it is larger than its table.
    SEGMENTS = "segments", archive::segments;
    /// Changes fill a file long before their interval ends.
    FULL_SEGMENT = "full-segment", archive::full_segment;
    /// A leader meets segments that it has not stored: those of an earlier leader, and those of a copy of the cluster.
    FORKS = "forks", archive::forks;
    /// A cluster that was copied while a chain was beginning finds the manifest or the segments of the original.
    CHAIN_BEGUN_TWICE = "chain-begun-twice", archive::chain_begun_twice;
    /// A chain breaks at its quota, and expires with a backup that only another history knows.
    UNKNOWN_BACKUP = "unknown-backup", archive::unknown_backup;
    /// The recovery period passes three times over.
    RETENTION = "retention", archive::retention;
    /// A schedule of backups meets a store that is away and a node that dies.
    SCHEDULED_BACKUPS = "scheduled-backups", archive::scheduled_backups;
    /// The node that exports dies, each time at a later step, while the table is written. Each export is imported.
    DYING_EXPORTER = "dying-exporter", archive::dying_exporter;
    /// The node that imports dies, each time at a later step; once the objects have changed meanwhile.
    DYING_IMPORTER = "dying-importer", archive::dying_importer;
    /// The node that does bulk puts dies; they are cancelled; their reports cannot be stored.
    DYING_BULK_PUTS = "dying-bulk-puts", archive::dying_bulk_puts;
    /// A bucket fails in each way for half a minute, while a table is exported to it and imported again.
    FAILING_BUCKET = "failing-bucket", archive::failing_bucket;
    /// Each format and compression is imported, then more objects than a listing shows, and more errors than a log takes.
    KINDS_OF_INPUT = "kinds-of-input", archive::files::imports::kinds_of_input;
    /// The node that imports dies in the middle of an object of several chunks.
    LONG_IMPORT = "long-import", archive::files::imports::long_import;
    /// An import's bucket refuses or stays away, and its objects change or are too many.
    FAILED_IMPORTS = "failed-imports", archive::files::imports::failed_imports;
    /// Bulk puts meet each kind of record, in a table with indexes, and are asked for each kind of report.
    REPORTS_OF_PUTS = "reports-of-puts", archive::files::puts::reports;
    /// The node that does bulk puts dies in the middle of an object, between a report and its checkpoint.
    LONG_PUTS = "long-puts", archive::files::puts::long_puts;
    /// Bulk puts are slowed by their limit and by the table's capacity, are cancelled, and lose their table.
    SLOW_PUTS = "slow-puts", archive::files::puts::slow_puts;
    /// Bulk puts cannot unpack an object, or cannot store a report, or their manifest.
    FAILED_PUTS = "failed-puts", archive::files::puts::failed_puts;
    /// The changes of a period that spans two chains are exported, from the millisecond of a write on and from the next.
    INCREMENTAL_EXPORTS = "incremental-exports", archive::files::exports::incremental;
    /// An export's bucket refuses or stays away, its copy takes long, and a file of its chain is damaged.
    FAILED_EXPORTS = "failed-exports", archive::files::exports::failed_exports;
    /// A table with backups changes, its cluster gets a key, and all is deleted: the manifests follow.
    MANIFESTS = "manifests", archive::keeping::manifests;
    /// Restores and a backup meet damaged files.
    DAMAGED_FILES = "damaged-files", archive::keeping::damaged_files;
    /// Restores wait for a copy, get on bit by bit, and get nowhere.
    SLOW_RESTORES = "slow-restores", archive::keeping::slow_restores;
    /// All clocks are ahead for a few writes, and are then corrected: each restore is exact or refused.
    ARCHIVE_CLOCKS_AHEAD = "archive-clocks-ahead", archive::safeguards::clocks_ahead;
    /// All nodes start with clocks that are 40 days ahead: backups expire only if the clocks stay there.
    START_FAR_AHEAD = "start-far-ahead", archive::safeguards::start_far_ahead;
    /// A copy of the cluster holds the archive's lease, and then stops.
    ARCHIVE_LEASE = "archive-lease", archive::safeguards::lease_of_copy;
    /// One partition gets all writes: the table is copied again only when that pays.
    HOT_PARTITION = "hot-partition", archive::safeguards::hot_partition;
    /// A stream is disabled, and a day passes.
    OLD_STREAM = "old-stream", archive::keeping::old_stream;
    /// A trigger's leader loses its power shortly after a call, on a table with little load: no record comes twice.
    QUIET_CRASH = "quiet-crash", triggers::quiet_crash;
    /// Functions fail for good, and the leader dies while their destinations are told.
    DISCARDED_RECORDS = "discarded-records", triggers::discarded_records;
    /// A trigger begins at the latest record, is disabled, enabled and deleted; another one outlives its stream.
    ENDS_OF_A_TRIGGER = "ends-of-a-trigger", triggers::ends_of_a_trigger;
    /// A trigger is changed and disabled during calls, loses its session, and its leader hands over: no record comes twice.
    CHANGED_TRIGGER = "changed-trigger", triggers::changed_trigger;
    /// A trigger has many reads and several shards before it, and its table is deleted.
    TRIGGER_BEHIND = "trigger-behind", triggers::trigger_behind;
    /// A stream's policy denies a trigger's reads for a while; later its function fails.
    DENIED_TRIGGER = "denied-trigger", triggers::denied_trigger;
    /// A failing mapping recovers on the last record of a deleted table: its last result must become `OK`.
    RESULT_AT_STREAM_END = "result-at-stream-end", triggers::result_at_stream_end;
    /// Calls fail in each way in which they can.
    FAILING_CALLS = "failing-calls", triggers::failing_calls;
    /// Destinations refuse what they are told, for a while or for good.
    DESTINATIONS = "destinations", triggers::destinations;
    /// A table is the destination of its own trigger, so each report is a record that is given up as well.
    OWN_DESTINATION = "own-destination", triggers::own_destination;
    /// The policy of a destination table denies writes for a while.
    DENIED_DESTINATION = "denied-destination", triggers::denied_destination;
    /// A leader dies in the middle of a long backlog; many triggers save their positions through a short queue.
    SAVED_POSITIONS = "saved-positions", triggers::saved_positions;
    /// A mapping reaches a partition before its stream does, and still gets all records.
    MAPPING_BEFORE_STREAM = "mapping-before-stream", triggers::mapping_before_stream;
    /// A planned transfer of leadership waits for a slow call, so no call is repeated.
    CALL_DELAYS_HANDOVER = "call-delays-handover", triggers::call_delays_handover;
    /// A leader is cut off during a slow call. It ends the call and starts no other.
    CALL_OF_ISOLATED_LEADER = "call-of-isolated-leader", triggers::call_of_isolated_leader;
    /// More lanes have records than a node makes calls at once. A healthy function is still called.
    MANY_CALLS = "many-calls", triggers::many_calls;
    /// Shards are closed and dropped, while the clock jumps ahead.
    AGES_OF_SHARDS = "ages-of-shards", consumers::ages_of_shards;
    /// A table of many pages gets indexes while nobody writes; one of them is without a majority for a while, and is deleted.
    INDEX_BEHIND = "index-behind", consumers::index_behind;
    /// Transactions hold expired items in more partitions than are swept at once, while the clock jumps ahead.
    HELD_EXPIRIES = "held-expiries", consumers::held_expiries;
    /// An item expires while its partition has a majority, and the cluster has none.
    FEW_CLOCKS = "few-clocks", consumers::few_clocks;
    /// A new leader is asked for a stream from every place that can be named.
    PLACES_IN_A_STREAM = "places-in-a-stream", streams::places_in_a_stream;
    /// A reader waits for a record: in vain, and until one is written.
    WAITING_READER = "waiting-reader", streams::waiting_reader;
    /// A table and its index use up their capacity, by reads, writes and transactions.
    LIMITS = "limits", capacity::limits;
    /// One partition of an index gets all that is written, then one of the table.
    HOT_PARTITIONS = "hot-partitions", capacity::hot_partitions;
    /// A leader dies, and indexes are asked by prefixes, filters and keys of four attributes, and offered keys that do not fit.
    KEYS_OF_INDEXES = "keys-of-indexes", indexes::keys_of_indexes;
    /// The same vectors are searched by each distance.
    DISTANCES = "distances", indexes::distances;
    /// Time to live is enabled on many old items while their leader dies, then disabled, and enabled on another attribute.
    LATE_TIME_TO_LIVE = "late-time-to-live", indexes::late_time_to_live;
    /// Each row of a table is lost, overwritten and doubled in turn.
    DAMAGED_ROWS = "damaged-rows", damage::damaged_rows;
    /// A leader dies, and the others are asked for ranges of keys, projections and old values, which no workload asks for.
    RARE_REQUESTS = "rare-requests", requests::rare_requests;
    /// The first attempt of a write arrives when the second has been refused, and its condition has come to hold.
    LATE_ATTEMPT = "late-attempt", requests::late_attempt;
    /// An entry comes into the log of another term than it was evaluated in.
    OTHER_TERM = "other-term", entries::other_term;
    /// An entry comes into the log without the one that it was evaluated on.
    LOST_PREDECESSOR = "lost-predecessor", entries::lost_predecessor;
}
