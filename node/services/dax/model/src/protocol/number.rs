//! Encodes and decodes numbers. Clients send a number in whichever form their user wrote it. Replies use one canonical
//! form that all clients display correctly.

use crate::protocol::cbor::{Head, Reader, WireError, write_head, write_integer};
use stator_item::{Number, NumberError, ValueError};

/// The CBOR tag of a positive bignum. `BIG_NEGATIVE` is the tag of a negative one.
const BIG: u64 = 2;
const BIG_NEGATIVE: u64 = 3;
/// The CBOR tag of a decimal fraction, `[exponent, mantissa]` in base ten.
const DECIMAL: u64 = 4;
/// Maximum size of a bignum in bytes. It fits the largest valid number written without an exponent.
const BIG_BYTES_MAX: usize = 64;
/// Integers with more digits are encoded with an exponent, because clients would otherwise reject them as too precise.
pub(crate) const INTEGER_DIGITS_MAX: i32 = 38;

/// Decodes the number whose CBOR head was just read from `reader`.
pub(crate) fn read_number(head: Head, reader: &mut Reader<'_>) -> Result<Number, WireError> {
    let text = match head {
        Head::Tag(DECIMAL) => {
            reader.array_of(2)?;
            let exponent = match reader.head()? {
                Head::Unsigned(exponent) => i128::from(exponent),
                Head::Negative(exponent) => -1 - i128::from(exponent),
                _ => return Err(WireError::Unexpected("the exponent of a number is not an integer")),
            };
            let mantissa = reader.head()?;
            format!("{}E{exponent}", read_integer(mantissa, reader)?)
        }
        // The JavaScript client sends a float only if formatting the float reproduces the user's text, so use the
        // shortest decimal digits that round-trip.
        Head::Float(bits) => match f64::from_bits(bits) {
            number if number.is_finite() => format!("{number:e}"),
            _ => return Err(WireError::Unexpected("a number is infinite or NaN")),
        },
        other => read_integer(other, reader)?,
    };
    parse(&text)
}

pub(crate) fn parse(text: &str) -> Result<Number, WireError> {
    Number::parse(text).map_err(|error| ValueError::Number(error).into())
}

/// Decodes an integer or bignum and returns it in decimal notation.
fn read_integer(head: Head, reader: &mut Reader<'_>) -> Result<String, WireError> {
    match head {
        Head::Unsigned(value) => Ok(value.to_string()),
        Head::Negative(value) => Ok((-1 - i128::from(value)).to_string()),
        Head::Tag(tag @ (BIG | BIG_NEGATIVE)) => {
            let bytes = reader.bytes()?;
            let bytes = bytes.iter().position(|byte| *byte != 0).map_or(&[][..], |first| &bytes[first..]);
            if bytes.len() > BIG_BYTES_MAX {
                return Err(ValueError::Number(NumberError::TooManyDigits).into());
            }
            Ok(digits(bytes, tag == BIG_NEGATIVE))
        }
        _ => Err(WireError::Unexpected("expected a number")),
    }
}

/// Converts the big-endian integer `n` in `bytes` to decimal notation. If `negative`, converts `-1 - n` instead.
fn digits(bytes: &[u8], negative: bool) -> String {
    const BILLION: u64 = 1_000_000_000;
    // Groups of nine decimal digits, least significant first.
    let mut groups = vec![0_u64];
    let mut shift_in = |factor: u64, add: u64| {
        let mut carry = add;
        for group in &mut groups {
            let value = *group * factor + carry;
            (*group, carry) = (value % BILLION, value / BILLION);
        }
        if carry > 0 {
            groups.push(carry);
        }
    };
    bytes.iter().for_each(|byte| shift_in(256, (*byte).into()));
    if negative {
        shift_in(1, 1);
    }
    let highest = groups.pop().unwrap_or_default();
    let lower: String = groups.iter().rev().map(|group| format!("{group:09}")).collect();
    format!("{}{highest}{lower}", if negative { "-" } else { "" })
}

/// Encodes a number in the form that all clients display correctly. Integers below 2^64 become CBOR integers, and other
/// integers of up to 38 digits become decimal fractions with exponent 0.
pub(crate) fn write_number(number: Number, out: &mut Vec<u8>) {
    let (is_negative, coefficient, exponent) = number.parts();
    match as_plain_integer(number) {
        Some(value) => match u64::try_from(value) {
            Ok(value) => write_integer(is_negative, value.into(), out),
            Err(_) => write_decimal(is_negative, value, 0, out),
        },
        None => write_decimal(is_negative, coefficient, exponent, out),
    }
}

/// Returns the absolute value of `number` if it is an integer with at most 38 digits.
pub(crate) fn as_plain_integer(number: Number) -> Option<u128> {
    let (_, coefficient, exponent) = number.parts();
    let is_short = exponent >= 0 && number.digits().cast_signed() + exponent <= INTEGER_DIGITS_MAX;
    is_short.then(|| coefficient * 10_u128.pow(exponent.unsigned_abs()))
}

fn write_decimal(is_negative: bool, mantissa: u128, exponent: i32, out: &mut Vec<u8>) {
    write_head(Head::Tag(DECIMAL), out);
    write_head(Head::Array(Some(2)), out);
    write_integer(exponent < 0, exponent.unsigned_abs().into(), out);
    write_integer(is_negative, mantissa, out);
}
