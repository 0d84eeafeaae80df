//! The lines that end the output of a restore.

use super::events;
use crate::plan::Plan;
use stator_catalog::{Catalog, MappingId, TableStatus};
use stator_cluster::admin::text;
use stator_iam::Iam;
use stator_lambda_model::state::LambdaCatalog;

pub(super) fn has_table(catalog: &Catalog, name: &str) -> bool {
    catalog.table(name).is_some_and(|table| table.status != TableStatus::Deleting)
}

/// Returns the lines that the operator has to act on after a restore.
pub(super) fn summary(catalog: &Catalog, plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    for entity in catalog.section::<Iam>().entities() {
        for key in entity.keys() {
            let state = if key.disabled { "disabled" } else { "active" };
            lines.push(format!("access key {} of user {} is restored: {state}", key.id, entity.meta().name));
        }
    }
    if catalog.section::<Iam>().entities().next().is_some() {
        lines.push(format!(
            "Access keys, roles and policies are as of {}. Any that were revoked later work again: revoke them again. \
             The old root keys are not restored, and this cluster keeps its own",
            text::timestamp(plan.at_ms)
        ));
    }
    for settings in plan.snapshot.tables.iter().filter(|settings| has_table(catalog, &settings.description.name)) {
        let table = &settings.description.name;
        if settings.description.stream().is_some() {
            lines.push(format!("the stream of table {table} has a new ARN, and none of the old records"));
        }
        for mapping in settings.mappings.iter().filter(|mapping| mapping.enabled) {
            lines.push(enable_mapping(catalog, &format!("table {table}"), &mapping.settings.function, mapping.id));
        }
        if settings.is_global {
            lines.push(format!("table {table} was a global table, and now has no replicas in other regions"));
        }
    }
    lines.extend(events::summary(catalog, plan));
    lines.extend(plan.snapshot.user_pools.summary(catalog));
    lines.extend(plan.snapshot.independent.summary(catalog));
    let api_ids = plan.snapshot.apis.restored_ids(catalog);
    if !api_ids.is_empty() {
        lines.push(format!("the restored APIs have their old ids: {}", api_ids.join(", ")));
    }
    lines
}

/// Returns the line that explains how to enable a restored mapping. `function` is an ARN.
pub(super) fn enable_mapping(catalog: &Catalog, source: &str, function: &str, id: MappingId) -> String {
    // The ARN is `arn:PARTITION:lambda:REGION:ACCOUNT:function:NAME`, optionally followed by a qualifier.
    let steps = match function.split(':').nth(6).and_then(|name| catalog.functions().get(name)) {
        Some(_) => "To enable it",
        None => "Its function is not restored, and must be created first. Then enable the mapping",
    };
    format!(
        "the mapping from {source} to {function} is disabled. {steps}: aws lambda update-event-source-mapping --uuid \
         {id} --enabled"
    )
}
