//! `stator nodes`: who belongs to the cluster.

use super::connection::{reach, told};
use crate::{
    error::ServerError,
    settings::{AnyTarget, cluster::NodesCommand},
    show,
};
use stator_proto::admin::{ListNodesRequest, RemoveNodeRequest};

pub async fn run(command: NodesCommand, target: AnyTarget) -> Result<(), ServerError> {
    let mut admin = reach(&target).await?;
    match command {
        NodesCommand::List => {
            let nodes = admin.list_nodes(ListNodesRequest {}).await.map_err(told)?.into_inner().nodes;
            show::nodes(&nodes);
        }
        NodesCommand::Remove { id } => {
            let reply = admin.remove_node(RemoveNodeRequest { id }).await.map_err(told)?.into_inner();
            let replicas = match reply.replicas_lost {
                0 => "it had no replicas".to_owned(),
                lost => format!("its replicas ({lost}) are made anew on other nodes, as far as there are enough"),
            };
            show::line(&format!("node {id} is removed; {replicas}"));
        }
    }
    Ok(())
}
