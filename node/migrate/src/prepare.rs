//! The steps before the copy: creating or checking the target table, and taking the stream position.

use crate::{
    Api, Client, Error, Options, Table,
    checkpoint::{Checkpoint, Segment, VERSION},
    description::Description,
    settings::ttl_attribute,
    shards::{Listing, RETENTION_MS, StreamPosition},
    spool::Extent,
    table::Retries,
    uncertain::UncertainKeys,
};
use serde_json::{Value, json};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

/// The stream has to be this much older than an export, because enabling a stream takes time, and because an export
/// may lack the last writes before its point in time.
const EXPORT_MARGIN_MS: u64 = 60_000;

/// The origin of an export, from its `manifest-summary.json`.
#[derive(Clone, Debug)]
pub struct Export {
    table_arn: String,
    table_id: Option<String>,
    time_ms: u64,
}

impl Export {
    /// Returns `None` unless the summary has `tableArn` and `exportTime`, as that of every full export does.
    pub fn from_summary(summary: &[u8]) -> Option<Export> {
        let summary: Value = serde_json::from_slice(summary).ok()?;
        Some(Export {
            table_arn: summary["tableArn"].as_str()?.to_owned(),
            table_id: summary["tableId"].as_str().map(str::to_owned),
            time_ms: parse_time_ms(summary["exportTime"].as_str()?)?,
        })
    }

    pub(crate) fn check_table(&self, source: &Description) -> Result<(), Error> {
        let ids = self.table_id.as_deref().zip(source.table["TableId"].as_str());
        if self.table_arn == source.arn() && ids.is_none_or(|(exported, current)| exported == current) {
            return Ok(());
        }
        Err(Error::Precondition(format!(
            "the export is of {}, which is another table than the source, or an earlier one with the same name: \
             export the source table again",
            self.table_arn
        )))
    }

    fn position(&self, arn: &str, listing: &Listing, now_ms: u64) -> Result<StreamPosition, Error> {
        let start_ms = self.time_ms.saturating_sub(EXPORT_MARGIN_MS);
        let reason = if listing.created_ms.is_none_or(|created_ms| created_ms > start_ms) {
            "the source's stream was not yet enabled one minute before the export"
        } else if now_ms.saturating_sub(start_ms) > RETENTION_MS {
            "the export is older than the 24 hours for which the stream keeps changes"
        } else {
            return Ok(StreamPosition::before_time(arn, listing, start_ms));
        };
        Err(Error::Precondition(format!("{reason}, so changes would be lost: export the table again")))
    }
}

/// Parses an RFC 3339 timestamp into milliseconds since the Unix epoch.
pub fn parse_time_ms(text: &str) -> Option<u64> {
    u64::try_from(OffsetDateTime::parse(text, &Rfc3339).ok()?.unix_timestamp_nanos() / 1_000_000).ok()
}

fn no_stream() -> Error {
    Error::Precondition(
        "the source table has no stream, so changes cannot be followed. Pass --enable-stream to enable one, or stop \
         all writes and pass --copy-only"
            .to_owned(),
    )
}

/// Returns the description of the target table, which is created if it does not exist.
pub async fn find_or_create_target<C: Client>(
    target: &Table<C>,
    source: &Description,
    options: &Options,
) -> Result<Description, Error> {
    let mut retries = Retries::default();
    loop {
        match target.describe().await? {
            Some(found) if found.table["TableStatus"] != "CREATING" => return Ok(found),
            Some(_) => {}
            None if source.stream_arn().is_none() && !options.enable_stream && !options.copy_only => {
                return Err(no_stream());
            }
            None => match target.control(Api::DynamoDb, "CreateTable", &source.create_request(&target.name)).await {
                Err(error) if !error.has_code("ResourceInUseException") => return Err(error),
                _ => {}
            },
        }
        if !retries.wait().await {
            let text = "timed out waiting for the target table to become ACTIVE: check `stator status`";
            return Err(Error::Precondition(text.to_owned()));
        }
    }
}

