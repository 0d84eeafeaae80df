//! The child process: confines itself, then answers the requests on its standard input one at a time.

use crate::functions::{
    CPU_TIME_MAX, RunError,
    interpreter::Interpreter,
    protocol::{self, Request, WORKER_ARGUMENT},
};
use std::{
    io::{self, Read, Write},
    process::ExitCode,
    time::Duration,
};

const ADDRESS_SPACE_GROWTH_MAX: u64 = 128 << 20;
/// The processor time of one request after which the kernel kills the process. It backs up the interpreter's deadline.
const KILL_AFTER: Duration = Duration::from_millis(500);

/// Runs the child and returns its exit code, or returns `None` if this process was not started as the child. Call it
/// before starting threads or opening files.
pub fn entry() -> Option<ExitCode> {
    (std::env::args_os().nth(1)? == WORKER_ARGUMENT).then(|| serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

/// Returns when the input ends, which happens when the server exits. A parent-death signal would also fire when only
/// the spawning thread exits, as Tokio threads do after `block_in_place`.
fn serve() -> io::Result<()> {
    let mut interpreter = match stator_environment::child_process::confine(ADDRESS_SPACE_GROWTH_MAX) {
        Ok(()) => Interpreter::new(CPU_TIME_MAX).map_err(|error| format!("cannot start QuickJS: {error}")),
        Err(error) => Err(format!("cannot set up the sandbox, which needs Linux 5.9 with seccomp: {error}")),
    };
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    let mut length = [0; 4];
    while input.read_exact(&mut length).is_ok() {
        let mut body = protocol::body_buffer(u32::from_be_bytes(length))?;
        input.read_exact(&mut body)?;
        let request: Request = postcard::from_bytes(&body).map_err(io::Error::other)?;
        stator_environment::child_process::reset_kill_timer(KILL_AFTER)?;
        let reply = match &mut interpreter {
            Ok(interpreter) => interpreter.run(&request),
            Err(reason) => Err(RunError::Unavailable(reason.clone())),
        };
        output.write_all(&protocol::encode(&reply)?)?;
        output.flush()?;
    }
    Ok(())
}
