//! Resolves a strongly consistent single-item read that encountered a transaction's intent. The read does not wait for
//! the transaction: it looks up the decision and returns the old or the new item.

use crate::{
    partition_client::{Consistency, Deadline},
    router::{Router, Target},
};
use stator_commands::{
    Command, Refusal, Reply,
    transactions::{Decision, GetDecision, IntentRead},
};
use stator_item::{KeyPosition, TableId};
use stator_mutants::Mutant;
use std::sync::Arc;

impl Router {
    /// Returns the new item if the intent's transaction is committed. Otherwise reads the item again, and returns the
    /// old item if the intent is still there. The second read is needed because the transaction may have committed,
    /// applied its writes and dropped its commit record before the lookup.
    pub(crate) async fn resolve(
        &self,
        (table, position, get): (TableId, KeyPosition, Arc<Command>),
        intent: Box<IntentRead>,
        deadline: Deadline,
    ) -> Result<Reply, Refusal> {
        let mut intent = intent;
        loop {
            let IntentRead { transaction, home, .. } = *intent;
            if stator_mutants::is(Mutant::ReadOldWithoutDecision) {
                return Ok(Reply::Get(intent.old));
            }
            match self
                .ask(home.table, home.position, Command::GetDecision(GetDecision { transaction }).into(), deadline)
                .await
            {
                Ok(Reply::Decided(Decision::Committed(_))) => return Ok(Reply::Get(intent.new)),
                // If the table that stores the transaction's decision is gone, treat the transaction as not committed.
                // A table is deleted only after all transactions whose commit records it stores are fully applied.
                Ok(Reply::Decided(Decision::Aborted) | Reply::Undecided) | Err(Refusal::NoSuchTable) => {}
                Ok(_) => {
                    return Err(Refusal::Unavailable(
                        "unexpected reply to a request for a transaction's decision".to_owned(),
                    ));
                }
                Err(refusal) => return Err(refusal),
            }
            if stator_mutants::is(Mutant::ReadOldWithoutRecheck) {
                return Ok(Reply::Get(intent.old));
            }
            match self.ask(table, position, get.clone(), deadline).await? {
                Reply::Intended(again) if again.transaction == transaction => return Ok(Reply::Get(again.old)),
                Reply::Intended(again) => intent = again,
                reply => return Ok(reply),
            }
        }
    }

    async fn ask(
        &self,
        table: TableId,
        position: KeyPosition,
        command: Arc<Command>,
        deadline: Deadline,
    ) -> Result<Reply, Refusal> {
        let attempts = self.attempts(&command, Consistency::Strong, None, deadline);
        self.execute(Target::Owner(table, position), command, attempts).await
    }
}
