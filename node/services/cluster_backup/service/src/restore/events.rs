//! Restores queues, topics, buses and schedules. Nothing that is restored runs by itself or calls an HTTP endpoint.

use super::{Restorer, failure, summary::enable_mapping};
use crate::{
    files, messages,
    plan::Plan,
    state::scans::{Lines, Scanned},
};
use futures::{StreamExt, stream};
use stator_aws::arn::Owner;
use stator_backup_service::ArchiveError;
use stator_catalog::{Catalog, section::Step};
use stator_cluster::admin::text;
use stator_eventbridge_model::state::Buses;
use stator_firehose_service::state::{DeliveryStream, DeliveryStreams};
use stator_lambda_model::state::LambdaCatalog;
use stator_messaging::{Messages, MessagesError};
use stator_object_events_service::{
    drain_changes,
    state::{NotifyingBuckets, Source},
};
use stator_scheduler_service::{
    StoreError, restore_schedule,
    state::{Groups, Schedule},
};
use stator_sns_model::{
    api::{names::topic_arn, webhook_url::WebhookUrl},
    state::Topics,
};
use stator_sqs_model::state::Queues;
use std::time::Duration;

/// Maximum number of schedules that are written at once.
const CONCURRENT_SCHEDULES_MAX: usize = 128;
const SCHEDULE_TIMEOUT: Duration = Duration::from_secs(30);
/// How often a schedule is tried while its partition is overloaded or unavailable.
const SCHEDULE_ATTEMPTS_MAX: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_secs(1);
const CONFLICT: &str = "a client has created or changed a resource of that name: delete it";

impl Restorer<'_> {
    /// Restores the resources that are in the catalog, and returns how many have failed.
    pub(super) async fn restore_event_resources(&self) -> Result<u64, ArchiveError> {
        let random = &self.node.environment().random;
        let has_secrets = self.plan.key_id.is_some();
        let steps = self.plan.snapshot.events.steps(&self.node.catalog(), has_secrets, || random.next_u128());
        self.apply_steps(steps).await
    }

    /// Returns the steps that restore buckets together with their notification rules. Call it after the objects have
    /// been restored.
    pub(super) async fn own_bucket_steps(&self) -> Result<Vec<Step>, ArchiveError> {
        let (snapshot, random) = (&self.plan.snapshot, || self.node.environment().random.next_u128());
        let buckets = stator_s3_model::state::backed_up_buckets(&snapshot.independent);
        let steps = snapshot.events.own_bucket_steps(&self.node.catalog(), buckets, random);
        // Otherwise the last restored objects could cause events.
        if !steps.is_empty()
            && let Err(error) = drain_changes(&messages(self.node), &self.node.partition_client()).await
        {
            return failure(format!("cannot start the events of buckets: {error}"));
        }
        Ok(steps)
    }

    /// Applies the steps in order, and returns how many have failed.
    pub(super) async fn apply_steps(&self, steps: Vec<Step>) -> Result<u64, ArchiveError> {
        let mut failed = 0;
        for Step { resource, change } in steps {
            self.output.progress(resource.clone()).await;
            let result = match change {
                Some(change) => self.change(change).await.map(drop),
                None => failure(CONFLICT.to_owned()),
            };
            failed += self.count_failure(resource, result).await?;
        }
        Ok(failed)
    }

    /// Restores the schedules, with one file in memory at a time. Returns how many files and schedules have failed.
    pub(super) async fn restore_schedules(&self) -> Result<u64, ArchiveError> {
        let (messages, events) = (messages(self.node), &self.plan.snapshot.events);
        let (mut restored, mut failed) = (0, 0);
        for key in self.plan.files(Scanned::Schedules) {
            self.output.progress(text::counted(restored, "schedules")).await;
            let read = files::read_lines(&self.store, self.node.environment(), key, Lines::decode::<Schedule>).await;
            let mut schedules = match read {
                Ok(schedules) => schedules,
                Err(error) => {
                    failed += self.skip_or_count_failure("some schedules".to_owned(), error).await?;
                    continue;
                }
            };
            let catalog = self.check_not_cancelled()?;
            // A group that conflicts or is missing has already counted as a failure.
            schedules.retain(|Schedule { group, group_id, .. }| {
                events.has_group(group, *group_id)
                    && !events.group_conflicts(&catalog, group)
                    && catalog.section::<Groups>().group(group).is_some()
            });
            let restores: Vec<_> =
                schedules.iter().map(|schedule| self.restore_schedule(&messages, schedule)).collect();
            let mut restores = stream::iter(restores).buffer_unordered(CONCURRENT_SCHEDULES_MAX);
            while let Some(failures) = restores.next().await {
                let failures = failures?;
                (restored, failed) = (restored + 1 - failures, failed + failures);
            }
        }
        if restored > 0 {
            let time = text::timestamp(self.plan.snapshot.schedules.scanned_ms);
            let line = format!(
                "restored {}, disabled, from the scan that began at {time}. To enable one, call `aws scheduler \
                 update-schedule` with its settings and --state ENABLED. A one-time schedule may have run already",
                text::counted(restored, "schedules")
            );
            self.output.line(line).await;
        }
        Ok(failed)
    }

    /// Returns the number of failures: 0 or 1. An error would also fail the remaining schedules.
    async fn restore_schedule(&self, messages: &Messages, schedule: &Schedule) -> Result<u64, ArchiveError> {
        let (name, mut attempts) = (format!("schedule {} of group {}", schedule.name, schedule.group), 1);
        loop {
            match restore_schedule(messages, schedule.clone(), messages.deadline(SCHEDULE_TIMEOUT)).await {
                Ok(()) => break,
                Err(StoreError::Exists(_)) => return self.count_failure(name, failure(CONFLICT.to_owned())).await,
                Err(StoreError::Messages(MessagesError::Throttled(_) | MessagesError::Unavailable(_)))
                    if attempts < SCHEDULE_ATTEMPTS_MAX => {}
                Err(error) => return failure(format!("cannot restore {name}: {error}")),
            }
            attempts += 1;
            messages.environment.sleep(RETRY_DELAY).await;
        }
        // This line is the only record of which schedules the operator has to enable again.
        if schedule.timing.is_enabled {
            self.output.line(format!("{name} was enabled, and is restored as disabled")).await;
        }
        Ok(0)
    }
}

