//! The sign-in flows and their challenges, and the operations on refresh tokens.
//!
//! The state of a challenge is encrypted and given to the client, so that any node can finish it.

use super::{Context, Request, check_enabled, check_secret_hash, no_client, passwords, sign_up::find_or_migrate};
use crate::{
    api::{
        Answer,
        attributes::{self, Writer},
        clients::allows_flow,
        generated::*,
        invalid, not_authorized, require, unsupported,
    },
    secrets, sessions, srp,
    store::{self, Row},
    triggers::Event,
};
use base64::{Engine, engine::general_purpose::STANDARD};
use serde::{Deserialize, Serialize};
use serde_json::json;
use stator_aws::ErrorResponse;
use stator_cognito_model::{
    state::{AppClient, SESSIONS},
    users::{Attributes, Status, User},
};
use stator_item::Uuid;
use stator_mutants::Mutant;
use std::{collections::BTreeMap, sync::Arc};

const PASSWORD_VERIFIER: &str = "PASSWORD_VERIFIER";
const NEW_PASSWORD_REQUIRED: &str = "NEW_PASSWORD_REQUIRED";
const ATTRIBUTE_PREFIX: &str = "userAttributes.";
/// How long a used challenge is remembered after its end, because the nodes' clocks differ.
const USED_CHALLENGE_MS: u64 = 3_600_000;

stator_format::first_version!(1, Challenge => "challenge of a sign-in");

#[derive(Serialize, Deserialize)]
struct Challenge {
    client_id: String,
    username: String,
    /// The salt of the user's password, so that a new password or user ends the challenge.
    salt: [u8; 16],
    sign_outs: u64,
    expires_ms: u64,
    /// SRP's `b`, `A` and `B`.
    exchange: Option<([u8; 32], Vec<u8>, Vec<u8>)>,
}

/// A call of InitiateAuth or RespondToAuthChallenge, or of their forms for administrators.
pub(crate) struct SignIn<'a> {
    cx: Context<'a>,
    client: Arc<AppClient>,
    /// `AuthParameters` or `ChallengeResponses`.
    parameters: BTreeMap<String, String>,
}

pub(crate) async fn initiate(request: Request<'_>, input: InitiateAuthRequest) -> Answer<InitiateAuthResponse> {
    require(!input.auth_flow.starts_with("ADMIN_"), "Initiate Auth method not supported.")?;
    let (cx, client) = request.with_client(&input.client_id, input.client_metadata).await?;
    SignIn { cx, client, parameters: input.auth_parameters.unwrap_or_default() }.initiate(&input.auth_flow).await
}

pub(crate) async fn respond(
    request: Request<'_>,
    input: RespondToAuthChallengeRequest,
) -> Answer<InitiateAuthResponse> {
    let (cx, client) = request.with_client(&input.client_id, input.client_metadata).await?;
    let sign_in = SignIn { cx, client, parameters: input.challenge_responses.unwrap_or_default() };
    sign_in.respond(&input.challenge_name, input.session).await
}

pub(crate) async fn admin_initiate(cx: Context<'_>, input: AdminInitiateAuthRequest) -> Answer<InitiateAuthResponse> {
    require(input.auth_flow != "USER_PASSWORD_AUTH", "Initiate Auth method not supported.")?;
    let cx = Context { metadata: input.client_metadata, ..cx };
    SignIn::of_admin(cx, &input.client_id, input.auth_parameters)?.initiate(&input.auth_flow).await
}

pub(crate) async fn admin_respond(
    cx: Context<'_>,
    input: AdminRespondToAuthChallengeRequest,
) -> Answer<InitiateAuthResponse> {
    let cx = Context { metadata: input.client_metadata, ..cx };
    let sign_in = SignIn::of_admin(cx, &input.client_id, input.challenge_responses)?;
    sign_in.respond(&input.challenge_name, input.session).await
}

fn has_secret(client: &AppClient, given: Option<String>) -> bool {
    client.secret.as_ref().is_none_or(|secret| secrets::is_equal(&secret.0, given.unwrap_or_default()))
}

pub(crate) async fn get_tokens(
    request: Request<'_>,
    input: GetTokensFromRefreshTokenRequest,
) -> Answer<GetTokensFromRefreshTokenResponse> {
    let (cx, client) = &request.with_client(&input.client_id, input.client_metadata).await?;
    if !has_secret(client, input.client_secret) {
        return Err(not_authorized(format!("Unable to verify the secret of client {}", client.id)));
    }
    let is_allowed = client.settings.rotation_grace_s().is_some() || allows_flow(client, "REFRESH_TOKEN_AUTH");
    require(is_allowed, "REFRESH_TOKEN_AUTH flow not enabled for this client")?;
    let tokens = sessions::refresh(cx, client, &input.refresh_token, |_| Ok(())).await?;
    Ok(GetTokensFromRefreshTokenResponse { authentication_result: Some(tokens) })
}

