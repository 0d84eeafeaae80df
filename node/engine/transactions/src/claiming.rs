//! Claims request tokens. A claim is a row in a system table that records which request used a token, so that every
//! node can check it.
//!
//! A claim is durable before its transaction can take effect. It is written before the command of a single-partition
//! transaction, and before the decision of a multi-partition one. So if two different requests use the same token, only
//! one can take effect. The claim does not record whether the transaction committed. The home (the partition of the
//! first item) records that, and ensures that the transaction runs only once.

use crate::{
    batcher::{self, Batched},
    coordinator::{Coordinator, WriteOutcome},
    parts::{Part, needs_regrouping},
};
use stator_catalog::SystemTable;
use stator_cluster::{ChangeError, Consistency, Deadline, system_table};
use stator_commands::{
    Refusal,
    transactions::{Claim, ClaimTokens, LocatedWrite, RequestToken},
};
use stator_item::Timestamp;
use stator_mutants::Mutant;

impl Batched for ClaimTokens {
    type Share = Claim;
    type Result = Result<bool, Refusal>;

    fn of(claims: Vec<Claim>) -> ClaimTokens {
        ClaimTokens { claims }
    }

    fn start_ts(&self) -> Option<Timestamp> {
        None
    }

    fn result(results: &Self::Answer, index: usize) -> Option<Self::Result> {
        results.get(index).cloned()
    }
}

impl Coordinator {
    /// Durably records that this request uses its request token, if it has one. Returns whether an earlier attempt had
    /// recorded that.
    ///
    /// After an error, the transaction must not take effect. See [`Claim::evaluate`] for the refusals.
    pub(crate) async fn claim(&self, claim: Option<Claim>, deadline: Deadline) -> Result<bool, Refusal> {
        let Some(claim) = claim.filter(|_| !stator_mutants::is(Mutant::SkipRequestTokenClaim)) else {
            return Ok(false);
        };
        let table =
            system_table(&*self.tables, SystemTable::RequestTokens, deadline).await.map_err(|error| match error {
                ChangeError::Refused(refusal) => Refusal::Unavailable(refusal.to_string()),
                ChangeError::DeadlinePassed => Refusal::DeadlinePassed,
            })?;
        let location = (table, claim.position());
        let shared = match self.partition_client.partition_of(table, location.1) {
            Some(partition) => Some(self.claims.submit(partition.id, claim.clone(), deadline).await),
            None => None,
        };
        let outcome = match shared.filter(|shared| !shared.as_ref().is_err_and(needs_regrouping)) {
            Some(outcome) => outcome,
            // A claim that is sent alone follows its token through splits and merges.
            None => {
                let alone = ClaimTokens::of(vec![claim]);
                let sent = Box::pin(self.partition_client.ask(location, alone, Consistency::Strong, deadline));
                batcher::result::<ClaimTokens>(&sent.await, 0)
            }
        };
        outcome.map_err(|refusal| match refusal {
            Refusal::NoSuchTable => {
                Refusal::Unavailable("the system table for request tokens does not exist".to_owned())
            }
            // The claim may have been stored, but the transaction is known to have no effect.
            Refusal::DeadlinePassed => {
                Refusal::Unavailable("the request token could not be recorded in time".to_owned())
            }
            refusal => refusal,
        })?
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
    pub(crate) async fn reset_claim(&self, claim: Claim, deadline: Deadline) {
        if let Err(refusal) = self.claim(Some(Claim { is_reset: true, ..claim }), deadline).await {
            tracing::debug!(
                %refusal,
                "could not reset the claim of a request token, which still refers to a deleted table"
            );
        }
    }
}
