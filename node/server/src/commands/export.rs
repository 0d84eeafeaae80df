//! `stator export`: a node reads the archive, and this process writes the files, as the catalog's leader does for the API.

mod progress;

use super::connection::{connect, told};
use crate::{
    error::ServerError,
    objects::archive_at,
    settings::{
        Target,
        archive::{ArchiveAccess, ArchivePlace},
        size::Size,
        time::moment_ms,
    },
    show,
};
use clap::{Args, ValueEnum};
use futures::{StreamExt, TryStreamExt, stream};
use prost::Message;
use stator_api::arn::Owner;
use stator_catalog::{
    JobId,
    export::{Export, ExportFormat, ExportPosition, ExportRequest, ExportState},
};
use stator_controllers::exports::{Batch, Batches, Exporter, Failure, Next};
use stator_environment::{Environment, Objects};
use stator_export::{
    Encoder, Lines,
    columns::{Column, Survey},
};
use stator_objects::S3;
use stator_proto::admin::{BeginExportReply, BeginExportRequest, ReadExportReply, ReadExportRequest};
use std::{
    sync::Arc,
    time::{Duration, Instant},
};
use tonic::{Code, Status};

/// In the export's folder until that is whole: a `BeginExportReply` with the export as it stands.
const CHECKPOINT: &str = "_checkpoint";
const CHECKPOINT_BYTES_MAX: u64 = 16 << 20;
/// For how long nothing may come of it before it is given up.
const STALLED_MAX: Duration = Duration::from_secs(600);
const RETRY_AFTER: Duration = Duration::from_secs(2);
const NO_PARQUET: &str = "this build has no Parquet: take a release, or build with --features parquet";

#[derive(Args, Debug)]
pub struct ExportArgs {
    table: String,
    /// A folder, or `s3://BUCKET/PREFIX`
    #[arg(long, value_name = "PLACE")]
    to: ArchivePlace,
    #[arg(long, default_value = "json")]
    format: Format,
    /// The table as it was then: 2026-11-20T09:00:00Z, or so long ago, as 90m [default: now]
    #[arg(long, value_name = "TIME", value_parser = moment_ms)]
    time: Option<u64>,
    /// Only the items that have changed from then on and before --time, each with its old and its new image
    #[arg(long, value_name = "TIME", value_parser = moment_ms)]
    from: Option<u64>,
    /// Goes on with an export that was interrupted, in its format and with its times
    #[arg(long, value_name = "ID")]
    resume: Option<JobId>,
    /// The server that `s3://` means; credentials and region come from AWS's variables [default: $AWS_ENDPOINT_URL_S3, else AWS]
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
    /// A column for each attribute, for analysis
    Parquet,
}

pub async fn run(arguments: ExportArgs) -> Result<(), ServerError> {
    let mut run = Run::begin(arguments).await?;
    let id = run.export.id;
    eprintln!(
        "{} as of {}; if this is interrupted, add --resume {id}",
        run.export.request.table,
        show::date(run.export.time_ms)
    );
    loop {
        match run.attempt().await {
            Ok(()) => break,
            Err(error) if error.is_lasting() || run.advanced.elapsed() >= STALLED_MAX => {
                return Err(ServerError::Administration(error.to_string()));
            }
            Err(error) => eprintln!("{error}; trying again"),
        }
        tokio::time::sleep(RETRY_AFTER).await;
    }
    eprintln!("{}, {}", show::counted(run.export.items, "items"), Size(run.export.read_bytes));
    show::line(&format!("{}/{}", run.bucket.location(), run.export.summary_key()));
    Ok(())
}

struct Run {
    target: Target,
    bucket: Arc<dyn Objects>,
    owner: Owner,
    export: Arc<Export>,
    /// Of Parquet; empty until they are found.
    columns: Vec<Column>,
    /// When the last step was done.
    advanced: Instant,
}

