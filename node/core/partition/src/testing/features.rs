//! Helpers for tests that combine table features (indexes, streams, time to live): test tables, and access to the rows
//! that writes produce.

use super::{Leader, PARTITION, Replica, TERM, command, item, table};
use crate::{Overlay, Pack, PartitionState, change_log::record, items::encode_collection_size};
use stator_catalog::{
    Billing, GlobalIndex, IndexProjection, IndexStatus, KeyAttribute, KeySpan, TableDescription, Throughput,
    TimeToLive, TimeToLiveStatus, archive::ChainId,
};
use stator_changelog::ChangeRecord;
use stator_commands::{
    Ask, Command, EntryNumber,
    archive::RetainChains,
    items::{Put, WriteReply},
    regions::Replicate,
};
use stator_item::{Key, KeyType, PartitionId, RegionId, TableId, size};
use stator_rows::{FamilyKind, items::collection_row_key};

pub(crate) const GLOBAL: TableId = TableId(20);
pub(crate) const HERE: RegionId = RegionId(1 << 31 | 1);
pub(crate) const THERE: RegionId = RegionId(1 << 31 | 2);
pub(crate) const CHAIN: ChainId = ChainId(1);

/// Returns a global index that projects all attributes. Each character of `hash` and `range` names one string key
/// attribute.
pub(crate) fn global_index(id: TableId, hash: &str, range: &str) -> GlobalIndex {
    let attribute = |name: char| KeyAttribute { name: name.to_string(), key_type: KeyType::String };
    GlobalIndex {
        id,
        name: format!("by_{hash}{range}"),
        hash: hash.chars().map(attribute).collect(),
        range: range.chars().map(attribute).collect(),
        vector: None,
        projection: IndexProjection::All,
        status: IndexStatus::Active,
        billing: Billing::OnDemand { throughput: None },
        warm_throughput: Throughput::default(),
    }
}

/// Returns a table with local indexes, a stream, a global index on `g`, and time to live on `t`.
pub(crate) fn rich_table() -> TableDescription {
    let time_to_live = Some(TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 });
    TableDescription { global_indexes: vec![global_index(GLOBAL, "g", "")], time_to_live, ..table(true, true) }
}

/// Returns the leader of a partition of the table's global index [`GLOBAL`].
pub(crate) fn index_leader(table: TableDescription) -> Leader {
    Leader::with(Replica::of(PartitionId(PARTITION.0 + 1), GLOBAL, KeySpan::ALL), table)
}

/// Returns the command that makes the table a global table with one other region.
pub(crate) fn replicate() -> Command {
    Replicate { version: 1, region: HERE, to: [THERE].into(), lost: [].into() }.into()
}

/// Returns the command that makes the partition retain its change records for the backup archive.
pub(crate) fn keep_chain() -> Command {
    RetainChains { last: CHAIN, chains: [CHAIN].into() }.into()
}

/// Returns a new leader on `replica` that has no unapplied changes.
pub(crate) fn leader_on(replica: Replica, now_ms: u64) -> Leader {
    let overlay = Overlay::new(TERM, &replica.state, EntryNumber(0));
    // Start the new leader's command ids above those of all previous leaders.
    let commands_count = replica.state.last_entry().0 << 16;
    Leader { replica, overlay, pack: Pack::default(), now_ms, ahead_ms: Some(0), commands_count }
}

/// Simulates a restart: replaces `leader` with a new one whose state is loaded from the stored rows.
pub(crate) fn restart(leader: &mut Leader) {
    let store = leader.replica.store.clone();
    let state =
        PartitionState::load(PARTITION, &store).expect("rows can be read").expect("the partition has state rows");
    *leader = leader_on(Replica { store, state }, leader.now_ms);
}

/// Executes a write given in the text syntax of [`command`] and returns its result. Panics if the write is rejected.
#[track_caller]
pub(crate) fn written(leader: &mut Leader, line: &str) -> WriteReply {
    Put::parse_outcome(leader.write(&command(line))).expect("the write succeeds")
}

/// Parses a key such as `a=1 r=2`.
pub(crate) fn key_of(text: &str) -> Key {
    let Command::Get(get) = command(&format!("get {text}")) else { panic!("expected a get command") };
    get.key
}

/// Returns the size in bytes of an item such as `a=1 n=5`.
pub(crate) fn bytes_of(text: &str) -> u64 {
    size::item_size(&item(text)) as u64
}

/// Returns the text of a put whose item is exactly `bytes` large.
pub(crate) fn put_of_size(key: &str, bytes: u64) -> String {
    format!("put {key} z={}", "z".repeat((bytes - bytes_of(key) - 1) as usize))
}

/// Overwrites the stored size of the item collection `a=1` with `bytes`.
pub(crate) fn set_collection_bytes(leader: &mut Leader, bytes: u64) {
    let row_key = collection_row_key(&table(true, false), &key_of("a=1 r=1"));
    let rows = leader.replica.store.rows.entry(FamilyKind::Items).or_default();
    rows.insert(row_key, encode_collection_size(bytes).into());
}

/// Returns all stored change records.
pub(crate) fn records(leader: &Leader) -> Vec<ChangeRecord> {
    let stored = leader.replica.store.family(FamilyKind::Changes);
    stored.map(|(key, stored)| record(key, stored).expect("the stored change record decodes")).collect()
}
