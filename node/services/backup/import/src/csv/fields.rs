//! Splits CSV into rows and fields.
//!
//! Only a delimiter or a line break may follow a closing quote (RFC 4180). This is enforced because a lenient parser
//! would treat a stray quote as the start of a field, and merge all rows up to the next quote into it. A quote inside
//! an unquoted field is harmless, and is treated as an ordinary character. Lines end with LF, CRLF or CR. Empty lines
//! are skipped.

use crate::record::ParseError;

/// The maximum total size of a row's fields. It exceeds the size of the largest item in base64.
const ROW_BYTES_MAX: usize = 1 << 20;
const COLUMNS_MAX: usize = 16_384;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    RowStart,
    FieldStart,
    Unquoted,
    Quoted,
    /// The parser has just read a quote inside a quoted field. That quote closes the field unless another quote
    /// follows.
    AfterQuote,
}

pub(super) struct Fields {
    delimiter: u8,
    has_quoting: bool,
    state: State,
    /// The concatenated fields of the current row, without their quotes. `ends` holds the end offset of each field.
    text: Vec<u8>,
    ends: Vec<usize>,
    is_too_large: bool,
    /// The current line number, starting at 1. `quote_line` is the line on which the last quoted field began.
    line: u64,
    quote_line: u64,
    is_after_cr: bool,
}

impl Fields {
    pub fn new(delimiter: u8, has_quoting: bool) -> Fields {
        Fields {
            delimiter,
            has_quoting,
            state: State::RowStart,
            text: Vec::new(),
            ends: Vec::new(),
            is_too_large: false,
            line: 1,
            quote_line: 1,
            is_after_cr: false,
        }
    }

    /// Consumes `rest` up to the end of the next row, which [`Fields::row`] then returns. Returns `None` if more text
    /// is needed.
    pub fn read_row(&mut self, rest: &mut &[u8]) -> Option<Result<(), ParseError>> {
        loop {
            let byte = *rest.split_off_first()?;
            let is_line_end = matches!(byte, b'\r' | b'\n');
            self.line += u64::from(byte == b'\r' || byte == b'\n' && !self.is_after_cr);
            self.is_after_cr = byte == b'\r';
            if self.state == State::RowStart {
                if is_line_end {
                    continue;
                }
                self.text.clear();
                self.ends.clear();
                (self.state, self.is_too_large) = (State::FieldStart, false);
            }
            match (self.state, byte) {
                (State::Quoted, b'"') => self.state = State::AfterQuote,
                (State::Quoted, _) | (State::AfterQuote, b'"') => self.push(byte, State::Quoted),
                _ if is_line_end => {
                    self.end_field(State::RowStart);
                    return Some(Ok(()));
                }
                _ if byte == self.delimiter => self.end_field(State::FieldStart),
                (State::AfterQuote, _) => return Some(Err(self.text_after_quote())),
                (State::FieldStart, b'"') if self.has_quoting => {
                    (self.state, self.quote_line) = (State::Quoted, self.line);
                }
                _ => self.push(byte, State::Unquoted),
            }
        }
    }

    fn push(&mut self, byte: u8, next: State) {
        self.is_too_large |= self.text.len() >= ROW_BYTES_MAX;
        if !self.is_too_large {
            self.text.push(byte);
        }
        self.state = next;
    }

    fn end_field(&mut self, next: State) {
        self.is_too_large |= self.ends.len() >= COLUMNS_MAX;
        if !self.is_too_large {
            self.ends.push(self.text.len());
        }
        self.state = next;
    }

    fn text_after_quote(&self) -> ParseError {
        ParseError::Quoting(format!(
            "A field begins with a quote in line {}, and text follows its closing quote in line {}. Put the field in \
             quotes, and double each quote inside it",
            self.quote_line, self.line
        ))
    }

    /// Returns an error if the parser is inside a quoted field. Called at the end of the file.
    pub fn unclosed_quote(&self) -> Option<ParseError> {
        let text = format!("The quote in line {} is not closed before the end of the file", self.quote_line);
        (self.state == State::Quoted).then_some(ParseError::Quoting(text))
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
