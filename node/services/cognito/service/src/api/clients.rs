//! The settings of app clients.

use super::{Answer, generated::*, invalid, refuse, require, unless_empty};
use stator_aws::model::Timestamp;
use stator_cognito_model::state::{AppClient, ClientSettings, UserPool, Validity};
use std::ops::RangeInclusive;

const HOUR_S: u64 = 3_600;
const DAY_S: u64 = 24 * HOUR_S;
const STANDARD_SCOPES: [&str; 5] = ["openid", "email", "phone", "profile", crate::tokens::ACCOUNT_SCOPE];

/// Returns whether a client may use a flow, such as `USER_SRP_AUTH`.
pub(crate) fn allows_flow(client: &AppClient, flow: &str) -> bool {
    let listed = &client.settings.auth_flows;
    if listed.iter().any(|name| name.starts_with("ALLOW_")) {
        return listed.iter().any(|name| name.strip_prefix("ALLOW_") == Some(flow));
    }
    // The former names only add to the default flows.
    let former = if flow == "ADMIN_USER_PASSWORD_AUTH" { "ADMIN_NO_SRP_AUTH" } else { flow };
    matches!(flow, "USER_SRP_AUTH" | "REFRESH_TOKEN_AUTH") || listed.iter().any(|name| name == former)
}

fn unit_s(unit: &str) -> u64 {
    match unit {
        "seconds" => 1,
        "minutes" => 60,
        "hours" => HOUR_S,
        _ => DAY_S,
    }
}

fn validity(amount: Option<u64>, unit: Option<String>, is_refresh_token: bool) -> Answer<Validity> {
    let (default_unit, default_s, range): (_, _, RangeInclusive<u64>) =
        if is_refresh_token { ("days", 30 * DAY_S, HOUR_S..=3_650 * DAY_S) } else { ("hours", HOUR_S, 300..=DAY_S) };
    let (amount, unit_s) = (amount.filter(|amount| *amount > 0), unit_s(unit.as_deref().unwrap_or(default_unit)));
    let seconds = amount.map_or(default_s, |amount| amount.saturating_mul(unit_s));
    require(range.contains(&seconds), "Invalid range for token validity.")?;
    Ok(Validity { seconds, amount: amount.or(is_refresh_token.then_some(seconds / unit_s)), unit })
}

/// Validates a client's settings. The name may be empty. CreateUserPoolClient has the same members and a few more.
pub fn settings_of(pool: &UserPool, has_secret: bool, input: UpdateUserPoolClientRequest) -> Answer<ClientSettings> {
    let units = input.token_validity_units.unwrap_or_default();
    let settings = ClientSettings {
        name: input.client_name.unwrap_or_default(),
        access_token: validity(input.access_token_validity, units.access_token, false)?,
        id_token: validity(input.id_token_validity, units.id_token, false)?,
        refresh_token: validity(input.refresh_token_validity, units.refresh_token, true)?,
        read_attributes: input.read_attributes.unwrap_or_default(),
        write_attributes: input.write_attributes.unwrap_or_default(),
        auth_flows: input.explicit_auth_flows.unwrap_or_default(),
        identity_providers: input.supported_identity_providers.unwrap_or_default(),
        callback_urls: input.callback_urls.unwrap_or_default(),
        logout_urls: input.logout_urls.unwrap_or_default(),
        uses_oauth: input.allowed_o_auth_flows_user_pool_client.unwrap_or(false),
        oauth_flows: input.allowed_o_auth_flows.unwrap_or_default(),
        oauth_scopes: input.allowed_o_auth_scopes.unwrap_or_default(),
        hides_user_existence: input.prevent_user_existence_errors.as_deref() == Some("ENABLED"),
        allows_revocation: input.enable_token_revocation.unwrap_or(true),
        challenge_minutes: input.auth_session_validity.unwrap_or(3),
        rotation: (input.refresh_token_rotation)
            .map(|rotation| (rotation.feature == "ENABLED", rotation.retry_grace_period_seconds.unwrap_or(0))),
    };
    let flows = &settings.auth_flows;
    refuse([
        (settings.oauth_flows.iter().any(|flow| flow != "client_credentials"), "The hosted login (code or implicit)"),
        (settings.identity_providers.iter().any(|name| name != "COGNITO"), "Federation (SupportedIdentityProviders)"),
        (flows.iter().any(|flow| flow == "CUSTOM_AUTH_FLOW_ONLY"), "CUSTOM_AUTH_FLOW_ONLY"),
        (flows.iter().any(|flow| flow.contains("TOKEN_EXCHANGE")), "Token exchange"),
        (input.enable_propagate_additional_user_context_data == Some(true), "EnablePropagateAdditionalUserContextData"),
        (input.publish_secrets_in_aws_secrets_manager == Some(true), "PublishSecretsInAWSSecretsManager"),
    ])?;
    let current = flows.iter().filter(|flow| flow.starts_with("ALLOW_")).count();
    require(current == 0 || current == flows.len(), "ExplicitAuthFlows cannot mix names with and without ALLOW_.")?;
    let lists = [flows, &settings.read_attributes, &settings.write_attributes, &settings.identity_providers];
    require(lists.iter().all(|list| list.len() <= 100), "A list of a client can have at most 100 elements.")?;
    let mut attributes = settings.read_attributes.iter().chain(&settings.write_attributes);
    if let Some(name) = attributes.find(|name| pool.attribute(name).is_none()) {
        return Err(invalid(format!("Invalid read or write attribute: the user pool has no attribute {name}.")));
    }
    check_oauth(pool, has_secret, &settings).map(|()| settings)
}

