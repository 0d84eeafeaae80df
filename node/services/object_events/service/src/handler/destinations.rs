//! Checks that the destinations of a new configuration exist and allow the bucket. Each delivery is authorized again.

use super::Answer;
use crate::{
    PRINCIPAL,
    state::{Configuration, DestinationKind, bucket_arn, invalid_argument},
};
use stator_aws::arn::Owner;
use stator_catalog::Catalog;
use stator_gateway::Gateway;
use stator_iam::Resource;
use stator_lambda_model::state::{FunctionResource, direct_invocation_keys};
use stator_messaging::Sender;
use stator_policy::{Action, Keys};
use stator_sns_model::state::Topics;
use stator_sqs_model::state::Queues;
use std::collections::BTreeSet;

pub(super) fn check(gateway: &Gateway, catalog: &Catalog, bucket: &str, configuration: &Configuration) -> Answer<()> {
    let (owner, now_ms) = (gateway.owner()?, gateway.environment.clock.wall_ms());
    let sender = Sender::service(catalog, PRINCIPAL, &bucket_arn(bucket));
    for arn in BTreeSet::from_iter(configuration.rules.iter().map(|rule| rule.destination.as_str())) {
        let invalid = |reason: String| {
            invalid_argument(format!("Unable to validate the following destination configurations: {arn} {reason}"))
        };
        let (action, resource, keys) =
            find(catalog, &owner, arn).ok_or_else(|| invalid("does not exist in this cluster.".to_owned()))?;
        if gateway.authenticator.is_enabled() && sender.authorize(catalog, action, &*resource, &keys, now_ms).is_err() {
            let (Action { service, name }, source) = (action, bucket_arn(bucket));
            return Err(invalid(format!(
                "must allow {service}:{name} for {PRINCIPAL}, with {source} as aws:SourceArn."
            )));
        }
    }
    Ok(())
}

/// Returns the action of a delivery, its resource and its condition keys.
fn find(catalog: &Catalog, owner: &Owner, arn: &str) -> Option<(Action<'static>, Box<dyn Resource>, Keys)> {
    let name_in = |service| arn.strip_prefix(&owner.arn(service, ""));
    Some(match DestinationKind::of(arn)? {
        DestinationKind::Queue => {
            let queue = catalog.section::<Queues>().get(name_in("sqs")?)?.clone();
            (Action { service: "sqs", name: "SendMessage" }, Box::new(queue), Keys::default())
        }
        DestinationKind::Topic => {
            let topic = catalog.section::<Topics>().get(name_in("sns")?)?.clone();
            (Action { service: "sns", name: "Publish" }, Box::new(topic), Keys::default())
        }
        DestinationKind::Function => {
            let function = Box::new(FunctionResource::find(catalog, arn)?);
            (Action { service: "lambda", name: "InvokeFunction" }, function, direct_invocation_keys())
        }
    })
}
