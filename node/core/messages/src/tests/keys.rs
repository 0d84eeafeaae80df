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
fn scan_of_a_due_index_includes_both_of_its_bounds() {
    let mut queue = Fixture::new(settings());
    queue.append([3, 2, 1, 2, 0].map(|delay_ms| message_to("a", [delivery(Mode::Pull, None, delay_ms)]))).unwrap();
    for (count_max, delays) in [(9, &[1, 2, 2][..]), (2, &[1, 2]), (0, &[])] {
        let times_ms = START_MS + 1..=START_MS + 2;
        let entries = queue.reader().due(ENTITY.token, DueIndex::Deliveries(Mode::Pull), times_ms, count_max).unwrap();
        assert_eq!(Vec::from_iter(entries.iter().map(|entry| entry.due_ms - START_MS)), delays);
    }
}

#[test]
fn listing_returns_the_entities_of_the_given_kinds_up_to_the_last_token() {
    let mut fixture = Fixture::empty();
    let id = |(kind, token, number)| EntityId::new(kind, Token(token), number);
    let all = [(2, 1, 0), (2, 1, u128::MAX), (1, 2, 5), (3, 2, 5), (2, 7, 9), (2, u64::MAX, u128::MAX)].map(id);
    for entity in all {
        let commit = Commit { create: Some(settings()), messages: vec![message("a")], ..Commit::default() };
        let evaluated = evaluate(SPACE, entity, &Write::Commit(commit), START, &mut |_| Ok(None)).unwrap().unwrap();
        fixture.rows.extend(evaluated.rows.into_iter().map(|row| (row.key.to_vec(), row.value.unwrap())));
    }
    let list = |kinds: &[u8], last| {
        let first = fixture.reader().first_entity(kinds, id((2, 0, 0)), last).unwrap();
        let found =
            std::iter::successors(first, |(entity, _)| fixture.reader().next_entity(kinds, *entity, last).unwrap());
        Vec::from_iter(found.map(|(entity, _)| entity))
    };
    assert_eq!(list(&[2], Token::MAX), [all[0], all[1], all[4], all[5]]);
    assert_eq!(list(&[2], Token(6)), [all[0], all[1]]);
    assert_eq!(list(&[1, 3], Token::MAX), [all[2], all[3]]);
    assert_eq!(list(&[0, 3], Token::MAX), [all[3]]);
}

#[test]
fn entities_of_one_token_share_no_row() {
    let keys_of = |id| {
        let commit =
            Commit { create: Some(settings()), messages: vec![message("a"), grouped("g", "b")], ..Commit::default() };
        let evaluated = evaluate(SPACE, EntityId { id, ..ENTITY }, &Write::Commit(commit), START, &mut |_| Ok(None));
        Vec::from_iter(evaluated.unwrap().unwrap().rows.into_iter().map(|row| row.key))
    };
    let (first, second) = (keys_of(1), keys_of(2));
    assert!(first.iter().all(|key| !second.contains(key)));
}
