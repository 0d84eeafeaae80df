//! Sessions. A sign-in starts one, and its refresh token and access tokens are valid only while its item exists.
//!
//! A refresh token is the session's id and 32 secret bytes, in base64url. Only a hash of it is stored.

use crate::{
    api::{
        Answer,
        generated::{AuthenticationResultType, errors},
        not_authorized,
    },
    keys,
    operations::Context,
    secrets,
    store::{self, Row},
    tokens,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::{Deserialize, Serialize};
use stator_aws::ErrorResponse;
use stator_cognito_model::{
    state::{AppClient, SESSIONS},
    users::User,
};
use stator_item::Uuid;
use stator_mutants::Mutant;

/// The longest life of an access token, which may be issued just before the refresh token expires.
const ACCESS_TOKEN_MS_MAX: u64 = 86_400_000;

stator_format::first_version!(1, Session => "session of a user");

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Session {
    /// The `origin_jti` of the session's tokens.
    pub id: u128,
    pub started_ms: u64,
    expires_ms: u64,
    client_id: String,
    username: String,
    sub: String,
    /// The user's count at the start.
    sign_outs: u64,
    digest: [u8; 32],
    /// The digest of the token that the last rotation replaced, and the end of its validity.
    previous: Option<([u8; 32], u64)>,
}

fn key(origin_jti: impl std::fmt::Display) -> String {
    format!("s/{origin_jti}")
}

fn token_text(id: u128, secret: [u8; 32]) -> String {
    URL_SAFE_NO_PAD.encode([&id.to_be_bytes()[..], &secret].concat())
}

fn digest(cx: &Context<'_>, token: &str) -> [u8; 32] {
    secrets::digest(&cx.pool, "refresh token", token.as_bytes())
}

fn invalid_refresh_token() -> ErrorResponse {
    not_authorized("Invalid Refresh Token")
}

async fn write(cx: &Context<'_>, row: &mut Row<Session>, session: Session) -> Answer<bool> {
    let expires_ms = session.expires_ms + ACCESS_TOKEN_MS_MAX;
    row.record = Some(session);
    row.write(cx, Some(expires_ms)).await
}

/// Starts a session for a user who has been authenticated. `source` is as for [`tokens::issue`].
pub(crate) async fn start(
    cx: &Context<'_>,
    client: &AppClient,
    user: &User,
    source: &str,
) -> Answer<AuthenticationResultType> {
    let id = Uuid::random(cx.cognito.environment.random.next_u128()).0;
    let token = token_text(id, cx.cognito.random());
    let session = Session {
        id,
        started_ms: cx.now_ms(),
        expires_ms: cx.now_ms() + client.settings.refresh_token.seconds * 1_000,
        client_id: client.id.clone(),
        username: user.username.clone(),
        sub: user.sub.clone(),
        sign_outs: user.sign_outs,
        digest: digest(cx, &token),
        previous: None,
    };
    let tokens = tokens::issue(cx, (client, user), &session, source).await?;
    write(cx, &mut Row::absent(SESSIONS, key(Uuid(id))), session).await?;
    cx.cognito.metrics.sign_ins.inc();
    Ok(AuthenticationResultType { refresh_token: Some(token), ..tokens })
}

/// Returns the session whose current or previous refresh token this is.
async fn find(cx: &Context<'_>, token: &str) -> Answer<Option<(Row<Session>, Session)>> {
    let id = URL_SAFE_NO_PAD.decode(token).ok().and_then(|bytes| bytes.first_chunk().copied().map(u128::from_be_bytes));
    let Some(id) = id else { return Ok(None) };
    let (row, given) = match Row::<Session>::read(cx, SESSIONS, key(Uuid(id))).await {
        Err(_) if stator_mutants::is(Mutant::UnreadableSessionIsMissing) => return Ok(None),
        row => (row?, digest(cx, token)),
    };
    let has_token = |session: &Session| {
        let is_previous = session.previous.is_some_and(|(previous, _)| secrets::is_equal(previous, given));
        is_previous || secrets::is_equal(session.digest, given)
    };
    Ok(row.record.clone().filter(has_token).map(|session| (row, session)))
}

/// Returns the session's user, unless the user has been deleted, disabled or signed out. `kind` names the token.
async fn user_of(cx: &Context<'_>, session: &Session, kind: &str) -> Answer<User> {
    match store::get(cx, &session.username).await?.filter(|user| user.sub == session.sub) {
        Some(user) if user.is_disabled => Err(not_authorized("User is disabled.")),
        Some(user) if user.sign_outs == session.sign_outs => Ok(user),
        _ => Err(not_authorized(format!("{kind} Token has been revoked"))),
    }
}

/// Exchanges a refresh token for new tokens. `check_client` gets the session's user.
pub(crate) async fn refresh(
    cx: &Context<'_>,
    client: &AppClient,
    token: &str,
    check_client: impl Fn(&User) -> Answer<()>,
) -> Answer<AuthenticationResultType> {
    let (deadline, received_ms) = (cx.cognito.deadline(), cx.now_ms());
    loop {
        let found = find(cx, token).await?.filter(|(_, session)| session.client_id == client.id);
        let (mut row, session) = found.ok_or_else(invalid_refresh_token)?;
        if received_ms >= session.expires_ms {
            return Err(not_authorized("Refresh Token has expired"));
        }
        let user = user_of(cx, &session, "Refresh").await?;
        check_client(&user)?;
        let is_current = secrets::is_equal(session.digest, digest(cx, token));
        if !is_current && session.previous.is_none_or(|(_, end_ms)| received_ms >= end_ms) {
            return Err(errors::REFRESH_TOKEN_REUSE.response("Refresh token reuse detected"));
        }
        let mut tokens = tokens::issue(cx, (client, &user), &session, "TokenGeneration_RefreshTokens").await?;
        // The successor is derived from the token, so that a retry gets the same one.
        let next = token_text(session.id, secrets::digest(&cx.pool, "next refresh token", token.as_bytes()));
        let grace_s = client.settings.rotation_grace_s();
        if let Some(grace_s) = grace_s {
            let previous = |end_ms| Some((digest(cx, token), end_ms));
            // If this request fails, the client has only the replaced token, however long the outage lasts.
            let rotated = Session { digest: digest(cx, &next), previous: previous(session.expires_ms), ..session };
            if is_current && !write(cx, &mut row, rotated.clone()).await? {
                store::pause(cx, deadline).await?;
                continue;
            }
            // Nothing can fail the request any more, so the grace period starts.
            let end_ms = cx.now_ms() + grace_s * 1_000;
            if row.record.as_ref().and_then(|stored| stored.previous).is_some_and(|(_, stored_ms)| stored_ms > end_ms) {
                drop(write(cx, &mut row, Session { previous: previous(end_ms), ..rotated }).await);
            }
        }
        tokens.refresh_token = (grace_s.is_some() || !is_current).then_some(next);
        cx.cognito.metrics.refreshes.inc();
        return Ok(tokens);
    }
}

/// Ends the session of a refresh token. As in RFC 7009, an unknown token is no error.
pub(crate) async fn revoke(cx: &Context<'_>, client: &AppClient, token: &str) -> Answer<()> {
    let deadline = cx.cognito.deadline();
    while let Some((row, session)) = find(cx, token).await? {
        if session.client_id != client.id {
            return Err(errors::UNAUTHORIZED.response("The token belongs to another client."));
        }
        if row.delete(cx).await? {
            break;
        }
        store::pause(cx, deadline).await?;
    }
    Ok(())
}

/// Returns the id of the client that an access token names, without verifying the token.
pub(crate) fn client_id_of(token: &str) -> Option<String> {
    keys::unverified_claims(token)?["client_id"].as_str().map(str::to_owned)
}

/// Returns the user of an access token. Fails with `NotAuthorizedException` unless it is valid for the context's pool.
pub(crate) async fn authenticate(cx: &Context<'_>, token: &str) -> Answer<User> {
    let pool = keys::wait(cx.cognito, &cx.pool).await?;
    let claims = keys::unverified_claims(token).filter(|_| keys::is_signed(&pool.keys.access_token, token));
    let claims = claims.ok_or_else(|| not_authorized("Invalid Access Token"))?;
    if claims["exp"].as_u64().is_none_or(|expires_s| cx.now_ms() / 1_000 >= expires_s) {
        return Err(not_authorized("Access Token has expired"));
    }
    let has_scope = claims["scope"].as_str().unwrap_or_default().split(' ').any(|one| one == tokens::ACCOUNT_SCOPE);
    let origin_jti = claims["origin_jti"].as_str().filter(|_| has_scope);
    let origin_jti = origin_jti.ok_or_else(|| not_authorized("Access Token does not have required scopes"))?;
    let session = Row::<Session>::read(cx, SESSIONS, key(origin_jti)).await?.record;
    user_of(cx, &session.ok_or_else(|| not_authorized("Access Token has been revoked"))?, "Access").await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_of_a_session_and_its_refresh_token_are_stable() {
        let session = Session {
            id: 2,
            started_ms: 3,
            expires_ms: 4,
            client_id: "c".into(),
            username: "u".into(),
            sub: "s".into(),
            sign_outs: 5,
            digest: [6; 32],
            previous: Some(([7; 32], 8)),
        };
        let bytes = [&[1, 2, 3, 4, 1, b'c', 1, b'u', 1, b's', 5][..], &[6; 32], &[1], &[7; 32], &[8]];
        assert_eq!(stator_format::encode(&session, 0), bytes.concat());
        assert_eq!(key(Uuid(1)), "s/00000000-0000-0000-0000-000000000001");
        assert_eq!(token_text(1, [2; 32]), "AAAAAAAAAAAAAAAAAAAAAQICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgIC");
    }
}
