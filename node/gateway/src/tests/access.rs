//! Tests of identities: users' keys, sessions, unsigned requests, and their audit events.

use super::*;
use stator_cluster::Tables;
use stator_iam::{
    Document, Entity, EntityKind, IamChange, Metadata, Policies, Update, User, UserKey,
    session::{ParentKey, Principal, Session, SessionKey},
    unique_id,
};
use std::collections::BTreeSet;

const ADA_KEY: &str = "AKIAADA0000000000000";
const BELL: &str = "arn:aws:bell:eu-central-1:000000000000:bell/front";
const OK: &str = "HTTP/1.1 200";
const DENIED: &str = "AccessDeniedException";
const UNRECOGNIZED: &str = "UnrecognizedClientException";

#[derive(Clone)]
struct Credentials {
    access_key: String,
    secret: String,
    token: Option<String>,
}

impl Credentials {
    /// Returns the request line and the headers of a signed request.
    fn sign(&self, target: &str, body: &str) -> String {
        let signer = Signer::new(self.access_key.as_str(), self.secret.as_str(), "eu-central-1");
        signed_head(&signer.with_session_token(self.token.as_deref()), target, body)
    }
}

fn now_ms() -> u64 {
    Environment::system().clock.wall_ms()
}

fn statement(effect: &str, action: &str, resource: &str) -> Value {
    json!({ "Effect": effect, "Action": action, "Resource": resource })
}

fn set_policy(statements: &[Value]) -> Update {
    let document = json!({ "Version": "2012-10-17", "Statement": statements }).to_string();
    Update::PutInlinePolicy("test".to_owned(), Document::new(&document))
}

#[track_caller]
fn assert_contains(response: &str, expected: &str) {
    assert!(response.contains(expected), "expected {expected}: {response}");
}

impl Fixture {
    /// Creates the user `ada`, who has no policies.
    fn create_user(&self) -> Credentials {
        let meta = Metadata::new(EntityKind::User, "000000000000", "/staff/", "ada", b"ada", 0);
        let (id, secret) = (ADA_KEY.to_owned(), Secret(SECRET.into()));
        let keys = vec![UserKey { id, secret, created_ms: 0, disabled: false, description: String::new() }];
        let user = User { meta, policies: Policies::default(), groups: BTreeSet::new(), keys };
        self.cluster.step_at(IamChange::Create(Entity::User(Arc::new(user))).into(), 0).unwrap();
        Credentials { access_key: ADA_KEY.to_owned(), secret: SECRET.to_owned(), token: None }
    }

    fn update_user(&self, update: Update) {
        self.cluster.step_at(IamChange::Update { id: unique_id(EntityKind::User, b"ada"), update }.into(), 0).unwrap();
    }

    /// Returns credentials like those that GetSessionToken gives to `ada`.
    fn issue_session(&self, expires_ms: u64, random: u128) -> Credentials {
        let catalog = self.cluster.catalog();
        let parent_key = ParentKey::of(&catalog, ADA_KEY);
        let session = Session { issued_ms: 0, expires_ms, parent_key, principal: Principal::KeyOwner };
        let issued = SessionKey::of(&catalog, now_ms()).unwrap().issue(&session, [random; 2]).unwrap();
        Credentials { access_key: issued.access_key, secret: issued.secret.0, token: Some(issued.token.0) }
    }

    async fn call_as(&self, credentials: &Credentials, target: &str, body: &str) -> String {
        self.send(&credentials.sign(target, body), body).await
    }

    async fn call_unsigned(&self, target: &str, body: &str) -> String {
        self.send(&format!("POST / HTTP/1.1\r\nx-amz-target: {target}"), body).await
    }
}

#[tokio::test]
async fn user_gets_only_what_the_current_policy_allows_and_the_decisions_are_audited() {
    let fixture = Fixture::start().await;
    let ada = fixture.create_user();
    let denied = fixture.call_as(&ada, "Bell.Ring", BODY).await;
    assert_contains(&denied, "because no identity-based policy allows the bell:Ring action");
    fixture.update_user(set_policy(&[statement("Allow", "bell:*", BELL)]));
    assert_contains(&fixture.call_as(&ada, "Bell.Ring", BODY).await, OK);
    assert_contains(&fixture.call_as(&ada, "Bell.Melt", BODY).await, "explicit deny in a resource-based policy");
    fixture.update_user(Update::SetKeyDisabled { id: ADA_KEY.to_owned(), disabled: true });
    assert_contains(&fixture.call_as(&ada, "Bell.Ring", BODY).await, UNRECOGNIZED);

    let events = fixture.events();
    for (event, is_allowed) in [(&events[0], false), (&events[1], true)] {
        let decision = json!({ "action": "bell:Ring", "resource": BELL, "allowed": is_allowed });
        assert_eq!(event["additionalEventData"], json!({ "authorizations": [decision] }));
    }
    let identity = json!({
        "type": "IAMUser", "principalId": unique_id(EntityKind::User, b"ada"), "userName": "ada",
        "arn": "arn:aws:iam::000000000000:user/staff/ada", "accountId": "000000000000", "accessKeyId": ADA_KEY,
    });
    assert_eq!(events[1]["userIdentity"], identity);
    assert_eq!(events[3]["userIdentity"], json!({ "type": "Unknown", "accessKeyId": ADA_KEY }));
}

