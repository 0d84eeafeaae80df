//! Encodes a range of a partition's items as one data file of an export.

use crate::{
    export::{FileError, ItemChange},
    state::export::{DataFile, ExportFormat},
};
use bytes::Bytes;
use md5::{Digest, Md5};
use stator_item::size::item_size_encoded;

/// Encodes exported items, or item changes in an incremental export, in the format of a data file.
pub trait Encoder: Send {
    /// Writes one item or item change. Returns `false` if it is left out of the export.
    fn write(&mut self, entry: &ItemChange) -> Result<bool, FileError>;

    /// Completes the file and returns its content.
    fn finish(self: Box<Self>) -> Result<Vec<u8>, FileError>;
}

/// Builds one data file. The file is full after a fixed amount of input, no matter how few items pass the export's
/// filter.
pub struct FileWriter {
    encoder: Box<dyn Encoder>,
    bytes_left: usize,
    items: u64,
    read_bytes: u64,
    last_key: Option<Bytes>,
}

/// A finished data file, with the progress that the export made by writing it.
pub struct EncodedFile {
    /// The content to upload.
    pub body: Bytes,
    /// The file's item count, size and MD5, for the manifest.
    pub file: DataFile,
    /// The total size in bytes of all item images that were read, by DynamoDB's item size rules.
    pub read_bytes: u64,
    /// The key of the last item that was read, or `None` if no item was read.
    pub last_key: Option<Bytes>,
}

impl FileWriter {
    /// Creates a writer that is full after `input_bytes_max` bytes of keys and encoded items.
    pub fn new(encoder: Box<dyn Encoder>, input_bytes_max: usize) -> FileWriter {
        FileWriter { encoder, bytes_left: input_bytes_max.max(1), items: 0, read_bytes: 0, last_key: None }
    }

    /// Consumes and encodes items or item changes until the data file is full or the iterator ends.
    pub fn write_entries(&mut self, entries: &mut impl Iterator<Item = ItemChange>) -> Result<(), FileError> {
        while self.bytes_left > 0
            && let Some(entry) = entries.next()
        {
            self.items += u64::from(self.encoder.write(&entry)?);
            self.bytes_left = self.bytes_left.saturating_sub(entry.key.len());
            for image in [&entry.old, &entry.new].into_iter().flatten() {
                self.bytes_left = self.bytes_left.saturating_sub(image.len());
                self.read_bytes += item_size_encoded(image)? as u64;
            }
            self.last_key = Some(entry.key);
        }
        Ok(())
    }

    /// Completes the data file.
    pub fn finish(self) -> Result<EncodedFile, FileError> {
        let body = Bytes::from(self.encoder.finish()?);
        let file = DataFile { items: self.items, bytes: body.len() as u64, md5: md5(&body) };
        Ok(EncodedFile { body, file, read_bytes: self.read_bytes, last_key: self.last_key })
    }
}

/// Returns the MD5 digest of `bytes`.
pub fn md5(bytes: &[u8]) -> [u8; 16] {
    Md5::digest(bytes).into()
}

/// Returns whether a data file stored by an earlier attempt has the same items as `ours`. The bytes may differ, because
/// another CPU or release may compress differently.
pub fn has_same_items(format: ExportFormat, stored: &[u8], ours: &[u8]) -> bool {
    match format {
        // A gzip stream ends with the CRC-32 and the length of the uncompressed data, and the decoder verifies both.
        ExportFormat::Json | ExportFormat::Ion => {
            stored.last_chunk::<8>() == ours.last_chunk::<8>()
                && std::io::copy(&mut flate2::read::GzDecoder::new(stored), &mut std::io::sink()).is_ok()
        }
        ExportFormat::Parquet => stored == ours,
    }
}
