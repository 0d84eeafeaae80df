//! Items as Ion text. Names are always in quotes, as `null`, `a.b` or `$10` would mean something else without; JSON's escapes are Ion's too.

use base64::{Engine, engine::general_purpose::STANDARD};
use stator_item::{Item, Number, Value, json::write_string};

pub(crate) fn write_item(item: &Item, out: &mut Vec<u8>) {
    write_all("{", item, b'}', out, |(name, value), out| {
        write_symbol(name, out);
        out.push(b':');
        write_value(value, out);
    });
}

/// In single quotes. Ion also allows double ones, but then amazon.ion 0.15 takes `"$4"` for the number of a symbol.
fn write_symbol(name: &str, out: &mut Vec<u8>) {
    out.push(b'\'');
    for (place, part) in name.split('\'').enumerate() {
        if place > 0 {
            out.extend_from_slice(b"\\'");
        }
        let start = out.len();
        write_string(part, out);
        out.pop();
        out.remove(start);
    }
    out.push(b'\'');
}

/// Recurses as deep as the decoder of items has.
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
    for (place, element) in elements.into_iter().enumerate() {
        if place > 0 {
            out.push(b',');
        }
        write(element, out);
    }
    out.push(close);
}

/// `1.`, `2.5`, `6d2`: never `1`, which is an integer, and no type of DynamoDB's.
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
