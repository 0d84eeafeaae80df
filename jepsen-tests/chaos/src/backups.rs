//! Backup and restore operations, sent with the same JSON that the simulation uses.

use crate::{
    request_override::RequestOverride,
    sdk::{SdkClient, to_outcome},
};
use aws_sdk_dynamodb::error::ProvideErrorMetadata;
use stator_workloads::{
    Answer, Failure, Outcome,
    backup_wire::{BackupAnswer, BackupCall, refusal},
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

    /// Deletes the table's backups. Also disables point-in-time recovery, or deleting the table would make another.
    pub(crate) async fn delete_backups(&self, table: &str) -> Result<(), Failure> {
        self.backup_operation(table, &BackupCall::Recovery { enabled: false }).await?;
        let listed = self.backup_operation(table, &BackupCall::List).await?;
        let Answer::Backups(BackupAnswer::Backups(backups)) = listed else { return Ok(()) };
        for (arn, _) in backups {
            let answer = self.backup_operation(table, &BackupCall::Delete { arn: arn.clone() }).await?;
            if answer == Answer::Backups(BackupAnswer::InUse) {
                return Err(Failure::Definite(format!("{arn} is in use")));
            }
        }
        Ok(())
    }
}
