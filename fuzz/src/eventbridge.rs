//! Fuzz targets for EventBridge and EventBridge Scheduler.

use stator_aws::{arn::Owner, model::Input, rest::HttpRequest};
use stator_eventbridge_model::{
    api::{
        event::{self, Entry},
        generated::{PutEventsRequest, PutRuleRequest, PutTargetsRequest, TestEventPatternRequest},
        rules::{describe_target, settings_of, targets_of},
        transform::{Context, payload},
    },
    schedule_expression::Expression,
};
use stator_scheduler_service::api::{RunContext, generated::CreateScheduleInput, schedules::schedule_of};

const NOW_MS: u64 = 1_800_000_000_000;

/// Fuzzes EventBridge's requests. The input is one JSON object with the members of any of them. Its targets transform
/// its events.
pub fn request(input: &[u8]) {
    let owner = Owner::new("r", "1");
    drop(PutRuleRequest::parse(input).map(|request| settings_of(&request, "default")));
    drop(TestEventPatternRequest::parse(input).map(|request| event::test_pattern(&request)));
    drop(Entry::from_json(input));
    let targets = PutTargetsRequest::parse(input).map(|request| request.targets).unwrap_or_default();
    let targets = targets_of(&targets, &owner).unwrap_or_default();
    let described = Vec::from_iter(targets.iter().map(|(id, target)| describe_target(id, target)));
    assert_eq!(targets_of(&described, &owner).as_ref(), Ok(&targets), "a described target must be accepted unchanged");
    let entries = PutEventsRequest::parse(input).map(|request| request.entries).unwrap_or_default();
    for entry in entries.iter().filter_map(|entry| Entry::from_request(entry).ok()) {
        let json = entry.to_event(1, &owner, NOW_MS);
        let parsed = stator_patterns::read(&json).expect("an event is JSON");
        assert_eq!(parsed["source"], *entry.source, "a detail must not change the event's other fields");
        targets.values().for_each(|target| drop(payload(&target.input, &json, Context::default())));
    }
}

/// Fuzzes schedules. The input is a schedule expression, or the body of CreateSchedule.
pub fn schedule(input: &[u8]) {
    if let Ok(expression) = Expression::parse(&String::from_utf8_lossy(input), "Europe/Berlin") {
        assert!(expression.next_after(NOW_MS, 0).is_none_or(|next_ms| next_ms > NOW_MS), "a run must be in the future");
    }
    let request = HttpRequest { path: &[("Name", "s".to_owned())], query: &[], header: &Vec::new(), body: input };
    let Ok(request) = CreateScheduleInput::from_http(&request) else { return };
    let Ok(schedule) = schedule_of(request, 0, &Owner::new("r", "1"), NOW_MS) else { return };
    schedule.timing.runs().expect("a valid schedule has a valid expression").first(NOW_MS);
    RunContext::default().payload(&schedule.target);
}
