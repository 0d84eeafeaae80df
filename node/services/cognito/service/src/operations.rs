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
    public::{Admission, Network},
    secrets, store,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_cognito_model::{
    state::{AppClient, PoolRefusal, UserPool, UserPools},
    users::User,
};
use stator_environment::Share;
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
    /// `None` also for an administrator's request.
    pub network: Network,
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
    /// Held by an unsigned request until it ends.
    _admission: Option<Arc<Admission>>,
    /// See [`Context::with_outside_call`].
    outside_call: Option<Arc<Share>>,
}

impl<'a> Request<'a> {
    pub fn in_pool(self, pool: Arc<UserPool>) -> Context<'a> {
        let Request { cognito, lineage, .. } = self;
        Context {
            cognito,
            lineage,
            pool,
            client: None,
            metadata: None,
            forces_alias: false,
            _admission: None,
            outside_call: None,
        }
    }

    async fn find_client(self, id: &str) -> Answer<Option<(Context<'a>, Arc<AppClient>)>> {
        let look_up = |pools: &UserPools| pools.client(id).map(|(pool, client)| (pool.clone(), client.clone()));
        let Some((pool, client)) = self.cognito.find_unsigned(self.network, look_up).await? else { return Ok(None) };
        let admission = Some(Arc::new(self.cognito.admit(&pool.id, self.network)?));
        Ok(Some((Context { client: Some(client.clone()), _admission: admission, ..self.in_pool(pool) }, client)))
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

    /// Returns a context whose mail and triggers are not throttled, or fails with `TooManyRequestsException`. Get it
    /// before a change that one of them must follow, because a retry of the request would skip them.
    pub fn with_outside_call(&self, is_needed: bool) -> Answer<Self> {
        let mut cx = self.clone();
        if is_needed && cx.outside_call.is_none() {
            cx.outside_call = Some(Arc::new(cx.cognito.admit_outside_call(&cx.pool)?));
        }
        Ok(cx)
    }

    fn with_post_confirmation(&self) -> Answer<Self> {
        self.with_outside_call(self.pool.settings.triggers.post_confirmation.is_some())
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
