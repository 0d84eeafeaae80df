//! Checks that the destinations of a new configuration exist and allow the bucket. Each delivery is authorized again.

use super::Answer;
use crate::{
    PRINCIPAL,
    state::{Configuration, DestinationKind, bucket_arn, invalid_argument},
};
use stator_aws::arn::Owner;
use stator_catalog::{Catalog, ResourcePolicy};
use stator_gateway::Gateway;
use stator_lambda_model::state::LambdaCatalog;
use stator_messaging::Sender;
use stator_policy::{Action, Keys, Kind, Policy};
use stator_sns_model::state::Topics;
use stator_sqs_model::state::Queues;
use std::collections::{BTreeMap, BTreeSet};

/// The inputs of the decision on a delivery.
struct Destination<'a> {
    action: Action<'static>,
    /// A function has a policy for each statement, because it may have statements that Stator cannot evaluate. They all
    /// allow, so one is enough.
    policies: Vec<String>,
    tags: &'a BTreeMap<String, String>,
}

pub(super) fn check(gateway: &Gateway, catalog: &Catalog, bucket: &str, configuration: &Configuration) -> Answer<()> {
    let (owner, now_ms) = (gateway.owner()?, gateway.environment.clock.wall_ms());
    let sender = Sender::service(catalog, PRINCIPAL, &bucket_arn(bucket));
    for arn in BTreeSet::from_iter(configuration.rules.iter().map(|rule| rule.destination.as_str())) {
        let invalid = |reason: String| {
            invalid_argument(format!("Unable to validate the following destination configurations: {arn} {reason}"))
        };
        let Destination { action, policies, tags } =
            find(catalog, &owner, arn).ok_or_else(|| invalid("does not exist in this cluster.".to_owned()))?;
        let keys = Keys::default().with_resource_tags(tags);
        let mut policies = policies.iter().filter_map(|document| Policy::parse(document, Kind::Resource).ok());
        let allows = |policy: Policy| sender.authorize(catalog, action, (arn, Some(&policy)), &keys, now_ms).is_ok();
        if gateway.authenticator.is_enabled() && !policies.any(allows) {
            let (Action { service, name }, source) = (action, bucket_arn(bucket));
            return Err(invalid(format!(
                "must allow {service}:{name} for {PRINCIPAL}, with {source} as aws:SourceArn."
            )));
        }
    }
    Ok(())
}

fn find<'a>(catalog: &'a Catalog, owner: &Owner, arn: &str) -> Option<Destination<'a>> {
    let name_in = |service| arn.strip_prefix(&owner.arn(service, ""));
    let documents = |policy: &Option<ResourcePolicy>| policy.iter().map(|one| one.document.to_string()).collect();
    let (service, name, policies, tags) = match DestinationKind::of(arn)? {
        DestinationKind::Queue => {
            let queue = catalog.section::<Queues>().get(name_in("sqs")?)?;
            ("sqs", "SendMessage", documents(&queue.policy), &queue.tags)
        }
        DestinationKind::Topic => {
            let topic = catalog.section::<Topics>().get(name_in("sns")?)?;
            ("sns", "Publish", documents(&topic.policy), &topic.tags)
        }
        DestinationKind::Function => {
            let mut parts = name_in("lambda")?.strip_prefix("function:")?.splitn(2, ':');
            let (function, qualifier) = (catalog.functions().get(parts.next()?)?, parts.next());
            if let Some(qualifier) = qualifier {
                function.resolve_qualifier(qualifier)?;
            }
            let policy = function.policies.get(qualifier.unwrap_or_default());
            let statements = policy.into_iter().flat_map(|policy| policy.statements.values());
            let policies = statements.map(|one| format!(r#"{{"Version":"2012-10-17","Statement":[{one}]}}"#));
            ("lambda", "InvokeFunction", policies.collect(), &function.tags)
        }
    };
    Some(Destination { action: Action { service, name }, policies, tags })
}
