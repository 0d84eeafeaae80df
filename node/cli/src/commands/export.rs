//! `stator export`: a node reads the table's data from the backup archive, and this process writes the export files. It
//! uses the same code that the cluster runs for exports requested through the API.

mod progress;

use super::connection::{call_failed, connect, failure_message};
use crate::{args::Target, output};
use clap::{Args, ValueEnum};
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use stator_aws::arn::Owner;
use stator_backup_model::{
    export::{
        Encoder, LinesEncoder,
        columns::{Column, SchemaInference},
    },
    state::export::{Export, ExportFormat, ExportPosition, ExportRequest, ExportState},
};
use stator_backup_service::exports::{Batch, Batches, Continuation, ExportStepError, Exporter};
use stator_catalog::JobId;
use stator_cluster::admin::{Size, text};
use stator_environment::{Environment, Objects};
use stator_objects::S3;
use stator_proto::admin::{ReadExportReply, ReadExportRequest, StartExportReply, StartExportRequest};
use stator_server::{
    error::ServerError,
    objects::archive_at,
    settings::{
        archive::{ArchiveAccess, ArchiveLocation},
        time::timestamp_ms,
    },
};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tonic::{Code, Status};

/// Name of the checkpoint file in the folder of an unfinished export. It holds a `StartExportReply` with the export's
/// current state.
const CHECKPOINT: &str = "_checkpoint";
const CHECKPOINT_BYTES_MAX: u64 = 16 << 20;
/// The export is aborted after this long without progress.
const STALL_TIMEOUT: Duration = Duration::from_secs(600);
const RETRY_DELAY: Duration = Duration::from_secs(2);
const NO_PARQUET: &str = "this build does not support Parquet: use a release binary, or build with --features parquet";

#[derive(Args, Debug)]
pub struct ExportArgs {
    /// Name of the table
    table: String,
    /// Destination: a folder or `s3://BUCKET/PREFIX`
    #[arg(long, value_name = "LOCATION")]
    to: ArchiveLocation,
    #[arg(long, default_value = "json")]
    format: Format,
    /// Point in time to export: a timestamp such as 2026-11-20T09:00:00Z, or an age such as 90m [default: now]
    #[arg(long, value_name = "TIME", value_parser = timestamp_ms)]
    time: Option<u64>,
    /// Export only items changed at or after this time and before --time, with their old and new images
    #[arg(long, value_name = "TIME", value_parser = timestamp_ms)]
    from: Option<u64>,
    /// Resume an interrupted export, with its original format and times
    #[arg(long, value_name = "ID")]
    resume: Option<JobId>,
    /// S3 endpoint for `s3://` destinations. Credentials and region come from the AWS environment variables [default:
    /// $AWS_ENDPOINT_URL_S3, else AWS]
    #[arg(long, env = "STATOR_S3_ENDPOINT", value_name = "URL", value_parser = S3::check_endpoint)]
    s3_endpoint: Option<String>,
    #[command(flatten)]
    target: Target,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum, Debug)]
enum Format {
    /// DynamoDB JSON, as DynamoDB exports it
    Json,
    /// Amazon Ion, as DynamoDB exports it
    Ion,
    /// Parquet with one column per attribute, for analytics
    Parquet,
}

