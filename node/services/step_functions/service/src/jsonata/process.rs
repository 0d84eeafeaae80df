//! The server's handle of one child process.

use super::protocol::{self, REPLY_BYTES_MAX, Reply, WORKER_ARGUMENT};
use rustix::process::Signal;
use stator_step_functions_model::expressions::jsonata::Request;
use std::{
    io::{self, BufReader},
    os::{
        fd::OwnedFd,
        unix::{net::UnixStream, process::ExitStatusExt},
    },
    process::{Child, ExitStatus},
    time::Duration,
};

/// The child limits its own processor time. This timeout only detects a stuck child, so it allows for a busy machine.
const SOCKET_TIMEOUT: Duration = Duration::from_secs(20);

/// The reason why a child gave no reply.
#[derive(Debug, PartialEq)]
pub enum Stop {
    Timeout,
    OutOfMemory,
    /// The expressions are not at fault.
    Failed(String),
}

impl Stop {
    fn of(status: ExitStatus) -> Stop {
        // A failed allocation aborts. The sandbox refuses to send SIGABRT, so the C library falls back to a trap.
        let is_abort = |signal| [Signal::ABORT, Signal::SEGV, Signal::TRAP].map(Signal::as_raw).contains(&signal);
        match status.signal() {
            Some(stator_environment::child_process::KILL_TIMER_SIGNAL) => Stop::Timeout,
            Some(signal) if is_abort(signal) => Stop::OutOfMemory,
            _ => Stop::Failed(format!("the JSONata process exited ({status})")),
        }
    }
}

/// Dropping it kills the child.
pub struct Process {
    child: Child,
    /// The child's standard input and output. Unlike pipes, a socket has timeouts.
    socket: BufReader<UnixStream>,
}

impl Process {
    pub fn start() -> Result<Process, Stop> {
        let start = || -> io::Result<Process> {
            let (socket, remote) = UnixStream::pair()?;
            socket.set_read_timeout(Some(SOCKET_TIMEOUT))?;
            socket.set_write_timeout(Some(SOCKET_TIMEOUT))?;
            let mut command = stator_environment::child_process::command(WORKER_ARGUMENT)?;
            // By default mimalloc reserves 1 GiB at the start, which the limit on growth would not count.
            command.env("MIMALLOC_ARENA_RESERVE", "32MiB");
            let child = command.stdin(OwnedFd::from(remote.try_clone()?)).stdout(OwnedFd::from(remote)).spawn()?;
            Ok(Process { child, socket: BufReader::new(socket) })
        };
        start().map_err(|error| Stop::Failed(format!("cannot start a JSONata process: {error}")))
    }

    /// After an error, the process must not be used again.
    pub fn exchange(&mut self, request: &Request) -> Result<Reply, Stop> {
        let sent = protocol::write(self.socket.get_mut(), request);
        let line = sent.and_then(|()| protocol::read_line(&mut self.socket, REPLY_BYTES_MAX));
        line.and_then(|line| Ok(serde_json::from_slice(&line)?)).map_err(|error| match error.kind() {
            io::ErrorKind::WouldBlock => Stop::Failed("the JSONata process did not reply in time".to_owned()),
            io::ErrorKind::InvalidData => Stop::Failed(format!("the JSONata process sent an invalid reply: {error}")),
            _ => self.kill().map_or_else(|error| Stop::Failed(error.to_string()), Stop::of),
        })
    }

    /// A child that is already exiting keeps its own status.
    fn kill(&mut self) -> io::Result<ExitStatus> {
        self.child.kill()?;
        self.child.wait()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.kill();
    }
}
