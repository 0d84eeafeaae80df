//! The parser of paths and their filters.

use super::{
    Path, Root, Segment,
    filter::{Filter, OPERATORS, Operand},
};
use crate::expressions::{
    cursor::{self, Cursor},
    error::excerpt,
    is_variable_name,
    scope::is_name_character,
};
use serde_json::Value;

/// Bounds the depth of the value that [`Path::write`] builds.
const SEGMENTS_MAX: usize = 128;
/// Bounds the recursion of parsing and evaluation. Filters, parentheses and negations count.
const NESTING_MAX: usize = 16;

/// The text around a path, which decides the characters that end an unquoted name.
#[derive(Clone, Copy)]
pub(super) enum Embedding {
    Field,
    Argument,
    Filter,
}

impl Embedding {
    fn ends_name(self, character: char) -> bool {
        let delimiters = match self {
            Embedding::Field => ".[]()",
            Embedding::Argument => ".[](),",
            Embedding::Filter => ".[](),=!<>&|",
        };
        character.is_whitespace() || delimiters.contains(character)
    }
}

pub(super) struct Parser<'a, 'text> {
    cursor: &'a mut Cursor<'text>,
    nesting: usize,
    reads_context: bool,
}

impl<'a, 'text> Parser<'a, 'text> {
    pub fn new(cursor: &'a mut Cursor<'text>) -> Self {
        Parser { cursor, nesting: 0, reads_context: false }
    }

    pub fn path(mut self, embedding: Embedding) -> Result<Path, String> {
        let start = self.cursor.position;
        let root = self.root()?;
        let segments = self.segments(embedding)?;
        Ok(Path { text: self.cursor.since(start).to_owned(), root, segments, reads_context: self.reads_context })
    }

    fn root(&mut self) -> Result<Root, String> {
        if self.cursor.eat("$$") {
            self.reads_context = true;
            return Ok(Root::Context);
        }
        if !self.cursor.eat("$") {
            return Err(self.cursor.error("a path must start with '$'"));
        }
        match self.cursor.take_while(is_name_character) {
            "" => Ok(Root::Input),
            "states" => Err("$states exists only in JSONata; use '$' for the input and '$$' for the context".into()),
            name if is_variable_name(name) => Ok(Root::Variable(name.to_owned())),
            name => Err(format!("'{}' is not a valid variable name", excerpt(name))),
        }
    }

    fn segments(&mut self, embedding: Embedding) -> Result<Vec<Segment>, String> {
        let mut segments = Vec::new();
        while segments.last() != Some(&Segment::Length) {
            let has_dot = self.cursor.eat(".");
            if has_dot && self.cursor.eat(".") {
                segments.push(Segment::Descendants);
            }
            if self.cursor.eat("[") {
                segments.push(self.bracketed()?);
                self.cursor.expect("]")?;
            } else if has_dot {
                segments.push(self.dotted(embedding)?);
            } else {
                break;
            }
            if segments.len() > SEGMENTS_MAX {
                return Err(format!("a path can have at most {SEGMENTS_MAX} segments"));
            }
        }
        if let Some(last) = segments.last_mut()
            && let Segment::Names(names) = last
        {
            *last = Segment::Projection(std::mem::take(names));
        }
        Ok(segments)
    }

    fn dotted(&mut self, embedding: Embedding) -> Result<Segment, String> {
        if self.cursor.eat("*") {
            return Ok(Segment::Wildcard);
        }
        let mut name = String::new();
        while let Some(character) = self.cursor.peek().filter(|character| !embedding.ends_name(*character)) {
            self.cursor.advance();
            // The specification's reference paths escape any character with a backslash, as in `$.store\.book`.
            name.push(if character == '\\' { self.escaped()? } else { character });
        }
        if name.is_empty() {
            return Err(self.cursor.error("expected a name"));
        }
        if !self.cursor.eat("(") {
            return Ok(Segment::Name(name));
        }
        if name != "length" {
            return Err(format!("the path function {}() is not supported", excerpt(&name)));
        }
        self.cursor.expect(")").map(|()| Segment::Length)
    }

    fn escaped(&mut self) -> Result<char, String> {
        self.cursor.advance().ok_or_else(|| self.cursor.error("expected a character after the backslash"))
    }

    fn bracketed(&mut self) -> Result<Segment, String> {
        if self.cursor.eat_token("*") {
            return Ok(Segment::Wildcard);
        }
        if self.cursor.eat("?") {
            self.cursor.expect("(")?;
            return Ok(Segment::Filter(Box::new(self.parenthesized()?)));
        }
        if matches!(self.cursor.peek(), Some('\'' | '"')) {
            let mut names = self.separated(",", Self::quoted)?;
            return Ok(if names.len() == 1 { Segment::Name(names.remove(0)) } else { Segment::Names(names) });
        }
        let indexes = self.separated(",", Self::index)?;
        if let [start] = indexes[..]
            && self.cursor.eat_token(":")
        {
            let end = self.index()?;
            if self.cursor.eat_token(":") {
                return Err(self.cursor.error("a slice with a step is not supported"));
            }
            return Ok(Segment::Slice(start, end));
        }
        match indexes.into_iter().collect::<Option<Vec<i64>>>() {
            Some(indexes) if indexes.len() == 1 => Ok(Segment::Index(indexes[0])),
            Some(indexes) => Ok(Segment::Indexes(indexes)),
            None => Err(self.cursor.error("expected an index, a quoted name, '*' or a filter")),
        }
    }

