//! The DynamoDB operations that workloads use, as plain data. This lets the simulation and the real-process harness run
//! the same operations, and lets a history be stored as JSON lines.
//!
//! A test harness only has to implement [`Client`]. It must not retry requests (disable the SDK's retries), because the
//! workload decides which requests are retried.

mod value;

use crate::backup_wire::{BackupAnswer, BackupCall};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, pin::Pin};

pub use value::{Padding, Value};

pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// One client's connection to the database under test.
pub trait Client: Send + Sync {
    /// Executes one operation. Must return within a few seconds, even if the database does not respond.
    fn call(&self, operation: Operation) -> BoxFuture<'_, Outcome>;
}

pub type Outcome = Result<Answer, Failure>;

/// An item's attributes by name. Workloads avoid reserved words, so expressions need no name placeholders.
pub type Item = BTreeMap<String, Value>;

/// A table's key schema and features. All tables use the attribute names `pk` (S), `sk` (N) and `grade` (N).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Shape {
    /// Partition key `pk`.
    Hash,
    /// Partition key `pk`, sort key `sk`.
    HashAndRange,
    /// Keys `pk` and `sk`, with the local index [`LOCAL_INDEX`] on `grade`, which projects all attributes.
    LocallyIndexed,
    /// Keys `pk` and `sk`, with the global index [`GLOBAL_INDEX`] on `grade` and `sk`, and the vector index
    /// [`VECTOR_INDEX`]. Both indexes project all attributes.
    GloballyIndexed,
    /// Partition key `pk`; with a stream of new and old images.
    Streamed,
    /// Partition key `pk`. Time to live is enabled on `expires` (N) once the table is active.
    Expiring,
    /// A table with a sort key, a local index, a global index, a stream and time to live, but no vector index.
    Everything,
}

impl Shape {
    pub fn has_sort_key(self) -> bool {
        !matches!(self, Shape::Hash | Shape::Streamed | Shape::Expiring)
    }

    pub fn has_local_index(self) -> bool {
        matches!(self, Shape::LocallyIndexed | Shape::Everything)
    }

    pub fn has_global_index(self) -> bool {
        matches!(self, Shape::GloballyIndexed | Shape::Everything)
    }

    pub fn has_vector_index(self) -> bool {
        self == Shape::GloballyIndexed
    }

    pub fn has_stream(self) -> bool {
        matches!(self, Shape::Streamed | Shape::Everything)
    }

    pub fn has_time_to_live(self) -> bool {
        matches!(self, Shape::Expiring | Shape::Everything)
    }
}

/// Name of the local secondary index, with partition key `pk` and sort key `grade`.
pub const LOCAL_INDEX: &str = "by_grade";
/// Name of the global secondary index, with partition key `grade` and sort key `sk`.
pub const GLOBAL_INDEX: &str = "by_grade_anywhere";
/// Name of the vector index on `place` (a list of one number), partitioned by `grade`.
pub const VECTOR_INDEX: &str = "near";
/// Maximum number of items that an [`Operation::Search`] returns.
pub const NEAREST_MAX: usize = 100;
/// Name of the keys-only global index that [`Operation::AddIndex`] creates. Its partition key is (`grade`, `sk`).
pub const ADDED_INDEX: &str = "added";

/// The consistency of a read (`ConsistentRead`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Consistency {
    Strong,
    Eventual,
}

/// A DynamoDB expression with the values of its placeholders.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Expression {
    pub text: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub values: BTreeMap<String, Value>,
}

impl Expression {
    pub fn new<const N: usize>(text: &str, values: [(&str, Value); N]) -> Expression {
        let values = values.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        Expression { text: text.to_owned(), values }
    }

