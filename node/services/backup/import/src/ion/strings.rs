//! Parses Ion strings and quoted symbols. Their escape sequences are a superset of JSON's.

use super::Parser;
use crate::record::ParseError;

const LONG: &str = "'''";

impl Parser<'_> {
    /// Consumes a string if one comes next. Adjacent long (triple-quoted) strings are concatenated.
    pub(super) fn string(&mut self) -> Result<Option<String>, ParseError> {
        if self.consume("\"") {
            return self.quoted("\"").map(Some);
        }
        let mut joined: Option<String> = None;
        while self.is_ion && self.consume(LONG) {
            joined.get_or_insert_default().push_str(&self.quoted(LONG)?);
        }
        Ok(joined)
    }

    /// Consumes text up to and including the closing `quote`, and returns it unescaped.
    pub(super) fn quoted(&mut self, quote: &str) -> Result<String, ParseError> {
        let (mut text, first) = (String::new(), quote.as_bytes()[0]);
        loop {
            let stop =
                memchr::memchr3(first, b'\\', b'\n', self.rest.as_bytes()).ok_or_else(|| self.expected(quote))?;
            let (plain, rest) = self.rest.split_at(stop);
            text.push_str(plain);
            self.rest = rest;
            if let Some(tail) = rest.strip_prefix(quote) {
                self.rest = tail;
                return Ok(text);
            }
            let (stopped_at, tail) = rest.split_at(1);
            if stopped_at == "\n" && quote != LONG {
                return Err(self.expected(quote));
            }
            self.rest = tail;
            if stopped_at == "\\" {
                text.extend(self.escape()?);
            } else {
                text.push_str(stopped_at);
            }
        }
    }

    /// Parses the escape sequence after a backslash. Returns `None` for an escaped line break, which produces no
    /// character.
    fn escape(&mut self) -> Result<Option<char>, ParseError> {
        let (letter, tail) = self.rest.split_at_checked(1).ok_or_else(|| self.expected("an escape sequence"))?;
        self.rest = tail;
        let code = match letter.as_bytes()[0] {
            b'\r' => {
                self.rest = tail.strip_prefix('\n').unwrap_or(tail);
                return Ok(None);
            }
            b'\n' => return Ok(None),
            itself @ (b'"' | b'\'' | b'\\' | b'/' | b'?') => u32::from(itself),
            b'0' => 0,
            b'a' => 7,
            b'b' => 8,
            b't' => 9,
            b'n' => 10,
            b'v' => 11,
            b'f' => 12,
            b'r' => 13,
            b'x' => self.hexadecimal(2)?,
            b'u' => self.utf16()?,
            b'U' => self.hexadecimal(8)?,
            _ => return Err(self.expected("an escape sequence")),
        };
        char::from_u32(code).map(Some).ok_or_else(|| self.expected("a Unicode character"))
    }

    fn utf16(&mut self) -> Result<u32, ParseError> {
        let high = self.hexadecimal(4)?;
        let (0xd800..0xdc00, Some(tail)) = (high, self.rest.strip_prefix("\\u")) else { return Ok(high) };
        self.rest = tail;
        match self.hexadecimal(4)? {
            low @ 0xdc00..0xe000 => Ok(0x1_0000 + ((high - 0xd800) << 10) + (low - 0xdc00)),
            _ => Err(self.expected("the second half of a surrogate pair")),
        }
    }

    fn hexadecimal(&mut self, count: usize) -> Result<u32, ParseError> {
        let read = self.rest.split_at_checked(count).and_then(|(digits, tail)| {
            let code = digits.chars().try_fold(0, |code: u32, digit| Some(code << 4 | digit.to_digit(16)?))?;
            Some((code, tail))
        });
        let (code, tail) = read.ok_or_else(|| self.expected("hexadecimal digits"))?;
        self.rest = tail;
        Ok(code)
    }
}
