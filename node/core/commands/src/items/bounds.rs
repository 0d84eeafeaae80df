//! Computes the row keys that a Query or Scan page selects. The sender finds the partition by them, and the partition
//! its rows.

use super::{Page, PageRange, Position};
use crate::Refusal;
use stator_catalog::KeySpan;
use stator_expression::RangeCondition;
use stator_item::{Bounds, IndexNumber, Key, KeyPart, KeyPosition, TableId, Value, key};

/// The members of a [`Page`] that select its rows.
#[derive(Clone, Copy, Debug)]
pub struct PageKeys<'a> {
    /// See [`Page::index`].
    pub index: IndexNumber,
    /// See [`Page::range`].
    pub range: &'a PageRange,
    /// See [`Page::after`].
    pub after: Option<&'a Position>,
    /// See [`Page::from`].
    pub from: Option<&'a KeyPosition>,
    /// See [`Page::backward`].
    pub backward: bool,
}

impl Page {
    /// Returns the members that select the page's rows.
    pub fn keys(&self) -> PageKeys<'_> {
        let Page { index, backward, .. } = *self;
        PageKeys { index, range: &self.range, after: self.after.as_ref(), from: self.from.as_deref(), backward }
    }
}

impl PageKeys<'_> {
    /// Returns the selected row keys in the table or global index `rows`, whichever partitions own them. The range is
    /// empty if its start is not before its end. `hash_parts` is the number of a global index's hash key attributes.
    ///
    /// # Errors
    /// `Invalid` if a key value has the wrong type, or `after` is not a key of that table or index.
    pub fn bounds(self, rows: TableId, hash_parts: Option<usize>) -> Result<Bounds, Refusal> {
        let with_condition = |prefix: Vec<u8>, condition: &Option<RangeCondition>| match condition {
            Some(condition) => range_bounds(prefix, condition),
            None => Ok(key::prefix_bounds(prefix)),
        };
        let (mut start, mut end) = match self.range {
            PageRange::Hash { hash, range } => with_condition(key::hash_prefix(rows, self.index, hash), range)?,
            PageRange::Span(span) => span.bounds(rows, self.index),
            PageRange::Compound { hash, equal, range } => {
                let mut prefix = key::compound_hash_prefix(rows, hash);
                equal.iter().for_each(|part| part.encode_into(&mut prefix));
                with_condition(prefix, range)?
            }
        };
        if let Some(after) = self.after {
            let resume_key = position_row_key((rows, self.index), hash_parts, after)?;
            if self.backward {
                end = end.into_iter().chain([resume_key]).min();
            } else {
                start = start.max(key::successor(&resume_key));
            }
        }
        if let Some(from) = self.from {
            let (from_start, from_end) = key::position_bounds(rows, self.index, from, from);
            if self.backward {
                end = end.into_iter().chain(from_end).min();
            } else {
                start = start.max(from_start);
            }
        }
        Ok((start, end))
    }

    /// Returns the positions at which reading the result of [`bounds`](PageKeys::bounds) starts and ends.
    pub fn ends(self, (start, end): &Bounds) -> (KeyPosition, KeyPosition) {
        let position = |row_key: &[u8]| key::row_key_position(row_key).ok().map(|(_, position)| position);
        // The end is exclusive, so its own position has selected rows only if it is not the lowest key there.
        let before = |end: &[u8]| match position(end)? {
            at if key::TOKEN_PREFIX_BYTES + at.key().len() == end.len() => at.previous(),
            at => Some(at),
        };
        let first = position(start).unwrap_or(KeyPosition::MIN);
        let last = end.as_deref().and_then(before).unwrap_or(first.token().end());
        if self.backward { (last, first) } else { (first, last) }
    }

    /// Returns the position to which the page of a Query must be sent, or `None` for a Scan.
    pub fn query_start(self) -> Option<KeyPosition> {
        let (hash, hash_parts) = match self.range {
            PageRange::Hash { hash, .. } => (std::slice::from_ref(hash), None),
            PageRange::Compound { hash, .. } => (&hash[..], Some(hash.len())),
            PageRange::Span(_) => return None,
        };
        // Any partition refuses a page without bounds.
        let bounds = self.bounds(TableId(0), hash_parts);
        Some(bounds.map_or_else(|_| KeyPosition::of(hash, &[]), |bounds| self.ends(&bounds).0))
    }

    /// Returns the position at which a Query that ends at `end` continues after the partition with `span`, if it does.
    pub fn rest(self, span: &KeySpan, end: KeyPosition) -> Option<KeyPosition> {
        match self.backward {
            true if end < span.first => span.first.previous(),
            false if end > span.last => span.last.next(),
            _ => None,
        }
    }
}

