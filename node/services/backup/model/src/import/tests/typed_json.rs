//! Tests the detection and parsing of DynamoDB JSON in the layouts that other tools write.

use super::*;

const ITEM: &str = r#"{"Id":{"N":"101"},"s":{"S":"]}\""},"t":{"BOOL":true}}"#;

/// Sample files of each layout. Each has two items, for which `ITEM` is the placeholder.
const FILES: [(Layout, &str); 8] = [
    (Layout::Items, "ITEM\nITEM"),
    (Layout::Items, "[ITEM, ITEM]"),
    (Layout::WrappedItems, r#"[{"Item":ITEM},{"Item":ITEM}]"#),
    (Layout::ScanOutput, r#"{"Items":[ITEM,ITEM],"Count":2,"ConsumedCapacity":null,"NextToken":null}"#),
    (Layout::ScanOutput, r#"{ "Count": 2, "ConsumedCapacity": {"TableName": "\"["}, "Items": [ ITEM, ITEM ] }"#),
    (Layout::ScanOutput, r#"{"Items":[],"LastEvaluatedKey":ITEM} {"Items":[ITEM,ITEM]}"#),
    (Layout::BatchWriteInput, r#"{"t":[{"PutRequest":{"Item":ITEM}},{"PutRequest":{"Item":ITEM}}]}"#),
    (
        Layout::BatchWriteInput,
        r#"{"RequestItems":{"t":[{"PutRequest":{"Item":ITEM}},{"PutRequest":{"Item":ITEM}}]},
            "ReturnConsumedCapacity":"NONE"}"#,
    ),
];

fn guessed(text: &str) -> Format {
    guess_format(text.as_bytes(), true, Compression::None).expect("detection succeeds on a complete file")
}

#[test]
fn each_dynamodb_json_file_layout_is_detected_and_read() {
    // The second test item is longer than the sample that format detection examines.
    for one in [ITEM.to_owned(), format!(r#"{{"Id":{{"S":"{}"}}}}"#, "a".repeat(5_000))] {
        for (layout, text) in FILES {
            let text = text.replace("ITEM", &one);
            assert_eq!(guessed(&text), Format::TypedJson(layout), "{text}");
            assert_eq!(items(Format::TypedJson(layout), &text), [item(&one), item(&one)], "{text}");
        }
    }
}

#[test]
fn format_detection_is_not_misled_by_an_attribute_named_like_a_wrapper_field_or_type_descriptor() {
    for (text, format) in [
        (r#"{"Item":{"S":"soap"},"id":{"N":"1"}}"#, Format::TypedJson(Layout::Items)),
        (r#"{"Items":{"L":[]},"Count":{"N":"1"}}"#, Format::TypedJson(Layout::Items)),
        (r#"{"Item":{"S":{"S":"a"}}}"#, Format::DynamoDbJson),
        (r#"{"stock":{"M":4},"id":"a"}"#, Format::Json),
        (r#"{"stock":{"S":"3","M":"4"}}"#, Format::Json),
        (r#"{"Items":[{"name":"soap"}],"Count":1}"#, Format::Json),
        (r#"{"Items":[],"id":"a"}"#, Format::Json),
        (r#"[{"Item":{"name":"soap"},"id":"a"}]"#, Format::Json),
    ] {
        assert_eq!(guessed(text), format, "{text}");
    }
}

#[test]
fn json_document_truncated_at_any_byte_is_an_error() {
    let documents = FILES[1..].iter().map(|(layout, text)| (Format::TypedJson(*layout), text.replace("ITEM", ITEM)));
    for (format, text) in documents.chain([(Format::Json, r#"[{"a":1}, {"a":2}]"#.to_owned())]) {
        for length in 1..text.len() {
            let end = read_stored(format.clone(), Compression::None, &text.as_bytes()[..length]).1;
            assert_ne!(end, ReadStep::Ended, "{}", &text[..length]);
        }
    }
}

#[test]
fn json_document_is_rejected_if_importing_it_would_silently_miss_items() {
    const PUT: &str = r#"{"PutRequest":{"Item":ITEM}}"#;
    for (layout, text, expected) in [
        (Layout::ScanOutput, r#"{"Items":[ITEM],"NextToken":"abc"}"#, ".!"),
        (Layout::ScanOutput, r#"{"LastEvaluatedKey":ITEM,"Items":[ITEM]}"#, ".!"),
        (Layout::ScanOutput, r#"{"Items":[ITEM],"More":[ITEM]}"#, ".!"),
        (Layout::ScanOutput, r#"{"Items":[ITEM]} {"Count":1}"#, ".!"),
        (Layout::ScanOutput, r#"{"Items":[ITEM]} [ITEM]"#, ".!"),
        (Layout::BatchWriteInput, r#"{"t":[PUT],"u":[PUT]}"#, ".!"),
        (Layout::BatchWriteInput, r#"{"t":[PUT],"u":PUT}"#, ".!"),
        (Layout::BatchWriteInput, r#"{"t":[PUT]} {"t":[PUT]}"#, ".."),
        (Layout::BatchWriteInput, r#"{"t":[{"DeleteRequest":{"Key":ITEM}},PUT]}"#, "x."),
        (Layout::BatchWriteInput, r#"{"t":[ITEM]}"#, "!"),
    ] {
        let text = text.replace("PUT", PUT).replace("ITEM", ITEM);
        assert_eq!(outline(read(Format::TypedJson(layout), &text)), expected, "{text}");
    }
}
