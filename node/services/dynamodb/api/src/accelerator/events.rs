//! DescribeEvents, which lists recent changes to DAX clusters, parameter groups and subnet groups.

use super::{DaxFault, MAX_RESULTS, NEXT_TOKEN, PlanOutcome, TEXT, View, page};
use crate::reader::{Member, Members, Shape, StringRule, Structure};
use serde_json::json;
use stator_catalog::{DaxAction, DaxEvent, DaxKind};

const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: u64 = 24 * 60;

pub(super) static DESCRIBE: Structure = Structure {
    name: "DescribeEventsRequest",
    members: &[
        Member::optional("SourceName", &TEXT),
        Member::optional(
            "SourceType",
            &Shape::String(StringRule::Enum(&["CLUSTER", "PARAMETER_GROUP", "SUBNET_GROUP"])),
        ),
        Member::optional("StartTime", &Shape::Timestamp),
        Member::optional("EndTime", &Shape::Timestamp),
        Member::optional("Duration", &Shape::Integer { min: Some(0), max: None }),
        MAX_RESULTS,
        NEXT_TOKEN,
    ],
};

pub(super) fn describe(members: Members<'_>, view: &View<'_>) -> Result<PlanOutcome, DaxFault> {
    let duration_ms = members.unsigned("Duration").unwrap_or(DAY_MINUTES) * MINUTE_MS;
    let until_ms = members.milliseconds("EndTime").unwrap_or(u64::MAX);
    let from_ms = members.milliseconds("StartTime").unwrap_or(until_ms.min(view.now_ms).saturating_sub(duration_ms));
    let matches_filter = |event: &&DaxEvent| {
        (from_ms..=until_ms).contains(&event.at_ms)
            && members.text("SourceName").is_none_or(|name| name == event.name)
            && members.text("SourceType").is_none_or(|kind| kind == kind_name(event.kind))
    };
    let events = view.resources().events.iter().filter(matches_filter).map(|event| {
        json!({
            "SourceName": event.name,
            "SourceType": kind_name(event.kind),
            "Message": message(event),
            "Date": event.at_ms as f64 / 1_000.0,
        })
    });
    page(members, "Events", events.collect())
}

fn kind_name(kind: DaxKind) -> &'static str {
    match kind {
        DaxKind::Cluster => "CLUSTER",
        DaxKind::ParameterGroup => "PARAMETER_GROUP",
        DaxKind::SubnetGroup => "SUBNET_GROUP",
    }
}

/// Returns an event's message, such as "Cluster deleted."
fn message(event: &DaxEvent) -> String {
    let what = match event.kind {
        DaxKind::Cluster => "Cluster",
        DaxKind::ParameterGroup => "Parameter group",
        DaxKind::SubnetGroup => "Subnet group",
    };
    let action = match event.action {
        DaxAction::Created => "created",
        DaxAction::Changed => "changed",
        DaxAction::Deleted => "deleted",
    };
    format!("{what} {action}.")
}
