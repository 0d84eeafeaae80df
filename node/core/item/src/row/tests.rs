use super::*;
use crate::{
    arbitrary,
    json::{write_item_json, write_row_item_json},
    size::{item_size, item_size_encoded},
};
use proptest::prelude::*;

const HEADER: RowHeader = RowHeader { written: Timestamp { wall_ms: 0x0102, counter: 3, node: 4 }, origin: 5 };

/// Asserts that the decoder, the JSON writer and the size counter agree on `bytes`.
fn check_readers_agree(bytes: &[u8]) {
    let mut json = b"before".to_vec();
    let written = write_row_item_json(bytes, &mut json);
    let size = item_size_encoded(bytes);
    match decode_item(bytes) {
        Ok(item) => {
            assert_eq!(item_encoding(&item), bytes, "the decoder accepted a non-canonical encoding");
            let mut expected = b"before".to_vec();
            write_item_json(&item, &mut expected);
            assert_eq!((written, json), (Ok(()), expected));
            assert_eq!(size, Ok(item_size(&item)));
        }
        Err(error) => {
            assert_eq!(size, Err(error));
            if error != RowError::Damaged(Damage::WrongTag) || written.is_err() {
                assert_eq!((written, json), (Err(error), b"before".to_vec()));
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn row_encoding_round_trips(item in arbitrary::item(), absent in arbitrary::text()) {
        let row = encode_row(&HEADER, &item);
        prop_assert_eq!(encode_row_of(&HEADER, item_size(&item), &item_encoding(&item)), row.clone());
        prop_assert_eq!(decode_row(&row), Ok((HEADER, item.clone())));
        let item_bytes = item_size(&item);
        let split = Row { header: HEADER, item_bytes, encoded_item: &row[ROW_HEADER_BYTES..] };
        prop_assert_eq!(split_row(&row), Ok(split));
        for (name, value) in &item {
            prop_assert_eq!(get_attribute(&row, name), Ok(Some(value.clone())));
        }
        prop_assert_eq!(get_attribute(&row, &absent), Ok(item.get(&absent).cloned()));
        check_readers_agree(&row[ROW_HEADER_BYTES..]);
    }

    #[test]
    fn decoding_truncated_row_fails(item in arbitrary::item(), cut in any::<prop::sample::Index>()) {
        let row = encode_row(&HEADER, &item);
        let cut = &row[..cut.index(row.len())];
        prop_assert!(matches!(decode_row(cut), Err(RowError::Damaged(_))));
    }

    #[test]
    fn all_decoders_agree_on_corrupted_item(
        item in arbitrary::item(), changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4)
    ) {
        let mut bytes = item_encoding(&item);
        for (position, byte) in changes {
            let position = position.index(bytes.len());
            bytes[position] = byte;
        }
        check_readers_agree(&bytes);
        let _ = get_item_attribute(&bytes, "a");
    }

    #[test]
    fn decoding_arbitrary_bytes_does_not_panic(
        bytes in prop::collection::vec(prop_oneof![0..16_u8, any::<u8>()], 0..64),
    ) {
        check_readers_agree(&bytes);
        let _ = get_item_attribute(&bytes, "a");
        let _ = decode_row(&bytes);
        let _ = get_attribute(&bytes, "a");
    }
}

#[test]
fn decoding_row_of_unknown_version_reports_the_version() {
    let mut row = encode_row(&HEADER, &Item::new());
    row[0] = 9;
    assert_eq!(decode_row(&row), Err(RowError::UnknownVersion(9)));
    assert_eq!(get_attribute(&row, "a"), Err(RowError::UnknownVersion(9)));
}

#[test]
fn decoding_row_with_wrong_item_size_fails() {
    let item = Item::from([("a".to_owned(), Value::Null)]);
    let mut row = encode_row(&HEADER, &item);
    assert_eq!(decode_row(&row), Ok((HEADER, item)));
    row[ROW_HEADER_BYTES - 1] += 1;
    assert_eq!(decode_row(&row), Err(RowError::Damaged(Damage::WrongSize)));
}

#[test]
fn decoder_accepts_nesting_only_up_to_its_depth_limit() {
    let encoding = |depth| item_encoding(&Item::from([("a".to_owned(), arbitrary::nested_lists(depth))]));
    assert!(decode_item(&encoding(NESTING_LEVELS_MAX)).is_ok());
    assert!(decode_item(&encoding(DECODED_LEVELS_MAX)).is_ok());
    let too_deep = encoding(DECODED_LEVELS_MAX + 1);
    assert_eq!(decode_item(&too_deep), Err(RowError::Damaged(Damage::TooDeep)));
    check_readers_agree(&too_deep);
}

#[test]
fn attribute_count_exceeding_input_length_is_rejected() {
    for item in [&[0xff, 0xff, 0xff, 0xff, 0x0f][..], &[0xff, 0xff, 0xff, 0xff, 0xff, 0x01], &[0x80, 0x00], &[2, 0, 0]]
    {
        assert!(matches!(decode_item(item), Err(RowError::Damaged(_))), "{item:?}");
        check_readers_agree(item);
    }
}

/// Each string is validated alone: two adjacent strings that each hold half of a UTF-8 character are both invalid.
#[test]
fn utf8_character_split_across_two_strings_is_rejected() {
    let reason = Damage::Utf8;
    let list = |texts: &[u8]| [&[1, 1, b'l', 6, texts.len() as u8 + 1, 2][..], texts].concat();
    assert!(decode_item(&list(&[11, 2, 0xc3, 0xa9, 3, 0])).is_ok());
    for damaged in
        [list(&[11, 1, 0xc3, 11, 1, 0xa9]), vec![2, 1, 0xc3, 0, 1, 0xe2, 0], vec![2, 1, b'a', 11, 1, 0xff, 1, b'b', 99]]
    {
        assert_eq!(decode_item(&damaged), Err(RowError::Damaged(reason)), "{damaged:?}");
        check_readers_agree(&damaged);
    }
}

#[test]
fn string_with_wrong_type_tag_is_rejected() {
    for text in [&b"\xc3\xa9"[..], b"\"", b"a"] {
        let tagged = |tag| [&[1, 1, b's', tag, text.len() as u8][..], text].concat();
        let (right, wrong) = if text == b"a" { (3, 11) } else { (11, 3) };
        assert!(decode_item(&tagged(right)).is_ok(), "{text:?}");
        assert_eq!(decode_item(&tagged(wrong)), Err(RowError::Damaged(Damage::WrongTag)), "{text:?}");
        check_readers_agree(&tagged(wrong));
    }
}

#[test]
fn unsorted_or_duplicate_names_and_set_members_are_rejected() {
    let a_then = |name| [2, 1, b'a', 0, 1, name, 0];
    let set = |elements: [u8; 4]| [&[1, 1, b's', 8, 5, 2][..], &elements].concat();
    for good in [&a_then(b'b')[..], &set([1, b'a', 1, b'b'])] {
        assert!(decode_item(good).is_ok(), "{good:?}");
        check_readers_agree(good);
    }
    let (names, elements) = (Damage::AttributeOrder, Damage::SetOrder);
    let cases = [
        (a_then(b'a').to_vec(), names),
        (a_then(b'A').to_vec(), names),
        (set([1, b'b', 1, b'a']), elements),
        (set([1, b'a', 1, b'a']), elements),
    ];
    for (bad, reason) in cases {
        assert_eq!(decode_item(&bad), Err(RowError::Damaged(reason)), "{bad:?}");
        check_readers_agree(&bad);
    }
}

/// Rows are persisted, so changing these expected bytes requires a new row version.
#[test]
fn row_encoding_is_stable() {
    let item = Item::from([
        ("b".to_owned(), Value::Bool(true)),
        ("l".to_owned(), Value::List(vec![Value::String("e".to_owned()), Value::String("é".to_owned())])),
        ("s".to_owned(), Value::NumberSet([crate::Number::from_i64(-7)].into())),
    ]);
    let header = [3, 0, 0, 0, 0, 0, 0, 1, 2, 0, 0, 0, 3, 0, 0, 0, 4, 5, 0, 0, 0, 15];
    let attributes = [3, 1, b'b', 2, 1, b'l', 6, 8, 2, 3, 1, b'e', 11, 2, 0xc3, 0xa9, 1, b's', 9, 4, 1, 0x81, 0, 7];
    assert_eq!(encode_row(&HEADER, &item), [&header[..], &attributes[..]].concat());
}
