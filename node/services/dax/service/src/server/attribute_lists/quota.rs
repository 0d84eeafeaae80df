//! Quotas for DAX attribute lists: per list, per caller and per cluster.
//!
//! A client defines a list without naming a table, so no table policy can deny it, and lists never expire. These quotas
//! prevent one access key from filling the disks or using up the lists available to other clients.

use super::{ListLimits, to_api_error};
use stator_cluster::{Consistency, Deadline, PartitionClient};
use stator_commands::{
    Refusal,
    items::{UpdateItem, WriteOptions},
};
use stator_dynamodb_model::api::ApiError;
use stator_dynamodb_service::handler::counts_of;
use stator_expression::{Comparator, Condition, Operand, Path, Test, Update};
use stator_item::{Key, KeyPart, TableId, Value};
use stator_policy::{Caller, Context};
use std::sync::Arc;

/// Maximum size of one attribute list, as computed by [`stored_bytes`]. Enough for about 4,000 names of 15 bytes.
const LIST_BYTES_MAX: u64 = 64 << 10;
/// Approximate storage overhead of a list's row, in addition to its names.
const ROW_OVERHEAD_BYTES: u64 = 32;
/// The quota of each non-root caller is the cluster's quota divided by this number.
const SHARES: u64 = 4;
/// Names of the counter attributes in the row that tracks a caller's quota usage. That row is keyed by an ARN, so
/// it cannot collide with the rows of attribute lists, whose keys are numeric.
const COUNTERS: [&str; 2] = ["lists", "bytes"];

pub(super) fn stored_bytes(names: &[String]) -> u64 {
    ROW_OVERHEAD_BYTES + names.iter().map(|name| name.len() as u64 + 1).sum::<u64>()
}

pub(super) struct Quota {
    partition_client: Arc<dyn PartitionClient>,
    lists_max: u64,
    bytes_max: u64,
}

impl Quota {
    pub fn new(partition_client: Arc<dyn PartitionClient>, limits: ListLimits) -> Quota {
        Quota { partition_client, lists_max: limits.lists_max, bytes_max: limits.bytes_max }
    }

    /// Reserves quota for a new list of size `bytes`, or fails. The caller's quota is enforced exactly. The cluster's
    /// totals are read without a lock, so concurrent definitions may exceed the cluster's quota.
    pub async fn reserve(
        &self,
        table: TableId,
        caller: Option<&Caller>,
        bytes: u64,
        deadline: Deadline,
    ) -> Result<(), ApiError> {
        if bytes > LIST_BYTES_MAX {
            return Err(ApiError::Validation(format!(
                "The attribute names of an item take {bytes} bytes, but the accelerator allows {LIST_BYTES_MAX}. Keep \
                 these attributes in a map, or use DynamoDB's own API"
            )));
        }
        let counts = counts_of(&*self.partition_client, table, deadline).await;
        let (lists, total) = counts.iter().fold((0, 0), |sum, count| (sum.0 + count.items, sum.1 + count.bytes));
        if lists >= self.lists_max || total + bytes > self.bytes_max {
            return Err(exceeded("The cluster", self.lists_max, self.bytes_max));
        }
        let Some(caller) = caller.filter(|caller| !caller.is_root()) else { return Ok(()) };
        let (lists_max, bytes_max) = (self.lists_max / SHARES, self.bytes_max / SHARES);
        let below = |counter: &str, limit: u64| {
            let (path, limit) = (Operand::Path(Path::attribute(counter)), Operand::Value(Value::Number(limit.into())));
            // Negate the quota comparison, so that the write's condition also holds for a caller whose usage counters
            // do not exist yet.
            Condition::test(Test::Compare(Comparator::GreaterOrEqual, path, limit)).not()
        };
        let fits = below(COUNTERS[0], lists_max).and(below(COUNTERS[1], (bytes_max + 1).saturating_sub(bytes)));
        match self.add(table, caller, [1, bytes as i64], Some(fits), deadline).await {
            Err(Refusal::ConditionFailed { .. }) => Err(exceeded(owner_arn(caller), lists_max, bytes_max)),
            outcome => outcome.map_err(to_api_error),
        }
    }

    /// Releases the quota reserved for a list that was not stored. If this fails, the caller loses that part of its
    /// quota.
    pub async fn release(&self, table: TableId, caller: Option<&Caller>, bytes: u64, deadline: Deadline) {
        if let Some(caller) = caller.filter(|caller| !caller.is_root())
            && let Err(refusal) = self.add(table, caller, [-1, -(bytes as i64)], None, deadline).await
        {
            tracing::debug!(%refusal, "cannot release the quota reserved for an attribute list");
        }
    }

    /// Adds `amounts` to the caller's [`COUNTERS`].
    async fn add(
        &self,
        table: TableId,
        caller: &Caller,
        amounts: [i64; 2],
        condition: Option<Condition>,
        deadline: Deadline,
    ) -> Result<(), Refusal> {
        let key = Key { hash: KeyPart::String(owner_arn(caller).to_owned()), range: None };
        let addition = |(counter, amount): (&str, i64)| (Path::attribute(counter), Value::Number(amount.into()));
        let update = Update { adds: COUNTERS.into_iter().zip(amounts).map(addition).collect(), ..Update::default() };
        let (target, options) = ((table, key.position()), WriteOptions { condition, ..WriteOptions::default() });
        let command = UpdateItem { key, update: Some(update), options };
        self.partition_client.ask(target, command, Consistency::Strong, deadline).await.map(drop)
    }
}

/// Returns the ARN that a caller's lists count for. The sessions that STS issues for a role share one quota, because
/// their clients choose the session names. A function's session is named after the function.
fn owner_arn(caller: &Caller) -> &str {
    match caller.role_session() {
        Some((role_arn, _)) if !caller.keys().values("aws:tokenissuetime").is_empty() => role_arn,
        _ => caller.arn(),
    }
}

fn exceeded(owner: &str, lists_max: u64, bytes_max: u64) -> ApiError {
    tracing::warn!(
        owner,
        lists_max,
        bytes_max,
        "rejecting a DAX request: the quota for attribute lists (the sets of attribute names that DAX clients \
         register) is used up"
    );
    ApiError::Validation(format!(
        "{owner} has reached its limit of {lists_max} different sets of attribute names, or {bytes_max} bytes of \
         them. Each item that uses ids or dates as attribute names creates a new set. Keep such attributes in a map, \
         or use DynamoDB's own API. An operator can delete all sets with `stator tables clear-attribute-lists`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sts_sessions_share_their_roles_quota_and_a_function_has_its_own() {
        let role = "arn:aws:iam::000000000000:role/app";
        let function = Caller::session("000000000000", role, "orders");
        assert_eq!(owner_arn(&function), "arn:aws:sts::000000000000:assumed-role/app/orders");
        let assumed = function.with_key("aws:TokenIssueTime", vec!["2026-01-01T00:00:00Z".to_owned()]);
        assert_eq!(owner_arn(&assumed), role);
    }
}
