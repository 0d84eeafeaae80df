//! GetUsage. Source: Amazon API Gateway API Reference.

use super::{
    quota::{item_id, period, usage},
    store::{self, Counters, DAY_MS, TABLE},
};
use stator_api_gateway_model::{
    state::{ControlError, Quota, Transaction},
    v1::{
        Error,
        generated::{GetUsageRequest, Usage},
    },
};
use stator_aws::pagination;
use stator_cluster::{Deadline, system_tables::SystemItems};
use std::collections::BTreeMap;
use time::{Date, macros::format_description};

/// Bounds the size of a response.
const DAYS_MAX: u64 = 93;

/// Returns `[used, remaining]` for each day, for a page of the plan's keys. `remaining` is 0 without a quota.
pub(crate) async fn get_usage(
    items: &SystemItems,
    transaction: Transaction,
    input: GetUsageRequest,
    deadline: Deadline,
) -> Result<Usage, Error> {
    let plan = transaction.plan(&input.usage_plan_id)?;
    let (first, last) = (parse_day(&input.start_date)?, parse_day(&input.end_date)?);
    if !(first..first + DAYS_MAX).contains(&last) {
        let message = format!("The range from startDate to endDate must have between 1 and {DAYS_MAX} days");
        return Err(ControlError::BadRequest(message).into());
    }
    let (key_ids, position) = select_keys(&transaction, &input)?;
    let unreadable = |error| stator_aws::Error::Internal(format!("Cannot read the usage ({error}). Try again."));
    let mut values = BTreeMap::new();
    for key_id in key_ids {
        let counters = match items.existing_table(TABLE) {
            Some(table) => store::read(items, table, item_id(&plan.id, &key_id), deadline).await.map_err(unreadable)?.0,
            None => Counters::new(),
        };
        values.insert(key_id, Vec::from_iter((first..=last).map(|day| describe(&counters, plan.quota.as_ref(), day))));
    }
    let (start_date, end_date) = (Some(input.start_date), Some(input.end_date));
    Ok(Usage { start_date, end_date, items: Some(values), position, usage_plan_id: Some(plan.id) })
}

/// Returns the ids of the page's keys, and the next position if more follow.
fn select_keys(transaction: &Transaction, input: &GetUsageRequest) -> Result<(Vec<String>, Option<String>), Error> {
    if let Some(id) = &input.key_id {
        return Ok((vec![transaction.key(id)?.id], None));
    }
    let keys = transaction.keys().filter(|key| key.plans.contains(&input.usage_plan_id));
    let ids = keys.map(|key| key.id.clone()).filter(|id| Some(id) > input.position.as_ref());
    let limit = pagination::limit(input.limit.filter(|limit| *limit > 0).or(Some(25)), 500);
    Ok(pagination::page(ids, limit, String::clone))
}

fn describe(counters: &Counters, quota: Option<&Quota>, day: u64) -> Vec<u64> {
    let used_since = |start: u64| usage(counters, start..day + 1);
    let remaining = quota.map_or(0, |quota| quota.limit.saturating_sub(used_since(period(quota.period, day).start)));
    vec![used_since(day), remaining]
}

/// Converts a date to days since 1970.
pub(super) fn parse_day(text: &str) -> Result<u64, ControlError> {
    let date = Date::parse(text, format_description!("[year]-[month]-[day]")).ok();
    let seconds = date.and_then(|date| u64::try_from(date.midnight().assume_utc().unix_timestamp()).ok());
    let invalid = || ControlError::BadRequest(format!("Invalid date '{text:.40}'. Use the form 2027-01-31"));
    Ok(seconds.ok_or_else(invalid)? * 1_000 / DAY_MS)
}
