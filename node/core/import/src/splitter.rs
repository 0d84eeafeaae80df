//! Finds where the records of JSON and Ion end: where the brackets close. So one may take several lines, and a line may have several.

use crate::{
    envelope::{Container, Envelope},
    record::{Fault, RECORD_BYTES_MAX, RECORD_VALUES_MAX},
};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Syntax {
    /// Objects, one behind the other.
    Json,
    /// Objects inside other JSON.
    JsonIn(Container),
    /// Version markers and comments before a record are part of its text.
    Ion,
}

/// What the last byte was part of.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Within {
    Nothing,
    /// Between two of this quote.
    Quotes(u8),
    Escape(u8),
    /// The rest is Ion's. So many single quotes have come, which may begin a long string.
    Opening(u8),
    /// In a long string, behind so many single quotes.
    Long(u8),
    LongEscape,
    Brace,
    /// Base64 has slashes.
    Blob,
    Slash,
    LineComment,
    Comment {
        is_behind_star: bool,
    },
}

pub(crate) struct Splitter {
    syntax: Syntax,
    envelope: Option<Envelope>,
    within: Within,
    depth: u64,
    commas: usize,
    /// Of the record that has begun; nothing once it is too large.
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
            within: Within::Nothing,
            depth: 0,
            commas: 0,
            text,
            is_too_large: false,
            has_begun: false,
        }
    }

    /// Takes bytes off `rest` up to the end of the next record. `None`: all are taken, and it has not ended.
    pub(crate) fn next(&mut self, rest: &mut &[u8]) -> Option<Result<&[u8], Fault>> {
        if !self.has_begun {
            if let Some(Err(fault)) = self.envelope.as_mut().map(|envelope| envelope.skip(rest)) {
                return Some(Err(fault));
            }
            *rest = rest.trim_ascii_start();
            if *rest.first()? != b'{' && self.syntax != Syntax::Ion {
                return Some(Err(Fault::malformed("A record must be a JSON object")));
            }
            self.text.clear();
            (self.has_begun, self.is_too_large, self.commas) = (true, false, 0);
        }
        let end = self.find_end(rest);
        let (taken, behind) = rest.split_at(end.unwrap_or(rest.len()));
        *rest = behind;
        self.is_too_large |= self.text.len() + taken.len() > RECORD_BYTES_MAX || self.commas > RECORD_VALUES_MAX;
        if self.is_too_large {
            self.text = Vec::new();
        } else {
            self.text.extend_from_slice(taken);
        }
        end?;
        self.has_begun = false;
        Some(if self.is_too_large { Err(Fault::too_large()) } else { Ok(&self.text) })
    }

    /// What stands behind the last record, at the end of the file.
    pub(crate) fn rest(&self) -> Option<Result<&[u8], Fault>> {
        if !self.has_begun {
            return self.envelope.as_ref()?.finish().err().map(Err);
        }
        Some(match self.depth > 0 || self.is_too_large {
            true => Err(Fault::malformed("A record is not closed before the end of the file")),
            false => Ok(self.text.as_slice()),
        })
    }

    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        loop {
            if let Within::Quotes(quote) = self.within {
                at += memchr::memchr2(quote, b'\\', &bytes[at..])?;
            }
            let byte = *bytes.get(at)?;
            at += 1;
            self.within = match self.inside(byte) {
                Some(within) => within,
                None => match byte {
                    b'}' | b']' if self.depth <= 1 => {
                        (self.depth, self.within) = (0, Within::Nothing);
                        return Some(at);
                    }
                    byte => self.outside(byte),
                },
            };
        }
    }

    /// Where a byte leads that belongs to a string, a blob or a comment. `None`: it belongs to none.
    fn inside(&mut self, byte: u8) -> Option<Within> {
        Some(match (self.within, byte) {
            (Within::Quotes(quote), b'\\') => Within::Escape(quote),
            (Within::Quotes(_), _) => Within::Nothing,
            (Within::Escape(quote), _) => Within::Quotes(quote),
            (Within::Opening(1), b'\'') => Within::Opening(2),
            (Within::Opening(1), b'\\') => Within::Escape(b'\''),
            (Within::Opening(1), _) => Within::Quotes(b'\''),
            (Within::Opening(_), b'\'') | (Within::LongEscape, _) => Within::Long(0),
            (Within::Long(2), b'\'') => Within::Nothing,
            (Within::Long(quotes), b'\'') => Within::Long(quotes + 1),
            (Within::Long(_), b'\\') => Within::LongEscape,
            (Within::Long(_), _) => Within::Long(0),
            (Within::Brace, b'{') => {
                self.depth += 1;
                Within::Blob
            }
            (Within::Blob, b'}') => return None,
            (Within::Blob, _) => Within::Blob,
            (Within::Slash, b'/') => Within::LineComment,
            (Within::Slash, b'*') => Within::Comment { is_behind_star: false },
            (Within::LineComment, b'\n' | b'\r') | (Within::Comment { is_behind_star: true }, b'/') => Within::Nothing,
            (Within::LineComment, _) => Within::LineComment,
            (Within::Comment { .. }, _) => Within::Comment { is_behind_star: byte == b'*' },
            (Within::Nothing | Within::Opening(_) | Within::Brace | Within::Slash, _) => return None,
        })
    }

    fn outside(&mut self, byte: u8) -> Within {
        match byte {
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth -= 1,
            b',' => self.commas += 1,
            _ => {}
        }
        match (byte, self.syntax) {
            (b'"', _) => Within::Quotes(b'"'),
            (b'\'', Syntax::Ion) => Within::Opening(1),
            (b'{', Syntax::Ion) => Within::Brace,
            (b'/', Syntax::Ion) => Within::Slash,
            _ => Within::Nothing,
        }
    }
}
