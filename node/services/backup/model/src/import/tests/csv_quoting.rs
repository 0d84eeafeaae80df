//! Tests that misplaced quotes in CSV never merge rows silently.

use super::*;
use stator_item::Value::String as Text;

/// A regular expression that generates CSV fields from characters that need quoting.
const FIELD: &str = "[a\",\r\n é]{1,6}";

#[test]
fn text_after_closing_quote_aborts_file_and_reports_both_line_numbers() {
    for line_end in ["\n", "\r\n", "\r"] {
        let text = ["s,v", "0,a", "1,\"x", "2,y", "3,\"z\"", "4,w"].join(line_end);
        let (entries, end) = read(csv(None), &text);
        let ReadStep::Unreadable(FileReadError::Quoting(message)) = end else { panic!("{end:?}") };
        assert!(entries.len() == 1 && message.contains("quote in line 3,") && message.contains("quote in line 5."));
    }
    for text in ["s\n\"a\" \n", "s\n\"\"a\n", "\"s\"t\n", "s\n\"", "s\n\"a\"\""] {
        assert_eq!(outline(read(csv(None), text)), "!", "{text}");
    }
}

#[test]
fn text_after_closing_quote_is_detected_if_the_field_ends_with_a_quote_or_is_oversized() {
    for field in [r#""a"b""#, r#""a"b"""#, r#""" """#, &format!("\"{}\"b", "a".repeat(2 << 20))] {
        let end = read_stored(csv(None), Compression::None, format!("s\n{field}\nc\n").as_bytes()).1;
        assert!(matches!(end, ReadStep::Unreadable(FileReadError::Quoting(_))), "{field:.20}");
    }
}

#[test]
fn second_byte_order_mark_is_part_of_the_first_field() {
    assert_eq!(items(csv(Some(&["s"])), "\u{feff}\u{feff}a"), [item(r#"{"s":{"S":"\ufeffa"}}"#)]);
}

#[test]
fn stray_quote_is_detected_in_rows_skipped_by_a_resumed_import() {
    let reader = Reader::new(csv(None), Compression::None).skipping(5);
    assert_eq!(outline(read_all(reader, b"s\n\"a\"b\nc\n", || 1)), "!");
}

#[test]
fn quote_inside_unquoted_field_is_kept_literally() {
    assert_eq!(items(csv(None), "s\n5\" nail\n"), [item(r#"{"s":{"S":"5\" nail"}}"#)]);
}

#[test]
fn every_csv_line_is_a_row_if_quoting_is_disabled() {
    let format =
        Format::Csv(CsvOptions { delimiter: b'\t', has_quoting: false, header: None, types: Default::default() });
    let expected = [item(r#"{"s":{"S":"\"x"},"v":{"S":"1"}}"#), item(r#"{"s":{"S":"\"y\" z"},"v":{"S":"\""}}"#)];
    assert_eq!(items(format, "s\tv\n\"x\t1\n\"y\" z\t\""), expected);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn quoted_csv_fields_round_trip(rows in prop::collection::vec([FIELD, FIELD], 0..6)) {
        let quoted = |field: &String| format!("\"{}\"", field.replace('"', "\"\""));
        let lines: Vec<String> = rows.iter().map(|row| row.each_ref().map(quoted).join(",")).collect();
        let to_item = |[s, v]: [String; 2]| Item::from([("s".into(), Text(s)), ("v".into(), Text(v))]);
        let expected: Vec<Item> = rows.into_iter().map(to_item).collect();
        prop_assert_eq!(items(csv(Some(&["s", "v"])), &lines.join("\r\n")), expected);
    }
}
