use super::*;
use crate::{
    arbitrary,
    id::{IndexNumber, TableId},
};
use proptest::prelude::*;

const TABLE: TableId = TableId(7);

fn encoded(part: &KeyPart) -> Vec<u8> {
    let mut out = Vec::new();
    part.encode_into(&mut out);
    out
}

fn pair_of_one_type() -> impl Strategy<Value = (KeyPart, KeyPart)> {
    prop_oneof![
        (arbitrary::text(), arbitrary::text()).prop_map(|(a, b)| (KeyPart::String(a), KeyPart::String(b))),
        (arbitrary::number(), arbitrary::number()).prop_map(|(a, b)| (KeyPart::Number(a), KeyPart::Number(b))),
        (arbitrary::binary(), arbitrary::binary()).prop_map(|(a, b)| (KeyPart::Binary(a), KeyPart::Binary(b))),
    ]
}

fn contains((start, end): &Bounds, row_key: &[u8]) -> bool {
    start.as_slice() <= row_key && end.as_deref().is_none_or(|end| row_key < end)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(256))]

    #[test]
    fn encoded_byte_order_equals_key_order(
        (left, right) in pair_of_one_type(),
        (left_range, right_range) in pair_of_one_type(),
    ) {
        prop_assert_eq!(encoded(&left).cmp(&encoded(&right)), left.cmp(&right));
        let both = |part: &KeyPart, range: &KeyPart| [encoded(part), encoded(range)].concat();
        let expected = left.cmp(&right).then(left_range.cmp(&right_range));
        prop_assert_eq!(both(&left, &left_range).cmp(&both(&right, &right_range)), expected);
    }

    #[test]
    fn prefix_range_contains_exactly_the_strings_with_that_prefix(
        (prefix, other) in (arbitrary::text(), arbitrary::text()),
    ) {
        let joined = KeyPart::String(format!("{prefix}{other}"));
        let mut start = Vec::new();
        KeyPart::String(prefix.clone()).encode_prefix_into(&mut start);
        let bounds = prefix_bounds(start);
        prop_assert!(contains(&bounds, &encoded(&joined)));
        prop_assert_eq!(contains(&bounds, &encoded(&KeyPart::String(other.clone()))), other.starts_with(&prefix));
    }

    #[test]
    fn key_value_round_trips(part in arbitrary::key_part(), tail in prop::collection::vec(any::<u8>(), 0..4)) {
        let bytes = [encoded(&part), tail.clone()].concat();
        let mut input = bytes.as_slice();
        prop_assert_eq!(KeyPart::decode(part.key_type(), &mut input), Ok(part.clone()));
        prop_assert_eq!(input, tail.as_slice());
        prop_assert_eq!(KeyPart::from_value(&part.to_value()), Some(part));
    }

    #[test]
    fn row_keys_round_trip_and_fall_within_the_key_ranges_of_their_table_and_partition_key(
        hash in arbitrary::key_part(), range in arbitrary::key_part(), base in arbitrary::key_part(), index in 0..6_u16
    ) {
        let index = IndexNumber(index);
        let key = Key { hash: hash.clone(), range: Some(range.clone()) };
        let row_key = row_key(TABLE, index, &key);
        let types = [hash.key_type(), range.key_type(), base.key_type()];
        let token = key.token();
        let expected = RowKey { table: TABLE, index, token, parts: vec![hash.clone(), range.clone()] };
        prop_assert_eq!(decode_row_key(&row_key, &types[..2]), Ok(expected));
        let index_row_key = index_row_key(TABLE, index, &hash, &range, &base);
        prop_assert_eq!(decode_row_key(&index_row_key, &types).unwrap().parts, vec![hash.clone(), range, base]);

        for row_key in [&row_key, &index_row_key] {
            prop_assert!(contains(&hash_bounds(TABLE, index, &hash), row_key));
            prop_assert!(contains(&token_bounds(TABLE, index, token, token), row_key));
            prop_assert!(contains(&token_bounds(TABLE, index, Token::MIN, Token::MAX), row_key));
            prop_assert!(!contains(&token_bounds(TABLE, IndexNumber(index.0 + 1), Token::MIN, Token::MAX), row_key));
        }
        prop_assert_eq!(decode_row_key(&row_key, &types[..1]), Err(KeyError::TrailingBytes));
        prop_assert!(decode_row_key(&row_key[..row_key.len() - 1], &types[..2]).is_err());
        let mut moved = row_key.clone();
        moved[17] ^= 1;
        prop_assert_eq!(decode_row_key(&moved, &types[..2]), Err(KeyError::WrongToken));
    }

    #[test]
    fn key_decoders_accept_only_canonical_encodings_and_never_panic(bytes in prop::collection::vec(
        prop_oneof![Just(0_u8), Just(1), Just(0xff), any::<u8>()], 0..40)
    ) {
        for key_type in [KeyType::String, KeyType::Number, KeyType::Binary] {
            let mut rest = bytes.as_slice();
            match KeyPart::decode(key_type, &mut rest) {
                Ok(part) => prop_assert_eq!(&encoded(&part)[..], &bytes[..bytes.len() - rest.len()]),
                Err(_) => prop_assert_eq!(rest, bytes.as_slice()),
            }
            let _ = decode_row_key(&bytes, &[key_type, KeyType::String]);
        }
    }
}

