//! The interface through which one service sends messages to the resources of another, by their ARNs.

use crate::MessagesError;
use bytes::Bytes;
use parking_lot::RwLock;
use stator_catalog::Catalog;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_iam::{Identity, ServiceRole};
use stator_messages::{Appended, Origin};
use stator_policy::{Action, Caller, Context, Keys, Permissions, Policy};
use std::{collections::BTreeMap, sync::Arc};

/// A message on its way to a target. The target ignores the fields that it has no use for.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Envelope {
    /// The message's id at the target, as a UUID. It must be the same in every attempt.
    pub id: u128,
    /// The body of a message, or the event for a function.
    pub body: Bytes,
    /// The message attributes of SQS and SNS, by name.
    pub attributes: BTreeMap<String, Attribute>,
    /// The `MessageGroupId`.
    pub group: Option<String>,
    /// The `MessageDeduplicationId`.
    pub deduplication_id: Option<String>,
    /// The `X-Amzn-Trace-Id` header of the request that caused the message.
    pub trace_id: Option<String>,
    /// The number of function calls and deliveries that led to the message, for the detection of loops.
    pub hops: u8,
    /// Set if the target must store the message exactly once. See [`Batch::origin`](crate::Batch::origin).
    pub origin: Option<Origin>,
}

/// A message attribute of SQS or SNS.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Attribute {
    /// `String`, `Number` or `Binary`, optionally followed by a period and a custom type.
    pub data_type: String,
    /// The bytes of a binary value, or the UTF-8 of any other.
    pub value: Bytes,
}

/// An extension of an HTTP request that a service passes to its own node's gateway. Clients cannot set it.
///
/// It makes a repetition of the request harmless. An operation that stores messages takes their ids and origins from
/// [`Repeatable::entry`]. Unlike a send to a [`Target`], the request has all of the operation's parameters, errors and
/// audit events.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Repeatable {
    /// The id of the message or invocation, as a UUID. It is the same in every attempt.
    pub id: u128,
    /// The request's position in its sender's order.
    pub origin: Origin,
}

impl Repeatable {
    /// Returns the id and the origin of the message at `index` of a small batch. Each index is a sender of its own, so
    /// a stored message cannot make a repetition drop an earlier one that had failed.
    pub fn entry(&self, index: usize) -> (u128, Origin) {
        let sender = [&self.origin.sender[..], &[index as u8]].concat().into();
        (self.id ^ index as u128, Origin { sender, ..self.origin })
    }
}

/// The reason why a target accepted none of a batch's messages.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SendError {
    /// The catalog's leader has confirmed that the resource does not exist.
    #[error("the target does not exist")]
    NotFound,
    /// Policies do not allow the sender. Holds the message of the denial.
    #[error("{0}")]
    Denied(String),
    /// The target is full or did not answer. It may have stored the messages, so a retry must have the same origins.
    #[error("{0}")]
    Unavailable(String),
}

impl From<MessagesError> for SendError {
    fn from(error: MessagesError) -> SendError {
        SendError::Unavailable(error.to_string())
    }
}

/// For each of the first messages of a batch, whether the target has stored it, or else the reason for its refusal.
pub type SendResults = Vec<Result<(), String>>;

/// Returns the results of a target's append.
pub fn send_results(appended: &[Appended]) -> SendResults {
    let result = |one: &Appended| match one {
        Appended::Stored(_) | Appended::Duplicate(_) | Appended::AlreadyReceived => Ok(()),
        Appended::TooOld => Err("the message is too old for the target to detect a repetition".to_owned()),
    };
    appended.iter().map(result).collect()
}

/// Returns the checked messages of a batch up to the end of the first run of refusals.
///
/// A later message must wait until the sender has settled those refusals. It would advance the sender's marker, so a
/// refused message that is valid in a retry would be dropped as already received.
pub fn stop_after_refusals<T>(checked: impl Iterator<Item = Result<T, String>>) -> Vec<Result<T, String>> {
    let mut first = Vec::new();
    for result in checked {
        if result.is_ok() && matches!(first.last(), Some(Err(_))) {
            break;
        }
        first.push(result);
    }
    first
}

/// Accepts messages for the resources of one service.
pub trait Target: Send + Sync + 'static {
    /// Stores at most 100 messages durably and in order, for the resource with this ARN. Their bodies have at most
    /// 3 MiB in total. It must call [`Sender::authorize`] first, and must refuse an ARN of another region or account.
    ///
    /// It may return results for only the first messages, but at least one, and must [stop after
    /// refusals](stop_after_refusals). The caller settles those, and then sends the rest with the same origins.
    fn send<'a>(
        &'a self,
        arn: &'a str,
        sender: &'a Sender,
        messages: Vec<Envelope>,
        deadline: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>>;
}

