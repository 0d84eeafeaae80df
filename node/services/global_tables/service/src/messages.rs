//! The messages between regions. Clusters are upgraded independently, so every message is a versioned record. A
//! receiver refuses a message that it does not know, and the sender retries later.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_catalog::{GlobalTable, KeySpan, LinkedRegion, Secret, TableDescription};
use stator_commands::regions::{CLOCK_SKEW_MS_MAX, ItemVersion};
use stator_format::first_version;
use stator_iam::replication::{Page, VersionVector};
use stator_item::TableId;
use stator_policy::Caller;
use std::{collections::BTreeMap, net::IpAddr, time::Duration};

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
    /// An encoded request to the backup service, for a restore into the sender's region.
    Archive(Bytes),
    /// A request about a strongly consistent global table or its shared cluster.
    Strong(Box<crate::strong::messages::Request>),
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
    /// The encoded response of the backup service, or `None` if the regions do not share IAM.
    Archive(Secret<Option<Bytes>>),
    Strong(crate::strong::messages::Response),
}

first_version!(1, Message => "cross-region message", Answer => "cross-region response");

/// The round-trip time and clock offset measured by one handshake with a region.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HandshakeResult {
    /// The time from sending the request to receiving the response.
    pub round_trip: Duration,
    /// How far the region's clock is ahead of this node's clock, in milliseconds. Negative if it is behind.
    pub clock_ahead_ms: i64,
}

impl HandshakeResult {
    /// Returns a warning for the operator if the region's clock differs too much from this node's clock.
    pub fn problem(&self) -> Option<String> {
        let skew = Duration::from_millis(self.clock_ahead_ms.unsigned_abs());
        // The measured offset is only accurate to half the round-trip time.
        (skew > Duration::from_millis(CLOCK_SKEW_MS_MAX) + self.round_trip / 2).then(|| {
            let side = if self.clock_ahead_ms < 0 { "behind" } else { "ahead of" };
            let seconds = skew.as_secs_f64();
            format!(
                "the region's clock is {seconds:.1} s {side} this node's, so an older write can win over a newer \
                one. Synchronize both clocks"
            )
        })
    }
}

/// Asks another region whether a client may change or delete that region's replica. That region trusts this one to have
/// verified the client's signature.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ReplicaAccess {
    /// Identifies the global table.
    pub group: u128,
    /// IAM actions without the service's prefix, such as `DeleteTable`. The policy must deny none of them.
    pub actions: Vec<String>,
    pub principal: Principal,
    /// The client's IP address (`aws:SourceIp`), if it is known.
    pub address: Option<IpAddr>,
    /// The value of the `aws:SecureTransport` condition key.
    pub is_secure: bool,
}

/// HTTP headers as pairs of name and value.
pub type Headers = Vec<(String, Bytes)>;

/// A client's HTTP request as the forwarding region received it, including its signature.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClientRequest {
    pub method: String,
    /// Path and query.
    pub target: String,
    pub headers: Secret<Headers>,
    /// The body as the client sent it, possibly compressed.
    pub body: Secret<Bytes>,
    /// The client's IP address, if it is known.
    pub address: Option<IpAddr>,
    /// Whether the client's connection to the forwarding region was secure against eavesdropping.
    pub is_secure: bool,
}

/// The HTTP reply to a forwarded client request.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct ClientReply {
    pub status: u16,
    pub headers: Secret<Headers>,
    pub body: Secret<Bytes>,
}

/// The sender of a request. Add new variants at the end, because variants are encoded by position. A region that does
/// not know a variant returns no decision.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Principal {
    /// The id of an access key. Each region decides for itself whether that is its root key.
    AccessKey(String),
    /// The role session of a Lambda function, in a region without IAM.
    Session { role_arn: String, name: String },
    /// An IAM user.
    User { name: String, path: String, attributes: PrincipalAttributes },
    /// A session of an IAM role. `aliases` are the other ARNs of an adopted role.
    RoleSession { role_arn: String, name: String, aliases: Vec<String>, attributes: PrincipalAttributes },
}

impl Principal {
    /// Describes `caller`, whose credentials are the long-term key `access_key` or were issued to it.
    pub fn of(caller: &Caller, access_key: &str, has_boundary: bool) -> Principal {
        let attributes = PrincipalAttributes {
            unique_id: caller.unique_id().map(str::to_owned),
            tags: caller.tags().clone(),
            keys: caller.keys().entries().to_vec(),
            has_boundary,
        };
        if let Some((role_arn, name)) = caller.role_session() {
            let (role_arn, name) = (role_arn.to_owned(), name.to_owned());
            // Only a role that does not exist in IAM lacks an id.
            if attributes.unique_id.is_none() {
                return Principal::Session { role_arn, name };
            }
            let aliases = caller.role_aliases().map(str::to_owned).collect();
            return Principal::RoleSession { role_arn, name, aliases, attributes };
        }
        let has_attributes = has_boundary || !attributes.tags.is_empty() || !attributes.keys.is_empty();
        match caller.user_name().zip(caller.user_path()) {
            Some((name, path)) if has_attributes || name != access_key || path != "/" => {
                Principal::User { name: name.to_owned(), path: path.to_owned(), attributes }
            }
            _ => Principal::AccessKey(access_key.to_owned()),
        }
    }

    pub(crate) fn has_boundary(&self) -> bool {
        match self {
            Principal::User { attributes, .. } | Principal::RoleSession { attributes, .. } => attributes.has_boundary,
            Principal::AccessKey(_) | Principal::Session { .. } => false,
        }
    }
}

/// The properties of a user or role session that a policy's statements can depend on.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub struct PrincipalAttributes {
    unique_id: Option<String>,
    tags: BTreeMap<String, String>,
    /// Condition keys such as `aws:SourceIdentity`, with their values.
    keys: Vec<(String, Vec<String>)>,
    /// Whether the principal has a permissions boundary, with which `NotPrincipal` does not exempt it.
    has_boundary: bool,
}

impl PrincipalAttributes {
    pub(crate) fn apply(&self, mut caller: Caller) -> Caller {
        if let Some(id) = &self.unique_id {
            caller = caller.with_id(id);
        }
        let caller = caller.with_tags(self.tags.clone());
        self.keys.iter().fold(caller, |caller, (key, values)| caller.with_key(key, values.clone()))
    }
}
