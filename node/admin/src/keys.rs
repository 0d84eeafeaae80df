//! Creates, lists and revokes access keys. Listing and revoking also cover the keys of IAM users.

use crate::audit;
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_catalog::{AccessKey, Catalog, Change, Secret};
use stator_cluster::{
    ChangeError, Node,
    admin::{CATALOG_TIMEOUT, RpcResult, change_error_status},
};
use stator_environment::Random;
use stator_iam::{
    EntityKind, Iam, IamChange, Update,
    replication::{OPERATOR_TOMBSTONE_BYTES_MAX, check_tombstones},
};
use stator_proto::admin::{CreateKeyReply, CreateKeyRequest, Key, key};
use std::sync::Arc;
use tonic::{Response, Status};

/// Access key ids imitate those of AWS: 20 characters, starting with a four-letter type prefix.
const ID_PREFIX: &str = "STTR";
const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const ID_RANDOM_LENGTH: usize = 16;
const SECRET_RANDOM_BYTES: usize = 30;

/// Maximum length of an access key's description, in characters.
const KEY_DESCRIPTION_MAX: usize = 256;

/// An access key id and its secret.
#[derive(Clone)]
pub struct KeyPair {
    pub id: String,
    pub secret: Secret<Arc<str>>,
}

impl KeyPair {
    /// Generates a key pair with 80 random bits in the id and 240 in the secret.
    pub fn generate(random: &dyn Random) -> KeyPair {
        let mut bytes = [0; ID_RANDOM_LENGTH];
        random.fill(&mut bytes);
        let characters = bytes.iter().map(|byte| char::from(ID_ALPHABET[usize::from(byte % 32)]));
        let id = ID_PREFIX.chars().chain(characters).collect();
        let mut bytes = [0; SECRET_RANDOM_BYTES];
        random.fill(&mut bytes);
        KeyPair { id, secret: Secret(STANDARD.encode(bytes).into()) }
    }

    /// Adds this access key to the catalog.
    pub async fn register(&self, node: &Node, description: String, is_root: bool) -> Result<(), ChangeError> {
        let change = Change::CreateAccessKey { id: self.id.clone(), secret: self.secret.clone(), description, is_root };
        node.change(change, node.deadline(CATALOG_TIMEOUT)).await.map(|_| ())
    }
}

pub(crate) async fn create(node: &Node, request: CreateKeyRequest) -> RpcResult<CreateKeyReply> {
    let CreateKeyRequest { description, root } = request;
    let pair = KeyPair::generate(&*node.environment().random);
    if description.chars().count() > KEY_DESCRIPTION_MAX {
        return Err(Status::invalid_argument(format!(
            "the description must not exceed {KEY_DESCRIPTION_MAX} characters"
        )));
    }
    check_tombstones(&node.catalog(), OPERATOR_TOMBSTONE_BYTES_MAX)
        .map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
    pair.register(node, description, root).await.map_err(|error| change_error_status(&error))?;
    // The key may have been adopted already.
    let key = list(&node.catalog()).into_iter().find(|key| key.access_key_id == pair.id);
    let mut reply = Response::new(CreateKeyReply { key, secret_access_key: pair.secret.0.to_string() });
    reply.extensions_mut().insert(audit::ResponseElements(serde_json::json!({ "accessKeyId": pair.id })));
    Ok(reply)
}

/// Returns the catalog's own keys and the keys of IAM users, ordered by id.
pub(crate) fn list(catalog: &Catalog) -> Vec<Key> {
    let mut keys: Vec<Key> = catalog.access_keys().iter().map(key_to_proto).collect();
    for user in catalog.section::<Iam>().list(EntityKind::User) {
        let name = &user.meta().name;
        keys.extend(user.keys().iter().map(|key| Key {
            access_key_id: key.id.clone(),
            status: if key.disabled { key::Status::Disabled } else { key::Status::Active }.into(),
            created_ms: key.created_ms,
            description: describe_user_key(name, &key.description),
            root: false,
        }));
    }
    keys.sort_by(|left, right| left.access_key_id.cmp(&right.access_key_id));
    keys
}

/// Puts the user first, because `stator regions remove` finds a copied key by the end of its description.
fn describe_user_key(user: &str, description: &str) -> String {
    // Replication writes this placeholder before the origin of a key without a description.
    match description.strip_prefix("no description, ").unwrap_or(description) {
        "" => format!("IAM user {user}"),
        description => format!("IAM user {user}, {description}"),
    }
}

/// Returns the change that disables an access key.
pub(crate) fn disable(catalog: &Catalog, id: String) -> Change {
    let update = Update::SetKeyDisabled { id: id.clone(), disabled: true };
    change_user_key(catalog, &id, update).unwrap_or(Change::SetAccessKeyDisabled { id, disabled: true })
}

/// Returns the change that deletes an access key. Its IAM user stays.
pub(crate) fn delete(catalog: &Catalog, id: String) -> Change {
    change_user_key(catalog, &id, Update::DeleteKey(id.clone())).unwrap_or(Change::DeleteAccessKey { id })
}

fn change_user_key(catalog: &Catalog, key_id: &str, update: Update) -> Option<Change> {
    let id = catalog.section::<Iam>().user_with_key(key_id)?.meta.id.clone();
    Some(IamChange::Update { id, update }.into())
}

fn key_to_proto(access_key: &AccessKey) -> Key {
    let status = if access_key.disabled { key::Status::Disabled } else { key::Status::Active };
    Key {
        access_key_id: access_key.id.clone(),
        status: status.into(),
        created_ms: access_key.created_ms,
        description: access_key.description.clone(),
        root: access_key.is_root,
    }
}
