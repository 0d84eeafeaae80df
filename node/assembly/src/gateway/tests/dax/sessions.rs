//! Tests of IAM users and their temporary credentials on DAX connections, which sign only once.

use super::{DaxServer, EMPTY_REPLY, GET, NOT_AUTHORIZED, SECRET, authorization, change};
use serde_json::json;
use stator_catalog::Secret;
use stator_cluster::Tables;
use stator_dax_model::protocol::write_text;
use stator_environment::{Clock, SystemClock};
use stator_gateway::Settings;
use stator_iam::{
    Document, Entity, EntityKind, IamChange, Metadata, Policies, Update, User, UserKey,
    session::{ParentKey, Principal, Session, SessionKey},
    unique_id,
};
use std::{collections::BTreeSet, sync::Arc};

const ADA_KEY: &str = "AKIAADA0000000000000";
const ACCESS_DENIED: &[u8] = b"\x84\x04\x18\x25\x18\x26\x18\x2a";

async fn create_user(server: &DaxServer) {
    stator_iam::register();
    let meta = Metadata::new(EntityKind::User, "000000000000", "/", "ada", b"ada", 0);
    let (id, secret) = (ADA_KEY.to_owned(), Secret(SECRET.into()));
    let keys = vec![UserKey { id, secret, created_ms: 0, disabled: false, description: String::new() }];
    let user = User { meta, policies: Policies::default(), groups: BTreeSet::new(), keys };
    change(&server.edge, IamChange::Create(Entity::User(Arc::new(user))).into()).await;
}

async fn update_user(server: &DaxServer, update: Update) {
    change(&server.edge, IamChange::Update { id: unique_id(EntityKind::User, b"ada"), update }.into()).await;
}

/// Returns the `AuthorizeConnection` message for a new session of the user.
fn session_authorization(server: &DaxServer, expires_ms: u64) -> Vec<u8> {
    let (catalog, now_ms) = (server.edge.cluster.catalog(), SystemClock.wall_ms());
    let parent_key = ParentKey::of(&catalog, ADA_KEY);
    let session = Session { issued_ms: 0, expires_ms, parent_key, principal: Principal::KeyOwner };
    let key = SessionKey::of(&catalog, now_ms).expect("the cluster should be bootstrapped");
    let issued = key.issue(&session, [expires_ms.into(); 2]).expect("the token should be small");
    let mut message = authorization(&issued.access_key, &issued.secret.0, now_ms);
    // Replace the last two arguments, which are the session token and the user agent.
    message.truncate(message.len() - 2);
    write_text(&issued.token.0, &mut message);
    message.push(0xf6);
    message
}

#[tokio::test]
async fn changed_policy_and_revoked_session_take_effect_on_an_open_connection() {
    let server = DaxServer::start(Settings::default()).await;
    create_user(&server).await;
    let mut client = server.connect().await;
    client.send(&session_authorization(&server, 1)).await;
    assert!(client.ask(GET).await.starts_with(NOT_AUTHORIZED), "an expired session should be refused");

    client.send(&session_authorization(&server, SystemClock.wall_ms() + 3_600_000)).await;
    assert!(client.ask(GET).await.starts_with(ACCESS_DENIED));
    let statement = json!({ "Effect": "Allow", "Action": ["dax:GetItem", "dynamodb:GetItem"], "Resource": "*" });
    let document = Document::new(&json!({ "Version": "2012-10-17", "Statement": statement }).to_string());
    update_user(&server, Update::PutInlinePolicy("read".to_owned(), document)).await;
    assert_eq!(client.ask(GET).await, EMPTY_REPLY);
    update_user(&server, Update::DeleteInlinePolicy("read".to_owned())).await;
    assert!(client.ask(GET).await.starts_with(ACCESS_DENIED));
    update_user(&server, Update::DeleteKey(ADA_KEY.to_owned())).await;
    assert!(client.ask(GET).await.starts_with(NOT_AUTHORIZED));
}
