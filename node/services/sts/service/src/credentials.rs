//! Issues the temporary credentials that STS operations return.

use crate::api::generated::{Credentials, errors::PACKED_POLICY_TOO_LARGE};
use serde_json::json;
use stator_aws::{Error, model::Timestamp, query::QueryError};
use stator_gateway::Call;
use stator_iam::session::{ParentKey, Principal, Session, SessionKey, TOKEN_BYTES_MAX, TokenTooLarge};

/// New credentials, and the size of their token.
pub struct Issued {
    pub credentials: Credentials,
    pub token_bytes: u64,
    /// The token's size in percent of [`TOKEN_BYTES_MAX`].
    pub token_percent: u64,
}

/// Issues credentials that are valid for `seconds`.
///
/// # Errors
/// `PackedPolicyTooLarge` if the session does not fit in a token.
pub fn issue(
    call: &Call<'_>,
    principal: Principal,
    parent_key: Option<ParentKey>,
    seconds: u64,
) -> Result<Issued, QueryError> {
    let environment = &call.gateway.environment;
    let issued_ms = environment.clock.wall_ms();
    // AWS reports the expiration in whole seconds.
    let session = Session { issued_ms, expires_ms: (issued_ms / 1_000 + seconds) * 1_000, parent_key, principal };
    let key = SessionKey::of(&call.gateway.tables.catalog(), issued_ms).ok_or_else(Error::unavailable)?;
    let random = [environment.random.next_u128(), environment.random.next_u128()];
    let issued = key.issue(&session, random).map_err(|TokenTooLarge(bytes)| {
        QueryError(PACKED_POLICY_TOO_LARGE.response(format!(
            "The session policies and tags consume {}% of the allotted space. Use fewer or shorter ones.",
            percent(bytes)
        )))
    })?;
    call.trail.set_response(json!({ "credentials": { "accessKeyId": issued.access_key } }));
    let bytes = issued.token.0.len();
    let credentials = Credentials {
        access_key_id: issued.access_key,
        expiration: Timestamp(session.expires_ms),
        secret_access_key: issued.secret.0,
        session_token: issued.token.0,
    };
    Ok(Issued { credentials, token_bytes: bytes as u64, token_percent: percent(bytes) })
}

/// Returns the long-term key that signed the request, or from which the request's session descends. Returns `None` if
/// there is none, as for a function or a web identity.
pub fn parent_key(call: &Call<'_>) -> Result<Option<ParentKey>, Error> {
    if let Some(session) = call.session() {
        return Ok(session.parent_key.clone());
    }
    match call.caller().filter(|_| !call.may_be_session()) {
        // The key may have been deleted or deactivated after the signature was verified.
        Some(caller) => {
            ParentKey::of(&call.gateway.tables.catalog(), &caller.access_key).ok_or(Error::UnrecognizedClient).map(Some)
        }
        None => Ok(None),
    }
}

fn percent(token_bytes: usize) -> u64 {
    token_bytes.div_ceil(TOKEN_BYTES_MAX / 100) as u64
}
