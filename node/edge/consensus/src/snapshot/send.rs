//! Sends a snapshot, on the leader.

use super::{PIECE_DEADLINE, outgoing::Progress};
use crate::{
    LogPosition, SnapshotSource,
    encoding::{VoteRecord, encode},
    link::Link,
    raft_types::{Entry, Types, position},
    replica::Replica,
    state::Gate,
    wire::{
        Place, Request, RequestBody, Response, SnapshotBody, SnapshotHead, SnapshotRequest, SnapshotResponse,
        encode_append, encode_piece,
    },
};
use bytes::Bytes;
use openraft::{
    StorageError,
    errors::{StreamingError, Unreachable},
    type_config::alias::SnapshotOf,
};
use stator_environment::{DiskError, NetworkError, Service};
use stator_format::decode;
use stator_mutants::Mutant;
use std::{io, sync::Arc, time::Duration};

/// Entries are sent between two pieces once this many wait.
const ENTRIES_MIN: u64 = 64;
/// Attempts at one message of a snapshot: one broken connection must not cost all pieces that were sent.
const ATTEMPTS_MAX: u32 = 3;
const RETRY_AFTER: Duration = Duration::from_millis(500);

type Sent<T> = Result<T, StreamingError<Types>>;

fn unreachable(reason: impl ToString) -> StreamingError<Types> {
    StreamingError::Unreachable(Unreachable::from_string(reason))
}

fn disk(error: DiskError) -> StreamingError<Types> {
    let error = io::Error::other(error);
    StreamingError::StorageError(StorageError::from_io_error(
        openraft::ErrorSubject::Snapshot(None),
        openraft::ErrorVerb::Read,
        error,
    ))
}

/// Brings the receiver to `snapshot`'s position or a later one. Returns the receiver's vote.
pub(crate) async fn send(link: &Link, vote: VoteRecord, snapshot: SnapshotOf<Types, Arc<Gate>>) -> Sent<VoteRecord> {
    let node = link.node().map_err(unreachable)?;
    let replica = node.replica(link.from).ok_or_else(|| unreachable("the replica is closed"))?;
    let offered = snapshot.meta.last_log_id.as_ref().map(position).ok_or_else(nothing_yet)?;
    let mut sender = Sender { link, replica, vote, transfer: node.environment.random.next_u64(), bytes: 0 };
    let offer = encode(&sender.request(SnapshotBody::Offer { position: offered }));
    let answer = node.call(link.to_node, Service::Snapshot, offer, PIECE_DEADLINE).await;
    match decode(&answer.map_err(unreachable)?).map_err(unreachable)? {
        SnapshotResponse::HigherVote(higher) => Ok(higher),
        SnapshotResponse::Has => Ok(vote),
        SnapshotResponse::Wanted if sender.append_up_to(offered).await? => Ok(vote),
        SnapshotResponse::Wanted => sender.send_state(snapshot.snapshot.pin().map_err(disk)?).await,
    }
}

fn nothing_yet() -> StreamingError<Types> {
    unreachable("there is nothing to send yet")
}

struct Sender<'a> {
    link: &'a Link,
    replica: Arc<Replica>,
    vote: VoteRecord,
    transfer: u64,
    /// Bytes of the pieces that the receiver has acknowledged.
    bytes: u64,
}

