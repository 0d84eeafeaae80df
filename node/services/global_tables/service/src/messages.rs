//! The messages between regions. Clusters are upgraded independently, so every message is a versioned record. A
//! receiver refuses a message that it does not know, and the sender retries later.

use crate::{
    policies::ReplicaAccess,
    requests::{ClientReply, ClientRequest},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalTable, KeySpan, LinkedRegion, TableDescription};
use stator_commands::regions::ItemVersion;
use stator_format::first_version;
use stator_iam::replication::{Page, VersionVector};
use stator_item::TableId;
use std::collections::BTreeMap;

/// A request to another region. Add new variants at the end, because variants are encoded by position.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "messages are sent one at a time")]
pub enum Message {
    /// Replicates items of the global table `group`, in their current state in the sender's region.
    Merge {
        group: u128,
        items: Vec<ItemVersion>,
    },
    /// Announces that the sender's region has delivered all its writes with a timestamp below `up_to_ms` (milliseconds
    /// since 1970), for the keys in `span`.
    Watermark {
        group: u128,
        span: KeySpan,
        up_to_ms: u64,
    },
    /// The sender's view of a global table's replicas and settings.
    Share(Box<SharedTable>),
    /// The sender's region and all regions linked with it. The receiver links with them too. If the receiver's region
    /// is missing from the list, the sender has unlinked it.
    Handshake(Vec<LinkedRegion>),
    /// A client's request that is signed for the receiver's region.
    Request(Box<ClientRequest>),
    AntiEntropy(Box<crate::anti_entropy::Request>),
    /// Asks whether the resource policy of the receiver's replica allows a client in the sender's region to change or
    /// delete that replica.
    Authorize(Box<ReplicaAccess>),
    /// The resource-based policy of the sender's table, for a replica that is being created.
    CopyPolicy {
        group: u128,
        document: String,
    },
    /// Asks for the receiver's tables whose replica in the sender's region was deleted.
    ListFormerReplicas,
    /// A request about the replication of IAM and access keys.
    Iam(Box<crate::iam::Request>),
}

/// One region's view of a global table.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SharedTable {
    /// The description of the table in the sender's region.
    #[serde(with = "stator_format::versioned")]
    pub description: TableDescription,
    pub global: GlobalTable,
    /// The number of partitions of the table and of each global index, by their ids in the sender's region.
    pub partitions: BTreeMap<TableId, u64>,
}

/// Another region's response to a [`Message`].
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Answer {
    Done,
    /// The replicated items were merged, except those at the indexes in `busy`. The sender must retry these, because a
    /// transaction has locked them, or their partition is overloaded or has reached a limit.
    Merged {
        busy: Vec<u32>,
        /// The limit at which a partition also refuses clients' writes, such as the stream's quota.
        limit: Option<String>,
    },
    /// The receiver's updated view of the global table, or `None` if the receiver has no such table.
    Shared(Option<GlobalTable>),
    /// The receiver refused the request. Holds the reason.
    Refused(String),
    /// The response to a handshake. Holds the receiver's wall clock time, in milliseconds since 1970.
    Handshake {
        now_ms: u64,
    },
    Reply(Box<ClientReply>),
    AntiEntropy(Box<crate::anti_entropy::Response>),
    /// The replica's policy denies the request. Holds the error message for the client.
    Denied(String),
    /// The global table id and the name of each table whose replica in the requesting region was deleted.
    FormerReplicas(Vec<(u128, String)>),
    /// The IAM changes that the receiver has applied.
    IamVersion(VersionVector),
    IamPage(Box<Page>),
}

first_version!(1, Message => "cross-region message", Answer => "cross-region response");
