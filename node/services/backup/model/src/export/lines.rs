//! Encodes data files in DynamoDB JSON and in Ion: one line per item, compressed with gzip.

use crate::{
    export::{Encoder, FileError, ItemChange, filter::Filter, ion},
    state::export::{Export, ExportFormat, ExportView},
};
use flate2::{Compression, write::GzEncoder};
use stator_item::{
    Item,
    json::write_row_item_json,
    row::{decode_item, get_item_attribute, item_encoding},
};
use std::io::Write;

/// Lines are passed to the compressor in chunks of about this size.
const CHUNK_BYTES: usize = 64 << 10;
/// The gzip compression level. It is much faster than the default of 6, and the files are only slightly larger.
const GZIP_LEVEL: u32 = 2;

/// Encodes one data file in DynamoDB JSON or Ion.
pub struct LinesEncoder {
    is_ion: bool,
    /// The item images (new, or new and old) that an incremental export includes. `None` for a full export.
    view: Option<ExportView>,
    key_names: Vec<String>,
    filter: Filter,
    buffer: Vec<u8>,
    gzip: GzEncoder<Vec<u8>>,
}

impl LinesEncoder {
    /// Starts a data file of the export. Fails if the export's filter cannot be parsed.
    pub fn new(export: &Export) -> Result<LinesEncoder, FileError> {
        let Export { request, key, .. } = export;
        Ok(LinesEncoder {
            is_ion: request.format == ExportFormat::Ion,
            view: request.incremental.map(|incremental| incremental.view),
            key_names: std::iter::once(&key.hash).chain(&key.range).map(|part| part.name.clone()).collect(),
            filter: request.filter.as_ref().map(Filter::parse).transpose()?.unwrap_or_default(),
            buffer: Vec::new(),
            gzip: GzEncoder::new(Vec::new(), Compression::new(GZIP_LEVEL)),
        })
    }

    fn write_literal(&mut self, json: &str, ion: &str) {
        self.buffer.extend_from_slice(if self.is_ion { ion } else { json }.as_bytes());
    }

    fn write_item(&mut self, encoded_item: &[u8]) -> Result<(), FileError> {
        match self.is_ion {
            true => ion::write_item(&decode_item(encoded_item)?, &mut self.buffer),
            false => write_row_item_json(encoded_item, &mut self.buffer)?,
        }
        Ok(())
    }

    fn write_full_line(&mut self, encoded_item: &[u8]) -> Result<(), FileError> {
        self.write_literal("{\"Item\":", "$ion_1_0 {Item:");
        self.write_item(&self.filter.project(encoded_item)?)?;
        self.write_literal("}\n", "}\n");
        Ok(())
    }

    /// Writes one item change as a line of an incremental export. The key attributes are read from `key_source`, which
    /// is the item's old or new image.
    fn write_incremental_line(
        &mut self,
        entry: &ItemChange,
        key_source: &[u8],
        view: ExportView,
    ) -> Result<(), FileError> {
        let mut keys = Item::new();
        for name in &self.key_names {
            keys.extend(get_item_attribute(key_source, name)?.map(|value| (name.clone(), value)));
        }
        let (keys, written_us) = (item_encoding(&keys), entry.at_ms.saturating_mul(1_000));
        if self.is_ion {
            self.buffer.extend_from_slice(b"$ion_1_0 {Record:{Keys:");
            self.write_item(&keys)?;
            write!(self.buffer, ",Metadata:{{WriteTimestampMicros:{written_us}.}}")?;
        } else {
            write!(self.buffer, r#"{{"Metadata":{{"WriteTimestampMicros":{{"N":"{written_us}"}}}},"Keys":"#)?;
            self.write_item(&keys)?;
        }
        if let Some(old) = entry.old.as_ref().filter(|_| view == ExportView::NewAndOldImages) {
            self.write_literal(",\"OldImage\":", ",OldImage:");
            self.write_item(&self.filter.project(old)?)?;
        }
        if let Some(new) = &entry.new {
            self.write_literal(",\"NewImage\":", ",NewImage:");
            self.write_item(&self.filter.project(new)?)?;
        }
        self.write_literal("}\n", "}}\n");
        Ok(())
    }

    fn compress(&mut self) -> Result<(), FileError> {
        self.gzip.write_all(&escape_line_ends(&self.buffer))?;
        self.buffer.clear();
        Ok(())
    }
}

impl Encoder for LinesEncoder {
    /// Writes the item change if its old or new image passes the filter, so that readers also learn of an item that no
    /// longer matches.
    fn write(&mut self, entry: &ItemChange) -> Result<bool, FileError> {
        // Skip unchanged items. Comparing bytes is enough, because equal items have equal encodings.
        if entry.old == entry.new {
            return Ok(false);
        }
        for image in [&entry.new, &entry.old].into_iter().flatten() {
            if self.filter.matches(image)? {
                match self.view {
                    None => self.write_full_line(image)?,
                    Some(view) => self.write_incremental_line(entry, image, view)?,
                }
                if self.buffer.len() >= CHUNK_BYTES {
                    self.compress()?;
                }
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Completes the file. Even a file without lines is a valid gzip stream, because DuckDB rejects zero-byte files.
    fn finish(mut self: Box<Self>) -> Result<Vec<u8>, FileError> {
        self.compress()?;
        Ok(self.gzip.finish()?)
    }
}

/// Escapes U+0085, U+2028 and U+2029, which can only occur inside strings. Many readers use Python's `splitlines`,
/// which treats these characters as line breaks.
fn escape_line_ends(lines: &[u8]) -> std::borrow::Cow<'_, [u8]> {
    if lines.is_ascii() {
        return lines.into();
    }
    let (mut escaped, mut rest) = (Vec::with_capacity(lines.len()), lines);
    while let Some(position) = rest.iter().position(|byte| matches!(byte, 0xc2 | 0xe2)) {
        let (written, length): (&[u8], _) = match &rest[position..] {
            [0xc2, 0x85, ..] => (b"\\u0085", 2),
            [0xe2, 0x80, 0xa8, ..] => (b"\\u2028", 3),
            [0xe2, 0x80, 0xa9, ..] => (b"\\u2029", 3),
            _ => (&rest[position..=position], 1),
        };
        escaped.extend_from_slice(&rest[..position]);
        escaped.extend_from_slice(written);
        rest = &rest[position + length..];
    }
    escaped.extend_from_slice(rest);
    escaped.into()
}
