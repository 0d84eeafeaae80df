//! The `stator` binary: the command line, its subcommands and their output. The daemon is in `stator-server`.

mod args;
mod commands;
mod common;
mod demo;

use crate::common::output;
use stator_server::{error::ServerError, logging};
use std::{
    io::{self, Write},
    process::ExitCode,
};

fn main() -> ExitCode {
    // A server re-executes this binary to set up the sandbox of a Lambda function, and to run CloudFront Functions
    // and JSONata expressions. Check for these modes first, while the process has only one thread.
    if let Some(code) = stator_functions::sandbox::entry()
        .or_else(stator_cloudfront_service::functions::entry)
        .or_else(stator_step_functions_service::jsonata::entry)
    {
        return code;
    }
    // Disable transparent huge pages. Raft groups allocate large queues and use little of them, but each touched huge
    // page costs 2 MiB, which adds up to 80% of the memory of a node with many partitions. If the kernel refuses, the
    // only cost is higher memory use.
    let _ = stator_environment::os::disable_transparent_huge_pages();
    stator_assembly::register_catalog_sections();
    let error = match args::read(std::env::args_os()).and_then(commands::run) {
        Ok(code) => return code,
        Err(error) => error,
    };
    match &error {
        // clap also returns `--help` and `--version` as errors. They go to stdout and are not failures.
        ServerError::CommandLine(clap_error) => {
            if clap_error.print().is_err() && !clap_error.use_stderr() {
                return ExitCode::FAILURE;
            }
        }
        ServerError::OutputClosed => {}
        error if logging::is_json() => tracing::error!("{}", error.explain()),
        error => {
            // If printing the error fails too, the exit status still reports the failure.
            let _ = writeln!(io::stderr(), "{}", error.explain());
        }
    }
    ExitCode::from(error.exit_code())
}
