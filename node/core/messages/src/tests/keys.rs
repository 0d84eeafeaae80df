//! Tests of the keys and of the scans by token.

use super::*;
use proptest::prelude::*;

fn entry() -> impl Strategy<Value = DueEntry> {
    let name = || any::<Vec<u8>>().prop_map(Bytes::from);
    let candidate = prop_oneof![any::<u64>().prop_map(Candidate::Delivery), name().prop_map(Candidate::Group)];
    let marker = prop_oneof![name().prop_map(MarkerId::Deduplication), name().prop_map(MarkerId::Sender)];
    let subject = prop_oneof![
        (prop_oneof![Just(Mode::Pull), Just(Mode::Push)], candidate)
            .prop_map(|(mode, candidate)| DueSubject::Candidate(mode, candidate)),
        Just(DueSubject::Trim),
        marker.prop_map(DueSubject::Marker),
    ];
    (any::<(u64, u64, u128)>(), subject).prop_map(|((due_ms, token, id), subject)| DueEntry {
        due_ms,
        entity: EntityId { token: Token(token), id },
        subject,
    })
}

proptest! {
    #[test]
    fn due_key_round_trips_and_lies_in_the_range_of_its_token(entry in entry()) {
        let key = SPACE.due_key(&entry);
        let (start, end) = SPACE.bounds(entry.entity.token, entry.entity.token);
        prop_assert!(start <= key && end.is_none_or(|end| key < end));
        prop_assert_eq!(SPACE.parse_due_key(&key), Some(entry));
    }

    #[test]
    fn damaged_due_key_is_rejected_or_round_trips(
        entry in entry(),
        (at, byte, length) in any::<(prop::sample::Index, u8, prop::sample::Index)>(),
    ) {
        let mut key = SPACE.due_key(&entry);
        *at.get_mut(&mut key) = byte;
        key.truncate(length.index(key.len()) + 1);
        if let Some(parsed) = SPACE.parse_due_key(&key) {
            prop_assert_eq!(SPACE.due_key(&parsed), key);
        }
    }
}

#[test]
fn first_token_finds_only_tokens_in_the_range() {
    let queue = Fixture::new(settings());
    assert_eq!(queue.reader().first_token(Token::MIN..=Token::MAX).unwrap(), Some(ENTITY.token));
    assert_eq!(queue.reader().first_token(Token(6)..=Token::MAX).unwrap(), None);
    assert_eq!(queue.reader().first_token(Token::MIN..=Token(4)).unwrap(), None);
}

#[test]
fn due_page_starts_at_its_lower_bound_and_continues_within_a_millisecond() {
    let mut queue = Fixture::new(settings());
    queue.append([2, 1, 2, 0].map(|delay_ms| message_to("a", [delivery(Mode::Pull, None, delay_ms)]))).unwrap();
    let read =
        |after| queue.reader().due(ENTITY.token, DueIndex::Deliveries(Mode::Pull), START_MS + 1..=u64::MAX, after, 2);
    let page = read(None).unwrap();
    assert_eq!(Vec::from_iter(page.entries.iter().map(|entry| entry.due_ms - START_MS)), [1, 2]);
    assert_eq!(page.next_due_ms, Some(START_MS + 2));
    let rest = read(page.entries.last()).unwrap();
    assert!(rest.entries.len() == 1 && !page.entries.contains(&rest.entries[0]) && rest.next_due_ms.is_none());
}

#[test]
fn entities_of_one_token_share_no_row() {
    let keys_of = |id| {
        let commit =
            Commit { create: Some(settings()), messages: vec![message("a"), grouped("g", "b")], ..Commit::default() };
        let evaluated = evaluate(SPACE, EntityId { id, ..ENTITY }, &Write::Commit(commit), START_MS, &mut |_| Ok(None));
        Vec::from_iter(evaluated.unwrap().unwrap().rows.into_iter().map(|row| row.key))
    };
    let (first, second) = (keys_of(1), keys_of(2));
    assert!(first.iter().all(|key| !second.contains(key)));
}