fn check_oauth(pool: &UserPool, has_secret: bool, settings: &ClientSettings) -> Answer<()> {
    let is_standard = |scope: &String| STANDARD_SCOPES.contains(&scope.as_str());
    if let Some(scope) = settings.oauth_scopes.iter().find(|scope| !is_standard(scope) && !pool.has_scope(scope)) {
        return Err(errors::SCOPE_DOES_NOT_EXIST.response(format!("Invalid scope requested: {scope}")));
    }
    let has_own_scopes = !settings.oauth_scopes.is_empty() && !settings.oauth_scopes.iter().any(is_standard);
    if settings.allows_client_credentials() && !(has_secret && has_own_scopes) {
        let message = "The flow client_credentials needs a client secret, and only scopes of resource servers.";
        return Err(errors::INVALID_O_AUTH_FLOW.response(message));
    }
    Ok(())
}

pub(crate) fn describe(pool: &UserPool, client: &AppClient) -> UserPoolClientType {
    let settings = client.settings.clone();
    let rotation = settings.rotation.map(|(is_enabled, grace_s)| RefreshTokenRotationType {
        feature: if is_enabled { "ENABLED" } else { "DISABLED" }.to_owned(),
        retry_grace_period_seconds: Some(grace_s),
    });
    UserPoolClientType {
        user_pool_id: Some(pool.id.clone()),
        client_id: Some(client.id.clone()),
        client_name: Some(settings.name),
        client_secret: client.secret.clone().map(|secret| secret.0),
        creation_date: Some(Timestamp(client.created_ms)),
        last_modified_date: Some(Timestamp(client.modified_ms)),
        access_token_validity: settings.access_token.amount,
        id_token_validity: settings.id_token.amount,
        refresh_token_validity: settings.refresh_token.amount,
        token_validity_units: Some(TokenValidityUnitsType {
            access_token: settings.access_token.unit,
            id_token: settings.id_token.unit,
            refresh_token: settings.refresh_token.unit,
        }),
        read_attributes: unless_empty(settings.read_attributes),
        write_attributes: unless_empty(settings.write_attributes),
        explicit_auth_flows: unless_empty(settings.auth_flows),
        supported_identity_providers: unless_empty(settings.identity_providers),
        callback_urls: unless_empty(settings.callback_urls),
        logout_urls: unless_empty(settings.logout_urls),
        allowed_o_auth_flows_user_pool_client: Some(settings.uses_oauth),
        allowed_o_auth_flows: unless_empty(settings.oauth_flows),
        allowed_o_auth_scopes: unless_empty(settings.oauth_scopes),
        prevent_user_existence_errors: Some(if settings.hides_user_existence { "ENABLED" } else { "LEGACY" }.into()),
        enable_token_revocation: Some(settings.allows_revocation),
        enable_propagate_additional_user_context_data: Some(false),
        auth_session_validity: Some(settings.challenge_minutes),
        refresh_token_rotation: rotation,
        ..UserPoolClientType::default()
    }
}
