//! The rows of the two system tables.
//!
//! | Table | Hash key | Range key | Row |
//! |---|---|---|---|
//! | [`OBJECTS`] | bucket | object key | an object |
//! | [`UPLOADS`] | `uploads/` bucket | object key, NUL, upload id | a multipart upload |
//! | [`UPLOADS`] | `parts/` bucket | upload id, `/`, part number | a part |
//! | [`UPLOADS`] | `deletions` | bucket | the state of a DeleteBucket |
//! | [`UPLOADS`] | `store` | `store` | the identity of the store, and the cluster's prefix in it |

use crate::{Attributes, BucketId, Origin, Part, StoreError, StoredObject, Summary, Upload, blob::Content};
use serde::{Deserialize, Serialize};
use stator_catalog::{KeySpan, SystemTable};
use stator_cluster::{
    Consistency, Deadline,
    system_tables::{SystemItems, text},
};
use stator_commands::{
    Ask, Refusal,
    items::{Count, Delete, ItemsAs, Page, PageRange, Position, Put, WriteOptions},
};
use stator_environment::Environment;
use stator_expression::{Comparator, Condition, Operand, Path, Projection, RangeCondition, Test};
use stator_format::Record;
use stator_item::{
    IndexNumber, Item, Key, KeyPart, KeyPosition, Lineage, TableId, Value,
    row::{decode_item, item_encoding},
};
use std::{fmt::Display, time::Duration};

/// The table of objects. Each row is complete in itself, and contains the object's key for decryption.
pub const OBJECTS: SystemTable = SystemTable::declare("stator:objects", true, false);
/// The table of everything else, which backups do not need.
pub(crate) const UPLOADS: SystemTable = SystemTable::declare("stator:uploads", true, false);

/// The attribute with the row's record. For an object, that is its [`Summary`].
const RECORD: &str = "record";
const DETAILS: &str = "details";
const UPLOADS_PREFIX: &str = "uploads/";
/// The attributes that conditions test.
pub(crate) const ETAG: &str = "etag";
pub(crate) const VERSION: &str = "version";

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const PAGE_BYTES_MAX: u64 = 1 << 20;
const SCAN_ROWS_MAX: usize = 1_000;
/// Leaves room for the keys and the summary in an item of 400 KiB.
const DETAILS_BYTES_MAX: usize = 390 << 10;

/// The part of an object's row that listings do not fetch.
#[derive(Serialize, Deserialize)]
struct Details {
    attributes: Attributes,
    origin: Origin,
    content: Content,
}

stator_format::first_version!(
    1,
    Summary => "summary of an object",
    Details => "description of an object",
    Upload => "multipart upload",
    Part => "part of a multipart upload",
);

impl StoredObject {
    /// Decodes a row of [`OBJECTS`]. Returns `None` if it is malformed.
    pub fn from_item(item: &Item) -> Option<StoredObject> {
        let bucket = u128::from_str_radix(text(item, SystemTable::HASH)?, 16).ok()?;
        let Details { attributes, origin, content } = attribute(item, DETAILS)?;
        Some(StoredObject { bucket, summary: attribute(item, RECORD)?, attributes, origin, content })
    }

    pub(crate) fn to_item(&self) -> Result<Item, StoreError> {
        let StoredObject { summary, attributes, origin, content, .. } = self.clone();
        let details = stator_format::encode(&Details { attributes, origin, content }, 256);
        if details.len() > DETAILS_BYTES_MAX {
            return Err(StoreError::InvalidArgument("the object's headers and tags are too large".to_owned()));
        }
        let mut item = item_of(&summary);
        item.insert(DETAILS.to_owned(), Value::Binary(details.into()));
        item.insert(VERSION.to_owned(), Value::String(id_text(summary.version)));
        item.insert(ETAG.to_owned(), Value::String(summary.etag));
        Ok(item)
    }
}

pub(crate) fn id_text(id: u128) -> String {
    format!("{id:032x}")
}

