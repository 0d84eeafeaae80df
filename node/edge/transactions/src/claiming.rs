//! Claims request tokens: a row of a system table says which request has used a token, so that every node finds it.
//!
//! A claim is durable before its transaction can have any effect. In one partition it is made before the command is sent; over several
//! partitions, before the decision. So of two different requests with one token only one can have an effect. The claim does not say
//! whether the transaction happened: the partition of its first item does, and has it happen once.

use crate::{
    coordinator::{Coordinator, Transacted},
    parts::Part,
};
use stator_catalog::SystemTable;
use stator_cluster::{ChangeError, Consistency, Deadline, known_system_table, system_table};
use stator_mutants::Mutant;
use stator_partition::{
    Refusal,
    transactions::{CancellationReason, ClaimedTables, PlacedWrite, RequestToken},
};

impl Coordinator {
    /// Claims the request's token, if it has one. After an error the transaction must have no effect. `TokenMismatch`: another request has
    /// used the token within the last ten minutes. Returns whether the token had a claim before, as it has for a retry.
    /// `Invalid` or `NoSuchTable`: an earlier attempt had another home table, see [`ClaimedTables`].
    pub async fn claim(
        &self,
        request: Option<&RequestToken>,
        tables: Option<ClaimedTables>,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        let Some(request) = request.filter(|_| !stator_mutants::is(Mutant::ClaimNoTokens)) else { return Ok(false) };
        let table =
            system_table(&*self.tables, SystemTable::RequestTokens, deadline).await.map_err(|error| match error {
                ChangeError::Refused(refusal) => Refusal::Unavailable(refusal.to_string()),
                ChangeError::DeadlinePassed => Refusal::DeadlinePassed,
            })?;
        let put = request.claim(tables, self.environment.clock.wall_ms());
        let place = (table, put.key.token());
        match self.door.ask(place, put, Consistency::Strong, deadline).await {
            Ok(written) => Ok(written.old_bytes > 0),
            Err(Refusal::ConditionFailed { old_item }) => Err(request.claim_refusal(tables, old_item.as_deref())),
            Err(Refusal::NoSuchTable) => Err(Refusal::Unavailable("request tokens have no table".to_owned())),
            Err(refusal) => Err(refusal),
        }
    }

    /// Whether the request, whose first write is `first`, has committed. If so, its transaction is also finished.
    /// Neither claims the token nor writes an item. `TokenMismatch`: another request has committed with the token.
    pub async fn has_committed(
        &self,
        first: &PlacedWrite,
        request: RequestToken,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        // The home looks the token up before it evaluates conditions, so this needs no command of its own.
        let part = Part { place: first.place, at: vec![0], items: vec![first.failing_check()] };
        match self.write_one(&part, &Some(request), deadline).await {
            Ok(transacted) => Ok(transacted == Transacted::Repeated),
            Err(Refusal::Cancelled(_) | Refusal::NoSuchTable) => Ok(false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Lets the request be retried on new tables of the same names, after a first attempt that found a table deleted.
    pub(crate) async fn reset_claim(&self, request: &RequestToken, tables: ClaimedTables, deadline: Deadline) {
        let Some(table) = known_system_table(&*self.tables, SystemTable::RequestTokens) else { return };
        let put = request.reset_claim(tables, self.environment.clock.wall_ms());
        let place = (table, put.key.token());
        if let Err(refusal) = self.door.ask(place, put, Consistency::Strong, deadline).await {
            tracing::debug!(%refusal, "the claim of a request token still names a deleted table");
        }
    }
}

/// Replaces the cancellation of a throttled retry by an error that SDKs retry with the same token. The first attempt
/// may still be on its way to the partitions, and commit.
pub(crate) fn retryable_if_throttled(refusal: Refusal, is_retry: bool) -> Refusal {
    let is_throttling = |reason: &Option<CancellationReason>| {
        matches!(reason, Some(CancellationReason::Throttled | CancellationReason::ProvisionedThroughputExceeded))
    };
    match refusal {
        Refusal::Cancelled(reasons) if is_retry && reasons.iter().any(is_throttling) => Refusal::Overloaded,
        other => other,
    }
}
