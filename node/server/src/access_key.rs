//! New access keys, and the first one of a cluster.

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

/// As long as AWS's, and as AWS's it begins with four letters that say what it is.
const ID_BEGINS: &str = "STTR";
const ID_LETTERS: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
const ID_RANDOM_LENGTH: usize = 16;
const SECRET_RANDOM_BYTES: usize = 30;

/// Its name in the data directory.
const ROOT_FILE: &str = "root-access-key";
const ROOT_DESCRIPTION: &str = "made by the first start";
const CREATE_MAX: Duration = Duration::from_secs(10);

/// A key and its secret.
#[derive(Clone)]
pub struct KeyPair {
    pub id: String,
    pub secret: Secret<Arc<str>>,
}

impl KeyPair {
    /// A new one: 80 random bits of id, 240 of secret.
    pub fn generate(random: &dyn Random) -> KeyPair {
        let mut bytes = [0; ID_RANDOM_LENGTH];
        random.fill(&mut bytes);
        let letters = bytes.iter().map(|byte| char::from(ID_LETTERS[usize::from(byte % 32)]));
        let id = ID_BEGINS.chars().chain(letters).collect();
        let mut bytes = [0; SECRET_RANDOM_BYTES];
        random.fill(&mut bytes);
        KeyPair { id, secret: Secret(STANDARD.encode(bytes).into()) }
    }
}

/// Where the root key is.
pub enum RootKey {
    /// The cluster has its keys already.
    NotNeeded,
    /// The operator has chosen it.
    Given,
    /// Made now; to be shown once.
    Shown(KeyPair),
    /// Made now, and written to this file.
    Written(PathBuf),
}

/// Gives a cluster without any access key its first one. A new one is for the terminal; without one, what is printed is kept as a log,
/// which others may read: then it goes into a file in `data`, as the lines that `shell` makes of it.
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
                "--root-access-key is ignored: the cluster has its access keys already; {} makes another one",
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
                RootKey::Shown(pair.clone())
            } else {
                // Before the cluster takes it: a key that nobody knows would be of no use.
                let path = data.join(ROOT_FILE);
                let written = identity::replace(&path, format!("{}\n", shell(&pair)).as_bytes());
                written.map_err(ServerError::io(format!("write {}", path.display())))?;
                RootKey::Written(path)
            };
            (pair, root)
        }
    };
    create(node, &pair, ROOT_DESCRIPTION.to_owned(), true).await?;
    Ok(root)
}

/// Has the catalog take a key in.
pub async fn create(node: &Node, pair: &KeyPair, description: String, is_root: bool) -> Result<(), ChangeError> {
    let change = Change::CreateAccessKey { id: pair.id.clone(), secret: pair.secret.clone(), description, is_root };
    node.change(change, node.deadline(CREATE_MAX)).await.map(|_| ())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::secret::access_key_id;
    use stator_environment::SystemRandom;

    #[test]
    fn keys_look_like_those_of_aws_and_differ() {
        let (one, two) = (KeyPair::generate(&SystemRandom), KeyPair::generate(&SystemRandom));
        assert_eq!((one.id.len(), one.secret.0.len()), (20, 40));
        assert!(access_key_id(&one.id).is_ok() && one.id != two.id && one.secret != two.secret);
    }
}
