//! The order-preserving encoding of numeric sort keys: the bytes sort in the same order as the numbers.
//!
//! A number is written as 0.DIGITS * 10^power. The power comes first. Each group of three digits follows in ten bits,
//! as its value plus 12, and the last group is padded with zeros. A final ten bits hold the number of real digits in
//! the last group, minus one. For negative numbers, all bits are inverted.

use crate::protocol::{
    cbor::WireError,
    number::{as_plain_integer, parse},
};
use stator_item::{Number, NumberError, ValueError};

const ZERO: u8 = 0x80;
/// Decimal exponents from -62 to 61 are encoded in one byte, as this bias plus the exponent.
const SHORT_POWER: i64 = 0xc0;
/// Marker for a decimal exponent above the one-byte range (`LOW_POWER` marks one below that range). The exponent
/// follows in four bytes.
const HIGH_POWER: u8 = 0xfe;
const LOW_POWER: u8 = 0x81;
const POWER_BIAS: i64 = 1 << 31;
/// Added to the value of each three-digit group. A ten-bit value below this bias terminates the digits.
const GROUP_BIAS: u32 = 12;
/// Limit on the decoded digits. No valid number has this many, even when written without an exponent.
const DIGITS_MAX: usize = 300;

/// Encodes a numeric sort key. Integers of up to 38 digits keep their trailing zeros.
pub(crate) fn write(number: Number, out: &mut Vec<u8>) {
    let (is_negative, coefficient, exponent) = number.parts();
    if coefficient == 0 {
        return out.push(ZERO);
    }
    let (mut digits, exponent) = match as_plain_integer(number) {
        Some(value) => (value.to_string(), 0),
        None => (coefficient.to_string(), exponent),
    };
    let power = digits.len() as i64 + i64::from(exponent);
    let start = out.len();
    match power {
        -62..62 => out.push((SHORT_POWER + power) as u8),
        _ => {
            out.push(if power > 0 { HIGH_POWER } else { LOW_POWER });
            out.extend(((power + POWER_BIAS) as u32).to_be_bytes());
        }
    }
    let last = (digits.len() - 1) % 3;
    digits.extend(std::iter::repeat_n('0', 2 - last));
    let groups = digits
        .as_bytes()
        .chunks(3)
        .map(|group| group.iter().fold(0, |value, digit| value * 10 + u32::from(digit - b'0')) + GROUP_BIAS);
    let (mut bits, mut count) = (0_u32, 0);
    for group in groups.chain([last as u32]) {
        (bits, count) = (bits << 10 | group, count + 10);
        while count >= 8 {
            count -= 8;
            out.push((bits >> count) as u8);
            bits &= (1 << count) - 1;
        }
    }
    let (rest, padding) = ((bits << (8 - count)) as u8, 8 - count);
    let end = out.len();
    if is_negative {
        out[start..end].iter_mut().for_each(|byte| *byte = !*byte);
    }
    if count > 0 {
        // The padding bits of the last byte are zero, even for negative numbers.
        out.push(if is_negative { !rest >> padding << padding } else { rest });
    }
}

/// Decodes a numeric sort key from `bytes`.
pub(crate) fn read(bytes: &[u8]) -> Result<Number, WireError> {
    const MALFORMED: WireError = WireError::Unexpected("a sort key is not a valid number");
    let (first, rest) = bytes.split_first().ok_or(MALFORMED)?;
    if [ZERO, !ZERO].contains(first) {
        return Ok(Number::ZERO);
    }
    let flip = if *first < ZERO { 0xff } else { 0 };
    let (power, rest) = match first ^ flip {
        HIGH_POWER | LOW_POWER => {
            let (power, rest) = rest.split_first_chunk::<4>().ok_or(MALFORMED)?;
            (i64::from(u32::from_be_bytes(power.map(|byte| byte ^ flip))) - POWER_BIAS, rest)
        }
        short => (i64::from(short) - SHORT_POWER, rest),
    };
    let (mut digits, mut bits, mut count) = (String::new(), 0_u32, 0);
    for byte in rest {
        (bits, count) = (bits << 8 | u32::from(byte ^ flip), count + 8);
        if count < 10 {
            continue;
        }
        count -= 10;
        let group = bits >> count;
        bits &= (1 << count) - 1;
        if group < GROUP_BIAS {
            let length = (digits.len() + 1 + group as usize).checked_sub(3).ok_or(MALFORMED)?;
            if group > 2 || length == 0 {
                return Err(MALFORMED);
            }
            digits.truncate(length);
            let (sign, exponent) = (if flip == 0 { "" } else { "-" }, power - length as i64);
            return parse(&format!("{sign}{digits}E{exponent}"));
        }
        if group - GROUP_BIAS > 999 {
            return Err(MALFORMED);
        }
        if digits.len() > DIGITS_MAX {
            return Err(ValueError::Number(NumberError::TooManyDigits).into());
        }
        digits += &format!("{:03}", group - GROUP_BIAS);
    }
    Err(MALFORMED)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decoding_a_sort_key_rejects_a_digit_group_above_999() {
        // The input encodes the exponent 3, one group of three decimal digits, the end marker that says that all three
        // digits are significant, and four bits of padding.
        let encoded = |group: u32| ((0xc3_u32 << 24) | (group << 14) | (2 << 4)).to_be_bytes();
        assert_eq!(read(&encoded(1011)).expect("a valid group"), parse("999").expect("a number"));
        for group in 1012..=1023 {
            assert!(read(&encoded(group)).is_err(), "{group}");
            assert!(read(&encoded(group).map(|byte| !byte)).is_err(), "{group}, negative");
        }
    }
}
