//! Generates access keys, including the root key of a new cluster.

use crate::{error::ServerError, identity, logging, show};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_catalog::{Change, Secret};
use stator_cluster::{ChangeError, Node};
use stator_environment::Random;
use std::{
    io::{self, IsTerminal},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// Access key ids imitate those of AWS: 20 characters, starting with a four-letter type prefix.
const ID_PREFIX: &str = "STTR";
const ID_ALPHABET: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const ID_RANDOM_LENGTH: usize = 16;
const SECRET_RANDOM_BYTES: usize = 30;

/// Name of the file in the data directory that receives the root access key.
const ROOT_FILE: &str = "root-access-key";
const ROOT_DESCRIPTION: &str = "created at first start";
const CREATE_TIMEOUT: Duration = Duration::from_secs(10);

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
        let letters = bytes.iter().map(|byte| char::from(ID_ALPHABET[usize::from(byte % 32)]));
        let id = ID_PREFIX.chars().chain(letters).collect();
        let mut bytes = [0; SECRET_RANDOM_BYTES];
        random.fill(&mut bytes);
        KeyPair { id, secret: Secret(STANDARD.encode(bytes).into()) }
    }
}

/// How the operator gets the root access key.
pub enum RootKey {
    /// No root key was created, because the cluster already has access keys or authentication is off.
    NotNeeded,
    /// The operator supplied the root key.
    Given,
    /// The root key was just generated and must be printed once.
    Generated(KeyPair),
    /// The root key was just generated and written to this file.
    Written(PathBuf),
}

/// Creates the root access key if the cluster has no access keys.
///
/// A generated key is returned for printing only if the output is a terminal and logs are not JSON. Otherwise the
/// output may end up in logs that others can read, so the key is written to a file in `data`, formatted by `shell`.
pub async fn ensure_root(
    node: &Node,
    random: &dyn Random,
    given: Option<KeyPair>,
    data: &Path,
    shell: impl Fn(&KeyPair) -> String,
) -> Result<RootKey, ServerError> {
    let catalog = node.catalog();
    if catalog.access_keys().iter().len() > 0 {
        if let Some(given) = given.filter(|given| catalog.access_keys().get(&given.id).is_none()) {
            tracing::warn!(
                id = given.id,
                "--root-access-key is ignored because the cluster already has access keys; to create another, run {}",
                show::command("keys create", data)
            );
        }
        return Ok(RootKey::NotNeeded);
    }
    let (pair, root) = match given {
        Some(given) => (given, RootKey::Given),
        None => {
            let pair = KeyPair::generate(random);
            let root = if io::stdout().is_terminal() && !logging::is_json() {
                RootKey::Generated(pair.clone())
            } else {
                // Write the file before adding the key to the catalog, so that a crash cannot leave a root key that is
                // unknown to the operator.
                let path = data.join(ROOT_FILE);
                let written = identity::replace(&path, format!("{}\n", shell(&pair)).as_bytes());
                written.map_err(ServerError::io(format!("cannot write {}", path.display())))?;
                RootKey::Written(path)
            };
            (pair, root)
        }
    };
    create(node, &pair, ROOT_DESCRIPTION.to_owned(), true).await?;
    Ok(root)
}

/// Adds an access key to the catalog.
pub async fn create(node: &Node, pair: &KeyPair, description: String, is_root: bool) -> Result<(), ChangeError> {
    let change = Change::CreateAccessKey { id: pair.id.clone(), secret: pair.secret.clone(), description, is_root };
    node.change(change, node.deadline(CREATE_TIMEOUT)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::secret::access_key_id;
    use stator_environment::SystemRandom;

    #[test]
    fn generated_keys_have_aws_format_and_are_unique() {
        let (one, two) = (KeyPair::generate(&SystemRandom), KeyPair::generate(&SystemRandom));
        assert_eq!((one.id.len(), one.secret.0.len()), (20, 40));
        assert!(access_key_id(&one.id).is_ok() && one.id != two.id && one.secret != two.secret);
    }
}
