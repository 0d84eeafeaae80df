//! Computes the range of row keys that a Query or Scan page reads.

use crate::OwnedRange;
use stator_catalog::TableDescription;
use stator_commands::{
    Refusal,
    items::{Page, PageRange, Position},
};
use stator_expression::RangeCondition;
use stator_item::{Bounds, IndexNumber, Key, KeyPart, TableId, Token, Value, key};

/// Returns the page's row key range, clipped to the resume position. The range is empty if its
/// start is not before its end.
pub(super) fn of(page: &Page, table: &TableDescription, owned: OwnedRange) -> Result<Bounds, Refusal> {
    let stale = Refusal::StaleEpoch { current: owned.epoch };
    let (mut start, mut end) = match &page.range {
        PageRange::Hash { hash, .. } if !owned.tokens.contains(Token::of(hash)) => {
            return Err(stale);
        }
        PageRange::Hash { hash, range: None } => key::hash_bounds(table.id, page.index, hash),
        PageRange::Hash { hash, range: Some(range) } => {
            range_bounds(key::hash_prefix(table.id, page.index, hash), range)?
        }
        PageRange::Tokens(tokens) if !owned.contains(*tokens) => return Err(stale),
        PageRange::Tokens(tokens) => key::token_bounds(owned.table, page.index, tokens.first, tokens.last),
        PageRange::Compound { hash, .. } if !owned.tokens.contains(Token::of_all(hash)) => {
            return Err(stale);
        }
        PageRange::Compound { hash, equal, range } => {
            let mut prefix = key::compound_hash_prefix(owned.table, hash);
            equal.iter().for_each(|part| part.encode_into(&mut prefix));
            match range {
                Some(range) => range_bounds(prefix, range)?,
                None => key::prefix_bounds(prefix),
            }
        }
    };
    if let Some(after) = &page.after {
        let resume_key = position_row_key(page.index, table, owned.table, after)?;
        if page.backward {
            end = Some(end.map_or(resume_key.clone(), |end| end.min(resume_key)));
        } else {
            start = start.max(key::successor(&resume_key));
        }
    }
    Ok((start, end))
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
    index: IndexNumber,
    table: &TableDescription,
    rows: TableId,
    position: &Position,
) -> Result<Vec<u8>, Refusal> {
    let Position { key: Key { hash, range }, index_range, index_key } = position;
    if let Some(global) = table.global_index_by_id(rows) {
        let parts = index_key.split_at_checked(global.hash.len());
        let (index_hash, index_range) =
            parts.ok_or_else(|| Refusal::Invalid("The provided starting key is invalid".to_owned()))?;
        let rest: Vec<&KeyPart> = index_range.iter().chain([hash]).chain(range).collect();
        return Ok(key::compound_row_key(rows, index_hash, &rest));
    }
    if index == IndexNumber::ITEMS {
        return Ok(key::row_key(table.id, index, &position.key));
    }
    match (index_range, range) {
        (Some(index_range), Some(range)) => Ok(key::index_row_key(table.id, index, hash, index_range, range)),
        _ => Err(Refusal::Invalid("The provided starting key is invalid".to_owned())),
    }
}
