//! Parses tokens into statements. All parts of the grammar share one `Parser`, to which each submodule adds its
//! methods.
//!
//! Only nested values and nested function calls are parsed recursively, and both have a depth limit.

mod condition;
mod select;
mod value;
mod write;

use crate::error::{PartiqlError, Problem};
use crate::lexer::{Keyword, Lexer, Token, TokenKind};
use crate::statement::{Source, Statement};
use stator_expression::{Path, Step};
use stator_item::Value;
use stator_item::value::check_name;

/// Maximum length of a statement in bytes.
pub const STATEMENT_BYTES_MAX: usize = 8192;

type ParseResult<T> = Result<T, PartiqlError>;

struct Parser<'t> {
    text: &'t str,
    lexer: Lexer<'t>,
    /// The current token. `next` is the one-token lookahead.
    current: Token<'t>,
    next: Token<'t>,
    /// The parameters that have not been bound to a `?` yet.
    parameters: std::slice::Iter<'t, Value>,
    /// Set if the statement has more `?` placeholders than there are parameters.
    too_few_parameters: bool,
}

impl Statement {
    /// Parses and validates a statement. Each `?` is replaced by the next value in `parameters`.
    pub fn parse(text: &str, parameters: &[Value]) -> Result<Statement, PartiqlError> {
        if text.len() > STATEMENT_BYTES_MAX {
            let problem = Problem::TooLong(STATEMENT_BYTES_MAX);
            return Err(PartiqlError::Malformed { problem, line: 1, column: 1 });
        }
        let mut lexer = Lexer::new(text);
        let (current, next) = (lexer.token(), lexer.token());
        let parameters = parameters.iter();
        let mut parser = Parser { text, lexer, current, next, parameters, too_few_parameters: false };
        let statement = parser.statement()?;
        parser.eat_symbol(";");
        if parser.peek().kind != TokenKind::End {
            return Err(parser.unexpected());
        }
        if parser.too_few_parameters || parser.parameters.len() > 0 {
            return Err(PartiqlError::ParametersCount);
        }
        Ok(statement)
    }
}

impl<'t> Parser<'t> {
    fn statement(&mut self) -> ParseResult<Statement> {
        match () {
            () if self.eat_keyword(Keyword::Select) => Ok(Statement::Select(self.select()?)),
            () if self.eat_keyword(Keyword::Insert) => Ok(Statement::Insert(self.insert()?)),
            () if self.eat_keyword(Keyword::Update) => Ok(Statement::Update(self.update()?)),
            () if self.eat_keyword(Keyword::Delete) => Ok(Statement::Delete(self.delete()?)),
            () if self.eat_keyword(Keyword::Exists) => {
                self.expect_symbol("(")?;
                self.expect_keyword(Keyword::Select)?;
                let select = self.select()?;
                self.expect_symbol(")")?;
                Ok(Statement::Exists(select))
            }
            () => Err(self.problem(Problem::DataManipulation)),
        }
    }

    /// Parses the target table of a write. Rejects an index, because indexes are read-only.
    fn table(&mut self) -> ParseResult<String> {
        let Source { table, index } = self.source()?;
        if index.is_some() {
            return Err(self.problem(Problem::FromSource));
        }
        Ok(table)
    }

    fn source(&mut self) -> ParseResult<Source> {
        let table = self.name(Problem::FromSource)?;
        let index = if self.eat_symbol(".") { Some(self.name(Problem::FromSource)?) } else { None };
        Ok(Source { table, index })
    }

    /// Parses a document path, such as `a.b[0]`.
    fn path(&mut self) -> ParseResult<Path> {
        let name = match self.peek().kind {
            TokenKind::Word | TokenKind::Quoted => self.attribute_name(Problem::Term)?,
            _ => return Err(self.unexpected()),
        };
        let mut steps = Vec::new();
        loop {
            if self.eat_symbol(".") {
                steps.push(Step::Name(self.attribute_name(Problem::PathComponent)?));
            } else if self.eat_symbol("[") {
                steps.push(self.bracketed()?);
            } else {
                break;
            }
        }
        Path::new(name, steps).map_err(|error| stator_expression::Problem::PathTooDeep(error.elements_count).into())
    }

    /// Parses the path step `[3]` or `['name']` after its opening bracket. Note that `a.5` is not a valid way to write
    /// an index.
    fn bracketed(&mut self) -> ParseResult<Step> {
        let token = self.peek();
        let step = match token.kind {
            TokenKind::Text => {
                let name = token.unquoted();
                check_name(&name)?;
                Step::Name(name.into_owned())
            }
            TokenKind::Number if token.text.bytes().all(|byte| byte.is_ascii_digit()) => {
                let index = token.text.parse();
                Step::Index(index.map_err(|_| stator_expression::Problem::IndexOutOfRange(token.text.to_owned()))?)
            }
            _ => return Err(self.problem(Problem::PathComponent)),
        };
        self.advance();
        self.expect_symbol("]")?;
        Ok(step)
    }

