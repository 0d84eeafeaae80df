//! The workload `user-pools`: users sign up, sign in, refresh their tokens and sign out, and a few others compete for
//! aliases. Each code and challenge is sent several times at once.

mod srp;

use crate::{
    client::POLLS_MAX,
    cluster::Cluster,
    events::api::{Api, Request},
    side_workloads::run_during_and_after,
};
use futures::future::{try_join, try_join_all};
use serde_json::{Value as Json, json};
use stator_workloads::client::Failure;
use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    sync::Arc,
    time::Duration,
};
use tokio::time::sleep;

pub const NAME: &str = "user-pools";

const CLIENTS: usize = 2;
const PASSWORD: &str = "Correct-horse-1";
/// The users who compete for aliases. They sort first, so that one atomic read lists them.
const COMPETITORS: [&str; 3] = ["competitor-1", "competitor-2", "competitor-3"];
const ALIASES: u64 = 4;
const EXPIRED_CODE: &str = "ExpiredCodeException";
const NOT_AUTHORIZED: &str = "NotAuthorizedException";
const TOKEN_REUSE: &str = "RefreshTokenReuseException";

enum Outcome {
    Succeeded(Json),
    /// The response is one of the expected errors.
    Refused,
    /// The node is down, or has reported an outage or overload. The request may have taken effect.
    Failed,
    NoResponse,
}

/// The reason why a client does not continue with its user.
enum Stop {
    Violation(String),
    /// A correct cluster has left the user without a valid code or token.
    Abandoned,
}

/// Returns the violation, if there is one.
fn violation_of<T>(result: Result<T, Stop>) -> Result<(), String> {
    if let Err(Stop::Violation(violation)) = result { Err(violation) } else { Ok(()) }
}

/// Makes the nodes that start from now on serve user pools.
pub(crate) fn enable(cluster: &Cluster) {
    cluster.world.services.lock().has_user_pools = true;
}

pub(crate) struct UserPools {
    pub api: Api,
    /// Whether all clocks are correct. Otherwise codes and tokens may expire early.
    is_time_steady: bool,
    /// Set when fault injection has ended.
    is_over: Cell<bool>,
    /// The ids of the pool and of its client.
    ids: OnceCell<(String, String)>,
    last_user: Cell<u64>,
    /// The tokens of the sessions whose end was acknowledged.
    ended: RefCell<Vec<Json>>,
}

impl UserPools {
    pub fn new(cluster: &Arc<Cluster>, is_time_steady: bool) -> UserPools {
        let (is_over, ids, last_user, ended) = Default::default();
        UserPools { api: Api::new(cluster.clone()), is_time_steady, is_over, ids, last_user, ended }
    }

    /// Creates the pool, runs the clients until `faults` completes, and checks the sessions and aliases once more.
    pub async fn run_during(&self, faults: impl Future<Output = Result<(), String>>) -> Result<(), String> {
        let clients = async {
            try_join(try_join_all((0..CLIENTS).map(|_| self.run_users())), self.run_competitors()).await?;
            // A whole life without faults shows that the pool has recovered, and that the checks are reached.
            while self.ended.borrow().is_empty() {
                violation_of(self.run_user().await)?;
            }
            for tokens in self.ended.take() {
                violation_of(self.check_ended(&tokens).await)?;
            }
            violation_of(self.check_aliases_resolve().await)
        };
        let work = async {
            self.prepare().await?;
            run_during_and_after(&self.api.cluster, faults, &self.is_over, clients).await
        };
        work.await.map_err(|error| format!("{NAME}: {error}"))
    }

