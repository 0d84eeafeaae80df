//! The attribute values that workloads read and write.

use serde::{Deserialize, Serialize};

/// An attribute value of a type that workloads use: `S`, `N` or an `L` of `N`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Number(i64),
    Text(String),
    List(Vec<i64>),
    Padding(Padding),
}

/// A large filler string (type `S`). Histories store only its length and a number that identifies the write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Padding {
    /// Identifies the write that produced the string.
    pub marker: i64,
    pub bytes: usize,
}

impl Padding {
    const PREFIX: &str = "padding ";

    /// Returns the full string: a header, filled up with dots to a length of `bytes`. The header is never truncated.
    pub fn text(self) -> String {
        let mut text = self.header();
        text.extend(std::iter::repeat_n('.', self.bytes.saturating_sub(text.len())));
        text
    }

    fn header(self) -> String {
        format!("{}{} {} ", Padding::PREFIX, self.marker, self.bytes)
    }

    /// Parses a padding string. Returns `None` if `text` differs from a valid one in any character.
    fn from_text(text: &str) -> Option<Padding> {
        let mut numbers = text.strip_prefix(Padding::PREFIX)?.split(' ');
        let padding = Padding { marker: numbers.next()?.parse().ok()?, bytes: numbers.next()?.parse().ok()? };
        (padding.bytes <= text.len() && padding.text() == text).then_some(padding)
    }
}

impl Value {
    /// Converts a string (`S`) received from the database, recognizing padding strings.
    pub fn from_text(text: &str) -> Value {
        Padding::from_text(text).map_or_else(|| text.into(), Value::Padding)
    }

    /// Returns the bytes that the value adds to an item's size (Developer Guide, "DynamoDB item sizes and formats").
    pub fn size(&self) -> usize {
        match self {
            Value::Number(number) => {
                // A number takes one byte per pair of digits, not counting trailing zero pairs, plus one byte, plus one
                // if negative.
                let pairs = std::iter::successors(Some(number.unsigned_abs()), |left| Some(left / 100));
                let pairs = pairs.take_while(|left| *left > 0).skip_while(|left| left % 100 == 0);
                pairs.count() + 1 + usize::from(*number < 0)
            }
            Value::Text(text) => text.len(),
            Value::List(list) => 3 + list.iter().map(|number| 1 + Value::Number(*number).size()).sum::<usize>(),
            Value::Padding(padding) => padding.header().len().max(padding.bytes),
        }
    }

    pub fn number(&self) -> Option<i64> {
        if let Value::Number(number) = self { Some(*number) } else { None }
    }

    pub fn text(&self) -> Option<&str> {
        if let Value::Text(text) = self { Some(text) } else { None }
    }

    pub fn list(&self) -> Option<&[i64]> {
        if let Value::List(list) = self { Some(list) } else { None }
    }
}

impl From<i64> for Value {
    fn from(number: i64) -> Value {
        Value::Number(number)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Value {
        Value::Text(text.to_owned())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Value {
        Value::Text(text)
    }
}

impl From<Vec<i64>> for Value {
    fn from(list: Vec<i64>) -> Value {
        Value::List(list)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_filler_string_is_read_as_ordinary_text_if_truncated_or_extended() {
        for bytes in [0, 40, 100_000] {
            let padding = Padding { marker: 7, bytes };
            let text = padding.text();
            assert!(text.len() == bytes || bytes == 0);
            assert_eq!(Value::from_text(&text), Value::Padding(padding));
            assert_eq!(Value::from_text(&text[1..]), Value::Text(text[1..].to_owned()));
            assert_eq!(Value::from_text(&format!("{text}.")), Value::Text(format!("{text}.")));
        }
    }
}
