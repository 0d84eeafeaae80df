//! What a node proves itself with: certificates and keys in the data directory, readable by its owner only.

use crate::{
    error::ServerError,
    identity::{cluster_name, replace},
};
use bytes::Bytes;
use stator_catalog::{Authorities, Catalog, Secret};
use stator_item::NodeId;
use stator_transport::{Authority, Credentials, NodeKey, TransportError};
use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

const AUTHORITY: &str = "ca.pem";
/// The certificate, then its key: they are replaced together.
const NODE: &str = "node.pem";
/// Where the release before this one has the key.
const FORMER_KEY: &str = "node-key.pem";
/// Only until the catalog has it.
const AUTHORITY_KEY: &str = "ca-key.pem";
const KEY_BEGINS: &str = "-----BEGIN PRIVATE KEY-----";

/// The files of one data directory.
#[derive(Clone)]
pub struct CredentialFiles {
    directory: PathBuf,
}

impl CredentialFiles {
    pub fn of(data: &Path) -> CredentialFiles {
        CredentialFiles { directory: data.join("tls") }
    }

    /// Makes the authority of a new cluster, and the first node's certificate.
    pub fn found(&self, cluster: &str, node: NodeId) -> Result<(), ServerError> {
        let authority = Authority::create(cluster)?;
        let key = NodeKey::generate()?;
        let certificate_pem = authority.sign(node, &key.public_key)?;
        let ca_pem = authority.certificate_pem().to_owned();
        self.save(&Credentials { ca_pem, certificate_pem, key_pem: key.key_pem })?;
        self.write(AUTHORITY_KEY, &authority.key_pem())
    }

    /// Keeps what the node shows and believes from now on. Only files that change are written.
    pub fn save(&self, credentials: &Credentials) -> Result<(), ServerError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory).map_err(self.failed("create", ""))?;
        let node = format!("{}{}", credentials.certificate_pem, credentials.key_pem);
        for (name, text) in [(AUTHORITY, &credentials.ca_pem), (NODE, &node)] {
            if self.text(name).ok().as_ref() != Some(text) {
                self.write(name, text)?;
            }
        }
        self.remove(FORMER_KEY)
    }

    /// The authority with its key, as the catalog keeps it. There until [`CredentialFiles::hand_over`].
    pub fn authority(&self) -> Result<Secret<Bytes>, ServerError> {
        Ok(Secret(Bytes::from(self.text(AUTHORITY)? + &self.text(AUTHORITY_KEY)?)))
    }

    /// The catalog has the authority's key now: no second copy is left lying about.
    pub fn hand_over(&self) -> Result<(), ServerError> {
        self.remove(AUTHORITY_KEY)
    }

    /// What the node shows to others.
    pub fn read(&self) -> Result<Credentials, ServerError> {
        let (ca_pem, mut certificate_pem) = (self.text(AUTHORITY)?, self.text(NODE)?);
        let key_pem = match certificate_pem.find(KEY_BEGINS) {
            Some(key) => certificate_pem.split_off(key),
            None => self.text(FORMER_KEY)?,
        };
        Ok(Credentials { ca_pem, certificate_pem, key_pem })
    }

    fn remove(&self, name: &str) -> Result<(), ServerError> {
        match fs::remove_file(self.directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.failed("remove", name)(error)),
            _ => Ok(()),
        }
    }

    fn text(&self, name: &str) -> Result<String, ServerError> {
        fs::read_to_string(self.directory.join(name)).map_err(self.failed("read", name))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), ServerError> {
        replace(&self.directory.join(name), text.as_bytes()).map_err(self.failed("write", name))
    }

    fn failed(&self, action: &str, name: &str) -> impl FnOnce(io::Error) -> ServerError {
        ServerError::io(format!("{action} {}", self.directory.join(name).display()))
    }
}

/// The authority that signs certificates of nodes now, out of the catalog.
pub fn signing_authority(catalog: &Catalog) -> Result<Authority, TransportError> {
    let signing = catalog.identity().zip(Authorities::of(catalog).signing());
    let (cluster, (certificate, key)) = signing.ok_or_else(|| {
        TransportError::Credentials("the cluster's authority in the catalog is missing or unreadable".to_owned())
    })?;
    Authority::open(&cluster_name(cluster.cluster_id), certificate, key.0)
}

/// A new authority for the cluster, as the catalog keeps it.
pub fn new_authority(cluster_id: u128) -> Result<Secret<Bytes>, TransportError> {
    let authority = Authority::create(&cluster_name(cluster_id))?;
    Ok(Secret(Bytes::from(format!("{}{}", authority.certificate_pem(), authority.key_pem()))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_catalog::{Change, ClusterIdentity, FIRST_NODE, NodeInfo, Stamp};
    use std::os::unix::fs::PermissionsExt;

    fn catalog(cluster_id: u128, authority: Secret<Bytes>) -> Catalog {
        let (region, account_id) = (String::new(), String::new());
        let identity = ClusterIdentity { cluster_id, region, account_id, authority };
        let mut catalog = Catalog::default();
        let made = Change::InitCluster { identity, node: NodeInfo::default() };
        catalog.step(made, &Stamp { now_ms: 0 }).expect("the first start");
        catalog
    }

    #[test]
    fn the_authority_goes_into_the_catalog_whole_and_leaves_no_key_behind() {
        let data = tempfile::tempdir().expect("a directory");
        let files = CredentialFiles::of(data.path());
        files.found(&cluster_name(5), FIRST_NODE).expect("made");
        for entry in fs::read_dir(data.path().join("tls")).expect("it is there") {
            let mode = entry.and_then(|entry| entry.metadata()).expect("readable").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        let opened = signing_authority(&catalog(5, files.authority().expect("it is there"))).expect("whole");
        let key = NodeKey::generate().expect("a key");
        assert!(opened.sign(FIRST_NODE, &key.public_key).is_ok());
        files.hand_over().expect("removed");
        files.hand_over().expect("again");
        assert!(files.authority().is_err());
        assert!(files.read().is_ok());
        assert!(signing_authority(&catalog(5, Secret(Bytes::from_static(b"x")))).is_err());
        assert!(signing_authority(&catalog(5, new_authority(5).expect("made"))).is_ok());
    }

    #[test]
    fn certificate_and_key_are_one_file_and_a_former_release_had_two() {
        let data = tempfile::tempdir().expect("a directory");
        let files = CredentialFiles::of(data.path());
        files.found(&cluster_name(5), FIRST_NODE).expect("made");
        let made = files.read().expect("readable");
        assert!(made.key_pem.starts_with(KEY_BEGINS) && !made.certificate_pem.contains(KEY_BEGINS));
        files.write(NODE, &made.certificate_pem).expect("written");
        files.write(FORMER_KEY, &made.key_pem).expect("written");
        let read = files.read().expect("readable");
        assert_eq!((&read.certificate_pem, &read.key_pem), (&made.certificate_pem, &made.key_pem));
        files.save(&read).expect("written");
        assert!(!data.path().join("tls").join(FORMER_KEY).exists());
        assert_eq!(files.read().expect("readable").key_pem, made.key_pem);
    }
}
