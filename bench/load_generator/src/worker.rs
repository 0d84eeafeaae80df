//! A load generator worker, which runs one operation at a time over one connection.

use super::{
    connection::{Connection, Reply},
    pace::Pacer,
    peer::Peer,
    replica,
    request::{PreparedRequest, Requests},
    routed::RoutedConnections,
    streams::StreamState,
    tally::{Progress, Tally, Window},
    workload::{Call, Operation, OperationGenerator, Workload},
};
use crate::Error;
use parking_lot::Mutex;
use std::{
    ops::RangeInclusive,
    sync::{Arc, atomic::Ordering},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

/// Delay after an error, so that a dead server is not retried in a tight loop.
pub const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Parameters and state of one measurement, shared by all its workers.
pub struct MeasurementContext {
    pub peer: Peer,
    pub workload: Workload,
    pub items: u64,
    /// Shared stream state. Only set if the workload reads a stream.
    pub streaming: Option<Arc<StreamState>>,
    pub window: Window,
    /// Schedules the operations. Only set in an open loop.
    pub pace: Option<Pacer>,
    pub progress: Progress,
}

/// The reason why an operation failed.
#[derive(Debug)]
pub enum Failure {
    Refused {
        status: u16,
        body: String,
    },
    /// The status was 200, but the body is too short to contain the requested data, or so long that it must list
    /// unprocessed items.
    Implausible {
        body_bytes: usize,
    },
    /// Expected stream records or replicated items did not arrive.
    Stream(&'static str),
    NoReply(Error),
}

impl Failure {
    /// Fails unless the reply reports success and its body has one of the expected lengths.
    pub fn check(reply: Reply, reply_bytes: &RangeInclusive<usize>) -> Result<(), Failure> {
        match reply {
            Reply::Success { body_bytes, .. } if reply_bytes.contains(&body_bytes) => Ok(()),
            Reply::Success { body_bytes, .. } => Err(Failure::Implausible { body_bytes }),
            Reply::Refused { status, body } => Err(Failure::Refused { status, body }),
        }
    }

    pub fn kind(&self) -> String {
        match self {
            Failure::Refused { status, .. } => format!("status {status}"),
            Failure::Implausible { .. } => "implausible reply".into(),
            Failure::Stream(_) => "missing records".into(),
            Failure::NoReply(_) => "no reply".into(),
        }
    }

    pub fn describe(&self) -> String {
        match self {
            Failure::Refused { status, body } => format!("status {status}: {body}"),
            Failure::Implausible { body_bytes } => format!("unexpected reply of {body_bytes} bytes"),
            Failure::Stream(reason) => (*reason).to_owned(),
            Failure::NoReply(error) => error.to_string(),
        }
    }
}

/// Runs operations until the measurement window ends. `number` identifies the worker within the measurement.
pub async fn work(shared: Arc<MeasurementContext>, number: u64, tally: Arc<Mutex<Tally>>) {
    // Every measurement needs other keys and tokens. Otherwise it would read the items that the previous one left in
    // the cache, and the server would answer its transactions as retries.
    let seed = number.wrapping_mul(0x9e37_79b9).wrapping_add(now_ms());
    let mut generator = OperationGenerator::new(shared.workload, shared.items, shared.peer.next_insert.clone(), seed);
    let mut caller = Caller::new(shared.peer.clone(), seed);
    let remote = shared.peer.replica.as_ref().filter(|_| shared.workload == Workload::ReplicationLatency);
    let mut remote = remote.map(|replica| Caller::new(replica.peer.clone(), seed));
    let mut reader = shared.streaming.as_ref().and_then(|streaming| streaming.reader(&shared.peer, number));
    loop {
        let due = match &shared.pace {
            None => Instant::now(),
            Some(pace) => match pace.slot().await {
                Some(due) => due,
                None => return,
            },
        };
        if Instant::now() >= shared.window.until {
            return;
        }
        // `result` is the time from which the latency is measured, or the reason for the failure.
        let new_key = || shared.peer.next_insert.fetch_add(1, Ordering::Relaxed);
        let result = match (&mut reader, &shared.streaming, &mut remote) {
            (Some(reader), ..) => reader.read_full().await.map(|()| due),
            (None, Some(streaming), _) => streaming.put(&mut caller, new_key()).await,
            (None, None, Some(remote)) => replica::put(&mut caller, remote, new_key()).await,
            (None, None, None) => caller.operate(generator.next()).await.map(|()| due),
        };
        let finished = Instant::now();
        let counts = shared.window.contains(finished);
        match result {
            Ok(from) => {
                shared.progress.succeeded(finished, &shared.window);
                if counts {
                    tally.lock().succeeded(finished.saturating_duration_since(from));
                }
            }
            Err(failure) => {
                shared.progress.failed();
                if counts {
                    tally.lock().failed(failure.kind(), || failure.describe());
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Sends the benchmark's requests over one lazily opened connection, and reconnects to another node when the connection
/// breaks.
pub struct Caller {
    peer: Peer,
    requests: Requests,
    connection: Option<Connection>,
    /// Replaces `connection` if requests are routed by partition.
    routed: Option<RoutedConnections>,
}

impl Caller {
    pub fn new(peer: Peer, seed: u64) -> Caller {
        let routed = peer.router.clone().map(RoutedConnections::new);
        Caller { requests: peer.requests(seed), connection: None, routed, peer }
    }

    async fn operate(&mut self, operation: Operation) -> Result<(), Failure> {
        self.call(operation.first).await?;
        match operation.then {
            Some(then) => self.call(then).await,
            None => Ok(()),
        }
    }

    pub async fn call(&mut self, call: Call) -> Result<(), Failure> {
        if let (Some(routed), Requests::Dynamo(requests)) = (&mut self.routed, &mut self.requests) {
            return routed.call(requests, call).await;
        }
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.peer.connect().await.map_err(Failure::NoReply)?,
        };
        let PreparedRequest { request, reply_bytes } =
            self.requests.prepare(call, &connection.address, now_ms()).map_err(Failure::NoReply)?;
        match connection.exchange(request, 0).await {
            Ok(reply) => {
                self.connection = connection.is_reusable().then_some(connection);
                Failure::check(reply, &reply_bytes)
            }
            Err(error) => {
                self.peer.endpoints.report_failure(&connection.address);
                Err(Failure::NoReply(error))
            }
        }
    }
}

/// Returns the current time for request signatures, in milliseconds since the Unix epoch.
pub fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
