use super::*;
use crate::testing::{Change, create, spec};
use stator_catalog::{ClusterIdentity, NodeInfo, Secret, Stamp, encode_change};
use stator_storage::memory::MemoryRows;

const OWN_REPLICA: OwnReplica = OwnReplica { replica: ReplicaId(7), since: 9 };

/// Builds a Raft log with all kinds of entries. Skipping, repeating or reordering a change results in a different
/// catalog.
fn log(length: u64) -> Vec<Committed> {
    let entry = |index: u64| {
        let id = format!("key {}", index / 12);
        let change = match index % 6 {
            _ if index == 1 => {
                let (region, account_id, authority) = (String::new(), String::new(), Secret(Bytes::new()));
                let identity = ClusterIdentity { cluster_id: 1, region, account_id, authority };
                Some(Change::InitCluster { identity, node: NodeInfo::default() })
            }
            0 | 1 => None,
            2 => Some(Change::CreateAccessKey {
                id,
                secret: Secret("s".into()),
                description: String::new(),
                is_root: false,
            }),
            3 => Some(Change::SetAccessKeyDisabled { id, disabled: true }),
            4 => Some(Change::DeleteAccessKey { id }),
            _ => Some(create(spec("refused but once"), 1)),
        };
        Committed {
            position: LogPosition { term: 1 + index / 100, index },
            payload: change.map(|change| encode_change(&change, &Stamp { now_ms: index }).into()),
            membership: index.is_multiple_of(6).then(|| format!("members of {index}").into()),
        }
    };
    (0..length).map(entry).collect()
}

fn open(rows: &Arc<MemoryRows>) -> Arc<CatalogStateMachine> {
    CatalogStateMachine::open(rows.clone(), CatalogCopy::new()).unwrap()
}

fn apply_to_new(entries: &[Committed]) -> (Arc<MemoryRows>, Arc<CatalogStateMachine>) {
    let rows = Arc::default();
    let machine = open(&rows);
    machine.apply(entries.to_vec()).unwrap();
    (rows, machine)
}

fn visible_state(machine: &CatalogStateMachine) -> (Arc<Catalog>, Applied, u64) {
    (machine.copy.catalog(), machine.applied().unwrap(), machine.revision())
}

fn keys(rows: &MemoryRows, range: &KeyRange) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let mut collect_key = |key: &[u8], _: &[u8]| {
        keys.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    };
    rows.view().unwrap().scan(Family::State, range, Direction::Forward, &mut collect_key).unwrap();
    keys
}

#[test]
fn applying_catalog_entries_gives_the_same_state_regardless_of_batching_and_restarts() {
    let log = log(800);
    for (batch_length, restarts) in [(1, false), (7, true), (450, false)] {
        let rows = Arc::default();
        let (mut machine, mut catalog, mut applied) = (open(&rows), Catalog::default(), Applied::default());
        assert!(!machine.has_applied());
        for batch in log.chunks(batch_length) {
            machine.apply(batch.to_vec()).unwrap();
            for Committed { position, payload, membership } in batch.iter().cloned() {
                applied = Applied { position: Some(position), membership: membership.unwrap_or(applied.membership) };
                let change = payload.map(|payload| decode_change(&payload).unwrap());
                assert_eq!(machine.outcome(position.index), change.map(|(change, at)| catalog.step(change, &at)));
            }
            let expected = (Arc::new(catalog.clone()), applied.clone(), catalog.revision());
            assert_eq!(visible_state(&machine), expected);
            assert!(machine.has_applied());
            if batch_length > 1 || applied.position.is_some_and(|position| position.index.is_multiple_of(29)) {
                let restarted = open(&rows);
                assert_eq!(visible_state(&restarted), expected);
                assert!(keys(&rows, &journal_range()).len() <= JOURNAL_CHANGES_MIN);
                machine = if restarts { restarted } else { machine };
            }
        }
    }
}

#[test]
fn large_snapshot_is_rewritten_only_when_the_journal_is_as_large() {
    let entry = |index: u64, bytes: usize| {
        let (id, description) = (index.to_string(), "x".repeat(bytes));
        let change = Change::CreateAccessKey { id, secret: Secret("s".into()), description, is_root: false };
        let payload = Some(encode_change(&change, &Stamp { now_ms: index }).into());
        Committed { position: LogPosition { term: 9, index }, payload, membership: None }
    };
    let (rows, _) = apply_to_new(&[log(450), vec![entry(450, 100_000)]].concat());
    let journal_after = |entries: Vec<Committed>| {
        open(&rows).apply(entries).unwrap();
        keys(&rows, &journal_range()).len()
    };
    assert_eq!(journal_after((500..900).map(|index| entry(index, 100)).collect()), 400);
    assert_eq!(journal_after(vec![entry(900, 60_000)]), 0);
}

