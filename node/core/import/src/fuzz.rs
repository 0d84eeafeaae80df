//! All readers as one function of bytes, for fuzzing and tests.

use crate::{Csv, Entry, Format, Layout, Next, Reader, guess_compression, guess_format, manifest::Manifest};
use stator_item::KeyType;

/// A bomb is read no further.
const TEXT_BYTES_MAX: u64 = 64 << 20;
const ENTRIES_MAX: usize = 1_000;

/// Pushes a file in chunks of the given sizes, and returns its records and how it ends.
pub fn read_all(mut reader: Reader, mut stored: &[u8], mut sizes: impl FnMut() -> usize) -> (Vec<Entry>, Next) {
    let mut entries = Vec::new();
    loop {
        match reader.read() {
            Next::Entry(entry) if entries.len() < ENTRIES_MAX => entries.push(entry),
            Next::More if reader.text_bytes() < TEXT_BYTES_MAX => {}
            Next::NeedsChunk => {
                let (chunk, behind) = stored.split_at(sizes().max(1).min(stored.len()));
                reader.push(chunk);
                stored = behind;
            }
            end => return (entries, end),
        }
    }
}

/// Every format, with each option that changes the parser's path.
pub(crate) fn formats() -> impl Iterator<Item = Format> {
    let csv = |has_quoting| {
        let types = [("n".to_owned(), KeyType::Number), ("b".to_owned(), KeyType::Binary)].into();
        Format::Csv(Csv { delimiter: b',', has_quoting, header: None, types })
    };
    let layouts = [Layout::Items, Layout::WrappedItems, Layout::ScanOutput, Layout::BatchWriteInput];
    let others = [Format::DynamoDbJson, Format::Ion, Format::Json, csv(true), csv(false)];
    others.into_iter().chain(layouts.map(Format::TypedJson))
}

/// Reads the first line as an export's summary, and the rest as its list of files.
fn read_manifest(bytes: &[u8]) {
    let (summary, files) = bytes.split_at(memchr::memchr(b'\n', bytes).unwrap_or(bytes.len()));
    let metadata = [("manifest-summary.json", summary.to_vec()), ("manifest-files.json", files.to_vec())].into();
    if let Ok(Some(manifest)) = Manifest::parse(&metadata) {
        let is_complete = manifest.check_listing([("a.gz", 1)].into_iter()).is_ok();
        assert!(!is_complete || manifest.file("a.gz").is_some());
    }
}

/// Reads a file in each format, whole and in small chunks, and panics if that makes a difference.
pub fn read_any(stored: &[u8]) {
    let compression = guess_compression(stored);
    assert!(guess_format(stored, true, compression).is_some(), "a whole file is enough for a guess");
    for format in formats() {
        let reader = || Reader::new(format.clone(), compression).with_conditions();
        assert_eq!(read_all(reader(), stored, || usize::MAX), read_all(reader(), stored, || 7), "{format:?}");
    }
    let reader = Reader::new(Format::Json, compression).with_md5([0; 16]);
    assert_ne!(read_all(reader, stored, || 7).1, Next::Ended, "the MD5 is wrong");
    read_manifest(stored);
}
