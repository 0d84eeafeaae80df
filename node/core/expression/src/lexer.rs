//! Splits an expression into tokens with byte offsets. The lexer never fails: an invalid character becomes a token of
//! its own, so that the parser can report it together with the adjacent tokens.

use crate::plan::condition::Comparator;
use std::ops::Range;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum TokenKind {
    /// A word: attribute name, keyword or function name.
    Word,
    /// An attribute name placeholder, such as `#name`.
    NamePlaceholder,
    /// An attribute value placeholder, such as `:value`.
    ValuePlaceholder,
    /// Decimal digits.
    Digits,
    /// A comparison operator. `=` also serves as the assignment operator.
    Comparator(Comparator),
    /// Any other operator or punctuation mark of the grammar.
    Symbol(char),
    /// A character that is not valid in any expression.
    Invalid,
    End,
}

/// A token of an expression. The end of input is also a token, because syntax errors can name it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Token<'t> {
    pub kind: TokenKind,
    pub text: &'t str,
    /// Byte offset of the token in the expression.
    pub start: usize,
}

impl Token<'_> {
    pub fn range(&self) -> Range<usize> {
        match self.kind {
            TokenKind::End => self.start..self.start,
            _ => self.start..self.start + self.text.len(),
        }
    }
}

/// The name of the end-of-input token in syntax errors.
const END: &str = "<EOF>";

/// Produces the tokens of an expression one at a time.
pub(crate) struct Lexer<'t> {
    text: &'t str,
    rest: &'t str,
}

impl<'t> Lexer<'t> {
    pub fn new(text: &'t str) -> Lexer<'t> {
        Lexer { text, rest: text }
    }

    /// Returns the next token. After the last one, every call returns [`TokenKind::End`].
    pub fn next(&mut self) -> Token<'t> {
        let blanks = bytes_while(self.rest, |byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r' | 0xb | 0xc));
        let (_, rest) = self.rest.split_at(blanks);
        let start = self.text.len() - rest.len();
        let (kind, bytes) = first_token(rest);
        let (text, rest) = rest.split_at(bytes);
        self.rest = rest;
        Token { kind, text: if kind == TokenKind::End { END } else { text }, start }
    }
}

/// Returns the kind and byte length of the first token in `rest`. The token ends on a character boundary.
fn first_token(rest: &str) -> (TokenKind, usize) {
    let mut characters = rest.chars();
    let Some(first) = characters.next() else { return (TokenKind::End, 0) };
    let after_first = characters.as_str();
    match first {
        'a'..='z' | 'A'..='Z' => (TokenKind::Word, 1 + word_bytes(after_first)),
        '0'..='9' => (TokenKind::Digits, 1 + bytes_while(after_first, |byte| byte.is_ascii_digit())),
        '#' | ':' => match word_bytes(after_first) {
            0 => (TokenKind::Invalid, 1),
            bytes if first == '#' => (TokenKind::NamePlaceholder, 1 + bytes),
            bytes => (TokenKind::ValuePlaceholder, 1 + bytes),
        },
        '=' => (TokenKind::Comparator(Comparator::Equal), 1),
        '<' if after_first.starts_with('>') => (TokenKind::Comparator(Comparator::NotEqual), 2),
        '<' if after_first.starts_with('=') => (TokenKind::Comparator(Comparator::LessOrEqual), 2),
        '<' => (TokenKind::Comparator(Comparator::Less), 1),
        '>' if after_first.starts_with('=') => (TokenKind::Comparator(Comparator::GreaterOrEqual), 2),
        '>' => (TokenKind::Comparator(Comparator::Greater), 1),
        '(' | ')' | '[' | ']' | ',' | '.' | '+' | '-' => (TokenKind::Symbol(first), 1),
        _ => (TokenKind::Invalid, first.len_utf8()),
    }
}

fn word_bytes(text: &str) -> usize {
    bytes_while(text, |byte| byte.is_ascii_alphanumeric() || byte == b'_')
}

fn bytes_while(text: &str, belongs: impl Fn(u8) -> bool) -> usize {
    text.bytes().position(|byte| !belongs(byte)).unwrap_or(text.len())
}
