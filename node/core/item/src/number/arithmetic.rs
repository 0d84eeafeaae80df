//! Exact addition and subtraction.

use super::{Number, NumberError};
use std::cmp::Ordering;

impl Number {
    /// Returns the exact sum. Fails with `TooManyDigits` if it has more than 38 digits, because DynamoDB does not
    /// round.
    pub fn checked_add(self, other: Number) -> Result<Number, NumberError> {
        if self.coefficient == 0 {
            return Ok(other);
        }
        if other.coefficient == 0 {
            return Ok(self);
        }
        let (high, low) = if self.exponent >= other.exponent { (self, other) } else { (other, self) };
        let shift = i32::from(high.exponent) - i32::from(low.exponent);
        // If the scaled coefficient overflows `u128`, it is above 3.4E38 while the other coefficient is below 1E38. The
        // result then has at least 39 digits and a nonzero last digit, so `TooManyDigits` is correct.
        let scaled = u32::try_from(shift)
            .ok()
            .and_then(|shift| 10_u128.checked_pow(shift))
            .and_then(|scale| high.coefficient.checked_mul(scale))
            .ok_or(NumberError::TooManyDigits)?;
        let exponent = i32::from(low.exponent);
        if high.negative == low.negative {
            let sum = scaled.checked_add(low.coefficient).ok_or(NumberError::TooManyDigits)?;
            return Number::new(high.negative, sum, exponent);
        }
        match scaled.cmp(&low.coefficient) {
            Ordering::Equal => Ok(Number::ZERO),
            Ordering::Greater => Number::new(high.negative, scaled - low.coefficient, exponent),
            Ordering::Less => Number::new(low.negative, low.coefficient - scaled, exponent),
        }
    }

    /// Returns the exact difference. Fails in the same cases as `checked_add`.
    pub fn checked_sub(self, other: Number) -> Result<Number, NumberError> {
        self.checked_add(other.negated())
    }
}
