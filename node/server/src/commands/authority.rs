//! `stator authority`: the certificate authority of the cluster, and its renewal.

use super::connection::{change_failed, connect, told};
use crate::{
    error::ServerError,
    settings::{Target, authority::AuthorityCommand},
    show,
};
use serde_json::json;
use stator_proto::admin::{
    AuthorityRenewal, AuthorityReply, AuthorityRequest, RenewAuthorityRequest, authority_renewal::Step,
};

pub async fn run(command: Option<AuthorityCommand>, target: Target, is_json: bool) -> Result<(), ServerError> {
    let mut admin = connect(&target).await?;
    if let Some(AuthorityCommand::Renew) = command {
        admin.renew_authority(RenewAuthorityRequest {}).await.map_err(change_failed)?;
        show::line("the renewal has begun: `stator authority` shows how far it is");
        show::line("join and region secrets that nobody has used yet end with it: make new ones when it is over");
        return Ok(());
    }
    let reply = admin.authority(AuthorityRequest {}).await.map_err(told)?.into_inner();
    if is_json {
        show::line(&as_json(&reply))
    } else {
        print(&reply)
    }
    Ok(())
}

fn print(reply: &AuthorityReply) {
    show::line(&format!("certificate authority {}", reply.fingerprint));
    let Some(renewal) = &reply.renewal else {
        show::line(&match reply.renewed_ms {
            Some(renewed_ms) => format!("renewed {}: no former one is believed any more", show::date(renewed_ms)),
            None => "never renewed".to_owned(),
        });
        return;
    };
    show::line(match renewal.step() {
        Step::Trust => "renewal, step 1 of 3: all learn to believe the new authority, too",
        Step::Show => "renewal, step 2 of 3: nodes show certificates of the new one",
        Step::Forget => "renewal, step 3 of 3: all forget the former one",
        Step::Unspecified => "renewal, in a step that this program does not know",
    });
    for node in &renewal.awaited_nodes {
        show::line(&format!("waits for node {node}: if it is gone for good, `stator nodes remove {node}` ends that"));
    }
    for region in &renewal.awaited_regions {
        show::line(&format!(
            "waits for region {region}: `stator regions list` shows whether it answers; `stator regions remove {region}` ends that"
        ));
    }
}

fn as_json(reply: &AuthorityReply) -> String {
    let renewal = reply.renewal.as_ref().map(|renewal: &AuthorityRenewal| {
        json!({
            "step": renewal.step().as_str_name().to_lowercase(),
            "awaited_nodes": renewal.awaited_nodes,
            "awaited_regions": renewal.awaited_regions,
        })
    });
    json!({ "fingerprint": reply.fingerprint, "renewed_ms": reply.renewed_ms, "renewal": renewal }).to_string()
}