/// Fails if the target table has time to live or a stream. Without a stream, it has no event source mappings either.
pub async fn check_target_is_passive<C: Client>(target: &Table<C>, description: &Description) -> Result<(), Error> {
    let ttl = target.control(Api::DynamoDb, "DescribeTimeToLive", &json!({ "TableName": target.name })).await?;
    let problem = if ttl_attribute(&ttl).is_some() {
        "has time to live, which could delete items whose expiry the source has postponed"
    } else if description.stream_arn().is_some() {
        "has a stream, whose readers and event source mappings would process every copied item"
    } else {
        return Ok(());
    };
    Err(Error::Precondition(format!(
        "the target table {problem}: turn it off until the cut-over. After the cut-over, do not run this command \
         again, because it would overwrite newer items"
    )))
}

/// Returns the first checkpoint of a new migration.
pub async fn start<C: Client>(
    source: &Table<C>,
    description: &Description,
    target: &Table<C>,
    options: &Options,
) -> Result<Checkpoint, Error> {
    if !target.is_empty().await? {
        return Err(Error::Precondition(format!(
            "the target table {} already has items, and {} has no checkpoint for it. Delete the table, choose another \
             one with --target-table, or pass the --checkpoint-dir of the earlier run",
            target.name,
            options.checkpoint_folder.display()
        )));
    }
    let stream = if options.copy_only { None } else { Some(take_position(source, description, options).await?) };
    Ok(Checkpoint {
        version: VERSION,
        source_id: description.id.clone(),
        indexes: description.indexes(),
        spool: stream.as_ref().map(|stream| Extent::new(stream.read_until_ms())),
        stream,
        uncertain: UncertainKeys::new(),
        running_ms: None,
        export_ms: options.export.as_ref().map(|export| export.time_ms),
        segments: vec![Segment::default(); options.segments],
        is_copied: false,
        copied_items: 0,
        applied_records: 0,
    })
}

/// Fails if the options contradict those with which the migration began, or leave nothing to do.
pub fn check_resumable(checkpoint: &Checkpoint, options: &Options) -> Result<(), Error> {
    if options.copy_only && checkpoint.is_copied {
        let text = "this copy has already finished, and later changes were not copied. To copy the table again, delete \
                    the target table first";
        return Err(Error::Precondition(text.to_owned()));
    }
    let difference = if checkpoint.stream.is_none() && !options.copy_only {
        "with --copy-only, so it has no stream position"
    } else if !checkpoint.is_copied && checkpoint.export_ms != options.export.as_ref().map(|export| export.time_ms) {
        if checkpoint.export_ms.is_some() { "with another --export" } else { "without --export" }
    } else {
        return Ok(());
    };
    Err(Error::Precondition(format!(
        "this migration began {difference}. Use the same options to resume it, or delete the target table to start over"
    )))
}

async fn take_position<C: Client>(
    source: &Table<C>,
    description: &Description,
    options: &Options,
) -> Result<StreamPosition, Error> {
    if description.stream_arn().is_none() {
        if !options.enable_stream {
            return Err(no_stream());
        }
        enable_stream(source, &description.id).await?;
    }
    let mut retries = Retries::default();
    loop {
        if let Some(arn) = source.describe_same(&description.id).await?.stream_arn() {
            let now_ms = (options.clock)();
            let listing = Listing::read(source, arn).await?;
            // Writes may be missing from the stream until it is `ENABLED`.
            if listing.status == "ENABLED" && !listing.shards.is_empty() {
                return match &options.export {
                    Some(export) => export.position(arn, &listing, now_ms),
                    None => Ok(StreamPosition::before_scan(arn, &listing, now_ms)),
                };
            }
        }
        if !retries.wait().await {
            let text = "timed out waiting for the source's stream to become ENABLED: run the command again later";
            return Err(Error::Precondition(text.to_owned()));
        }
    }
}

async fn enable_stream<C: Client>(source: &Table<C>, id: &str) -> Result<(), Error> {
    let stream = json!({ "StreamEnabled": true, "StreamViewType": "NEW_IMAGE" });
    let request = json!({ "TableName": source.name, "StreamSpecification": stream });
    let Err(error) = source.control(Api::DynamoDb, "UpdateTable", &request).await else { return Ok(()) };
    // A retry is rejected if an earlier attempt succeeded and its response was lost.
    if source.describe_same(id).await?.stream_arn().is_some() { Ok(()) } else { Err(error) }
}
