use super::*;
use crate::{
    Change, Recover, Secret, Stamp, encode_change,
    sync::{
        changes::{RING_BYTES_MAX, RING_CHANGES_MAX},
        snapshot::PIECE_BYTES_MAX,
    },
    testing,
};
use bytes::Bytes;

/// Returns a change that adds about `bytes` to the catalog.
fn create_key(number: usize, bytes: usize) -> Change {
    let (id, description) = (number.to_string(), "x".repeat(bytes));
    Change::CreateAccessKey { id, secret: Secret("s".into()), description, is_root: false }
}

/// A catalog with the ring of its changes.
struct Sender {
    catalog: Catalog,
    ring: ChangeRing,
}

impl Sender {
    fn new(catalog: &Catalog) -> Sender {
        Sender { catalog: catalog.clone(), ring: ChangeRing::default() }
    }

    /// Applies a change, and returns the version before it.
    fn step(&mut self, change: Change, now_ms: u64) -> Version {
        let before = Version::of(&self.catalog);
        _ = self.ring.step(&mut self.catalog, &encode_change(&change, &Stamp { now_ms })).unwrap();
        before
    }

    fn changes_for(&self, receiver: &Catalog) -> Option<Changes> {
        let entries = self.ring.since(Version::of(receiver))?;
        Some(Changes { entries, version: Version::of(&self.catalog), digest: None })
    }
}

#[test]
fn changes_since_any_earlier_version_lead_to_the_senders_catalog() {
    let mut sender = Sender::new(&testing::cluster(1));
    let mut earlier = Vec::new();
    for number in 0..5 {
        earlier.push(sender.catalog.clone());
        // The second change has no effect, and the third is refused.
        for change in [create_key(number, 1), create_key(number, 1), Change::DeleteTable { name: "none".into() }] {
            sender.step(change, number as u64);
        }
    }
    for (number, receiver) in earlier.iter().enumerate() {
        let changes = sender.changes_for(receiver).unwrap();
        assert_eq!(changes.entries.len(), 5 - number);
        let (catalog, ring) = changes.apply(receiver).unwrap();
        assert_eq!((digest(&catalog), &catalog), (digest(&sender.catalog), &sender.catalog));
        assert_eq!(ring.since(Version::of(receiver)), Some(changes.entries));
    }
    assert_eq!(sender.changes_for(&sender.catalog), None);
}

#[test]
fn ring_drops_its_oldest_changes_beyond_its_count_or_its_bytes() {
    for (bytes, kept) in [(1, RING_CHANGES_MAX), (RING_BYTES_MAX / 4, 3), (RING_BYTES_MAX, 0)] {
        let mut sender = Sender::new(&testing::cluster(1));
        let versions: Vec<_> = (0..kept + 2).map(|number| sender.step(create_key(number, bytes), 1)).collect();
        assert_eq!(sender.ring.since(versions[1]), None);
        assert_eq!(versions.get(2).map_or(0, |version| sender.ring.since(*version).unwrap().len()), kept);
    }
}

#[test]
fn appending_to_a_ring_skips_known_changes_and_drops_all_changes_before_a_gap() {
    let ring_of = |numbers: std::ops::Range<usize>| {
        let mut sender = Sender::new(&testing::cluster(1));
        (0..numbers.start).for_each(|number| _ = sender.step(create_key(number, 1), 1));
        sender.ring = ChangeRing::default();
        numbers.for_each(|number| _ = sender.step(create_key(number, 1), 1));
        (sender.ring, Version::of(&sender.catalog))
    };
    for (newer, expected) in [(3..6, Some(6)), (1..6, Some(6)), (4..6, None), (6..6, None)] {
        let (mut ring, end) = ring_of(0..3);
        ring.append(end, ring_of(newer).0);
        assert_eq!(ring.since(Version::of(&testing::cluster(1))).map(|changes| changes.len()), expected);
    }
}

