//! The parser's position in the tokens of a statement, and the syntax errors at that position.

use super::ParseResult;
use crate::partiql::{
    error::{PartiqlError, Problem},
    lexer::{Keyword, Lexer, Token, TokenKind},
};

/// Words that need double quotes as names, besides each [`Keyword`]. AWS publishes no list for DynamoDB's PartiQL, and
/// rejecting a name that it accepts would break applications. So this list has only words that it is known to reject:
/// `INNER` and `LIKE` from captured responses, and `SIZE` from issue 28 of PyDynamoDB.
const RESERVED: [&str; 3] = ["INNER", "LIKE", "SIZE"];

fn is_reserved(word: &str) -> bool {
    RESERVED.iter().any(|reserved| word.eq_ignore_ascii_case(reserved))
}

pub(super) struct Tokens<'t> {
    text: &'t str,
    lexer: Lexer<'t>,
    /// The current token. `next` is the one-token lookahead.
    current: Token<'t>,
    next: Token<'t>,
}

impl<'t> Tokens<'t> {
    pub fn new(text: &'t str) -> Tokens<'t> {
        let mut lexer = Lexer::new(text);
        let (current, next) = (lexer.token(), lexer.token());
        Tokens { text, lexer, current, next }
    }

    pub fn peek(&self) -> Token<'t> {
        self.current
    }

    pub fn advance(&mut self) {
        self.current = std::mem::replace(&mut self.next, self.lexer.token());
    }

    /// Consumes the current token if `is_match` is true, and returns `is_match`.
    fn eat(&mut self, is_match: bool) -> bool {
        if is_match {
            self.advance();
        }
        is_match
    }

    pub fn at_symbol(&self, symbol: &str) -> bool {
        self.peek().kind == TokenKind::Symbol && self.peek().text == symbol
    }

    pub fn eat_symbol(&mut self, symbol: &str) -> bool {
        self.eat(self.at_symbol(symbol))
    }

    pub fn expect_symbol(&mut self, symbol: &str) -> ParseResult<()> {
        if self.eat_symbol(symbol) { Ok(()) } else { Err(self.unexpected()) }
    }

    pub fn at_keyword(&self, keyword: Keyword) -> bool {
        self.peek().kind == TokenKind::Keyword(keyword)
    }

    pub fn eat_keyword(&mut self, keyword: Keyword) -> bool {
        self.eat(self.at_keyword(keyword))
    }

    pub fn expect_keyword(&mut self, keyword: Keyword) -> ParseResult<()> {
        if self.eat_keyword(keyword) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Consumes `word` if it is the current token. For the words of the grammar that are not a [`Keyword`].
    pub fn eat_word(&mut self, word: &str) -> bool {
        self.eat(self.peek().kind == TokenKind::Word && self.peek().text.eq_ignore_ascii_case(word))
    }

    /// Returns the function name if a function call starts at the current token.
    pub fn at_call(&self) -> Option<&'t str> {
        let called = self.current.kind == TokenKind::Word && self.next.text == "(";
        called.then_some(self.current.text)
    }

    /// Consumes a function's name and opening parenthesis.
    pub fn enter_call(&mut self) {
        self.advance();
        self.advance();
    }

    /// Returns the syntax error for an unexpected current token.
    pub fn unexpected(&self) -> PartiqlError {
        self.unexpected_token(self.current)
    }

    /// Returns the syntax error for a current token that should have started a name or value.
    pub fn unexpected_term(&self) -> PartiqlError {
        if self.peek().kind == TokenKind::End { self.problem(Problem::Term) } else { self.unexpected() }
    }

    pub fn unexpected_token(&self, token: Token<'_>) -> PartiqlError {
        let problem = match token.kind {
            TokenKind::Keyword(_) => Problem::Keyword,
            TokenKind::Word if is_reserved(token.text) => Problem::Keyword,
            TokenKind::Word | TokenKind::Quoted => Problem::Term,
            TokenKind::Text | TokenKind::Number => Problem::Literal,
            TokenKind::Symbol if "()[]{},:;?".contains(token.text) => Problem::Term,
            TokenKind::Symbol => Problem::Operator,
            TokenKind::Invalid => Problem::InvalidToken,
            TokenKind::End => Problem::End,
        };
        self.problem_at(token, problem)
    }

    pub fn problem(&self, problem: Problem) -> PartiqlError {
        self.problem_at(self.current, problem)
    }

    fn problem_at(&self, token: Token<'_>, problem: Problem) -> PartiqlError {
        let (line, column) = self.position_of(token);
        PartiqlError::Malformed { problem, line, column }
    }

    /// Returns the 1-based line and column at which `token` starts.
    pub fn position_of(&self, token: Token<'_>) -> (usize, usize) {
        let before = self.text.get(..token.start).unwrap_or_default();
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        let line = 1 + before.bytes().filter(|byte| *byte == b'\n').count();
        (line, 1 + before.get(line_start..).unwrap_or_default().chars().count())
    }

    /// Returns the error for the first invalid token in the text. It takes precedence over all other errors, so that
    /// the message does not depend on where the token stands.
    pub fn invalid_token_error(&self) -> Option<PartiqlError> {
        let mut lexer = Lexer::new(self.text);
        loop {
            let token = lexer.token();
            match token.kind {
                TokenKind::Invalid => return Some(self.unexpected_token(token)),
                TokenKind::End => return None,
                _ => {}
            }
        }
    }

    /// Returns whether the current token is a quoted identifier, or an unquoted one that is not reserved.
    pub fn at_name(&self) -> bool {
        match self.peek().kind {
            TokenKind::Word => !is_reserved(self.peek().text),
            kind => kind == TokenKind::Quoted,
        }
    }

    pub fn eat_name(&mut self) -> Option<String> {
        let token = self.peek();
        self.eat(self.at_name()).then(|| match token.kind {
            TokenKind::Quoted => token.unquoted().into_owned(),
            _ => token.text.to_owned(),
        })
    }

    /// Parses a quoted or unquoted identifier. Reports `otherwise` if the current token is not one.
    pub fn name(&mut self, otherwise: Problem) -> ParseResult<String> {
        self.eat_name().ok_or_else(|| self.problem(otherwise))
    }

    /// Fails if the statement ends after the binary operator that was just consumed.
    pub fn expect_right_operand(&self) -> ParseResult<()> {
        if self.peek().kind == TokenKind::End { Err(self.problem(Problem::RightOperand)) } else { Ok(()) }
    }
}