/// Returns the numbers of the restored resources, and a line for each that the operator has to enable.
pub(super) fn summary(catalog: &Catalog, plan: &Plan) -> Vec<String> {
    let (events, mut lines) = (&plan.snapshot.events, Vec::from_iter(counts(catalog, plan)));
    for mapping in &events.queue_mappings {
        if mapping.enabled && catalog.queue_mappings().get(mapping.id).is_some_and(|known| !known.enabled) {
            let source = mapping.source_name();
            lines.push(enable_mapping(catalog, &source, &mapping.settings.function, mapping.id));
        }
    }
    for mapping in &events.kinesis_mappings {
        if mapping.enabled && catalog.kinesis_mappings().get(mapping.id).is_some_and(|known| !known.enabled) {
            let source = mapping.source_name();
            lines.push(enable_mapping(catalog, &source, &mapping.settings.function, mapping.id));
        }
    }
    for (bus_name, bus) in &events.buses {
        let Some(known) = catalog.section::<Buses>().bus(bus_name) else { continue };
        for (name, _) in bus.rules.iter().filter(|(_, rule)| rule.active_schedule().is_some()) {
            if known.rules.get(name).is_some_and(|rule| !rule.settings.is_enabled) {
                lines.push(format!(
                    "the scheduled rule {name} is disabled. To enable it: aws events enable-rule --name {name}"
                ));
            }
        }
    }
    for name in events.bucket_rules.keys() {
        if catalog.section::<NotifyingBuckets>().0.get(name).is_some_and(|known| known.source == Source::Off) {
            lines.push(format!(
                "the bucket {name} has its rules, but no events. To turn them on: stator buckets poll {name}, or \
                 stator buckets webhook {name}"
            ));
        }
    }
    for DeliveryStream { name, version, .. } in delivery_streams(catalog, plan).filter(|stream| stream.is_paused) {
        lines.push(format!(
            "the Firehose stream {name} is paused. To resume it: aws firehose update-destination \
             --delivery-stream-name {name} --current-delivery-stream-version-id {version} --destination-id \
             destinationId-000000000001 --extended-s3-destination-update '{{}}'"
        ));
    }
    let owner = Owner::new(&plan.snapshot.region, &plan.snapshot.account_id);
    for (topic, webhook) in events.webhooks(plan.at_ms) {
        let known = catalog.section::<Topics>().get(&topic.name).and_then(|known| known.subscriptions.get(&webhook.id));
        // Print only the origin, because the rest of the URL may contain a secret.
        if let (true, Ok(url)) = (known.is_some_and(|one| one.is_pending()), WebhookUrl::parse(&webhook.endpoint.0)) {
            lines.push(format!(
                "the subscription of {} to topic {} gets no messages until it is confirmed again. To request that, \
                 pass its whole URL: aws sns subscribe --topic-arn {} --protocol {} --notification-endpoint URL",
                url.origin(),
                topic.name,
                topic_arn(&owner, &topic.name),
                webhook.protocol.name()
            ));
        }
    }
    lines
}

