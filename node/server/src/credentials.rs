//! The node's TLS certificates and keys, stored in the data directory and readable only by their owner.

use crate::{encryption::files, error::ServerError};
use bytes::Bytes;
use stator_catalog::Secret;
use stator_encryption::Encryption;
use stator_item::NodeId;
use stator_transport::{CertificateAuthority, Credentials, NodeKey};
use std::{
    fs::{self, DirBuilder},
    io,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

pub(crate) const FOLDER: &str = "tls";
const CA_CERT_FILE: &str = "ca.pem";
/// Holds the node's certificate followed by its private key, so that both are replaced atomically.
const NODE_CERT_FILE: &str = "node.pem";
/// Holds the CA's private key during bootstrap, until the catalog has stored it.
const CA_KEY_FILE: &str = "ca-key.pem";
const KEY_PEM_HEADER: &str = "-----BEGIN PRIVATE KEY-----";

/// Returns the paths of the files that a member of a cluster may have in the data directory `data`.
pub(crate) fn paths(data: &Path) -> [PathBuf; 2] {
    [CA_CERT_FILE, NODE_CERT_FILE].map(|name| data.join(FOLDER).join(name))
}

/// The certificate and key files of one data directory.
#[derive(Clone)]
pub struct CredentialFiles {
    directory: PathBuf,
    encryption: Encryption,
}

impl CredentialFiles {
    pub fn of(data: &Path, encryption: &Encryption) -> CredentialFiles {
        CredentialFiles { directory: data.join(FOLDER), encryption: encryption.clone() }
    }

    /// Creates the CA of a new cluster and the certificate of its first node.
    pub fn bootstrap(&self, cluster: &str, node: NodeId) -> Result<(), ServerError> {
        let authority = CertificateAuthority::create(cluster)?;
        let key = NodeKey::generate()?;
        let certificate_pem = authority.sign(node, &key.public_key)?;
        let ca_pem = authority.certificate_pem().to_owned();
        self.save(&Credentials { ca_pem, certificate_pem, key_pem: key.key_pem })?;
        self.write(CA_KEY_FILE, &authority.key_pem())
    }

    /// Saves the node's certificate, its key and the trusted CA certificates. Only files whose content changes are
    /// written.
    pub fn save(&self, credentials: &Credentials) -> Result<(), ServerError> {
        DirBuilder::new().recursive(true).mode(0o700).create(&self.directory).map_err(self.io_error("create", ""))?;
        let node = format!("{}{}", credentials.certificate_pem, credentials.key_pem);
        for (name, text) in [(CA_CERT_FILE, &credentials.ca_pem), (NODE_CERT_FILE, &node)] {
            if self.text(name).ok().as_ref() != Some(text) {
                self.write(name, text)?;
            }
        }
        Ok(())
    }

    /// Returns the CA certificate and private key in the form that the catalog stores. Fails after
    /// [`CredentialFiles::remove_ca_key`].
    pub fn read_ca(&self) -> Result<Secret<Bytes>, ServerError> {
        Ok(Secret(Bytes::from(self.text(CA_CERT_FILE)? + &self.text(CA_KEY_FILE)?)))
    }

    /// Deletes the local copy of the CA's private key. Call it once the catalog has stored the key.
    pub fn remove_ca_key(&self) -> Result<(), ServerError> {
        self.remove(CA_KEY_FILE)
    }

    /// Reads the node's certificate, its key and the trusted CA certificates.
    pub fn read(&self) -> Result<Credentials, ServerError> {
        let (ca_pem, mut certificate_pem) = (self.text(CA_CERT_FILE)?, self.text(NODE_CERT_FILE)?);
        let key_pem = match certificate_pem.find(KEY_PEM_HEADER) {
            Some(key) => certificate_pem.split_off(key),
            None => return Err(self.io_error("read", NODE_CERT_FILE)(io::Error::other("it has no private key"))),
        };
        Ok(Credentials { ca_pem, certificate_pem, key_pem })
    }

    fn remove(&self, name: &str) -> Result<(), ServerError> {
        match fs::remove_file(self.directory.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(self.io_error("remove", name)(error)),
            _ => Ok(()),
        }
    }

    fn text(&self, name: &str) -> Result<String, ServerError> {
        let bytes = files::read(&self.directory.join(name), &self.encryption);
        let text = bytes.and_then(|bytes| String::from_utf8(bytes.to_vec()).map_err(io::Error::other));
        text.map_err(self.io_error("read", name))
    }

    fn write(&self, name: &str, text: &str) -> Result<(), ServerError> {
        files::write(&self.directory.join(name), &self.encryption, text.as_bytes())
            .map_err(self.io_error("write", name))
    }

    fn io_error(&self, action: &str, name: &str) -> impl FnOnce(io::Error) -> ServerError {
        ServerError::io(format!("cannot {action} {}", self.directory.join(name).display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_admin::{cluster_name, new_authority, signing_authority};
    use stator_catalog::{Catalog, Change, ClusterIdentity, FIRST_NODE, NodeInfo, Stamp};
    use std::os::unix::fs::PermissionsExt;

    fn catalog(cluster_id: u128, authority: Secret<Bytes>) -> Catalog {
        let (region, account_id) = (String::new(), String::new());
        let identity = ClusterIdentity { cluster_id, region, account_id, authority };
        let mut catalog = Catalog::default();
        let init = Change::InitCluster { identity, node: NodeInfo::default() };
        catalog.step(init, &Stamp { now_ms: 0 }).expect("initialize the cluster");
        catalog
    }

    #[test]
    fn bootstrapped_ca_can_be_loaded_from_the_catalog_and_used_for_signing() {
        let data = tempfile::tempdir().expect("create a temporary directory");
        let files = CredentialFiles::of(data.path(), &Encryption::default());
        files.bootstrap(&cluster_name(5), FIRST_NODE).expect("create the CA");
        for entry in fs::read_dir(data.path().join("tls")).expect("the file exists") {
            let mode = entry.and_then(|entry| entry.metadata()).expect("the read succeeds").permissions().mode();
            assert_eq!(mode & 0o777, 0o600);
        }
        let opened = signing_authority(&catalog(5, files.read_ca().expect("the file exists")))
            .expect("load the CA from the catalog");
        let key = NodeKey::generate().expect("generate a node key");
        assert!(opened.sign(FIRST_NODE, &key.public_key).is_ok());
        files.remove_ca_key().expect("remove the file");
        files.remove_ca_key().expect("a repeated removal succeeds");
        assert!(files.read_ca().is_err());
        assert!(files.read().is_ok());
        assert!(signing_authority(&catalog(5, Secret(Bytes::from_static(b"x")))).is_err());
        assert!(signing_authority(&catalog(5, new_authority(5).expect("create the CA"))).is_ok());
    }

    #[test]
    fn reading_a_certificate_file_without_its_key_fails() {
        let data = tempfile::tempdir().expect("create a temporary directory");
        let files = CredentialFiles::of(data.path(), &Encryption::default());
        files.bootstrap(&cluster_name(5), FIRST_NODE).expect("create the CA");
        let original = files.read().expect("the read succeeds");
        assert!(original.key_pem.starts_with(KEY_PEM_HEADER) && !original.certificate_pem.contains(KEY_PEM_HEADER));
        files.write(NODE_CERT_FILE, &original.certificate_pem).expect("write the file");
        assert!(files.read().is_err_and(|error| error.to_string().contains(NODE_CERT_FILE)));
    }
}