    fn separated<T>(&mut self, separator: &str, item: fn(&mut Self) -> Result<T, String>) -> Result<Vec<T>, String> {
        let mut items = vec![item(self)?];
        while self.cursor.eat_token(separator) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn index(&mut self) -> Result<Option<i64>, String> {
        self.cursor.skip_spaces();
        match self.cursor.take_while(|character| character == '-' || character.is_ascii_digit()) {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| self.cursor.error("invalid index")),
        }
    }

    fn quoted(&mut self) -> Result<String, String> {
        self.cursor.skip_spaces();
        let Some(quote @ ('\'' | '"')) = self.cursor.peek() else {
            return Err(self.cursor.error("expected a quoted name"));
        };
        self.cursor.advance();
        let mut text = String::new();
        loop {
            match self.cursor.advance() {
                None => return Err(self.cursor.error("expected a closing quote")),
                Some(character) if character == quote => return Ok(text),
                Some('\\') => match self.escaped()? {
                    'b' => text.push('\x08'),
                    'f' => text.push('\x0c'),
                    'n' => text.push('\n'),
                    'r' => text.push('\r'),
                    't' => text.push('\t'),
                    'u' => text.push_str(&self.code_units()?),
                    other => text.push(other),
                },
                Some(character) => text.push(character),
            }
        }
    }

    /// Reads consecutive `\uXXXX` escapes after the first `\u`, because a character may need two of them.
    fn code_units(&mut self) -> Result<String, String> {
        let units = |parser: &mut Self| {
            let mut units = Vec::new();
            while units.is_empty() || parser.cursor.eat("\\u") {
                units.push(u16::from_str_radix(parser.cursor.rest().get(..4)?, 16).ok()?);
                parser.cursor.position += 4;
            }
            String::from_utf16(&units).ok()
        };
        units(self).ok_or_else(|| self.cursor.error("invalid Unicode escape"))
    }

    fn nested(&mut self, parse: fn(&mut Self) -> Result<Filter, String>) -> Result<Filter, String> {
        self.nesting += 1;
        if self.nesting > NESTING_MAX {
            return Err(format!("a filter can have at most {NESTING_MAX} levels"));
        }
        parse(self).inspect(|_| self.nesting -= 1)
    }

    /// Parses a condition and the closing parenthesis.
    fn parenthesized(&mut self) -> Result<Filter, String> {
        let filter = self.nested(|parser| {
            parser.separated("||", |parser| parser.separated("&&", Self::condition).map(Filter::All)).map(Filter::Any)
        })?;
        self.cursor.expect(")").map(|()| filter)
    }

    fn condition(&mut self) -> Result<Filter, String> {
        if self.cursor.eat_token("!") {
            return Ok(Filter::Not(Box::new(self.nested(Self::condition)?)));
        }
        if self.cursor.eat("(") {
            return self.parenthesized();
        }
        let left = self.operand()?;
        if self.cursor.eat_token("=~") {
            return Err("the filter operator =~ is not supported; use a JSONata state".to_owned());
        }
        match OPERATORS.iter().find(|(token, _)| self.cursor.eat(token)) {
            Some((_, operator)) => Ok(Filter::Compare(left, *operator, self.operand()?)),
            None if matches!(left, Operand::Literal(_)) => Err(self.cursor.error("expected an operator")),
            None => Ok(Filter::Exists(left)),
        }
    }

    fn operand(&mut self) -> Result<Operand, String> {
        if self.cursor.eat_token("@") {
            return Ok(Operand::Current(self.segments(Embedding::Filter)?));
        }
        if self.cursor.peek() == Some('$') {
            return Ok(Operand::Absolute(self.root()?, self.segments(Embedding::Filter)?));
        }
        if !self.cursor.eat("[") {
            return self.literal().map(Operand::Literal);
        }
        if self.cursor.eat_token("]") {
            return Ok(Operand::Literal(Value::Array(Vec::new())));
        }
        let items = self.separated(",", Self::literal)?;
        self.cursor.expect("]").map(|()| Operand::Literal(Value::Array(items)))
    }

    /// A word that is no JSON scalar is a string, as in `[?(@.Name==Receipt)]` from AWS's samples.
    fn literal(&mut self) -> Result<Value, String> {
        self.cursor.skip_spaces();
        if matches!(self.cursor.peek(), Some('\'' | '"')) {
            return self.quoted().map(Value::String);
        }
        match self.cursor.word() {
            "" => Err(self.cursor.error("expected a value")),
            word => Ok(cursor::scalar(word).unwrap_or_else(|| word.into())),
        }
    }
}