impl Sender<'_> {
    async fn send_state(&mut self, source: Arc<dyn SnapshotSource>) -> Sent<VoteRecord> {
        let (node, applied) = (&self.replica.node, source.applied());
        let mut last = applied.position.ok_or_else(nothing_yet)?;
        let mut place = Place::First(SnapshotHead { position: last, membership: applied.membership });
        let mut cursor: Option<Bytes> = None;
        let mut takes_entries = !stator_mutants::is(Mutant::PurgeUnderSnapshot);
        let mut took = Duration::ZERO;
        for number in 0.. {
            self.note(last, false);
            // An empty piece ends the snapshot, after the log. So the receiver has again all entries that it once acknowledged.
            let is_end = number > 0 && cursor.is_none();
            if number > 0 && takes_entries {
                takes_entries = self.send_entries(&mut last, if is_end { 1 } else { ENTRIES_MIN }).await?;
            }
            let begun = node.now();
            let (source, from, bytes_max) = (source.clone(), cursor.take(), node.settings.snapshot_piece_bytes);
            let read = move || if is_end { Ok((source.empty_piece(), None)) } else { source.chunk(from, bytes_max) };
            let read = node.environment.blocking(read).await.ok_or_else(|| unreachable("this node is closing"))?;
            let (piece, next) = read.map_err(disk)?;
            let reading = node.now() - begun;
            node.pace(piece.len(), took).await;
            let begun = node.now();
            node.metrics.snapshot_sent_bytes.inc_by(piece.len() as u64);
            let place = std::mem::replace(&mut place, Place::Middle);
            let request = self.request(SnapshotBody::Piece { transfer: self.transfer, number, place });
            let answer = self.call(encode_piece(&request, is_end, &piece)).await.map_err(unreachable)?;
            took = reading + (node.now() - begun);
            self.bytes += piece.len() as u64;
            match (decode(&answer).map_err(unreachable)?, is_end) {
                (SnapshotResponse::HigherVote(higher), _) => return Ok(higher),
                (SnapshotResponse::Has, true) => break,
                (SnapshotResponse::Wanted, false) => cursor = next,
                (answer, _) => return Err(unreachable(format!("unexpected answer {answer:?}"))),
            }
        }
        self.note(last, true);
        node.metrics.snapshots_sent.inc();
        Ok(self.vote)
    }

    /// Sends the entries that the log has now after `last`, until fewer than `at_least` are left. `false`: the receiver takes none, as
    /// programs of cluster format 2 do.
    async fn send_entries(&self, last: &mut LogPosition, at_least: u64) -> Sent<bool> {
        // A log that is purged to its end has no last entry, but it has an end.
        let end = self.replica.log().last().map_err(disk)?.map_or(0, |end| end.index);
        while last.index + at_least <= end {
            let entries = self.entries_after(*last)?;
            let sent =
                entries.last().ok_or_else(|| unreachable("the log had no room for what was written meanwhile"))?;
            let body = SnapshotBody::Entries { transfer: self.transfer, previous: *last, count: entries.len() as u32 };
            match self.call(encode_append(&self.request(body), &entries)).await {
                Ok(_) => *last = position(&sent.log_id),
                Err(NetworkError::Refused(..)) => return Ok(false),
                Err(error) => return Err(unreachable(error)),
            }
            self.note(*last, false);
        }
        Ok(true)
    }

    /// openraft goes on at the position of the last snapshot, and asks for another if that is purged. But the receiver's log is further:
    /// appends bring it to `goal`. `false`: it does need a snapshot.
    async fn append_up_to(&self, goal: LogPosition) -> Sent<bool> {
        let progress = self.replica.outgoing.progress(self.link.to);
        let Some(Progress { mut last, .. }) =
            progress.filter(|known| known.is_installed && known.term == self.vote.term)
        else {
            return Ok(false);
        };
        loop {
            let entries = self.entries_after(last)?;
            if entries.is_empty() && last < goal {
                return Ok(false);
            }
            let body = RequestBody::Append {
                previous: Some(last),
                committed: Some(goal),
                entries_count: entries.len() as u32,
            };
            let message = encode_append(&Request { to: self.link.to.0, vote: self.vote, body }, &entries);
            let answer = self.replica.node.call(self.link.to_node, Service::Raft, message, PIECE_DEADLINE).await;
            if decode(&answer.map_err(unreachable)?) != Ok(Response::Appended) {
                return Ok(false);
            }
            last = entries.last().map_or(last, |sent| position(&sent.log_id));
            self.note(last, true);
            if last >= goal {
                return Ok(true);
            }
        }
    }

    /// The next entries of this leader's log; none if they are purged.
    fn entries_after(&self, last: LogPosition) -> Sent<Vec<Entry>> {
        let log = self.replica.log();
        let entries = log.read(last.index + 1, u64::MAX).map_err(disk)?;
        // Another leader's vote is saved before its entries. So with the same term after the reading, these were this leader's.
        match log.summary().map_err(disk)?.vote {
            Some(vote) if vote.term == self.vote.term => Ok(entries),
            _ => Err(unreachable("another replica leads by now")),
        }
    }

    fn note(&self, last: LogPosition, is_installed: bool) {
        let progress = Progress { term: self.vote.term, last, is_installed, bytes: self.bytes };
        self.replica.outgoing.note(self.link.to, progress, self.replica.node.now());
    }

    fn request(&self, body: SnapshotBody) -> SnapshotRequest {
        SnapshotRequest { to: self.link.to.0, vote: self.vote, body }
    }

    async fn call(&self, message: Bytes) -> Result<Bytes, NetworkError> {
        let node = &self.replica.node;
        let attempt = || node.call(self.link.to_node, Service::Snapshot, message.clone(), PIECE_DEADLINE);
        for _ in 1..ATTEMPTS_MAX {
            match attempt().await {
                answer @ (Ok(_) | Err(NetworkError::Refused(..))) => return answer,
                Err(_) => node.environment.sleep(RETRY_AFTER).await,
            }
        }
        attempt().await
    }
}
