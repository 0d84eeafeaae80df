//! Server side of `stator tail`: sends a stream's records as they are written.

use crate::tail::{Tail, TailDeps, TailError, TailFrom, TailRead};
use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use prost::Message;
use stator_aws::arn::Owner;
use stator_cluster::{Node, admin::unavailable};
use stator_dynamodb_model::api::operation::streams::{RecordSource, write_record};
use stator_environment::Environment;
use stator_proto::admin::{
    StreamRecord, TailReply, TailRequest,
    tail_request::{Position, Start},
};
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tonic::Status;

/// Timeout for starting to follow a stream (`stator tail`). It is shorter than the CLI's timeout, so that the CLI
/// receives the reason for a failure.
const OPEN_TIMEOUT: Duration = Duration::from_secs(15);
/// Interval between heartbeats to a `stator tail` client while the stream has no new records.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// How long a `stator tail` long poll on the client port waits for its first records. Node shutdown can be delayed by
/// as long. After the first records, the poll waits only `POLL_LINGER` for more.
const POLL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_LINGER: Duration = Duration::from_millis(100);
/// A `stator tail` long poll on the client port returns once its replies reach this many bytes.
const POLL_BYTES_MAX: usize = 4 << 20;

/// The stream of replies to a `Tail` gRPC call.
pub type TailReplies = BoxStream<'static, Result<TailReply, Status>>;

/// The server-side state of one `stator tail` client that follows a table's stream.
pub struct TailSession {
    pub tail: Tail,
    owner: Owner,
    environment: Environment,
    /// Cancelled at node shutdown to end the `stator tail` call, because the admin server waits for all calls in
    /// progress.
    stopping: CancellationToken,
    has_started: bool,
}

impl TailSession {
    /// Starts following a table's stream at the requested position, until `stopping` is cancelled.
    pub async fn open(
        node: &Node,
        tails: &TailDeps,
        request: TailRequest,
        stopping: CancellationToken,
    ) -> Result<TailSession, Status> {
        let from = match request.position {
            Some(Position::ResumeToken(token)) => TailFrom::Position(
                token.parse().map_err(|error| Status::invalid_argument(format!("{token}: {error}")))?,
            ),
            Some(Position::Start(start)) if start == i32::from(Start::Beginning) => TailFrom::Beginning,
            Some(Position::Start(_)) | None => TailFrom::Latest,
        };
        let environment = node.environment().clone();
        let records_max = if request.records_max == 0 { u64::MAX } else { request.records_max };
        let tail = environment.timeout(OPEN_TIMEOUT, Tail::start(tails, &request.table, from, records_max)).await;
        let tail = tail.ok_or_else(|| unavailable(node, "a partition is not responding".to_owned()))?;
        let tail = tail.map_err(|error| tail_error_status(&error))?;
        let catalog = node.catalog();
        let identity = catalog.identity().ok_or_else(|| Status::unavailable("the cluster is not bootstrapped yet"))?;
        let owner = Owner::new(&identity.region, &identity.account_id);
        Ok(TailSession { tail, owner, environment, stopping, has_started: false })
    }

    /// Returns the replies as a stream, which includes heartbeats.
    pub fn replies(self) -> TailReplies {
        let replies =
            stream::try_unfold(
                self,
                |mut session| async move { Ok(session.next().await?.map(|reply| (reply, session))) },
            );
        replies.boxed()
    }

    /// Returns the replies for one long-poll call: waits briefly for records, and includes those that follow
    /// immediately.
    pub async fn long_poll(mut self) -> Result<Vec<TailReply>, Status> {
        let (mut replies, mut bytes, environment) = (Vec::new(), 0, self.environment.clone());
        let mut until = environment.clock.elapsed() + POLL_TIMEOUT;
        while bytes < POLL_BYTES_MAX {
            let left = until.saturating_sub(environment.clock.elapsed());
            let Some(next) = environment.timeout(left, self.next()).await else { break };
            let Some(reply) = next? else { return Ok(replies) };
            if !reply.records.is_empty() {
                until = until.min(environment.clock.elapsed() + POLL_LINGER);
            }
            bytes += reply.encoded_len();
            replies.push(reply);
        }
        replies.push(TailReply { call_again: true, ..self.heartbeat() });
        Ok(replies)
    }

    async fn next(&mut self) -> Result<Option<TailReply>, Status> {
        if !self.has_started {
            self.has_started = true;
            return Ok(Some(self.heartbeat()));
        }
        tokio::select! {
            biased;
            () = self.stopping.cancelled() => Err(Status::unavailable("the node is shutting down")),
            read = self.environment.timeout(HEARTBEAT_INTERVAL, self.tail.next()) => match read {
                Some(Some(Ok(read))) => self.records_reply(&read).map(Some),
                Some(Some(Err(error))) => Err(tail_error_status(&error)),
                Some(None) => Ok(None),
                None => Ok(Some(self.heartbeat())),
            }
        }
    }

    fn heartbeat(&self) -> TailReply {
        TailReply { resume_token: self.tail.position().to_string(), ..TailReply::default() }
    }

    fn records_reply(&self, read: &TailRead) -> Result<TailReply, Status> {
        let (position, stream) = (self.tail.position(), &self.tail.stream);
        let (table, stream, view) = (position.table, stream.label, stream.view);
        let source = RecordSource { owner: &self.owner, table, stream, shard: read.shard, view, arn: None };
        let records = read.records.iter().filter(|record| record.is_visible()).map(|record| {
            let mut json = Vec::new();
            write_record(record, &source, &mut json)
                .map_err(|_| Status::data_loss(format!("record {} cannot be read", record.sequence)))?;
            let (sequence_number, created_ms) = (record.sequence.to_string(), record.created_ms);
            Ok(StreamRecord { sequence_number, created_ms, json: json.into() })
        });
        let records = records.collect::<Result<_, Status>>()?;
        Ok(TailReply { records, shard_id: read.shard.to_string(), ..self.heartbeat() })
    }
}

fn tail_error_status(error: &TailError) -> Status {
    let message = error.to_string();
    match error {
        TailError::NoStream(_) => Status::not_found(message),
        TailError::OtherStream => Status::invalid_argument(message),
        TailError::Trimmed => Status::out_of_range(message),
        TailError::TooMany => Status::resource_exhausted(message),
        TailError::Unavailable(..) | TailError::StaleCatalog => Status::unavailable(message),
    }
}
