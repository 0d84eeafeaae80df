//! Lanes and their limits. Messages of different urgency use separate streams, called lanes.

use stator_environment::Service;
use std::time::Duration;

/// A traffic class between two nodes. Each lane has its own stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
#[repr(u8)]
pub enum Lane {
    /// Raft and catalog messages. Delays can cause leader changes.
    Urgent = 1,
    /// Client commands that are forwarded to another node.
    Forward = 2,
    /// Large messages, such as snapshot chunks.
    Bulk = 3,
    /// Raft heartbeats, which stay small and timely while the urgent lane carries large entries.
    Heartbeats = 4,
}

impl Lane {
    /// All traffic classes (lanes).
    pub const ALL: [Lane; 4] = [Lane::Urgent, Lane::Forward, Lane::Bulk, Lane::Heartbeats];

    /// Returns the traffic class (lane) that carries a service's messages.
    pub fn of(service: Service) -> Lane {
        match service {
            Service::Raft | Service::Catalog => Lane::Urgent,
            Service::RaftHeartbeats => Lane::Heartbeats,
            Service::Forward | Service::Caches => Lane::Forward,
            Service::Snapshot
            | Service::Conflicts
            | Service::Imports
            | Service::Usage
            | Service::WebSockets
            | Service::SharedClusters
            | Service::Faults => Lane::Bulk,
        }
    }

    /// Returns the name of this traffic class in metrics and logs.
    pub fn name(self) -> &'static str {
        match self {
            Lane::Urgent => "urgent",
            Lane::Forward => "forward",
            Lane::Bulk => "bulk",
            Lane::Heartbeats => "heartbeats",
        }
    }

    /// Returns the traffic class (lane) that has this number in the wire format.
    pub(crate) fn from_number(number: u32) -> Option<Lane> {
        Lane::ALL.into_iter().find(|lane| *lane as u32 == number)
    }

    pub(crate) fn index(self) -> usize {
        self as usize - 1
    }
}

/// All services, ordered by their number in the wire format.
pub(crate) const SERVICES: [Service; 12] = [
    Service::Raft,
    Service::Forward,
    Service::Catalog,
    Service::Snapshot,
    Service::Caches,
    Service::Conflicts,
    Service::Imports,
    Service::Usage,
    Service::WebSockets,
    Service::RaftHeartbeats,
    Service::Faults,
    Service::SharedClusters,
];

/// Returns the service that has this number in the wire format.
pub(crate) fn service_from_number(number: u32) -> Option<Service> {
    SERVICES.into_iter().find(|service| *service as u32 == number)
}

/// Per-link limits, which bound the memory that the transport uses.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Maximum number of calls awaiting a response. Further calls fail as overloaded.
    pub calls_max: usize,
    /// Maximum total bytes of bodies queued for sending. An empty queue accepts one body of any size.
    pub queue_bytes_max: usize,
    /// Size in bytes at which a batch stops accepting further frames.
    pub batch_bytes_max: usize,
    /// Maximum size in bytes of a request or response body.
    pub body_bytes_max: usize,
    /// Maximum number of requests handled concurrently per stream between two nodes, except for bulk traffic. Further
    /// requests wait in the socket, and then at the caller.
    pub handlers_max: usize,
    /// Maximum number of requests handled concurrently per stream of bulk traffic, whose messages are large.
    pub bulk_handlers_max: usize,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            calls_max: 16 * 1024,
            queue_bytes_max: 32 << 20,
            batch_bytes_max: 1 << 20,
            body_bytes_max: 24 << 20,
            handlers_max: 2048,
            bulk_handlers_max: 8,
        }
    }
}

impl Limits {
    pub(crate) fn handlers_max_of(&self, lane: Lane) -> usize {
        match lane {
            Lane::Urgent | Lane::Forward | Lane::Heartbeats => self.handlers_max,
            Lane::Bulk => self.bulk_handlers_max,
        }
    }

    /// Returns the maximum size of a gRPC message in bytes: an almost full batch plus a body of the maximum size.
    pub(crate) fn message_bytes_max(&self) -> usize {
        self.batch_bytes_max + self.body_bytes_max + (64 << 10)
    }
}

/// Timeout for establishing a link, including TCP, TLS and both hello messages.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval between HTTP/2 pings on every connection.
pub(crate) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is considered dead if a ping is not acknowledged within this time.
pub(crate) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_millis(1500);
/// Ping timeout between regions. It is longer because those links can be slow, and a ping queues behind earlier data.
pub(crate) const REGION_KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// The HTTP/2 flow control window of one link. It is larger than a batch, so that large batches do not stall.
pub(crate) const WINDOW_BYTES: u32 = 4 << 20;
/// The maximum HTTP/2 frame size. Large frames need fewer headers and fewer event loop iterations per batch.
pub(crate) const HTTP_FRAME_BYTES: u32 = 256 << 10;
