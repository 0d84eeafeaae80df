//! Issues and verifies the credentials of functions. They are derived from a cluster key, so they need not be stored.

use crate::permissions::function_identity;
use stator_aws::sigv4::Credential;
use stator_catalog::Catalog;
use stator_cluster::Tables;
use stator_environment::{BoxFuture, Environment};
use stator_functions::{CredentialIssuer, CredentialsError, Deployment, SessionCredentials};
use stator_gateway::Session;
use stator_iam::{ADOPTED_TAG, Iam};
use stator_lambda_model::{
    api::SessionKey,
    state::{FunctionId, LambdaCatalog},
};
use std::sync::Arc;

/// Lifetime of a function's credentials. Instances are stopped before their credentials expire.
const SESSION_LIFETIME_MS: u64 = 12 * 60 * 60 * 1_000;

/// Issues credentials for functions.
pub struct FunctionCredentials {
    tables: Arc<dyn Tables>,
    environment: Environment,
}

impl FunctionCredentials {
    pub fn new(tables: Arc<dyn Tables>, environment: Environment) -> FunctionCredentials {
        FunctionCredentials { tables, environment }
    }

    /// Issues credentials for the function with this id, as a session of `role`. Fails if the function was deleted.
    pub fn session(&self, id: FunctionId, role: &str) -> Result<SessionCredentials, CredentialsError> {
        let catalog = self.tables.catalog();
        let error = |text: &str| CredentialsError(text.to_owned());
        let now_ms = self.environment.clock.wall_ms();
        let key = SessionKey::of(&catalog, now_ms).ok_or_else(|| error("the cluster is not bootstrapped yet"))?;
        if !catalog.functions().iter().any(|function| function.id == id) {
            return Err(error("the function was deleted"));
        }
        // The role's creation time may come from a clock that is ahead of this node's.
        let expires_ms = now_ms.max(earliest_issue_ms(&catalog, role)).saturating_add(SESSION_LIFETIME_MS);
        let session = key.issue(id, role, expires_ms, self.environment.random.next_u64());
        Ok(SessionCredentials {
            access_key_id: session.access_key,
            secret_access_key: session.secret,
            session_token: session.token,
            expires_at_ms: session.expires_ms,
        })
    }
}

impl CredentialIssuer for FunctionCredentials {
    fn issue(&self, deployment: &Deployment) -> BoxFuture<'_, Result<SessionCredentials, CredentialsError>> {
        let session = self.session(FunctionId(deployment.function_id), &deployment.role);
        Box::pin(async move { session })
    }
}

/// Returns the time before which credentials for `role` must have been issued to a deleted role of the same ARN. It is
/// 0 for a missing role, and for an adopted one, which is younger than the credentials of its functions.
pub(crate) fn earliest_issue_ms(catalog: &Catalog, role: &str) -> u64 {
    let role = catalog.section::<Iam>().role_with_arn(role);
    role.filter(|role| role.meta.tag(ADOPTED_TAG).is_none()).map_or(0, |role| role.meta.created_ms)
}

/// Returns the secret and the identity of a function's credentials. They become invalid when the function is deleted,
/// or the role is created again.
pub(crate) fn function_session(catalog: &Catalog, access_key: &str, token: &str, now_ms: u64) -> Option<Session> {
    let session = SessionKey::of(catalog, now_ms)?.open(access_key, token, now_ms)?;
    let function = catalog.functions().iter().find(|function| function.id == session.function)?;
    let issued_ms = session.expires_ms.saturating_sub(SESSION_LIFETIME_MS);
    let role = session.role.as_str();
    if issued_ms < earliest_issue_ms(catalog, role) {
        return None;
    }
    let identity = function_identity(catalog, &function.name, role, issued_ms, now_ms);
    let credential =
        Credential { secret: session.secret.into(), session_token: Some(session.token.into()), disabled: false };
    Some(Session { credential, identity, expires_ms: session.expires_ms })
}
