//! Writes items as Ion text. Names are always quoted, because unquoted `null`, `a.b` or `$10` would mean something
//! else. JSON's string escapes are also valid in Ion.
//!
//! ion-rs 1.2 is not used here, because it writes 24 control characters unescaped, and cannot read the result.

use base64::{Engine, engine::general_purpose::STANDARD};
use stator_item::{Item, Number, Value, json::write_string};

pub(crate) fn write_item(item: &Item, out: &mut Vec<u8>) {
    write_all("{", item, b'}', out, |(name, value), out| {
        write_symbol(name, out);
        out.push(b':');
        write_value(value, out);
    });
}

/// Writes a field name in single quotes. Ion also allows double quotes, but amazon.ion 0.15 then misreads `"$4"` as a
/// symbol ID.
fn write_symbol(name: &str, out: &mut Vec<u8>) {
    out.push(b'\'');
    for (index, part) in name.split('\'').enumerate() {
        if index > 0 {
            out.extend_from_slice(b"\\'");
        }
        let start = out.len();
        write_string(part, out);
        out.pop();
        out.remove(start);
    }
    out.push(b'\'');
}

/// Writes a value as Ion text. The recursion is bounded, because the item decoder has already recursed to the same
/// depth.
fn write_value(value: &Value, out: &mut Vec<u8>) {
    match value {
        Value::String(text) => write_string(text, out),
        Value::Number(number) => write_decimal(number, out),
        Value::Binary(bytes) => write_blob(bytes, out),
        Value::Bool(flag) => out.extend_from_slice(if *flag { b"true" } else { b"false" }),
        Value::Null => out.extend_from_slice(b"null"),
        Value::List(values) => write_all("[", values, b']', out, write_value),
        Value::Map(item) => write_item(item, out),
        Value::StringSet(set) => write_all("$dynamodb_SS::[", set, b']', out, |text, out| write_string(text, out)),
        Value::NumberSet(set) => write_all("$dynamodb_NS::[", set, b']', out, write_decimal),
        Value::BinarySet(set) => write_all("$dynamodb_BS::[", set, b']', out, |bytes, out| write_blob(bytes, out)),
        Value::Encoded(encoded) => write_value(&encoded.expand(), out),
    }
}

pub(crate) fn write_all<T>(
    open: &str,
    elements: impl IntoIterator<Item = T>,
    close: u8,
    out: &mut Vec<u8>,
    write: impl Fn(T, &mut Vec<u8>),
) {
    out.extend_from_slice(open.as_bytes());
    for (index, element) in elements.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(element, out);
    }
    out.push(close);
}

/// Writes a number as an Ion decimal, such as `1.`, `2.5` or `6d2`. A plain `1` would be an Ion integer, which DynamoDB
/// does not use.
fn write_decimal(number: &Number, out: &mut Vec<u8>) {
    match number.parts() {
        (is_negative, coefficient, exponent @ 1..) => {
            let sign = if is_negative { "-" } else { "" };
            out.extend_from_slice(format!("{sign}{coefficient}d{exponent}").as_bytes());
        }
        (_, _, exponent) => {
            number.write_text(out);
            out.extend((exponent == 0).then_some(b'.'));
        }
    }
}

fn write_blob(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b"{{");
    out.extend_from_slice(STANDARD.encode(bytes).as_bytes());
    out.extend_from_slice(b"}}");
}
