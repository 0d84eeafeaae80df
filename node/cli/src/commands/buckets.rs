//! `stator buckets`: sets the notification rules of buckets and the source of their events.

use super::connection::{dynamodb::DynamoDb, s3::S3};
use crate::{args::AnyTarget, output};
use clap::{Args, Subcommand};
use serde::de::DeserializeOwned;
use stator_cluster::admin::text;
use stator_object_events_service::state::{
    Configuration, DestinationKind, Rule,
    api::{self, BucketStatus, EventSource, NewSource, SUBRESOURCE},
    webhook,
};
use stator_server::{error::ServerError, settings::time};
use std::time::Duration;

const EVENTBRIDGE: &str = "eventbridge";
/// An attempt fails only if another change succeeds, so this many commands can run at the same time.
const ATTEMPTS_MAX: usize = 100;

#[derive(Subcommand, Debug)]
pub enum BucketsCommand {
    /// Send a bucket's events to a function, a queue, a topic or EventBridge, or stop that
    Notify(NotifyArgs),
    /// Find an outside bucket's changes by listing it periodically, which is the default
    Poll {
        #[command(flatten)]
        bucket: BucketName,
        /// The time between two listings, from 1s to 1d
        #[arg(long, default_value = "10s", value_name = "TIME", value_parser = time::duration)]
        interval: Duration,
    },
    /// Let the store send an outside bucket's events, and print its settings. Revokes the previous token
    Webhook {
        #[command(flatten)]
        bucket: BucketName,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Stop finding and accepting an outside bucket's events, but keep its rules
    Off(BucketName),
    /// Show the buckets that have events, with their sources, backlogs and rules. `aws s3 ls` shows all
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
}

#[derive(Args, Clone, Debug)]
pub struct BucketName {
    /// The name of one of the cluster's buckets, or of an outside bucket of --buckets
    #[arg(value_name = "BUCKET", value_parser = parse_bucket)]
    name: String,
}

#[derive(Args, Clone, Debug)]
pub struct NotifyArgs {
    #[command(flatten)]
    bucket: BucketName,
    /// The ARN of a function, queue or topic, or `eventbridge` for the default bus, which gets all events
    #[arg(value_parser = parse_destination)]
    destination: String,
    #[arg(
        long,
        value_name = "TYPES",
        value_delimiter = ',',
        help = "Event types, with commas [default: s3:ObjectCreated:*]"
    )]
    events: Vec<String>,
    /// Only keys that start with this text, URL-encoded
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    /// Only keys that end with this text, URL-encoded
    #[arg(long, value_name = "TEXT")]
    suffix: Option<String>,
    /// Remove the destination's rules; with --prefix or --suffix, only the one with those filters
    #[arg(long, conflicts_with = "events")]
    remove: bool,
}

fn parse_bucket(name: &str) -> Result<String, String> {
    stator_objects::check_bucket_name(name).map(|()| name.to_owned()).map_err(|error| error.to_string())
}

fn parse_destination(text: &str) -> Result<String, String> {
    let is_valid = text == EVENTBRIDGE || DestinationKind::of(text).is_some();
    is_valid
        .then(|| text.to_owned())
        .ok_or_else(|| "expected the ARN of a function, queue or topic, or `eventbridge`".into())
}

