//! The app clients of a user pool.

use serde::{Deserialize, Serialize};
use stator_catalog::Secret;

/// An application that signs users in, or gets tokens for itself.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AppClient {
    /// 26 random letters and digits.
    pub id: String,
    pub secret: Option<Secret<String>>,
    pub created_ms: u64,
    pub modified_ms: u64,
    pub settings: ClientSettings,
}

/// The settings that UpdateUserPoolClient replaces.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ClientSettings {
    pub name: String,
    pub access_token: Validity,
    pub id_token: Validity,
    pub refresh_token: Validity,
    /// The attributes in ID tokens and GetUser. Empty allows all.
    pub read_attributes: Vec<String>,
    /// The attributes that users may set. Empty allows all.
    pub write_attributes: Vec<String>,
    /// `ExplicitAuthFlows`, as given.
    pub auth_flows: Vec<String>,
    /// `SupportedIdentityProviders`, which has no effect.
    pub identity_providers: Vec<String>,
    /// `CallbackURLs`, which have no effect.
    pub callback_urls: Vec<String>,
    /// `LogoutURLs`, which have no effect.
    pub logout_urls: Vec<String>,
    /// `AllowedOAuthFlowsUserPoolClient`.
    pub uses_oauth: bool,
    /// `AllowedOAuthFlows`.
    pub oauth_flows: Vec<String>,
    /// `AllowedOAuthScopes`. Their resource server may have been deleted since.
    pub oauth_scopes: Vec<String>,
    /// Whether `PreventUserExistenceErrors` is `ENABLED`.
    pub hides_user_existence: bool,
    /// `EnableTokenRevocation`.
    pub allows_revocation: bool,
    /// `AuthSessionValidity`: the time to answer a challenge.
    pub challenge_minutes: u64,
    /// `RefreshTokenRotation`: whether it is enabled, and its grace period in seconds.
    pub rotation: Option<(bool, u64)>,
}

impl ClientSettings {
    /// Returns whether the client may use the grant `client_credentials`.
    pub fn allows_client_credentials(&self) -> bool {
        self.uses_oauth && self.oauth_flows.iter().any(|flow| flow == "client_credentials")
    }

    /// Returns how many seconds a replaced refresh token stays valid, or `None` if refresh tokens are not rotated.
    pub fn rotation_grace_s(&self) -> Option<u64> {
        self.rotation.and_then(|(is_enabled, grace_s)| is_enabled.then_some(grace_s))
    }
}

/// The lifetime of a kind of token.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Validity {
    /// The lifetime in effect.
    pub seconds: u64,
    /// The number in the request.
    pub amount: Option<u64>,
    /// The unit in the request.
    pub unit: Option<String>,
}
