//! Reads secrets from files or environment variables. Flags are never used, because all users of the machine can see
//! them.

use crate::error::ServerError;
use stator_admin::KeyPair;
use stator_catalog::Secret;
use std::{fs, path::Path};

const ROOT_SECRET: &str = "STATOR_ROOT_SECRET_KEY";
/// Lengths that the AWS API accepts for an access key ID.
const ID_LENGTHS: std::ops::RangeInclusive<usize> = 16..=128;
/// Minimum length of the root secret. An attacker who captures one signed request can guess the secret offline. This
/// length makes that infeasible even for a carelessly chosen secret.
const SECRET_LENGTH_MIN: usize = 32;

/// Reads a secret from `file`, or from the environment variable if no file is given. Returns `None` if it is unset or
/// empty.
pub fn read(file: Option<&Path>, variable: &str) -> Result<Option<String>, ServerError> {
    let text = match file {
        Some(path) => Some(
            fs::read_to_string(path)
                .map_err(ServerError::io(format!("cannot read the secret in {}", path.display())))?,
        ),
        None => std::env::var(variable).ok(),
    };
    Ok(text.map(|text| text.trim().to_owned()).filter(|text| !text.is_empty()))
}

/// Returns the root access key configured by the operator, if any.
pub fn root_key(id: Option<String>, file: Option<&Path>) -> Result<Option<KeyPair>, ServerError> {
    match (id, read(file, ROOT_SECRET)?) {
        (None, None) => Ok(None),
        (Some(id), Some(secret)) if secret.len() >= SECRET_LENGTH_MIN => {
            Ok(Some(KeyPair { id, secret: Secret(secret.into()) }))
        }
        (Some(_), Some(secret)) => Err(ServerError::Usage(format!(
            "the root key's secret has only {} characters and could be guessed: use at least {SECRET_LENGTH_MIN}, such \
             as the output of `openssl rand -hex 32`",
            secret.len()
        ))),
        (None, Some(_)) => Err(ServerError::Usage(
            "the root key has a secret but no ID: set it with --root-access-key or STATOR_ROOT_ACCESS_KEY".to_owned(),
        )),
        (Some(_), None) => Err(ServerError::Usage(format!(
            "the root key has an ID but no secret: set it with --root-secret-key-file or {ROOT_SECRET}"
        ))),
    }
}

/// Validates an access key ID. The characters are restricted because the Authorization header delimits the ID with
/// slashes and commas.
pub fn access_key_id(text: &str) -> Result<String, String> {
    if ID_LENGTHS.contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
        Ok(text.to_owned())
    } else {
        Err("an access key ID must be 16 to 128 letters, digits or underscores, as AWS tools expect".to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn root_key_with_short_secret_or_missing_part_is_rejected() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let path = directory.path().join("secret");
        let chosen = |id: Option<&str>, secret: Option<&str>| {
            if let Some(secret) = secret {
                fs::write(&path, secret).expect("write the file");
            }
            root_key(id.map(str::to_owned), secret.map(|_| path.as_path()))
        };
        let long = "0123456789abcdef0123456789abcdef";
        let pair = chosen(Some("STTRROOT00000001"), Some(&format!("{long}\n"))).expect("strong").expect("given");
        assert_eq!((pair.id.as_str(), &*pair.secret.0), ("STTRROOT00000001", long));
        let refused = |id, secret| chosen(id, secret).err().expect("refused").to_string();
        assert!(refused(Some("STTRROOT00000001"), Some(&long[1..])).contains("openssl rand"));
        assert!(refused(Some("STTRROOT00000001"), None).contains("--root-secret-key-file"));
        assert!(refused(None, Some(long)).contains("--root-access-key"));
        assert!(chosen(None, None).expect("omitting the root key is allowed").is_none());
    }

    #[test]
    fn access_key_id_must_have_aws_format() {
        assert!(access_key_id("STTR_ROOT0000001").is_ok());
        for wrong in ["", "stator", "STTRROOT/0000001", "ÄÄÄÄÄÄÄÄ", &"a".repeat(129)] {
            assert!(access_key_id(wrong).is_err(), "{wrong}");
        }
    }
}
