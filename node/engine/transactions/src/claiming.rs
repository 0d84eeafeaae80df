//! Claims request tokens. A claim is a row in a system table that records which request used a token, so that every
//! node can check it.
//!
//! A claim is durable before its transaction can take effect. It is written before the command of a single-partition
//! transaction, and before the decision of a multi-partition one. So if two different requests use the same token, only
//! one can take effect. The claim does not record whether the transaction committed. The home (the partition of the
//! first item) records that, and ensures that the transaction runs only once.

use crate::{
    coordinator::{Coordinator, WriteOutcome},
    parts::Part,
};
use stator_catalog::SystemTable;
use stator_cluster::{ChangeError, Consistency, Deadline, known_system_table, system_table};
use stator_commands::{
    Refusal,
    transactions::{ClaimedTables, LocatedWrite, RequestToken},
};
use stator_mutants::Mutant;

impl Coordinator {
    /// Durably records that this request uses its request token, if it has one. Returns whether that was already
    /// recorded, as it is for a retry.
    ///
    /// After an error, the transaction must not take effect. `TokenMismatch` means that another request used the token
    /// within the last ten minutes. `Invalid` or `NoSuchTable` means that an earlier attempt had its first item in a
    /// different table (see [`ClaimedTables`]).
    pub async fn claim(
        &self,
        request: Option<&RequestToken>,
        tables: Option<ClaimedTables>,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        let Some(request) = request.filter(|_| !stator_mutants::is(Mutant::SkipRequestTokenClaim)) else {
            return Ok(false);
        };
        let table =
            system_table(&*self.tables, SystemTable::RequestTokens, deadline).await.map_err(|error| match error {
                ChangeError::Refused(refusal) => Refusal::Unavailable(refusal.to_string()),
                ChangeError::DeadlinePassed => Refusal::DeadlinePassed,
            })?;
        let put = request.claim(tables, self.environment.clock.wall_ms());
        let location = (table, put.key.position());
        match self.partition_client.ask(location, put, Consistency::Strong, deadline).await {
            Ok(written) => Ok(written.old_bytes > 0),
            Err(Refusal::ConditionFailed { old_item }) => Err(request.claim_refusal(tables, old_item.as_deref())),
            Err(Refusal::NoSuchTable) => {
                Err(Refusal::Unavailable("the system table for request tokens does not exist".to_owned()))
            }
            Err(refusal) => Err(refusal),
        }
    }

    /// Returns whether the request has committed, and if so finishes its transaction. `first` is the request's first
    /// write. This call writes no item and does not record the request token as used. Fails with `TokenMismatch` if
    /// another request has committed with that token.
    pub async fn has_committed(
        &self,
        first: &LocatedWrite,
        request: RequestToken,
        deadline: Deadline,
    ) -> Result<bool, Refusal> {
        // Look up the request token by sending a condition check that always fails. This works because the deciding
        // partition checks the token before it evaluates conditions.
        let part = Part::single(first.location, first.failing_check());
        match self.write_one(&part, &Some(request), deadline).await {
            Ok(transacted) => Ok(transacted == WriteOutcome::Repeated),
            Err(Refusal::Cancelled(_) | Refusal::NoSuchTable) => Ok(false),
            Err(refusal) => Err(refusal),
        }
    }

    /// Resets a request token's claim, the record of which request used the token. Called when the first attempt finds
    /// that a table was deleted, so that the request can be retried after the table is recreated.
    pub(crate) async fn reset_claim(&self, request: &RequestToken, tables: ClaimedTables, deadline: Deadline) {
        let Some(table) = known_system_table(&*self.tables, SystemTable::RequestTokens) else { return };
        let put = request.reset_claim(tables, self.environment.clock.wall_ms());
        let location = (table, put.key.position());
        if let Err(refusal) = self.partition_client.ask(location, put, Consistency::Strong, deadline).await {
            tracing::debug!(
                %refusal,
                "could not reset the claim of a request token, which still refers to a deleted table"
            );
        }
    }
}
