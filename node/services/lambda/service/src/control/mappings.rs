//! Implements the operations on event source mappings.

use super::{Body, ControlCall};
use crate::permissions::versions_of;
use futures::future::try_join_all;
use stator_aws::{arn::Owner, model::ToJson};
use stator_catalog::{Catalog, CatalogRefusal, Change};
use stator_cluster::{ChangeError, Deadline};
use stator_kinesis_model::state::Stream;
use stator_kinesis_service::shards::LogRange;
use stator_lambda_model::{
    api::{
        FunctionReference, LambdaError,
        operation::{create_mapping, create_mapping_error, describe_mapping, read_mapping_id, update_mapping},
    },
    state::{Destination, EventSource, KinesisStart, LambdaCatalog, MappingChange, MappingSettings, Mappings},
};
use stator_messaging::{Messages, MessagesError};
use stator_sqs_model::{api::queue_name_of_arn, state::Queues};
use std::{collections::BTreeMap, sync::Arc};

const CONCURRENT_READS_MAX: usize = 64;

impl ControlCall<'_, '_> {
    pub(super) async fn create_mapping(&self) -> Body {
        let (input, catalog, environment) = (self.input()?, self.catalog().await, &self.functions.environment);
        let (random, now_ms) = (environment.random.next_u128(), environment.clock.wall_ms());
        let mut change = create_mapping(&input, &catalog, &self.owner, random, now_ms)?;
        self.check_mapping(&change, &catalog).await?;
        if let MappingChange::Create { source: EventSource::Kinesis(source), .. } = &mut change
            && let (KinesisStart::Latest(_), Some(stream)) = (&source.start, source.find(&catalog))
        {
            Arc::make_mut(source).start =
                latest(&self.functions.messages, stream, self.deadline).await.map_err(|error| {
                    LambdaError::Service(format!("Cannot find the end of the stream: {error}. Try again."))
                })?;
        }
        self.change_mapping(change, |refusal| create_mapping_error(&input, refusal)).await
    }

    pub(super) async fn update_mapping(&self) -> Body {
        let (input, catalog) = (self.input()?, self.catalog().await);
        let change = update_mapping(input, &catalog, &self.owner)?;
        self.check_mapping(&change, &catalog).await?;
        self.change_mapping(change, LambdaError::from).await
    }

    pub(super) async fn delete_mapping(&self) -> Body {
        self.change_mapping(MappingChange::Delete { id: read_mapping_id(self.request)? }, LambdaError::from).await
    }

    pub(super) async fn get_mapping(&self) -> Body {
        let (id, catalog) = (read_mapping_id(self.request)?, self.catalog().await);
        let mapping = catalog.mappings().get(id).ok_or_else(LambdaError::no_such_mapping)?;
        Ok(describe_mapping(mapping, &catalog, &self.owner).to_json())
    }

    /// Checks the source, the permissions and the destination of a new or updated mapping. What the change keeps is not
    /// checked, so that a mapping can be disabled after it has lost any of them.
    async fn check_mapping(&self, change: &MappingChange, catalog: &Catalog) -> Result<(), LambdaError> {
        let (id, source, known, settings, is_started) = match change {
            MappingChange::Create { id, source, settings, tags, .. } => {
                self.authorizer().authorize_mapping_tags(*id, tags)?;
                (*id, source, None, settings, true)
            }
            MappingChange::Update { id, settings, enabled, .. } => {
                let known = catalog.mappings().get(*id).ok_or_else(LambdaError::no_such_mapping)?;
                (*id, &known.source, Some(&known.settings), settings, *enabled == Some(true))
            }
            _ => return Ok(()),
        };
        let authorizer = self.authorizer();
        if let Some(catalog) = authorizer.catalog_for_roles().await? {
            if is_started || known != Some(settings) {
                authorizer.check_mapping_caller(&catalog, source, &settings.function)?;
            }
            authorizer.authorize_mapping_role(&catalog, (id, source, known), settings)?;
        }
        if let EventSource::Queue(queue) = source
            && known.is_none_or(|known| known.function != settings.function)
        {
            check_queue(catalog, &self.owner, &queue.arn, &settings.function)?;
        }
        self.check_new_destination(known, settings).await
    }

