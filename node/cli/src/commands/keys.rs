//! `stator keys`: manages the access keys for the API.

use super::connection::{call_failed, change_failed, connect};
use crate::{
    args::{Target, cluster::KeysCommand},
    output,
};
use stator_admin::client::endpoint;
use stator_cluster::admin::text;
use stator_proto::admin::{CreateKeyRequest, DeleteKeyRequest, DisableKeyRequest, Key, ListKeysRequest, key::Status};
use stator_server::{access_key::aws_env_commands, error::ServerError};

pub async fn run(command: KeysCommand, target: Target) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    match command {
        KeysCommand::Create { description, root } => {
            // Look up the endpoint before creating the key. The secret is shown only once, so a later failure would
            // lose it.
            let (endpoint_url, region) = endpoint(&mut admin).await?;
            let request = CreateKeyRequest { description, root };
            let reply = admin.create_key(request).await.map_err(change_failed)?.into_inner();
            let id = reply.key.map(|key| key.access_key_id).unwrap_or_default();
            // Print these lines as shell comments, so that `eval "$(stator keys create)"` works.
            output::line(if root {
                "# This is a root key. It can do everything, including IAM and changes of the cluster."
            } else {
                "# This key can read, change and delete all tables, backups and functions, but not IAM."
            });
            output::line("# For a key with fewer permissions, create an IAM user: see docs/services/iam.md.");
            output::line("# Paste this into a terminal to configure AWS tools. The secret is shown only once.");
            output::line(&aws_env_commands(&endpoint_url, &region, &id, &reply.secret_access_key));
            output::check_output().map_err(|_| {
                ServerError::Administration(format!(
                    "the access key {id} was created, but its secret could not be written to the standard output: \
                     delete it with `stator keys delete {id}`, and create another one"
                ))
            })?;
        }
        KeysCommand::List => {
            let keys = admin.list_keys(ListKeysRequest {}).await.map_err(call_failed)?.into_inner().keys;
            let rows = keys.iter().map(|key| {
                let status = if key.status() == Status::Disabled { "disabled" } else { "active" };
                let root = if key.root { "root" } else { "" };
                let created = text::date(key.created_ms);
                vec![key.access_key_id.clone(), status.to_owned(), created, root.to_owned(), key.description.clone()]
            });
            output::table(&["ACCESS KEY ID", "STATUS", "CREATED", "ROOT", "DESCRIPTION"], rows.collect());
        }
        KeysCommand::Disable { access_key_id } => {
            let before = admin.list_keys(ListKeysRequest {}).await.map(|reply| reply.into_inner().keys);
            admin
                .disable_key(DisableKeyRequest { access_key_id: access_key_id.clone() })
                .await
                .map_err(change_failed)?;
            output::line(&format!("{access_key_id} is disabled"));
            warn_if_last_root_key(&before.unwrap_or_default(), &access_key_id);
        }
        KeysCommand::Delete { access_key_id } => {
            let before = admin.list_keys(ListKeysRequest {}).await.map(|reply| reply.into_inner().keys);
            admin.delete_key(DeleteKeyRequest { access_key_id: access_key_id.clone() }).await.map_err(change_failed)?;
            output::line(&format!("{access_key_id} is deleted"));
            warn_if_last_root_key(&before.unwrap_or_default(), &access_key_id);
        }
    }
    Ok(())
}

/// Prints a warning if `revoked_id` was the only active root key in `keys`, the list from before the revocation.
fn warn_if_last_root_key(keys: &[Key], revoked_id: &str) {
    let active = keys.iter().filter(|key| key.root && key.status() != Status::Disabled);
    if active.map(|key| key.access_key_id.as_str()).eq([revoked_id]) {
        output::warning("that was the last active root key: to create another, run `stator keys create --root`");
    }
}
