use super::*;
use crate::{
    arbitrary,
    value::{Item, NameError, Value},
};
use proptest::prelude::*;

fn read(json: &str) -> Result<Value, ValueError> {
    value_from_json(&Json::parse(json.as_bytes()).expect("the test input is valid JSON"))
}

fn to_json(value: &Value) -> String {
    let mut out = Vec::new();
    write_value_json(value, &mut out);
    String::from_utf8(out).expect("JSON is UTF-8")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(192))]

    #[test]
    fn items_round_trip_through_json(item in arbitrary::item()) {
        let mut out = Vec::new();
        write_item_json(&item, &mut out);
        let Some(Json::Object(json)) = Json::parse(&out) else { panic!("the item must be a JSON object") };
        prop_assert_eq!(item_from_json(&json), Ok(item));
    }

    #[test]
    fn write_string_escapes_like_serde_json(
        text in prop_oneof![arbitrary::text(), ".{28,140}", "[\\x00-\\x7f]{0,140}", "[ -~]{28,70}é?"],
    ) {
        let mut out = Vec::new();
        write_string(&text, &mut out);
        prop_assert_eq!(String::from_utf8(out).unwrap(), serde_json::to_string(&text).unwrap());
    }

    #[test]
    fn reading_arbitrary_json_does_not_panic(text in "[\\[\\]{}\":,SNBOLMUtrue0-9 ]{0,40}") {
        if let Some(json) = Json::parse(text.as_bytes()) {
            let _ = value_from_json(&json);
        }
    }
}