pub(crate) fn item_of<T: Record>(record: &T) -> Item {
    let mut item = Item::new();
    item.insert(RECORD.to_owned(), Value::Binary(stator_format::encode(record, 128).into()));
    item
}

fn attribute<T: Record>(item: &Item, name: &str) -> Option<T> {
    if let Some(Value::Binary(bytes)) = item.get(name) { stator_format::decode(bytes).ok() } else { None }
}

pub(crate) fn record_of<T: Record>(item: &Item) -> Result<T, StoreError> {
    attribute(item, RECORD).ok_or_else(|| StoreError::Damaged(format!("cannot decode a stored {}", T::NAME)))
}

pub(crate) fn object_of(item: &Item) -> Result<StoredObject, StoreError> {
    StoredObject::from_item(item).ok_or_else(|| StoreError::Damaged("cannot decode an object's metadata".to_owned()))
}

pub(crate) fn is_absent() -> Condition {
    Condition::test(Test::NotExists(Path::attribute(SystemTable::HASH)))
}

pub(crate) fn equals(attribute: &str, value: &str) -> Condition {
    let (attribute, value) = (Path::attribute(attribute), Value::String(value.to_owned()));
    Condition::test(Test::Compare(Comparator::Equal, Operand::Path(attribute), Operand::Value(value)))
}

fn unavailable(error: impl Display) -> StoreError {
    StoreError::Unavailable(format!("cannot reach the metadata of objects ({error}): try again"))
}

/// The rows that share a hash key.
#[derive(Clone)]
pub(crate) struct Collection {
    table: SystemTable,
    hash: String,
}

impl Collection {
    pub fn objects(bucket: BucketId) -> Collection {
        Collection { table: OBJECTS, hash: id_text(bucket) }
    }

    pub fn uploads(bucket: BucketId) -> Collection {
        Collection::named(&format!("{UPLOADS_PREFIX}{}", id_text(bucket)))
    }

    pub fn parts(bucket: BucketId) -> Collection {
        Collection::named(&format!("parts/{}", id_text(bucket)))
    }

    pub fn named(hash: &str) -> Collection {
        Collection { table: UPLOADS, hash: hash.to_owned() }
    }
}

/// Selects rows of a [`Collection`].
#[derive(Clone, Copy)]
pub(crate) struct Query<'a> {
    /// The lowest range key.
    pub from: &'a str,
    /// The start of all range keys.
    pub prefix: &'a str,
    pub limit: usize,
    /// Whether to fetch only the range key and the record.
    pub is_brief: bool,
}

/// Returns the lowest string that sorts after all strings with this prefix, if there is one.
pub(crate) fn after_prefix(prefix: &str) -> Option<String> {
    let mut text = prefix.to_owned();
    loop {
        if let Some(next) = (text.pop()?..=char::MAX).nth(1) {
            text.push(next);
            return Some(text);
        }
    }
}

/// The rows of a page, and its last position if more may follow.
type ReadPage = (Vec<Item>, Option<Position>);
/// The start of a partition, and the last row that has been read in it.
type Cursor = (KeyPosition, Option<Position>);

fn first_page(range: PageRange) -> Page {
    Page {
        index: IndexNumber::ITEMS,
        range,
        after: None,
        from: None,
        backward: false,
        items_max: None,
        bytes_max: PAGE_BYTES_MAX,
        filter: None,
        projection: None,
        fetch_items: false,
        items_as: ItemsAs::Encoded,
    }
}

/// Reads and writes rows with strong consistency. The first write creates the table.
#[derive(Clone)]
pub(crate) struct Rows {
    pub items: SystemItems,
    pub environment: Environment,
}

impl Rows {
    fn deadline(&self) -> Deadline {
        Deadline(self.environment.clock.elapsed() + REQUEST_TIMEOUT)
    }

