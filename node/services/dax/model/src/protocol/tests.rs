//! Tests the encoding against the bytes that AWS's DAX clients send and expect.

mod repeats;

use crate::protocol::{
    KeyTypes, WireError, read_condition, read_key, read_key_condition, read_projection, read_update, read_value,
    write_key, write_value,
};
use proptest::prelude::*;
use stator_expression::{Condition, KeyCondition, Kind, Path, Placeholders, Projection, Step, Update};
use stator_item::{Item, Key, KeyPart, KeyType, Number, Value, ValueError};
use std::collections::BTreeMap;

fn number(text: &str) -> Number {
    Number::parse(text).expect(text)
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.bytes().filter(|byte| *byte != b' ').collect();
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).expect("hex"), 16).expect("hex");
    digits.chunks(2).map(byte).collect()
}

fn encode(value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    write_value(value, &mut out);
    out
}

const NUMBERS: KeyTypes = KeyTypes { hash: KeyType::String, range: Some(KeyType::Number) };

fn sort_key(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    write_key(&Key { hash: KeyPart::String("a".into()), range: Some(KeyPart::Number(number(text))) }, &mut out);
    out
}

#[test]
fn numbers_are_encoded_in_canonical_form() {
    for (text, hex) in [
        ("7", "07"),
        ("100", "1864"),
        ("-1", "20"),
        ("0.5", "c4822005"),
        ("-0.5", "c4822024"),
        ("1E100", "c482186401"),
        ("18446744073709551615", "1bffffffffffffffff"),
        ("18446744073709551616", "c48200c249010000000000000000"),
        ("-18446744073709551616", "c482003bffffffffffffffff"),
    ] {
        assert_eq!(encode(&Value::Number(number(text))), bytes(hex), "{text}");
    }
}

#[test]
fn numbers_are_decoded_from_every_valid_encoding() {
    for (hex, text) in [
        ("c48220 1846", "7"),
        ("c4820101", "10"),
        ("c249010000000000000000", "18446744073709551616"),
        ("c340", "-1"),
        ("c34101", "-2"),
        ("c48200c34101", "-2"),
        ("fb4023000000000000", "9.5"),
        ("fb3fb999999999999a", "0.1"),
        ("fbbe7ad7f29abcaf48", "-1E-7"),
        ("3bffffffffffffffff", "-18446744073709551616"),
        // 10^38 as a bignum, without an exponent.
        ("c2504b3b4ca85a86c47a098a224000000000", "1E38"),
    ] {
        assert_eq!(read_value(&bytes(hex)), Ok((Value::Number(number(text)), &[][..])), "{hex}");
    }
    for hex in ["c4821903e801", "c2582a ff", "c482 1a7fffffff 01", "c48220f5", "c482f501", "fb7ff8000000000000"] {
        assert!(read_value(&bytes(hex)).is_err(), "{hex}");
    }
}

#[test]
fn numeric_sort_keys_match_known_encodings() {
    for (text, hex) in [
        ("0", "80"),
        ("1", "c11c0000"),
        ("-1", "3ee3fff0"),
        ("10", "c21c0010"),
        ("0.5", "c0800000"),
        ("-1000.25", "3be3fdaff4"),
        ("1E100", "fe800000651c0000"),
        ("-1E100", "017fffff9ae3fff0"),
        ("1E-130", "817fffff7f1c0000"),
    ] {
        assert_eq!(sort_key(text), [bytes("6161"), bytes(hex)].concat(), "{text}");
    }
    for (hex, text) in [("c21c0020", "10"), ("c21c0000", "10"), ("7f", "0")] {
        let key = read_key(&[bytes("6161"), bytes(hex)].concat(), NUMBERS).expect("the key should be valid");
        assert_eq!(key.range, Some(KeyPart::Number(number(text))), "{hex}");
    }
    for hex in ["", "c1", "c100", "c11c", "c100c000", "fe80"] {
        assert!(read_key(&[bytes("6161"), bytes(hex)].concat(), NUMBERS).is_err(), "{hex}");
    }
}

