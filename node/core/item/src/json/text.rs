//! Appends JSON strings and base64 strings to a byte buffer.

use crate::{
    plain::is_plain,
    row::{RowError, view::utf8},
};
use base64::{Engine, engine::general_purpose::STANDARD};

/// Chunk size for scanning a string that may need escaping. Chunks with nothing to escape are copied in bulk.
const CHUNK_BYTES: usize = 64;

/// A string to write as JSON. `Plain` is ASCII that needs no escaping, and `Other` is any other UTF-8.
#[derive(Clone, Copy)]
pub(super) enum Text<'a> {
    Plain(&'a [u8]),
    Other(&'a str),
}

impl<'a> Text<'a> {
    /// Wraps the bytes of a stored string. Fails if they are not valid UTF-8.
    pub(super) fn stored(bytes: &'a [u8]) -> Result<Text<'a>, RowError> {
        if is_plain(bytes) { Ok(Text::Plain(bytes)) } else { utf8(bytes).map(Text::Other) }
    }
}

impl<'a> From<&'a str> for Text<'a> {
    fn from(text: &'a str) -> Text<'a> {
        if is_plain(text.as_bytes()) { Text::Plain(text.as_bytes()) } else { Text::Other(text) }
    }
}

/// Appends a JSON string, quotes included.
pub fn write_string(text: &str, out: &mut Vec<u8>) {
    write_text(text.into(), out);
}

/// Like [`write_string`], for a string that has already been checked for characters that need escaping.
pub(super) fn write_text(text: Text<'_>, out: &mut Vec<u8>) {
    write_text_between(b"\"", text, b"\"", out);
}

/// Appends `before`, the escaped text and `after`. The caller includes the quotes in `before` and `after`. The function
/// is inlined so that each of these constants is copied in one operation.
#[inline(always)]
pub(super) fn write_text_between(before: &[u8], text: Text<'_>, after: &[u8], out: &mut Vec<u8>) {
    match text {
        Text::Plain(text) => {
            out.extend_from_slice(before);
            out.extend_from_slice(text);
        }
        Text::Other(text) => {
            out.extend_from_slice(before);
            write_escaped_text(text.as_bytes(), out);
        }
    }
    out.extend_from_slice(after);
}

fn write_escaped_text(text: &[u8], out: &mut Vec<u8>) {
    let mut copied = 0;
    for (number, chunk) in text.chunks(CHUNK_BYTES).enumerate() {
        if chunk.iter().fold(false, |any, byte| any | needs_escape(*byte)) {
            let begin = number * CHUNK_BYTES;
            out.extend_from_slice(&text[copied..begin]);
            chunk.iter().for_each(|byte| write_escaped(*byte, out));
            copied = begin + chunk.len();
        }
    }
    out.extend_from_slice(&text[copied..]);
}

fn needs_escape(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\')
}

fn write_escaped(byte: u8, out: &mut Vec<u8>) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    match byte {
        b'"' => out.extend_from_slice(b"\\\""),
        b'\\' => out.extend_from_slice(b"\\\\"),
        0x08 => out.extend_from_slice(b"\\b"),
        0x0c => out.extend_from_slice(b"\\f"),
        b'\n' => out.extend_from_slice(b"\\n"),
        b'\r' => out.extend_from_slice(b"\\r"),
        b'\t' => out.extend_from_slice(b"\\t"),
        0..0x20 => {
            out.extend_from_slice(b"\\u00");
            out.extend_from_slice(&[HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]);
        }
        _ => out.push(byte),
    }
}

/// Appends `bytes` as a base64 JSON string, including the quotes.
pub(super) fn write_base64(bytes: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    let start = out.len();
    out.resize(start + bytes.len().div_ceil(3) * 4, 0);
    STANDARD
        .encode_slice(bytes, &mut out[start..])
        .expect("the buffer has four bytes for every three input bytes, rounded up");
    out.push(b'"');
}