pub async fn run(command: BucketsCommand, target: AnyTarget) -> Result<(), ServerError> {
    let s3 = DynamoDb::for_target(&target).await?.s3();
    match command {
        BucketsCommand::Notify(arguments) => notify(&s3, arguments).await?,
        BucketsCommand::Poll { bucket, interval } => {
            let source = EventSource::Poll { interval_s: interval.as_secs().try_into().unwrap_or(u32::MAX) };
            put_source(&s3, &bucket.name, source).await?;
            output::line(&format!("the source of {} is now: {}", bucket.name, describe(source)));
        }
        BucketsCommand::Webhook { bucket: BucketName { name }, json } => {
            let token = put_source(&s3, &name, EventSource::Webhook).await?.token.unwrap_or_default();
            let url = format!("{}{}?{name}={token}", s3.endpoint(), webhook::PATH);
            let json = json.then(|| serde_json::json!({"url": url, "token": token}).to_string());
            output::line(&json.unwrap_or_else(|| store_settings(&name, &url)));
        }
        BucketsCommand::Off(bucket) => {
            put_source(&s3, &bucket.name, EventSource::Off).await?;
            output::line(&format!("{} has no new events until `stator buckets poll` or `webhook`", bucket.name));
        }
        BucketsCommand::List { json } => {
            let body = s3.call("GET", "", SUBRESOURCE, String::new()).await?;
            if json {
                output::line(&String::from_utf8_lossy(&body))
            } else {
                print(&parse::<Vec<BucketStatus>>(&body)?)
            }
        }
    }
    Ok(())
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Result<T, ServerError> {
    serde_json::from_slice(body).map_err(|error| ServerError::Administration(format!("invalid response: {error}")))
}

async fn put_source(s3: &S3, bucket: &str, source: EventSource) -> Result<NewSource, ServerError> {
    parse(&s3.call("PUT", bucket, SUBRESOURCE, serde_json::json!(source).to_string()).await?)
}

/// Reads, edits and writes the rules. Starts again if another request has changed them in between.
async fn notify(s3: &S3, arguments: NotifyArgs) -> Result<(), ServerError> {
    let (bucket, mut attempts) = (arguments.bucket.name.as_str(), 1);
    loop {
        let old = s3.call("GET", bucket, "notification", String::new()).await?;
        let mut configuration = Configuration::from_xml(&old)
            .map_err(|error| ServerError::Administration(error.message.unwrap_or_default()))?;
        arguments.clone().apply(&mut configuration).map_err(|reason| ServerError::Usage(reason.to_owned()))?;
        let hash = api::configuration_hash(&String::from_utf8_lossy(&old));
        let (line, condition) = (("PUT", bucket, "notification"), (api::CONDITION_HEADER, hash.as_str()));
        match s3.call_with_header(line, condition, configuration.to_xml()).await {
            Err(refusal) if refusal.name == api::CONDITION_FAILED && attempts < ATTEMPTS_MAX => attempts += 1,
            Err(refusal) => return Err(refusal.into()),
            Ok(_) => {
                output::table(&RULE_COLUMNS, rule_rows(bucket, &configuration));
                return Ok(());
            }
        }
    }
}

impl NotifyArgs {
    /// Adds, replaces or removes rules. A rule is identified by its destination and its filters.
    fn apply(self, configuration: &mut Configuration) -> Result<(), &'static str> {
        let NotifyArgs { destination, mut events, prefix, suffix, remove, .. } = self;
        let has_filters = prefix.is_some() || suffix.is_some();
        if destination == EVENTBRIDGE {
            configuration.sends_to_eventbridge = !remove;
            let is_valid = !has_filters && events.is_empty();
            return is_valid.then_some(()).ok_or("EventBridge gets all events: filter them with a rule of the bus");
        }
        let is_named = |rule: &mut Rule| {
            rule.destination == destination
                && ((remove && !has_filters) || (&rule.prefix, &rule.suffix) == (&prefix, &suffix))
        };
        let removed = configuration.rules.extract_if(.., is_named).last();
        if remove {
            return removed.map(drop).ok_or("the bucket has no such rule: see `stator buckets list`");
        }
        if events.is_empty() {
            events.push("s3:ObjectCreated:*".to_owned());
        }
        let id = removed.map(|rule| rule.id).unwrap_or_default();
        configuration.rules.push(Rule { id, destination, events, prefix, suffix });
        Ok(())
    }
}

fn describe(source: EventSource) -> String {
    match source {
        EventSource::Poll { interval_s } => format!("poll every {interval_s}s"),
        EventSource::Webhook => "webhook".to_owned(),
        EventSource::Off => "off".to_owned(),
        EventSource::Own => "stator".to_owned(),
    }
}

const RULE_COLUMNS: [&str; 4] = ["BUCKET", "KEYS", "EVENTS", "DESTINATION"];

fn rule_rows(bucket: &str, configuration: &Configuration) -> Vec<Vec<String>> {
    let row = |Rule { destination, events, prefix, suffix, .. }: &Rule| {
        let keys = format!("{}*{}", prefix.as_deref().unwrap_or_default(), suffix.as_deref().unwrap_or_default());
        vec![bucket.to_owned(), output::escape_controls(&keys), events.join(","), output::escape_controls(destination)]
    };
    let bus = configuration.sends_to_eventbridge.then(|| [bucket, "*", "all", EVENTBRIDGE].map(str::to_owned).to_vec());
    configuration.rules.iter().map(row).chain(bus).collect()
}

fn print(buckets: &[BucketStatus]) {
    let row = |bucket: &BucketStatus| {
        let objects = bucket.objects.map_or_else(|| "-".to_owned(), text::count);
        vec![bucket.name.clone(), describe(bucket.source), objects, text::count(bucket.undelivered)]
    };
    output::table(&["BUCKET", "SOURCE", "OBJECTS", "UNDELIVERED"], buckets.iter().map(row).collect());
    output::line("");
    output::table(&RULE_COLUMNS, buckets.iter().flat_map(|one| rule_rows(&one.name, &one.configuration)).collect());
    for BucketStatus { name, error, .. } in buckets {
        if let Some(error) = error {
            output::line(&format!("\nThe last listing of {name} failed: {}", output::escape_controls(error)));
        }
    }
}

fn store_settings(bucket: &str, url: &str) -> String {
    let target = bucket.to_ascii_uppercase().replace(['.', '-'], "_");
    format!(
        r#"The URL contains the token, and is shown only once. The store must be able to reach its host.
If that host is one node of a cluster, replace it with a load balancer in front of all nodes.

  {url}

SeaweedFS: write this to the filer's notification.toml, and restart the filer. For a further bucket, append
&BUCKET=TOKEN to the endpoint, and add its path. SeaweedFS 4.18 does not retry: a failed request loses its event, and
the filer logs the URL with its token. To catch up after outages, use `stator buckets poll` instead.

  [notification.webhook]
  enabled = true
  endpoint = "{url}"
  path_prefixes = ["/buckets/{bucket}/"]
  workers = 1

MinIO: restart the server with these variables, and then run the command.

  MINIO_NOTIFY_WEBHOOK_ENABLE_{target}=on
  MINIO_NOTIFY_WEBHOOK_ENDPOINT_{target}={url}
  MINIO_NOTIFY_WEBHOOK_QUEUE_DIR_{target}=/var/lib/minio/events
  mc event add ALIAS/{bucket} arn:minio:sqs::{target}:webhook --event put,delete

Ceph: create a persistent topic with the URL as its push-endpoint, and a notification of the bucket for that topic."#
    )
}