impl Run {
    async fn begin(arguments: ExportArgs) -> Result<Run, ServerError> {
        let ExportArgs { table, to, format, time, from, resume, s3_endpoint, target } = arguments;
        let format = match format {
            Format::Json => ExportFormat::Json,
            Format::Ion => ExportFormat::Ion,
            Format::Parquet if !cfg!(feature = "parquet") => return Err(ServerError::Usage(NO_PARQUET.to_owned())),
            Format::Parquet if from.is_some() => {
                return Err(ServerError::Usage("--from is for json and ion".to_owned()));
            }
            Format::Parquet => ExportFormat::Parquet,
        };
        // Keys in manifests are whole ones. A folder stands for a bucket of its name.
        let (name, prefix, root) = match to {
            ArchivePlace::Folder(ref folder) => {
                std::fs::create_dir_all(folder).map_err(ServerError::io(format!("make {}", folder.display())))?;
                (folder.file_name().unwrap_or_default().display().to_string(), None, to)
            }
            ArchivePlace::S3(place) => {
                let (bucket, prefix) = place.split();
                (bucket.bucket().to_owned(), Some(prefix).filter(|prefix| !prefix.is_empty()), ArchivePlace::S3(bucket))
            }
        };
        let bucket = archive_at(&root, &ArchiveAccess { archive: None, archive_key_file: None, s3_endpoint })?;
        let wanted = ExportRequest { table: table.clone(), bucket: name, prefix, format, ..ExportRequest::default() };
        let unreadable =
            |error: &dyn std::fmt::Display| ServerError::Administration(format!("it cannot begin: {error}"));
        let begun = match resume {
            Some(id) => {
                let kept = bucket.get(&wanted.object_key(id, CHECKPOINT), 0..CHECKPOINT_BYTES_MAX, None).await;
                BeginExportReply::decode(kept.map_err(|error| unreadable(&error))?)
                    .map_err(|error| unreadable(&error))?
            }
            None => {
                let request = BeginExportRequest { table, time_ms: time, from_ms: from };
                connect(&target).await?.begin_export(request).await.map_err(told)?.into_inner()
            }
        };
        let mut export: Export = stator_format::decode(&begun.export).map_err(|error| unreadable(&error))?;
        if export.request.table != wanted.table {
            return Err(ServerError::Usage(format!("{} is an export of {}", export.id, export.request.table)));
        }
        if resume.is_none() {
            export.request = ExportRequest { incremental: export.request.incremental, ..wanted };
        }
        let owner = Owner { region: begun.region, account_id: begun.account_id };
        Ok(Run { target, bucket, owner, export: export.into(), columns: Vec::new(), advanced: Instant::now() })
    }

    async fn attempt(&mut self) -> Result<(), Failure> {
        let checkpoint = self.export.object_key(CHECKPOINT);
        let mut exporter = None;
        while self.export.ended_ms().is_none() {
            let Owner { region, account_id } = self.owner.clone();
            let kept =
                BeginExportReply { export: stator_format::encode(&*self.export, 256).into(), region, account_id };
            self.bucket.put(&checkpoint, kept.encode_to_vec().into()).await?;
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
            self.advanced = Instant::now();
        }
        Ok(self.bucket.delete(&checkpoint).await?)
    }

    async fn encoder(&mut self) -> Result<Box<dyn Encoder>, Failure> {
        if self.export.request.format != ExportFormat::Parquet {
            return Ok(Box::new(Lines::new(&self.export)?));
        }
        if self.columns.is_empty() {
            let whole = Export { state: ExportState::Data(ExportPosition::default()), ..(*self.export).clone() };
            let (mut survey, mut batches) = (Survey::new(&whole.key), self.read(whole, "items looked at").await?);
            loop {
                let Batch { entries, next } = batches.try_next().await?.ok_or_else(ceased)?;
                entries.iter().try_for_each(|entry| survey.see(entry))?;
                if next == Next::End {
                    break;
                }
            }
            (self.columns, self.advanced) = (survey.columns(), Instant::now());
        }
        #[cfg(feature = "parquet")]
        return Ok(Box::new(stator_export::parquet::Parquet::new(&self.columns)?));
        #[cfg(not(feature = "parquet"))]
        Err(Failure::Final(NO_PARQUET.to_owned()))
    }

    /// From where `export` stands. `things`: what the line of progress calls the items.
    async fn read(&self, export: Export, things: &'static str) -> Result<Batches, Failure> {
        let mut show = progress::shown(&export, things);
        let request =
            ReadExportRequest { export: stator_format::encode(&Export { files: Vec::new(), ..export }, 256).into() };
        let mut admin = connect(&self.target).await.map_err(|error| Failure::Final(error.to_string()))?;
        let replies = admin.read_export(request).await.map_err(failure)?.into_inner();
        let replies = stream::try_unfold(replies, |mut replies| async move {
            let reply = tokio::time::timeout(STALLED_MAX, replies.message()).await.map_err(|_| ceased())?;
            reply.map_err(failure)?.map(|reply| batch(reply).map(|batch| (batch, replies))).transpose()
        });
        Ok(replies.inspect_ok(move |batch| show(&batch.entries)).boxed())
    }
}

fn batch(reply: ReadExportReply) -> Result<Batch, Failure> {
    let entries = stator_archive::decode_changes(reply.changes).map_err(|error| Failure::Final(error.to_string()))?;
    let next = match (reply.ends_table, reply.ends_partition) {
        (true, _) => Next::End,
        (false, true) => Next::Partition,
        (false, false) => Next::Batch,
    };
    Ok(Batch { entries, next })
}

fn ceased() -> Failure {
    Failure::Unavailable("the node does not answer any more".to_owned())
}

fn failure(status: Status) -> Failure {
    match status.code() {
        Code::Unavailable | Code::Unknown | Code::Internal => Failure::Unavailable(status.message().to_owned()),
        _ => Failure::Final(status.message().to_owned()),
    }
}
