//! The node's identity: a small file in the data directory that is replaced atomically.
//!
//! The start counter is incremented and made durable before the node contacts any other node. A checksum detects any
//! changed byte. Unless it is encrypted, the file is human-readable: a header line with the checksum, followed by TOML.

use crate::encryption::files;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use stator_admin::cluster_name;
use stator_encryption::Encryption;
use stator_item::NodeId;
use std::{
    collections::BTreeMap,
    io,
    marker::PhantomData,
    path::{Path, PathBuf},
};

pub(crate) const FILE: &str = "identity";
const FORMAT: u32 = 1;
const HEADING: &str = "stator node identity, format ";

/// Errors from reading or writing the identity file. The messages include advice for the operator.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error(
        "{path} has format {found}, but this program reads up to format {FORMAT}: run the newer stator that wrote it"
    )]
    Newer { path: String, found: u32 },
    #[error(
        "{path} is damaged: {reason}. Restore it, or remove this node from the cluster and join it again with an empty \
         directory"
    )]
    Damaged { path: String, reason: String },
    #[error("the data directory holds data from a node, but {path} is missing: is it the right directory?")]
    Missing { path: String },
    #[error("cannot {action} {path}")]
    Failed { action: &'static str, path: String, source: io::Error },
}

/// The contents of the identity file.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// Random ID generated when the data directory is created. Stored in hexadecimal.
    #[serde(with = "hexadecimal")]
    pub directory: u128,
    /// Number of times a node has been started from this data directory.
    pub starts: u64,
    /// The node's cluster membership, or `None` until it bootstraps or joins a cluster.
    pub member: Option<Membership>,
}

/// Cluster information that the node stores locally, so that it is available before any other node is reached.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Membership {
    #[serde(with = "hexadecimal")]
    pub cluster: u128,
    pub node: u64,
    pub region: String,
    pub account_id: String,
    pub state: State,
    /// Last known addresses of the other nodes, by node ID.
    pub contacts: BTreeMap<String, String>,
}

/// Whether the node is still bootstrapping its cluster or is a full member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// The node is bootstrapping a new cluster, and may not be registered in the catalog yet.
    #[serde(rename = "founding")] // vocabulary: allow
    Bootstrapping,
    /// The node is registered in the cluster's catalog.
    Joined,
}

impl Membership {
    pub fn node(&self) -> NodeId {
        NodeId(self.node)
    }

    /// Returns the cluster ID as it appears in certificates and handshakes.
    pub fn cluster_name(&self) -> String {
        cluster_name(self.cluster)
    }

    /// Returns the ID and address of each known peer. Skips non-numeric IDs, which Stator never writes.
    pub fn contacts(&self) -> impl Iterator<Item = (NodeId, &str)> {
        self.contacts.iter().filter_map(|(id, address)| Some((NodeId(id.parse().ok()?), address.as_str())))
    }
}

/// The identity file of a data directory, or another file in the same checksummed format that contains a `T`.
pub struct IdentityFile<T = Identity> {
    path: PathBuf,
    encryption: Encryption,
    content: PhantomData<T>,
}

impl IdentityFile {
    pub fn of(directory: &Path, encryption: &Encryption) -> IdentityFile {
        IdentityFile { path: directory.join(FILE), encryption: encryption.clone(), content: PhantomData }
    }
}

impl<T: Serialize + DeserializeOwned> IdentityFile<T> {
    /// Returns a file that is never encrypted.
    pub fn at(path: PathBuf) -> IdentityFile<T> {
        IdentityFile { path, encryption: Encryption::default(), content: PhantomData }
    }

    /// Reads the file. Returns `None` if it does not exist yet.
    pub fn load(&self) -> Result<Option<T>, IdentityError> {
        match files::read(&self.path, &self.encryption) {
            Ok(bytes) => self.decode(&bytes).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(source) => Err(self.io_error("read")(source)),
        }
    }

    /// Replaces the file atomically. The new contents are durable when this returns.
    pub fn save(&self, identity: &T) -> Result<(), IdentityError> {
        files::write(&self.path, &self.encryption, encode(identity).as_bytes()).map_err(self.io_error("write"))
    }

    /// Returns the error for a data directory that contains data but lacks this file.
    pub fn missing(&self) -> IdentityError {
        IdentityError::Missing { path: self.display_path() }
    }

