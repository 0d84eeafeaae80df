//! Issues credentials for functions. They are derived from a cluster key, so they need not be stored.

use stator_cluster::Tables;
use stator_environment::{BoxFuture, Environment};
use stator_functions::{CredentialIssuer, CredentialsError, SessionCredentials};
use stator_lambda_api::SessionKey;
use stator_lambda_state::{FunctionId, LambdaCatalog};
use std::{sync::Arc, time::Duration};

/// Lifetime of a function's credentials. Instances are stopped before their credentials expire.
const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 60 * 60);

/// Issues credentials for functions.
pub struct FunctionCredentials {
    tables: Arc<dyn Tables>,
    environment: Environment,
}

impl FunctionCredentials {
    pub fn new(tables: Arc<dyn Tables>, environment: Environment) -> FunctionCredentials {
        FunctionCredentials { tables, environment }
    }

    fn session(&self, id: FunctionId) -> Result<SessionCredentials, CredentialsError> {
        let catalog = self.tables.catalog();
        let error = |text: &str| CredentialsError(text.to_owned());
        let now_ms = self.environment.clock.wall_ms();
        let key = SessionKey::of(&catalog, now_ms).ok_or_else(|| error("the cluster is not bootstrapped yet"))?;
        if !catalog.functions().iter().any(|function| function.id == id) {
            return Err(error("the function was deleted"));
        }
        let expires_ms = now_ms.saturating_add(SESSION_LIFETIME.as_millis() as u64);
        let session = key.issue(id, expires_ms, self.environment.random.next_u64());
        Ok(SessionCredentials {
            access_key_id: session.access_key,
            secret_access_key: session.secret,
            session_token: session.token,
            expires_at_ms: session.expires_ms,
        })
    }
}

impl CredentialIssuer for FunctionCredentials {
    fn issue(&self, function_id: u64) -> BoxFuture<'_, Result<SessionCredentials, CredentialsError>> {
        let session = self.session(FunctionId(function_id));
        Box::pin(async move { session })
    }
}
