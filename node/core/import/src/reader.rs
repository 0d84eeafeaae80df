//! One file, from its stored bytes to its records.

use crate::{
    compression::{Compression, Decompressor},
    csv::{Csv, Rows},
    dynamodb_json::{self, Layout},
    envelope::Container,
    ion,
    record::{Entry, Fault, Record, Unreadable},
    splitter::{Splitter, Syntax},
};
use md5::{Digest, Md5};
use stator_api::operation::RecordCondition;
use std::{io::ErrorKind, ops::Range};

/// The most text that one call of [`Reader::read`] looks at.
const PIECE_BYTES: usize = 32 << 10;
pub(crate) const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();

/// How records are written.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Format {
    /// `{"Item":{"pk":{"S":"a"}}}`
    DynamoDbJson,
    /// DynamoDB JSON as other tools write it. The API does not offer this format.
    TypedJson(Layout),
    /// `{Item:{pk:"a"}}`, as text.
    Ion,
    Csv(Csv),
    /// `{"pk":"a"}`: JSON Lines, or one list of objects.
    Json,
}

/// What comes next in a file.
#[derive(Clone, PartialEq, Debug)]
pub enum Next {
    Entry(Entry),
    /// No record has ended yet, and there is more to read in what was pushed.
    More,
    /// The next chunk is needed, or word that there is none.
    NeedsChunk,
    Ended,
    Unreadable(Unreadable),
}

/// Reads one file. Push a chunk whenever it asks for one.
pub struct Reader {
    decompressor: Decompressor,
    records: Records,
    piece: Vec<u8>,
    /// The text in `piece` that has not been looked at.
    unread: Range<usize>,
    text_bytes: u64,
    is_text_ended: bool,
    /// The MD5 of the stored bytes so far, and the one that the whole file must have.
    md5: Option<(Md5, [u8; 16])>,
    /// An error in the text, held back until the file's checksums are verified: damage often shows first as bad text,
    /// and then the records before it may be wrong too.
    text_error: Option<Unreadable>,
    /// `Ended` or `Unreadable`, which stay.
    end: Option<Next>,
}

struct Records {
    source: Source,
    allows_conditions: bool,
    skipped: u64,
    next: u64,
}

enum Source {
    Split(Box<Splitter>, Parse),
    Csv(Box<Rows>),
}

type Parse = fn(&str) -> Result<Option<Record>, Fault>;

impl Reader {
    pub fn new(format: Format, compression: Compression) -> Reader {
        let json_in =
            |container, parse: Parse| Source::Split(Box::new(Splitter::new(Syntax::JsonIn(container))), parse);
        let wrapped_item: Parse = |text| dynamodb_json::record(text).map(Some);
        let bare_item: Parse = |text| dynamodb_json::bare_item(text).map(Some);
        let source = match format {
            Format::DynamoDbJson => Source::Split(Box::new(Splitter::new(Syntax::Json)), wrapped_item),
            Format::TypedJson(Layout::Items) => json_in(Container::Sequence, bare_item),
            Format::TypedJson(Layout::WrappedItems) => json_in(Container::Sequence, wrapped_item),
            Format::TypedJson(Layout::ScanOutput) => json_in(Container::ScanPages, bare_item),
            Format::TypedJson(Layout::BatchWriteInput) => {
                json_in(Container::BatchRequests, |text| dynamodb_json::write_request(text).map(Some))
            }
            Format::Ion => Source::Split(Box::new(Splitter::new(Syntax::Ion)), ion::record),
            Format::Json => json_in(Container::Sequence, |text| ion::plain_json(text).map(Some)),
            Format::Csv(csv) => Source::Csv(Box::new(Rows::new(csv))),
        };
        let records = Records { source, allows_conditions: false, skipped: 0, next: 0 };
        let decompressor = Decompressor::new(compression);
        let piece = vec![0; PIECE_BYTES];
        Reader {
            decompressor,
            records,
            piece,
            unread: 0..0,
            text_bytes: 0,
            is_text_ended: false,
            md5: None,
            text_error: None,
            end: None,
        }
    }

    /// The file ends as [`Unreadable::Damaged`] unless its stored bytes have this MD5. Call it before the first push.
    pub fn with_md5(mut self, expected: [u8; 16]) -> Reader {
        self.md5 = Some((Md5::new(), expected));
        self
    }

    /// Records may have conditions, as those of bulk puts.
    pub fn with_conditions(mut self) -> Reader {
        self.records.allows_conditions = true;
        self
    }

    /// Passes over the first `count` records, which an earlier reader of the same bytes has given, without parsing them.
    pub fn skipping(mut self, count: u64) -> Reader {
        self.records.skipped = count;
        self
    }

