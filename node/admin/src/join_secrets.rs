//! Admin calls that create, list and revoke join secrets. Listings never include the secret values.

use super::Administration;
use crate::{admission, signing_authority};
use stator_catalog::{Catalog, Change, JoinTokenHash, Secret};
use stator_cluster::admin::text;
use stator_proto::admin::{JoinSecretInfo, JoinSecretReply, JoinSecretRequest};
use stator_transport::JoinSecret;
use tonic::Status;

pub(super) async fn create(admin: &Administration, request: JoinSecretRequest) -> Result<JoinSecretReply, Status> {
    let mut bytes = [0; 32];
    admin.environment.random.fill(&mut bytes);
    let token = Secret(hex::encode(bytes));
    let expires_ms = admin.environment.clock.wall_ms().saturating_add(request.lifetime_ms);
    let nodes_max = request.nodes_max;
    admin.change(Change::AddJoinToken { token: admission::hash(&token.0), expires_ms, nodes_max }).await?;
    Ok(JoinSecretReply { secret: reveal(&admin.node.catalog(), token)? })
}

/// Revokes a join secret, given either its id or the secret itadmin.
pub(super) async fn revoke(admin: &Administration, id_or_secret: &str) -> Result<(), Status> {
    let token = find(&admin.node.catalog(), id_or_secret);
    let unknown = || {
        let secret_id = id_of(id_or_secret);
        let list = text::command("join-secret list", &admin.data);
        Status::not_found(format!(
            "no join secret has the id {secret_id}: {list} shows the secrets that are still valid"
        ))
    };
    admin.change(Change::RemoveJoinToken { token: token.ok_or_else(unknown)? }).await
}

/// Returns the join secrets that can still admit a node, oldest first.
pub(super) fn list(administration: &Administration) -> Vec<JoinSecretInfo> {
    let (catalog, now_ms) = (administration.node.catalog(), administration.environment.clock.wall_ms());
    let valid = catalog.join_tokens().filter(|(_, token)| token.admits(None, now_ms));
    let mut secrets: Vec<JoinSecretInfo> = valid
        .map(|(hash, token)| JoinSecretInfo {
            id: id(hash),
            age_ms: now_ms.saturating_sub(token.created_ms),
            remaining_ms: token.expires_ms - now_ms,
            nodes: token.nodes.len() as u64,
            nodes_max: token.nodes_max,
        })
        .collect();
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.age_ms));
    secrets
}

/// Builds the join secret to give to the operator: the random join token plus the fingerprint of the CA that signs the
/// nodes' certificates.
pub(super) fn reveal(catalog: &Catalog, token: Secret<String>) -> Result<String, Status> {
    let authority = signing_authority(catalog).map_err(|error| Status::internal(error.to_string()))?;
    Ok(JoinSecret::new(token.0, authority.fingerprint()).reveal())
}

/// Returns the id of a join secret, given either that id or the secret itself.
fn id_of(id_or_secret: &str) -> String {
    id_or_secret.split_once('.').map_or_else(|| id_or_secret.to_owned(), |(token, _)| id(&admission::hash(token)))
}

/// Looks up a join secret by its id or by the secret itself.
pub(super) fn find(catalog: &Catalog, id_or_secret: &str) -> Option<JoinTokenHash> {
    let secret_id = id_of(id_or_secret);
    catalog.join_tokens().find(|(hash, _)| id(hash) == secret_id).map(|(hash, _)| *hash)
}

/// Returns the public id of a join secret. The id cannot be used to join.
pub(super) fn id(hash: &JoinTokenHash) -> String {
    hex::encode(&hash.0[..6])
}