    fn decode(&self, bytes: &[u8]) -> Result<T, IdentityError> {
        let damaged = |reason: &str| IdentityError::Damaged { path: self.display_path(), reason: reason.to_owned() };
        let text = std::str::from_utf8(bytes).map_err(|_| damaged("it is not valid UTF-8"))?;
        let (heading, body) = text.split_once('\n').ok_or_else(|| damaged("it is truncated"))?;
        let heading = heading.strip_prefix(HEADING).ok_or_else(|| damaged("its header is not recognized"))?;
        let (format, checksum) = heading.split_once(", checksum ").ok_or_else(|| damaged("it has no checksum"))?;
        let format: u32 = format.parse().map_err(|_| damaged("its format version is not a number"))?;
        if format == 0 {
            return Err(damaged("its format version 0 is invalid"));
        }
        if format > FORMAT {
            return Err(IdentityError::Newer { path: self.display_path(), found: format });
        }
        if checksum != checksum_of(body) {
            return Err(damaged("its checksum is wrong"));
        }
        toml::from_str(body).map_err(|error| damaged(error.message()))
    }

    fn io_error(&self, action: &'static str) -> impl FnOnce(io::Error) -> IdentityError + use<T> {
        let path = self.display_path();
        move |source| IdentityError::Failed { action, path, source }
    }

    fn display_path(&self) -> String {
        self.path.display().to_string()
    }
}

fn encode(identity: &impl Serialize) -> String {
    let body = toml::to_string(identity).expect("numbers and strings always serialize to TOML");
    format!("{HEADING}{FORMAT}, checksum {}\n{body}", checksum_of(&body))
}

fn checksum_of(body: &str) -> String {
    format!("{:08x}", crc32fast::hash(body.as_bytes()))
}

mod hexadecimal {
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(number: &u128, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&format!("{number:032x}"))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u128, D::Error> {
        let text = String::deserialize(deserializer)?;
        u128::from_str_radix(&text, 16).map_err(|_| D::Error::custom("an id is not hexadecimal"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, os::unix::fs::PermissionsExt};

    fn example() -> Identity {
        let member = Membership {
            cluster: u128::MAX - 1,
            node: 3,
            region: "us-east-1".to_owned(),
            account_id: "000000000000".to_owned(),
            state: State::Joined,
            contacts: BTreeMap::from([("1".to_owned(), "127.0.0.1:8100".to_owned())]),
        };
        Identity { directory: 7, starts: 2, member: Some(member) }
    }

    #[test]
    fn identity_round_trips_through_save_and_load() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let file = IdentityFile::of(directory.path(), &Encryption::default());
        assert_eq!(file.load().expect("the read succeeds"), None);
        for identity in [Identity { directory: 0, starts: 0, member: None }, example()] {
            file.save(&identity).expect("write the file");
            assert_eq!(file.load().expect("the read succeeds"), Some(identity));
        }
        let mode = fs::metadata(directory.path().join(FILE)).expect("the file exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        let contacts: Vec<_> = example().member.iter().flat_map(|member| member.contacts()).map(|(id, _)| id).collect();
        assert_eq!(contacts, [NodeId(1)]);
    }

    #[test]
    fn load_detects_any_changed_byte_or_truncation() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let file = IdentityFile::of(directory.path(), &Encryption::default());
        let good = encode(&example()).into_bytes();
        for offset in 0..good.len() {
            let mut bad = good.clone();
            bad[offset] ^= 1;
            fs::write(directory.path().join(FILE), bad).expect("write the file");
            assert!(file.load().is_err(), "a change at byte {offset} was not detected");
        }
        for length in 0..good.len() {
            fs::write(directory.path().join(FILE), &good[..length]).expect("write the file");
            assert!(file.load().is_err(), "truncation to {length} bytes was not detected");
        }
    }

    #[test]
    fn load_of_newer_format_fails_and_reports_the_version() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        fs::write(directory.path().join(FILE), format!("{HEADING}2, checksum 00000000\nx = 1\n"))
            .expect("write the file");
        let error = IdentityFile::of(directory.path(), &Encryption::default()).load().expect_err("newer").to_string();
        assert!(error.contains("format 2") && error.contains("newer stator"), "{error}");
    }
}
