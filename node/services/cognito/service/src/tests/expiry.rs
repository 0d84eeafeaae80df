use super::*;
use stator_testkit_cluster::Fault;

const MINUTE_MS: i64 = 60_000;
const HOUR_MS: i64 = 60 * MINUTE_MS;
const DAY_MS: i64 = 24 * HOUR_MS;
const PASSWORD: &str = "Correct-horse-1";

/// Creates a pool, a client with the default lifetimes, and `ada` with a temporary password. Returns the client's id.
/// `rotation` is the `Feature` of the client's `RefreshTokenRotation`.
async fn invite(fixture: &Fixture, rotation: &str) -> String {
    let pool = &fixture.call("CreateUserPool", json!({"PoolName": "shop"})).await.unwrap()["UserPool"]["Id"];
    let user = json!({"UserPoolId": pool, "Username": "ada", "TemporaryPassword": PASSWORD});
    fixture.call("AdminCreateUser", user).await.unwrap();
    let client = json!({
        "UserPoolId": pool, "ClientName": "web", "ExplicitAuthFlows": ["USER_PASSWORD_AUTH"],
        "RefreshTokenRotation": {"Feature": rotation, "RetryGracePeriodSeconds": 0},
    });
    let created = fixture.call("CreateUserPoolClient", client).await.unwrap();
    created["UserPoolClient"]["ClientId"].as_str().unwrap().to_owned()
}

/// Signs in with the temporary password, and returns the request that answers the challenge.
async fn new_password_request(fixture: &Fixture, client: &str) -> Value {
    let session = &fixture.call("InitiateAuth", sign_in(client, PASSWORD)).await.unwrap()["Session"];
    let responses = json!({"USERNAME": "ada", "NEW_PASSWORD": PASSWORD});
    json!({
        "ClientId": client, "ChallengeName": "NEW_PASSWORD_REQUIRED", "Session": session,
        "ChallengeResponses": responses,
    })
}

#[tokio::test]
async fn challenges_expire_after_three_minutes_and_a_temporary_password_after_a_week() {
    let fixture = Fixture::new();
    let client = invite(&fixture, "DISABLED").await;
    let new_password = new_password_request(&fixture, &client).await;
    let parameters = json!({"USERNAME": "ada", "SRP_A": "2"});
    let start = json!({"ClientId": client, "AuthFlow": "USER_SRP_AUTH", "AuthParameters": parameters});
    let block = &fixture.call("InitiateAuth", start).await.unwrap()["ChallengeParameters"]["SECRET_BLOCK"];
    let responses = json!({
        "USERNAME": "ada", "TIMESTAMP": "now", "PASSWORD_CLAIM_SECRET_BLOCK": block, "PASSWORD_CLAIM_SIGNATURE": "AAAA",
    });
    let srp = json!({"ClientId": client, "ChallengeName": "PASSWORD_VERIFIER", "ChallengeResponses": responses});

    fixture.clock.set_ahead(7 * DAY_MS);
    assert_fails(fixture.call("InitiateAuth", sign_in(&client, PASSWORD)).await, "Temporary password has expired");
    fixture.clock.set_ahead(7 * DAY_MS - 1);
    fixture.call("InitiateAuth", sign_in(&client, PASSWORD)).await.unwrap();

    fixture.clock.set_ahead(3 * MINUTE_MS);
    for request in [&srp, &new_password] {
        assert_fails(fixture.call("RespondToAuthChallenge", request.clone()).await, "session is expired");
    }
    fixture.clock.set_ahead(3 * MINUTE_MS - 1);
    assert_fails(fixture.call("RespondToAuthChallenge", srp).await, "Incorrect username or password");
    fixture.call("RespondToAuthChallenge", new_password).await.unwrap();
}

#[tokio::test]
async fn access_token_expires_after_an_hour_and_a_refresh_token_after_30_days() {
    let fixture = Fixture::new();
    let client = invite(&fixture, "DISABLED").await;
    let first = fixture.call("RespondToAuthChallenge", new_password_request(&fixture, &client).await).await.unwrap();
    let get_user = async |response: &Value| {
        fixture.call("GetUser", json!({"AccessToken": response["AuthenticationResult"]["AccessToken"]})).await
    };
    let refresh = json!({"ClientId": client, "RefreshToken": first["AuthenticationResult"]["RefreshToken"]});

    fixture.clock.set_ahead(HOUR_MS - 1);
    get_user(&first).await.unwrap();
    fixture.clock.set_ahead(HOUR_MS);
    assert_fails(get_user(&first).await, "Access Token has expired");

    fixture.clock.set_ahead(30 * DAY_MS - 1);
    let last = fixture.call("GetTokensFromRefreshToken", refresh.clone()).await.unwrap();
    fixture.clock.set_ahead(30 * DAY_MS);
    assert_fails(fixture.call("GetTokensFromRefreshToken", refresh).await, "Refresh Token has expired");
    get_user(&last).await.unwrap();
}

#[tokio::test]
async fn rotation_that_took_effect_but_failed_can_be_retried_once_after_an_outage_of_a_day() {
    let fixture = Fixture::new();
    let client = invite(&fixture, "ENABLED").await;
    let first = fixture.call("RespondToAuthChallenge", new_password_request(&fixture, &client).await).await.unwrap();
    let refresh = async |response: &Value| {
        let request = json!({"ClientId": client, "RefreshToken": response["AuthenticationResult"]["RefreshToken"]});
        fixture.call("GetTokensFromRefreshToken", request).await
    };
    fixture.cluster.fault.send_replace(Fault::LoseWriteReplies);
    assert_fails(refresh(&first).await, "Internal");

    fixture.cluster.fault.send_replace(Fault::None);
    fixture.clock.set_ahead(DAY_MS);
    let second = refresh(&first).await.unwrap();
    assert_fails(refresh(&first).await, "reuse detected");
    refresh(&second).await.unwrap();
}
