//! Limits of attribute lists: for one list, for one caller, and for the cluster.
//!
//! A client defines a list without naming a table, so no table's policy can deny it, and lists never expire. These
//! limits keep one access key from filling the disks, or from using up the lists of all other clients.

use super::failed;
use crate::{Settings, fan_out};
use stator_api::ApiError;
use stator_cluster::{Consistency, Deadline, Door};
use stator_expression::{Comparator, Condition, Operand, Path, Test, Update};
use stator_item::{Key, KeyPart, TableId, Value};
use stator_partition::{
    Refusal,
    items::{UpdateItem, WriteOptions},
};
use stator_policy::Caller;
use std::sync::Arc;

/// Most bytes of one list, by [`stored_bytes`]: about 4,000 names of 15 bytes.
const LIST_BYTES_MAX: u64 = 64 << 10;
/// About what a list's row takes beside its names.
const ROW_BYTES: u64 = 32;
/// A caller other than the root key may use the cluster's limits divided by this.
const SHARES: u64 = 4;
/// The counters of a caller's row. Its key is the caller's ARN, and the keys of lists are numbers.
const COUNTERS: [&str; 2] = ["lists", "bytes"];

pub(super) fn stored_bytes(names: &[String]) -> u64 {
    ROW_BYTES + names.iter().map(|name| name.len() as u64 + 1).sum::<u64>()
}

pub(super) struct Quota {
    door: Arc<dyn Door>,
    lists_max: u64,
    bytes_max: u64,
}

impl Quota {
    pub fn new(door: Arc<dyn Door>, settings: &Settings) -> Quota {
        Quota { door, lists_max: settings.attribute_lists_max, bytes_max: settings.attribute_lists_bytes_max }
    }

    /// Makes room for a new list of `bytes`, or refuses it. A caller's share is exact. The cluster's totals are read
    /// without a lock, so lists that are defined at the same moment may exceed them.
    pub async fn reserve(
        &self,
        table: TableId,
        caller: Option<&Caller>,
        bytes: u64,
        deadline: Deadline,
    ) -> Result<(), ApiError> {
        if bytes > LIST_BYTES_MAX {
            return Err(ApiError::Validation(format!(
                "The attribute names of an item take {bytes} bytes, and the accelerator allows {LIST_BYTES_MAX}. Keep \
                 these attributes in a map, or use DynamoDB's own API"
            )));
        }
        let counts = fan_out::counts_of(&*self.door, table, deadline).await;
        let (lists, total) = counts.iter().fold((0, 0), |sum, count| (sum.0 + count.items, sum.1 + count.bytes));
        if lists >= self.lists_max || total + bytes > self.bytes_max {
            return Err(exceeded("The cluster", self.lists_max, self.bytes_max));
        }
        let Some(caller) = caller.filter(|caller| !caller.is_root()) else { return Ok(()) };
        let (lists_max, bytes_max) = (self.lists_max / SHARES, self.bytes_max / SHARES);
        let below = |counter: &str, limit: u64| {
            let (path, limit) = (Operand::Path(Path::attribute(counter)), Operand::Value(Value::Number(limit.into())));
            // Negated, so that it holds for a caller that has no row yet.
            Condition::test(Test::Compare(Comparator::GreaterOrEqual, path, limit)).not()
        };
        let fits = below(COUNTERS[0], lists_max).and(below(COUNTERS[1], (bytes_max + 1).saturating_sub(bytes)));
        match self.add(table, caller, [1, bytes as i64], Some(fits), deadline).await {
            Err(Refusal::ConditionFailed { .. }) => Err(exceeded(caller.arn(), lists_max, bytes_max)),
            outcome => outcome.map_err(failed),
        }
    }

    /// Takes back the reservation for a list that was not stored. If that fails, the caller's share stays smaller.
    pub async fn release(&self, table: TableId, caller: Option<&Caller>, bytes: u64, deadline: Deadline) {
        if let Some(caller) = caller.filter(|caller| !caller.is_root())
            && let Err(refusal) = self.add(table, caller, [-1, -(bytes as i64)], None, deadline).await
        {
            tracing::debug!(%refusal, "the reservation for an attribute list was not released");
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
        let key = Key { hash: KeyPart::String(caller.arn().to_owned()), range: None };
        let addition = |(counter, amount): (&str, i64)| (Path::attribute(counter), Value::Number(amount.into()));
        let update = Update { adds: COUNTERS.into_iter().zip(amounts).map(addition).collect(), ..Update::default() };
        let (place, options) = ((table, key.token()), WriteOptions { condition, ..WriteOptions::default() });
        let command = UpdateItem { key, update: Some(update), options };
        self.door.ask(place, command, Consistency::Strong, deadline).await.map(drop)
    }
}

fn exceeded(owner: &str, lists_max: u64, bytes_max: u64) -> ApiError {
    tracing::warn!(owner, lists_max, bytes_max, "a DAX request is refused: the quota of attribute lists is used up");
    ApiError::Validation(format!(
        "{owner} has reached its limit of {lists_max} different sets of attribute names, or {bytes_max} bytes of them. \
         Items whose attributes have ids or dates as their names make a set each: keep these in a map, or use \
         DynamoDB's own API. An operator can delete all sets with `stator tables clear-attribute-lists`"
    ))
}
