//! `stator recover`: the way back for a cluster that has lost its majority for good.

use super::connection::{change_failed, socket_channel, told};
use crate::{
    error::ServerError,
    settings::{cluster::RecoverSettings, data_directory},
    show,
};
use stator_catalog::cluster::name_nodes;
use stator_item::NodeId;
use stator_proto::admin::{RecoverReply, RecoverRequest, Recovery, recovery::Loss, rescue_client::RescueClient};
use std::time::Duration;

/// Thousands of groups may have to begin anew, one after the other.
const ANSWER_MAX: Duration = Duration::from_secs(3_600);

pub async fn run(RecoverSettings { target, lost }: RecoverSettings) -> Result<(), ServerError> {
    let is_done = !lost.is_empty();
    let mut node = RescueClient::new(socket_channel(&target, ANSWER_MAX).await?);
    let reply = node.recover(RecoverRequest { lost }).await;
    let reply = reply.map_err(|status| if is_done { change_failed(status) } else { told(status) })?;
    let RecoverReply { recovery, former } = reply.into_inner();
    let Some(recovery) = recovery else {
        show::line("every group has a majority: there is nothing to recover");
        for recovery in &former {
            tell(&format!("\nrecovered {} without", show::date(recovery.at_ms)), recovery);
        }
        return Ok(());
    };
    if is_done {
        tell("the cluster is recovered without", &recovery);
        show::line(
            "\nNever start what was lost again. Let new nodes join until there are three: some data is on one disk only.",
        );
        return Ok(());
    }
    tell("a recovery would go on without", &recovery);
    let lost: Vec<String> = recovery.lost.iter().map(u64::to_string).collect();
    let command = show::command(&format!("recover --lost {}", lost.join(",")), &data_directory(target.data)?);
    show::line("\nNothing was changed. If one of these nodes can be brought back, do that instead: it loses nothing.");
    show::line(&format!("Else make sure that they stay down, and run {command}"));
    Ok(())
}

fn tell(beginning: &str, recovery: &Recovery) {
    let lost: Vec<NodeId> = recovery.lost.iter().copied().map(NodeId).collect();
    show::line(&format!("{beginning} {}", name_nodes(&lost)));
    if recovery.of_catalog {
        show::line("  - the catalog: the latest changes of tables, functions and access keys may be lost");
    }
    for loss in &recovery.losses {
        sentences(loss).iter().for_each(|sentence| show::line(&format!("  - table {}: {sentence}", loss.table)));
    }
}

fn sentences(loss: &Loss) -> Vec<String> {
    let mut sentences = Vec::new();
    if loss.emptied > 0 {
        sentences.push(format!("ALL ITEMS of {} of its partitions are lost, as no replica has survived", loss.emptied));
    }
    if loss.restarted > 0 {
        let writes = match loss.written_ms {
            0 => "the latest writes".to_owned(),
            written_ms => format!("writes after {}", show::date(written_ms)),
        };
        sentences.push(format!(
            "in {} of its partitions {writes} may be lost, parts of transactions among them",
            loss.restarted
        ));
    }
    let indexes = loss.indexes.iter();
    sentences.extend(
        indexes.map(|index| format!("index {index} may not follow it any more: delete it, and create it again")),
    );
    if loss.is_global {
        sentences.push(
            "other regions do not send again what is lost here: delete this replica, and create it again".to_owned(),
        );
    }
    sentences
}
