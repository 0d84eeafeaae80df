//! Writes an encoded item as DynamoDB JSON without decoding it into values first. This is the hot path of reads.

use super::{
    text::{Text, write_base64, write_text},
    write::{BS, Comma, NS, SS, write_b, write_bool, write_n, write_name, write_null, write_number, write_s},
};
use crate::row::{
    DECODED_LEVELS_MAX, RowError,
    decode::one_level_less,
    decode_item,
    view::{Attributes, Elements, Reader, View, utf8},
};

/// Appends an encoded item as DynamoDB JSON, with the same output as `write_item_json` for the decoded item. On an
/// error, `out` is restored to its original length.
///
/// Strings tagged as plain (needing no escapes) are not checked again. The encoder has checked them, and a second check
/// would be almost half of the work.
pub fn write_row_item_json(encoded_item: &[u8], out: &mut Vec<u8>) -> Result<(), RowError> {
    let start = out.len();
    let written = Attributes::of(encoded_item).and_then(|attributes| write_map(attributes, out, DECODED_LEVELS_MAX));
    written.map_err(|error| {
        out.truncate(start);
        // If the row has several defects, report the first one, as the other decoders do.
        decode_item(encoded_item).err().unwrap_or(error)
    })
}

fn write_map(mut attributes: Attributes<'_>, out: &mut Vec<u8>, levels_left: usize) -> Result<(), RowError> {
    out.push(b'{');
    let mut comma = Comma::default();
    while let Some((name, reader)) = attributes.next()? {
        comma.write(out);
        write_name(Text::stored(name)?, out);
        write_value(reader, out, levels_left)?;
    }
    out.push(b'}');
    Ok(())
}

fn write_value(reader: &mut Reader<'_>, out: &mut Vec<u8>, levels_left: usize) -> Result<(), RowError> {
    match reader.value()? {
        View::PlainString(text) => write_s(Text::Plain(text), out),
        View::String(text) => write_s(Text::Other(utf8(text)?), out),
        View::Number(number) => write_n(&number, out),
        View::Binary(bytes) => write_b(bytes, out),
        View::Bool(value) => write_bool(value, out),
        View::Null => write_null(out),
        View::List(elements) => write_list(elements, out, one_level_less(levels_left)?)?,
        View::Map(attributes) => {
            out.extend_from_slice(b"{\"M\":");
            write_map(attributes, out, one_level_less(levels_left)?)?;
            out.push(b'}');
        }
        View::StringSet(elements) => {
            write_set(SS, elements, out, (|reader| reader.text(), |text, out| write_text(text.into(), out)))?
        }
        View::NumberSet(elements) => {
            write_set(NS, elements, out, (|reader| reader.number(), |number, out| write_number(&number, out)))?;
        }
        View::BinarySet(elements) => write_set(BS, elements, out, (|reader| reader.bytes(), write_base64))?,
    }
    Ok(())
}

fn write_list(mut elements: Elements<'_>, out: &mut Vec<u8>, levels_left: usize) -> Result<(), RowError> {
    out.extend_from_slice(b"{\"L\":[");
    let mut comma = Comma::default();
    while let Some(reader) = elements.next()? {
        comma.write(out);
        write_value(reader, out, levels_left)?;
    }
    out.extend_from_slice(b"]}");
    Ok(())
}

fn write_set<'a, T: PartialOrd + Copy>(
    open: &[u8],
    elements: Elements<'a>,
    out: &mut Vec<u8>,
    (read, write): (impl Fn(&mut Reader<'a>) -> Result<T, RowError>, impl Fn(T, &mut Vec<u8>)),
) -> Result<(), RowError> {
    out.extend_from_slice(open);
    let mut comma = Comma::default();
    elements.for_each_of_set(read, |element| {
        comma.write(out);
        write(element, out);
    })?;
    out.extend_from_slice(b"]}");
    Ok(())
}