    async fn prepare(&self) -> Result<(), String> {
        let text = |id: &Json| id.as_str().unwrap_or_default().to_owned();
        let pool = json!({
            "PoolName": "users", "AliasAttributes": ["email", "preferred_username"],
            "AutoVerifiedAttributes": ["email"],
        });
        let pool = text(&self.api.retry(&Request::Cognito("CreateUserPool", pool)).await?["UserPool"]["Id"]);
        let client = json!({
            "UserPoolId": pool, "ClientName": "web", "RefreshTokenValidity": 3_650,
            "ExplicitAuthFlows": ["ALLOW_USER_SRP_AUTH", "ALLOW_USER_PASSWORD_AUTH"],
            "RefreshTokenRotation": {"Feature": "ENABLED", "RetryGracePeriodSeconds": 0},
        });
        let client = self.api.retry(&Request::Cognito("CreateUserPoolClient", client)).await?;
        self.ids.get_or_init(|| (pool, text(&client["UserPoolClient"]["ClientId"])));
        for name in COMPETITORS {
            let user = json!({"UserPoolId": self.pool(), "Username": name, "MessageAction": "SUPPRESS"});
            violation_of(self.retry("AdminCreateUser", user, &["UsernameExistsException"]).await)?;
        }
        Ok(())
    }

    fn pool(&self) -> &str {
        self.ids.get().map_or("", |(pool, _)| pool)
    }

    fn client(&self) -> &str {
        self.ids.get().map_or("", |(_, client)| client)
    }

    fn random_below(&self, end: u64) -> u64 {
        self.api.cluster.world.with_rng(|rng| rng.below(end))
    }

    async fn pause(&self, ms_max: u64) {
        sleep(Duration::from_millis(self.random_below(ms_max))).await;
    }

    /// `errors` are the names of the errors that a correct cluster may return.
    async fn send(&self, operation: &'static str, body: Json, errors: &[&str]) -> Result<Outcome, Stop> {
        let response = match self.api.call(Request::Cognito(operation, body).to_http()).await {
            Ok(response) => response,
            Err(Failure::Definite(_)) => return Ok(Outcome::Failed),
            Err(_) => return Ok(Outcome::NoResponse),
        };
        let body: Json = serde_json::from_slice(response.body()).unwrap_or_default();
        let is = |error: &str| body["__type"].as_str().is_some_and(|name| name.ends_with(error));
        match response.status().as_u16() {
            200 => Ok(Outcome::Succeeded(body)),
            500.. => Ok(Outcome::Failed),
            _ if is("TooManyRequestsException") || is("ThrottlingException") => Ok(Outcome::Failed),
            _ if is(EXPIRED_CODE) && errors.contains(&EXPIRED_CODE) => Ok(Outcome::Refused),
            _ if !self.is_time_steady && body.to_string().to_lowercase().contains("expired") => Err(Stop::Abandoned),
            _ if errors.iter().any(|error| is(error)) => Ok(Outcome::Refused),
            _ => Err(Stop::Violation(format!("{operation} was refused: {body}"))),
        }
    }

    /// Repeats a request until it succeeds or is refused. Returns the response of a success.
    async fn retry(&self, operation: &'static str, body: Json, errors: &[&str]) -> Result<Option<Json>, Stop> {
        for _ in 0..POLLS_MAX {
            match self.send(operation, body.clone(), errors).await? {
                Outcome::Succeeded(response) => return Ok(Some(response)),
                Outcome::Refused => return Ok(None),
                Outcome::Failed | Outcome::NoResponse => {}
            }
        }
        Err(Stop::Violation(format!("{operation} failed {POLLS_MAX} times")))
    }

    /// Sends a code or a challenge twice at once, until it is refused with `error`. Returns the response of its only
    /// success, or `None` if that may have been lost.
    async fn use_once(&self, operation: &'static str, body: Json, error: &str) -> Result<Option<Json>, Stop> {
        let (mut success, mut is_refused, mut has_failed) = (None, false, false);
        let send = async || {
            self.pause(10).await;
            self.send(operation, body.clone(), &[error]).await
        };
        while !is_refused {
            for outcome in try_join_all([send(), send()]).await? {
                match outcome {
                    Outcome::Succeeded(_) if success.is_some() => {
                        return Err(Stop::Violation(format!("{operation} succeeded twice with one code or challenge")));
                    }
                    Outcome::Succeeded(response) => success = Some(response),
                    Outcome::Refused => is_refused = true,
                    Outcome::Failed | Outcome::NoResponse => has_failed = true,
                }
            }
        }
        match success {
            None if !has_failed && self.is_time_steady => {
                Err(Stop::Violation(format!("{operation} refused an unused code or challenge")))
            }
            success => Ok(success),
        }
    }