    /// Parses `SET a = :a, b = :b [REMOVE c, d]` into the attributes that are set and the names that are removed.
    pub(crate) fn sets_and_removes(&self) -> (Item, Vec<&str>) {
        let (sets, removes) = self.text.split_once(" REMOVE ").unwrap_or((&self.text, ""));
        let set = |term: &str| {
            let (name, value) = term.split_once(" = ")?;
            Some((name.to_owned(), self.values.get(value)?.clone()))
        };
        (
            sets.trim_start_matches("SET ").split(", ").filter_map(set).collect(),
            removes.split_terminator(", ").collect(),
        )
    }
}

/// The Scan or Query from which a page is requested.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum PageSource {
    /// A Scan of the whole table.
    Scan,
    /// A Query of one partition key: in the table, or in its local index.
    Query { pk: String, index: Option<String>, backward: bool },
    /// A Scan of a global index. Only in the simulation can it be strongly consistent, by reading from the leaders of
    /// the index's partitions.
    Index { index: String },
}

/// One action of a transaction. The condition and the update must use different placeholders.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TransactItem {
    Put { table: String, item: Item, condition: Option<Expression> },
    Update { table: String, key: Item, update: Expression, condition: Option<Expression> },
    Delete { table: String, key: Item, condition: Option<Expression> },
    Check { table: String, key: Item, condition: Expression },
}

impl TransactItem {
    pub fn table(&self) -> &str {
        match self {
            TransactItem::Put { table, .. }
            | TransactItem::Update { table, .. }
            | TransactItem::Delete { table, .. }
            | TransactItem::Check { table, .. } => table,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Operation {
    /// GetItem.
    Get {
        table: String,
        key: Item,
        consistency: Consistency,
    },
    /// PutItem.
    Put {
        table: String,
        item: Item,
        condition: Option<Expression>,
    },
    /// UpdateItem with `ReturnValues=ALL_NEW`. The condition and the update must use different placeholders.
    Update {
        table: String,
        key: Item,
        update: Expression,
        condition: Option<Expression>,
    },
    /// DeleteItem.
    Delete {
        table: String,
        key: Item,
        condition: Option<Expression>,
    },
    /// One request of a Query or Scan. `after` is the previous page's `LastEvaluatedKey`.
    Page {
        table: String,
        of: PageSource,
        consistency: Consistency,
        limit: Option<u32>,
        after: Option<Item>,
    },
    /// SearchVectors on [`VECTOR_INDEX`]. Returns a page of the items with this `grade` whose vectors are nearest to 0.
    Search {
        table: String,
        grade: i64,
    },
    /// TransactWriteItems. It is safe to retry if it has a request token.
    TransactWrite {
        writes: Vec<TransactItem>,
        token: Option<String>,
    },
    /// TransactGetItems, with a table name and a key for each item.
    TransactGet {
        gets: Vec<(String, Item)>,
    },
    /// BatchWriteItem, with the items to put and the keys to delete.
    BatchWrite {
        table: String,
        puts: Vec<Item>,
        deletes: Vec<Item>,
    },
    /// BatchGetItem, strongly consistent.
    BatchGet {
        table: String,
        keys: Vec<Item>,
    },
    /// The inner operation, sent as PartiQL. See [`item_wire`](crate::item_wire) for the supported operations.
    Statement(Box<Operation>),
    /// CreateTable with on-demand capacity.
    CreateTable {
        table: String,
        shape: Shape,
    },
    DescribeTable {
        table: String,
    },
    DeleteTable {
        table: String,
    },
    /// UpdateTable that creates the index [`ADDED_INDEX`]. `DropIndex` deletes it again.
    AddIndex {
        table: String,
    },
    DropIndex {
        table: String,
    },
    /// UpdateTimeToLive on the attribute `expires`. Also succeeds if time to live is already enabled.
    EnableTimeToLive {
        table: String,
    },
    /// DescribeTable, to get the ARN of the table's stream.
    StreamOf {
        table: String,
    },
    /// One page of DescribeStream, starting after the shard `after`.
    Shards {
        table: String,
        stream: String,
        after: Option<String>,
    },
    /// GetShardIterator, after the given sequence number or else from TRIM_HORIZON.
    ShardIterator {
        table: String,
        stream: String,
        shard: String,
        after: Option<String>,
    },
    /// GetRecords.
    Records {
        table: String,
        iterator: String,
        limit: u32,
    },
    /// CreateEventSourceMapping from the table's stream (at TRIM_HORIZON) to a function that logs the records it
    /// receives, or UpdateEventSourceMapping if the mapping exists.
    Map {
        table: String,
        mapping: MappingOptions,
    },
    /// Fetches the stream records that the trigger's function has received so far.
    Deliveries {
        table: String,
    },
    /// Backups, point-in-time recovery and restores.
    Backups {
        table: String,
        call: BackupCall,
    },
}

/// The settings of an event source mapping.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct MappingOptions {
    pub enabled: bool,
    pub batch_size: u32,
    /// `ParallelizationFactor`.
    pub parallelization: u32,
    pub bisects: bool,
}

/// A stream record delivered to the trigger's function, reduced to the fields that workloads check.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Delivery {
    pub pk: String,
    /// The attribute `v` of the record's new image, or 0 if there is none.
    pub v: i64,
}

/// A stream shard, as returned by DescribeStream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Shard {
    pub id: String,
    pub parent: Option<String>,
    pub starting: String,
    /// The shard's ending sequence number, or `None` if the shard is still open.
    pub ending: Option<String>,
}

