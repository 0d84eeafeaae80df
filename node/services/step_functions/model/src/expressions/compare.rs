//! Compares JSON values by their meaning: `1` equals `1.0`, and the order of an object's members does not matter.

use crate::expressions::{Budget, Error};
use serde_json::{Number, Value};
use std::cmp::Ordering;

/// Compares two numbers exactly, including integers that a double cannot hold.
pub fn compare_numbers(a: &Number, b: &Number) -> Ordering {
    let double = |number: &Number| number.as_f64().unwrap_or(0.0);
    // Rounding to a double keeps the order, so only a tie needs the integers.
    match double(a).partial_cmp(&double(b)) {
        Some(Ordering::Equal) | None => {
            let integer = |number: &Number| number.as_i128().unwrap_or(double(number) as i128);
            integer(a).cmp(&integer(b))
        }
        Some(order) => order,
    }
}

pub(crate) fn equal(a: &Value, b: &Value, budget: &Budget) -> Result<bool, Error> {
    budget.spend(1)?;
    match (a, b) {
        (Value::Number(a), Value::Number(b)) => Ok(compare_numbers(a, b).is_eq()),
        (Value::String(a), Value::String(b)) if a.len() == b.len() => budget.spend_on_text(a).map(|()| a == b),
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (a, b) in a.iter().zip(b) {
                if !equal(a, b, budget)? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (Value::Object(a), Value::Object(b)) if a.len() == b.len() => {
            for (name, a) in a {
                budget.spend_on_text(name)?;
                if !b.get(name).map_or(Ok(false), |b| equal(a, b, budget))? {
                    return Ok(false);
                }
            }
            Ok(true)
        }
        (Value::Null, Value::Null) => Ok(true),
        (Value::Bool(a), Value::Bool(b)) => Ok(a == b),
        _ => Ok(false),
    }
}

pub(crate) fn contains(items: &[Value], needle: &Value, budget: &Budget) -> Result<bool, Error> {
    for item in items {
        if equal(item, needle, budget)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns a text that two values share exactly if they are [`equal`].
pub(crate) fn canonical_text(value: &Value) -> String {
    fn normalize(value: &mut Value) {
        match value {
            Value::Number(number) if number.is_f64() => {
                let integer = number.as_f64().filter(|double| double.fract() == 0.0);
                if let Some(integer) = integer.and_then(|double| Number::from_i128(double as i128)) {
                    *number = integer;
                }
            }
            Value::Array(items) => items.iter_mut().for_each(normalize),
            Value::Object(members) => {
                members.sort_keys();
                members.values_mut().for_each(normalize);
            }
            _ => {}
        }
    }
    let mut value = value.clone();
    normalize(&mut value);
    value.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_compare_exactly_across_representations() {
        for (a, b, order) in [
            ("1", "1.0", Ordering::Equal),
            ("0", "-0.0", Ordering::Equal),
            ("1e-20", "0", Ordering::Greater),
            ("9007199254740993", "9007199254740992.0", Ordering::Greater),
            ("18446744073709551615", "18446744073709551616", Ordering::Less),
            ("-1", "18446744073709551615", Ordering::Less),
            ("1e300", "1e300", Ordering::Equal),
        ] {
            let (a, b): (Number, Number) = (a.parse().unwrap(), b.parse().unwrap());
            assert_eq!((compare_numbers(&a, &b), compare_numbers(&b, &a)), (order, order.reverse()), "{a} and {b}");
            assert_eq!(canonical_text(&a.into()) == canonical_text(&b.into()), order.is_eq());
        }
    }
}
