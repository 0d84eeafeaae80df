//! Creates the root access key of a new cluster, and that of `stator dev --enforce-policies`.

use crate::{encryption::files, error::ServerError, logging};
use stator_admin::KeyPair;
use stator_catalog::{AccessKey, Change};
use stator_cluster::{
    Node,
    admin::{CATALOG_TIMEOUT, text},
};
use stator_encryption::Encryption;
use stator_environment::Random;
use stator_iam::{EntityKind, Iam};
use stator_storage::replace_file;
use std::{
    fs,
    io::{self, IsTerminal},
    path::{Path, PathBuf},
};

/// Name of the file in the data directory that receives the root access key.
pub const ROOT_FILE: &str = "root-access-key";
/// An empty file that `stator dev` leaves in a data directory without a root key. It tells such a directory from one
/// whose root key an operator has deleted.
const ROOT_PENDING_FILE: &str = "root-key-pending";
const ROOT_DESCRIPTION: &str = "created at first start";
/// Identifies a root key of `stator dev`. It is stored in data directories, so it must not change.
const DEVELOPMENT_DESCRIPTION: &str = "created by stator dev";

/// How the operator gets the root access key.
pub enum RootKey {
    /// No root key was created, because the cluster already has access keys or authentication is off.
    NotNeeded,
    /// The operator supplied the root key.
    Given,
    /// The root key must be printed, because it was just generated or belongs to `stator dev`.
    Generated(KeyPair),
    /// The root key was just generated and written to this file.
    Written(PathBuf),
    /// The root key was just generated and written to an encrypted file.
    Encrypted,
}

/// Creates the root access key if the cluster has no access keys, or if it comes from `stator dev` and has no root key
/// of `stator start`.
///
/// A generated key is returned for printing only if the output is a terminal and logs are not JSON. Otherwise the
/// output may end up in logs that others can read, so the key is written to a file in `data`, formatted by `shell`.
pub async fn ensure_root(
    node: &Node,
    random: &dyn Random,
    given: Option<KeyPair>,
    (data, encryption): (&Path, &Encryption),
    shell: impl Fn(&KeyPair) -> String,
) -> Result<RootKey, ServerError> {
    let catalog = node.catalog();
    // Count the users' keys too. Otherwise a root key that an operator has deleted would return with the next start.
    let users_have_keys = catalog.section::<Iam>().list(EntityKind::User).any(|user| !user.keys().is_empty());
    let roots = || catalog.access_keys().iter().filter(|key| key.is_root);
    let is_from_development =
        roots().all(is_development_root) && (roots().next().is_some() || data.join(ROOT_PENDING_FILE).exists());
    if !is_from_development && (catalog.access_keys().iter().len() > 0 || users_have_keys) {
        if let Some(given) = given.filter(|given| catalog.access_keys().get(&given.id).is_none()) {
            tracing::warn!(
                id = given.id,
                "--root-access-key is ignored because the cluster already has access keys; to create another, run {}",
                text::command("keys create", data)
            );
        }
        if roots().next().is_none() {
            tracing::warn!(
                "the cluster has access keys but no root key, so only users with IAM permissions can manage access; to \
                 create one, run {}",
                text::command("keys create --root", data)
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
                let written = files::write(&path, encryption, format!("{}\n", shell(&pair)).as_bytes());
                written.map_err(ServerError::io(format!("cannot write {}", path.display())))?;
                if encryption.is_on() { RootKey::Encrypted } else { RootKey::Written(path) }
            };
            (pair, root)
        }
    };
    pair.register(node, ROOT_DESCRIPTION.to_owned(), true).await?;
    Ok(root)
}

/// Makes the next `stator start` create a root key if there is none, even if other access keys exist by then.
pub(crate) fn mark_root_pending(node: &Node, data: &Path) -> Result<(), ServerError> {
    if node.catalog().access_keys().iter().any(|key| key.is_root) {
        return Ok(());
    }
    let path = data.join(ROOT_PENDING_FILE);
    replace_file(&path, &[]).map_err(ServerError::io(format!("cannot write {}", path.display())))
}

/// Undoes [`mark_root_pending`]. Call this after [`ensure_root`].
pub(crate) fn clear_root_pending(data: &Path) -> Result<(), ServerError> {
    let path = data.join(ROOT_PENDING_FILE);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(ServerError::io(format!("cannot delete {}", path.display()))),
    }
}

fn is_development_root(key: &AccessKey) -> bool {
    key.is_root && key.description == DEVELOPMENT_DESCRIPTION
}

/// Returns the root key of `stator dev --enforce-policies`, and creates it at the first start. This is never a key of
/// `stator start`, because its secret is printed at every start.
pub(crate) async fn ensure_development_root(node: &Node, random: &dyn Random) -> Result<KeyPair, ServerError> {
    let catalog = node.catalog();
    if let Some(key) = catalog.access_keys().iter().find(|key| is_development_root(key) && !key.disabled) {
        return Ok(KeyPair { id: key.id.clone(), secret: key.secret.clone() });
    }
    let pair = KeyPair::generate(random);
    pair.register(node, DEVELOPMENT_DESCRIPTION.to_owned(), true).await?;
    Ok(pair)
}

/// Deletes the root keys of `stator dev`, because their secrets may be in terminals and logs.
pub(crate) async fn delete_development_roots(node: &Node) -> Result<(), ServerError> {
    let catalog = node.catalog();
    let keys = catalog.access_keys().iter().filter(|key| is_development_root(key));
    let ids: Vec<String> = keys.map(|key| key.id.clone()).collect();
    for id in ids {
        node.change(Change::DeleteAccessKey { id: id.clone() }, node.deadline(CATALOG_TIMEOUT)).await?;
        tracing::info!(id, "deleted the root access key of `stator dev`");
    }
    Ok(())
}

/// Returns shell commands that point all AWS tools at this endpoint. They also unset variables that could override the
/// endpoint or the credentials. The lines start with a space, which keeps them out of many shells' history.
pub fn aws_env_commands(endpoint_url: &str, region: &str, key_id: &str, secret: &str) -> String {
    format!(
        "  export AWS_ENDPOINT_URL={endpoint_url}
  export AWS_REGION={region} AWS_DEFAULT_REGION={region}
  export AWS_ACCESS_KEY_ID={key_id}
  export AWS_SECRET_ACCESS_KEY={secret}
  unset AWS_PROFILE AWS_DEFAULT_PROFILE AWS_SESSION_TOKEN AWS_SECURITY_TOKEN
  unset AWS_CREDENTIAL_EXPIRATION AWS_ENDPOINT_URL_DYNAMODB
  unset AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"
    )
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
