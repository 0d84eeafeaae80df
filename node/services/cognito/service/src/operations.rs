//! The operations on users, and what they share.

pub mod account;
pub mod admin;
pub mod listing;
mod passwords;
pub mod recovery;
pub mod sign_in;
pub mod sign_up;

use crate::{
    Cognito,
    api::{Answer, not_authorized, refused, user_not_found},
    secrets, store,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_cognito_model::{
    state::{AppClient, PoolRefusal, UserPool, UserPools},
    users::User,
};
use stator_item::Lineage;
use std::{collections::BTreeMap, sync::Arc};

/// `ClientMetadata`.
pub(crate) type Metadata = Option<BTreeMap<String, String>>;

/// A request that has been admitted, before its pool is known.
#[derive(Clone, Copy)]
pub(crate) struct Request<'a> {
    pub cognito: &'a Cognito,
    /// The chain of requests that led to this one, so that a trigger which causes itself is stopped.
    pub lineage: Lineage,
}

/// A request to one pool.
#[derive(Clone)]
pub(crate) struct Context<'a> {
    pub cognito: &'a Cognito,
    pub lineage: Lineage,
    pub pool: Arc<UserPool>,
    /// `None` for an administrator's request without a client.
    pub client: Option<Arc<AppClient>>,
    /// What triggers get as `clientMetadata`.
    pub metadata: Metadata,
    /// `ForceAliasCreation`: a verified address is taken from the user who has it.
    pub forces_alias: bool,
}

impl<'a> Request<'a> {
    pub fn in_pool(self, pool: Arc<UserPool>) -> Context<'a> {
        let Request { cognito, lineage } = self;
        Context { cognito, lineage, pool, client: None, metadata: None, forces_alias: false }
    }

    async fn find_client(self, id: &str) -> Answer<Option<(Context<'a>, Arc<AppClient>)>> {
        let look_up = |pools: &UserPools| pools.client(id).map(|(pool, client)| (pool.clone(), client.clone()));
        let found = self.cognito.find(look_up).await?;
        Ok(found.map(|(pool, client)| (Context { client: Some(client.clone()), ..self.in_pool(pool) }, client)))
    }

    /// Finds a client and its pool. The caller must check the client's secret.
    async fn with_client(self, id: &str, metadata: Metadata) -> Answer<(Context<'a>, Arc<AppClient>)> {
        let (cx, client) = self.find_client(id).await?.ok_or_else(|| no_client(id))?;
        Ok((Context { metadata, ..cx }, client))
    }
}

impl Context<'_> {
    pub fn now_ms(&self) -> u64 {
        self.cognito.now_ms()
    }

    pub fn hides_user_existence(&self) -> bool {
        self.client.as_ref().is_some_and(|client| client.settings.hides_user_existence)
    }

    /// Returns the user with this username or alias, or fails with `UserNotFoundException`.
    async fn user(&self, name: &str) -> Answer<User> {
        store::find(self, name).await?.ok_or_else(user_not_found)
    }

    /// Fails with `UserNotFoundException` for `None`, unless the client hides whether users exist.
    fn report_missing(&self, user: Option<User>) -> Answer<Option<User>> {
        if user.is_none() && !self.hides_user_existence() { Err(user_not_found()) } else { Ok(user) }
    }
}

pub(crate) fn no_client(id: &str) -> stator_aws::ErrorResponse {
    refused(PoolRefusal::not_found("User pool client", id).into())
}

/// Checks a request's `SECRET_HASH`, if the client has a secret.
fn check_secret_hash(client: &AppClient, username: &str, given: Option<&String>) -> Answer<()> {
    let (Some(secret), id) = (&client.secret, &client.id) else { return Ok(()) };
    let missing = || not_authorized(format!("Client {id} is configured with secret but SECRET_HASH was not received"));
    let expected = STANDARD.encode(secrets::hmac(secret.0.as_bytes(), &[username.as_bytes(), id.as_bytes()]));
    let is_correct = secrets::is_equal(expected, given.ok_or_else(missing)?);
    if is_correct { Ok(()) } else { Err(not_authorized(format!("Unable to verify secret hash for client {id}"))) }
}

fn check_enabled(user: &User) -> Answer<()> {
    if user.is_disabled { Err(not_authorized("User is disabled.")) } else { Ok(()) }
}