/// A record of a stream.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Record {
    pub sequence: String,
    /// The record's `eventName`: INSERT, MODIFY or REMOVE.
    pub kind: String,
    pub keys: Item,
    pub old: Option<Item>,
    pub new: Option<Item>,
    /// `Type` and `PrincipalId` of `userIdentity`.
    pub identity: Option<(String, String)>,
}

impl Operation {
    /// Returns the operation inside a PartiQL `Statement`, or `self` for any other operation.
    pub fn plain(&self) -> &Operation {
        if let Operation::Statement(plain) = self { plain } else { self }
    }

    /// Returns whether the operation can modify the database.
    pub fn is_write(&self) -> bool {
        if let Operation::Backups { call, .. } = self {
            return call.is_write();
        }
        !matches!(
            self.plain(),
            Operation::Get { .. }
                | Operation::BatchGet { .. }
                | Operation::Page { .. }
                | Operation::Search { .. }
                | Operation::TransactGet { .. }
                | Operation::DescribeTable { .. }
                | Operation::StreamOf { .. }
                | Operation::Shards { .. }
                | Operation::ShardIterator { .. }
                | Operation::Records { .. }
                | Operation::Deliveries { .. }
        )
    }

    /// Returns the table's name, extracting it from an ARN if needed. For a transaction, uses the first item's table.
    pub fn table(&self) -> &str {
        let given = self.name_or_arn();
        given.rsplit_once('/').map_or(given, |(_, name)| name)
    }

    /// Returns the region in the table's ARN, or `None` if the table is given by name.
    pub fn region(&self) -> Option<&str> {
        self.name_or_arn().strip_prefix("arn:aws:dynamodb:")?.split(':').next()
    }

    fn name_or_arn(&self) -> &str {
        match self {
            Operation::TransactWrite { writes, .. } => writes.first().map(TransactItem::table).unwrap_or_default(),
            Operation::TransactGet { gets } => gets.first().map(|(table, _)| table.as_str()).unwrap_or_default(),
            Operation::Statement(plain) => plain.name_or_arn(),
            Operation::Get { table, .. }
            | Operation::BatchWrite { table, .. }
            | Operation::BatchGet { table, .. }
            | Operation::Put { table, .. }
            | Operation::Update { table, .. }
            | Operation::Delete { table, .. }
            | Operation::Page { table, .. }
            | Operation::Search { table, .. }
            | Operation::CreateTable { table, .. }
            | Operation::DescribeTable { table }
            | Operation::DeleteTable { table }
            | Operation::AddIndex { table }
            | Operation::DropIndex { table }
            | Operation::EnableTimeToLive { table }
            | Operation::StreamOf { table }
            | Operation::Shards { table, .. }
            | Operation::ShardIterator { table, .. }
            | Operation::Records { table, .. }
            | Operation::Map { table, .. }
            | Operation::Backups { table, .. }
            | Operation::Deliveries { table } => table,
        }
    }
}

