//! DescribeEvents, which lists recent changes to DAX clusters, parameter groups and subnet groups.

use super::{PlanResult, View, page, reply};
use crate::{
    api::generated::{DescribeEventsRequest, DescribeEventsResponse, Event},
    state::{DaxAction, DaxEvent, DaxKind},
};
use stator_aws::model::Timestamp;

const MINUTE_MS: u64 = 60_000;
const DAY_MINUTES: u64 = 24 * 60;

pub(super) fn describe(input: DescribeEventsRequest, view: &View<'_>) -> PlanResult {
    let duration_ms = input.duration.unwrap_or(DAY_MINUTES) * MINUTE_MS;
    let until_ms = input.end_time.map_or(u64::MAX, |time| time.0);
    let from_ms = input.start_time.map_or(until_ms.min(view.now_ms).saturating_sub(duration_ms), |time| time.0);
    let matches_filter = |event: &&DaxEvent| {
        (from_ms..=until_ms).contains(&event.at_ms)
            && input.source_name.as_deref().is_none_or(|name| name == event.name)
            && input.source_type.as_deref().is_none_or(|kind| kind == kind_name(event.kind))
    };
    let all = view.resources().events.iter().filter(matches_filter).map(|event| Event {
        source_name: Some(event.name.clone()),
        source_type: Some(kind_name(event.kind).into()),
        message: Some(message(event)),
        date: Some(Timestamp(event.at_ms)),
    });
    let (events, next_token) = page(input.next_token, input.max_results)?.select(all);
    reply(DescribeEventsResponse { events: Some(events), next_token })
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
    let resource = match event.kind {
        DaxKind::Cluster => "Cluster",
        DaxKind::ParameterGroup => "Parameter group",
        DaxKind::SubnetGroup => "Subnet group",
    };
    let action = match event.action {
        DaxAction::Created => "created",
        DaxAction::Changed => "changed",
        DaxAction::Deleted => "deleted",
    };
    format!("{resource} {action}.")
}
