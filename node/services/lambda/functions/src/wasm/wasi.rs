//! Configures wasmtime-wasi for a command without files or network: standard streams, environment variables, clocks,
//! random numbers and sleeping.
//!
//! Invariant: for any arguments, every call either returns quickly or can be cancelled. This is required because the
//! engine can interrupt only the module's own code. So calls are asynchronous and limited in size, and
//! `allow_blocking_current_thread` stays off.

use super::host::{Host, Stop};
use bytes::Bytes;
use stator_environment::Clock;
use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};
use tokio::io::AsyncWrite;
use wasmtime::Linker;
use wasmtime_wasi::{
    HostWallClock, WasiCtxBuilder, async_trait,
    cli::{IsTerminal, StdoutStream},
    p1::{self, types::Errno},
    p2::{OutputStream, Pollable, StreamError, StreamResult},
};

const WASI: &str = "wasi_snapshot_preview1";
/// Maximum size of the buffers and lists of one call, beyond which it returns `ENOMEM`. It admits a buffer that was
/// doubled until the largest event fits.
pub(super) const CALL_BYTES_MAX: usize = 10 << 20;
/// Maximum number of random bytes in one call, beyond which the module traps.
const RANDOM_BYTES_MAX: u64 = 1 << 20;

/// Registers the calls of WASI preview 1 with the linker.
pub(super) fn define(linker: &mut Linker<Host>) -> wasmtime::Result<()> {
    p1::add_to_linker_async(linker, |host| &mut host.wasi)?;
    linker.allow_shadowing(true);
    // wasmtime-wasi loses an exit status above 125, such as that of `exit(-1)`.
    linker.func_wrap(WASI, "proc_exit", |code: i32| -> wasmtime::Result<()> { Err(Stop::Exit(code).into()) })?;
    // wasmtime-wasi refuses these too, but writes a warning to the server's log each time.
    const NO_SOCKET: i32 = Errno::Badf as i32;
    linker.func_wrap(WASI, "sock_accept", |_: u32, _: u32, _: u32| NO_SOCKET)?;
    linker.func_wrap(WASI, "sock_recv", |_: u32, _: u32, _: u32, _: u32, _: u32, _: u32| NO_SOCKET)?;
    linker.func_wrap(WASI, "sock_send", |_: u32, _: u32, _: u32, _: u32, _: u32| NO_SOCKET)?;
    linker.func_wrap(WASI, "sock_shutdown", |_: u32, _: u32| NO_SOCKET)?;
    Ok(())
}

/// Returns a builder that inherits nothing from the server's process.
pub(super) fn builder(clock: Arc<dyn Clock>) -> WasiCtxBuilder {
    let mut builder = WasiCtxBuilder::new();
    builder.wall_clock(WallClock(clock)).max_random_size(RANDOM_BYTES_MAX);
    builder
}

/// The node's clock, to which an event's deadline refers.
struct WallClock(Arc<dyn Clock>);

impl HostWallClock for WallClock {
    fn resolution(&self) -> Duration {
        Duration::from_millis(1)
    }

    fn now(&self) -> Duration {
        Duration::from_millis(self.0.wall_ms())
    }
}

type Write = dyn Fn(&[u8]) -> Result<(), Stop> + Send + Sync;

/// An unbuffered standard output or error. An error of its function stops the module.
#[derive(Clone)]
pub(super) struct Output(pub Arc<Write>);

impl IsTerminal for Output {
    fn is_terminal(&self) -> bool {
        false
    }
}

impl StdoutStream for Output {
    fn p2_stream(&self) -> Box<dyn OutputStream> {
        Box::new(self.clone())
    }

    fn async_stream(&self) -> Box<dyn AsyncWrite + Send + Sync> {
        Box::new(self.clone())
    }
}

impl OutputStream for Output {
    fn write(&mut self, bytes: Bytes) -> StreamResult<()> {
        self.0(&bytes).map_err(|stop| StreamError::Trap(stop.into()))
    }

    fn flush(&mut self) -> StreamResult<()> {
        Ok(())
    }

    fn check_write(&mut self) -> StreamResult<usize> {
        Ok(CALL_BYTES_MAX)
    }
}

#[async_trait]
impl Pollable for Output {
    async fn ready(&mut self) {}
}

impl AsyncWrite for Output {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(self.0(bytes).map(|()| bytes.len()).map_err(io::Error::other))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
