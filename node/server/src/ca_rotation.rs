//! This node's steps in a rotation of the cluster's certificate authority (CA).
//!
//! Each step atomically replaces one file. After a crash the node therefore starts with the credentials from either
//! before or after the step, and its peers trust both.

use crate::{credentials::CredentialFiles, error::ServerError};
use stator_admin::signing_authority;
use stator_catalog::{CaChange, CaRotationStep, Catalog, Change, TrustedAuthorities};
use stator_cluster::{Deadline, Node};
use stator_transport::{Credentials, NodeKey, TonicNetwork};
use std::{sync::Arc, time::Duration};

const CHANGE_TIMEOUT: Duration = Duration::from_secs(5);
/// Delay before a failed rotation step is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// Performs each CA rotation step that the catalog requests, for the lifetime of the node.
pub async fn run(node: Arc<Node>, network: Arc<TonicNetwork>, files: CredentialFiles) {
    loop {
        let catalog = node.catalog();
        let authorities = TrustedAuthorities::of(&catalog);
        let (version, rotation) = (authorities.version(), authorities.rotation());
        let awaited = rotation.filter(|_| authorities.awaited_nodes().any(|awaited| awaited == node.id()));
        let mut deadline = Deadline(Duration::MAX);
        if let Some(rotation) = awaited
            && let Err(error) = apply_step(rotation.step, &catalog, &node, (&network, &files)).await
        {
            tracing::error!("a CA rotation step failed on this node, which blocks the rotation: {}", error.explain());
            deadline = node.deadline(RETRY_DELAY);
        }
        node.wait_for_catalog(|now| TrustedAuthorities::of(now).version() != version, deadline).await;
    }
}

async fn apply_step(
    step: CaRotationStep,
    catalog: &Catalog,
    node: &Node,
    (network, files): (&TonicNetwork, &CredentialFiles),
) -> Result<(), ServerError> {
    let authorities = TrustedAuthorities::of(catalog);
    let mut credentials = Credentials { ca_pem: authorities.certificates(), ..files.read()? };
    if step == CaRotationStep::PresentNew {
        // Generate a new key. Certificates are sent to anyone who connects, so an attacker with the old key could
        // otherwise use the new certificate.
        let key = NodeKey::generate()?;
        credentials.certificate_pem = signing_authority(catalog)?.sign(node.id(), &key.public_key)?;
        credentials.key_pem = key.key_pem;
    }
    files.save(&credentials)?;
    network.renew(credentials)?;
    tracing::info!(
        "CA rotation: {}",
        match step {
            CaRotationStep::TrustBoth => "this node now also trusts the new CA",
            CaRotationStep::PresentNew => "this node now presents a certificate from the new CA",
            CaRotationStep::DistrustOld => "this node no longer trusts the old CA",
        }
    );
    let step_done = CaChange::AckedByNode { node: node.id(), version: authorities.version() };
    node.change(Change::Authority(step_done), node.deadline(CHANGE_TIMEOUT)).await?;
    Ok(())
}