/// Returns the catalog's Firehose streams that are from the snapshot.
fn delivery_streams<'a>(catalog: &'a Catalog, plan: &'a Plan) -> impl Iterator<Item = &'a DeliveryStream> {
    plan.snapshot.events.delivery_streams.iter().filter_map(|stream| {
        let known = catalog.section::<DeliveryStreams>().get(&stream.name)?;
        (known.created_ms == stream.created_ms).then_some(&**known)
    })
}

/// Counts the snapshot's resources that the catalog has. Returns `None` if there are none.
fn counts(catalog: &Catalog, plan: &Plan) -> Option<String> {
    let (events, known_buses) = (&plan.snapshot.events, catalog.section::<Buses>());
    let has_queue = |name, ms| catalog.section::<Queues>().get(name).is_some_and(|known| known.created_ms == ms);
    let topics = events.topics.iter().filter_map(|topic| catalog.section::<Topics>().with_id(topic.id));
    let buses = events.buses.iter().filter_map(|(name, bus)| {
        Some((bus, known_buses.bus(name).filter(|known| known.created_ms == bus.created_ms)?))
    });
    let rules = buses.clone().flat_map(|(bus, known)| bus.rules.keys().filter(|name| known.rules.contains_key(*name)));
    let groups = events.schedule_groups.iter().filter(|(name, group)| {
        let known = catalog.section::<Groups>().group(name);
        group.created_ms.is_some() && known.is_some_and(|known| known.created_ms == group.created_ms)
    });
    let mappings = events.queue_mappings.iter().filter(|mapping| catalog.queue_mappings().get(mapping.id).is_some());
    let kinesis_mappings = events.kinesis_mappings.iter().filter_map(|one| catalog.kinesis_mappings().get(one.id));
    let counts = [
        (events.queues.iter().filter(|queue| has_queue(&queue.name, queue.created_ms)).count(), "queue", "queues"),
        (mappings.count(), "mapping of a queue", "mappings of queues"),
        (events.kinesis.restored_streams(catalog), "Kinesis stream", "Kinesis streams"),
        (kinesis_mappings.count(), "mapping of a Kinesis stream", "mappings of Kinesis streams"),
        (delivery_streams(catalog, plan).count(), "Firehose stream", "Firehose streams"),
        (topics.clone().count(), "topic", "topics"),
        (topics.map(|topic| topic.subscriptions.len()).sum(), "subscription", "subscriptions"),
        (buses.filter(|(bus, _)| bus.created_ms.is_some()).count(), "event bus", "event buses"),
        (rules.count(), "rule", "rules"),
        (groups.count(), "schedule group", "schedule groups"),
    ];
    let counted = counts.into_iter().filter(|(count, ..)| *count > 0);
    let counted = counted.map(|(count, one, many)| format!("{count} {}", if count == 1 { one } else { many }));
    let list = counted.collect::<Vec<_>>().join(", ");
    (!list.is_empty()).then(|| format!("restored {list}. Backups have no messages or events"))
}
