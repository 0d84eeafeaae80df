//! The list of all scenarios, each with a description of its script.

use super::*;

macro_rules! scenarios {
    ($($(#[doc = $doc:literal])+ $name:ident = $text:literal, $run:path;)+) => {
        $($(#[doc = $doc])+ pub const $name: Scenario = Scenario { name: $text, run: $run };)+

        pub(super) const LISTED: &[Scenario] = &[$($name),+];
    };
}

mod backups;

pub use backups::*;

/// Returns all scenarios.
pub fn all() -> impl Iterator<Item = &'static Scenario> {
    LISTED.iter().chain(backups::LISTED)
}

scenarios! {
    /// A leader whose clock runs at half speed is isolated, and then gets a read of an item that its successor has
    /// written.
    SLOW_CLOCK = "slow-clock", leases::slow_clock;
    /// A leader is paused with a read in progress, while another node takes over.
    PAUSED_LEADER = "paused-leader", leases::paused_leader;
    /// A leader is isolated just as it transfers its leadership.
    LEADERSHIP_TRANSFER = "leadership-transfer", leases::leadership_transfer;
    /// The leader of a quiescent Raft group is isolated.
    QUIESCENT_GROUP = "quiescent-group", leases::quiescent_group;
    /// A follower crashes just after extending the leader's lease, restarts, and gets a vote request.
    RESTARTED_VOTER = "restarted-voter", leases::restarted_voter;
    /// A leader that does not know that it was deposed rejects a write based on its stale data.
    STALE_REFUSAL = "stale-refusal", leases::stale_refusal;
    /// A node receives a lease to serve cached reads long after the partition leader has stopped waiting for that node.
    LATE_CACHE_LEASE = "late-cache-lease", caches::late_cache_lease;
    /// The only voter of a Raft group crashes and restarts at once, while an isolated cache still holds a lease to
    /// serve reads.
    RESTART_DURING_CACHE_LEASE = "restart-during-cache-lease", caches::restart_during_cache_lease;
    /// An item is overwritten while the response to a cache miss for it is delayed.
    SLOW_CACHE_LOAD = "slow-cache-load", caches::slow_load;
    /// An item is created while a cache has it recorded as missing.
    MISSING_ITEM = "missing-item", caches::missing_item;
    /// All nodes lose power right after a write is acknowledged, while disk syncs are slow.
    LOST_POWER = "lost-power", outages::lost_power;
    /// Two nodes discard the catalog's history while the third is down, and then lose power.
    DISCARDED_CATALOG_HISTORY = "discarded-catalog-history", outages::discarded_catalog_history;
    /// A leader crashes right after acknowledging a write, and its successor immediately gets a write that depends on
    /// that one.
    NEW_LEADER = "new-leader", outages::new_leader;
    /// A leader can send messages, but cannot receive any.
    LEADER_CANNOT_RECEIVE = "leader-cannot-receive", outages::leader_cannot_receive;
    /// A leader can receive messages, but cannot send any.
    LEADER_CANNOT_SEND = "leader-cannot-send", outages::leader_cannot_send;
    /// Requests arrive just after the leader of the catalog and of a table is killed, restarted, paused or isolated.
    FAILOVER = "failover", failover::active_groups;
    /// The same while the table's Raft groups are quiescent.
    QUIESCENT_FAILOVER = "quiescent-failover", failover::quiescent_groups;
    /// Writes and strong reads are timed in and outside the leader's zone, with zones 80 and 300 ms apart.
    ZONE_LATENCY = "zone-latency", zones::latency;
    /// The leader's zone is isolated or killed, while the table's Raft groups are active or quiescent.
    ZONE_LOSS = "zone-loss", zones::loss;
    /// A zone stays down for longer than the balancer waits for a node, and then only one of its nodes returns.
    ZONE_KEEPS_VOTES = "zone-keeps-votes", zones::keeps_votes;
    /// A single slow client uses one zone after the other.
    LEADER_FOLLOWS_CLIENT = "leader-follows-client", zones::leader_follows_client;
    /// A read finds a transaction's write intent. Before the read looks up the outcome, the transaction finishes and
    /// its commit record is deleted.
    FORGOTTEN_COMMIT = "forgotten-commit", transactions::forgotten_commit;
    /// A transaction's coordinator crashes after the other participants have prepared. Then the leader of a partition
    /// that holds one of the transaction's write intents crashes too.
    ABANDONED_INTENT = "abandoned-intent", transactions::abandoned_intent;
    /// A transaction participant loses its majority for two minutes, right after it has prepared.
    LONG_AFTER_COMMIT = "long-after-commit", transactions::long_after_commit;
    /// A committed transaction is retried after a new index has made its items invalid. The retry must succeed.
    RETRY_AFTER_NEW_INDEX = "retry-after-new-index", transaction_retries::retry_after_new_index;
    /// Many transactions are abandoned at the same time, some at each step of the commit protocol. Their Raft groups
    /// have no other work and would otherwise quiesce.
    TRANSACTION_RECOVERY = "transaction-recovery", sweep::transaction_recovery;
    /// TransactGetItems reads two items, exactly one of which exists at any time. Concurrent transactions delete each
    /// item just before it is read, and then recreate it.
    TRANSACT_GET_RACE = "transact-get-race", transactions::transact_get_race;
    /// The response to an `ADD` update is lost, and the retry finds the partition's queue full.
    FULL_QUEUE = "full-queue", regressions::full_queue;
    /// A node last received the catalog while a table was still being created.
    STALE_CATALOG_NEW_TABLE = "stale-catalog-new-table", regressions::stale_catalog_new_table;
    /// A table is deleted and recreated while one node has a stale catalog.
    STALE_CATALOG_RECREATED_TABLE = "stale-catalog-recreated-table", regressions::stale_catalog_recreated_table;
    /// A global index is added, and later deleted and added again, while one node has a stale catalog.
    STALE_CATALOG_INDEX = "stale-catalog-index", regressions::stale_catalog_index;
    /// All nodes lose power right after a node has joined.
    POWER_LOSS_AFTER_JOIN = "power-loss-after-join", regressions::power_loss_after_join;
    /// Three regions write to a global table while links are cut, nodes crash and clocks are wrong.
    REGIONS = "regions", crate::regions::run;
    /// A region whose clock is hours ahead is isolated, and writes an item before another region does.
    REGION_CLOCK_AHEAD = "region-clock-ahead", crate::regions::faults::clock_ahead;
    /// A region cannot apply replicated writes: its disk is full, its release is older, its index needs another
    /// key type, or its capacity is exhausted.
    REGION_CANNOT_APPLY = "region-cannot-apply", crate::regions::faults::cannot_apply;
    /// One cross-region replication message has more items for a partition than the partition's command queue can hold.
    REGION_QUEUE_OVERFLOW = "region-queue-overflow", crate::regions::faults::queue_overflow;
    /// Fault rules delay an index and pause the replication to one region. Both must catch up afterwards.
    DELAYED_CONSUMERS = "delayed-consumers", crate::regions::faults::rules::delayed_consumers;
    /// A table gets replicas while it is written and nodes crash. Later it is recreated while one replica still has
    /// unsent writes for the old table.
    REGION_TABLE_RECREATED = "region-table-recreated", crate::regions::faults::table_recreated;
    /// A global table replica is deleted, or made a standalone table under write load, while another region is still
    /// missing the replica's writes.
    REGION_LEAVES = "region-leaves", crate::regions::faults::leaves;
    /// A region is isolated for a week, while items are written and deleted on both sides.
    REGION_ISOLATED = "region-isolated", crate::regions::faults::isolated;
    /// An item expires in one region, but has not yet expired by the clock of another region.
    REGION_ITEM_EXPIRES = "region-item-expires", crate::regions::faults::item_expires;
    /// A region is lost permanently when only one of the other regions has received its last write.
    REGION_LOST = "region-lost", crate::regions::faults::lost;
    /// Items are deleted while a region with an older write is isolated. Their tombstones must be dropped only after
    /// that region reconnects.
    REGION_TOMBSTONES = "region-tombstones", crate::regions::faults::tombstones;
    /// A large, idle table gets replicas. Later one region is unreachable, and in another one transactions lock some of
    /// the incoming items.
    REGION_CATCHES_UP = "region-catches-up", crate::regions::faults::catches_up;
    /// One message carries items for two partitions of the receiving region, and a transaction locks one of the items.
    REGION_LOCKED_ITEM = "region-locked-item", crate::regions::faults::splits::locked_item;
    /// Items are deleted shortly before all regions stop writing. Their tombstones must still be dropped.
    REGIONS_GO_IDLE = "regions-go-idle", crate::regions::faults::go_idle;
    /// A region is made to miss writes. Anti-entropy must repair or report them, although its coordinator is killed
    /// repeatedly.
    REGION_LOSES_WRITES = "region-loses-writes", crate::regions::faults::anti_entropy::loses_writes;
    /// Deletes of expired items, which carry old timestamps, are replicated late while anti-entropy compares the
    /// regions. It must find no difference.
    REGION_EXPIRIES_IN_FLIGHT = "region-expiries-in-flight", crate::regions::faults::anti_entropy::expiries_in_flight;
    /// Other regions run an older release and cannot decode anti-entropy requests. The anti-entropy pass must report
    /// that, and complete once they are upgraded.
    REGION_OLDER_RELEASE = "region-older-release", crate::regions::faults::anti_entropy::older_release;
    /// A region restarts long before its next anti-entropy pass is due, and must run a pass immediately.
    REGION_STARTUP_PASS = "region-startup-pass", crate::regions::faults::two_regions::startup_pass;
    /// Time to live is disabled while a region is isolated, and then the items reach their expiry time.
    REGION_TTL_DISABLED = "region-ttl-disabled", crate::regions::faults::divergence::ttl_disabled;
    /// An item expires while the other regions are reachable, but all replication messages with items are lost.
    REGION_EXPIRY_UNSENT = "region-expiry-unsent", crate::regions::faults::divergence::expiry_unsent;
    /// A global table replica is made a standalone table (disassociated) under write load, while one of its links is
    /// slow.
    REGION_LEAVES_UNDER_LOAD = "region-leaves-under-load", crate::regions::faults::divergence::leaves_under_load;
    /// A global table replica gets writes and is then deleted while its region is isolated. Meanwhile the table gets
    /// another replica.
    REGION_MISSES_REPLICA = "region-misses-replica", crate::regions::faults::divergence::misses_replica;
    /// A region is lost, and only one other region has received its last write. That other region's replica is deleted
    /// before the link to the lost region is removed.
    REGION_LEAVES_AFTER_LOSS = "region-leaves-after-loss", crate::regions::faults::divergence::leaves_after_loss;
    /// An empty table gets a replica in a region that is unreachable.
    REGION_EMPTY_REPLICA = "region-empty-replica", crate::regions::faults::divergence::empty_replica;
    /// Replication to another region is interrupted right after the sender has announced a watermark (the time up to
    /// which it has sent all writes).
    REGION_WATERMARK = "region-watermark", crate::regions::faults::divergence::watermark;
    /// A global table replica is made a standalone table (disassociated) while the only other replica is being deleted
    /// and has undelivered writes.
    REGION_DISASSOCIATES = "region-disassociates", crate::regions::faults::divergence::disassociates_during_deletion;
    /// A table with a resource policy gets a replica, and the policy changes before any item has been replicated.
    REGION_POLICY_FIRST = "region-policy-first", crate::regions::faults::divergence::policy_first;
    /// Several partitions have a replication backlog for a region whose link is slow.
    REGION_SLOW_LINK = "region-slow-link", crate::regions::faults::divergence::slow_link;
    /// A replica is deleted while only its second partition has a change that cannot be delivered.
    REGION_PARTITION_BEHIND = "region-partition-behind",
        crate::regions::faults::divergence::leaves_with_partition_behind;
    /// A partition splits while it has a change that cannot be delivered, and its replica is then deleted.
    REGION_SPLIT = "region-split", crate::regions::faults::splits::unsent_change;
    /// A partition splits while its items are copied to a new replica. Then each region splits differently under
    /// writes.
    REGION_SPLIT_COPY = "region-split-copy", crate::regions::faults::splits::during_copy;
    /// A partition splits while it cannot send. A region then leaves, and one of its last writes is already outdated.
    REGION_SPLIT_FORWARD = "region-split-forward", crate::regions::faults::splits::outdated_forward;
    /// A region sends old writes again, as after a rollback. The receivers have dropped the items' tombstones, and have
    /// split and restarted since.
    REGION_REPLAYS = "region-replays", crate::regions::faults::splits::replayed_writes;
    /// Each region of a strongly consistent global table in turn is isolated and crashes, during splits.
    STRONG_FAILOVER = "strong-failover", crate::regions::strong::scenarios::failover;
    /// Random faults hit all three regions of a strongly consistent global table, from before its creation.
    STRONG_FAULTS = "strong-faults", crate::regions::strong::scenarios::random_faults;
    /// A region is lost for good after writes that only it and the witness have.
    STRONG_WITNESS = "strong-witness", crate::regions::strong::scenarios::witness;
    /// A region fails while a strongly consistent global table is created.
    STRONG_FAILED_CREATION = "strong-failed-creation", crate::regions::strong::scenarios::failed_creation;
    /// A region loses its data of the shared cluster, and must vote again afterwards.
    STRONG_LOST_DATA = "strong-lost-data", crate::regions::strong::scenarios::lost_data;
    /// Two of three regions are lost, and the last one detaches its replica.
    STRONG_DETACH = "strong-detach", crate::regions::strong::scenarios::detach;
    /// A strongly consistent global table ends while the queues of its partitions hold only one command.
    STRONG_SHORT_QUEUE = "strong-short-queue", crate::regions::strong::scenarios::short_queue;
    /// A leader shuts down gracefully just after all other nodes have started.
    SUCCESSOR_JUST_STARTED = "successor-just-started", regressions::successor_just_started;
    /// The leader of a quiescent Raft group transfers its leadership, and the successor's vote requests are lost.
    QUIESCENT_SUCCESSOR = "quiescent-successor", regressions::quiescent_successor;
    /// The leader of a quiescent Raft group crashes, and is removed from the cluster before any node considers it dead.
    QUIESCENT_LEADER_REMOVED = "quiescent-leader-removed", regressions::quiescent_leader_removed;
    /// A node's disk fails while the node opens its replicas.
    DISK_FAILS_ON_OPEN = "disk-fails-on-open", regressions::disk_fails_on_open;
    /// An operator shrinks five nodes to three without waiting. One of the three crashes, and the operator tries to
    /// remove another.
    RAPID_NODE_REMOVAL = "rapid-node-removal", operators::rapid_node_removal;
    /// One of three nodes is being removed, and another one crashes before the Raft groups have changed their members.
    CRASH_DURING_REMOVAL = "crash-during-removal", operators::crash_during_removal;
    /// A leader is about to transfer its leadership to a voter. Just then, a membership change asks it to remove all
    /// other members, including that voter.
    SUCCESSOR_DROPPED = "successor-dropped", members::successor_dropped;
    /// A duplicate request for a Raft membership change arrives after the next membership change has completed.
    LATE_PLAN = "late-plan", members::late_plan;
    /// The catalog learns that a membership change has completed only after the change was reverted and the Raft group
    /// has its old members again.
    LATE_REPORT = "late-report", members::late_report;
    /// A deposed leader that still considers itself leader is asked to change the Raft group's members to exactly those
    /// in its stale member list.
    DEPOSED_REPORTER = "deposed-reporter", members::deposed_reporter;
    /// The bootstrap node loses its catalog replica while it is isolated, and restarts with a stale catalog in which it
    /// is the only node.
    STALE_BOOTSTRAP_NODE = "stale-bootstrap-node", operators::stale_bootstrap_node;
    /// Nodes crash one after another, and the last node must report which ones are missing.
    NO_MAJORITY = "no-majority", operators::no_majority;
    /// Two of three nodes are lost permanently, and the cluster is recovered from the third.
    LOST_MAJORITY = "lost-majority", operators::lost_majority;
    /// Three of five nodes are lost permanently, including all replicas of one partition.
    LOST_PARTITION = "lost-partition", operators::lost_partition;
    /// A replica needs a snapshot that is slow to transfer, while its table is written and the Raft log is kept short.
    SNAPSHOT_UNDER_WRITES = "snapshot-under-writes", catching_up::snapshot_under_writes;
    /// A leader is lost permanently while one of its two followers is receiving a snapshot.
    VOTER_WITHOUT_STATE = "voter-without-state", catching_up::voter_without_state;
    /// A node that has missed many writes gets eventually consistent reads as soon as it is back.
    RETURNING_READER = "returning-reader", catching_up::returning_reader;
    /// A replica is moved to another node. Its snapshot transfer takes much longer than the timeout after which a
    /// stalled move is abandoned.
    SLOW_MOVE = "slow-move", catching_up::slow_move;
    /// A leader is isolated until it needs a snapshot to catch up. The snapshot contains an item that is about to
    /// expire. Then the same node becomes leader again.
    REBUILT_LEADER = "rebuilt-leader", catching_up::rebuilt_leader;
    /// A replica is moved off its node during slow reads. Then the node restarts, and can reach only a peer that does
    /// not know about the move.
    DROPPED_REPLICA = "dropped-replica", catching_up::dropped_replica;
    /// A leader's disk completes no sync for two minutes.
    STALLED_DISK = "stalled-disk", impairments::stalled_disk;
    /// The nodes' disks become nearly full, one after another.
    FULL_DISKS = "full-disks", impairments::full_disks;
    /// A node dies, and the only node that could take its replica has no room for it.
    REPAIR_WITHOUT_SPACE = "repair-without-space", disks::repair_without_space;
    /// A global index is added while one disk has no room for it.
    BACKFILL_WITHOUT_SPACE = "backfill-without-space", disks::backfill_without_space;
    /// One of two streams exhausts the quota. Then its leader dies, and the stream is disabled.
    FULL_STREAM_QUOTA = "full-stream-quota", disks::full_stream_quota;
    /// One disk fills at a steady rate, and another is fuller but constant.
    FILLING_DISK = "filling-disk", disks::filling_disk;
    /// A node dies, and the snapshot that replaces its replica needs a damaged file.
    DAMAGED_SNAPSHOT_SOURCE = "damaged-snapshot-source", disks::damaged_snapshot_source;
    /// Each node in turn acknowledges a write as the leader, and then gives up all its data.
    REBUILT_NODES = "rebuilt-nodes", rebuilds::each_node_in_turn;
    /// A damaged node wants to give up its data while a partition needs it, and later a second node does.
    REBUILD_WITHOUT_MAJORITY = "rebuild-without-majority", rebuilds::needed_for_a_majority;
    /// A leader's node cannot flush its rows, while clients write and read through all nodes.
    BLOCKED_FLUSHES = "blocked-flushes", disks::blocked_flushes;
    /// A leader's clock is wrong by minutes or by a month, and its node restarts with that clock.
    WRONG_CLOCK = "wrong-clock", impairments::wrong_clock;
    /// All nodes start with clocks that are a month ahead, and the clocks are corrected while the nodes run.
    CLOCKS_SET_BACK = "clocks-set-back", impairments::clocks_set_back;
    /// After an outage, records are put while only two nodes run, and the clock of one is a month behind.
    RECORDS_WITH_CLOCK_BEHIND = "records-with-clock-behind", messages::records_with_clock_behind;
    /// A node starts on a slow network with a clock that is a month ahead, and serves reads of a stream.
    RECORDS_WITH_CLOCK_AHEAD = "records-with-clock-ahead", messages::records_with_clock_ahead;
    /// A stream is resharded and gets a table's changes, while each partition queues only one command at a time.
    OVERLOADED_SHARDS = "overloaded-shards", messages::overloaded_shards;
    /// Many transactions wait for a partition that has no majority, while an unrelated transaction loses its
    /// coordinator.
    HOME_PARTITION_DOWN = "home-partition-down", impairments::home_partition_down;
    /// Request tokens expire and are used again, and the cluster grows before the retries.
    REQUEST_TOKENS_SPLIT = "request-tokens-split", partition_counts::request_tokens_split;
    /// The leader that runs a trigger loses power shortly after a function call, on a table with little load. No record
    /// may be delivered twice.
    IDLE_TRIGGER_CRASH = "idle-trigger-crash", triggers::idle_trigger_crash;
    /// A fault rule repeats a trigger's batches. The function must get each one exactly twice, and in order.
    REPEATED_BATCH = "repeated-batch", triggers::repeated_batch;
    /// Functions fail permanently, and the leader crashes while it notifies their on-failure destinations.
    DISCARDED_RECORDS = "discarded-records", triggers::discarded_records;
    /// Kinesis records exhaust their retries or get too old, and are reported to queues, which are purged or deleted.
    KINESIS_DESTINATIONS = "kinesis-destinations", triggers::kinesis_destinations;
    /// Kinesis mappings use starting positions, filters and windows. One is disabled, updated, denied access and
    /// deleted, and the others outlive their stream.
    KINESIS_MAPPING_LIFECYCLE = "kinesis-mapping-lifecycle", triggers::kinesis_mapping_lifecycle;
    /// A Kinesis mapping cannot save its position for a minute, and is later disabled while the clock jumps a day.
    KINESIS_MAPPING_BEHIND = "kinesis-mapping-behind", triggers::kinesis_mapping_behind;
    /// A trigger starts at the latest record, and is disabled, enabled and deleted. Another trigger outlives its
    /// stream.
    TRIGGER_LIFECYCLE = "trigger-lifecycle", triggers::trigger_lifecycle;
    /// While its function is running, a trigger is updated, is disabled, and is forced to restart delivery, and its
    /// partition changes leader. No record may be delivered twice.
    CHANGED_TRIGGER = "changed-trigger", triggers::changed_trigger;
    /// A trigger's backlog spans several shards and takes many stream reads, and the trigger's table is deleted.
    TRIGGER_BEHIND = "trigger-behind", triggers::trigger_behind;
    /// A stream's policy denies a trigger's reads for a while. Later the trigger's function fails.
    DENIED_TRIGGER = "denied-trigger", triggers::denied_trigger;
    /// An event source mapping's function fails on the last stream record, and the table is deleted. The mapping is
    /// then switched to a working function. Its `LastProcessingResult` must become `OK`.
    RESULT_AT_STREAM_END = "result-at-stream-end", triggers::result_at_stream_end;
    /// A trigger's function calls fail in every possible way.
    FAILING_CALLS = "failing-calls", triggers::failing_calls;
    /// The on-failure destinations of triggers reject the reports of failed records, temporarily or permanently.
    DESTINATIONS = "destinations", triggers::destinations;
    /// A table is the on-failure destination of its own trigger, so each failure report becomes a stream record that is
    /// discarded too.
    OWN_DESTINATION = "own-destination", triggers::own_destination;
    /// The policy of a destination table denies writes for a while.
    DENIED_DESTINATION = "denied-destination", triggers::denied_destination;
    /// A leader crashes in the middle of a trigger's long backlog. Also, many triggers save their stream checkpoints at
    /// once, while the partition's command queue is short.
    SAVED_POSITIONS = "saved-positions", triggers::saved_positions;
    /// A partition learns of an event source mapping before it learns of the mapping's stream. The mapping must still
    /// get all records.
    MAPPING_BEFORE_STREAM = "mapping-before-stream", triggers::mapping_before_stream;
    /// A planned leadership transfer waits for a slow function call, so that no call is repeated.
    CALL_DELAYS_TRANSFER = "call-delays-transfer", triggers::call_delays_transfer;
    /// A leader is isolated during a slow function call. It must end that call and start no other.
    CALL_OF_ISOLATED_LEADER = "call-of-isolated-leader", triggers::call_of_isolated_leader;
    /// More trigger batches are ready than a node can run function calls concurrently. A healthy function must still be
    /// called.
    MANY_CALLS = "many-calls", triggers::many_calls;
    /// Stream shards are closed and dropped on schedule, while the clock jumps ahead.
    SHARD_LIFETIMES = "shard-lifetimes", consumers::shard_lifetimes;
    /// A large, idle table gets global indexes. One of the indexes loses its majority for a while, and is deleted.
    INDEX_BEHIND = "index-behind", consumers::index_behind;
    /// Transactions lock expired items in more partitions than the TTL sweep handles at once, while the clock jumps
    /// ahead.
    LOCKED_EXPIRED_ITEMS = "locked-expired-items", consumers::locked_expired_items;
    /// An item reaches its expiry time while its partition has a majority, but most nodes of the cluster are down.
    EXPIRY_WITHOUT_MAJORITY = "expiry-without-majority", consumers::expiry_without_majority;
    /// A new leader gets stream reads from every kind of starting position.
    STREAM_POSITIONS = "stream-positions", streams::stream_positions;
    /// A stream is listed, read and tailed while its partitions split, and until the parent shards have expired.
    STREAM_SPLIT = "stream-split", streams::split_stream;
    /// A stream is listed, read and tailed after its partitions have merged and split again.
    STREAM_MERGE = "stream-merge", streams::merge_stream;
    /// An isolated node misses a split, and is then asked for the child shards.
    STREAM_MISSED_SPLIT = "stream-missed-split", streams::missed_split;
    /// Two tails resume in a retired partition after it has been deleted. One of them had read all its records.
    TAIL_AFTER_EXPIRY = "tail-after-expiry", streams::tail_after_expiry;
    /// Stream records move to a failing archive during a crash and a split. They are read, one is damaged, all expire.
    STREAM_ARCHIVE = "stream-archive", streams::archived_records;
    /// An encrypted cluster has a large stream, and an archive without a key.
    STREAM_PLAIN_ARCHIVE = "stream-plain-archive", streams::encrypted_without_archive_key;
    /// A partition splits while a slow function is behind. Mappings are then created, disabled and deleted.
    TRIGGER_SPLIT = "trigger-split", triggers::split_trigger;
    /// Two partitions merge while a slow function is behind in one of them.
    TRIGGER_MERGE = "trigger-merge", triggers::merge_trigger;
    /// A partition splits while a tumbling window is open.
    WINDOW_SPLIT = "window-split", triggers::split_window;
    /// A retired partition's shard expires while one mapping is disabled and the function of another keeps failing.
    TRIGGER_SPLIT_EXPIRY = "trigger-split-expiry", triggers::expiry_after_split;
    /// A partition splits while a node has one of its items in the cache, and a successor overwrites that item at once.
    CACHE_SPLIT = "cache-split", caches::split_under_cache;
    /// A stream reader waits for a record: once until it times out, and once until a record is written.
    WAITING_READER = "waiting-reader", streams::waiting_reader;
    /// Reads, writes and transactions use up the capacity of a table and its index.
    LIMITS = "limits", capacity::limits;
    /// All writes go to one partition of an index, and then to one partition of the table.
    HOT_PARTITIONS = "hot-partitions", capacity::hot_partitions;
    /// After a leader crash, indexes are queried with prefixes, filters and four-attribute keys, and get writes with
    /// invalid index keys.
    INDEX_KEYS = "index-keys", indexes::index_keys;
    /// The same vectors are searched with each distance function.
    DISTANCES = "distances", indexes::distances;
    /// Thousands of vectors are searched, replaced or deleted while a node crashes, and searched again after a split.
    APPROXIMATE_SEARCH = "approximate-search", vectors::approximate_search;
    /// The codes of a vector index outgrow their memory, and the index then becomes too small to need them.
    SEARCH_WITHOUT_MEMORY = "search-without-memory", vectors::search_without_memory;
    /// Time to live is enabled on many expired items while their leader crashes. It is then disabled, and enabled on
    /// another attribute.
    LATE_TIME_TO_LIVE = "late-time-to-live", indexes::late_time_to_live;
    /// Each stored row of a table is deleted, overwritten and duplicated in turn, and `stator check` must notice.
    DAMAGED_ROWS = "damaged-rows", damage::damaged_rows;
    /// After a leader crash, the other nodes get requests that no workload sends: key ranges, projections and old
    /// values.
    RARE_REQUESTS = "rare-requests", requests::rare_requests;
    /// The first attempt of a conditional write arrives after its retry was rejected, and after the condition has
    /// become true.
    LATE_ATTEMPT = "late-attempt", requests::late_attempt;
    /// A leader computes a command's result in one Raft term, but the result is appended to the log in another term.
    OTHER_TERM = "other-term", entries::other_term;
    /// A command's result is appended to the Raft log, but the preceding log entry, on which that result depends, is
    /// lost.
    LOST_PREDECESSOR = "lost-predecessor", entries::lost_predecessor;
    /// A replica needs a snapshot, but its disk is too full to write or to ingest the files until later.
    FULL_SNAPSHOT_RECEIVER = "full-snapshot-receiver", catching_up::full_snapshot_receiver;
    /// A replica catches up with a snapshot whose items fill several chunks.
    SNAPSHOT_OF_MANY_CHUNKS = "snapshot-of-many-chunks", catching_up::snapshot_of_many_chunks;
    /// A follower is killed just after it has purged its Raft log, and loses all rows that it has not flushed.
    KILL_AFTER_PURGE = "kill-after-purge", catching_up::kill_after_purge;
    /// A fourth node joins, and gets its share of the replicas without an operator.
    NEW_NODE = "new-node", balancing::new_node;
    /// A node stays down until its replicas are rebuilt on other nodes, and then returns.
    REPLACED_NODE = "replaced-node", balancing::replaced_node;
    /// Two of five nodes are isolated, and neither is replaced until the other returns.
    MANY_SILENT_NODES = "many-silent-nodes", balancing::many_silent_nodes;
    /// The catalog's leader crashes during a maintenance hold, and is replaced only after the hold is released.
    MAINTENANCE_HOLD = "maintenance-hold", balancing::maintenance_hold;
    /// A table's capacity is raised during a maintenance hold, and it splits only after the hold is released.
    HELD_CAPACITY_SPLIT = "held-capacity-split", balancing::held_capacity_split;
    /// One key gets all reads until it has a partition of its own. The table then cools down and merges.
    HOT_KEY = "hot-key", balancing::hot_key;
    /// A transaction's participant splits between its prepare and its finish.
    SPLIT_BEFORE_FINISH = "split-before-finish", resized_requests::split_before_finish;
    /// A transaction's commands or replies are lost until its partitions have split or merged.
    RESIZE_DURING_TRANSACTION = "resize-during-transaction", resized_requests::resize_during_transaction;
    /// Committed transactions are retried with their request tokens after a split and after a merge.
    RETRY_AFTER_RESIZE = "retry-after-resize", resized_requests::retry_after_resize;
    /// A Scan, a vector search and a read transaction reach a partition after it has split.
    SPLIT_DURING_READS = "split-during-reads", resized_requests::split_during_reads;
    /// After a split and after a merge, the successors can reach a global index before their predecessors can.
    INDEX_SUCCESSOR_AHEAD = "index-successor-ahead", resized_indexes::successor_ahead;
    /// An index partition splits while a delivery is on its way to it.
    INDEX_SPLITS_DURING_DELIVERY = "index-splits-during-delivery", resized_indexes::index_splits_during_delivery;
    /// Two index partitions merge while the deliveries of one batch are on their way to them.
    INDEX_MERGES_DURING_DELIVERY = "index-merges-during-delivery", resized_indexes::index_merges_during_delivery;
    /// One of two index partitions has no majority, while the other splits and must stay up to date.
    INDEX_PARTITION_DOWN = "index-partition-down", resized_indexes::index_partition_down;
    /// One partition key of a global index splits and merges by sort key, during queries, writes and crashes.
    INDEX_SPLITS_BY_SORT_KEY = "index-splits-by-sort-key", sort_keys::of_index;
    /// One partition key of a table with a stream splits and merges by sort key, during queries, transactions and
    /// crashes.
    TABLE_SPLITS_BY_SORT_KEY = "table-splits-by-sort-key", sort_keys::of_table;
    /// The balancer merges the idle partitions of a global index and of a vector index.
    COLD_INDEXES = "cold-indexes", partition_counts::cold_indexes;
    /// The Raft entries of an indexed write are counted with 1 and with 32 partitions.
    INDEXED_WRITE_COST = "indexed-write-cost", partition_counts::indexed_write_cost;
    /// A table and its index are scanned, with far more partitions than items.
    SPARSE_SCAN = "sparse-scan", partition_counts::sparse_scan;
    /// A global index is deleted while a retired partition still has changes for it.
    INDEX_DELETED_AFTER_SPLIT = "index-deleted-after-split", resized_indexes::index_deleted_after_split;
    /// The first attempt of a delivery to a global index arrives after a later delivery.
    LATE_DELIVERY = "late-delivery", resized_indexes::late_delivery;
    /// A new leader gets reads while its heartbeats are acknowledged, but its first log entry is not.
    NEW_LEADER_READ = "new-leader-read", outages::new_leader_read;
    /// Buckets are deleted during several copies of a PutObject or a CompleteMultipartUpload.
    BUCKET_DELETION = "bucket-deletion", applications::bucket_deletion;
    /// Objects are replaced, backed up and collected, while the store fails and the only node crashes.
    OBJECT_COLLECTION = "object-collection", applications::object_collection;
    /// Users sign up, in and out, and compete for aliases, while two of three nodes are down for a time.
    USER_POOL_OUTAGE = "user-pool-outage", applications::user_pool_outage;
}
