//! `stator recover`: recovers a cluster that has permanently lost its majority.

use super::connection::{call_failed, change_failed, socket_channel};
use crate::{args::cluster::RecoverSettings, output};
use stator_catalog::cluster::format_nodes;
use stator_cluster::admin::text;
use stator_item::NodeId;
use stator_proto::admin::{
    RecoverReply, RecoverRequest, Recovery, disaster_recovery_client::DisasterRecoveryClient, recovery::Loss,
};
use stator_server::{error::ServerError, settings::data_directory};
use std::time::Duration;

/// Timeout of the recovery request. It is long because thousands of Raft groups may have to be restarted one at a time.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3_600);

pub async fn run(RecoverSettings { target, lost }: RecoverSettings) -> Result<(), ServerError> {
    let is_confirmed = !lost.is_empty();
    let mut node = DisasterRecoveryClient::new(socket_channel(&target, RECOVERY_TIMEOUT).await?);
    let reply = node.recover(RecoverRequest { lost }).await;
    let reply = reply.map_err(|status| if is_confirmed { change_failed(status) } else { call_failed(status) })?;
    let RecoverReply { recovery, previous } = reply.into_inner();
    let Some(recovery) = recovery else {
        output::line("every Raft group has a majority: there is nothing to recover");
        for recovery in &previous {
            print_recovery(&format!("\nrecovered {} without", text::date(recovery.at_ms)), recovery);
        }
        return Ok(());
    };
    if is_confirmed {
        print_recovery("the cluster is recovered without", &recovery);
        output::line(
            "\nNever restart the lost nodes. Add new nodes until there are three, because some data now has only one \
             replica.",
        );
        return Ok(());
    }
    print_recovery("recovery would continue without", &recovery);
    let lost: Vec<String> = recovery.lost.iter().map(u64::to_string).collect();
    let command = text::command(&format!("recover --lost {}", lost.join(",")), &data_directory(target.data)?);
    output::line(
        "\nNothing was changed. If one of these nodes can be brought back, do that instead: no data is lost that way.",
    );
    output::line(&format!("Otherwise make sure that they stay down, and run {command}"));
    Ok(())
}

fn print_recovery(prefix: &str, recovery: &Recovery) {
    let lost: Vec<NodeId> = recovery.lost.iter().copied().map(NodeId).collect();
    output::line(&format!("{prefix} {}", format_nodes(&lost)));
    if recovery.of_catalog {
        output::line("  - the catalog: recent changes to tables, functions and access keys may be lost");
    }
    for loss in &recovery.losses {
        describe_loss(loss).iter().for_each(|sentence| output::line(&format!("  - table {}: {sentence}", loss.table)));
    }
}

fn describe_loss(loss: &Loss) -> Vec<String> {
    let mut sentences = Vec::new();
    if loss.emptied > 0 {
        sentences
            .push(format!("ALL ITEMS in {} of its partitions are lost, because no replica survived", loss.emptied));
    }
    if loss.retired > 0 {
        sentences.push(format!(
            "the stream records of {} of its former partitions are lost, including any that a trigger or Kinesis \
             destination had not received",
            loss.retired
        ));
    }
    if loss.restarted > 0 {
        let writes = match loss.written_ms {
            0 => "the latest writes".to_owned(),
            written_ms => format!("writes after {}", text::date(written_ms)),
        };
        sentences.push(format!(
            "in {} of its partitions, {writes} may be lost, including parts of transactions",
            loss.restarted
        ));
    }
    let indexes = loss.indexes.iter();
    sentences.extend(
        indexes.map(|index| {
            format!("index {index} may be out of sync with the table: delete the index and create it again")
        }),
    );
    if loss.is_global {
        sentences.push(
            "other regions will not resend the lost writes: delete this region's replica of the table and create it \
             again"
                .to_owned(),
        );
    }
    sentences
}