impl Position {
    /// Returns the position of this key in the table, or in a global index with `hash_parts` hash key attributes.
    pub fn key_position(&self, hash_parts: Option<usize>) -> KeyPosition {
        let Some((hash, range)) = hash_parts.and_then(|count| self.index_key.split_at_checked(count)) else {
            return self.key.position();
        };
        let rest: Vec<KeyPart> = range.iter().chain([&self.key.hash]).chain(&self.key.range).cloned().collect();
        KeyPosition::of(hash, &rest)
    }
}

/// Returns the range of row keys that consist of `prefix` followed by a range key that satisfies `condition`.
fn range_bounds(prefix: Vec<u8>, condition: &RangeCondition) -> Result<Bounds, Refusal> {
    // No encoded key value is a prefix of another, so a prefix match finds exactly the rows with a given range key.
    let with = |value: &Value| -> Result<Vec<u8>, Refusal> {
        let mut with = prefix.clone();
        key_part(value)?.encode_into(&mut with);
        Ok(with)
    };
    let past = |value: &Value| -> Result<Vec<u8>, Refusal> { Ok(past_prefix(with(value)?)) };
    let end = key::prefix_end(&prefix);
    Ok(match condition {
        RangeCondition::Equal(value) => key::prefix_bounds(with(value)?),
        RangeCondition::Less(value) => (prefix.clone(), Some(with(value)?)),
        RangeCondition::LessOrEqual(value) => (prefix.clone(), Some(past(value)?)),
        RangeCondition::Greater(value) => (past(value)?, end),
        RangeCondition::GreaterOrEqual(value) => (with(value)?, end),
        RangeCondition::Between(lower, upper) => (with(lower)?, Some(past(upper)?)),
        RangeCondition::BeginsWith(value) => {
            let mut with = prefix.clone();
            key_part(value)?.encode_prefix_into(&mut with);
            key::prefix_bounds(with)
        }
    })
}

fn key_part(value: &Value) -> Result<KeyPart, Refusal> {
    let refusal = || {
        Refusal::Invalid(
            "One or more parameter values were invalid: Condition parameter type does not match schema type".to_owned(),
        )
    };
    KeyPart::from_value(value).ok_or_else(refusal)
}

/// Returns the smallest row key that is greater than all keys starting with `prefix`.
fn past_prefix(prefix: Vec<u8>) -> Vec<u8> {
    key::prefix_end(&prefix).expect("a table id is never all ones, so a greater key exists")
}

fn position_row_key(
    (rows, index): (TableId, IndexNumber),
    hash_parts: Option<usize>,
    position: &Position,
) -> Result<Vec<u8>, Refusal> {
    let Position { key: Key { hash, range }, index_range, index_key } = position;
    let invalid = || Refusal::Invalid("The provided starting key is invalid".to_owned());
    if let Some(hash_parts) = hash_parts {
        let (index_hash, index_range) = index_key.split_at_checked(hash_parts).ok_or_else(invalid)?;
        let rest: Vec<&KeyPart> = index_range.iter().chain([hash]).chain(range).collect();
        return Ok(key::compound_row_key(rows, index_hash, &rest));
    }
    if index == IndexNumber::ITEMS {
        return Ok(key::row_key(rows, index, &position.key));
    }
    let (index_range, range) = index_range.as_ref().zip(range.as_ref()).ok_or_else(invalid)?;
    Ok(key::index_row_key(rows, index, hash, index_range, range))
}
