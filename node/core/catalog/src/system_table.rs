//! System tables: tables in which the cluster itself stores data. Clients cannot access them.

use crate::{BillingSpec, KeyAttribute, TableSpec};
use serde::{Deserialize, Serialize};
use stator_item::KeyType;

/// A table for the cluster's internal data. Its hash key is the string `h`, and most system tables also have the string
/// range key `r`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum SystemTable {
    /// Lambda function code, keyed by its SHA-256 hash and split into chunks.
    FunctionCode,
    /// The claims of `ClientRequestToken`s. They are rows of their own kind, so this table has no items.
    RequestTokens,
    /// Lambda function logs: log groups, log streams and batches of log events.
    FunctionLogs,
    /// Lists of attribute names that DAX clients refer to by a numeric id. This table has no range key.
    AttributeLists,
    /// A table that a service has declared with [`SystemTable::declare`].
    Declared(DeclaredTable),
}

/// The definition of a service's system table. The name is stored inline, so that [`SystemTable`] can be a constant.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct DeclaredTable {
    name: [u8; 32],
    name_length: u8,
    has_range: bool,
    expires: bool,
}

impl SystemTable {
    /// Name of the hash key attribute of every system table.
    pub const HASH: &str = "h";
    /// Name of the range key attribute, for system tables that have one.
    pub const RANGE: &str = "r";
    /// Name of the time to live attribute, for system tables whose items expire.
    pub const EXPIRES: &str = "e";
    /// The table of durable messages and timers. Its rows are not items: see `docs/design/messages.md`.
    pub const MESSAGES: SystemTable = SystemTable::declare("stator:messages", false, false);
    /// The table of open WebSocket connections, each with its `$disconnect` event.
    pub const API_CONNECTIONS: SystemTable = SystemTable::declare("stator:api-connections", true, false);
    /// The table that lists the executions of each state machine. Their state is in [`SystemTable::MESSAGES`].
    pub const EXECUTIONS: SystemTable = SystemTable::declare("stator:executions", true, true);
    /// The system tables whose partitions split and merge.
    pub const RESIZABLE: [SystemTable; 2] = [SystemTable::MESSAGES, SystemTable::RequestTokens];
    /// Prefix of every system table name. It cannot clash with client tables, whose names cannot contain a colon.
    const PREFIX: &str = "stator:";

    /// Declares a service's system table. `name` must start with `stator:` and have at most 32 bytes.
    pub const fn declare(name: &str, has_range: bool, expires: bool) -> SystemTable {
        let mut bytes = [0; 32];
        bytes.split_at_mut(name.len()).0.copy_from_slice(name.as_bytes());
        SystemTable::Declared(DeclaredTable { name: bytes, name_length: name.len() as u8, has_range, expires })
    }

    /// Returns the system table's name. [`Catalog::table`](crate::Catalog::table) does not find system tables by this
    /// name.
    pub fn name(&self) -> &str {
        match self {
            SystemTable::FunctionCode => "stator:function-code",
            SystemTable::RequestTokens => "stator:request-tokens",
            SystemTable::FunctionLogs => "stator:function-logs",
            SystemTable::AttributeLists => "stator:attribute-lists",
            SystemTable::Declared(table) => {
                let name = table.name.get(..table.name_length.into()).unwrap_or_default();
                str::from_utf8(name).unwrap_or_default()
            }
        }
    }

    /// Returns whether `name` is reserved for system tables.
    pub fn is_name(name: &str) -> bool {
        name.starts_with(SystemTable::PREFIX)
    }

    pub(crate) fn spec(self) -> TableSpec {
        let mut spec = TableSpec::plain(self.name(), SystemTable::HASH, BillingSpec::OnDemand { throughput: None });
        if self.has_range() {
            spec.key.range = Some(KeyAttribute { name: SystemTable::RANGE.to_owned(), key_type: KeyType::String });
        }
        spec
    }

    fn has_range(self) -> bool {
        match self {
            SystemTable::FunctionCode | SystemTable::FunctionLogs => true,
            SystemTable::RequestTokens | SystemTable::AttributeLists => false,
            SystemTable::Declared(table) => table.has_range,
        }
    }

    /// Returns whether items of this table expire, using [`SystemTable::EXPIRES`] as the time to live attribute.
    pub(crate) fn expires(self) -> bool {
        match self {
            SystemTable::FunctionCode | SystemTable::RequestTokens | SystemTable::AttributeLists => false,
            SystemTable::FunctionLogs => true,
            SystemTable::Declared(table) => table.expires,
        }
    }
}
