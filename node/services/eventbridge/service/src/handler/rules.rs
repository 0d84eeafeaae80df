//! The operations on rules and targets.

use super::{
    action,
    request::{Answer, Named, Request, page},
};
use crate::{delivery::PRINCIPAL, timers::next_run_ms};
use serde_json::Value;
use stator_eventbridge_model::{
    api::{
        Operation,
        generated::*,
        rules::{check_not_own_bus, describe_rule, describe_target, settings_of, targets_of},
        tags_of,
    },
    state::{DEFAULT_BUS, RuleChange, RuleSettings},
};
use stator_gateway::{ANY_RESOURCE, Action, EVERY_VALUE, Keys, Resource, WithAnyTags};
use stator_object_events_service::state::NotifyingBuckets;
use stator_s3_model::state::NamedResource;
use stator_step_functions_model::state::execution_arn;

const SOURCE_KEY: &str = "events:source";
const DETAIL_TYPE_KEY: &str = "events:detail-type";

impl Request<'_> {
    pub async fn put_rule(&self, input: PutRuleRequest) -> Answer<PutRuleResponse> {
        let named = self.named(&input.event_bus_name, Some(&input.name));
        let (arn, tags) = (named.arn(&self.owner), tags_of(input.tags.as_deref().unwrap_or_default())?);
        let pattern = input.event_pattern.as_deref().filter(|text| !text.is_empty());
        let keys = pattern_keys(pattern);
        let allowed = self.authorize_creation(named, keys.clone(), &tags)?;
        self.check_bus_not_denied(named, &keys)?;
        if pattern.is_some() {
            // A pattern matches every value of a field that it lacks. AWS omits such a key, so only a `Deny` sees this.
            let missing = Keys::default().with(SOURCE_KEY, [EVERY_VALUE]).with(DETAIL_TYPE_KEY, [EVERY_VALUE]);
            let keys = keys.with_request_tags(&tags);
            self.call.check_not_denied(action(Operation::PutRule), &named, &(keys, missing))?;
        }
        let settings = settings_of(&input, named.bus)?;
        settings.role_arn.iter().try_for_each(|role| self.call.authorize_pass_role(role, PRINCIPAL, &arn))?;
        // The pattern and the schedule decide what the roles of the targets send.
        if let Ok(old) = self.rule(named)
            && (&old.settings.pattern, &old.settings.schedule) != (&settings.pattern, &settings.schedule)
        {
            let mut roles = old.targets.values().filter_map(|target| target.role_arn.as_ref());
            roles.try_for_each(|role| self.call.check_role_not_denied(role, PRINCIPAL, &arn))?;
        }
        if self.rule(named).is_ok_and(|old| old.settings.is_enabled != settings.is_enabled) {
            let operation = if settings.is_enabled { Operation::EnableRule } else { Operation::DisableRule };
            self.call.check_not_denied(action(operation), &named, &())?;
        }
        self.check_service_events_not_denied(named, &settings)?;
        self.change_rule(allowed, named, RuleChange::Put(settings, tags)).await?;
        Ok(PutRuleResponse { rule_arn: Some(arn) })
    }

    /// A rule reads the events of its bus. AWS decides only on the rule's ARN, so only a `Deny` on the bus counts.
    fn check_bus_not_denied(&self, rule: Named<'_>, keys: &Keys) -> Answer<()> {
        Ok(self.call.check_not_denied(action(self.operation), &Named { rule: None, ..rule }, keys)?)
    }

    /// Services send events about all their resources to the default bus: the input and output of executions, and the
    /// keys of objects. AWS asks for no permission on those resources, so only a `Deny` counts.
    fn check_service_events_not_denied(&self, rule: Named<'_>, settings: &RuleSettings) -> Answer<()> {
        // In both cases, `*` includes the resources that are created later.
        if rule.bus == DEFAULT_BUS && settings.can_match_executions() {
            let executions = WithAnyTags(execution_arn(&self.owner, "*", "*"));
            self.call.check_not_denied(Action { service: "states", name: "DescribeExecution" }, &executions, &())?;
        }
        if rule.bus == DEFAULT_BUS && settings.can_match_objects() {
            let buckets = self.catalog.section::<NotifyingBuckets>().0.iter();
            let sending = buckets.filter(|(_, bucket)| bucket.configuration.sends_to_eventbridge);
            let keys = Keys::default().with("s3:prefix", [EVERY_VALUE]);
            for name in sending.map(|(name, _)| name.as_str()).chain(["*"]) {
                self.call.check_not_denied(
                    Action { service: "s3", name: "ListBucket" },
                    &NamedResource::bucket(name),
                    &keys,
                )?;
            }
        }
        Ok(())
    }

    pub async fn delete_rule(&self, input: DeleteRuleRequest) -> Answer<()> {
        let named = self.named(&input.event_bus_name, Some(&input.name));
        let allowed = self.authorize(&named, &Keys::default())?;
        self.change_rule(allowed, named, RuleChange::Delete).await
    }

    /// Answers EnableRule and DisableRule, which have the same members.
    pub async fn set_state(&self, input: EnableRuleRequest) -> Answer<()> {
        let named = self.named(&input.event_bus_name, Some(&input.name));
        let allowed = self.authorize(&named, &Keys::default())?;
        self.change_rule(allowed, named, RuleChange::SetEnabled(self.operation == Operation::EnableRule)).await
    }

    /// Also returns the time of the rule's next run.
    pub fn describe_rule(&self, input: DescribeRuleRequest) -> Answer<(DescribeRuleResponse, Option<u64>)> {
        let named = self.named(&input.event_bus_name, Some(&input.name));
        self.authorize(&named, &Keys::default())?;
        let rule = self.rule(named)?;
        let Rule {
            arn,
            description,
            event_bus_name,
            event_pattern,
            managed_by,
            name,
            role_arn,
            schedule_expression,
            state,
        } = describe_rule(&self.owner, named.bus, &input.name, &rule.settings);
        let described = DescribeRuleResponse {
            created_by: Some(self.owner.account_id.clone()),
            arn,
            description,
            event_bus_name,
            event_pattern,
            managed_by,
            name,
            role_arn,
            schedule_expression,
            state,
        };
        Ok((described, next_run_ms(rule, self.call.gateway.environment.clock.wall_ms())))
    }

    pub fn list_rules(&self, input: ListRulesRequest) -> Answer<ListRulesResponse> {
        self.authorize(&ANY_RESOURCE, &Keys::default())?;
        let named = self.named(&input.event_bus_name, None);
        let all = self.bus(named)?.rules.iter().map(|(name, rule)| (name.as_str(), &rule.settings));
        let (rules, next_token) = page(all, input.name_prefix.as_deref(), (input.next_token.as_deref(), input.limit));
        let rules = rules.into_iter().map(|(name, settings)| describe_rule(&self.owner, named.bus, name, settings));
        Ok(ListRulesResponse { rules: Some(rules.collect()), next_token })
    }

    pub fn list_rule_names(&self, input: ListRuleNamesByTargetRequest) -> Answer<ListRuleNamesByTargetResponse> {
        self.authorize(&ANY_RESOURCE, &Keys::default())?;
        let all = self.bus(self.named(&input.event_bus_name, None))?.rules.iter();
        let using = all.filter(|(_, rule)| rule.targets.values().any(|target| target.arn == input.target_arn));
        let names = using.map(|(name, _)| (name.as_str(), name.clone()));
        let (names, next_token) = page(names, None, (input.next_token.as_deref(), input.limit));
        Ok(ListRuleNamesByTargetResponse {
            rule_names: Some(names.into_iter().map(|(_, name)| name).collect()),
            next_token,
        })
    }

    pub async fn put_targets(&self, input: PutTargetsRequest) -> Answer<PutTargetsResponse> {
        let named = self.named(&input.event_bus_name, Some(&input.rule));
        // The rule also sends to the dead-letter queues, so a policy that restricts its targets must cover them.
        let dead_letter_arns =
            input.targets.iter().filter_map(|target| target.dead_letter_config.as_ref()?.arn.as_ref());
        let arns = input.targets.iter().map(|target| &target.arn).chain(dead_letter_arns);
        let keys = Keys::default().with("events:TargetArn", arns);
        let allowed = self.authorize(&named, &keys)?;
        self.check_bus_not_denied(named, &keys)?;
        let (targets, rule, arn) =
            (targets_of(&input.targets, &self.owner)?, self.rule(named)?, named.arn(&self.owner));
        check_not_own_bus(&targets, named.bus, &self.owner)?;
        self.check_service_events_not_denied(named, &rule.settings)?;
        for role in targets.values().filter_map(|target| target.role(&rule.settings)) {
            self.call.authorize_pass_role(role, PRINCIPAL, &arn)?;
        }
        self.change_rule(allowed, named, RuleChange::PutTargets(targets)).await?;
        Ok(PutTargetsResponse { failed_entries: Some(Vec::new()), failed_entry_count: Some(0) })
    }

    pub async fn remove_targets(&self, input: RemoveTargetsRequest) -> Answer<RemoveTargetsResponse> {
        let named = self.named(&input.event_bus_name, Some(&input.rule));
        let allowed = self.authorize(&named, &Keys::default())?;
        self.change_rule(allowed, named, RuleChange::RemoveTargets(input.ids)).await?;
        Ok(RemoveTargetsResponse { failed_entries: Some(Vec::new()), failed_entry_count: Some(0) })
    }

    pub fn list_targets(&self, input: ListTargetsByRuleRequest) -> Answer<ListTargetsByRuleResponse> {
        let named = self.named(&input.event_bus_name, Some(&input.rule));
        self.authorize(&named, &Keys::default())?;
        let all = self.rule(named)?.targets.iter().map(|(id, target)| (id.as_str(), target));
        let (targets, next_token) = page(all, None, (input.next_token.as_deref(), input.limit));
        let targets = Some(targets.into_iter().map(|(id, target)| describe_target(id, target)).collect());
        Ok(ListTargetsByRuleResponse { targets, next_token })
    }
}

/// Returns the condition keys of PutRule: the sources and detail types in its pattern. An operator such as `prefix`
/// stands for every value, and so does a `$or`, which may name them too.
fn pattern_keys(pattern: Option<&str>) -> Keys {
    let pattern: Value = pattern.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let values = |field: &str| match pattern[field].as_array() {
        Some(values) => values.iter().map(|value| value.as_str().unwrap_or(EVERY_VALUE)).collect(),
        None => Vec::from_iter(pattern.get("$or").map(|_| EVERY_VALUE)),
    };
    Keys::default().with(SOURCE_KEY, values("source")).with(DETAIL_TYPE_KEY, values("detail-type"))
}
