//! What an operator can set of the edge.

use std::time::Duration;

/// Whose requests are served.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Authentication {
    /// Those with a valid Signature Version 4 of one of the cluster's access keys.
    #[default]
    Verify,
    /// Everybody's, with any credentials or none. For development on one machine.
    Anyone,
}

/// Settings of the edge. `Default` gives the defaults that the doc lines name.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Whose requests are served. Default: those of the cluster's access keys.
    pub authentication: Authentication,
    /// Whether the node still waits for its cluster: it answers probes, and refuses all else with the reason. Default no.
    pub is_starting: bool,
    /// Whether clients come over TLS. Then only functions on this machine come without, and what they say crosses no network: it is
    /// as secure. Default no.
    pub clients_use_tls: bool,
    /// Most connections at once that have sent a request of a known sender; further ones remain strangers. Default 20,000.
    pub connections_max: usize,
    /// Most connections at once that have not; a newcomer displaces an older one. Default 1,000.
    pub strangers_max: usize,
    /// Most bytes of requests that strangers have in memory at once, beside everybody else's; room for the largest body there is,
    /// a function's code. Default 80 MiB.
    pub strangers_bytes_max: usize,
    /// Most requests that are worked on at once; further ones are throttled. Default 4,096.
    pub requests_max: usize,
    /// Most requests that wait for records of streams at once; further ones are answered without a wait. Default 1,024.
    pub waiters_max: usize,
    /// Most attribute lists that clients of the accelerator may have in the cluster. Ordinary applications have some hundred; who has ids as
    /// names of attributes has one for each item. Default 100,000.
    pub attribute_lists_max: u64,
    /// Most bytes that all attribute lists may take in the cluster. Default 64 MiB.
    pub attribute_lists_bytes_max: u64,
    /// Most bytes of request bodies and their parsed forms, all requests together. Further bodies are throttled, and
    /// further requests are parsed and executed one at a time. Default 256 MiB.
    pub bodies_bytes_max: usize,
    /// Most bytes of replies that are being built or sent, all requests together. Further reads wait, and are throttled
    /// after `request_time_max`. Default 256 MiB.
    pub replies_bytes_max: usize,
    /// Longest wait for the head of a request, the idle time before it included. Default 75 s.
    pub head_wait_max: Duration,
    /// The same for strangers. Default 10 s.
    pub stranger_wait_max: Duration,
    /// Longest wait for the next piece of a request's body. For strangers it is the limit for the whole body, and longer for a long one.
    /// Also the longest time for which a client may take nothing of a large reply. Default 20 s.
    pub body_wait_max: Duration,
    /// Longest time that a request is worked on. Default 5 s.
    pub request_time_max: Duration,
    /// Whether `/metrics` is there for operators only, at [`Port::Operators`](crate::Port). Default no: at every port.
    pub metrics_for_operators_only: bool,
    /// Replies from this size on are compressed where the client takes that. Default 4 KiB, as DynamoDB.
    pub compressed_reply_bytes_min: usize,
    /// Origins whose pages may send requests and read the replies (`*`: all). Where anyone may call, so may the pages of this machine.
    /// Default none.
    pub allowed_origins: Vec<String>,
    /// Names of the node beside `localhost` and all addresses. Asked for only where anyone may call. Default none.
    pub allowed_hosts: Vec<String>,
    /// Longest time that requests under way may take to finish at a shutdown. Default 10 s.
    pub shutdown_time_max: Duration,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            authentication: Authentication::Verify,
            is_starting: false,
            clients_use_tls: false,
            connections_max: 20_000,
            strangers_max: 1_000,
            strangers_bytes_max: 80 << 20,
            requests_max: 4_096,
            waiters_max: 1_024,
            attribute_lists_max: 100_000,
            attribute_lists_bytes_max: 64 << 20,
            bodies_bytes_max: 256 << 20,
            replies_bytes_max: 256 << 20,
            head_wait_max: Duration::from_secs(75),
            stranger_wait_max: Duration::from_secs(10),
            body_wait_max: Duration::from_secs(20),
            request_time_max: Duration::from_secs(5),
            metrics_for_operators_only: false,
            compressed_reply_bytes_min: 4 << 10,
            allowed_origins: Vec::new(),
            allowed_hosts: Vec::new(),
            shutdown_time_max: Duration::from_secs(10),
        }
    }
}
