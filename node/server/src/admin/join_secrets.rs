//! Join secrets: made, listed without what is secret, and revoked.

use super::Administration;
use crate::{admission, credentials::signing_authority, show};
use stator_catalog::{Catalog, Change, JoinTokenHash, Secret};
use stator_proto::admin::{JoinSecretInfo, JoinSecretReply, JoinSecretRequest};
use stator_transport::JoinSecret;
use tonic::Status;

impl Administration {
    pub(super) async fn make_join_secret(&self, wanted: JoinSecretRequest) -> Result<JoinSecretReply, Status> {
        let mut bytes = [0; 32];
        self.environment.random.fill(&mut bytes);
        let token = Secret(hex::encode(bytes));
        let expires_ms = self.environment.clock.wall_ms().saturating_add(wanted.lifetime_ms);
        let nodes_max = wanted.nodes_max;
        self.change(Change::AddJoinToken { token: admission::hash(&token.0), expires_ms, nodes_max }).await?;
        Ok(JoinSecretReply { secret: reveal(&self.node.catalog(), token)? })
    }

    /// `wanted`: the id of a secret, or the secret itself.
    pub(super) async fn revoke(&self, wanted: &str) -> Result<(), Status> {
        let token = named(&self.node.catalog(), wanted);
        let unknown = || {
            let wanted = id_of(wanted);
            let list = show::command("join-secret list", &self.data);
            Status::not_found(format!("no join secret has the id {wanted}: {list} shows those that are still good"))
        };
        self.change(Change::RemoveJoinToken { token: token.ok_or_else(unknown)? }).await
    }
}

/// The secrets with which a further node can join.
pub(super) fn list(administration: &Administration) -> Vec<JoinSecretInfo> {
    let (catalog, now_ms) = (administration.node.catalog(), administration.environment.clock.wall_ms());
    let good = catalog.join_tokens().filter(|(_, token)| token.admits(None, now_ms));
    let mut secrets: Vec<JoinSecretInfo> = good
        .map(|(hash, token)| JoinSecretInfo {
            id: id(hash),
            age_ms: now_ms.saturating_sub(token.created_ms),
            left_ms: token.expires_ms - now_ms,
            nodes: token.nodes.len() as u64,
            nodes_max: token.nodes_max,
        })
        .collect();
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.age_ms));
    secrets
}

/// The secret to hand over: nodes show certificates of the authority whose fingerprint it bears.
pub(super) fn reveal(catalog: &Catalog, token: Secret<String>) -> Result<String, Status> {
    let authority = signing_authority(catalog).map_err(|error| Status::internal(error.to_string()))?;
    Ok(JoinSecret::new(token.0, authority.fingerprint()).reveal())
}

/// `wanted`: the id of a secret, or the secret itself.
fn id_of(wanted: &str) -> String {
    wanted.split_once('.').map_or_else(|| wanted.to_owned(), |(token, _)| id(&admission::hash(token)))
}

/// The join secret that is meant by either.
pub(super) fn named(catalog: &Catalog, wanted: &str) -> Option<JoinTokenHash> {
    let wanted = id_of(wanted);
    catalog.join_tokens().find(|(hash, _)| id(hash) == wanted).map(|(hash, _)| *hash)
}

/// Tells join secrets apart, and lets nobody join.
pub(super) fn id(hash: &JoinTokenHash) -> String {
    hex::encode(&hash.0[..6])
}