pub(crate) async fn revoke(request: Request<'_>, input: RevokeTokenRequest) -> Answer<()> {
    let found = request.find_client(&input.client_id).await?;
    let found = found.filter(|(_, client)| has_secret(client, input.client_secret));
    let (cx, client) = &found.ok_or_else(|| errors::UNAUTHORIZED.response("The client's id or secret is wrong."))?;
    if !client.settings.allows_revocation {
        return Err(errors::UNSUPPORTED_OPERATION.response("The client does not have EnableTokenRevocation."));
    }
    if input.token.contains('.') {
        return Err(errors::UNSUPPORTED_TOKEN_TYPE.response("Only a refresh token can be revoked."));
    }
    sessions::revoke(cx, client, &input.token).await
}

fn invalid_session() -> ErrorResponse {
    not_authorized("Invalid session for the user.")
}

fn with_tokens(tokens: AuthenticationResultType) -> InitiateAuthResponse {
    let challenge_parameters = Some(BTreeMap::new());
    InitiateAuthResponse { authentication_result: Some(tokens), challenge_parameters, ..Default::default() }
}

fn with_challenge<const N: usize>(name: &str, parameters: [(&str, String); N]) -> InitiateAuthResponse {
    let challenge_parameters = Some(parameters.map(|(name, value)| (name.to_owned(), value)).into());
    InitiateAuthResponse { challenge_name: Some(name.to_owned()), challenge_parameters, ..Default::default() }
}