#[tokio::test]
async fn refreshed_request_is_refused_after_a_revocation_that_the_node_has_missed() {
    let deny_all = set_policy(&[statement("Deny", "*", "*")]);
    for (update, error) in [(deny_all, DENIED), (Update::DeleteKey(ADA_KEY.to_owned()), UNRECOGNIZED)] {
        let fixture = Fixture::start().await;
        let ada = fixture.create_user();
        fixture.update_user(set_policy(&[statement("Allow", "*", "*")]));
        assert_contains(&fixture.call_as(&ada, "Bell.Grant", BODY).await, OK);
        fixture.cluster.freeze_catalog();
        fixture.update_user(update);
        assert_contains(&fixture.call_as(&ada, "Bell.Ring", BODY).await, OK);
        assert_contains(&fixture.call_as(&ada, "Bell.Grant", BODY).await, error);
    }
}

#[tokio::test]
async fn change_between_the_headers_and_the_body_applies_to_the_request() {
    let deny_all = set_policy(&[statement("Deny", "*", "*")]);
    for (update, error) in [(deny_all, DENIED), (Update::DeleteKey(ADA_KEY.to_owned()), UNRECOGNIZED)] {
        let fixture = Fixture::start().await;
        let head = fixture.create_user().sign("Bell.Ring", BODY);
        fixture.update_user(set_policy(&[statement("Allow", "*", "*")]));
        assert_contains(&fixture.send(&head, BODY).await, OK);

        let mut stream = TcpStream::connect(fixture.address).await.unwrap();
        let more = format!("host: h\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: {}", BODY.len());
        stream.write_all(format!("{head}\r\n{more}\r\n\r\n").as_bytes()).await.unwrap();
        // The server asks for the body only after it has checked the headers.
        let mut interim = [0; 12];
        stream.read_exact(&mut interim).await.unwrap();
        assert_eq!(&interim, b"HTTP/1.1 100");
        fixture.update_user(update);
        stream.write_all(BODY.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        assert_contains(&response, error);
    }
}

#[tokio::test]
async fn session_needs_its_own_token_and_ends_when_it_expires_or_its_key_is_deleted() {
    let fixture = Fixture::start().await;
    fixture.create_user();
    fixture.update_user(set_policy(&[statement("Allow", "*", "*")]));
    let [session, other] = [1, 2].map(|random| fixture.issue_session(now_ms() + 3_600_000, random));
    assert_contains(&fixture.call_as(&session, "Bell.Ring", BODY).await, OK);
    for token in [None, other.token] {
        assert_contains(
            &fixture.call_as(&Credentials { token, ..session.clone() }, "Bell.Ring", BODY).await,
            UNRECOGNIZED,
        );
    }
    assert_contains(&fixture.call_as(&session, "Bell.Ring", BODY).await, OK);
    assert_contains(&fixture.call_as(&fixture.issue_session(1, 3), "Bell.Ring", BODY).await, "ExpiredTokenException");
    fixture.update_user(Update::DeleteKey(ADA_KEY.to_owned()));
    assert_contains(&fixture.call_as(&session, "Bell.Ring", BODY).await, UNRECOGNIZED);

    let events = fixture.events();
    assert_eq!(events[0]["userIdentity"]["sessionContext"]["attributes"]["creationDate"], "1970-01-01T00:00:00Z");
    assert!(!json!(events).to_string().contains(&session.token.unwrap()));
}

/// Sends a request on an open connection, and returns the whole response as text.
async fn exchange(stream: &mut TcpStream, head: &str, body: &str) -> String {
    let request = format!("{head}\r\nhost: h\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    // Every response of the toy service ends with a JSON object.
    while !response.ends_with('}') {
        response.push(stream.read_u8().await.unwrap().into());
    }
    response
}

#[tokio::test]
async fn callers_that_share_a_connection_keep_their_own_secrets_tokens_and_permissions() {
    let fixture = Fixture::start().await;
    let ada = fixture.create_user();
    fixture.update_user(set_policy(&[statement("Allow", "bell:Ring", BELL)]));
    let root = Credentials { access_key: ACCESS_KEY.to_owned(), ..ada.clone() };
    let [session, other] = [1, 2].map(|random| fixture.issue_session(now_ms() + 3_600_000, random));
    let mut stream = TcpStream::connect(fixture.address).await.unwrap();
    for (credentials, target, expected) in [
        (&root, "Bell.Find", OK),
        (&ada, "Bell.Find", DENIED),
        (&ada, "Bell.Ring", OK),
        (&Credentials { secret: "wrong".to_owned(), ..ada.clone() }, "Bell.Ring", "InvalidSignatureException"),
        (&session, "Bell.Ring", OK),
        (&Credentials { token: other.token, ..session.clone() }, "Bell.Ring", UNRECOGNIZED),
        (&session, "Bell.Find", DENIED),
    ] {
        // The second request finds the first one's headers in the cache, if they were verified.
        for _ in 0..2 {
            assert_contains(&exchange(&mut stream, &credentials.sign(target, BODY), BODY).await, expected);
        }
    }
}

#[tokio::test]
async fn revocation_applies_to_the_next_request_on_an_open_connection() {
    let fixture = Fixture::start().await;
    let ada = fixture.create_user();
    let (allow, disable) = (
        || set_policy(&[statement("Allow", "*", "*")]),
        |disabled| Update::SetKeyDisabled { id: ADA_KEY.to_owned(), disabled },
    );
    let session = fixture.issue_session(now_ms() + 3_600_000, 1);
    for credentials in [&session, &ada] {
        let mut stream = TcpStream::connect(fixture.address).await.unwrap();
        let head = credentials.sign("Bell.Ring", BODY);
        for (update, expected) in [
            (allow(), OK),
            (set_policy(&[statement("Deny", "*", "*")]), DENIED),
            (allow(), OK),
            (disable(true), UNRECOGNIZED),
        ] {
            fixture.update_user(update);
            for _ in 0..2 {
                assert_contains(&exchange(&mut stream, &head, BODY).await, expected);
            }
        }
        fixture.update_user(disable(false));
    }
}

#[tokio::test]
async fn repeated_or_overlong_field_does_not_avoid_a_denial() {
    let fixture = Fixture::start().await;
    let ada = fixture.create_user();
    let [front, back] = [BELL.to_owned(), BELL.replace("front", "back")];
    let allow_front = [statement("Allow", "bell:Find", &front)];
    let deny_back = [statement("Allow", "bell:Find", "*"), statement("Deny", "bell:Find", &back)];
    for (statements, values, expected) in [
        (&allow_front[..], json!([front]), OK),
        (&allow_front[..], json!([front, back]), DENIED),
        (&allow_front[..], json!([front, 5, back]), DENIED),
        (&allow_front[..], json!([front, null]), DENIED),
        (&deny_back[..], json!([null, front]), OK),
        (&deny_back[..], json!([{}, back]), DENIED),
        (&deny_back[..], json!(["x".repeat(5_000)]), "ValidationException"),
    ] {
        fixture.update_user(set_policy(statements));
        let members: Vec<String> =
            values.as_array().unwrap().iter().map(|value| format!("\"BellName\":{value}")).collect();
        assert_contains(&fixture.call_as(&ada, "Bell.Find", &format!("{{{}}}", members.join(","))).await, expected);
    }
}

#[tokio::test]
async fn unsigned_request_succeeds_only_for_a_trusted_web_identity_and_stays_unauthenticated() {
    let fixture = Fixture::start().await;
    let mut stream = TcpStream::connect(fixture.address).await.unwrap();
    let assume = b"POST / HTTP/1.1\r\nhost: h\r\nx-amz-target: Bell.Assume\r\ncontent-length: 2\r\n\r\n{}";
    stream.write_all(assume).await.unwrap();
    let mut status = [0; OK.len()];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status[..], OK.as_bytes());
    assert_contains(&fixture.send("GET /metrics HTTP/1.1", "").await, "\nstator_gateway_connections 0\n");

    for target in ["Bell.Ring", "Bell.Find", "Bell.Forget", "Bell.Skip"] {
        assert_contains(&fixture.call_unsigned(target, BODY).await, "MissingAuthenticationTokenException");
    }
    let mut large = TcpStream::connect(fixture.address).await.unwrap();
    large
        .write_all(b"POST / HTTP/1.1\r\nhost: h\r\nx-amz-target: Bell.Assume\r\ncontent-length: 32769\r\n\r\n")
        .await
        .unwrap();
    large.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 413");

    let events = fixture.events();
    assert_eq!(events[0]["userIdentity"], json!({ "type": "WebIdentityUser", "identityProvider": PROVIDER }));
    assert_eq!(events[1]["userIdentity"], json!({ "type": "Unknown" }));
}
