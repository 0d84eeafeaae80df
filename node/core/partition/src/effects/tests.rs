//! Tests that the estimated size of a command's changes (`Effects`) is close to their encoded size, because the
//! estimate limits the size of Raft entries.

use super::*;
use crate::{
    codec::encode_entry,
    testing::TABLE,
    transactions::{IntendedChange, Intent, ReplacedItem, TransactionChange},
};
use stator_catalog::MappingId;
use stator_changelog::{ChangeKind, ChangedBy, SequenceNumber};
use stator_commands::{
    transactions::{CommitRecord, Decision, ItemLocation, TransactionId},
    triggers::{Retry, SequenceRange, TriggerChange, TriggerPosition, TriggerWindow},
};
use stator_item::{Key, KeyPart, KeyPosition, Token};

const LARGE: usize = 50_000;

fn large() -> Bytes {
    vec![7; LARGE].into()
}

/// Returns one `Effects` value for each field that can be large, with that field made large.
fn large_effects() -> Vec<Effects> {
    let rows = vec![RowWrite { key: large(), value: Some(large()) }];
    let dedup_record = DedupRecord { id: CommandId(1), start_ts: Timestamp::MIN, outcome: large() };
    let position = KeyPosition::new(Token::MAX, &[7; KeyPosition::KEY_BYTES]);
    let (transaction, home) = (TransactionId::default(), ItemLocation { table: TABLE, position });
    let key = Key { hash: KeyPart::String("a".to_owned()), range: None };
    let intent =
        Intent { transaction, home, key, change: IntendedChange::Put(large()), request: None, by: ChangedBy::Client };
    let committed = CommitRecord { timestamp: Timestamp::MIN, participants: vec![home; 2_000] };
    let of_transactions = [
        TransactionChange::AddIntent { row_key: Bytes::new(), intent: Box::new(intent), replaced: None },
        TransactionChange::RemoveIntent { row_key: large() },
        TransactionChange::Decide { transaction, decision: Decision::Committed(committed) },
    ];
    let records = SequenceRange { first: SequenceNumber(u64::MAX), last: SequenceNumber(u64::MAX) };
    let at = TriggerPosition::at(None, SequenceNumber(0));
    let positions = [
        TriggerPosition { window: Some(TriggerWindow { start_ms: 0, state: large() }), ..at.clone() },
        TriggerPosition { finished: vec![records; 1_000], ..at.clone() },
        TriggerPosition { retries: vec![Retry { records, attempts: u32::MAX }; 1_000], ..at },
    ];
    let moved = |position| TriggerChange::Move { mapping: MappingId(1), session: 1, position: Box::new(position) };
    let parts = of_transactions.map(PartChange::Transactions).into_iter();
    let parts = parts.chain(positions.map(moved).map(PartChange::Triggers));
    let mut all: Vec<Effects> = parts.map(|part| Effects { parts: vec![part], ..Effects::default() }).collect();
    all.push(Effects { dedup_record: Some(dedup_record), ..Effects::default() });
    all.push(Effects {
        items: vec![ItemEffects { rows: rows.clone(), ..ItemEffects::default() }],
        ..Effects::default()
    });
    all.push(Effects { rows, ..Effects::default() });
    let change = Some(ChangeRecord {
        sequence: SequenceNumber(0),
        kind: ChangeKind::Modify,
        by: ChangedBy::Client,
        timestamp: Timestamp::MIN,
        created_ms: 0,
        origin: 0,
        old_image: Some(large()),
        new_image: Some(large()),
    });
    let item = ItemEffects { change: change.clone(), ..ItemEffects::default() };
    all.push(Effects { items: vec![item; 2], ..Effects::default() });
    all.push(Effects { change, ..Effects::default() });
    all
}

#[test]
fn estimated_size_of_a_commands_changes_is_close_to_their_encoded_size() {
    for (case, effects) in large_effects().into_iter().enumerate() {
        let (estimated, number) = (effects.bytes(), EntryNumber(1));
        let entry = Entry { term: 1, number, after: number, timestamp: Timestamp::MIN, effects: vec![effects] };
        let encoded = encode_entry(&entry).len();
        assert!(
            (encoded..2 * encoded).contains(&estimated),
            "case {case}: estimated {estimated} bytes, but encoded {encoded}"
        );
    }
    let replaced = ReplacedItem { version: Timestamp::MIN, item: Some(large()) };
    assert!((LARGE..2 * LARGE).contains(&replaced.bytes()));
}
