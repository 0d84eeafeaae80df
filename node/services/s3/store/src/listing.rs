//! Lists a bucket's objects or uploads with a prefix and a delimiter, as S3's ListObjectsV2 describes.

use crate::{
    ListOptions, Listing, StoreError,
    rows::{Collection, Query, Rows, after_prefix, record_of},
};
use stator_format::Record;

/// Maximum number of queries for one page. The page is shorter than its limit if they do not fill it.
const QUERIES_MAX: usize = 200;
/// The limit of a query that follows a common prefix with many keys, as its rows may again be skipped.
const ROWS_AFTER_SKIP: usize = 32;

/// Returns the part of `key` up to and including the first delimiter after the prefix.
fn common_prefix<'k>(key: &'k str, options: &ListOptions<'_>) -> Option<&'k str> {
    let rest = key.strip_prefix(options.prefix).filter(|_| !options.delimiter.is_empty())?;
    key.get(..options.prefix.len() + rest.find(options.delimiter)? + options.delimiter.len())
}

/// Lists the records of the rows from the range key `from` on. A range key starts with its record's `key_of`.
pub(crate) async fn list<T: Record>(
    rows: &Rows,
    collection: &Collection,
    options: ListOptions<'_>,
    from: String,
    key_of: fn(&T) -> &str,
) -> Result<Listing<T>, StoreError> {
    let mut listing = Listing { entries: Vec::new(), common_prefixes: Vec::new(), next: None };
    let (mut next, mut last, mut rows_max) = (Some(from), options.after.to_owned(), usize::MAX);
    let mut room = options.limit;
    for _ in 0..QUERIES_MAX {
        let Some(from) = next.take().filter(|_| options.limit > 0) else { return Ok(listing) };
        let limit = rows_max.min(room.saturating_add(1));
        let page = rows.page(collection, Query { from: &from, prefix: options.prefix, limit, is_brief: true }).await?;
        let mut ends_in_common_prefix = None;
        for item in &page.0 {
            let record: T = record_of(item)?;
            let common = common_prefix(key_of(&record), &options).map(str::to_owned);
            ends_in_common_prefix.clone_from(&common);
            if common.as_ref().is_some_and(|common| *common <= last) {
                continue;
            }
            if room == 0 {
                return Ok(Listing { next: Some(last), ..listing });
            }
            room -= 1;
            last = common.clone().unwrap_or_else(|| key_of(&record).to_owned());
            match common {
                Some(common) => listing.common_prefixes.push(common),
                None => listing.entries.push(record),
            }
        }
        (next, rows_max) = match (page.1, ends_in_common_prefix) {
            (Some(_), Some(common)) => (after_prefix(&common), ROWS_AFTER_SKIP),
            (next, _) => (next, rows_max.saturating_mul(4)),
        };
    }
    Ok(Listing { next: next.map(|_| last), ..listing })
}
