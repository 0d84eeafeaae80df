//! Tests the cases in which ion-rs alone would not give DynamoDB's result.

use super::*;

#[track_caller]
fn assert_reads_as(ion: &str, json: &str) {
    assert_eq!(items(Format::Ion, &format!("{{Item:{ion}}}")), [item(json)]);
}

#[test]
fn ion_decimals_are_exact_over_the_whole_range() {
    let nines = "9".repeat(38);
    for text in [&format!("-{nines}d88"), &format!("0.{nines}"), &format!("{nines}000."), "1d-130", "-0.", "1_0.50"] {
        let number = text.replace('d', "e").replace('_', "");
        assert_reads_as(&format!("{{n:{text}}}"), &format!(r#"{{"n":{{"N":"{number}"}}}}"#));
    }
}

#[test]
fn repeated_attribute_has_its_last_value_in_ion_and_plain_json() {
    assert_reads_as("{a:1.,a:2.}", r#"{"a":{"N":"2"}}"#);
    assert_eq!(items(Format::Json, r#"{"a":1,"a":2}"#), [item(r#"{"a":{"N":"2"}}"#)]);
}

#[test]
fn ion_comment_may_directly_follow_a_number_or_a_keyword() {
    assert_reads_as("{a:1./* ( */,b:true// (\n}", r#"{"a":{"N":"1"},"b":{"BOOL":true}}"#);
}

#[test]
fn ion_blob_may_have_a_line_break_inside_its_padding() {
    assert_reads_as("{b:{{AA=\n=}}}", r#"{"b":{"B":"AA=="}}"#);
}

#[test]
fn ion_names_and_strings_that_resemble_refused_tokens_are_read() {
    let json = r#"{"$4":{"S":"(::"},"$5":{"S":"\\Ux😀"},"$1a":{"S":"/*"},"$ion_1_0":{"NULL":true}}"#;
    assert_reads_as(r#"{"$4":"(::",'$5':"\\Ux\U0001F600",$1a:"/*",$ion_1_0:null}"#, json);
}

#[test]
fn ion_set_of_blobs_is_read_at_the_deepest_level() {
    let nested = |maps| format!("{{Item:{}$dynamodb_BS::[{{{{AA==}}}}]{}}}", "{a:".repeat(maps), "}".repeat(maps));
    assert_eq!(outline(read(Format::Ion, &(nested(33) + &nested(32)))), "x.");
}

#[test]
fn plain_json_is_not_read_as_ion() {
    assert_eq!(items(Format::Json, r#"{"n":1.5e3}"#), [item(r#"{"n":{"N":"1500"}}"#)]);
    let nested = |lists| format!(r#"{{"a":{}1{}}}"#, "[".repeat(lists), "]".repeat(lists));
    assert_eq!(outline(read(Format::Json, &(nested(31) + &nested(32) + &nested(200) + r#"{"n":1.}"#))), ".xx!");
}
