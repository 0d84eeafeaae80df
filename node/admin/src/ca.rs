//! Admin calls that describe and rotate the cluster's certificate authority (CA).

use super::Administration;
use bytes::Bytes;
use stator_catalog::{CaChange, CaRotationStep, Catalog, Change, Secret, TrustedAuthorities};
use stator_proto::admin::{CaRotation, DescribeCaReply, ca_rotation::Step};
use stator_transport::{CertificateAuthority, TransportError};
use tonic::Status;

/// Starts a CA rotation. Each node then performs its own part of the rotation without further admin calls.
pub(super) async fn start_rotation(administration: &Administration) -> Result<(), Status> {
    let catalog = administration.node.catalog();
    let cluster = catalog.identity().ok_or_else(|| Status::unavailable("the cluster is not bootstrapped yet"))?;
    let next = new_authority(cluster.cluster_id).map_err(internal)?;
    administration.change(Change::Authority(CaChange::Rotate { next })).await
}

pub(super) fn describe(catalog: &Catalog) -> Result<DescribeCaReply, Status> {
    let authorities = TrustedAuthorities::of(catalog);
    let rotation = authorities.rotation().map(|rotation| {
        let step = match rotation.step {
            CaRotationStep::TrustBoth => Step::TrustBoth,
            CaRotationStep::PresentNew => Step::PresentNew,
            CaRotationStep::DistrustOld => Step::DistrustOld,
        };
        let regions = authorities.awaited_regions().filter_map(|region| catalog.regions().with_id(region));
        CaRotation {
            step: step.into(),
            pending_nodes: authorities.awaited_nodes().map(|node| node.0).collect(),
            pending_regions: regions.map(|region| region.name.clone()).collect(),
        }
    });
    let fingerprint = signing_authority(catalog).map_err(internal)?.fingerprint().to_string();
    Ok(DescribeCaReply { fingerprint, rotated_ms: authorities.rotated_ms(), rotation })
}

fn internal(error: stator_transport::TransportError) -> Status {
    Status::internal(error.to_string())
}

/// Formats a cluster ID as it appears in certificates and handshakes.
pub fn cluster_name(cluster: u128) -> String {
    format!("{cluster:032x}")
}

/// Loads from the catalog the CA that currently signs node certificates.
pub fn signing_authority(catalog: &Catalog) -> Result<CertificateAuthority, TransportError> {
    let signing = catalog.identity().zip(TrustedAuthorities::of(catalog).signing());
    let (cluster, (certificate, key)) = signing.ok_or_else(|| {
        TransportError::Credentials(
            "the cluster's certificate authority in the catalog is missing or unreadable".to_owned(),
        )
    })?;
    CertificateAuthority::open(&cluster_name(cluster.cluster_id), certificate, key.0)
}

/// Generates a new CA for the cluster, in the form that the catalog stores.
pub fn new_authority(cluster_id: u128) -> Result<Secret<Bytes>, TransportError> {
    let authority = CertificateAuthority::create(&cluster_name(cluster_id))?;
    Ok(Secret(Bytes::from(format!("{}{}", authority.certificate_pem(), authority.key_pem()))))
}
