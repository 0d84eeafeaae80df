//! Forwards one direction of a proxied connection. Chunks of bytes stay in order, and each is delayed or held back as
//! the fault rules require.

use super::{Pair, Shared};
use std::{io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    time::Instant,
};

const CHUNK_BYTES: usize = 16 << 10;
/// Maximum number of bytes in flight, like TCP's window. Beyond this, the sender gets backpressure.
const WINDOW_BYTES: usize = 4 << 20;
/// How far a connection may queue ahead on a link with a limited bandwidth. Timers are too coarse to wait for each
/// chunk, and a longer queue would hold up the link's other connections.
const QUEUE_TIME: Duration = Duration::from_millis(5);
/// TCP's minimum retransmission timeout.
const RETRANSMIT_TIMEOUT: Duration = Duration::from_millis(200);

/// The time of delivery, the bytes, and their share of the window.
type Chunk = (Instant, Vec<u8>, OwnedSemaphorePermit);

/// Forwards bytes from `from` to `to` until either side closes.
pub(super) async fn pump(shared: Arc<Shared>, pair: Pair, from: OwnedReadHalf, to: OwnedWriteHalf) -> io::Result<()> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let reading = read_chunks(shared.clone(), pair, from, sender);
    let writing = write_chunks(shared, pair, receiver, to);
    let (read, written) = tokio::join!(reading, writing);
    read.and(written)
}

async fn read_chunks(
    shared: Arc<Shared>,
    pair: Pair,
    mut from: OwnedReadHalf,
    chunks: mpsc::UnboundedSender<Chunk>,
) -> io::Result<()> {
    let (mut buffer, window) = (vec![0; CHUNK_BYTES], Arc::new(Semaphore::new(WINDOW_BYTES)));
    loop {
        let length = from.read(&mut buffer).await?;
        if length == 0 {
            return Ok(());
        }
        let chunk = buffer.get(..length).unwrap_or_default().to_vec();
        let share = window.clone().acquire_many_owned(length as u32).await.map_err(io::Error::other)?;
        let sent = shared.rule(pair).bandwidth.map_or_else(Instant::now, |limit| shared.transmit(limit, length));
        if chunks.send((sent + chunk_delay(&shared, pair), chunk, share)).is_err() {
            return Ok(());
        }
        wait_until(sent - QUEUE_TIME).await;
    }
}

/// Unlike `sleep_until`, does not wait for the timer's next millisecond if `time` has passed.
async fn wait_until(time: Instant) {
    if time > Instant::now() {
        tokio::time::sleep_until(time).await;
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
    if !delay.is_zero() || rule.bandwidth.is_some() {
        shared.stats().delayed_chunks += 1;
    }
    delay
}

async fn write_chunks(
    shared: Arc<Shared>,
    pair: Pair,
    mut chunks: mpsc::UnboundedReceiver<Chunk>,
    mut to: OwnedWriteHalf,
) -> io::Result<()> {
    while let Some((due, chunk, _share)) = chunks.recv().await {
        wait_until(due).await;
        if shared.rule(pair).blocked {
            shared.stats().held_bytes += chunk.len() as u64;
            shared.wait_until_unblocked(pair).await;
        }
        to.write_all(&chunk).await?;
    }
    // A node that dies behind a network partition is silent: its peers do not learn that the connection has closed.
    shared.wait_until_unblocked(pair).await;
    to.shutdown().await
}