    /// The next stored bytes. An empty chunk is the end of the file.
    pub fn push(&mut self, chunk: &[u8]) {
        if let Some((md5, _)) = &mut self.md5 {
            md5.update(chunk);
        }
        let stored = self.decompressor.stored_mut();
        stored.push(chunk);
        stored.is_ended |= chunk.is_empty();
    }

    /// One record at a time: a short row of CSV may become a large item.
    pub fn read(&mut self) -> Next {
        if let Some(end) = &self.end {
            return end.clone();
        }
        self.step().unwrap_or_else(|unreadable| self.end.insert(Next::Unreadable(unreadable)).clone())
    }

    /// How many of the stored bytes have been used.
    pub fn stored_bytes(&self) -> u64 {
        self.decompressor.stored().used
    }

    /// How many bytes they have become.
    pub fn text_bytes(&self) -> u64 {
        self.text_bytes
    }

    fn step(&mut self) -> Result<Next, Unreadable> {
        if let Some(error) = &self.text_error {
            let has_checksum = self.md5.is_some() || !matches!(self.decompressor, Decompressor::None(_));
            if self.is_text_ended || !has_checksum {
                return Err(error.clone());
            }
            self.unread = 0..0;
            return self.decompress();
        }
        let may_be_mark = self.text_bytes < BYTE_ORDER_MARK.len() as u64 && !self.is_text_ended;
        let entry = if !self.unread.is_empty() && !may_be_mark {
            let mut text = &self.piece[self.unread.clone()];
            let entry = self.records.next(&mut text);
            self.unread.start = self.unread.end - text.len();
            entry.unwrap_or_else(|error| {
                self.text_error = Some(error);
                None
            })
        } else if self.is_text_ended {
            self.end = Some(Next::Ended);
            self.records.last()?
        } else {
            return self.decompress();
        };
        Ok(entry.map_or(Next::More, Next::Entry))
    }

    fn decompress(&mut self) -> Result<Next, Unreadable> {
        // The first few bytes wait until it is known whether they are a byte order mark.
        let held = self.unread.len();
        let count = match self.decompressor.read(&mut self.piece[held..]) {
            Ok(count) => count,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Next::NeedsChunk),
            Err(error) => return Err(Unreadable::Damaged(error.to_string())),
        };
        if count == 0 && self.md5.take().is_some_and(|(md5, expected)| <[u8; 16]>::from(md5.finalize()) != expected) {
            return Err(Unreadable::Damaged(
                "The file does not have the MD5 that the export's manifest lists".to_owned(),
            ));
        }
        let has_mark = self.text_bytes == held as u64 && self.piece[..held + count].starts_with(BYTE_ORDER_MARK);
        self.unread = if has_mark { BYTE_ORDER_MARK.len() } else { 0 }..held + count;
        self.text_bytes += count as u64;
        self.is_text_ended = count == 0;
        Ok(Next::More)
    }
}

impl Records {
    /// Takes bytes off `text` up to the end of the next record.
    fn next(&mut self, text: &mut &[u8]) -> Result<Option<Entry>, Unreadable> {
        let is_wanted = self.next >= self.skipped;
        let record = match &mut self.source {
            Source::Csv(rows) => rows.next(text, is_wanted).transpose(),
            Source::Split(splitter, parse) => match splitter.next(text) {
                None => Ok(None),
                Some(text) if is_wanted => parsed(text, *parse),
                Some(text) => text.map(|_| Some(Record::default())),
            },
        };
        self.entry(record)
    }

    fn last(&mut self) -> Result<Option<Entry>, Unreadable> {
        let record = match &mut self.source {
            Source::Csv(rows) => rows.last(self.next >= self.skipped).transpose(),
            Source::Split(splitter, parse) => splitter.rest().map_or(Ok(None), |text| parsed(text, *parse)),
        };
        self.entry(record)
    }

    fn entry(&mut self, record: Result<Option<Record>, Fault>) -> Result<Option<Entry>, Unreadable> {
        let record = match record {
            Ok(None) => return Ok(None),
            Ok(Some(record)) if !self.allows_conditions && record.condition != RecordCondition::default() => {
                return Err(Unreadable::Text("Only the records of bulk puts may have conditions".to_owned()));
            }
            Ok(Some(record)) => Ok(record),
            Err(Fault::Invalid(text)) => Err(text),
            Err(Fault::Malformed(text)) => return Err(Unreadable::Text(text)),
            Err(Fault::Quoting(text)) => return Err(Unreadable::Quoting(text)),
        };
        let index = self.next;
        self.next += 1;
        Ok((index >= self.skipped).then_some(Entry { index, record }))
    }
}

fn parsed(text: Result<&[u8], Fault>, parse: Parse) -> Result<Option<Record>, Fault> {
    parse(std::str::from_utf8(text?).map_err(|_| Fault::malformed("A record is not text in UTF-8"))?)
}
