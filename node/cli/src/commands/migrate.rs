//! `stator migrate`: copies a table from another DynamoDB endpoint and follows its stream. `stator-migrate` has the
//! logic.

mod connect;
mod report;

use super::{import, meter::Meter};
use crate::output;
use clap::Args;
use connect::Connections;
use stator_cluster::admin::text;
use stator_migrate::{Error, Export, HttpsClient, Migration, Options, Phase, Verification, free_bytes, wall_ms};
use stator_server::{error::ServerError, settings::time::duration};
use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};
use tokio::signal::unix::{SignalKind, signal};

const STATUS_INTERVAL: Duration = Duration::from_millis(250);
/// How long an interrupted migration waits for the responses to its last writes.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
/// An interrupted migration has caught up only if the stream was idle for this long. Shorter pauses are common between
/// the writes of a running application.
const CAUGHT_UP_IDLE_MIN: Duration = Duration::from_secs(5);
/// The exit status if the target is behind the source, or differs from it.
const INCOMPLETE: u8 = 3;

const EXAMPLES: &str = "Examples:
  stator migrate orders --target-endpoint https://db.example:8000
  stator migrate orders --target-endpoint https://db.example:8000 --verify

The source is read with your usual AWS credentials. The target's access key is in STATOR_TARGET_ACCESS_KEY_ID and \
STATOR_TARGET_SECRET_ACCESS_KEY, or in --target-profile.

To resume an interrupted migration, run the same command again.
Exit status: 0 the target has caught up, or the tables are equal; 3 it was stopped earlier, or the tables differ; 1 it \
failed.";

#[derive(Args, Debug)]
#[command(after_help = EXAMPLES, arg_required_else_help = true)]
pub struct MigrateArgs {
    /// Name of the source table
    table: String,
    #[command(flatten)]
    endpoints: connect::EndpointArgs,
    /// Name of the target table, which is created if it is missing [default: the source's name]
    #[arg(long, value_name = "NAME")]
    target_table: Option<String>,
    /// Compare all items of both tables, and change nothing
    #[arg(long, conflicts_with_all = ["enable_stream", "copy_only", "until_idle", "export"])]
    verify: bool,
    /// Enable the source table's stream if it has none. Nothing else is ever changed at the source
    #[arg(long)]
    enable_stream: bool,
    /// Copy the items without following the stream, for a table that is not being written
    #[arg(long, conflicts_with_all = ["enable_stream", "until_idle"])]
    copy_only: bool,
    /// Exit once the stream has had no records for this long, such as 30s [default: run until interrupted]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    until_idle: Option<Duration>,
    /// Copy the items from this downloaded export instead of scanning the source
    #[arg(long, value_name = "DIR", conflicts_with = "enable_stream")]
    export: Option<PathBuf>,
    /// Read capacity units per second to consume at the source [default: half of the table's capacity]
    #[arg(long, value_name = "UNITS", value_parser = clap::value_parser!(u64).range(1..))]
    read_capacity: Option<u64>,
    /// Number of segments to scan in parallel, up to 16
    #[arg(long, default_value = "8", value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=16))]
    segments: u8,
    /// Directory for the checkpoint, and for the changes that arrive during the copy
    /// [default: ~/.local/state/stator/migrations]
    #[arg(long, value_name = "DIR")]
    checkpoint_dir: Option<PathBuf>,
}

