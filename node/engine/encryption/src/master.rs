//! The sources of a master key, and the messages of key servers. `stator-server` does the I/O.
//!
//! Sources: Vault's "Transit secrets engine (API)", and Encrypt and Decrypt in the AWS KMS API Reference.

use crate::Key;
use base64::{Engine, engine::general_purpose::STANDARD};
use serde_json::{Value, json};
use std::{fmt, path::PathBuf, str::FromStr};
use zeroize::{Zeroize, Zeroizing};

/// The value of `--master-key`.
#[derive(Clone, PartialEq, Eq)]
pub enum Source {
    /// `file:PATH`: the file holds the key.
    File(PathBuf),
    /// `env:NAME`: the environment variable holds the key.
    Variable(String),
    /// `exec:COMMAND`: the shell command prints the key.
    Command(String),
    /// The key never leaves a key server.
    Server(ServerKey),
}

/// A master key in a key server.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ServerKey {
    /// `vault:[MOUNT/]NAME`: a key of Vault's transit engine.
    Vault {
        /// The path at which the engine is mounted. The default is `transit`.
        mount: String,
        /// The key's name.
        name: String,
    },
    /// `awskms:KEY`: the id, alias or ARN of a key in AWS KMS or a compatible server.
    Kms(String),
}

impl Source {
    /// Names the way in which this source wraps keys. It is stored in the key file, so it must not change. The same key
    /// works from a file, a variable or a command.
    pub fn kind(&self) -> &'static str {
        match self {
            Source::File(_) | Source::Variable(_) | Source::Command(_) => "local",
            Source::Server(ServerKey::Vault { .. }) => "vault",
            Source::Server(ServerKey::Kms(_)) => "awskms",
        }
    }
}

impl FromStr for Source {
    /// The message does not repeat the text, which may be a key that was passed by mistake.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Source, &'static str> {
        match text.split_once(':').filter(|(_, rest)| !rest.is_empty()) {
            Some(("file", path)) => Ok(Source::File(path.into())),
            Some(("env", name)) => Ok(Source::Variable(name.to_owned())),
            Some(("exec", command)) => Ok(Source::Command(command.to_owned())),
            Some(("awskms", key)) => Ok(Source::Server(ServerKey::Kms(key.to_owned()))),
            Some(("vault", path)) if path.split('/').all(is_path_segment) => {
                let (mount, name) = path.rsplit_once('/').unwrap_or(("transit", path));
                Ok(Source::Server(ServerKey::Vault { mount: mount.to_owned(), name: name.to_owned() }))
            }
            _ => Err("expected file:PATH, env:NAME, exec:COMMAND, vault:[MOUNT/]NAME or awskms:KEY"),
        }
    }
}

fn is_path_segment(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    !text.is_empty() && !text.starts_with('.') && text.bytes().all(is_allowed)
}

/// Omits a command's text, which may contain a password.
impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Source::File(path) => write!(f, "file:{}", path.display()),
            Source::Variable(name) => write!(f, "env:{name}"),
            Source::Command(_) => f.write_str("exec:..."),
            Source::Server(ServerKey::Vault { mount, name }) => write!(f, "vault:{mount}/{name}"),
            Source::Server(ServerKey::Kms(key)) => write!(f, "awskms:{key}"),
        }
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Parses a key that is written as 64 hexadecimal digits or in base64. Ignores surrounding white space.
pub fn parse_key(text: &[u8]) -> Option<Key> {
    let text = text.trim_ascii();
    let mut bytes = Zeroizing::new([0_u8; 48]);
    let length = match text.len() {
        64 => hex::decode_to_slice(text, &mut bytes[..32]).ok().map(|()| 32)?,
        _ => STANDARD.decode_slice(text, &mut bytes[..]).ok()?,
    };
    Key::from_bytes(&bytes[..length])
}

/// A failure to use a master key. The text names the cause, and contains no secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum MasterError {
    /// A later attempt may succeed.
    #[error("{0}")]
    Unavailable(String),
    /// The key is missing, wrong or forbidden. The operator must act.
    #[error("{0}")]
    Refused(String),
}

/// An operation of a key server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Operation {
    /// Encrypts a wrapping key.
    Encrypt,
    /// Decrypts a wrapping key.
    Decrypt,
}

impl ServerKey {
    /// Returns the JSON body of a request that applies `operation` to `input`.
    pub fn request(&self, operation: Operation, input: &[u8]) -> Zeroizing<Vec<u8>> {
        let mut body = match (self, operation) {
            (ServerKey::Vault { .. }, Operation::Encrypt) => json!({ "plaintext": STANDARD.encode(input) }),
            (ServerKey::Vault { .. }, Operation::Decrypt) => json!({ "ciphertext": String::from_utf8_lossy(input) }),
            (ServerKey::Kms(key), Operation::Encrypt) => json!({ "KeyId": key, "Plaintext": STANDARD.encode(input) }),
            (ServerKey::Kms(key), Operation::Decrypt) => {
                json!({ "KeyId": key, "CiphertextBlob": STANDARD.encode(input) })
            }
        };
        let bytes = Zeroizing::new(body.to_string().into_bytes());
        zero_strings(&mut body);
        bytes
    }

    /// Returns the output of `operation` from a response with this HTTP status and body.
    pub fn response(&self, operation: Operation, status: u16, body: &[u8]) -> Result<Zeroizing<Vec<u8>>, MasterError> {
        let mut body: Value = serde_json::from_slice(body).unwrap_or_default();
        if status != 200 {
            return Err(server_error(status, &body));
        }
        let binary = |value: &Value| STANDARD.decode(value.as_str()?).ok();
        let output = match (self, operation) {
            (ServerKey::Vault { .. }, Operation::Encrypt) => {
                body["data"]["ciphertext"].as_str().map(|text| text.as_bytes().to_vec())
            }
            (ServerKey::Vault { .. }, Operation::Decrypt) => binary(&body["data"]["plaintext"]),
            (ServerKey::Kms(_), Operation::Encrypt) => binary(&body["CiphertextBlob"]),
            (ServerKey::Kms(_), Operation::Decrypt) => binary(&body["Plaintext"]),
        };
        zero_strings(&mut body);
        let unexpected = || MasterError::Refused("the key server's response has no key: check its address".to_owned());
        output.map(Zeroizing::new).ok_or_else(unexpected)
    }
}

/// Classifies an error response. A sealed Vault answers 503, and KMS reports throttling with status 400.
fn server_error(status: u16, body: &Value) -> MasterError {
    let parts = [&body["__type"], &body["message"], &body["Message"], &body["errors"][0]];
    let reason = parts.into_iter().filter_map(Value::as_str).collect::<Vec<_>>().join(": ");
    let reason = reason.replace(char::is_control, " ");
    let text = format!("the key server answered with status {status} ({reason:.300})");
    let is_throttled = body["__type"].as_str().is_some_and(|name| name.ends_with("ThrottlingException"));
    if status >= 500 || matches!(status, 408 | 412 | 429) || is_throttled {
        MasterError::Unavailable(text)
    } else {
        MasterError::Refused(text)
    }
}

fn zero_strings(value: &mut Value) {
    match value {
        Value::String(text) => text.zeroize(),
        Value::Object(members) => members.values_mut().for_each(zero_strings),
        _ => {}
    }
}
