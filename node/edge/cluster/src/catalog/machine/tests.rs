use super::*;
use crate::testing::{Change, create, spec};
use stator_catalog::{ClusterIdentity, NodeInfo, Secret, Stamp, encode_change};
use stator_storage::memory::MemoryRows;

const PLACE: Place = Place { replica: ReplicaId(7), since: 9 };

/// A log with all kinds of entries. Its changes leave another catalog if one is left out, repeated or moved.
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

fn open(rows: &Arc<MemoryRows>) -> Arc<CatalogMachine> {
    CatalogMachine::open(rows.clone(), Copy::new()).unwrap()
}

fn after(entries: &[Committed]) -> (Arc<MemoryRows>, Arc<CatalogMachine>) {
    let rows = Arc::default();
    let machine = open(&rows);
    machine.apply(entries.to_vec()).unwrap();
    (rows, machine)
}

fn shown(machine: &CatalogMachine) -> (Arc<Catalog>, Applied, u64) {
    (machine.copy.catalog(), machine.applied().unwrap(), machine.revision())
}

fn keys(rows: &MemoryRows, range: &KeyRange) -> Vec<Bytes> {
    let mut keys = Vec::new();
    let mut note = |key: &[u8], _: &[u8]| {
        keys.push(Bytes::copy_from_slice(key));
        ControlFlow::Continue(())
    };
    rows.view().unwrap().scan(Family::State, range, Direction::Forward, &mut note).unwrap();
    keys
}

#[test]
fn the_state_is_that_of_the_applied_entries_however_they_are_batched_and_whenever_the_node_starts() {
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
            assert_eq!(shown(&machine), expected);
            assert!(machine.has_applied());
            if batch_length > 1 || applied.position.is_some_and(|position| position.index.is_multiple_of(29)) {
                let restarted = open(&rows);
                assert_eq!(shown(&restarted), expected);
                assert!(keys(&rows, &journal_range()).len() <= JOURNAL_MAX);
                machine = if restarts { restarted } else { machine };
            }
        }
    }
}

#[test]
fn the_oldest_outcomes_are_forgotten() {
    let log = log(OUTCOMES_MAX as u64 * 3 / 2 + 12);
    let (_, machine) = after(&log);
    let changes = log.iter().rev().filter(|entry| entry.payload.is_some());
    for (age, entry) in changes.enumerate() {
        assert_eq!(machine.outcome(entry.position.index).is_some(), age < OUTCOMES_MAX, "{age}");
    }
}

#[test]
fn the_durable_position_is_the_one_that_a_crash_comes_back_to() {
    let log = log(20);
    let (rows, machine) = after(&log[..10]);
    assert_eq!(machine.durable().unwrap(), None);
    rows.flush().unwrap();
    let flushed = shown(&machine);
    machine.apply(log[10..].to_vec()).unwrap();
    assert_eq!(machine.durable().unwrap(), Some(log[9].position));
    rows.crash(|_| 0);
    assert_eq!(shown(&open(&rows)), flushed);
}

#[test]
fn a_snapshot_in_pieces_of_any_size_replaces_the_state_for_good() {
    let log = log(40);
    let (_, sender) = after(&log[..28]);
    let (snapshot, pinned) = (sender.snapshot().unwrap(), shown(&sender));
    sender.apply(log[28..].to_vec()).unwrap();
    let length = pinned.0.encode().len();
    for bytes_max in [1, 7, length - 1, length, usize::MAX] {
        let (rows, receiver) = after(&log[..10]);
        let (mut sink, mut cursor) = (receiver.install().unwrap(), None);
        for left in (0..length.div_ceil(bytes_max)).rev() {
            let (piece, next) = snapshot.chunk(cursor, bytes_max).unwrap();
            assert_eq!(next.is_some(), left > 0);
            sink.chunk(piece).unwrap();
            cursor = next;
        }
        sink.finish(snapshot.applied()).unwrap();
        assert_eq!(shown(&receiver), pinned);
        rows.crash(|_| 0);
        assert_eq!(shown(&open(&rows)), pinned);
        receiver.apply(log[28..].to_vec()).unwrap();
        assert_eq!([shown(&receiver), shown(&open(&rows))], [shown(&sender), shown(&sender)]);
    }
}

#[test]
fn a_place_is_durable_at_once_and_only_the_last_removal_outlives_it() {
    let (rows, _) = after(&log(450));
    open(&rows).apply(log(460).split_off(450)).unwrap();
    let mut batch = WriteBatch::default();
    batch.put(Family::State, removed_key(), "a revision");
    rows.write(batch).unwrap();
    assert_eq!(CatalogMachine::place(&*rows).unwrap(), None);
    CatalogMachine::remember_place(&*rows, PLACE).unwrap();
    rows.crash(|_| 0);
    assert_eq!(CatalogMachine::place(&*rows).unwrap(), Some(PLACE));
    CatalogMachine::forget(&*rows).unwrap();
    rows.crash(|_| 0);
    assert_eq!(keys(&rows, &KeyRange { start: Bytes::new(), end: None }), [removed_key()]);
}

#[test]
fn the_stored_catalog_has_the_digest_of_the_running_one() {
    assert_eq!(stored_catalog(&MemoryRows::new()).unwrap(), None);
    let (rows, machine) = after(&log(20));
    let digest = Digest::of(&*machine.snapshot().unwrap()).unwrap();
    assert_eq!(stored_catalog(&*rows).unwrap(), Some((Catalog::clone(&machine.copy.catalog()), digest)));
}

#[test]
fn damage_is_never_passed_over() {
    for row in [key(tag::SNAPSHOT, &[]), key(tag::JOURNAL, &3_u64.to_be_bytes()), key(tag::APPLIED, &[])] {
        let (rows, _) = after(&log(10));
        let mut batch = WriteBatch::default();
        batch.put(Family::State, row, vec![255]);
        rows.write(batch).unwrap();
        assert!(matches!(CatalogMachine::open(rows, Copy::new()), Err(DiskError::Damaged(_))));
    }
    let (_, machine) = after(&log(10));
    assert!(machine.apply(vec![Committed { payload: Some(vec![255].into()), ..log(11).remove(10) }]).is_err());
    assert!(machine.install().unwrap().finish(Applied::default()).is_err());
}

#[test]
fn a_copy_only_goes_forward() {
    let [old, new] = [5, 10].map(|length| after(&log(length)).1.copy.catalog());
    let copy = Copy::new();
    for catalog in [&old, &new, &old] {
        copy.publish(catalog);
        copy.hear_of(catalog.revision());
    }
    assert_eq!((copy.revision(), copy.heard(), copy.catalog()), (new.revision(), new.revision(), new.clone()));
    let reaches = |revision| futures::FutureExt::now_or_never(copy.reaches(revision)).is_some();
    assert_eq!([old.revision(), new.revision(), new.revision() + 1].map(reaches), [true, true, false]);
}
