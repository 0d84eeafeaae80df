//! The cluster's certificate authority (CA), which is created at the first start, and the node certificates that it
//! signs.
//!
//! A node certificate contains only the node id and the cluster id, because addresses change and ids do not.
//! Certificates effectively never expire, so that communication between nodes does not depend on the wall clock. A
//! removed node is rejected based on the catalog, not on an expiry date.

use crate::{error::TransportError, secret::Fingerprint};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, SignatureAlgorithm,
};
use rustls_pki_types::{CertificateDer, pem::PemObject};
use stator_item::NodeId;

const CLUSTER_ID_LENGTH_MAX: usize = 40;
/// Length in bytes of an uncompressed P-256 point: the prefix byte 4 and two coordinates.
const PUBLIC_KEY_LENGTH: usize = 65;

/// The cluster's certificate authority (CA), which signs node certificates. Its private key is the cluster's most
/// sensitive secret.
pub struct CertificateAuthority {
    cluster: String,
    certificate_pem: String,
    fingerprint: Fingerprint,
    issuer: Issuer<'static, KeyPair>,
}

/// A node's key pair. The private key never leaves the node.
pub struct NodeKey {
    /// The private key, as PEM-encoded PKCS #8.
    pub key_pem: String,
    /// The public key as an uncompressed P-256 point, which is the format that the CA signs.
    pub public_key: Vec<u8>,
}

impl NodeKey {
    /// Generates a new P-256 key pair.
    pub fn generate() -> Result<NodeKey, TransportError> {
        let pair = generate_pair()?;
        Ok(NodeKey { key_pem: pair.serialize_pem(), public_key: pair.public_key_raw().to_vec() })
    }
}

impl CertificateAuthority {
    /// Creates the CA of a new cluster, with a new key and a self-signed certificate.
    pub fn create(cluster: &str) -> Result<CertificateAuthority, TransportError> {
        let pair = generate_pair()?;
        let certificate = authority_params(cluster)?.self_signed(&pair).map_err(credentials_error)?;
        CertificateAuthority::open(cluster, &certificate.pem(), &pair.serialize_pem())
    }

    /// Loads an existing CA from its PEM-encoded certificate and private key.
    pub fn open(cluster: &str, certificate_pem: &str, key_pem: &str) -> Result<CertificateAuthority, TransportError> {
        let pair = KeyPair::from_pem(key_pem).map_err(credentials_error)?;
        let der = CertificateDer::from_pem_slice(certificate_pem.as_bytes())
            .map_err(|error| TransportError::Credentials(format!("invalid CA certificate: {error}")))?;
        Ok(CertificateAuthority {
            cluster: cluster.to_owned(),
            certificate_pem: certificate_pem.to_owned(),
            fingerprint: Fingerprint::of(&der),
            issuer: Issuer::new(authority_params(cluster)?, pair),
        })
    }

    /// Returns the PEM-encoded CA certificate, which every node trusts.
    pub fn certificate_pem(&self) -> &str {
        &self.certificate_pem
    }

    /// Returns the CA's PEM-encoded private key.
    pub fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Returns the fingerprint of the CA certificate, which a joining node uses to authenticate the cluster.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Issues a PEM-encoded certificate for `node`. The public key must be an uncompressed P-256 point of 65 bytes.
    pub fn sign(&self, node: NodeId, public_key: &[u8]) -> Result<String, TransportError> {
        if public_key.len() != PUBLIC_KEY_LENGTH || public_key.first() != Some(&4) {
            return Err(TransportError::Credentials("the public key is not an uncompressed P-256 point".to_owned()));
        }
        let name = node_name(&self.cluster, node);
        let mut params = CertificateParams::new(vec![name.clone()]).map_err(credentials_error)?;
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;
        let certificate = params.signed_by(&PublicKey(public_key), &self.issuer).map_err(credentials_error)?;
        Ok(certificate.pem())
    }
}

/// Returns the DNS name that identifies a node in its certificate.
pub(crate) fn node_name(cluster: &str, node: NodeId) -> String {
    format!("node-{node}.{cluster}.stator")
}

/// Checks that a cluster id is valid as part of the DNS names in certificates.
pub(crate) fn check_cluster_id(cluster: &str) -> Result<(), TransportError> {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=CLUSTER_ID_LENGTH_MAX).contains(&cluster.len())
        && cluster.bytes().all(allowed)
        && !cluster.starts_with('-')
        && !cluster.ends_with('-');
    if is_valid { Ok(()) } else { Err(TransportError::ClusterId(cluster.to_owned())) }
}

/// Returns the parameters of the CA certificate. They must depend only on the cluster id, because loading a CA
/// recomputes them instead of parsing its certificate.
fn authority_params(cluster: &str) -> Result<CertificateParams, TransportError> {
    check_cluster_id(cluster)?;
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params.distinguished_name = rcgen::DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, format!("Stator cluster {cluster}"));
    Ok(params)
}

fn generate_pair() -> Result<KeyPair, TransportError> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(credentials_error)
}

fn credentials_error(error: rcgen::Error) -> TransportError {
    TransportError::Credentials(error.to_string())
}

struct PublicKey<'a>(&'a [u8]);

impl PublicKeyData for PublicKey<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        &PKCS_ECDSA_P256_SHA256
    }
}
