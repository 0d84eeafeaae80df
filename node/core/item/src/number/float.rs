//! Conversions between numbers and binary floating point, for vectors and search filters, which need not be exact.

use super::Number;

/// Integers up to this value, and powers of ten up to `EXACT_POWER_MAX`, are exact in an `f64`. Multiplying or dividing
/// two such values therefore rounds only once.
const EXACT_INTEGER_MAX: u128 = 1 << 53;
const EXACT_POWER_MAX: u16 = 22;

impl Number {
    /// Returns the nearest `f64` (ties to even). Every DynamoDB number is within the range of `f64`.
    pub fn to_f64(&self) -> f64 {
        let Number { negative, coefficient, exponent } = *self;
        let magnitude = if coefficient <= EXACT_INTEGER_MAX && exponent.unsigned_abs() <= EXACT_POWER_MAX {
            let power = POWERS_OF_TEN[usize::from(exponent.unsigned_abs())];
            if exponent < 0 { coefficient as f64 / power } else { coefficient as f64 * power }
        } else {
            format!("{coefficient}e{exponent}").parse().expect("digits followed by an exponent parse as f64")
        };
        if negative { -magnitude } else { magnitude }
    }

    /// Converts the number to an `f32` vector element. Returns `None` if it is outside the range of `f32`.
    pub fn to_f32(&self) -> Option<f32> {
        Some(self.to_f64() as f32).filter(|float| float.is_finite())
    }

    /// Returns the shortest decimal number that converts back to `value`, or `None` if `value` is not finite.
    pub fn from_f32(value: f32) -> Option<Number> {
        Number::parse(&format!("{value:e}")).ok()
    }
}

const POWERS_OF_TEN: [f64; EXACT_POWER_MAX as usize + 1] = [
    1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15, 1e16, 1e17, 1e18, 1e19, 1e20,
    1e21, 1e22,
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::arbitrary;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn to_f64_matches_parsing_the_decimal_string(number in arbitrary::number()) {
            prop_assert_eq!(number.to_f64(), number.to_string().parse::<f64>().expect("every number parses as f64"));
        }

        #[test]
        fn finite_f32_round_trips_through_number(bits in any::<u32>()) {
            let value = f32::from_bits(bits);
            if value.is_finite() {
                let number = Number::from_f32(value).expect("a finite f32 converts to a number");
                prop_assert_eq!(number.to_f64() as f32, value);
            } else {
                prop_assert!(Number::from_f32(value).is_none());
            }
        }
    }
}
