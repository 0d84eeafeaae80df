//! The encoding of records in archive files. A *field* is a 4-byte big-endian length followed by that many bytes. An
//! absent image is an empty field.
//!
//! A row consists of the fields key and item. A change consists of an 8-byte timestamp and the fields key, old image
//! and new image. Decoding never panics, whatever the input.

use crate::archive::{FileError, ItemChange, Row, damaged};
use bytes::{Buf, Bytes};

const LENGTH_BYTES: usize = size_of::<u32>();

/// Appends the encoded rows of a base snapshot file to `out`.
pub fn encode_rows(rows: &[Row], out: &mut Vec<u8>) {
    out.reserve(rows.iter().map(|row| 2 * LENGTH_BYTES + row.key.len() + row.item.len()).sum::<usize>() + 64);
    for row in rows {
        put_field(&row.key, out);
        put_field(&row.item, out);
    }
}

/// Appends the encoded changes of a log segment to `out`.
pub fn encode_changes(changes: &[ItemChange], out: &mut Vec<u8>) {
    for change in changes {
        out.extend_from_slice(&change.at_ms.to_be_bytes());
        put_field(&change.key, out);
        put_field(change.old.as_deref().unwrap_or_default(), out);
        put_field(change.new.as_deref().unwrap_or_default(), out);
    }
}

/// Decodes rows and checks that they are in key order. The rows share the memory of `records`.
pub fn decode_rows(mut records: Bytes) -> Result<Vec<Row>, FileError> {
    let mut rows = Vec::new();
    while !records.is_empty() {
        rows.push(Row { key: take_field(&mut records)?, item: take_field(&mut records)? });
    }
    if rows.is_sorted_by(|row, next| row.key < next.key) { Ok(rows) } else { damaged("its rows are out of order") }
}

/// Decodes changes, which are in log order. The changes share the memory of `records`.
pub fn decode_changes(mut records: Bytes) -> Result<Vec<ItemChange>, FileError> {
    let mut changes = Vec::new();
    while !records.is_empty() {
        let at_ms = records.try_get_u64().or_else(damaged)?;
        let key = take_field(&mut records)?;
        let mut image = || take_field(&mut records).map(|image| Some(image).filter(|image| !image.is_empty()));
        changes.push(ItemChange { key, at_ms, old: image()?, new: image()? });
    }
    Ok(changes)
}

fn put_field(field: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(
        &u32::try_from(field.len()).expect("size limits keep keys and items below 4 GiB").to_be_bytes(),
    );
    out.extend_from_slice(field);
}

fn take_field(records: &mut Bytes) -> Result<Bytes, FileError> {
    let length = records.try_get_u32().or_else(damaged)? as usize;
    if length <= records.len() { Ok(records.split_to(length)) } else { damaged("it ends in the middle of a record") }
}