#[test]
fn end_of_a_prefix_range_skips_trailing_0xff_bytes_and_is_unbounded_if_all_bytes_are_0xff() {
    assert_eq!(prefix_end(&[]), None);
    assert_eq!(prefix_end(&[1, 0xff, 0xff]), Some(vec![2]));
    assert_eq!(prefix_end(&[1, 2]), Some(vec![1, 3]));
    // A row key range that includes the highest partition key hash ends where the rows of the next index start.
    let (_, end) = token_bounds(TABLE, IndexNumber(1), Token::MIN, Token::MAX);
    assert_eq!(end, Some([&7_u64.to_be_bytes()[..], &[0, 2]].concat()));
}

#[test]
fn successor_of_a_row_key_is_the_smallest_key_greater_than_it() {
    assert!(successor(b"a").as_slice() > b"a".as_slice());
    assert!(successor(b"a").as_slice() <= b"a\0".as_slice());
}

#[test]
fn decoding_row_key_without_partition_key_fails() {
    assert_eq!(decode_row_key(&[0; 18], &[]), Err(KeyError::NoParts));
}

/// Partition key hashes and row keys are persisted, so changing these expected bytes requires a new format version.
#[test]
fn row_key_encoding_is_stable() {
    let hash = KeyPart::String("a\0b".to_owned());
    let key = Key { hash, range: Some(KeyPart::Number(Number::from_i64(5))) };
    let token = 0xd714_4e7d_d067_41a0_u64;
    assert_eq!(key.token(), Token(token));
    let parts = [b'a', 0, 0xff, b'b', 0, 1, 3, 130, 51, 0];
    let expected = [&7_u64.to_be_bytes()[..], &[0, 2], &token.to_be_bytes(), &parts].concat();
    assert_eq!(row_key(TABLE, IndexNumber(2), &key), expected);
}

proptest! {
    #[test]
    fn type_names_match_dynamodb_json_descriptors(part in arbitrary::key_part(), value in arbitrary::value()) {
        prop_assert_eq!(part.key_type().name(), part.to_value().type_name());
        prop_assert_eq!(KeyType::from_name(part.key_type().name()), Some(part.key_type()));
        let mut json = Vec::new();
        crate::json::write_value_json(&value, &mut json);
        let begin = format!("{{\"{}\":", value.type_name());
        prop_assert!(json.starts_with(begin.as_bytes()));
    }

    #[test]
    fn building_set_requires_scalars_of_one_type(first in arbitrary::key_part(), second in arbitrary::key_part()) {
        let set = crate::Value::set_of(vec![first.to_value(), second.to_value()]);
        let expected = (first.key_type() == second.key_type()).then(|| format!("{}S", first.key_type().name()));
        prop_assert_eq!(set.as_ref().map(crate::Value::type_name), expected.as_deref());
    }

    #[test]
    fn rows_with_the_same_multi_attribute_partition_key_have_the_same_hash_and_row_key_prefix(
        hash in proptest::collection::vec(arbitrary::key_part(), 1..4),
        rest in arbitrary::key_part(),
    ) {
        let row_key = compound_row_key(TABLE, &hash, &[&rest]);
        let (table, position) = row_key_position(&row_key).unwrap();
        prop_assert_eq!((table, position.token()), (TABLE, Token::of_all(&hash)));
        prop_assert_eq!(row_key, [compound_hash_prefix(TABLE, &hash), encoded(&rest)].concat());
    }
}
