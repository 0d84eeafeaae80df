//! Splits CSV into rows and fields with csv-core.
//!
//! Only a delimiter or a line break may follow a closing quote (RFC 4180). This module enforces that, because csv-core
//! treats a stray quote as the start of a field, and merges all rows up to the next quote into it. A quote inside an
//! unquoted field is harmless, and is treated as an ordinary character. Lines end with LF, CRLF or CR. Empty lines are
//! skipped.

use crate::import::record::ParseError;
use csv_core::{ReadFieldResult, Reader, ReaderBuilder};

/// The maximum total size of a row's fields. It exceeds the size of the largest item in base64.
const ROW_BYTES_MAX: usize = 1 << 20;
const COLUMNS_MAX: usize = 16_384;

/// The part that has been read of a field that begins with a quote.
struct QuotedField {
    first_line: u64,
    /// The length in the file.
    raw_bytes: usize,
    /// The length that the field's text has when it is quoted correctly.
    expected_bytes: usize,
    ends_with_quote: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    RowStart,
    FieldStart,
    InField,
}

pub(super) struct Fields {
    reader: Reader,
    has_quoting: bool,
    position: Position,
    quoted: Option<QuotedField>,
    /// The concatenated fields of the current row, without their quotes. `ends` holds the end offset of each field.
    text: Vec<u8>,
    ends: Vec<usize>,
    is_too_large: bool,
    /// The current line number, starting at 1. csv-core does not count lines that end with CR.
    line: u64,
    is_after_cr: bool,
}

impl Fields {
    pub fn new(delimiter: u8, has_quoting: bool) -> Fields {
        let mut reader = ReaderBuilder::new().delimiter(delimiter).quoting(has_quoting).build();
        // csv-core removes a byte order mark from its first input, but the file's mark has already been removed.
        reader.read_field(b"\n", &mut [0]);
        Fields {
            reader,
            has_quoting,
            position: Position::RowStart,
            quoted: None,
            text: Vec::new(),
            ends: Vec::new(),
            is_too_large: false,
            line: 1,
            is_after_cr: false,
        }
    }

    /// Consumes `rest` up to the end of the next row, which [`Fields::row`] then returns. Returns `None` if more text
    /// is needed.
    pub fn read_row(&mut self, rest: &mut &[u8]) -> Option<Result<(), ParseError>> {
        if self.position == Position::RowStart {
            self.consume(rest, rest.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count());
            self.text.clear();
            self.ends.clear();
            self.is_too_large = false;
        }
        let mut buffer = [0; 512];
        // csv-core takes an empty input for the end of the file.
        while let Some(first) = rest.first() {
            if self.position != Position::InField && self.has_quoting && *first == b'"' {
                self.quoted = Some(QuotedField {
                    first_line: self.line,
                    raw_bytes: 0,
                    expected_bytes: 2,
                    ends_with_quote: false,
                });
            }
            self.position = Position::InField;
            let (result, read, written) = self.reader.read_field(rest, &mut buffer);
            let terminator_bytes = usize::from(matches!(result, ReadFieldResult::Field { .. }));
            let raw = self.consume(rest, read - terminator_bytes);
            self.push(raw, &buffer[..written]);
            let ReadFieldResult::Field { record_end } = result else { continue };
            let ended = self.end_field();
            self.consume(rest, terminator_bytes);
            self.position = if record_end { Position::RowStart } else { Position::FieldStart };
            if record_end || ended.is_err() {
                return Some(ended);
            }
        }
        None
    }

    /// Removes `length` bytes from `rest`, counts their lines and returns them.
    fn consume<'t>(&mut self, rest: &mut &'t [u8], length: usize) -> &'t [u8] {
        let (taken, tail) = rest.split_at(length);
        for &byte in taken {
            self.line += u64::from(byte == b'\r' || byte == b'\n' && !self.is_after_cr);
            self.is_after_cr = byte == b'\r';
        }
        *rest = tail;
        taken
    }

    /// Adds a part of a field, which is `raw` in the file and `text` without its quoting.
    fn push(&mut self, raw: &[u8], text: &[u8]) {
        if let (Some(field), Some(last)) = (&mut self.quoted, raw.last()) {
            field.raw_bytes += raw.len();
            field.expected_bytes += text.len() + memchr::memchr_iter(b'"', text).count();
            field.ends_with_quote = *last == b'"';
        }
        self.is_too_large |= self.text.len() + text.len() > ROW_BYTES_MAX;
        if !self.is_too_large {
            self.text.extend_from_slice(text);
        }
    }

    fn end_field(&mut self) -> Result<(), ParseError> {
        if let Some(field) = self.quoted.take()
            && (!field.ends_with_quote || field.raw_bytes != field.expected_bytes)
        {
            return Err(ParseError::Quoting(format!(
                "A field begins with a quote in line {}, and text follows its closing quote in line {}. Put the field \
                 in quotes, and double each quote inside it",
                field.first_line, self.line
            )));
        }
        self.is_too_large |= self.ends.len() >= COLUMNS_MAX;
        if !self.is_too_large {
            self.ends.push(self.text.len());
        }
        Ok(())
    }

    /// Returns an error if a quoted field is still open. Called after the line break that ends the file.
    pub fn unclosed_quote(&self) -> Option<ParseError> {
        let line = self.quoted.as_ref()?.first_line;
        Some(ParseError::Quoting(format!("The quote in line {line} is not closed before the end of the file")))
    }

    /// Returns the fields of the row that has just ended.
    pub fn row(&self) -> Result<Vec<&str>, ParseError> {
        if self.is_too_large {
            return Err(ParseError::too_large());
        }
        let fields = std::iter::once(&0).chain(&self.ends).zip(&self.ends).map(|(start, end)| &self.text[*start..*end]);
        fields
            .map(|field| std::str::from_utf8(field).map_err(|_| ParseError::invalid("A field is not valid UTF-8")))
            .collect()
    }
}
