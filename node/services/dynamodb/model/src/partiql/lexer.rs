//! Splits a statement into tokens with their byte offsets, and skips white space and comments. Never fails: invalid
//! input becomes a token that the parser rejects.

use std::borrow::Cow;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenKind {
    /// An unquoted identifier, or a reserved word that is not a [`Keyword`].
    Word,
    Keyword(Keyword),
    /// A quoted identifier, `"identifier"`, including the quotes.
    Quoted,
    /// A string literal, `'string'`, including the quotes.
    Text,
    /// A number literal, without its sign.
    Number,
    Symbol,
    /// A character that is invalid outside of quotes, an unterminated string, quoted identifier or comment, or a number
    /// whose exponent exceeds 32 bits.
    Invalid,
    End,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Token<'t> {
    pub kind: TokenKind,
    pub text: &'t str,
    /// The byte offset of the token in the statement.
    pub start: usize,
}

impl<'t> Token<'t> {
    /// Returns the content of a [`TokenKind::Text`] or [`TokenKind::Quoted`] token, without the enclosing quotes and
    /// with doubled quotes unescaped.
    pub fn unquoted(&self) -> Cow<'t, str> {
        let quote = if self.kind == TokenKind::Text { '\'' } else { '"' };
        let inner = self.text.strip_prefix(quote).and_then(|text| text.strip_suffix(quote)).unwrap_or(self.text);
        if !inner.contains(quote) {
            return Cow::Borrowed(inner);
        }
        let quote = quote.to_string();
        Cow::Owned(inner.replace(&quote.repeat(2), &quote))
    }
}

/// The reserved words that give a statement its structure.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Keyword {
    And,
    Between,
    By,
    Delete,
    Exists,
    False,
    From,
    In,
    Insert,
    Into,
    Is,
    Missing,
    Not,
    Null,
    Or,
    Order,
    Remove,
    Returning,
    Select,
    Set,
    True,
    Update,
    Value,
    Where,
}

/// Looks up a keyword, ignoring case. Dispatches on the first letter to limit the number of comparisons.
fn keyword(word: &str) -> Option<Keyword> {
    use Keyword::*;
    let candidates: &[(&str, Keyword)] = match word.as_bytes().first()?.to_ascii_uppercase() {
        b'A' => &[("AND", And)],
        b'B' => &[("BETWEEN", Between), ("BY", By)],
        b'D' => &[("DELETE", Delete)],
        b'E' => &[("EXISTS", Exists)],
        b'F' => &[("FROM", From), ("FALSE", False)],
        b'I' => &[("IN", In), ("INSERT", Insert), ("INTO", Into), ("IS", Is)],
        b'M' => &[("MISSING", Missing)],
        b'N' => &[("NOT", Not), ("NULL", Null)],
        b'O' => &[("OR", Or), ("ORDER", Order)],
        b'R' => &[("REMOVE", Remove), ("RETURNING", Returning)],
        b'S' => &[("SELECT", Select), ("SET", Set)],
        b'T' => &[("TRUE", True)],
        b'U' => &[("UPDATE", Update)],
        b'V' => &[("VALUE", Value)],
        b'W' => &[("WHERE", Where)],
        _ => &[],
    };
    candidates.iter().find(|(text, _)| word.eq_ignore_ascii_case(text)).map(|(_, keyword)| *keyword)
}

/// Yields the tokens of a statement in order. After the last token, it keeps returning [`TokenKind::End`].
pub(crate) struct Lexer<'t> {
    text: &'t str,
    offset: usize,
}

impl<'t> Lexer<'t> {
    pub fn new(text: &'t str) -> Lexer<'t> {
        Lexer { text, offset: 0 }
    }

    pub fn token(&mut self) -> Token<'t> {
        let bytes = self.text.as_bytes();
        while let Some(skipped) = self.text.get(self.offset..).and_then(separator_bytes) {
            self.offset += skipped;
        }
        let start = self.offset;
        let Some((first, rest)) = bytes.get(start).zip(self.text.get(start..)) else {
            return Token { kind: TokenKind::End, text: "", start };
        };
        let (kind, bytes) = first_token(*first, rest);
        self.offset += bytes;
        let (text, _) = rest.split_at(bytes);
        let kind = match kind {
            TokenKind::Word => keyword(text).map_or(TokenKind::Word, TokenKind::Keyword),
            kind => kind,
        };
        Token { kind, text, start }
    }
}

