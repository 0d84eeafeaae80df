//! Quotes in CSV never merge rows silently.

use super::*;
use stator_item::Value::String as Text;

/// A regular expression for a field with the characters that need quotes.
const FIELD: &str = "[a\",\r\n é]{1,6}";

#[test]
fn text_after_a_closing_quote_ends_the_file_and_names_both_lines() {
    for line_end in ["\n", "\r\n", "\r"] {
        let text = ["s,v", "0,a", "1,\"x", "2,y", "3,\"z\"", "4,w"].join(line_end);
        let (entries, end) = read(csv(None), &text);
        let Next::Unreadable(Unreadable::Quoting(message)) = end else { panic!("{end:?}") };
        assert!(entries.len() == 1 && message.contains("quote in line 3,") && message.contains("quote in line 5."));
    }
    for text in ["s\n\"a\" \n", "s\n\"\"a\n", "\"s\"t\n", "s\n\"", "s\n\"a\"\""] {
        assert_eq!(outline(read(csv(None), text)), "!", "{text}");
    }
}

#[test]
fn a_stray_quote_is_found_in_rows_that_a_resumed_import_skips() {
    let reader = Reader::new(csv(None), Compression::None).skipping(5);
    assert_eq!(outline(read_all(reader, b"s\n\"a\"b\nc\n", || 1)), "!");
}

#[test]
fn a_quote_inside_an_unquoted_field_is_text() {
    assert_eq!(items(csv(None), "s\n5\" nail\n"), [item(r#"{"s":{"S":"5\" nail"}}"#)]);
}

#[test]
fn without_quoting_every_line_is_a_row() {
    let format = Format::Csv(Csv { delimiter: b'\t', has_quoting: false, header: None, types: Default::default() });
    let expected = [item(r#"{"s":{"S":"\"x"},"v":{"S":"1"}}"#), item(r#"{"s":{"S":"\"y\" z"},"v":{"S":"\""}}"#)];
    assert_eq!(items(format, "s\tv\n\"x\t1\n\"y\" z\t\""), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn quoted_fields_come_back_unchanged(rows in prop::collection::vec([FIELD, FIELD], 0..6)) {
        let quoted = |field: &String| format!("\"{}\"", field.replace('"', "\"\""));
        let lines: Vec<String> = rows.iter().map(|row| row.each_ref().map(quoted).join(",")).collect();
        let to_item = |[s, v]: [String; 2]| Item::from([("s".into(), Text(s)), ("v".into(), Text(v))]);
        let expected: Vec<Item> = rows.into_iter().map(to_item).collect();
        prop_assert_eq!(items(csv(Some(&["s", "v"])), &lines.join("\r\n")), expected);
    }
}
