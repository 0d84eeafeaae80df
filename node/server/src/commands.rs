//! The subcommands: two run a node, the others ask one, or load it.

mod anti_entropy;
mod audit;
mod authority;
mod backups;
pub mod check;
mod clone;
pub mod connection;
pub mod demo;
mod dev;
pub mod export;
pub mod import;
mod insights;
mod join_secret;
mod keys;
mod logs;
mod meter;
mod nodes;
mod recover;
mod regions;
mod start;
mod status;
mod tables;
mod tail;
mod temporary;

use crate::{
    error::ServerError,
    settings::{Cli, Command},
    show,
};
use std::{future::Future, process::ExitCode};

/// Does what the command line says, and returns when it is done. A command whose output was lost has failed.
pub fn run(cli: Cli) -> Result<ExitCode, ServerError> {
    // A node outlives its terminal, and its output is only a greeting.
    let is_node = matches!(cli.command, Command::Dev(_) | Command::Start(_) | Command::Accelerator(_));
    let code = dispatch(cli.command)?;
    if !is_node {
        show::check_output()?;
    }
    Ok(code)
}

fn dispatch(command: Command) -> Result<ExitCode, ServerError> {
    match command {
        Command::Demo(arguments) => return ask(demo::run(arguments)),
        Command::Dev(settings) => dev::run(*settings),
        Command::Start(settings) => start::run(*settings, false),
        Command::Accelerator(settings) => start::run(*settings, true),
        Command::Keys { command, target } => ask(keys::run(command, target)),
        Command::Nodes { command, target } => ask(nodes::run(command, target)),
        Command::Recover(settings) => ask(recover::run(settings)),
        Command::Clone(settings) => clone::run(&settings),
        Command::Regions { command, target } => return ask(regions::run(command, target)),
        Command::JoinSecret { command, wanted, target } => ask(join_secret::run(command, wanted, target)),
        Command::Authority { command, target, json } => ask(authority::run(command, target, json)),
        Command::Status(settings) => return ask(status::run(settings)),
        Command::Backups(command) => ask(backups::run(command)),
        Command::Audit(command) => audit::run(command),
        Command::Insights { table, index, target, top, json } => ask(insights::run(target, table, index, top, json)),
        Command::Logs { function, target, follow, since, filter } => {
            ask(logs::run(target, logs::Wanted { function, filter, since: since.0, follow }))
        }
        Command::Export(arguments) => ask(export::run(*arguments)),
        Command::Tables { command, target } => ask(tables::run(command, target)),
        Command::Tail { table, target, from, limit } => ask(tail::run(target, tail::Wanted { table, from, limit })),
        Command::Import(arguments) => return ask(import::run(arguments)),
        Command::Check(arguments) => return check::run(&arguments),
        Command::Bench(arguments) => return Ok(stator_client::bench::run(*arguments)),
    }?;
    Ok(ExitCode::SUCCESS)
}

/// One question to a running node needs one thread.
fn ask<T>(question: impl Future<Output = Result<T, ServerError>>) -> Result<T, ServerError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(ServerError::io("start the runtime"))?.block_on(question)
}

/// Reads that wait for the disk go on side by side in as many threads.
const BLOCKING_THREADS_MAX: usize = 64;

/// The runtime of a node.
fn serving_runtime(threads: usize) -> Result<tokio::runtime::Runtime, ServerError> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    builder.worker_threads(threads).max_blocking_threads(BLOCKING_THREADS_MAX).thread_name("stator").enable_all();
    builder.build().map_err(ServerError::io("start the runtime"))
}
