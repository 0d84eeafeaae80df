//! Batches and PartiQL statements, as the JSON that the simulation sends, too.

use crate::{
    instead::Instead,
    sdk::{SdkClient, answered, cancelled},
};
use stator_workloads::{Answer, Operation, Outcome, item_wire};

impl SdkClient {
    pub(crate) async fn batch_or_statement(&self, operation: &Operation) -> Outcome {
        let (target, body) = item_wire::request(operation).expect("workloads ask only what can be said");
        let instead = Instead::of(target, &body);
        let sent = self.client.list_tables().customize().interceptor(instead.clone()).send().await;
        if let Some(codes) = sent.as_ref().err().and_then(cancelled) {
            return Ok(Answer::Cancelled(codes));
        }
        answered(sent, |_| {
            let reply = instead.reply().ok_or("a reply that is no JSON")?;
            item_wire::answer(operation, &reply).ok_or_else(|| format!("{operation:?}: {reply}"))
        })
    }
}
