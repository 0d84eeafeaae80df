//! Parses tokens into validated expressions (plans). `Parser` is a cursor over the tokens, and each submodule adds the
//! methods for one grammar.
//!
//! Only right-hand sides of `SET` are parsed recursively, to a depth of at most [`OPERATORS_MAX`].
//!
//! A syntax error stops parsing. After any other error, the parser records it and continues with a dummy value, because
//! DynamoDB reports syntax errors first. If the syntax is valid, the first recorded error is returned.

mod condition;
mod key_condition;
mod path;
mod projection;
mod search_condition;
mod update;

use crate::{
    error::{ExpressionError, Kind, Problem},
    lexer::{Lexer, Token, TokenKind},
    placeholders::{PLACEHOLDERS_TOTAL_BYTES_MAX, Placeholders, REPEATED_BYTES_MAX},
};

/// Maximum length of an expression in bytes.
pub(crate) const EXPRESSION_BYTES_MAX: usize = 4096;
/// Maximum total number of operators and functions in an expression.
pub(crate) const OPERATORS_MAX: usize = 300;

/// Keywords of the condition grammar. A keyword in operand position is a syntax error, not an attribute name.
const CONDITION_KEYWORDS: [&str; 5] = ["AND", "OR", "NOT", "BETWEEN", "IN"];
const UPDATE_KEYWORDS: [&str; 4] = ["SET", "REMOVE", "ADD", "DELETE"];

type ParseResult<T> = Result<T, Problem>;

struct Parser<'t, 'p> {
    text: &'t str,
    kind: Kind,
    lexer: Lexer<'t>,
    /// The current token. `next` is one token of lookahead.
    token: Token<'t>,
    next: Token<'t>,
    /// Number of tokens consumed so far.
    position: usize,
    /// Byte offset of the last consumed token, or of the first token if none has been consumed.
    last_start: usize,
    placeholders: &'t Placeholders<'p>,
    operators_count: usize,
    /// Token positions of the most recently closed pair of parentheses.
    closed: Option<(usize, usize)>,
    /// Total size in bytes of the names and values substituted for placeholders so far.
    substituted_bytes: usize,
    /// The first error that is not a syntax error. It is reported only if the syntax turns out to be valid.
    deferred_error: Option<Problem>,
}

/// Parses the entire text with `grammar`, then runs the checks that apply to all kinds of expression.
fn parse_whole<'t, 'p, T>(
    text: &'t str,
    kind: Kind,
    placeholders: &'t Placeholders<'p>,
    grammar: impl FnOnce(&mut Parser<'t, 'p>) -> ParseResult<T>,
) -> Result<T, ExpressionError> {
    let parse = || {
        let mut parser = Parser::new(text, kind, placeholders)?;
        let plan = grammar(&mut parser)?;
        parser.end()?;
        Ok(plan)
    };
    parse().map_err(|problem| ExpressionError::Invalid { kind, problem })
}

impl<'t, 'p> Parser<'t, 'p> {
    fn new(text: &'t str, kind: Kind, placeholders: &'t Placeholders<'p>) -> ParseResult<Parser<'t, 'p>> {
        if text.is_empty() {
            return Err(Problem::Empty);
        }
        if text.len() > EXPRESSION_BYTES_MAX {
            return Err(match kind {
                Kind::Update => Problem::UpdateTooLong,
                _ => Problem::TooLong { bytes: text.len() },
            });
        }
        let mut lexer = Lexer::new(text);
        let (token, next) = (lexer.next(), lexer.next());
        Ok(Parser {
            text,
            kind,
            lexer,
            token,
            next,
            position: 0,
            last_start: token.start,
            placeholders,
            operators_count: 0,
            closed: None,
            substituted_bytes: 0,
            deferred_error: None,
        })
    }

    /// Finishes parsing. Fails on leftover tokens, on a deferred error, or on too many operators, in that order.
    fn end(&self) -> ParseResult<()> {
        if self.token.kind != TokenKind::End {
            return Err(self.syntax_error());
        }
        if let Some(problem) = &self.deferred_error {
            return Err(problem.clone());
        }
        if self.operators_count > OPERATORS_MAX {
            return Err(Problem::TooManyOperators { operators_count: self.operators_count });
        }
        Ok(())
    }

