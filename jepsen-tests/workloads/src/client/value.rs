//! Values of attributes.

use serde::{Deserialize, Serialize};

/// Values that workloads need: `S`, `N` and an `L` of `N`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
#[serde(untagged)]
pub enum Value {
    Number(i64),
    Text(String),
    List(Vec<i64>),
    Padding(Padding),
}

/// An `S` of many bytes, which histories keep as two numbers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Serialize, Deserialize)]
pub struct Padding {
    /// Which write it is of.
    pub marker: i64,
    pub bytes: usize,
}

impl Padding {
    const BEGINNING: &str = "padding ";

    /// The text that is sent: as many bytes as it says, or those of its beginning if they are more.
    pub fn text(self) -> String {
        let mut text = self.beginning();
        text.extend(std::iter::repeat_n('.', self.bytes.saturating_sub(text.len())));
        text
    }

    fn beginning(self) -> String {
        format!("{}{} {} ", Padding::BEGINNING, self.marker, self.bytes)
    }

    /// `None`: the text is another one, be it by one letter.
    fn of_text(text: &str) -> Option<Padding> {
        let mut numbers = text.strip_prefix(Padding::BEGINNING)?.split(' ');
        let padding = Padding { marker: numbers.next()?.parse().ok()?, bytes: numbers.next()?.parse().ok()? };
        (padding.bytes <= text.len() && padding.text() == text).then_some(padding)
    }
}

impl Value {
    /// An `S` as it was received.
    pub fn of_text(text: &str) -> Value {
        Padding::of_text(text).map_or_else(|| text.into(), Value::Padding)
    }

    /// Bytes that it counts for in the size of an item (Developer Guide, "DynamoDB item sizes and formats").
    pub fn size(&self) -> usize {
        match self {
            Value::Number(number) => {
                // One for each pair of digits but the zeros at its end, and one more.
                let pairs = std::iter::successors(Some(number.unsigned_abs()), |left| Some(left / 100));
                let pairs = pairs.take_while(|left| *left > 0).skip_while(|left| left % 100 == 0);
                pairs.count() + 1 + usize::from(*number < 0)
            }
            Value::Text(text) => text.len(),
            Value::List(list) => 3 + list.iter().map(|number| 1 + Value::Number(*number).size()).sum::<usize>(),
            Value::Padding(padding) => padding.beginning().len().max(padding.bytes),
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
    fn a_padding_comes_back_if_no_letter_has_changed() {
        for bytes in [0, 40, 100_000] {
            let padding = Padding { marker: 7, bytes };
            let text = padding.text();
            assert!(text.len() == bytes || bytes == 0);
            assert_eq!(Value::of_text(&text), Value::Padding(padding));
            assert_eq!(Value::of_text(&text[1..]), Value::Text(text[1..].to_owned()));
            assert_eq!(Value::of_text(&format!("{text}.")), Value::Text(format!("{text}.")));
        }
    }
}