    fn attribute_name(&mut self, otherwise: Problem) -> ParseResult<String> {
        let name = self.name(otherwise)?;
        check_name(&name)?;
        Ok(name)
    }

    /// Parses a quoted or unquoted identifier. Reports `otherwise` if the current token is not one.
    fn name(&mut self, otherwise: Problem) -> ParseResult<String> {
        let token = self.peek();
        let name = match token.kind {
            TokenKind::Word => token.text.to_owned(),
            TokenKind::Quoted => token.unquoted().into_owned(),
            TokenKind::Unterminated => return Err(self.unexpected()),
            _ => return Err(self.problem(otherwise)),
        };
        self.advance();
        Ok(name)
    }

    /// Parses one or more comma-separated elements.
    fn comma_separated<T>(&mut self, mut element: impl FnMut(&mut Self) -> ParseResult<T>) -> ParseResult<Vec<T>> {
        let mut elements = vec![element(self)?];
        while self.eat_symbol(",") {
            elements.push(element(self)?);
        }
        Ok(elements)
    }

    fn peek(&self) -> Token<'t> {
        self.current
    }

    fn advance(&mut self) {
        self.current = std::mem::replace(&mut self.next, self.lexer.token());
    }

    /// Consumes the current token if `is_match` is true, and returns `is_match`.
    fn eat(&mut self, is_match: bool) -> bool {
        if is_match {
            self.advance();
        }
        is_match
    }

    fn at_symbol(&self, symbol: &str) -> bool {
        self.peek().kind == TokenKind::Symbol && self.peek().text == symbol
    }

    fn eat_symbol(&mut self, symbol: &str) -> bool {
        self.eat(self.at_symbol(symbol))
    }

    fn expect_symbol(&mut self, symbol: &str) -> ParseResult<()> {
        if self.eat_symbol(symbol) { Ok(()) } else { Err(self.unexpected()) }
    }

    fn at_keyword(&self, keyword: Keyword) -> bool {
        self.peek().kind == TokenKind::Keyword(keyword)
    }

    fn eat_keyword(&mut self, keyword: Keyword) -> bool {
        self.eat(self.at_keyword(keyword))
    }

    fn expect_keyword(&mut self, keyword: Keyword) -> ParseResult<()> {
        if self.eat_keyword(keyword) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Consumes `word` if it is the current token. For contextual keywords, which are valid names elsewhere.
    fn eat_word(&mut self, word: &str) -> bool {
        self.eat(self.peek().kind == TokenKind::Word && self.peek().text.eq_ignore_ascii_case(word))
    }

    /// Returns the function name if a function call starts at the current token.
    fn at_call(&self) -> Option<&'t str> {
        let called = self.current.kind == TokenKind::Word && self.next.text == "(";
        called.then_some(self.current.text)
    }

    /// Consumes a function's name and opening parenthesis.
    fn enter_call(&mut self) {
        self.advance();
        self.advance();
    }

    /// Returns the syntax error for an unexpected current token.
    fn unexpected(&self) -> PartiqlError {
        self.unexpected_token(self.current)
    }

    fn unexpected_token(&self, token: Token<'_>) -> PartiqlError {
        let problem = match token.kind {
            TokenKind::Keyword(_) => Problem::Keyword,
            TokenKind::Word | TokenKind::Quoted | TokenKind::Stray => Problem::Term,
            TokenKind::Text | TokenKind::Number => Problem::Literal,
            TokenKind::Symbol => Problem::Operator,
            TokenKind::Unterminated => Problem::Unterminated,
            TokenKind::End => Problem::End,
        };
        self.problem_at(token, problem)
    }

    fn problem(&self, problem: Problem) -> PartiqlError {
        self.problem_at(self.current, problem)
    }

    fn problem_at(&self, token: Token<'_>, problem: Problem) -> PartiqlError {
        let (line, column) = self.position_of(token);
        PartiqlError::Malformed { problem, line, column }
    }

    /// Returns the 1-based line and column at which `token` starts.
    fn position_of(&self, token: Token<'_>) -> (usize, usize) {
        let before = self.text.get(..token.start).unwrap_or_default();
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = 1 + before.bytes().filter(|byte| *byte == b'\n').count();
        (line, 1 + before.get(line_start..).unwrap_or_default().chars().count())
    }
}