#[test]
fn results_of_the_oldest_catalog_changes_are_dropped_when_too_many_are_kept() {
    let log = log(OUTCOMES_MAX as u64 * 3 / 2 + 12);
    let (_, machine) = apply_to_new(&log);
    let changes = log.iter().rev().filter(|entry| entry.payload.is_some());
    for (age, entry) in changes.enumerate() {
        assert_eq!(machine.outcome(entry.position.index).is_some(), age < OUTCOMES_MAX, "{age}");
    }
}

#[test]
fn catalog_recovers_to_the_last_durable_log_position_after_a_crash() {
    let log = log(20);
    let (rows, machine) = apply_to_new(&log[..10]);
    assert_eq!(machine.durable().unwrap(), None);
    rows.flush().unwrap();
    let flushed = visible_state(&machine);
    machine.apply(log[10..].to_vec()).unwrap();
    assert_eq!(machine.durable().unwrap(), Some(log[9].position));
    rows.crash(|_| 0);
    assert_eq!(visible_state(&open(&rows)), flushed);
}

#[test]
fn snapshot_install_with_any_chunk_size_durably_replaces_state() {
    let log = log(40);
    let (_, sender) = apply_to_new(&log[..28]);
    let (snapshot, pinned) = (sender.snapshot().unwrap(), visible_state(&sender));
    sender.apply(log[28..].to_vec()).unwrap();
    let length = pinned.0.encode().len();
    for bytes_max in [1, 7, length - 1, length, usize::MAX] {
        let (rows, receiver) = apply_to_new(&log[..10]);
        let (mut sink, mut cursor) = (receiver.install().unwrap(), None);
        for left in (0..length.div_ceil(bytes_max)).rev() {
            let (chunk, next) = snapshot.chunk(cursor, bytes_max).unwrap();
            assert_eq!(next.is_some(), left > 0);
            sink.chunk(chunk).unwrap();
            cursor = next;
        }
        sink.finish(snapshot.applied()).unwrap();
        assert_eq!(visible_state(&receiver), pinned);
        rows.crash(|_| 0);
        assert_eq!(visible_state(&open(&rows)), pinned);
        receiver.apply(log[28..].to_vec()).unwrap();
        assert_eq!(
            [visible_state(&receiver), visible_state(&open(&rows))],
            [visible_state(&sender), visible_state(&sender)]
        );
    }
}

#[test]
fn id_of_the_local_catalog_replica_survives_a_crash_and_is_deleted_with_the_catalog() {
    let (rows, _) = apply_to_new(&log(450));
    open(&rows).apply(log(460).split_off(450)).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Family::State, removed_key(), "a revision");
    rows.write(batch).unwrap();
    assert_eq!(CatalogStateMachine::own_replica(&*rows).unwrap(), None);
    CatalogStateMachine::store_own_replica(&*rows, OWN_REPLICA).unwrap();
    rows.crash(|_| 0);
    assert_eq!(CatalogStateMachine::own_replica(&*rows).unwrap(), Some(OWN_REPLICA));
    CatalogStateMachine::delete_state(&*rows).unwrap();
    rows.crash(|_| 0);
    assert_eq!(keys(&rows, &KeyRange { start: Bytes::new(), end: None }), [removed_key()]);
}

#[test]
fn stored_catalog_has_same_digest_as_in_memory_catalog() {
    assert_eq!(stored_catalog(&MemoryRows::new()).unwrap(), None);
    let (rows, machine) = apply_to_new(&log(20));
    let digest = Digest::of(&*machine.snapshot().unwrap()).unwrap();
    assert_eq!(stored_catalog(&*rows).unwrap(), Some((Catalog::clone(&machine.copy.catalog()), digest)));
}

#[test]
fn corruption_in_a_stored_row_a_log_entry_or_a_snapshot_returns_an_error() {
    for row in [key(tag::SNAPSHOT, &[]), key(tag::JOURNAL, &3_u64.to_be_bytes()), key(tag::APPLIED, &[])] {
        let (rows, _) = apply_to_new(&log(10));
        let mut batch = WriteBatch::default();
        batch.put(Family::State, row, vec![255]);
        rows.write(batch).unwrap();
        assert!(matches!(CatalogStateMachine::open(rows, CatalogCopy::new()), Err(DiskError::Damaged(_))));
    }
    let (_, machine) = apply_to_new(&log(10));
    assert!(machine.apply(vec![Committed { payload: Some(vec![255].into()), ..log(11).remove(10) }]).is_err());
    assert!(machine.install().unwrap().finish(Applied::default()).is_err());
}

#[test]
fn catalog_copy_ignores_older_revisions() {
    let [old, new] = [5, 10].map(|length| apply_to_new(&log(length)).1.copy.catalog());
    let copy = CatalogCopy::new();
    for catalog in [&old, &new, &old] {
        copy.publish(catalog);
        copy.record_reported(catalog.revision());
    }
    assert_eq!(
        (copy.revision(), copy.newest_reported(), copy.catalog()),
        (new.revision(), new.revision(), new.clone())
    );
    let reaches = |revision| futures::FutureExt::now_or_never(copy.wait_for_revision(revision)).is_some();
    assert_eq!([old.revision(), new.revision(), new.revision() + 1].map(reaches), [true, true, false]);
}