impl<'a> SignIn<'a> {
    fn of_admin(cx: Context<'a>, client_id: &str, parameters: Option<BTreeMap<String, String>>) -> Answer<SignIn<'a>> {
        let client = cx.pool.clients.get(client_id).ok_or_else(|| no_client(client_id))?.clone();
        let cx = Context { client: Some(client.clone()), ..cx };
        Ok(SignIn { cx, client, parameters: parameters.unwrap_or_default() })
    }

    fn parameter(&self, name: &str) -> Answer<&str> {
        let value = self.parameters.get(name).filter(|value| !value.is_empty());
        value.map(String::as_str).ok_or_else(|| invalid(format!("Missing required parameter {name}")))
    }

    fn check_secret_hash(&self, username: &str) -> Answer<()> {
        check_secret_hash(&self.client, username, self.parameters.get("SECRET_HASH"))
    }

    async fn initiate(mut self, flow: &str) -> Answer<InitiateAuthResponse> {
        let flow = match flow {
            "REFRESH_TOKEN" => "REFRESH_TOKEN_AUTH",
            "ADMIN_NO_SRP_AUTH" => "ADMIN_USER_PASSWORD_AUTH",
            "CUSTOM_AUTH" | "USER_AUTH" => return Err(unsupported(&format!("The flow {flow}"))),
            flow => flow,
        };
        require(allows_flow(&self.client, flow), &format!("{flow} flow not enabled for this client"))?;
        if flow == "REFRESH_TOKEN_AUTH" {
            self.cx.metadata = None;
            return self.refresh().await;
        }
        let name = self.parameter("USERNAME")?.to_owned();
        require(name.chars().count() <= 128, "USERNAME has at most 128 characters.")?;
        self.check_secret_hash(&name)?;
        if flow == "USER_SRP_AUTH" {
            return self.start_srp(&name).await;
        }
        let password = self.parameter("PASSWORD")?.to_owned();
        let user = self.cx.report_missing(find_or_migrate(&self.cx, &name, Some(&password)).await?)?;
        self.pre_authentication(&name, user.as_ref()).await?;
        let user = passwords::verify(&self.cx, user.as_ref(), &password).await?;
        // As at AWS, the later triggers do not get the metadata of InitiateAuth.
        self.cx.metadata = None;
        self.continue_after_password(&user).await
    }

    async fn refresh(&self) -> Answer<InitiateAuthResponse> {
        if self.client.settings.rotation_grace_s().is_some() {
            let message = "This API does not support refresh token rotation: use GetTokensFromRefreshToken.";
            return Err(errors::UNSUPPORTED_OPERATION.response(message));
        }
        let check = |user: &User| self.check_secret_hash(&user.username).or_else(|_| self.check_secret_hash(&user.sub));
        sessions::refresh(&self.cx, &self.client, self.parameter("REFRESH_TOKEN")?, check).await.map(with_tokens)
    }

    async fn pre_authentication(&self, name: &str, user: Option<&User>) -> Answer<()> {
        let source = "PreAuthentication_Authentication";
        let missing = Event { source, username: name, request: json!({"userAttributes": {}}), response: json!({}) };
        let mut event = user.map_or(missing, |user| Event::about(source, user));
        event.request["validationData"] = json!(self.cx.metadata);
        if self.cx.hides_user_existence() {
            event.request["userNotFound"] = json!(user.is_none());
        }
        event.invoke(&self.cx, &self.cx.pool.settings.triggers.pre_authentication).await.map(drop)
    }

    fn challenge_for(&self, user: &User) -> Challenge {
        Challenge {
            client_id: self.client.id.clone(),
            username: user.username.clone(),
            salt: user.password.salt,
            sign_outs: user.sign_outs,
            expires_ms: self.cx.now_ms() + self.client.settings.challenge_minutes * 60_000,
            exchange: None,
        }
    }

    fn seal(&self, name: &str, challenge: &Challenge) -> Answer<String> {
        let encoded = stator_format::encode(challenge, 1_024);
        Ok(STANDARD.encode(secrets::seal(self.cx.cognito, &self.cx.pool, name, encoded)?))
    }

    fn open(&self, name: &str, sealed: &[u8]) -> Answer<Challenge> {
        let opened = secrets::open(&self.cx.pool, name, sealed).and_then(|bytes| stator_format::decode(&bytes).ok());
        let challenge = opened.filter(|it: &Challenge| it.client_id == self.client.id).ok_or_else(invalid_session)?;
        if self.cx.now_ms() >= challenge.expires_ms {
            return Err(not_authorized("Invalid session for the user, session is expired."));
        }
        Ok(challenge)
    }

    /// Returns a user whose id and salt stand in for those of a missing one. As for a real user, they are the same in
    /// every call, also in one that names the user by that id.
    fn simulated_user(&self, name: &str) -> User {
        let (pool, names) = (&self.cx.pool, self.cx.pool.names);
        let derived =
            |label, name: &str| *secrets::digest(pool, label, name.as_bytes()).first_chunk().unwrap_or(&[0; 16]);
        let mut user = User { username: names.normalize(name), ..User::default() };
        if (names.email_is_username || names.email_is_alias) && attributes::is_email(name) {
            user.username = Uuid::random(u128::from_be_bytes(derived("simulated id", &user.username))).to_string();
        }
        user.password.salt = passwords::as_salt(derived("simulated salt", &user.username));
        user
    }

    async fn start_srp(&self, name: &str) -> Answer<InitiateAuthResponse> {
        let cx = &self.cx;
        let client_public = srp::parse_public(self.parameter("SRP_A")?).ok_or_else(|| invalid("SRP_A is invalid."))?;
        let user = cx.report_missing(store::find(cx, name).await?)?;
        self.pre_authentication(name, user.as_ref()).await?;
        let (verifier, private) = (passwords::verifier(cx, user.as_ref())?, cx.cognito.random());
        let public = cx.cognito.threads.run(&cx.pool.id, move || srp::server_public(&verifier, &private)).await?;
        let user = user.unwrap_or_else(|| self.simulated_user(name));
        let public_text = hex::encode(&public).trim_start_matches('0').to_owned();
        let challenge = Challenge { exchange: Some((private, client_public, public)), ..self.challenge_for(&user) };
        let parameters = [
            ("SALT", hex::encode(user.password.salt)),
            ("SECRET_BLOCK", self.seal(PASSWORD_VERIFIER, &challenge)?),
            ("SRP_B", public_text),
            ("USERNAME", user.username.clone()),
            ("USER_ID_FOR_SRP", user.username),
        ];
        Ok(with_challenge(PASSWORD_VERIFIER, parameters))
    }

    async fn respond(&self, challenge_name: &str, session: Option<String>) -> Answer<InitiateAuthResponse> {
        self.check_secret_hash(self.parameter("USERNAME")?)?;
        match challenge_name {
            PASSWORD_VERIFIER => self.finish_srp().await,
            NEW_PASSWORD_REQUIRED => self.set_new_password(&session.unwrap_or_default()).await,
            other => Err(unsupported(&format!("The challenge {other}"))),
        }
    }

    async fn finish_srp(&self) -> Answer<InitiateAuthResponse> {
        let (cx, timestamp) = (&self.cx, self.parameter("TIMESTAMP")?);
        let given = STANDARD.decode(self.parameter("PASSWORD_CLAIM_SIGNATURE")?).unwrap_or_default();
        let block = STANDARD.decode(self.parameter("PASSWORD_CLAIM_SECRET_BLOCK")?).unwrap_or_default();
        let Challenge { username, salt, expires_ms, exchange, .. } = self.open(PASSWORD_VERIFIER, &block)?;
        let (private, client, server) = exchange.ok_or_else(invalid_session)?;
        let user = store::get(cx, &username).await?.filter(|user| user.password.salt == salt);
        let verifier = passwords::verifier(cx, user.as_ref())?;
        let derive = move || srp::session_key(&verifier, &private, &client, &server);
        let key = cx.cognito.threads.run(&cx.pool.id, derive).await?;
        let expected = secrets::hmac(&key, &[&srp::identity(&cx.pool.id, &username), &block, timestamp.as_bytes()]);
        let id = hex::encode(secrets::digest(&cx.pool, "used challenge", &private));
        let mut used = Row::<Challenge>::absent(SESSIONS, format!("c/{id}"));
        if !used.write(cx, Some(expires_ms + USED_CHALLENGE_MS)).await?
            && !stator_mutants::is(Mutant::AcceptUsedChallenge)
        {
            return Err(invalid_session());
        }
        let (user, is_correct) = (user.ok_or_else(passwords::incorrect)?, secrets::is_equal(expected, given));
        let user = passwords::record_attempt(cx, &user, is_correct).await?;
        self.continue_after_password(&user).await
    }

    async fn continue_after_password(&self, user: &User) -> Answer<InitiateAuthResponse> {
        check_enabled(user)?;
        match user.status {
            Status::Confirmed => self.start_session(user, "TokenGeneration_Authentication").await,
            Status::Unconfirmed => Err(errors::USER_NOT_CONFIRMED.response("User is not confirmed.")),
            Status::ResetRequired => {
                Err(errors::PASSWORD_RESET_REQUIRED.response("Password reset required for the user"))
            }
            Status::ForceChangePassword
                if user.password.expires_ms.is_some_and(|end_ms| self.cx.now_ms() >= end_ms) =>
            {
                Err(not_authorized("Temporary password has expired and must be reset by an administrator."))
            }
            Status::ForceChangePassword => {
                let required = attributes::missing(&self.cx.pool, user).map(|name| format!("{ATTRIBUTE_PREFIX}{name}"));
                let known = attributes::readable(&self.client, user).filter(|(name, _)| *name != "sub");
                let parameters = [
                    ("USER_ID_FOR_SRP", user.username.clone()),
                    ("requiredAttributes", json!(Vec::from_iter(required)).to_string()),
                    ("userAttributes", json!(BTreeMap::from_iter(known)).to_string()),
                ];
                let session = Some(self.seal(NEW_PASSWORD_REQUIRED, &self.challenge_for(user))?);
                Ok(InitiateAuthResponse { session, ..with_challenge(NEW_PASSWORD_REQUIRED, parameters) })
            }
        }
    }

    /// The challenge works once, because the new password has another salt.
    async fn set_new_password(&self, session: &str) -> Answer<InitiateAuthResponse> {
        let (cx, sealed) = (&self.cx, STANDARD.decode(session).unwrap_or_default());
        let challenge = self.open(NEW_PASSWORD_REQUIRED, &sealed)?;
        let user = store::get(cx, &challenge.username).await?.ok_or_else(invalid_session)?;
        let password = passwords::permanent(cx, &user.username, self.parameter("NEW_PASSWORD")?).await?;
        let attribute = |(name, value): (&String, &String)| {
            name.strip_prefix(ATTRIBUTE_PREFIX).map(|name| (name.to_owned(), value.clone()))
        };
        let given: Attributes = self.parameters.iter().filter_map(attribute).collect();
        let change = |user: &mut User| {
            let expected = (challenge.salt, challenge.sign_outs, Status::ForceChangePassword);
            if (user.password.salt, user.sign_outs, user.status) != expected {
                return Err(invalid_session());
            }
            let unverified = attributes::set(&cx.pool, user, &given, Writer::User(&self.client), false)?;
            // The pool has kept the verified address, and this challenge sends no code to the new one.
            if unverified.is_some() && unverified.as_deref() != user.email() {
                return Err(not_authorized("Cannot modify an already provided email"));
            }
            attributes::check_required(&cx.pool, user)?;
            passwords::set(cx, user, &password);
            Ok(())
        };
        let (user, ()) = store::update(cx, &user, change).await?;
        self.start_session(&user, "TokenGeneration_NewPasswordChallenge").await
    }

    async fn start_session(&self, user: &User, source: &str) -> Answer<InitiateAuthResponse> {
        let mut event = Event::about("PostAuthentication_Authentication", user);
        event.request["newDeviceUsed"] = json!(false);
        event.invoke(&self.cx, &self.cx.pool.settings.triggers.post_authentication).await?;
        sessions::start(&self.cx, &self.client, user, source).await.map(with_tokens)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoding_of_a_challenge_is_stable() {
        let (client_id, username, exchange) = ("c".into(), "u".into(), Some(([5; 32], vec![6], vec![7])));
        let challenge = Challenge { client_id, username, salt: [2; 16], sign_outs: 3, expires_ms: 4, exchange };
        let bytes = [&[1, 1, b'c', 1, b'u'][..], &[2; 16], &[3, 4, 1], &[5; 32], &[1, 6, 1, 7]];
        assert_eq!(stator_format::encode(&challenge, 0), bytes.concat());
    }
}