    /// Sends a request that mails a code to `email`, and returns the code. It is not repeated, because a late attempt
    /// would replace the code.
    async fn request_code(&self, operation: &'static str, mut body: Json, email: &str) -> Result<Option<String>, Stop> {
        body["UserAttributes"] = json!([{"Name": "email", "Value": email}]);
        let Outcome::Succeeded(_) = self.send(operation, body, &[]).await? else { return Ok(None) };
        let mail = self.api.cluster.world.mails.lock().remove(email);
        let mail = mail.ok_or_else(|| Stop::Violation(format!("{operation} sent no mail to {email}")))?;
        Ok(Some(mail.chars().filter(char::is_ascii_digit).collect()))
    }

    async fn run_users(&self) -> Result<(), String> {
        while !self.is_over.get() {
            violation_of(self.run_user().await)?;
        }
        Ok(())
    }

    async fn run_user(&self) -> Result<(), Stop> {
        self.last_user.update(|last| last + 1);
        let name = format!("user-{}", self.last_user.get());
        let (first_email, second_email) = (format!("{name}@example.com"), format!("{name}@example.org"));
        let sign_up = json!({"ClientId": self.client(), "Username": name, "Password": PASSWORD});
        let code = self.request_code("SignUp", sign_up, &first_email).await?.ok_or(Stop::Abandoned)?;
        let confirmation = json!({"ClientId": self.client(), "Username": name, "ConfirmationCode": code});
        self.use_once("ConfirmSignUp", confirmation, NOT_AUTHORIZED).await?;
        let mut tokens = self.sign_in(&first_email).await?;
        let update = json!({"AccessToken": tokens["AccessToken"]});
        if let Some(code) = self.request_code("UpdateUserAttributes", update, &second_email).await? {
            let verification = json!({"AccessToken": tokens["AccessToken"], "AttributeName": "email", "Code": code});
            self.use_once("VerifyUserAttribute", verification, EXPIRED_CODE).await?;
        }
        for _ in 0..3 {
            self.pause(600).await;
            tokens = self.refresh(&tokens).await?;
        }
        self.sign_out(tokens).await
    }

    async fn sign_in(&self, name: &str) -> Result<Json, Stop> {
        let request =
            |flow, parameters| json!({"ClientId": self.client(), "AuthFlow": flow, "AuthParameters": parameters});
        loop {
            let response = if self.random_below(3) == 0 {
                let request = request("USER_PASSWORD_AUTH", json!({"USERNAME": name, "PASSWORD": PASSWORD}));
                self.retry("InitiateAuth", request, &[]).await?
            } else {
                let request = request("USER_SRP_AUTH", json!({"USERNAME": name, "SRP_A": srp::CLIENT_PUBLIC}));
                let challenge = self.retry("InitiateAuth", request, &[]).await?.unwrap_or_default();
                let responses = srp::respond(self.pool(), PASSWORD, &challenge["ChallengeParameters"]);
                let response = json!({
                    "ClientId": self.client(), "ChallengeName": "PASSWORD_VERIFIER", "ChallengeResponses": responses,
                });
                self.use_once("RespondToAuthChallenge", response, NOT_AUTHORIZED).await?
            };
            if let Some(mut response) = response {
                return Ok(response["AuthenticationResult"].take());
            }
        }
    }

    fn refresh_request(&self, tokens: &Json) -> Json {
        json!({"ClientId": self.client(), "RefreshToken": tokens["RefreshToken"]})
    }

    /// Rotates a valid refresh token. Only a lost response may use it up.
    async fn refresh(&self, tokens: &Json) -> Result<Json, Stop> {
        let mut errors: &[&str] = if self.is_time_steady { &[] } else { &[TOKEN_REUSE] };
        loop {
            match self.send("GetTokensFromRefreshToken", self.refresh_request(tokens), errors).await? {
                Outcome::Succeeded(mut response) => return Ok(response["AuthenticationResult"].take()),
                Outcome::Refused => return Err(Stop::Abandoned),
                Outcome::NoResponse => errors = &[TOKEN_REUSE],
                Outcome::Failed => {}
            }
        }
    }