    fn defer_error(&mut self, problem: Problem) {
        self.deferred_error.get_or_insert(problem);
    }

    /// Returns the value of `checked`. On an error, defers the error and returns `fallback` so that parsing continues.
    fn unwrap_or_defer<T>(&mut self, checked: ParseResult<T>, fallback: T) -> T {
        checked.unwrap_or_else(|problem| {
            self.defer_error(problem);
            fallback
        })
    }

    fn advance(&mut self) -> Token<'t> {
        let token = std::mem::replace(&mut self.token, std::mem::replace(&mut self.next, self.lexer.next()));
        self.last_start = token.start;
        self.position += 1;
        token
    }

    fn at_symbol(&self, symbol: char) -> bool {
        self.token.kind == TokenKind::Symbol(symbol)
    }

    fn eat_symbol(&mut self, symbol: char) -> bool {
        let eaten = self.at_symbol(symbol);
        if eaten {
            self.advance();
        }
        eaten
    }

    fn expect_symbol(&mut self, symbol: char) -> ParseResult<()> {
        self.expect(TokenKind::Symbol(symbol))
    }

    fn expect(&mut self, kind: TokenKind) -> ParseResult<()> {
        if self.token.kind != kind {
            return Err(self.syntax_error());
        }
        self.advance();
        Ok(())
    }

    /// Consumes the `)` that matches the `(` at token position `opening`. Defers an error if this pair directly
    /// encloses another pair.
    fn close_pair(&mut self, opening: usize) -> ParseResult<()> {
        let closing = self.position;
        self.expect_symbol(')')?;
        if self.closed == Some((opening + 1, closing.wrapping_sub(1))) {
            self.defer_error(Problem::RedundantParentheses);
        }
        self.closed = Some((opening, closing));
        Ok(())
    }

    /// Returns whether the current token is `keyword`, ignoring case.
    fn at_keyword(&self, keyword: &str) -> bool {
        self.token.kind == TokenKind::Word && self.token.text.eq_ignore_ascii_case(keyword)
    }

    fn eat_keyword(&mut self, keyword: &str) -> bool {
        let eaten = self.at_keyword(keyword);
        if eaten {
            self.advance();
        }
        eaten
    }

    fn at_any_keyword(&self) -> bool {
        let keywords: &[&str] = match self.kind {
            Kind::Condition | Kind::Filter | Kind::KeyCondition | Kind::SearchCondition => &CONDITION_KEYWORDS,
            Kind::Update => &UPDATE_KEYWORDS,
            Kind::Projection => &[],
        };
        keywords.iter().any(|keyword| self.at_keyword(keyword))
    }

    /// Returns whether a function call starts at the current token.
    fn at_call(&self) -> bool {
        self.token.kind == TokenKind::Word && self.next.kind == TokenKind::Symbol('(') && !self.at_any_keyword()
    }

    /// Counts one placeholder substitution against the size limits. This stops a short expression from multiplying a
    /// large value by referring to it many times.
    fn count_substitution(&mut self, bytes: usize) -> ParseResult<()> {
        self.substituted_bytes += bytes;
        if self.substituted_bytes > PLACEHOLDERS_TOTAL_BYTES_MAX {
            return Err(Problem::ExpandedPlaceholdersTooLarge { bytes_max: PLACEHOLDERS_TOTAL_BYTES_MAX });
        }
        if self.placeholders.repeated_bytes() > REPEATED_BYTES_MAX {
            return Err(Problem::ExpandedPlaceholdersTooLarge { bytes_max: REPEATED_BYTES_MAX });
        }
        Ok(())
    }

    fn count_operator(&mut self) {
        self.operators_count += 1;
    }

    /// Returns a syntax error for the current token. Like DynamoDB, it quotes the source text from the previous token
    /// to the next one.
    fn syntax_error(&self) -> Problem {
        let near = self.text.get(self.last_start..self.next.range().end).unwrap_or_default();
        Problem::Syntax { token: self.token.text.to_owned(), near: near.trim_end().to_owned() }
    }
}