    /// Asks the catalog's leader before it returns `None`, because another node may just have written the first row.
    async fn existing_table(&self, table: SystemTable) -> Result<Option<TableId>, StoreError> {
        if let Some(id) = self.items.existing_table(table) {
            return Ok(Some(id));
        }
        let catalog = self.items.tables.fresh(self.deadline()).await;
        if catalog.ok_or_else(|| unavailable("the catalog has no leader"))?.system_table(table).is_none() {
            return Ok(None);
        }
        self.items.table(table, self.deadline()).await.map(Some).map_err(unavailable)
    }

    pub async fn get(&self, rows: &Collection, range: &str) -> Result<Option<Item>, StoreError> {
        let Some(table) = self.existing_table(rows.table).await? else { return Ok(None) };
        self.items.get(table, (&rows.hash, range), self.deadline()).await.map_err(unavailable)
    }

    /// Returns whether the condition held.
    pub async fn put(
        &self,
        rows: &Collection,
        range: &str,
        item: Item,
        condition: Option<Condition>,
    ) -> Result<bool, StoreError> {
        self.write(rows, range, Some(item), condition, Lineage::NONE).await
    }

    /// Returns whether the condition held.
    pub async fn delete(
        &self,
        rows: &Collection,
        range: &str,
        condition: Option<Condition>,
    ) -> Result<bool, StoreError> {
        self.write(rows, range, None, condition, Lineage::NONE).await
    }

    /// Writes a row, or deletes it if `item` is `None`. Returns whether the condition held.
    pub async fn write(
        &self,
        rows: &Collection,
        range: &str,
        item: Option<Item>,
        condition: Option<Condition>,
        lineage: Lineage,
    ) -> Result<bool, StoreError> {
        let table = self.items.table(rows.table, self.deadline()).await.map_err(unavailable)?;
        let key = Key { hash: KeyPart::String(rows.hash.clone()), range: Some(KeyPart::String(range.to_owned())) };
        let options = WriteOptions { condition, by: lineage.into(), ..WriteOptions::default() };
        let written = match item {
            Some(mut item) => {
                item.insert(SystemTable::HASH.to_owned(), Value::String(rows.hash.clone()));
                item.insert(SystemTable::RANGE.to_owned(), Value::String(range.to_owned()));
                self.ask(table, &rows.hash, Put { key, item: item_encoding(&item).into(), options }).await
            }
            None => self.ask(table, &rows.hash, Delete { key, options }).await,
        };
        match written {
            Ok(_) => Ok(true),
            Err(Refusal::ConditionFailed { .. }) => Ok(false),
            Err(Refusal::ChangeLogFull) => Err(StoreError::EventsWaiting),
            Err(refusal) => Err(unavailable(refusal)),
        }
    }

    /// Returns the first rows of a query, and the `from` of the next page if more rows may follow.
    pub async fn page(&self, rows: &Collection, query: Query<'_>) -> Result<(Vec<Item>, Option<String>), StoreError> {
        let from = query.from.max(query.prefix).to_owned();
        let range = match after_prefix(query.prefix) {
            Some(end) if end <= from => return Ok((Vec::new(), None)),
            Some(end) => Some(RangeCondition::Between(Value::String(from), Value::String(end))),
            None => (!from.is_empty()).then_some(RangeCondition::GreaterOrEqual(Value::String(from))),
        };
        let Some(table) = self.existing_table(rows.table).await? else { return Ok((Vec::new(), None)) };
        let brief = || Projection::of(vec![Path::attribute(SystemTable::RANGE), Path::attribute(RECORD)]);
        let page = Page {
            items_max: Some(query.limit.max(1) as u64),
            projection: query.is_brief.then(brief),
            ..first_page(PageRange::Hash { hash: KeyPart::String(rows.hash.clone()), range })
        };
        let (mut items, stopped) = self.read((table, SystemItems::token(&rows.hash).start()), page).await?;
        let next = items.last().filter(|_| stopped.is_some()).map(|last| format!("{}\0", range_of(last)));
        // The upper bound of `Between` is inclusive.
        items.retain(|item| range_of(item).starts_with(query.prefix));
        Ok((items, next))
    }

