//! The child process: confines itself, then answers the requests on its standard input one at a time.

use super::{
    protocol::{self, CPU_TIME_MAX, MEMORY_BYTES_MAX, REQUEST_BYTES_MAX, Reply, WORKER_ARGUMENT},
    unavailable,
};
use rustix::time::{ClockId, clock_gettime};
use stator_step_functions_model::expressions::jsonata::{self, InProcess, Jsonata, Request};
use std::{io, process::ExitCode, time::Duration};

/// Runs the child and returns its exit code, or returns `None` if this process was not started as the child. Call it
/// before starting threads or opening files.
pub fn entry() -> Option<ExitCode> {
    (std::env::args_os().nth(1)? == WORKER_ARGUMENT).then(|| serve().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS))
}

/// Returns when the input ends, which happens when the server exits.
fn serve() -> io::Result<()> {
    // On first use, the parser looks up the size of the stack and the clock looks up its entry point. Both may read
    // files, which the sandbox forbids.
    let _ = (jsonata::check("0"), cpu_time());
    let confined = stator_environment::child_process::confine(MEMORY_BYTES_MAX);
    let (mut input, mut output) = (io::stdin().lock(), io::stdout().lock());
    while let Ok(line) = protocol::read_line(&mut input, REQUEST_BYTES_MAX) {
        stator_environment::child_process::reset_kill_timer(CPU_TIME_MAX)?;
        let start = cpu_time();
        let request: Request = serde_json::from_slice(&line)?;
        let outcome = match &confined {
            Ok(()) => InProcess.evaluate(&request),
            Err(error) => Err(unavailable(&format!("the sandbox needs Linux 5.9 with seccomp: {error}"))),
        };
        let cpu_time = cpu_time().saturating_sub(start);
        // The timer must not end the process after its reply, when the next request would be blamed.
        stator_environment::child_process::reset_kill_timer(CPU_TIME_MAX)?;
        protocol::write(&mut output, &Reply { outcome, cpu_time })?;
    }
    Ok(())
}

fn cpu_time() -> Duration {
    Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default()
}
