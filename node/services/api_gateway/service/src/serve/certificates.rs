//! Selects the certificate of a custom domain for a TLS handshake.

use super::DataPlane;
use parking_lot::Mutex;
use rustls::{ServerConfig, sign::SingleCertAndKey};
use stator_acm_service::state::{Certificate, Certificates};
use std::{collections::BTreeMap, sync::Arc};

/// The ACM certificates of the public listener.
pub struct DomainCertificates {
    plane: Arc<DataPlane>,
    /// The revision and the configuration of each certificate, by ARN. ACM's quota bounds the entries.
    loaded: Mutex<BTreeMap<String, (u64, Arc<ServerConfig>)>>,
}

impl DomainCertificates {
    pub fn new(plane: Arc<DataPlane>) -> DomainCertificates {
        DomainCertificates { plane, loaded: Mutex::default() }
    }

    /// Returns the configuration of a host, or `None` if it is not a custom domain.
    pub fn find(&self, host: &str) -> Option<Arc<ServerConfig>> {
        let domain = self.plane.domain(host).filter(|_| self.plane.parse_generated_host(host).is_none())?;
        self.load(&domain.certificate_arn)
    }

    /// Returns the configuration of an ACM certificate, or `None` if it is not issued.
    pub fn load(&self, arn: &str) -> Option<Arc<ServerConfig>> {
        let catalog = self.plane.gateway.tables.catalog();
        let certificates = catalog.section::<Certificates>();
        let certificate = certificates.get(arn)?;
        let cached = self.loaded.lock().get(&certificate.arn).cloned();
        if let Some((_, config)) = cached.filter(|(revision, _)| *revision == certificate.revision) {
            return Some(config);
        }
        let config = Arc::new(server_config(certificate)?);
        let mut loaded = self.loaded.lock();
        loaded.retain(|arn, _| certificates.get(arn).is_some());
        loaded.insert(certificate.arn.clone(), (certificate.revision, config.clone()));
        Some(config)
    }
}

fn server_config(certificate: &Certificate) -> Option<ServerConfig> {
    let resolver = Arc::new(SingleCertAndKey::from(stator_acm_service::certified_key(certificate)?));
    let builder = ServerConfig::builder_with_provider(stator_gateway::provider());
    let builder = builder.with_safe_default_protocol_versions().ok()?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(resolver);
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Some(config)
}
