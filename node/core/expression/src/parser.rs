//! Tokens -> checked plans. One cursor over the tokens; each grammar stands in a file of its own and adds methods to
//! it.
//!
//! Nothing recurses but right-hand sides of SET, and those at most [`OPERATORS_MAX`] deep.
//!
//! A syntax error ends the parse. Other mistakes are noted and the parse goes on with something in their place, because
//! DynamoDB looks for them only in what is an expression at all; the first one noted is then the answer.

mod condition;
mod key_condition;
mod path;
mod projection;
mod search_condition;
mod update;

use crate::error::{ExpressionError, Kind, Problem};
use crate::lexer::{Lexer, Token, TokenKind};
use crate::placeholders::{Placeholders, REPEATED_BYTES_MAX, SUBSTITUTES_BYTES_MAX};

/// Longest expression.
pub(crate) const EXPRESSION_BYTES_MAX: usize = 4096;
/// Most operators and functions of an expression, counted together.
pub(crate) const OPERATORS_MAX: usize = 300;

/// Words of the grammars: where an operand is expected, they are out of place rather than a name.
const KEYWORDS_OF_CONDITIONS: [&str; 5] = ["AND", "OR", "NOT", "BETWEEN", "IN"];
const KEYWORDS_OF_UPDATES: [&str; 4] = ["SET", "REMOVE", "ADD", "DELETE"];

type Parsed<T> = Result<T, Problem>;

struct Parser<'t, 'p> {
    text: &'t str,
    kind: Kind,
    lexer: Lexer<'t>,
    /// The token to read now, and the one behind it.
    token: Token<'t>,
    next: Token<'t>,
    /// How many tokens are read.
    position: usize,
    /// Where the last of them begins; before that, where the first token does.
    last_start: usize,
    placeholders: &'t Placeholders<'p>,
    operators_count: usize,
    /// Positions of the pair of parentheses closed last.
    closed: Option<(usize, usize)>,
    /// Names and values put in for placeholders so far.
    substitutes_bytes: usize,
    /// The first mistake that is no syntax error.
    noted: Option<Problem>,
}

/// Reads the whole text by one grammar, then checks what belongs to every expression.
fn parse_whole<'t, 'p, T>(
    text: &'t str,
    kind: Kind,
    placeholders: &'t Placeholders<'p>,
    grammar: impl FnOnce(&mut Parser<'t, 'p>) -> Parsed<T>,
) -> Result<T, ExpressionError> {
    let parse = || {
        let mut parser = Parser::over(text, kind, placeholders)?;
        let plan = grammar(&mut parser)?;
        parser.end()?;
        Ok(plan)
    };
    parse().map_err(|problem| ExpressionError::Invalid { kind, problem })
}

impl<'t, 'p> Parser<'t, 'p> {
    fn over(text: &'t str, kind: Kind, placeholders: &'t Placeholders<'p>) -> Parsed<Parser<'t, 'p>> {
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
            substitutes_bytes: 0,
            noted: None,
        })
    }

    /// Refuses what is left over, and answers what was noted.
    fn end(&self) -> Parsed<()> {
        if self.token.kind != TokenKind::End {
            return Err(self.syntax_error());
        }
        if let Some(problem) = &self.noted {
            return Err(problem.clone());
        }
        if self.operators_count > OPERATORS_MAX {
            return Err(Problem::TooManyOperators { operators_count: self.operators_count });
        }
        Ok(())
    }

    fn note(&mut self, problem: Problem) {
        self.noted.get_or_insert(problem);
    }

    /// Notes a mistake and goes on with something else in its place.
    fn noting<T>(&mut self, checked: Parsed<T>, in_its_place: T) -> T {
        checked.unwrap_or_else(|problem| {
            self.note(problem);
            in_its_place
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

    fn expect_symbol(&mut self, symbol: char) -> Parsed<()> {
        self.expect(TokenKind::Symbol(symbol))
    }

    fn expect(&mut self, kind: TokenKind) -> Parsed<()> {
        if self.token.kind != kind {
            return Err(self.syntax_error());
        }
        self.advance();
        Ok(())
    }

    /// Goes on behind a closing parenthesis, by the position of its opening one. A pair right around another is one too many.
    fn close_pair(&mut self, opening: usize) -> Parsed<()> {
        let closing = self.position;
        self.expect_symbol(')')?;
        if self.closed == Some((opening + 1, closing.wrapping_sub(1))) {
            self.note(Problem::RedundantParentheses);
        }
        self.closed = Some((opening, closing));
        Ok(())
    }

    /// Keywords are written in any case.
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
            Kind::Condition | Kind::Filter | Kind::KeyCondition | Kind::SearchCondition => &KEYWORDS_OF_CONDITIONS,
            Kind::Update => &KEYWORDS_OF_UPDATES,
            Kind::Projection => &[],
        };
        keywords.iter().any(|keyword| self.at_keyword(keyword))
    }

    /// Whether a function's call begins here.
    fn at_call(&self) -> bool {
        self.token.kind == TokenKind::Word && self.next.kind == TokenKind::Symbol('(') && !self.at_any_keyword()
    }

    /// Bounds what a short text can make of a large value by naming it again and again.
    fn count_substitute(&mut self, bytes: usize) -> Parsed<()> {
        self.substitutes_bytes += bytes;
        if self.substitutes_bytes > SUBSTITUTES_BYTES_MAX {
            return Err(Problem::SubstitutesTooLarge { bytes_max: SUBSTITUTES_BYTES_MAX });
        }
        if self.placeholders.repeated_bytes() > REPEATED_BYTES_MAX {
            return Err(Problem::SubstitutesTooLarge { bytes_max: REPEATED_BYTES_MAX });
        }
        Ok(())
    }

    fn count_operator(&mut self) {
        self.operators_count += 1;
    }

    /// The token here does not fit. DynamoDB shows it with its neighbours, as they are written.
    fn syntax_error(&self) -> Problem {
        let near = self.text.get(self.last_start..self.next.range().end).unwrap_or_default();
        Problem::Syntax { token: self.token.text.to_owned(), near: near.trim_end().to_owned() }
    }
}
