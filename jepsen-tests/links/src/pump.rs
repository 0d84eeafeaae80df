//! Forwards one direction of a proxied connection. Chunks of bytes stay in order, and each is delayed or held back as
//! the fault rules require.

use super::{Pair, Shared};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
    sync::mpsc,
    time::Instant,
};

const CHUNK_BYTES: usize = 16 << 10;
/// Maximum number of byte chunks queued for forwarding. Beyond this, the sender gets backpressure.
const CHUNKS_MAX: usize = 64;
/// TCP's minimum retransmission timeout.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);

type Chunk = (Instant, Vec<u8>);

/// Forwards bytes from `from` to `to` until either side closes.
pub(super) async fn pump(shared: Arc<Shared>, pair: Pair, from: OwnedReadHalf, to: OwnedWriteHalf) -> io::Result<()> {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let reading = read_chunks(shared.clone(), pair, from, sender);
    let writing = write_chunks(shared, pair, receiver, to);
    let (read, written) = tokio::join!(reading, writing);
    read.and(written)
}

async fn read_chunks(
    shared: Arc<Shared>,
    pair: Pair,
    mut from: OwnedReadHalf,
    chunks: mpsc::Sender<Chunk>,
) -> io::Result<()> {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        let chunk = buffer.get(..length).unwrap_or_default().to_vec();
        if chunks.send((Instant::now() + chunk_delay(&shared, pair), chunk)).await.is_err() {
            return Ok(());
        }
    }
}

fn chunk_delay(shared: &Shared, pair: Pair) -> Duration {
    let rule = shared.rule(pair);
    let mut delay = rule.delay;
    if !rule.jitter.is_zero() {
        delay += rule.jitter.mul_f64(f64::from(shared.per_mille()) / 1_000.0);
    }
    let mut retransmit_timeout = RETRANSMIT_TIMEOUT;
    // A retransmission may be lost too, which doubles the timeout.
    while shared.per_mille() < rule.lost_per_mille.min(900) {
        shared.stats().lost_chunks += 1;
        delay += retransmit_timeout;
        retransmit_timeout *= 2;
    }
    if !delay.is_zero() {
        shared.stats().delayed_chunks += 1;
    }
    delay
}

async fn write_chunks(
    shared: Arc<Shared>,
    pair: Pair,
    mut chunks: mpsc::Receiver<Chunk>,
    mut to: OwnedWriteHalf,
) -> io::Result<()> {
    while let Some((due, chunk)) = chunks.recv().await {
        tokio::time::sleep_until(due).await;
        if shared.rule(pair).blocked {
            shared.stats().held_bytes += chunk.len() as u64;
            shared.wait_until_unblocked(pair).await;
        }
        to.write_all(&chunk).await?;
    }
    to.shutdown().await
}