#[test]
fn values_are_written_in_normal_form() {
    let cases = [
        (r#"{"S":"a\u0001\"\\\n\u00e9/"}"#, r#"{"S":"a\u0001\"\\\né/"}"#),
        (r#"{"N":"1.50E1"}"#, r#"{"N":"15"}"#),
        (r#"{"B":""}"#, r#"{"B":""}"#),
        (r#"{"B":"AQI="}"#, r#"{"B":"AQI="}"#),
        (r#"{"BOOL":false}"#, r#"{"BOOL":false}"#),
        (r#"{"NULL":true}"#, r#"{"NULL":true}"#),
        (r#"{"S":"x","N":null,"Other":[1]}"#, r#"{"S":"x"}"#),
        (r#"{"L":[{"N":"1"},{"L":[]}]}"#, r#"{"L":[{"N":"1"},{"L":[]}]}"#),
        (r#"{"M":{"b":{"M":{}},"a":{"S":""}}}"#, r#"{"M":{"a":{"S":""},"b":{"M":{}}}}"#),
        (r#"{"SS":["b","","a"]}"#, r#"{"SS":["","a","b"]}"#),
        (r#"{"NS":["10","9.0","-1"]}"#, r#"{"NS":["-1","9","10"]}"#),
        (r#"{"BS":["Ag==","AQ=="]}"#, r#"{"BS":["AQ==","Ag=="]}"#),
    ];
    for (json, expected) in cases {
        assert_eq!(read(json).map(|value| to_json(&value)), Ok(expected.to_owned()), "{json}");
    }
}

#[test]
fn invalid_attribute_values_are_validation_errors() {
    let invalid = "One or more parameter values were invalid: ";
    let cases = [
        ("{}", "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes"),
        (
            r#"{"X":1,"S":null}"#,
            "Supplied AttributeValue is empty, must contain exactly one of the supported datatypes",
        ),
        (
            r#"{"S":"a","N":"1"}"#,
            "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported \
             datatypes",
        ),
        (r#"{"NULL":false}"#, &format!("{invalid}Null attribute value types must have the value of true")),
        (r#"{"SS":[]}"#, &format!("{invalid}An string set  may not be empty")),
        (r#"{"NS":[]}"#, &format!("{invalid}An number set  may not be empty")),
        (r#"{"BS":[]}"#, &format!("{invalid}Binary sets should not be empty")),
        (r#"{"SS":["a","b","a"]}"#, &format!("{invalid}Input collection [a, b, a] contains duplicates.")),
        (r#"{"NS":["1","1.0"]}"#, "Input collection contains duplicates"),
        (
            r#"{"BS":["AQ==","AQ=="]}"#,
            &format!("{invalid}Input collection [AQ==, AQ==]of type BS contains duplicates."),
        ),
        (r#"{"N":"xyz"}"#, "The parameter cannot be converted to a numeric value: xyz"),
        (r#"{"N":""}"#, "The parameter cannot be converted to a numeric value"),
        (r#"{"NS":["1","b"]}"#, "The parameter cannot be converted to a numeric value: b"),
        (
            r#"{"N":"123456789012345678901234567890123456789"}"#,
            "Attempting to store more than 38 significant digits in a Number",
        ),
        (
            r#"{"N":"1e126"}"#,
            "Number overflow. Attempting to store a number with magnitude larger than supported range",
        ),
        (
            r#"{"N":"1e-131"}"#,
            "Number underflow. Attempting to store a number with magnitude smaller than supported range",
        ),
    ];
    for (json, text) in cases {
        check_error(json, ErrorKind::Validation, text);
    }
}

#[test]
fn json_of_wrong_shape_is_serialization_error() {
    let cases = [
        (r#"{"S":1}"#, "NUMBER_VALUE cannot be converted to String"),
        (r#"{"S":1.5}"#, "DECIMAL_VALUE cannot be converted to String"),
        (r#"{"N":5}"#, "NUMBER_VALUE cannot be converted to String"),
        (r#"{"S":true}"#, "TRUE_VALUE cannot be converted to String"),
        (r#"{"SS":[false]}"#, "FALSE_VALUE cannot be converted to String"),
        (r#"{"NS":[null]}"#, "NULL_VALUE cannot be converted to String"),
        (r#"{"S":{}}"#, "Start of structure or map found where not expected"),
        (r#"{"S":[]}"#, "Unrecognized collection type class java.lang.String"),
        (r#"{"BOOL":1}"#, "NUMBER_VALUE cannot be converted to Boolean"),
        (r#"{"BOOL":"true"}"#, "Unexpected token received from parser"),
        (r#"{"BOOL":[]}"#, "Unrecognized collection type class java.lang.Boolean"),
        (r#"{"L":"a"}"#, "Unexpected field type"),
        (r#"{"L":{}}"#, "Start of structure or map found where not expected"),
        (r#"{"M":1}"#, "Unexpected field type"),
        (r#"{"M":[]}"#, "Unrecognized collection type class java.util.Map"),
        (r#"{"M":{"a":"b"}}"#, "Unexpected value type in payload"),
        (r#""a""#, "Unexpected value type in payload"),
        ("[]", "Unrecognized collection type class com.amazonaws.dynamodb.v20120810.AttributeValue"),
        (r#"{"B":1}"#, "only base-64-encoded strings are convertible to bytes"),
        (r#"{"B":{}}"#, "Start of structure or map found where not expected"),
        (r#"{"BS":[[]]}"#, "Unrecognized collection type class java.nio.ByteBuffer"),
        (r#"{"B":"AQI"}"#, "Base64 encoded length is expected a multiple of 4 bytes but found: 3"),
        (r#"{"B":"A€"}"#, "Invalid Base64 character: '€'"),
        (r#"{"B":"AQJ="}"#, "Invalid last non-pad Base64 character dectected"),
        (r#"{"B":"A==="}"#, "Invalid Base64 character: '='"),
    ];
    for (json, text) in cases {
        check_error(json, ErrorKind::Serialization, text);
    }
}

fn check_error(json: &str, kind: ErrorKind, text: &str) {
    let error = read(json).expect_err(json);
    assert_eq!((error.kind(), error.to_string().as_str()), (kind, text), "{json}");
}

#[test]
fn item_nested_beyond_32_levels_is_rejected() {
    let item = |depth| {
        let text = format!(r#"{{"a":{}}}"#, to_json(&arbitrary::nested_lists(depth)));
        let Some(Json::Object(json)) = Json::parse(text.as_bytes()) else { panic!("the item must be a JSON object") };
        item_from_json(&json)
    };
    assert_eq!(item(31), Ok(Item::from([("a".to_owned(), arbitrary::nested_lists(31))])));
    let error = item(32).unwrap_err();
    assert_eq!((error.clone(), error.kind()), (ValueError::NestedTooDeep, ErrorKind::Validation));
}

#[test]
fn lists_and_maps_both_count_toward_nesting_limit() {
    let nested = |kinds: &[(&str, &str)], levels: usize| {
        let wrap = |inner: String, (open, close): &(&str, &str)| format!("{open}{inner}{close}");
        read(&kinds.iter().cycle().take(levels).fold(r#"{"N":"1"}"#.to_owned(), wrap))
    };
    let (list, map) = ((r#"{"L":["#, "]}"), (r#"{"M":{"a":"#, "}}"));
    for kinds in [&[list][..], &[map], &[list, map], &[map, map, list]] {
        assert!(nested(kinds, 31).is_ok(), "{kinds:?}");
        assert_eq!(nested(kinds, 32), Err(ValueError::NestedTooDeep), "{kinds:?}");
    }
}

#[test]
fn attribute_name_length_is_checked_at_every_depth() {
    let named = |name: &str| format!(r#"{{"{name}":{{"S":""}}}}"#);
    for (bytes, expected) in
        [(0, Some(NameError::Empty)), (1, None), (65_535, None), (65_536, Some(NameError::TooLong))]
    {
        // Use two-byte characters to show that the limit counts bytes, not characters.
        let name = format!("{}{}", "é".repeat(bytes / 2), "n".repeat(bytes % 2));
        let map = format!(r#"{{"M":{}}}"#, named(&name));
        for value in [map.clone(), format!(r#"{{"L":[{{"NULL":true}},{map}]}}"#), format!(r#"{{"M":{{"a":{map}}}}}"#)] {
            assert_eq!(read(&value).err(), expected.map(ValueError::Name), "{bytes}");
        }
        let item = named(&name);
        let Some(Json::Object(item)) = Json::parse(item.as_bytes()) else { panic!("the item must be a JSON object") };
        assert_eq!(item_from_json(&item).err(), expected.map(ValueError::Name), "{bytes}");
    }
    assert_eq!(NameError::Empty.to_string(), "Empty attribute name");
    assert_eq!(
        NameError::TooLong.to_string(),
        "1 validation error detected: Attribute name is too large, must be less than 65536 bytes"
    );
}

#[test]
fn writing_corrupt_row_as_json_leaves_output_unchanged() {
    let mut encoding = crate::row::item_encoding(&Item::from([("a".to_owned(), Value::String("x".repeat(100)))]));
    encoding.push(0);
    let mut out = b"kept".to_vec();
    assert!(write_row_item_json(&encoding, &mut out).is_err());
    assert_eq!(out, b"kept");
}