pub async fn run(arguments: ExportArgs) -> Result<(), ServerError> {
    let mut run = ExportRun::start(arguments).await?;
    let id = run.export.id;
    eprintln!(
        "{} as of {}; if this is interrupted, add --resume {id}",
        run.export.request.table,
        text::date(run.export.time_ms)
    );
    loop {
        match run.attempt().await {
            Ok(()) => break,
            Err(error) if error.is_permanent() || run.last_progress.elapsed() >= STALL_TIMEOUT => {
                return Err(ServerError::Administration(error.to_string()));
            }
            Err(error) => eprintln!("{error}; trying again"),
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    eprintln!("{}, {}", text::counted(run.export.items, "items"), Size(run.export.read_bytes));
    output::line(&format!("{}/{}", run.bucket.location(), run.export.summary_key()));
    Ok(())
}

struct ExportRun {
    target: Target,
    bucket: Arc<dyn Objects>,
    owner: Owner,
    export: Arc<Export>,
    /// The Parquet columns. Empty until the schema has been inferred.
    columns: Vec<Column>,
    /// When the export last made progress.
    last_progress: Instant,
}

impl ExportRun {
    async fn start(arguments: ExportArgs) -> Result<ExportRun, ServerError> {
        let ExportArgs { table, to, format, time, from, resume, s3_endpoint, target } = arguments;
        let format = match format {
            Format::Json => ExportFormat::Json,
            Format::Ion => ExportFormat::Ion,
            Format::Parquet if !cfg!(feature = "parquet") => return Err(ServerError::Usage(NO_PARQUET.to_owned())),
            Format::Parquet if from.is_some() => {
                return Err(ServerError::Usage("--from requires --format json or ion".to_owned()));
            }
            Format::Parquet => ExportFormat::Parquet,
        };
        // Export manifests contain full object keys, so open the destination bucket at its root. A local destination
        // folder is treated as a bucket with the folder's name.
        let (name, prefix, root) = match to {
            ArchiveLocation::Folder(ref folder) => {
                std::fs::create_dir_all(folder)
                    .map_err(ServerError::io(format!("cannot create {}", folder.display())))?;
                (folder.file_name().unwrap_or_default().display().to_string(), None, to)
            }
            ArchiveLocation::S3(location) => {
                let (bucket, prefix) = location.split();
                (
                    bucket.bucket().to_owned(),
                    Some(prefix).filter(|prefix| !prefix.is_empty()),
                    ArchiveLocation::S3(bucket),
                )
            }
        };
        let bucket = archive_at(&root, &ArchiveAccess { archive: None, archive_key_file: None, s3_endpoint })?;
        let requested =
            ExportRequest { table: table.clone(), bucket: name, prefix, format, ..ExportRequest::default() };
        let start_failed =
            |error: &dyn std::fmt::Display| ServerError::Administration(format!("cannot start the export: {error}"));
        let started = match resume {
            Some(id) => {
                let saved = bucket.get(&requested.object_key(id, CHECKPOINT), 0..CHECKPOINT_BYTES_MAX, None).await;
                StartExportReply::decode(saved.map_err(|error| start_failed(&error))?)
                    .map_err(|error| start_failed(&error))?
            }
            None => {
                let request = StartExportRequest { table, time_ms: time, from_ms: from };
                connect(&target).await?.start_export(request).await.map_err(call_failed)?.into_inner()
            }
        };
        let mut export: Export = stator_format::decode(&started.export).map_err(|error| start_failed(&error))?;
        if export.request.table != requested.table {
            return Err(ServerError::Usage(format!("export {} belongs to table {}", export.id, export.request.table)));
        }
        if resume.is_none() {
            export.request = ExportRequest { incremental: export.request.incremental, ..requested };
        }
        let owner = Owner { region: started.region, account_id: started.account_id };
        Ok(ExportRun {
            target,
            bucket,
            owner,
            export: export.into(),
            columns: Vec::new(),
            last_progress: Instant::now(),
        })
    }

    async fn attempt(&mut self) -> Result<(), ExportStepError> {
        let checkpoint = self.export.object_key(CHECKPOINT);
        let mut exporter = None;
        while self.export.ended_ms().is_none() {
            let Owner { region, account_id } = self.owner.clone();
            let saved =
                StartExportReply { export: stator_format::encode(&*self.export, 256).into(), region, account_id };
            self.bucket.put(&checkpoint, saved.encode_to_vec().into()).await?;
            let (encoder, environment) = (self.encoder().await?, Environment::system());
            let exporter = match &mut exporter {
                Some(exporter) => exporter,
                None => {
                    let batches = self.read((*self.export).clone(), "items exported").await?;
                    exporter.insert(Exporter::new(
                        environment.clone(),
                        self.bucket.clone(),
                        self.owner.clone(),
                        batches,
                    ))
                }
            };
            let progress = exporter.step(&self.export, encoder).await?;
            Arc::make_mut(&mut self.export).advance(progress, environment.clock.wall_ms());
            self.last_progress = Instant::now();
        }
        Ok(self.bucket.delete(&checkpoint).await?)
    }

    async fn encoder(&mut self) -> Result<Box<dyn Encoder>, ExportStepError> {
        if self.export.request.format != ExportFormat::Parquet {
            return Ok(Box::new(LinesEncoder::new(&self.export)?));
        }
        if self.columns.is_empty() {
            let from_start = Export { state: ExportState::Data(ExportPosition::default()), ..(*self.export).clone() };
            let (mut inference, mut batches) =
                (SchemaInference::new(&from_start.key), self.read(from_start, "items scanned for the schema").await?);
            loop {
                let Batch { entries, next } = batches.try_next().await?.ok_or_else(node_unresponsive)?;
                entries.iter().try_for_each(|entry| inference.observe(entry))?;
                if next == Continuation::End {
                    break;
                }
            }
            (self.columns, self.last_progress) = (inference.columns(), Instant::now());
        }
        #[cfg(feature = "parquet")]
        return Ok(Box::new(stator_backup_model::export::parquet::ParquetEncoder::new(&self.columns)?));
        #[cfg(not(feature = "parquet"))]
        Err(ExportStepError::Permanent(NO_PARQUET.to_owned()))
    }

    /// Streams batches of items from the export's current position. `label` is the label in the progress line.
    async fn read(&self, export: Export, label: &'static str) -> Result<Batches, ExportStepError> {
        let mut report_progress = progress::progress_callback(&export, label);
        let request =
            ReadExportRequest { export: stator_format::encode(&Export { files: Vec::new(), ..export }, 256).into() };
        let mut admin = connect(&self.target).await.map_err(|error| ExportStepError::Permanent(error.to_string()))?;
        let replies = admin.read_export(request).await.map_err(failure)?.into_inner();
        let replies = stream::try_unfold(replies, |mut replies| async move {
            let reply =
                tokio::time::timeout(STALL_TIMEOUT, replies.message()).await.map_err(|_| node_unresponsive())?;
            reply.map_err(failure)?.map(|reply| batch(reply).map(|batch| (batch, replies))).transpose()
        });
        Ok(replies.inspect_ok(move |batch| report_progress(&batch.entries)).boxed())
    }
}

fn batch(reply: ReadExportReply) -> Result<Batch, ExportStepError> {
    let entries = stator_backup_model::archive::decode_changes(reply.changes)
        .map_err(|error| ExportStepError::Permanent(error.to_string()))?;
    let next = match (reply.ends_table, reply.ends_partition) {
        (true, _) => Continuation::End,
        (false, true) => Continuation::Partition,
        (false, false) => Continuation::Batch,
    };
    Ok(Batch { entries, next })
}

fn node_unresponsive() -> ExportStepError {
    ExportStepError::Unavailable("the node stopped responding".to_owned())
}

fn failure(status: Status) -> ExportStepError {
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::Internal => {
            ExportStepError::Unavailable(failure_message(&status).to_owned())
        }
        _ => ExportStepError::Permanent(failure_message(&status).to_owned()),
    }
}
