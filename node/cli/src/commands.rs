//! The `stator` subcommands. Some run a node, and the others query, administer or benchmark one.

mod anti_entropy;
mod apis;
mod audit;
mod backups;
pub mod buckets;
mod ca;
pub mod check;
mod clone;
mod dev;
mod encryption;
pub mod export;
pub mod faults;
pub mod iam;
pub mod import;
mod insights;
mod join_secret;
mod keys;
mod logs;
mod meter;
pub mod migrate;
mod nodes;
mod recover;
mod regions;
pub mod runtimes;
mod start;
mod status;
mod tables;
mod tail;
pub mod usage;
pub mod workflows;

use crate::{
    args::{Cli, Command},
    common::{connection, temporary},
    output,
};
use stator_server::error::ServerError;
use std::{future::Future, process::ExitCode};

/// Runs the subcommand to completion. Fails if the command's output could not be written.
pub fn run(cli: Cli) -> Result<ExitCode, ServerError> {
    // Ignore output errors for a node: it may outlive its terminal, and it prints only a startup banner.
    let is_node = matches!(cli.command, Command::Dev(_) | Command::Start(_) | Command::Accelerator(_));
    let code = dispatch(cli.command)?;
    if !is_node {
        output::check_output()?;
    }
    Ok(code)
}

fn dispatch(command: Command) -> Result<ExitCode, ServerError> {
    match command {
        Command::Demo(arguments) => return run_client(crate::demo::run(arguments)),
        Command::Dev(settings) => dev::run(*settings),
        Command::Start(settings) => start::run(*settings, false),
        Command::Accelerator(settings) => start::run(*settings, true),
        Command::Keys { command, target } => run_client(keys::run(command, target)),
        Command::Iam(command) => return iam::run(command),
        Command::Nodes { command, target } => run_client(nodes::run(command, target)),
        Command::Recover(settings) => run_client(recover::run(settings)),
        Command::Clone(settings) => clone::run(&settings),
        Command::Regions { command, target } => return run_client(regions::run(command, target)),
        Command::JoinSecret { command, options, target } => run_client(join_secret::run(command, options, target)),
        Command::Ca { command, target, json } => run_client(ca::run(command, target, json)),
        Command::Status(settings) => return run_client(status::run(settings)),
        Command::Backups(command) => run_client(backups::run(command)),
        Command::Encryption { command, target } => encryption::run(command, target),
        Command::Audit(command) => audit::run(command),
        Command::Insights { table, index, target, top, json } => {
            run_client(insights::run(target, table, index, top, json))
        }
        Command::Logs { function, target, follow, since, filter } => {
            run_client(logs::run(target, logs::LogsOptions { function, filter, since: since.0, follow }))
        }
        Command::Runtimes { command, directory } => run_client(runtimes::run(command, directory)),
        Command::Faults(arguments) => return run_client(faults::run(*arguments)),
        Command::Usage(arguments) => run_client(usage::run(arguments)),
        Command::Export(arguments) => run_client(export::run(*arguments)),
        Command::Apis { target, json } => run_client(apis::run(target, json)),
        Command::Workflows(arguments) => run_client(workflows::run(arguments)),
        Command::Buckets { command, target } => run_client(buckets::run(command, target)),
        Command::Tables { command, target } => run_client(tables::run(command, target)),
        Command::Tail { table, target, from, limit } => {
            run_client(tail::run(target, tail::TailOptions { table, from, limit }))
        }
        Command::Import(arguments) => return run_client(import::run(arguments)),
        Command::Migrate(arguments) => return run_client(migrate::run(*arguments)),
        Command::Check(arguments) => return check::run(&arguments),
        Command::Bench(arguments) => return Ok(stator_load_generator::run(*arguments)),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// Runs a client command on a single-threaded runtime, which is enough for calls to a running node.
fn run_client<T>(command: impl Future<Output = Result<T, ServerError>>) -> Result<T, ServerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(ServerError::io("cannot start the runtime"))?.block_on(command)
}

/// Maximum number of blocking threads. The two queues of disk reads take at most 48 each, which leaves 32 for other
/// work.
const BLOCKING_THREADS_MAX: usize = 128;

/// Builds the multi-threaded runtime of a node.
fn serving_runtime(threads: usize) -> Result<tokio::runtime::Runtime, ServerError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).max_blocking_threads(BLOCKING_THREADS_MAX).thread_name("stator").enable_all();
    builder.thread_stack_size(stator_server::runtimes::STACK_BYTES);
    builder.build().map_err(ServerError::io("cannot start the runtime"))
}
