//! Prepares a transaction's participants, also if they split or merge meanwhile.

use super::{Coordinator, Transaction};
use crate::parts::Part;
use futures::future::join_all;
use stator_commands::{
    Command, Refusal, Reply,
    transactions::{Prepare, TransactionWrite},
};

type Outcome = Result<Reply, Refusal>;

impl Coordinator {
    /// Prepares all `parts` concurrently. Returns the groups in which the writes were finally sent, and the outcome for
    /// each. The first group has the first write.
    pub(super) async fn prepare(
        &self,
        transaction: &Transaction,
        parts: Vec<Part<TransactionWrite>>,
    ) -> (Vec<Part<TransactionWrite>>, Vec<Outcome>) {
        let outcomes = self.send_prepares(transaction, &parts).await;
        if !outcomes.iter().any(is_separated) {
            return (parts, outcomes);
        }
        // Box this future, because it is rarely needed and would enlarge the future of every transaction.
        Box::pin(self.prepare_separated(transaction, parts.into_iter().zip(outcomes).collect())).await
    }

    /// Divides each group whose items a split has separated, and prepares the new groups. They keep the transaction's
    /// id: the refused command has left no intent, and its late attempts go to partitions that refuse it too.
    async fn prepare_separated(
        &self,
        transaction: &Transaction,
        mut sent: Vec<(Part<TransactionWrite>, Outcome)>,
    ) -> (Vec<Part<TransactionWrite>>, Vec<Outcome>) {
        let routing = (&*self.partition_client, &self.environment);
        while let Some(at) = sent.iter().position(|(_, outcome)| is_separated(outcome)) {
            match sent[at].0.regroup_writes(routing, transaction.deadline).await {
                Ok(parts) => {
                    let outcomes = self.send_prepares(transaction, &parts).await;
                    sent.splice(at..=at, parts.into_iter().zip(outcomes));
                }
                Err(refusal) => sent[at].1 = Err(refusal),
            }
        }
        sent.into_iter().unzip()
    }

    async fn send_prepares(&self, transaction: &Transaction, parts: &[Part<TransactionWrite>]) -> Vec<Outcome> {
        let each = parts.iter().map(|part| {
            let prepare = Prepare {
                transaction: transaction.id,
                home: transaction.home,
                writes: part.items.clone(),
                request: transaction.request.clone(),
            };
            let command = Command::Prepare(Box::new(prepare));
            part.submit_once(&*self.partition_client, command, Some(transaction.id.start_ts), transaction.deadline)
        });
        join_all(each).await
    }
}

fn is_separated(outcome: &Outcome) -> bool {
    matches!(outcome, Err(Refusal::StaleEpoch { .. }))
}
