//! `stator ca`: shows or rotates the cluster's certificate authority (CA).

use super::connection::{call_failed, change_failed, connect};
use crate::{
    args::{Target, ca::CaCommand},
    output,
};
use serde_json::json;
use stator_cluster::admin::text;
use stator_proto::admin::{CaRotation, DescribeCaReply, DescribeCaRequest, RotateCaRequest, ca_rotation::Step};
use stator_server::error::ServerError;

pub async fn run(command: Option<CaCommand>, target: Target, is_json: bool) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    if let Some(CaCommand::Rotate) = command {
        admin.rotate_ca(RotateCaRequest {}).await.map_err(change_failed)?;
        output::line("CA rotation started: `stator ca` shows its progress");
        output::line("the rotation invalidates unused join and region secrets: create new ones after it finishes");
        return Ok(());
    }
    let reply = admin.describe_ca(DescribeCaRequest {}).await.map_err(call_failed)?.into_inner();
    if is_json {
        output::line(&as_json(&reply))
    } else {
        print(&reply)
    }
    Ok(())
}

fn print(reply: &DescribeCaReply) {
    output::line(&format!("certificate authority {}", reply.fingerprint));
    let Some(rotation) = &reply.rotation else {
        output::line(&match reply.rotated_ms {
            Some(rotated_ms) => format!("rotated {}: earlier CAs are no longer trusted", text::date(rotated_ms)),
            None => "never rotated".to_owned(),
        });
        return;
    };
    output::line(match rotation.step() {
        Step::TrustBoth => "rotation, step 1 of 3: all nodes and regions start trusting the new CA as well",
        Step::PresentNew => "rotation, step 2 of 3: nodes switch to certificates from the new CA",
        Step::DistrustOld => "rotation, step 3 of 3: all nodes and regions stop trusting the old CA",
        Step::Unspecified => "rotation, in a step that this version of stator does not know",
    });
    for node in &rotation.pending_nodes {
        output::line(&format!("waiting for node {node}"));
    }
    if !rotation.pending_nodes.is_empty() {
        output::line("only if a node is permanently lost, remove it with `stator nodes remove ID`");
    }
    for region in &rotation.pending_regions {
        output::line(&format!(
            "waiting for region {region}: `stator regions list` shows whether it responds; to stop waiting, unlink it \
             with `stator regions remove {region}`"
        ));
    }
}

fn as_json(reply: &DescribeCaReply) -> String {
    let rotation = reply.rotation.as_ref().map(|rotation: &CaRotation| {
        json!({
            "step": rotation.step().as_str_name().to_lowercase(),
            "pending_nodes": rotation.pending_nodes,
            "pending_regions": rotation.pending_regions,
        })
    });
    json!({ "fingerprint": reply.fingerprint, "rotated_ms": reply.rotated_ms, "rotation": rotation }).to_string()
}
