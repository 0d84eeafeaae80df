//! The send queue of a socket.

use super::{Close, SocketLimits, Writer};
use crate::listener::{Budget, Reservation};
use parking_lot::Mutex;
use stator_environment::Environment;
use std::{io, mem, time::Duration};
use tokio::{io::AsyncWriteExt, sync::Notify};
use tokio_tungstenite::tungstenite::protocol::frame::{
    FrameHeader,
    coding::{CloseCode, Control, Data, OpCode},
};
use tokio_util::sync::CancellationToken;

/// The limit on queued frames. As many bytes again may be in the process of being written.
const QUEUE_BYTES_MAX: usize = 512 << 10;
/// The time in which a client must read [`CHUNK_BYTES`].
const SEND_TIMEOUT: Duration = Duration::from_secs(20);
/// It also bounds the buffer of TLS.
const CHUNK_BYTES: usize = 16 << 10;

/// The reason why a message was not queued.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SendError {
    Closed,
    TooLarge,
    /// The queue or the budget has no room.
    Full,
}

/// Sends messages to one client without waiting. It can queue them before the upgrade is complete.
pub struct Sender {
    pub(super) environment: Environment,
    pub(super) budget: Budget,
    pub(super) limits: SocketLimits,
    pub(super) closed: CancellationToken,
    queued: Notify,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    frames: Vec<u8>,
    memory: Option<Reservation>,
    close: Option<Close>,
    /// On the monotonic clock.
    last_active: Duration,
}

impl Sender {
    pub fn new(environment: Environment, budget: Budget, limits: SocketLimits) -> Sender {
        let state = Mutex::new(State { last_active: environment.clock.elapsed(), ..State::default() });
        Sender { environment, budget, limits, closed: CancellationToken::new(), queued: Notify::new(), state }
    }

    /// Queues a message: as text if it is UTF-8, and otherwise as binary.
    pub fn send(&self, message: &[u8]) -> Result<(), SendError> {
        if message.len() > self.limits.message_bytes_max {
            return Err(SendError::TooLarge);
        }
        self.send_frame(OpCode::Data(if str::from_utf8(message).is_ok() { Data::Text } else { Data::Binary }), message)
    }

    pub(super) fn send_frame(&self, opcode: OpCode, payload: &[u8]) -> Result<(), SendError> {
        let (header, mut state) = (encode_header(opcode, payload), self.state.lock());
        let State { frames, memory, close: None, last_active } = &mut *state else { return Err(SendError::Closed) };
        let bytes = header.len() + payload.len();
        let fits = frames.is_empty() || frames.len() + bytes <= QUEUE_BYTES_MAX;
        *memory = memory.take().or_else(|| self.budget.reserve(0));
        if !(fits && memory.as_mut().is_some_and(|memory| memory.grow_buffer(frames, bytes))) {
            return Err(SendError::Full);
        }
        frames.extend_from_slice(&header);
        frames.extend_from_slice(payload);
        *last_active = self.environment.clock.elapsed();
        self.queued.notify_one();
        Ok(())
    }

    /// Closes the socket after the queued messages. Only the first call has an effect.
    pub fn close(&self, close: Close) {
        self.state.lock().close.get_or_insert(close);
        self.closed.cancel();
        self.queued.notify_one();
    }

    /// Returns the status of the first [`close`](Self::close), or `None` while the socket is open.
    pub fn close_status(&self) -> Option<Close> {
        self.state.lock().close.clone()
    }

    /// Returns the time since the last frame in either direction.
    pub fn idle_time(&self) -> Duration {
        self.environment.clock.elapsed().saturating_sub(self.state.lock().last_active)
    }

    pub(super) fn record_activity(&self) {
        self.state.lock().last_active = self.environment.clock.elapsed();
    }

    /// Completes when the socket has been idle or open for too long.
    pub(super) async fn expired(&self) {
        let end = self.environment.clock.elapsed().saturating_add(self.limits.duration_max);
        loop {
            let until_idle = self.limits.idle_timeout.saturating_sub(self.idle_time());
            let remaining = end.saturating_sub(self.environment.clock.elapsed()).min(until_idle);
            if remaining.is_zero() {
                return;
            }
            self.environment.sleep(remaining).await;
        }
    }

    /// Writes frames as they are queued, up to and including the close frame.
    pub(super) async fn write_to(&self, writer: &mut Writer) -> io::Result<()> {
        let Close { code, reason } = loop {
            self.queued.notified().await;
            let (frames, _memory, close) = {
                let mut state = self.state.lock();
                (mem::take(&mut state.frames), state.memory.take(), state.close.clone())
            };
            for chunk in frames.chunks(CHUNK_BYTES) {
                let writing = async {
                    writer.write_all(chunk).await?;
                    writer.flush().await
                };
                self.environment.timeout(SEND_TIMEOUT, writing).await.ok_or(io::ErrorKind::TimedOut)??;
            }
            if let Some(close) = close {
                break close;
            }
        };
        // The codes 1005 and 1006 must not appear in a frame.
        let has_status = CloseCode::from(code).is_allowed();
        let payload = if has_status { [&code.to_be_bytes()[..], reason.as_bytes()].concat() } else { Vec::new() };
        writer.write_all(&[encode_header(OpCode::Control(Control::Close), &payload), payload].concat()).await?;
        writer.shutdown().await
    }
}

fn encode_header(opcode: OpCode, payload: &[u8]) -> Vec<u8> {
    let (header, mut bytes) = (FrameHeader { is_final: true, opcode, ..FrameHeader::default() }, Vec::new());
    header.format(payload.len() as u64, &mut bytes).expect("a Vec accepts all writes");
    bytes
}