    /// Returns some multipart uploads of any bucket, and the cursor of the next page if more may follow.
    pub async fn page_of_all_uploads(&self, cursor: Option<Cursor>) -> Result<(Vec<Item>, Option<Cursor>), StoreError> {
        let Some(table) = self.existing_table(UPLOADS).await? else { return Ok((Vec::new(), None)) };
        let (hash, prefix) = (Path::attribute(SystemTable::HASH), Value::String(UPLOADS_PREFIX.to_owned()));
        let filter = Some(Condition::test(Test::BeginsWith(Operand::Path(hash), Operand::Value(prefix))));
        let (first, after) = cursor.unwrap_or((KeySpan::ALL.first, None));
        let partition = self.items.partition_client.partition_of(table, first);
        let last = partition.ok_or_else(|| unavailable(Refusal::NoSuchTable))?.span.last;
        let page = Page { after, filter, ..first_page(PageRange::Span(Box::new(KeySpan { first, last }))) };
        Ok(match self.read((table, first), page).await? {
            (items, None) => (items, last.next().map(|first| (first, None))),
            (items, stopped) => (items, Some((first, stopped))),
        })
    }

    async fn read(&self, at: (TableId, KeyPosition), page: Page) -> Result<ReadPage, StoreError> {
        let page = self.items.partition_client.ask(at, page, Consistency::Strong, self.deadline()).await;
        let page = page.map_err(unavailable)?;
        let items = page.items.iter().map(|item| decode_item(item).map_err(unavailable));
        Ok((items.collect::<Result<_, _>>()?, page.stopped))
    }

    /// Calls `visit` for each row whose range key starts with `prefix`, in order. Holds one page at a time.
    pub async fn scan(
        &self,
        rows: &Collection,
        prefix: &str,
        mut visit: impl FnMut(&Item) -> Result<(), StoreError> + Send,
    ) -> Result<(), StoreError> {
        let mut next = Some(String::new());
        while let Some(from) = next {
            let page = self.page(rows, Query { from: &from, prefix, limit: SCAN_ROWS_MAX, is_brief: false }).await?;
            page.0.iter().try_for_each(&mut visit)?;
            next = page.1;
        }
        Ok(())
    }

    /// Deletes the rows whose range keys start with `prefix`.
    pub async fn delete_all(&self, rows: &Collection, prefix: &str) -> Result<(), StoreError> {
        let mut next = Some(String::new());
        while let Some(from) = next {
            let page = self.page(rows, Query { from: &from, prefix, limit: 32, is_brief: true }).await?;
            let deletions = Vec::from_iter(page.0.iter().map(|item| self.delete(rows, range_of(item), None)));
            futures::future::try_join_all(deletions).await?;
            next = page.1;
        }
        Ok(())
    }

    /// Returns the number of objects in all buckets.
    pub async fn count_objects(&self) -> Result<u64, StoreError> {
        let Some(table) = self.existing_table(OBJECTS).await? else { return Ok(0) };
        let catalog = self.items.tables.catalog();
        let counts = self.items.partition_client.ask_all((&catalog, table), &Count, self.deadline()).await;
        let counts = counts.into_iter().collect::<Result<Vec<_>, _>>().map_err(unavailable)?;
        Ok(counts.iter().flatten().map(|count| count.items).sum())
    }

    async fn ask<A: Ask>(&self, table: TableId, hash: &str, command: A) -> Result<A::Answer, Refusal> {
        let at = (table, SystemItems::token(hash).start());
        self.items.partition_client.ask(at, command, Consistency::Strong, self.deadline()).await
    }
}

pub(crate) fn range_of(item: &Item) -> &str {
    text(item, SystemTable::RANGE).unwrap_or_default()
}
