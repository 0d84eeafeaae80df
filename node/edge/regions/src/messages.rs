//! What regions tell each other. Clusters are upgraded apart, so every message is a record with a version of its own, and who does not know
//! one refuses it: the sender tries again later.

use crate::{
    policies::ReplicaAccess,
    requests::{ClientReply, ClientRequest},
};
use serde::{Deserialize, Serialize};
use stator_catalog::{AccessKey, GlobalTable, LinkedRegion, TableDescription, TokenRange};
use stator_format::first_version;
use stator_partition::regions::ItemVersion;

/// What another region is told. New ones go to the end.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Message {
    /// Items of the global table with that `group`, as they are in the sender's region.
    Merge { group: u128, items: Vec<ItemVersion> },
    /// What the sender's region wrote among these tokens is there, if its version is lower than that time, in milliseconds since 1970.
    Watermark { group: u128, tokens: TokenRange, up_to_ms: u64 },
    /// What the sender knows of a global table.
    Share(Box<SharedTable>),
    /// The sender's region, and all that it is linked with: the receiver links with them, too. If its own is missing, it was unlinked.
    Meet(Vec<LinkedRegion>),
    /// The access keys of the sender's region, which is to get the receiver's. Refused unless the link was agreed on with keys.
    CopyKeys(Vec<AccessKey>),
    /// A client's request that is signed for the receiver's region.
    Request(Box<ClientRequest>),
    /// A request of an anti-entropy pass. Since cluster format 5.
    AntiEntropy(Box<crate::anti_entropy::Request>),
    /// Asks whether the policy of the receiver's replica lets a client of the sender change or delete that replica.
    Authorize(Box<ReplicaAccess>),
    /// The resource-based policy of the sender's table, for a replica that is being created.
    CopyPolicy { group: u128, document: String },
    /// Asks for the receiver's tables whose replica in the sender's region was deleted.
    ListFormerReplicas,
}

/// A global table as one region knows it.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct SharedTable {
    /// In the sender's region.
    #[serde(with = "stator_format::versioned")]
    pub description: TableDescription,
    pub global: GlobalTable,
}

/// What another region answers.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Answer {
    Done,
    /// The numbers of items that are to be sent again: transactions are under way on them, or their partition has no room now.
    Merged {
        busy: Vec<u32>,
    },
    /// What the receiver knows of the table by now; `None`: it has no such table.
    Shared(Option<GlobalTable>),
    /// The receiver cannot do it; says why.
    Refused(String),
    /// The receiver's clock, in milliseconds since 1970.
    Met {
        now_ms: u64,
    },
    /// The receiver's access keys.
    Keys(Vec<AccessKey>),
    Reply(Box<ClientReply>),
    AntiEntropy(Box<crate::anti_entropy::Response>),
    /// The replica's policy denies the request. Holds the error message for the client.
    Denied(String),
    /// The group and the name of each table.
    FormerReplicas(Vec<(u128, String)>),
}

first_version!(1, Message => "message of a region", Answer => "answer of a region");