#[test]
fn receiver_with_changes_that_a_recovery_discarded_gets_no_changes() {
    let common = testing::cluster(1);
    let (mut lost, mut survivor) = (Sender::new(&common), Sender::new(&common));
    lost.step(create_key(1, 1), 10);
    survivor.step(create_key(2, 1), 20);
    for sender in [&mut lost, &mut survivor] {
        sender.step(create_key(3, 1), 30);
    }
    assert_eq!(lost.catalog.revision(), survivor.catalog.revision());
    let recover = Recover { lost: [].into(), groups: [].into(), known_revision: 100 };
    survivor.step(Change::Recover(Box::new(recover)), 40);
    survivor.step(create_key(4, 1), 50);
    assert_eq!(survivor.changes_for(&lost.catalog), None);

    // A receiver without such changes follows the jump of the revision.
    let changes = survivor.changes_for(&common).unwrap();
    assert_eq!(changes.apply(&common).unwrap().0, survivor.catalog);
    assert_eq!(changes.version.revision, 102);
    assert_eq!(changes.apply(&lost.catalog).err(), Some(SyncError::Diverged));
}

#[test]
fn applying_incomplete_or_damaged_changes_fails() {
    let mut sender = Sender::new(&testing::cluster(1));
    (0..2).for_each(|number| _ = sender.step(create_key(number, 1), 1));
    let mut changes = sender.changes_for(&testing::cluster(1)).unwrap();
    changes.entries.pop();
    assert_eq!(changes.apply(&testing::cluster(1)).err(), Some(SyncError::Diverged));
    changes.entries.push(Bytes::from_static(&[255]));
    assert!(matches!(changes.apply(&testing::cluster(1)), Err(SyncError::Format(_))));
}

fn with_bytes(bytes: usize) -> (Catalog, Snapshot) {
    let mut sender = Sender::new(&testing::cluster(1));
    sender.step(create_key(0, bytes), 1);
    let snapshot = Snapshot::of(&sender.catalog);
    (sender.catalog, snapshot)
}

#[test]
fn snapshot_of_any_size_is_downloaded_in_bounded_pieces() {
    let overhead = with_bytes(PIECE_BYTES_MAX).1.bytes.len() - PIECE_BYTES_MAX;
    let full = PIECE_BYTES_MAX - overhead;
    for (bytes, expected) in [(1, 1), (full, 1), (full + 1, 2), (2 * PIECE_BYTES_MAX, 3)] {
        let (catalog, snapshot) = with_bytes(bytes);
        let (mut download, mut count) = (Download::start(&snapshot.piece(0).unwrap()).unwrap(), 1);
        while let Some((expected, offset)) = download.missing() {
            assert_eq!(expected, digest(&catalog));
            download.add(&snapshot.piece(offset).unwrap()).unwrap();
            count += 1;
        }
        assert_eq!((count, snapshot.has_several_pieces()), (expected, expected > 1));
        assert_eq!(download.finish(), Ok(catalog));
        assert_eq!([snapshot.bytes.len() as u64, u64::MAX].map(|offset| snapshot.piece(offset)), [None, None]);
    }
}

#[test]
fn download_rejects_pieces_that_do_not_continue_its_snapshot() {
    let (_, snapshot) = with_bytes(PIECE_BYTES_MAX);
    let [first, second] = [0, PIECE_BYTES_MAX as u64].map(|offset| snapshot.piece(offset).unwrap());
    assert!(Download::start(&second).is_err());
    assert!(Download::start(&Piece { total_bytes: u64::MAX, ..first.clone() }).is_err());
    let mut download = Download::start(&first).unwrap();
    for invalid in [
        first.clone(),
        Piece { digest: 1, ..second.clone() },
        Piece { bytes: Bytes::new(), ..second.clone() },
        Piece { bytes: first.bytes.clone(), ..second.clone() },
    ] {
        assert_eq!(download.add(&invalid), Err(SyncError::InvalidPiece));
    }
    download.add(&Piece { bytes: vec![0; second.bytes.len()].into(), ..second }).unwrap();
    assert_eq!(download.finish(), Err(SyncError::InvalidPiece));
}
