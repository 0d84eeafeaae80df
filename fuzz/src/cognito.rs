//! The fuzz target for Cognito user pools.

use stator_aws::model::Input;
use stator_cognito_service::api::{
    clients,
    filter::Filter,
    generated::{CreateUserPoolRequest, UpdateUserPoolClientRequest, UpdateUserPoolRequest},
    pools,
};

/// Fuzzes the settings of pools and clients. The input is the body of one of their requests, or a filter of ListUsers.
pub fn request(input: &[u8]) {
    drop(Filter::parse(&String::from_utf8_lossy(input)));
    let settings = UpdateUserPoolRequest::parse(input).ok().and_then(|request| pools::settings_of(request).ok());
    let request = CreateUserPoolRequest::parse(input).ok();
    let pool = request.and_then(|request| pools::pool_of(request, settings.unwrap_or_default()).ok());
    if let Ok(request) = UpdateUserPoolClientRequest::parse(input)
        && let Ok(client) = clients::settings_of(&pool.unwrap_or_default(), true, request)
    {
        assert!(client.access_token.seconds <= 86_400, "a session's item must outlive its access tokens");
    }
}
