//! Backup and restore operations, sent with the same JSON that the simulation uses.

use crate::{
    request_override::RequestOverride,
    sdk::{SdkClient, to_outcome},
};
use aws_sdk_dynamodb::error::ProvideErrorMetadata;
use stator_workloads::{
    Outcome,
    backup_wire::{BackupCall, refusal},
};

impl SdkClient {
    pub(crate) async fn backup_operation(&self, table: &str, call: &BackupCall) -> Outcome {
        let (target, body) = call.request(table);
        let interceptor = RequestOverride::with_target(target, &body);
        let sent = self.client.list_tables().customize().interceptor(interceptor.clone()).send().await;
        if let Some(refused) = sent.as_ref().err().and_then(|error| refusal(error.code()?, error.message()?)) {
            return refused;
        }
        to_outcome(sent, |_| {
            let reply = interceptor.reply().ok_or("the reply is not JSON")?;
            call.answer(&reply).ok_or_else(|| format!("{call:?}: {reply}"))
        })
    }
}