pub async fn run(arguments: MigrateArgs) -> Result<ExitCode, ServerError> {
    let default_folder = || import::state_folder().map(|folder| folder.join("stator/migrations"));
    let no_home = || ServerError::Usage("there is no home directory: pass --checkpoint-dir".to_owned());
    let options = Options {
        segments: arguments.segments.into(),
        read_capacity: arguments.read_capacity,
        enable_stream: arguments.enable_stream,
        copy_only: arguments.copy_only,
        until_idle: arguments.until_idle,
        export: arguments.export.as_deref().map(read_export).transpose()?,
        checkpoint_folder: arguments.checkpoint_dir.clone().or_else(default_folder).ok_or_else(no_home)?,
        clock: wall_ms,
        free_bytes,
    };
    let connections = Connections::new(&arguments.endpoints).await?;
    let target_table = arguments.target_table.as_ref().unwrap_or(&arguments.table);
    let (source, target) = connections.tables(&arguments.table, target_table).await?;
    if arguments.verify {
        return verify(&Verification::open(source, target, &options).await.map_err(failed)?).await;
    }
    let migration = Migration::open(source, target, options).await.map_err(failed)?;
    report::print_plan(&migration, &migration.settings_not_copied().await);
    let import = async {
        let client = connections.import_client().await?;
        import::import_all(Vec::from_iter(arguments.export.clone()), target_table, client).await
    };
    let import = async { import.await.map_err(|error| Error::Import(import_failure(&error))) };
    let has_finished = run_until_stopped(&migration, import).await?;
    let status = migration.status();
    output::line(&report::summary(&status));
    let is_complete = has_finished || matches!(status.phase, Phase::Idle { idle } if idle >= CAUGHT_UP_IDLE_MIN);
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}

fn failed(error: Error) -> ServerError {
    ServerError::Administration(error.to_string())
}

fn import_failure(error: &ServerError) -> String {
    format!("the export was not copied completely: {}", error.explain().trim_start_matches("error: "))
}

fn read_export(folder: &Path) -> Result<Export, ServerError> {
    let summary = import::export_summary(folder)?;
    summary.as_deref().and_then(Export::from_summary).ok_or_else(|| {
        ServerError::Usage(format!(
            "{} has no manifest-summary.json with tableArn and exportTime: download a full export with its manifests",
            folder.display()
        ))
    })
}

/// Runs the migration and shows its status, until it ends or the process gets SIGINT or SIGTERM. Returns `false`
/// after a signal.
async fn run_until_stopped(
    migration: &Migration<HttpsClient>,
    import: impl Future<Output = Result<u64, Error>>,
) -> Result<bool, ServerError> {
    let listen = |kind| signal(kind).map_err(ServerError::io("cannot handle signals"));
    let (mut interrupt, mut terminate) = (listen(SignalKind::interrupt())?, listen(SignalKind::terminate())?);
    let (mut meter, mut has_warned) = (Meter::default(), false);
    let mut ticks = tokio::time::interval(STATUS_INTERVAL);
    let mut run = std::pin::pin!(migration.run(import));
    loop {
        tokio::select! {
            biased;
            _ = interrupt.recv() => break,
            _ = terminate.recv() => break,
            _ = ticks.tick() => {
                let status = migration.status();
                if status.may_outlast_stream && !std::mem::replace(&mut has_warned, true) {
                    meter.line(report::OUTLAST_WARNING);
                }
                // The import of an export shows its own progress.
                if !migration.is_importing() {
                    meter.set_status(&report::status_line(&status));
                }
            }
            result = &mut run => return result.map(|()| true).map_err(failed),
        }
    }
    tokio::select! {
        biased;
        _ = tokio::time::timeout(STOP_TIMEOUT, migration.stop_writing()) => {}
        result = &mut run => return result.map(|()| true).map_err(failed),
    }
    migration.save().map(|()| false).map_err(failed)
}

async fn verify(verification: &Verification<HttpsClient>) -> Result<ExitCode, ServerError> {
    let (mut meter, mut run) = (Meter::default(), std::pin::pin!(verification.run()));
    let report = loop {
        if let Ok(result) = tokio::time::timeout(STATUS_INTERVAL, &mut run).await {
            break result.map_err(failed)?;
        }
        let (source, target, error) = verification.progress();
        let (source, target) = (text::counted(source, "items"), text::counted(target, "keys"));
        let text = format!("verifying: read {source} of the source and {target} of the target");
        meter.set_status(&report::with_error(text, error.as_deref()));
    };
    drop(meter);
    report::print_differences(&report);
    Ok(if report.differences.is_empty() { ExitCode::SUCCESS } else { ExitCode::from(INCOMPLETE) })
}
