//! `stator iam`: explains policy decisions and suggests policies. `stator_iam_model::tools` has the logic.

mod explain;
mod suggest;

use clap::Subcommand;
use stator_server::error::ServerError;
use std::process::ExitCode;

#[derive(Subcommand, Debug)]
pub enum IamCommand {
    /// Show whether a principal may perform an action on a resource, and which statement decides
    Explain(explain::ExplainArgs),
    /// Print the least policy that covers a principal's requests in the audit log
    Suggest(suggest::SuggestArgs),
}

pub fn run(command: IamCommand) -> Result<ExitCode, ServerError> {
    match command {
        IamCommand::Explain(arguments) => super::run_client(explain::run(arguments)),
        IamCommand::Suggest(arguments) => suggest::run(arguments).map(|()| ExitCode::SUCCESS),
    }
}
