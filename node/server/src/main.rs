//! The program `stator`: settings, wiring, subcommands, order of shutdown. What decides anything lives in other crates.

mod access_key;
mod admin;
mod admission;
mod allocator;
mod assembly;
mod audit;
mod commands;
mod credentials;
mod edge;
mod error;
mod functions;
mod health;
mod identity;
mod incarnations;
mod logging;
mod membership;
mod memory;
mod neighbours;
mod objects;
mod open_files;
mod regions;
mod reload;
mod renewal;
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
    // Called by a server for one of its functions, this program is the sandbox's helper. First of all, while there is one thread.
    if let Some(code) = stator_functions::sandbox::entry() {
        return code;
    }
    // Raft's cores reserve queues of which they touch little. With huge pages each touch would cost 2 MiB: four fifths of the memory
    // of a node with many partitions. Where the kernel refuses, it is only memory that is lost.
    let _ = rustix::thread::disable_transparent_huge_pages(true);
    let error = match settings::read(std::env::args_os()).and_then(commands::run) {
        Ok(code) => return code,
        Err(error) => error,
    };
    match &error {
        // Help and version go to the standard output and are no error.
        ServerError::CommandLine(told) => {
            if told.print().is_err() && !told.use_stderr() {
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
