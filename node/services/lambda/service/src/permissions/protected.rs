//! The resources on which a node acts for a function or for another service.

use super::{
    resources::resource_policy,
    role::{parse, resource_tags},
    version_arn,
};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_eventbridge_model::state::Buses;
use stator_lambda_model::{
    api::{FunctionReference, operation::Destination},
    state::LambdaCatalog,
};
use stator_policy::{Keys, Policy};
use stator_sns_model::state::Topics;
use stator_sqs_model::{
    api::queue_arn,
    state::{Queue, Queues},
};
use std::collections::BTreeMap;

/// A resource with the inputs of an authorization decision.
pub(crate) struct Protected {
    pub arn: String,
    pub policy: Option<Policy>,
    /// The resource's condition keys, such as its tags.
    pub keys: Keys,
}

impl Protected {
    /// Returns a function, version or alias, which need not exist.
    pub fn function(catalog: &Catalog, owner: &Owner, reference: &FunctionReference) -> Protected {
        let (function, qualifier) = (catalog.functions().get(&reference.name), reference.qualifier.as_deref());
        let tags = function.map(|function| resource_tags(&function.tags)).unwrap_or_default();
        Protected {
            arn: version_arn(owner, &reference.name, qualifier),
            policy: function.and_then(|function| resource_policy(function, qualifier)).as_ref().map(parse),
            keys: tags.with("lambda:InvokedViaFunctionUrl", ["false"]),
        }
    }

    pub fn queue(owner: &Owner, queue: &Queue) -> Protected {
        Protected::new(queue_arn(owner, &queue.name), queue.policy.as_ref(), &queue.tags)
    }

    /// Returns the queue, topic or event bus that a destination names, if it exists.
    pub fn receiver(catalog: &Catalog, owner: &Owner, destination: &Destination) -> Option<Protected> {
        match destination {
            Destination::Queue(name) => Some(Protected::queue(owner, catalog.section::<Queues>().get(name)?)),
            Destination::Topic(name) => {
                let topic = catalog.section::<Topics>().get(name)?;
                Some(Protected::new(owner.arn("sns", format_args!("{name}")), topic.policy.as_ref(), &topic.tags))
            }
            Destination::Bus(name) => {
                let bus = catalog.section::<Buses>().bus(name)?;
                Some(Protected::new(owner.arn("events", format_args!("event-bus/{name}")), None, &bus.tags))
            }
            Destination::Function(_) | Destination::Table(_) | Destination::Bucket(_) => None,
        }
    }

    pub(super) fn new(arn: String, policy: Option<&ResourcePolicy>, tags: &BTreeMap<String, String>) -> Protected {
        Protected { arn, policy: policy.map(parse), keys: resource_tags(tags) }
    }
}
