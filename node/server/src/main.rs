//! The `stator` binary: settings, wiring, subcommands and shutdown order. The core logic lives in other crates.

mod access_key;
mod admin;
mod admission;
mod allocator;
mod assembly;
mod audit;
mod ca_rotation;
mod commands;
mod credentials;
mod edge;
mod error;
mod functions;
mod health;
mod identity;
mod incarnations;
mod local_discovery;
mod logging;
mod membership;
mod memory;
mod objects;
mod open_files;
mod regions;
mod reload;
mod settings;
mod show;
mod shutdown;
mod sockets;
mod waiting;

use error::ServerError;
use std::{
    io::{self, Write},
    process::ExitCode,
};

fn main() -> ExitCode {
    // A server re-executes this binary as the sandbox helper for a function. Check for that first, while the process
    // has only one thread.
    if let Some(code) = stator_functions::sandbox::entry() {
        return code;
    }
    // Raft groups allocate large queues and touch little of them. With huge pages each touch would cost 2 MiB, adding
    // up to 80% of the memory of a node with many partitions. If the kernel refuses, the only cost is higher memory
    // use.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let error = match settings::read(std::env::args_os()).and_then(commands::run) {
        Ok(code) => return code,
        Err(error) => error,
    };
    match &error {
        // clap also reports `--help` and `--version` this way. They go to stdout and are not failures.
        ServerError::CommandLine(clap_error) => {
            if clap_error.print().is_err() && !clap_error.use_stderr() {
                return ExitCode::FAILURE;
            }
        }
        ServerError::OutputClosed => {}
        error if logging::is_json() => tracing::error!("{}", error.explain()),
        error => {
            // If this fails too, the exit status still reports the error.
            let _ = writeln!(io::stderr(), "{}", error.explain());
        }
    }
    ExitCode::from(error.exit_code())
}