/// Returns the byte length of the white space character or the complete comment at the start of `rest`, if there is
/// one. Comments do not nest.
fn separator_bytes(rest: &str) -> Option<usize> {
    match rest.as_bytes() {
        [first, ..] if first.is_ascii_whitespace() => Some(1),
        [b'-', b'-', ..] => Some(rest.find(['\n', '\r']).unwrap_or(rest.len())),
        [b'/', b'*', ..] => Some(rest.get(2..)?.find("*/")? + "/**/".len()),
        _ => None,
    }
}

/// Returns the kind and byte length of the token at the start of `rest`. The token is never empty and ends on a
/// character boundary.
fn first_token(first: u8, rest: &str) -> (TokenKind, usize) {
    let next = rest.as_bytes().get(1).copied().unwrap_or_default();
    match first {
        b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'$' => (TokenKind::Word, bytes_while(rest, is_word)),
        b'0'..=b'9' => number(rest),
        b'.' if next.is_ascii_digit() => number(rest),
        b'\'' => quoted(rest, b'\'', TokenKind::Text),
        b'"' => quoted(rest, b'"', TokenKind::Quoted),
        b'<' if matches!(next, b'=' | b'>' | b'<') => (TokenKind::Symbol, 2),
        b'>' if matches!(next, b'=' | b'>') => (TokenKind::Symbol, 2),
        b'!' if next == b'=' => (TokenKind::Symbol, 2),
        b'|' if next == b'|' => (TokenKind::Symbol, 2),
        // A complete comment was skipped, so this one is unterminated.
        b'/' if next == b'*' => (TokenKind::Invalid, rest.len()),
        b'=' | b'<' | b'>' | b'(' | b')' | b'[' | b']' | b'{' | b'}' | b',' | b'.' | b':' | b';' | b'?' | b'*'
        | b'+' | b'-' | b'/' | b'%' => (TokenKind::Symbol, 1),
        _ => (TokenKind::Invalid, rest.chars().next().map_or(1, char::len_utf8)),
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'$')
}

fn bytes_while(text: &str, belongs: impl Fn(u8) -> bool) -> usize {
    text.bytes().take_while(|byte| belongs(*byte)).count()
}

/// Returns the kind and byte length of the number at the start of `rest`: digits, an optional fraction and an optional
/// exponent. A trailing decimal point is included, but a second one is not.
fn number(rest: &str) -> (TokenKind, usize) {
    let digits = |from: usize| from + bytes_while(rest.get(from..).unwrap_or_default(), |byte| byte.is_ascii_digit());
    let mut bytes = digits(0);
    if rest.get(bytes..).is_some_and(|rest| rest.starts_with('.')) {
        bytes = digits(bytes + 1);
    }
    if rest.get(bytes..).is_some_and(|rest| rest.starts_with(['e', 'E'])) {
        let sign = usize::from(rest.get(bytes + 1..).is_some_and(|rest| rest.starts_with(['+', '-'])));
        let end = digits(bytes + 1 + sign);
        if end > bytes + 1 + sign {
            let fits = rest.get(bytes + 1..end).is_some_and(|exponent| exponent.parse::<i32>().is_ok());
            return (if fits { TokenKind::Number } else { TokenKind::Invalid }, end);
        }
    }
    (TokenKind::Number, bytes)
}

/// Returns the kind and byte length of the quoted token at the start of `rest`. A doubled quote is an escape and does
/// not end the token.
fn quoted(rest: &str, quote: u8, kind: TokenKind) -> (TokenKind, usize) {
    let mut bytes = rest.bytes().enumerate().skip(1).peekable();
    while let Some((offset, byte)) = bytes.next() {
        if byte == quote && bytes.next_if(|(_, next)| *next == quote).is_none() {
            return (kind, offset + 1);
        }
    }
    (TokenKind::Invalid, rest.len())
}
