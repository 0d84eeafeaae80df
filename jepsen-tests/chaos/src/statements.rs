//! Batch operations and PartiQL statements, sent with the same JSON that the simulation uses.

use crate::{
    request_override::RequestOverride,
    sdk::{SdkClient, cancelled, to_outcome},
};
use stator_workloads::{Answer, Operation, Outcome, item_wire};

impl SdkClient {
    pub(crate) async fn batch_or_statement(&self, operation: &Operation) -> Outcome {
        let (target, body) =
            item_wire::request(operation).expect("workloads only issue operations that can be encoded");
        let interceptor = RequestOverride::with_target(target, &body);
        let sent = self.client.list_tables().customize().interceptor(interceptor.clone()).send().await;
        if let Some(codes) = sent.as_ref().err().and_then(cancelled) {
            return Ok(Answer::Cancelled(codes));
        }
        to_outcome(sent, |_| {
            let reply = interceptor.reply().ok_or("the reply is not JSON")?;
            item_wire::answer(operation, &reply).ok_or_else(|| format!("{operation:?}: {reply}"))
        })
    }
}
