//! Usage plans.

use crate::{
    state::{ApiKind, ControlError, PlanStage, Quota, QuotaPeriod, Throttle, Transaction, UsagePlan},
    v1::{
        error::{Result, conflict_if, not_found, refuse_if, require},
        generated as wire,
        method_settings::{check_methods, route_key},
        patch::{self, Patch},
        stages, tags,
        values::{Names, non_empty, non_empty_map, page},
    },
};
use std::collections::{BTreeMap, BTreeSet};

const PERIODS: Names<QuotaPeriod> =
    Names(&[("DAY", QuotaPeriod::Day), ("WEEK", QuotaPeriod::Week), ("MONTH", QuotaPeriod::Month)]);
const OFFSETS: &str = "quota offsets";

pub fn create(transaction: &mut Transaction, input: wire::CreateUsagePlanRequest) -> Result<wire::UsagePlan> {
    require(!input.name.is_empty(), "The name of a usage plan must not be empty")?;
    let plan = UsagePlan {
        id: transaction.new_id(),
        name: input.name,
        description: non_empty(input.description),
        stages: input.api_stages.into_iter().flatten().map(parse_stage).collect::<Result<_>>()?,
        throttle: input.throttle.map(parse_throttle).transpose()?,
        quota: input.quota.map(parse_quota).transpose()?,
        tags: tags::validated(input.tags)?,
    };
    store(transaction, plan)
}

fn parse_stage(input: wire::ApiStage) -> Result<PlanStage> {
    let throttles =
        input.throttle.into_iter().flatten().map(|(path, limits)| Ok((parse_method(&path)?, parse_throttle(limits)?)));
    Ok(PlanStage {
        api_id: input.api_id.unwrap_or_default(),
        stage: input.stage.unwrap_or_default(),
        throttles: throttles.collect::<Result<_>>()?,
    })
}

fn parse_method(path: &str) -> Result<String> {
    route_key(path).ok_or_else(|| ControlError::BadRequest(format!("Invalid method '{path}'. Use the form /pets/GET")))
}

fn parse_throttle(input: wire::ThrottleSettings) -> Result<Throttle> {
    let rate = input.rate_limit.unwrap_or(Throttle::ACCOUNT.rate);
    require(rate >= 0.0, "A rate limit must not be negative")?;
    Ok(Throttle { rate, burst: input.burst_limit.unwrap_or(Throttle::ACCOUNT.burst) })
}

fn parse_quota(input: wire::QuotaSettings) -> Result<Quota> {
    refuse_if(input.offset > Some(0), OFFSETS)?;
    Ok(Quota { limit: input.limit.unwrap_or_default(), period: PERIODS.parse(&input.period.unwrap_or_default())? })
}

pub fn get(transaction: &Transaction, input: wire::GetUsagePlanRequest) -> Result<wire::UsagePlan> {
    Ok(describe(&transaction.plan(&input.usage_plan_id)?))
}

pub fn list(transaction: &Transaction, input: wire::GetUsagePlansRequest) -> Result<wire::UsagePlans> {
    let key = input.key_id.map(|id| transaction.key(&id)).transpose()?;
    let plans = transaction.plans().filter(|plan| key.as_ref().is_none_or(|key| key.plans.contains(&plan.id)));
    let (items, position) =
        page(plans.map(|plan| (&plan.id, plan)), input.position, input.limit, |_, plan| describe(plan));
    Ok(wire::UsagePlans { items: Some(items), position })
}

pub fn update(transaction: &mut Transaction, input: wire::UpdateUsagePlanRequest) -> Result<wire::UsagePlan> {
    let mut plan = transaction.plan(&input.usage_plan_id)?;
    for patch in patch::parse(input.patch_operations)? {
        match patch.split() {
            ("name", "") => plan.name = patch.text()?,
            ("description", "") => plan.description = patch.optional(),
            ("productCode", "") => refuse_if(!patch.value.is_empty(), "AWS Marketplace product codes")?,
            ("throttle", "") if patch.is_remove => plan.throttle = None,
            ("throttle", name) => patch_throttle(plan.throttle.get_or_insert(Throttle::ACCOUNT), name, &patch)?,
            ("quota", "") if patch.is_remove => plan.quota = None,
            ("quota", "limit") => plan.quota.get_or_insert_default().limit = patch.integer()?,
            ("quota", "period") => plan.quota.get_or_insert_default().period = PERIODS.parse(&patch.value)?,
            ("quota", "offset") => refuse_if(patch.integer()? > 0, OFFSETS)?,
            ("apiStages", "") => patch_stages(&mut plan, &patch)?,
            ("apiStages", path) => patch_method_throttles(&mut plan, path, &patch)?,
            _ => return Err(patch.invalid_path()),
        }
    }
    store(transaction, plan)
}

fn patch_throttle(throttle: &mut Throttle, name: &str, patch: &Patch) -> Result<()> {
    match name {
        "rateLimit" => throttle.rate = patch.rate()?,
        "burstLimit" => throttle.burst = patch.integer()?,
        _ => return Err(patch.invalid_path()),
    }
    Ok(())
}

fn stage_id(stage: &PlanStage) -> (&str, &str) {
    (&stage.api_id, &stage.stage)
}