#[test]
fn key_without_sort_key_is_encoded_as_cbor_if_numeric_and_as_raw_bytes_otherwise() {
    for (key_type, hex, part) in [
        (KeyType::String, "6263", KeyPart::String("bc".into())),
        (KeyType::Binary, "0001", KeyPart::Binary(vec![0, 1].into())),
        (KeyType::Number, "c4820101", KeyPart::Number(number("10"))),
    ] {
        let (types, key) = (KeyTypes { hash: key_type, range: None }, Key { hash: part, range: None });
        assert_eq!(read_key(&bytes(hex), types), Ok(key.clone()));
        let mut out = Vec::new();
        write_key(&key, &mut out);
        assert_eq!(read_key(&out, types), Ok(key));
    }
}

/// Runs a text expression parser with these placeholder values, to get the parsed expression that a syntax tree should
/// decode to.
fn with_values<T>(values: &[(&str, Value)], parse: impl Fn(&Placeholders<'_>) -> T) -> T {
    let values: Item = values.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    parse(&Placeholders::new(&BTreeMap::new(), &values))
}

#[test]
fn decoding_a_syntax_tree_gives_the_same_result_as_parsing_the_expression_text() {
    let text = |text: &str| Value::String(text.into());
    let integer = |value| Value::Number(Number::from_u64(value));
    assert_eq!(
        read_condition(&bytes("8301 820c 8212 62706b 80"), Kind::Condition),
        Ok(with_values(&[], |given| Condition::parse("attribute_not_exists(pk)", Kind::Condition, given))
            .expect("the condition should parse"))
    );
    assert_eq!(
        read_key_condition(&bytes("8301 8306 8300 821262706b 821100 830e 821262736b 821101 82 627531 626f23")),
        Ok(with_values(&[(":p", text("u1")), (":s", text("o#"))], |given| {
            KeyCondition::parse("pk = :p AND begins_with(sk, :s)", given)
        })
        .expect("the key condition should parse"))
    );
    assert_eq!(
        read_condition(&bytes("8301 830a 82126161 82 821100 821101 82 01 02"), Kind::Filter),
        Ok(with_values(&[(":x", integer(1)), (":y", integer(2))], |given| Condition::parse(
            "a IN (:x, :y)",
            Kind::Filter,
            given
        ))
        .expect("the filter should parse"))
    );
    assert_eq!(
        read_update(&bytes("8301 81 8313 841261616162d90cfc02 831819 83178212616e821100 821101 82 00 01")),
        Ok(with_values(&[(":z", integer(0)), (":one", integer(1))], |given| {
            Update::parse("SET a.b[2] = if_not_exists(n, :z) + :one", given)
        })
        .expect("the update expression should parse"))
    );
    let nested = Path::new("m", vec![Step::Name("l".into()), Step::Index(1)])
        .expect("the path should be within the depth limit");
    assert_eq!(
        read_projection(&bytes("8201 82 8212657469746c65 8412616d616cd90cfc01")),
        Ok(Projection::of(vec![Path::attribute("title"), nested]))
    );
}

#[test]
fn syntax_tree_may_test_the_type_of_a_value_but_not_nest_list_append() {
    let condition = read_condition(&bytes("8301 830d 821100 821101 82 01 614e"), Kind::Condition);
    assert!(condition.expect("attribute_type(1, 'N') should be accepted").evaluate(&stator_item::Item::new()));
    // SET a = list_append(list_append(b, c), d)
    let nested = read_update(&bytes("8301 81 8313 82126161 831818 831818 82126162 82126163 82126164 80"));
    let refusal = nested.expect_err("nested list_append should be rejected").to_string();
    assert!(refusal.ends_with("used this way in an expression; function: list_append"), "{refusal}");
}

#[test]
fn invalid_syntax_trees_and_values_are_rejected() {
    let too_deep: Vec<u8> = [&bytes("8301")[..], &bytes("8208").repeat(400), &bytes("820c8212616180")].concat();
    assert_eq!(read_condition(&too_deep, Kind::Condition), Err(WireError::TooDeep { max: 300 }));
    for (hex, reason) in [
        ("8301 8300 82126161 821105 80", "an expression refers to a missing value"),
        ("8301 8300 82126161 82121861 80", "expected a text string"),
        ("8302 820c 82126161 80", "unknown expression format version"),
        ("8301 8318ff 82126161 82126162 80", "unknown operator in an expression"),
        ("8301 820c 82126161 80 00", "trailing bytes after the last CBOR item"),
    ] {
        assert_eq!(read_condition(&bytes(hex), Kind::Condition), Err(WireError::Unexpected(reason)), "{hex}");
    }
    let refusal = read_condition(&bytes("8301 8300 82126161 82126161 80"), Kind::Filter)
        .expect_err("comparing a path with itself should be rejected");
    assert!(
        refusal.to_string().starts_with("Invalid FilterExpression: The first operand must be distinct"),
        "{refusal}"
    );
    let refusal = read_update(&bytes("8301 82 8216 82126161 8216 82126161 80"))
        .expect_err("removing the same path twice should be rejected");
    assert!(refusal.to_string().contains("Two document paths overlap"), "{refusal}");
    for (hex, refusal) in [
        ("d90cf980", ValueError::EmptyStringSet),
        ("d90cfa820101", ValueError::DuplicateNumbers),
        ("d90cf982 6161 6161", ValueError::DuplicateStrings(vec!["a".into(), "a".into()])),
    ] {
        assert_eq!(read_value(&bytes(hex)), Err(WireError::Value(refusal)));
    }
    assert_eq!(read_value(&[0x81; 50]), Err(WireError::Value(ValueError::NestedTooDeep)));
}

fn numbers() -> impl Strategy<Value = Number> {
    ("-?[0-9]{1,38}", -120_i32..80)
        .prop_filter_map("the number must be within DynamoDB's limits", |(digits, exponent)| {
            Number::parse(&format!("{digits}E{exponent}")).ok()
        })
}

fn values() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        numbers().prop_map(Value::Number),
        ".{0,40}".prop_map(Value::String),
        prop::collection::vec(any::<u8>(), 0..300).prop_map(|bytes| Value::Binary(bytes.into())),
        any::<bool>().prop_map(Value::Bool),
        Just(Value::Null),
        prop::collection::btree_set(numbers(), 1..4).prop_map(Value::NumberSet),
        prop::collection::btree_set("[ab]{0,2}", 1..4).prop_map(Value::StringSet),
    ];
    scalar.prop_recursive(4, 24, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..30).prop_map(Value::List),
            prop::collection::btree_map("[a-c]{1,3}", inner, 0..4).prop_map(Value::Map),
        ]
    })
}

proptest! {
    #[test]
    fn values_round_trip_through_the_encoding(value in values()) {
        let out = encode(&value);
        prop_assert_eq!(read_value(&out), Ok((value, &[][..])));
    }

    #[test]
    fn encoded_sort_keys_preserve_numeric_order(one in numbers(), other in numbers()) {
        let key = |number: Number| sort_key(&number.to_string());
        prop_assert_eq!(key(one).cmp(&key(other)), one.cmp(&other));
        prop_assert_eq!(read_key(&key(one), NUMBERS).map(|key| key.range), Ok(Some(KeyPart::Number(one))));
    }

    #[test]
    fn decoding_arbitrary_bytes_never_panics(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = read_value(&bytes);
        let _ = read_key(&bytes, NUMBERS);
        let _ = read_condition(&bytes, Kind::Condition);
        let _ = read_update(&bytes);
        let _ = read_projection(&bytes);
    }
}
