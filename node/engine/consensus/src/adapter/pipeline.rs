//! The appends that a leader has in flight to one follower.
//!
//! Between near zones there is one, and entries that are proposed meanwhile share the next. Between distant zones that
//! would add up to a round trip to each write, so further appends follow without waiting for a response.

use super::{
    Payload, Proposal, Types,
    network::{Append, Link, RpcResult},
    types::Vote,
};
use futures::{FutureExt, Stream, StreamExt, future::BoxFuture, stream::FuturesOrdered};
use openraft::raft::AppendResult;

/// No further append is sent while this many bytes are in flight. At a round trip of 80 ms it allows 50 MiB a second.
const BYTES_MAX: usize = 4 << 20;
/// What an entry counts besides its payload. This also bounds the number of appends in flight.
const ENTRY_OVERHEAD_BYTES: usize = 1 << 10;

type Response = RpcResult<AppendResult<Types>>;

pub(super) struct Pipeline<'a, S> {
    link: &'a Link,
    /// `None` once openraft has ended the stream.
    requests: Option<S>,
    /// Each append's vote, size and response, in the order of the log.
    in_flight: FuturesOrdered<BoxFuture<'a, (Vote, usize, Response)>>,
    bytes: usize,
    is_first: bool,
    /// Whether the first append has entries and awaits its response. It may be a retry to a slow follower.
    is_probing: bool,
}

impl<'a, S: Stream<Item = Append> + Unpin> Pipeline<'a, S> {
    pub(super) fn new(link: &'a Link, requests: S) -> Self {
        let in_flight = FuturesOrdered::new();
        Pipeline { link, requests: Some(requests), in_flight, bytes: 0, is_first: true, is_probing: false }
    }

    /// Sends requests until the oldest append has a response. openraft allows fewer responses than requests, and drops
    /// the pipeline after a failure or a conflict.
    pub(super) async fn next_response(&mut self) -> Option<Response> {
        loop {
            let has_room =
                self.in_flight.is_empty() || !self.is_probing && self.bytes < BYTES_MAX && self.link.is_distant();
            let requests = self.requests.as_mut().filter(|_| has_room);
            let may_send = requests.is_some();
            tokio::select! {
                biased;
                Some((vote, bytes, response)) = self.in_flight.next() => {
                    (self.bytes, self.is_probing) = (self.bytes - bytes, false);
                    self.link.record_result(vote, response.is_err());
                    return Some(response);
                }
                request = async { requests?.next().await }, if may_send => match request {
                    Some(append) => self.send(append),
                    None => self.requests = None,
                },
                else => return None,
            }
        }
    }

    fn send(&mut self, append: Append) {
        // The first request may be a probe. A later one without entries only has a new commit position.
        let is_first = std::mem::take(&mut self.is_first);
        if !is_first && append.entries.is_empty() {
            return self.link.send_commit_notice(&append, self.bytes > 0);
        }
        let sizes = append.entries.iter().map(|entry| match &entry.payload {
            Payload::Normal(Proposal(Some(payload))) => ENTRY_OVERHEAD_BYTES + payload.len(),
            _ => ENTRY_OVERHEAD_BYTES,
        });
        let (vote, bytes) = (append.vote, sizes.sum());
        let response = self.link.append(append, is_first, self.bytes);
        self.in_flight.push_back(response.map(move |response| (vote, bytes, response)).boxed());
        self.bytes += bytes;
        self.is_probing = is_first && bytes > 0;
    }
}
