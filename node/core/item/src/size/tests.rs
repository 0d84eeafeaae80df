use super::*;
use crate::{json::Json, key::KeyPart, row::item_encoding};

/// The expected sizes are computed by hand from the Developer Guide's rules. A property test in `row` checks that
/// encoded items give the same sizes.
#[test]
fn item_size_follows_dynamodb_rules() {
    let cases = [
        (r#"{}"#, 0),
        (r#"{"abc": {"S": ""}}"#, 3),
        (r#"{"é": {"S": "€"}}"#, 2 + 3),
        (r#"{"n": {"N": "100"}}"#, 1 + 2),
        (r#"{"n": {"N": "-12.5"}}"#, 1 + 4),
        (r#"{"b": {"B": "AQID"}}"#, 1 + 3),
        (r#"{"t": {"BOOL": true}, "z": {"NULL": true}}"#, 4),
        (r#"{"l": {"L": []}}"#, 1 + 3),
        (r#"{"l": {"L": [{"S": "ab"}, {"BOOL": true}]}}"#, 1 + 3 + (1 + 2) + (1 + 1)),
        (r#"{"m": {"M": {"key": {"S": "ab"}}}}"#, 1 + 3 + (1 + 3 + 2)),
        (r#"{"s": {"SS": ["a", "bc"]}}"#, 1 + 3),
        (r#"{"s": {"NS": ["1", "1000"]}}"#, 1 + 2 + 2),
        (r#"{"s": {"BS": ["AQID", "AQ=="]}}"#, 1 + 4),
    ];
    for (json, size) in cases {
        let Some(Json::Object(json)) = Json::parse(json.as_bytes()) else { panic!("the item must be a JSON object") };
        let item = crate::json::item_from_json(&json).unwrap();
        assert_eq!(item_size(&item), size, "{item:?}");
        assert_eq!(item_size_encoded(&item_encoding(&item)), Ok(size), "{item:?}");
    }
}

#[test]
fn key_size_is_sum_of_key_value_sizes() {
    let key = Key { hash: KeyPart::String("abc".to_owned()), range: Some(KeyPart::Binary(vec![1, 2].into())) };
    assert_eq!(key_size(&key), 5);
    assert_eq!(key_size(&Key { range: None, ..key }), 3);
}
