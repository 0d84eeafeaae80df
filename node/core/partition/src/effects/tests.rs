//! Entries are bounded by what effects say of their size: so that must be about what they take.

use super::*;
use crate::{
    codec::encode_entry,
    testing::TABLE,
    transactions::{Committed, Decision, IntendedChange, Intent, Place, Replaced, TransactionChange, TransactionId},
    triggers::{Retry, Stretch, TriggerChange, TriggerPosition, TriggerWindow},
};
use stator_catalog::MappingId;
use stator_changelog::{ChangeKind, ChangedBy, SequenceNumber};
use stator_item::{Key, KeyPart, Token};

const LARGE: usize = 50_000;

fn large() -> Bytes {
    vec![7; LARGE].into()
}

/// Effects of which one part is large, for each part that can be.
fn large_effects() -> Vec<Effects> {
    let rows = vec![RowWrite { key: large(), value: Some(large()) }];
    let remembered = Remembered { id: CommandId(1), birth: Timestamp::MIN, outcome: large() };
    let (transaction, home) = (TransactionId::default(), Place { table: TABLE, token: Token::MAX });
    let key = Key { hash: KeyPart::String("a".to_owned()), range: None };
    let intent =
        Intent { transaction, home, key, change: IntendedChange::Put(large()), request: None, by: ChangedBy::Client };
    let committed = Committed { timestamp: Timestamp::MIN, participants: vec![home; 2_000] };
    let of_transactions = [
        TransactionChange::Intend { row_key: Bytes::new(), intent: Box::new(intent), replaced: None },
        TransactionChange::Settle { row_key: large() },
        TransactionChange::Decide { transaction, decision: Decision::Committed(committed) },
    ];
    let records = Stretch { first: SequenceNumber(u64::MAX), last: SequenceNumber(u64::MAX) };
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
    all.push(Effects { remembered: Some(remembered), ..Effects::default() });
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
fn effects_take_about_what_they_say() {
    for (place, effects) in large_effects().into_iter().enumerate() {
        let (said, number) = (effects.bytes(), EntryNumber(1));
        let entry = Entry { term: 1, number, after: number, timestamp: Timestamp::MIN, effects: vec![effects] };
        let taken = encode_entry(&entry).len();
        assert!((taken..2 * taken).contains(&said), "number {place} says {said} bytes and takes {taken}");
    }
    let replaced = Replaced { version: Timestamp::MIN, item: Some(large()) };
    assert!((LARGE..2 * LARGE).contains(&replaced.bytes()));
}
