//! Splits JSON or Ion text into records by matching brackets. A record may therefore span several lines, and a line may
//! hold several records.
//!
//! The text arrives in chunks, and a record that is too large must be skipped without being buffered. The streaming
//! parsers do not fit: actson 2.1 holds each string in memory, struson 0.7 needs a blocking reader, and both read only
//! JSON.

use crate::import::{
    envelope::{Container, Envelope},
    record::{ParseError, RECORD_BYTES_MAX, RECORD_VALUES_MAX},
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Syntax {
    /// A sequence of top-level JSON objects.
    Json,
    /// JSON objects inside an enclosing JSON structure.
    JsonIn(Container),
    /// Ion text. Version markers and comments before a record are included in its text.
    Ion,
}

/// The lexer's state: the construct that the last byte belonged to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LexerState {
    Outside,
    /// Inside a string that is delimited by this quote character.
    Quotes(u8),
    Escape(u8),
    /// The lexer has read this many opening single quotes, which may start a long (triple-quoted) string. This state
    /// and the following ones occur only in Ion.
    Opening(u8),
    /// Inside a long (triple-quoted) string. Holds the number of consecutive single quotes just read.
    Long(u8),
    LongEscape,
    Brace,
    /// Inside an Ion blob, where slashes are base64 characters and do not start comments.
    Blob,
    Slash,
    LineComment,
    Comment {
        is_after_star: bool,
    },
}

pub(crate) struct Splitter {
    syntax: Syntax,
    envelope: Option<Envelope>,
    state: LexerState,
    depth: u64,
    commas: usize,
    /// The text of the current record so far. It is discarded once the record is too large.
    text: Vec<u8>,
    is_too_large: bool,
    has_begun: bool,
}

impl Splitter {
    pub(crate) fn new(syntax: Syntax) -> Splitter {
        let text = Vec::new();
        let envelope = if let Syntax::JsonIn(container) = syntax { Some(Envelope::new(container)) } else { None };
        Splitter {
            syntax,
            envelope,
            state: LexerState::Outside,
            depth: 0,
            commas: 0,
            text,
            is_too_large: false,
            has_begun: false,
        }
    }

    /// Consumes `rest` up to the end of the next record, and returns the record's text. Returns `None` if the input ran
    /// out before the record ended.
    pub(crate) fn next(&mut self, rest: &mut &[u8]) -> Option<Result<&[u8], ParseError>> {
        if !self.has_begun {
            if let Some(Err(fault)) = self.envelope.as_mut().map(|envelope| envelope.skip(rest)) {
                return Some(Err(fault));
            }
            *rest = rest.trim_ascii_start();
            if *rest.first()? != b'{' && self.syntax != Syntax::Ion {
                return Some(Err(ParseError::malformed("A record must be a JSON object")));
            }
            self.text.clear();
            (self.has_begun, self.is_too_large, self.commas) = (true, false, 0);
        }
        let end = self.find_end(rest);
        let (taken, tail) = rest.split_at(end.unwrap_or(rest.len()));
        *rest = tail;
        self.is_too_large |= self.text.len() + taken.len() > RECORD_BYTES_MAX || self.commas > RECORD_VALUES_MAX;
        if self.is_too_large {
            self.text = Vec::new();
        } else {
            self.text.extend_from_slice(taken);
        }
        end?;
        self.has_begun = false;
        Some(if self.is_too_large { Err(ParseError::too_large()) } else { Ok(&self.text) })
    }