fn patch_stages(plan: &mut UsagePlan, patch: &Patch) -> Result<()> {
    let (api_id, name) = patch.element.split_once(':').unwrap_or_default();
    require(!name.is_empty(), "Invalid API Stage specified. Use the form API_ID:STAGE")?;
    if patch.is_remove {
        // An absent stage is no error: Terraform deletes a replaced stage before it removes it from the plan.
        plan.stages.retain(|stage| stage_id(stage) != (api_id, name));
    } else {
        plan.stages.push(PlanStage { api_id: api_id.into(), stage: name.into(), throttles: BTreeMap::new() });
    }
    Ok(())
}

/// Applies a patch whose `path` is `API_ID:STAGE/throttle`, optionally followed by a method and the name of a limit.
fn patch_method_throttles(plan: &mut UsagePlan, path: &str, patch: &Patch) -> Result<()> {
    let (id, rest) = path.split_once("/throttle").ok_or_else(|| patch.invalid_path())?;
    let stage = plan.stages.iter_mut().find(|stage| Some(stage_id(stage)) == id.split_once(':'));
    let throttles = &mut stage.ok_or_else(|| not_found("API Stage"))?.throttles;
    match rest.rsplit_once('/') {
        None if rest.is_empty() && patch.is_remove => throttles.clear(),
        _ if !rest.starts_with('/') => return Err(patch.invalid_path()),
        Some((method, name)) if !patch.is_remove => {
            patch_throttle(throttles.entry(parse_method(method)?).or_insert(Throttle::ACCOUNT), name, patch)?
        }
        _ => _ = throttles.remove(&parse_method(rest)?),
    }
    Ok(())
}

pub fn delete(transaction: &mut Transaction, input: wire::DeleteUsagePlanRequest) -> Result<()> {
    let plan = transaction.plan(&input.usage_plan_id)?;
    require(plan.stages.is_empty(), "Cannot delete a usage plan that has API stages: remove them first")?;
    let keys: Vec<_> = transaction.keys().filter(|key| key.plans.contains(&plan.id)).cloned().collect();
    for mut key in keys {
        key.plans.remove(&plan.id);
        transaction.put_key(key);
    }
    transaction.delete_plan(&plan.id);
    Ok(())
}

/// Removes deleted stages from all plans, so that their keys have no access to a later stage with the same name.
pub fn remove_stages(transaction: &mut Transaction, is_deleted: impl Fn(&PlanStage) -> bool) {
    let plans: Vec<_> = transaction.plans().filter(|plan| plan.stages.iter().any(&is_deleted)).cloned().collect();
    for mut plan in plans {
        plan.stages.retain(|stage| !is_deleted(stage));
        transaction.put_plan(plan);
    }
}

/// Fails if `plan` shares a stage with another of `plan_ids`, because the limits of a key in both would be ambiguous.
pub fn check_overlap(transaction: &Transaction, plan: &UsagePlan, plan_ids: &BTreeSet<String>) -> Result<()> {
    let own: BTreeSet<_> = plan.stages.iter().map(stage_id).collect();
    let others = transaction.plans().filter(|other| other.id != plan.id && plan_ids.contains(&other.id));
    let overlaps = others.flat_map(|other| &other.stages).any(|stage| own.contains(&stage_id(stage)));
    conflict_if(overlaps, "An API key cannot be in several usage plans with the same API stage")
}

fn store(transaction: &mut Transaction, plan: UsagePlan) -> Result<wire::UsagePlan> {
    let (mut seen, old_stages) =
        (BTreeSet::new(), transaction.plan(&plan.id).map(|old| old.stages).unwrap_or_default());
    for stage in &plan.stages {
        conflict_if(!seen.insert(stage_id(stage)), "The usage plan already has this API stage")?;
        let api = transaction.api(ApiKind::Rest, &stage.api_id)?;
        let old = old_stages.iter().find(|old| stage_id(old) == stage_id(stage));
        let added = stage.throttles.keys().filter(|key| old.is_none_or(|old| !old.throttles.contains_key(*key)));
        check_methods(&api, stages::find(&api, &stage.stage)?, added)?;
    }
    let keys = transaction.keys().filter(|key| key.plans.contains(&plan.id));
    check_overlap(transaction, &plan, &keys.flat_map(|key| key.plans.iter().cloned()).collect())?;
    let output = describe(&plan);
    transaction.put_plan(plan);
    Ok(output)
}

fn describe(plan: &UsagePlan) -> wire::UsagePlan {
    wire::UsagePlan {
        api_stages: Some(plan.stages.iter().map(describe_stage).collect()),
        description: plan.description.clone(),
        id: Some(plan.id.clone()),
        name: Some(plan.name.clone()),
        quota: plan.quota.as_ref().map(|quota| wire::QuotaSettings {
            limit: Some(quota.limit),
            offset: Some(0),
            period: PERIODS.name(quota.period),
        }),
        tags: non_empty_map(&plan.tags),
        throttle: plan.throttle.as_ref().map(describe_throttle),
    }
}

fn describe_stage(stage: &PlanStage) -> wire::ApiStage {
    let throttles = stage.throttles.iter().filter_map(|(key, throttle)| {
        key.split_once(' ').map(|(method, path)| (format!("{path}/{method}"), describe_throttle(throttle)))
    });
    wire::ApiStage {
        api_id: Some(stage.api_id.clone()),
        stage: Some(stage.stage.clone()),
        throttle: non_empty_map(&throttles.collect()),
    }
}

fn describe_throttle(throttle: &Throttle) -> wire::ThrottleSettings {
    wire::ThrottleSettings { burst_limit: Some(throttle.burst), rate_limit: Some(throttle.rate) }
}