/// The principal in whose name messages are sent.
#[derive(Clone)]
pub struct Sender {
    /// The identity, or the reason why there is none. `Ok(None)` needs no permission.
    identity: Result<Option<Identity>, String>,
    keys: Keys,
    /// The arguments of [`Sender::role`], if it made the sender.
    role: Option<AssumedRole>,
}

#[derive(Clone)]
struct AssumedRole {
    service: String,
    source_arn: String,
    role_arn: String,
    session_name: String,
}

impl Sender {
    /// Returns a sender that needs no permission, as when a queue moves messages to its dead-letter queue.
    pub fn trusted() -> Sender {
        Sender { identity: Ok(None), keys: Keys::default(), role: None }
    }

    /// Returns a sender with the permissions of an identity, such as a function's session.
    pub fn identity(identity: Identity) -> Sender {
        Sender { identity: Ok(Some(identity)), keys: Keys::default(), role: None }
    }

    /// Returns a service principal such as `sns.amazonaws.com`, which acts for the resource `source_arn`. Only the
    /// target's own policy can allow it.
    pub fn service(catalog: &Catalog, service: &str, source_arn: &str) -> Sender {
        let account = catalog.identity().map_or("", |identity| identity.account_id.as_str());
        let identity = Identity { caller: Caller::service(account, service), permissions: Permissions::default() };
        let keys = Keys::default().with("aws:SourceArn", [source_arn]).with("aws:SourceAccount", [account]);
        // AWS has deprecated this key and supplies it for few services. The default policy of a topic allows every
        // principal that has it.
        let keys = if service == "sns.amazonaws.com" { keys.with("aws:SourceOwner", [account]) } else { keys };
        Sender { identity: Ok(Some(identity)), keys, role: None }
    }

    /// Returns a session of a role. It is denied everything unless the service may assume the role.
    pub fn role(catalog: &Catalog, role: ServiceRole<'_>, session_name: &str, now_ms: u64) -> Sender {
        let identity = role.assume(catalog, session_name, now_ms);
        let [service, source_arn, role_arn, session_name] =
            [role.service, role.source_arn, role.role_arn, session_name].map(str::to_owned);
        let role = Some(AssumedRole { service, source_arn, role_arn, session_name });
        Sender { identity: identity.map(Some), keys: Keys::default(), role }
    }

    /// Returns the sender with the policies that its [role](Sender::role) has in `catalog`. Others are unchanged.
    pub fn refreshed(&self, catalog: &Catalog, now_ms: u64) -> Sender {
        let Some(AssumedRole { service, source_arn, role_arn, session_name }) = &self.role else { return self.clone() };
        Sender::role(catalog, ServiceRole { service, source_arn, role_arn }, session_name, now_ms)
    }

    /// Returns the sender's unique id, as in the `SenderId` of SQS, or `None` for a trusted sender.
    pub fn user_id(&self) -> Option<String> {
        Some(self.identity.as_ref().ok()?.as_ref()?.caller.user_id())
    }

    /// Decides whether the sender may perform `action` on a resource, given as its ARN and its policy. `keys` are the
    /// resource's condition keys, such as its tags.
    pub fn authorize(
        &self,
        catalog: &Catalog,
        action: Action<'_>,
        (arn, policy): (&str, Option<&Policy>),
        keys: &dyn Context,
        now_ms: u64,
    ) -> Result<(), SendError> {
        let Some(identity) = self.identity.as_ref().map_err(|reason| SendError::Denied(reason.clone()))? else {
            return Ok(());
        };
        identity.authorize(catalog, action, arn, policy, &(&self.keys, keys), now_ms).map_err(SendError::Denied)
    }
}

/// The targets of all services of a node.
pub struct Targets {
    by_service: RwLock<BTreeMap<&'static str, Arc<dyn Target>>>,
    policies_are_enforced: bool,
}

impl Targets {
    pub(crate) fn new(policies_are_enforced: bool) -> Targets {
        Targets { by_service: RwLock::default(), policies_are_enforced }
    }

    pub(crate) fn add(&self, service: &'static str, target: Arc<dyn Target>) {
        self.by_service.write().insert(service, target);
    }

    /// Sends messages to the resource with this ARN, within the limits of [`Target::send`].
    pub async fn send(
        &self,
        arn: &str,
        sender: &Sender,
        messages: Vec<Envelope>,
        deadline: Deadline,
    ) -> Result<SendResults, SendError> {
        let target = arn.split(':').nth(2).and_then(|service| self.by_service.read().get(service).cloned());
        let trusted = Sender::trusted();
        let sender = if self.policies_are_enforced { sender } else { &trusted };
        target.ok_or(SendError::NotFound)?.send(arn, sender, messages, deadline).await
    }
}