    /// Called at the end of the file. Returns the text after the last record, or an error if the file is incomplete.
    pub(crate) fn rest(&self) -> Option<Result<&[u8], ParseError>> {
        if !self.has_begun {
            return self.envelope.as_ref()?.finish().err().map(Err);
        }
        Some(match self.depth > 0 || self.is_too_large {
            true => Err(ParseError::malformed("A record is not closed before the end of the file")),
            false => Ok(self.text.as_slice()),
        })
    }

    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        loop {
            if let LexerState::Quotes(quote) = self.state {
                at += memchr::memchr2(quote, b'\\', &bytes[at..])?;
            }
            let byte = *bytes.get(at)?;
            at += 1;
            self.state = match self.state.inside(byte) {
                Some(LexerState::Blob) if self.state == LexerState::Brace => {
                    self.depth += 1;
                    LexerState::Blob
                }
                Some(state) => state,
                None => match byte {
                    b'}' | b']' if self.depth <= 1 => {
                        (self.depth, self.state) = (0, LexerState::Outside);
                        return Some(at);
                    }
                    byte => self.outside(byte),
                },
            };
        }
    }

    fn outside(&mut self, byte: u8) -> LexerState {
        match byte {
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth -= 1,
            b',' => self.commas += 1,
            _ => {}
        }
        LexerState::started_by(byte, self.syntax)
    }
}

/// Returns the length of the string, quoted symbol, comment or blob that Ion text starts with, or 1 if it starts with
/// something else. A blob ends before its closing braces. Returns `None` if the text ends inside the token.
pub(crate) fn ion_token_length(text: &[u8]) -> Option<usize> {
    let mut state = LexerState::started_by(*text.first()?, Syntax::Ion);
    for (at, byte) in text.iter().enumerate().skip(1) {
        let Some(next) = state.inside(*byte) else { return Some(at) };
        state = next;
    }
    matches!(state, LexerState::Outside | LexerState::LineComment).then_some(text.len())
}

impl LexerState {
    /// Returns the next lexer state if `byte` belongs to a string, a blob or a comment, and `None` otherwise.
    fn inside(self, byte: u8) -> Option<LexerState> {
        Some(match (self, byte) {
            (LexerState::Quotes(quote), b'\\') => LexerState::Escape(quote),
            (LexerState::Quotes(quote), _) if byte == quote => LexerState::Outside,
            (LexerState::Quotes(quote) | LexerState::Escape(quote), _) => LexerState::Quotes(quote),
            (LexerState::Opening(1), b'\'') => LexerState::Opening(2),
            (LexerState::Opening(1), b'\\') => LexerState::Escape(b'\''),
            (LexerState::Opening(1), _) => LexerState::Quotes(b'\''),
            (LexerState::Opening(_), b'\'') | (LexerState::LongEscape, _) => LexerState::Long(0),
            (LexerState::Long(2), b'\'') => LexerState::Outside,
            (LexerState::Long(quotes), b'\'') => LexerState::Long(quotes + 1),
            (LexerState::Long(_), b'\\') => LexerState::LongEscape,
            (LexerState::Long(_), _) => LexerState::Long(0),
            (LexerState::Brace, b'{') => LexerState::Blob,
            (LexerState::Blob, b'}') => return None,
            (LexerState::Blob, _) => LexerState::Blob,
            (LexerState::Slash, b'/') => LexerState::LineComment,
            (LexerState::Slash, b'*') => LexerState::Comment { is_after_star: false },
            (LexerState::LineComment, b'\n' | b'\r') | (LexerState::Comment { is_after_star: true }, b'/') => {
                LexerState::Outside
            }
            (LexerState::LineComment, _) => LexerState::LineComment,
            (LexerState::Comment { .. }, _) => LexerState::Comment { is_after_star: byte == b'*' },
            (LexerState::Outside | LexerState::Opening(_) | LexerState::Brace | LexerState::Slash, _) => return None,
        })
    }

    fn started_by(byte: u8, syntax: Syntax) -> LexerState {
        match (byte, syntax) {
            (b'"', _) => LexerState::Quotes(b'"'),
            (b'\'', Syntax::Ion) => LexerState::Opening(1),
            (b'{', Syntax::Ion) => LexerState::Brace,
            (b'/', Syntax::Ion) => LexerState::Slash,
            _ => LexerState::Outside,
        }
    }
}
