//! `stator join-secret`: manages the secrets that nodes on other machines, or run by other users, need to join the
//! cluster.

use super::connection::{call_failed, change_failed, connect};
use crate::{
    args::{
        Target,
        join_secret::{JoinSecretCommand, JoinSecretSettings},
    },
    output,
};
use stator_cluster::admin::text;
use stator_proto::admin::{JoinSecretRequest, ListJoinSecretsRequest, RevokeJoinSecretRequest};
use stator_server::error::ServerError;

pub async fn run(
    command: Option<JoinSecretCommand>,
    options: JoinSecretSettings,
    target: Target,
) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    match command {
        None => {
            let lifetime_ms = u64::try_from(options.expires.as_millis()).unwrap_or(u64::MAX);
            let request = JoinSecretRequest { lifetime_ms, nodes_max: options.uses };
            let reply = admin.join_secret(request).await.map_err(change_failed)?.into_inner();
            // Print only the secret on stdout, so that it can be redirected to a file.
            output::line(&reply.secret);
        }
        Some(JoinSecretCommand::List) => {
            let secrets =
                admin.list_join_secrets(ListJoinSecretsRequest {}).await.map_err(call_failed)?.into_inner().secrets;
            let rows = secrets.iter().map(|secret| {
                let uses = secret.nodes_max.map_or_else(String::new, |max| format!(" of {max}"));
                vec![
                    secret.id.clone(),
                    text::duration(secret.age_ms),
                    text::duration(secret.remaining_ms),
                    format!("{}{uses}", secret.nodes),
                ]
            });
            output::table(&["ID", "AGE", "TIME LEFT", "USES"], rows.collect());
        }
        Some(JoinSecretCommand::Revoke { id }) => {
            admin.revoke_join_secret(RevokeJoinSecretRequest { id }).await.map_err(change_failed)?;
            output::line("the join secret is revoked; nodes that already joined with it remain in the cluster");
        }
    }
    Ok(())
}