    async fn check_new_destination(
        &self,
        known: Option<&MappingSettings>,
        settings: &MappingSettings,
    ) -> Result<(), LambdaError> {
        if known.is_some_and(|known| known.on_failure == settings.on_failure) {
            return Ok(());
        }
        match &settings.on_failure {
            Some(Destination::Bucket(bucket)) => self.functions.check_destination_bucket(bucket, self.deadline).await,
            Some(Destination::QueueOrTopic(arn)) => self.check_destination(arn).await,
            Some(Destination::Function(_) | Destination::Table(_)) | None => Ok(()),
        }
    }

    /// Applies a change, and describes the updated mapping. Unless partitions apply the change first, this returns once
    /// no node can read from the source without seeing it.
    pub(super) async fn change_mapping(
        &self,
        change: MappingChange,
        refused: impl FnOnce(CatalogRefusal) -> LambdaError,
    ) -> Body {
        let is_of_table = match &change {
            MappingChange::Create { source, .. } => matches!(source, EventSource::Table(_)),
            MappingChange::Update { id, .. } | MappingChange::Delete { id } | MappingChange::ChangeTags { id, .. } => {
                self.functions.tables.catalog().table_mappings().get(*id).is_some()
            }
            MappingChange::Ready { .. } | MappingChange::Result { .. } => false,
        };
        let outcome = match is_of_table {
            true => self.functions.tables.change(Change::from(change), self.deadline).await,
            false => self.functions.lease.change(Change::from(change), self.deadline).await,
        };
        let outcome = outcome.map_err(|error| match error {
            // The outcome is unknown: the change may still be applied.
            ChangeError::DeadlinePassed => LambdaError::internal(),
            ChangeError::Refused(refusal) => refused(refusal),
        })?;
        let mapping = outcome.get::<Mappings>().ok_or_else(LambdaError::internal)?;
        Ok(describe_mapping(mapping, &self.functions.tables.catalog(), &self.owner).to_json())
    }
}

/// Checks that the queue exists, and that the function ends before a message becomes visible again. The error texts
/// are Lambda's, because deployment tools look for them.
fn check_queue(catalog: &Catalog, owner: &Owner, arn: &str, function: &str) -> Result<(), LambdaError> {
    let queue = queue_name_of_arn(owner, arn).and_then(|name| catalog.section::<Queues>().get(name));
    let queue = queue.ok_or_else(|| {
        LambdaError::invalid(format!(
            "Error occurred while ReceiveMessage. SQS Error Code: AWS.SimpleQueueService.NonExistentQueue. SQS \
                 Error Message: The queue {arn} does not exist in this region and account."
        ))
    })?;
    let versions = FunctionReference::parse(function).and_then(|reference| versions_of(catalog, &reference));
    let timeouts = versions.into_iter().flatten().map(|version| u64::from(version.configuration.timeout_s));
    match timeouts.max().filter(|timeout_s| *timeout_s > queue.visibility_timeout_s) {
        Some(timeout_s) => Err(LambdaError::invalid(format!(
            "Queue visibility timeout: {} seconds is less than Function timeout: {timeout_s} seconds",
            queue.visibility_timeout_s
        ))),
        None => Ok(()),
    }
}

/// Returns the position `LATEST` in a stream. The stream may be resharded meanwhile, because a mapping reads the shards
/// that are missing here from their beginning.
pub(crate) async fn latest(messages: &Messages, stream: &Stream, by: Deadline) -> Result<KinesisStart, MessagesError> {
    let (range, mut ends) = (LogRange { from: u64::MAX, from_ms: 0, count_max: 1, bytes_max: 0 }, BTreeMap::new());
    for shards in stream.shards.chunks(CONCURRENT_READS_MAX) {
        let reads: Vec<_> = shards.iter().map(|shard| messages.read_log(stream.entity(shard), range, by)).collect();
        let pages = shards.iter().zip(try_join_all(reads).await?);
        ends.extend(pages.filter(|(_, page)| page.next > 0).map(|(shard, page)| (shard.index, page.next)));
    }
    Ok(KinesisStart::Latest(Arc::new(ends)))
}