    /// Ends a session during another request that writes the same item.
    async fn sign_out(&self, tokens: Json) -> Result<(), Stop> {
        let (access, errors) = (&tokens["AccessToken"], &[NOT_AUTHORIZED]);
        let (ending, competing) = if self.random_below(2) == 0 {
            let update = json!({"AccessToken": access, "UserAttributes": [{"Name": "name", "Value": "Ada"}]});
            (("GlobalSignOut", json!({"AccessToken": access})), ("UpdateUserAttributes", update))
        } else {
            let revocation = json!({"ClientId": self.client(), "Token": tokens["RefreshToken"]});
            (("RevokeToken", revocation), ("GetTokensFromRefreshToken", self.refresh_request(&tokens)))
        };
        // A repeated GlobalSignOut is refused if an earlier attempt has taken effect.
        let competing = self.send(competing.0, competing.1, errors);
        let sessions = match try_join(self.retry(ending.0, ending.1, errors), competing).await? {
            (_, Outcome::Succeeded(other)) => [Some(tokens), other.get("AuthenticationResult").cloned()],
            _ => [Some(tokens), None],
        };
        for tokens in sessions.into_iter().flatten() {
            self.check_ended(&tokens).await?;
            self.ended.borrow_mut().push(tokens);
        }
        Ok(())
    }

    async fn check_ended(&self, tokens: &Json) -> Result<(), Stop> {
        let get_user = json!({"AccessToken": tokens["AccessToken"]});
        for (operation, body) in [("GetTokensFromRefreshToken", self.refresh_request(tokens)), ("GetUser", get_user)] {
            if self.retry(operation, body, &[NOT_AUTHORIZED]).await?.is_some() {
                return Err(Stop::Violation(format!("{operation} succeeded after an acknowledged sign-out")));
            }
        }
        Ok(())
    }

    /// In each round, every competitor takes the same alias or gives its own up.
    async fn run_competitors(&self) -> Result<(), String> {
        while !self.is_over.get() {
            let alias = format!("alias-{}", self.random_below(ALIASES));
            let change = async |name: &str| {
                self.pause(15).await;
                let value = if self.random_below(4) == 0 { "" } else { &alias };
                let attributes = json!([{"Name": "preferred_username", "Value": value}]);
                let update = json!({"UserPoolId": self.pool(), "Username": name, "UserAttributes": attributes});
                violation_of(self.send("AdminUpdateUserAttributes", update, &["AliasExistsException"]).await)
            };
            try_join_all(COMPETITORS.map(&change)).await?;
            violation_of(self.owners().await)?;
            self.pause(250).await;
        }
        Ok(())
    }

    /// Returns the user of each alias. Fails if one has two.
    async fn owners(&self) -> Result<BTreeMap<String, Json>, Stop> {
        let request = json!({"UserPoolId": self.pool(), "Limit": COMPETITORS.len()});
        let (listing, mut owners) = (self.retry("ListUsers", request, &[]).await?.unwrap_or_default(), BTreeMap::new());
        for user in listing["Users"].as_array().into_iter().flatten() {
            let mut attributes = user["Attributes"].as_array().into_iter().flatten();
            let alias = attributes.find(|it| it["Name"] == "preferred_username").and_then(|it| it["Value"].as_str());
            if let Some(alias) = alias
                && let Some(other) = owners.insert(alias.to_owned(), user["Username"].clone())
            {
                return Err(Stop::Violation(format!("{alias} belongs to {other} and to {}", user["Username"])));
            }
        }
        Ok(owners)
    }

    async fn check_aliases_resolve(&self) -> Result<(), Stop> {
        for (alias, owner) in self.owners().await? {
            let request = json!({"UserPoolId": self.pool(), "Username": alias});
            let found = self.retry("AdminGetUser", request, &["UserNotFoundException"]).await?.unwrap_or_default();
            // A change with an unknown outcome may have moved the alias meanwhile.
            if found["Username"] != owner && self.owners().await?.get(&alias) == Some(&owner) {
                return Err(Stop::Violation(format!("{alias} belongs to {owner}, but finds {}", found["Username"])));
            }
        }
        Ok(())
    }
}
