//! Admin calls that describe and rotate the cluster's certificate authority (CA).

use super::Administration;
use crate::credentials::{new_authority, signing_authority};
use stator_catalog::{CaChange, CaRotationStep, Catalog, Change, TrustedAuthorities};
use stator_proto::admin::{CaRotation, DescribeCaReply, ca_rotation::Step};
use tonic::Status;

/// Starts a CA rotation. Each node then performs its steps on its own.
pub(super) async fn start_rotation(administration: &Administration) -> Result<(), Status> {
    let catalog = administration.node.catalog();
    CaChange::check_format(&catalog).map_err(|refusal| Status::failed_precondition(refusal.to_string()))?;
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
