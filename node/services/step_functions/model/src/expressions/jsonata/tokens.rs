//! Limits that are checked before parsing. Validation runs in the database's process, and jsonata-core's parser limits
//! only the depth of its tree, not its time or all of its recursion.

use jsonata_core::parser::{Lexer, Token};

const EXPRESSION_BYTES_MAX: usize = 32 << 10;
const BRACKET_DEPTH_MAX: usize = 64;
/// The parser's time grows with the square of the steps of a path.
const PATH_STEPS_MAX: usize = 200;
/// The parser copies a path, with everything inside it, for each call in it.
const PATH_CALLS_MAX: usize = 100;
/// The parser reads a function's signature recursively, and compiles a regular expression from it.
const SIGNATURE_BYTES_MAX: usize = 64;

pub(super) fn check(expression: &str) -> Result<(), String> {
    limit(expression.len(), EXPRESSION_BYTES_MAX, "bytes")?;
    let mut lexer = Lexer::new(expression.to_owned());
    // The parser reports the lexer's errors.
    let tokens = Vec::from_iter(std::iter::from_fn(|| lexer.next_token().ok().filter(|token| *token != Token::Eof)));
    // The steps of the current path, and of the paths around it at each level of brackets.
    let (mut steps, mut outer_steps, mut path_calls) = (0, Vec::new(), 0);
    for (index, token) in tokens.iter().enumerate() {
        match token {
            Token::LeftParen | Token::LeftBracket | Token::LeftBrace => outer_steps.push(std::mem::take(&mut steps)),
            Token::RightParen | Token::RightBracket | Token::RightBrace => steps += outer_steps.pop().unwrap_or(0),
            Token::Dot => steps += 1,
            Token::Comma | Token::Semicolon | Token::Colon | Token::Ampersand | Token::Plus | Token::Equal => steps = 0,
            Token::Function(_) => check_signature(&tokens[index + 1..])?,
            _ => {}
        }
        path_calls += usize::from(matches!(
            tokens[..=index],
            [.., Token::Dot | Token::At | Token::Hash, _, Token::LeftParen]
                | [.., Token::RightParen | Token::RightBracket | Token::RightBrace, Token::LeftParen]
        ));
        limit(outer_steps.len(), BRACKET_DEPTH_MAX, "levels of brackets")?;
        limit(steps, PATH_STEPS_MAX, "steps in one path")?;
        limit(path_calls, PATH_CALLS_MAX, "function calls as steps of paths")?;
    }
    Ok(())
}

/// Checks the signature, if there is one, in the tokens after `function`.
fn check_signature(tokens: &[Token]) -> Result<(), String> {
    let [Token::LeftParen, rest @ ..] = tokens else { return Ok(()) };
    let parameters = rest.iter().take_while(|token| matches!(token, Token::Variable(_) | Token::Comma)).count();
    let [Token::RightParen, Token::LessThan, signature @ ..] = &rest[parameters..] else { return Ok(()) };
    let (mut depth, mut bytes) = (1, 0);
    for token in signature {
        bytes += 1;
        match token {
            Token::LessThan => depth += 1,
            Token::GreaterThan if depth == 1 => break,
            Token::GreaterThan => depth -= 1,
            Token::Identifier(types) if types.is_ascii() => bytes += types.len().saturating_sub(1),
            Token::Identifier(_) => return Err("A function's signature can have only ASCII characters".to_owned()),
            _ => {}
        }
        limit(bytes, SIGNATURE_BYTES_MAX, "characters in a function's signature")?;
    }
    Ok(())
}

fn limit(count: usize, max: usize, unit: &str) -> Result<(), String> {
    if count > max { Err(format!("A JSONata expression can have at most {max} {unit}")) } else { Ok(()) }
}