/// `TableStatus`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TableStatus {
    Creating,
    Updating,
    Active,
    Deleting,
}

/// A response from the database. Errors that describe the data, such as a failed condition, count as answers.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Answer {
    /// The result of a `Get`: the item, if it exists.
    Item(Option<Item>),
    /// A write succeeded. For an `Update`, holds the updated item.
    Written(Option<Item>),
    /// `ConditionalCheckFailedException`, or `DuplicateItemException` for a PartiQL INSERT.
    ConditionFailed,
    /// `ValidationException` for an item that is too large or has an index key of the wrong type.
    #[serde(rename = "UnfitItem")] // vocabulary: allow
    InvalidItem,
    /// The result of a batch: the items that were read, and the items or keys that were left unprocessed.
    Batch {
        items: Vec<Item>,
        unprocessed: Vec<Item>,
    },
    /// The result of a `TransactGet`, with one entry per requested key.
    Items(Vec<Option<Item>>),
    /// `TransactionCanceledException`, with the code of each cancellation reason.
    Cancelled(Vec<String>),
    /// `TransactionConflictException`.
    Conflict,
    /// `IdempotentParameterMismatchException`.
    TokenMismatch,
    Page {
        items: Vec<Item>,
        /// `LastEvaluatedKey`.
        next: Option<Item>,
    },
    /// The table status returned by DescribeTable, CreateTable or DeleteTable.
    Table(TableStatus),
    /// `ResourceNotFoundException`.
    NoSuchTable,
    /// `ResourceInUseException`.
    TableInUse,
    /// The index does not exist or is not readable yet.
    NoSuchIndex,
    /// The result of `StreamOf`: the stream's ARN, if the table has a stream.
    Stream(Option<String>),
    Shards {
        shards: Vec<Shard>,
        /// `LastEvaluatedShardId`.
        next: Option<String>,
    },
    Iterator(String),
    Records {
        records: Vec<Record>,
        /// `NextShardIterator`.
        next: Option<String>,
    },
    /// The event source mapping was created or updated.
    Mapped,
    /// `ResourceInUseException` for an event source mapping.
    MappingInUse,
    /// The records that the trigger's function has received, in order of arrival.
    Deliveries(Vec<Delivery>),
    /// `ExpiredIteratorException` and `TrimmedDataAccessException`.
    RecordsGone,
    Backups(BackupAnswer),
}

/// The way in which an operation failed, with the error message.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Failure {
    /// The operation had no effect and never will, for example because the connection was refused or it was throttled.
    Definite(String),
    /// The operation may have taken effect or may do so later, as after a timeout, a broken connection or any 5xx.
    Unknown(String),
    /// A response that a correct database never gives to this request, such as a validation error or a malformed body.
    /// It always counts as a violation.
    #[serde(rename = "Absurd")]
    InvalidResponse(String),
}

impl Failure {
    /// Returns the outcome that is recorded for every write sent to another region. It is always "unknown", because
    /// such a write may be replicated to this region at any later time, or be discarded in favor of a conflicting
    /// write.
    pub fn remote() -> Failure {
        Failure::Unknown("it was sent to another region".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn table_name_and_region_are_parsed_from_name_or_arn() {
        let describe = |table: &str| Operation::DescribeTable { table: table.to_owned() };
        let (named, of_region) = (describe("music"), describe("arn:aws:dynamodb:eu-west-1:000000000000:table/music"));
        assert_eq!((named.table(), named.region()), ("music", None));
        assert_eq!((of_region.table(), of_region.region()), ("music", Some("eu-west-1")));
    }
}
