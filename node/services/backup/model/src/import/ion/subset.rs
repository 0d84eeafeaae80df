//! Restricts a record to the tokens that DynamoDB uses, and bounds its depth and size, before ion-rs parses it. Import
//! files are untrusted, and ion-rs has no limits of its own, so each check is needed even if a later one repeats it.

use super::malformed;
use crate::import::{
    record::{ParseError, RECORD_VALUES_MAX},
    splitter::ion_token_length,
};
use stator_item::{NumberError, ValueError, value::NESTING_LEVELS_MAX};

/// A value is inside the structs of its record and its item.
const DEPTH_MAX: usize = NESTING_LEVELS_MAX + 2;
/// A valid number without an exponent or padding has at most 170 characters.
const NUMBER_BYTES_MAX: usize = 1_000;
const EXPONENT_BYTES_MAX: usize = 10;
/// What a list or a map adds to the size of an item.
const CONTAINER_BYTES: usize = 3;

/// Returns the record's struct, or an empty text if there is none. Comments become spaces, because ion-rs refuses a
/// comment directly after a number.
pub(super) fn sanitize(mut rest: &str) -> Result<String, ParseError> {
    let mut out = String::with_capacity(rest.len());
    // `size` estimates the item's size in bytes without its scalars. It limits the number of values.
    let (mut depth, mut size, mut is_in_set) = (0, 0, false);
    while !rest.is_empty() {
        let (mut token, tail) = split_token(rest).ok_or_else(|| unexpected(rest))?;
        let rewritten;
        match token.as_bytes() {
            [b' ' | b'\t'..=b'\r'] | [b'/', b'/' | b'*', ..] => token = if depth == 0 { "" } else { " " },
            b"$ion_1_0" if depth == 0 => token = "",
            // This also refuses symbol tables.
            _ if depth == 0 && token != "{" => return Err(unexpected(rest)),
            b"[" if out.trim_ascii_end().ends_with("::") => depth += 1,
            b"{" | b"[" => (depth, size) = (depth + 1, size + CONTAINER_BYTES),
            b"}" | b"]" => (depth, is_in_set) = (depth - 1, false),
            b"," | b":" => size += 1,
            b"::" if !is_in_set => is_in_set = true,
            [b'"' | b'\'', ..] if has_valid_code_points(token) => {}
            // A clob has quotes. ion-rs refuses white space inside a blob's padding.
            [b'{', b'{', .., b'}', b'}'] if !token.contains(['"', '\'']) => {
                rewritten = token.split_ascii_whitespace().collect::<String>();
                if !rewritten.len().is_multiple_of(4) {
                    return Err(malformed("a blob's Base64 must be padded to a multiple of four characters"));
                }
                token = &rewritten;
            }
            [b'-' | b'0'..=b'9', ..] => check_decimal(token)?,
            [b'$', b'0'..=b'9', more @ ..]
                if more.iter().all(u8::is_ascii_digit) || token.contains(['.', '+', '-']) =>
            {
                return Err(unexpected(rest));
            }
            // ion-rs takes the start of a name such as `$1a` for a symbol ID.
            [b'$', b'0'..=b'9', ..] => {
                rewritten = format!(" '{token}' ");
                token = &rewritten;
            }
            [b'a'..=b'z' | b'A'..=b'Z' | b'_' | b'$', ..] => {}
            _ => return Err(unexpected(rest)),
        }
        if depth > DEPTH_MAX {
            return Err(ValueError::NestedTooDeep.into());
        }
        if size > RECORD_VALUES_MAX {
            return Err(ParseError::too_large());
        }
        out.push_str(token);
        rest = tail;
    }
    Ok(out)
}

fn unexpected(rest: &str) -> ParseError {
    malformed(format!("unexpected text at {:?}", rest.chars().take(20).collect::<String>()))
}

fn split_token(text: &str) -> Option<(&str, &str)> {
    let length = match text.bytes().take_while(|byte| byte.is_ascii_alphanumeric() || b"_$.+-".contains(byte)).count() {
        0 if text.starts_with("::") => 2,
        0 if text.starts_with("{{") => ion_token_length(text.as_bytes())? + 2,
        0 => ion_token_length(text.as_bytes())?,
        word => word,
    };
    text.split_at_checked(length)
}

/// Returns whether each `\U` escape in a string or a quoted symbol denotes a character.
fn has_valid_code_points(mut rest: &str) -> bool {
    let character = |digits: &str| char::from_u32(u32::from_str_radix(digits.get(..8)?, 16).ok()?);
    while let Some((_, escape)) = rest.split_once('\\') {
        if escape.strip_prefix('U').is_some_and(|digits| character(digits).is_none()) {
            return false;
        }
        rest = escape.strip_prefix('\\').unwrap_or(escape);
    }
    true
}

/// Refuses integers, floats, timestamps and overlong decimals.
fn check_decimal(word: &str) -> Result<(), ParseError> {
    if !word.contains(['.', 'd', 'D']) || !word.bytes().all(|byte| byte.is_ascii_digit() || b"_.dD+-".contains(&byte)) {
        return Err(ParseError::malformed(format!("A number in Ion must be a decimal, such as 1. or 1d2: {word}")));
    }
    if word.len() > NUMBER_BYTES_MAX {
        return Err(ValueError::Number(NumberError::TooManyDigits).into());
    }
    if word.split_once(['d', 'D']).is_some_and(|(_, exponent)| exponent.len() > EXPONENT_BYTES_MAX) {
        return Err(ParseError::invalid(format!("The exponent of a number has too many digits: {word}")));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attribute(value: &str) -> Result<String, ParseError> {
        sanitize(&format!("{{Item:{{a:{value}}}}}"))
    }

    #[test]
    fn sanitize_refuses_the_parts_of_ion_that_dynamodb_does_not_use() {
        let types = ["(a)", "{{AA}}", r#"{{"clob"}}"#, "{{'''clob'''}}", "2020T", "0x1d", "+inf"];
        for value in types.into_iter().chain(["{$4:1.}", "a::b::[]", "a::[b::[]]", r#""\Ux""#, "'''open", "/* open"]) {
            assert!(matches!(attribute(value), Err(ParseError::Malformed(_))), "{value}");
        }
        for text in ["$ion_symbol_table::{}", "$ion_1_0::{}", "$ion_1_1 {}", "a {}", "}"] {
            assert!(matches!(sanitize(text), Err(ParseError::Malformed(_))), "{text}");
        }
    }

    #[test]
    fn sanitize_accepts_a_value_at_each_limit_and_refuses_one_above_it() {
        let check = |limit: usize, value: fn(usize) -> String| {
            assert!(attribute(&value(limit)).is_ok(), "{}", value(2));
            assert!(matches!(attribute(&value(limit + 1)), Err(ParseError::Invalid(_))), "{}", value(2));
        };
        check(NESTING_LEVELS_MAX, |levels| "[".repeat(levels) + &"]".repeat(levels));
        check(NESTING_LEVELS_MAX, |levels| "{a:".repeat(levels) + "1." + &"}".repeat(levels));
        check(NUMBER_BYTES_MAX, |length| format!("1.{}", "0".repeat(length - 2)));
        check(EXPONENT_BYTES_MAX, |length| format!("1d{}", "0".repeat(length)));
        check(RECORD_VALUES_MAX / 4 - 3, |lists| format!("[{}]", "[],".repeat(lists)));
    }
}
