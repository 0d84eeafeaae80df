//! Commands from node to node (`Service::Forward`). A message has the time left instead of a deadline, as clocks differ.

use crate::host::Host;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use stator_environment::{BoxFuture, Environment, Handler, Network, Service};
use stator_format::{FormatError, first_version};
use stator_item::{NodeId, PartitionId, Timestamp};
use stator_partition::{Attempt, CommandId, Refusal, Reply, codec};
use stator_replica::{Consistency, Request};
use std::{sync::Arc, time::Duration};
use tokio::sync::Semaphore;

/// Bytes of the commands of all other nodes that this one works on at once.
const BYTES_MAX: usize = 128 << 20;

#[derive(Serialize, Deserialize)]
struct Header {
    partition: PartitionId,
    id: CommandId,
    birth: Timestamp,
    is_repeated: bool,
    epoch: u64,
    left_us: u64,
    consistency: Consistency,
}

first_version!(2, Header => "forwarded command");

/// A command on its way to one partition.
pub(crate) struct Forwarded {
    pub partition: PartitionId,
    pub request: Request,
}

fn encode(forwarded: &Forwarded, left: Duration) -> Bytes {
    let request = &forwarded.request;
    let header = Header {
        partition: forwarded.partition,
        id: request.id,
        birth: request.birth,
        is_repeated: request.attempt == Attempt::Repeated,
        epoch: request.epoch,
        left_us: left.as_micros() as u64,
        consistency: request.consistency,
    };
    let mut bytes = stator_format::encode(&header, 128);
    bytes.extend_from_slice(&codec::encode_command(&request.command));
    bytes.into()
}

pub(crate) fn decode(bytes: &[u8], environment: &Environment) -> Result<Forwarded, FormatError> {
    let (header, rest) = stator_format::take::<Header>(bytes)?;
    let request = Request {
        id: header.id,
        birth: header.birth,
        attempt: if header.is_repeated { Attempt::Repeated } else { Attempt::First },
        epoch: header.epoch,
        deadline: environment.clock.elapsed() + Duration::from_micros(header.left_us),
        consistency: header.consistency,
        command: Arc::new(codec::decode_command(rest)?),
    };
    Ok(Forwarded { partition: header.partition, request })
}

/// Sends a command to another node. After an error of the network the command may have had its effect or not.
pub(crate) async fn forward(
    network: &dyn Network,
    to: NodeId,
    forwarded: &Forwarded,
    left: Duration,
) -> Result<Reply, Refusal> {
    let reply = network.call(to, Service::Forward, encode(forwarded, left), left).await;
    match reply {
        Ok(bytes) => codec::decode_outcome(&bytes).unwrap_or_else(|error| {
            Err(Refusal::Unavailable(format!("node {to} answered what cannot be read: {error}")))
        }),
        Err(error) => Err(Refusal::Unavailable(error.to_string())),
    }
}

/// Takes forwarded commands to the replica here.
pub(crate) struct ForwardHandler {
    host: Arc<Host>,
    /// A permit for each byte.
    room: Arc<Semaphore>,
}

impl ForwardHandler {
    pub fn new(host: Arc<Host>) -> ForwardHandler {
        ForwardHandler { host, room: Arc::new(Semaphore::new(BYTES_MAX)) }
    }
}

impl Handler for ForwardHandler {
    fn handle(&self, _from: NodeId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let host = self.host.clone();
        let room = self.room.clone().try_acquire_many_owned(u32::try_from(body.len()).unwrap_or(u32::MAX));
        Box::pin(async move {
            let forwarded = decode(&body, &host.parts.environment).map_err(|error| error.to_string())?;
            let outcome = match host.replica(forwarded.partition) {
                Some(_) if room.is_err() && !forwarded.request.command.ends_transaction() => Err(Refusal::Overloaded),
                Some(replica) => host.submit(&replica, forwarded.request).await,
                None => Err(Refusal::NotLeader { leader: None }),
            };
            Ok(codec::encode_outcome(&outcome).into())
        })
    }
}

#[cfg(test)]
mod tests;
