//! What a file is, by how it begins. For people at a command line: the API is always told.

mod typed_json;

use crate::{Compression, Csv, Format, compression::Decompressor, reader::BYTE_ORDER_MARK};
use std::collections::BTreeMap;

/// So much text is looked at.
const SAMPLE_BYTES: usize = 4_096;

pub fn guess_compression(beginning: &[u8]) -> Compression {
    match beginning {
        [0x1f, 0x8b, ..] => Compression::Gzip,
        [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Compression::Zstd,
        _ => Compression::None,
    }
}

/// By the first stored bytes, which are the whole file if `is_whole`. `None`: more are needed. Of CSV only the delimiter is guessed.
pub fn guess_format(beginning: &[u8], is_whole: bool, compression: Compression) -> Option<Format> {
    let mut decompressor = Decompressor::new(compression);
    decompressor.stored_mut().push(beginning);
    decompressor.stored_mut().is_ended = is_whole;
    let (mut sample, mut length) = ([0; SAMPLE_BYTES], 0);
    while length < SAMPLE_BYTES {
        match decompressor.read(&mut sample[length..]) {
            Ok(count @ 1..) => length += count,
            Err(error) if error.kind() == std::io::ErrorKind::WouldBlock => return None,
            // Whoever reads the file is told of its damage.
            Ok(_) | Err(_) => break,
        }
    }
    let text = &sample[..length];
    Some(of_text(text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text)))
}

fn of_text(text: &[u8]) -> Format {
    let dense: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    let begins = |beginnings: &[&str]| beginnings.iter().any(|beginning| dense.starts_with(beginning.as_bytes()));
    if begins(&["$ion_", "{Item:", "{'Item':"]) {
        return Format::Ion;
    }
    if let Some(format) = typed_json::guess(text) {
        return format;
    }
    if begins(&[r#"{"Item":{"#]) {
        return Format::DynamoDbJson;
    }
    if begins(&["{", "[{", "[]"]) {
        return Format::Json;
    }
    let header = text.trim_ascii_start().split(|byte| *byte == b'\n').next().unwrap_or_default();
    // Of equals the last wins. Colons and spaces are in too many names to be guessed.
    let most = b"|;\t,".iter().max_by_key(|delimiter| header.iter().filter(|byte| byte == delimiter).count());
    Format::Csv(Csv {
        delimiter: most.copied().unwrap_or(b','),
        has_quoting: true,
        header: None,
        types: BTreeMap::new(),
    })
}
