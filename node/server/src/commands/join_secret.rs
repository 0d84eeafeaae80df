//! `stator join-secret`: what nodes of other machines and users need to join.

use super::connection::{change_failed, connect, told};
use crate::{
    error::ServerError,
    settings::{
        Target,
        join_secret::{JoinSecretCommand, JoinSecretSettings},
    },
    show,
};
use stator_proto::admin::{JoinSecretRequest, ListJoinSecretsRequest, RevokeJoinSecretRequest};

pub async fn run(
    command: Option<JoinSecretCommand>,
    wanted: JoinSecretSettings,
    target: Target,
) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    match command {
        None => {
            let lifetime_ms = u64::try_from(wanted.expires.as_millis()).unwrap_or(u64::MAX);
            let request = JoinSecretRequest { lifetime_ms, nodes_max: wanted.uses };
            let reply = admin.join_secret(request).await.map_err(change_failed)?.into_inner();
            // Alone on the standard output: it can be sent straight into a file.
            show::line(&reply.secret);
        }
        Some(JoinSecretCommand::List) => {
            let secrets = admin.list_join_secrets(ListJoinSecretsRequest {}).await.map_err(told)?.into_inner().secrets;
            let time = |ms: u64| format!("{}h {}m", ms / 3_600_000, ms / 60_000 % 60);
            let rows = secrets.iter().map(|secret| {
                let uses = secret.nodes_max.map_or_else(String::new, |max| format!(" of {max}"));
                vec![secret.id.clone(), time(secret.age_ms), time(secret.left_ms), format!("{}{uses}", secret.nodes)]
            });
            show::table(&["ID", "AGE", "TIME LEFT", "USES"], rows.collect());
        }
        Some(JoinSecretCommand::Revoke { id }) => {
            admin.revoke_join_secret(RevokeJoinSecretRequest { id }).await.map_err(change_failed)?;
            show::line("it is revoked; nodes that joined with it stay");
        }
    }
    Ok(())
}
