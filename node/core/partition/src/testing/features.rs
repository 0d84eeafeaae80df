//! For tests of what all features share: tables that have them, and what writes leave in a partition.

use super::{Leader, PARTITION, Replica, TERM, command, item, table};
use crate::{
    Ask, Command, EntryNumber, FamilyKind, Overlay, Pack, PartitionState,
    archive::KeepChains,
    change_log::record,
    items::{Put, Written, collection_row_key, encode_collection_size},
    regions::Replicate,
};
use stator_catalog::{
    Billing, GlobalIndex, IndexProjection, IndexStatus, KeyAttribute, TableDescription, Throughput, TimeToLive,
    TimeToLiveStatus, TokenRange, archive::ChainId,
};
use stator_changelog::ChangeRecord;
use stator_item::{Key, KeyType, PartitionId, RegionId, TableId, size};

pub(crate) const GLOBAL: TableId = TableId(20);
pub(crate) const HERE: RegionId = RegionId(1 << 31 | 1);
pub(crate) const THERE: RegionId = RegionId(1 << 31 | 2);
pub(crate) const CHAIN: ChainId = ChainId(1);

/// Each letter names a string attribute of its key. It holds all of an item.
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

/// Local indexes, a stream, a global index by `g`, and time to live by `t`.
pub(crate) fn rich_table() -> TableDescription {
    let time_to_live = Some(TimeToLive { attribute: "t".to_owned(), status: TimeToLiveStatus::Enabled, changed_ms: 0 });
    TableDescription { global_indexes: vec![global_index(GLOBAL, "g", "")], time_to_live, ..table(true, true) }
}

/// The leader of a partition of the table's index [`GLOBAL`].
pub(crate) fn index_leader(table: TableDescription) -> Leader {
    Leader::with(Replica::of(PartitionId(PARTITION.0 + 1), GLOBAL, TokenRange::ALL), table)
}

/// Makes the table a global one.
pub(crate) fn replicate() -> Command {
    Replicate { version: 1, region: HERE, to: [THERE].into(), lost: [].into() }.into()
}

/// Has the archive keep the table's changes.
pub(crate) fn keep_chain() -> Command {
    KeepChains { last: CHAIN, chains: [CHAIN].into() }.into()
}

/// A leader that knows nothing but what the replica has applied.
pub(crate) fn leader_on(replica: Replica, now_ms: u64) -> Leader {
    let overlay = Overlay::new(TERM, &replica.state, EntryNumber(0));
    // Its commands' ids are above those of the leaders before it.
    let commands_count = replica.state.last_entry().0 << 16;
    Leader { replica, overlay, pack: Pack::default(), now_ms, ahead_ms: Some(0), commands_count }
}

/// The same with nothing but the rows.
pub(crate) fn restart(leader: &mut Leader) {
    let store = leader.replica.store.clone();
    let state = PartitionState::load(PARTITION, &store).expect("rows can be read").expect("there is a state");
    *leader = leader_on(Replica { store, state }, leader.now_ms);
}

/// Carries out a line of [`command`].
#[track_caller]
pub(crate) fn written(leader: &mut Leader, line: &str) -> Written {
    Put::answered(leader.write(&command(line))).expect("the write is taken")
}

/// The key `a=1 r=2`.
pub(crate) fn key_of(text: &str) -> Key {
    let Command::Get(get) = command(&format!("get {text}")) else { panic!("it is a get") };
    get.key
}

/// The size of the item `a=1 n=5`.
pub(crate) fn bytes_of(text: &str) -> u64 {
    size::item_size(&item(text)) as u64
}

/// A put of an item of exactly that size.
pub(crate) fn put_of_size(key: &str, bytes: u64) -> String {
    format!("put {key} z={}", "z".repeat((bytes - bytes_of(key) - 1) as usize))
}

/// Pretends that the collection `a=1` has that size.
pub(crate) fn set_collection_bytes(leader: &mut Leader, bytes: u64) {
    let row_key = collection_row_key(&table(true, false), &key_of("a=1 r=1"));
    let rows = leader.replica.store.rows.entry(FamilyKind::Items).or_default();
    rows.insert(row_key, encode_collection_size(bytes).into());
}

/// All change records that are stored.
pub(crate) fn records(leader: &Leader) -> Vec<ChangeRecord> {
    let stored = leader.replica.store.family(FamilyKind::Changes);
    stored.map(|(key, stored)| record(key, stored).expect("a record is stored")).collect()
}
