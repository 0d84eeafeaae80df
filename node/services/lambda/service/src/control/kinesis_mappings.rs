//! Implements the operations on the event source mappings of Kinesis streams.

use super::{Body, ControlCall, permissions::MappingSource};
use futures::future::try_join_all;
use stator_aws::{Error, model::ToJson};
use stator_catalog::{Catalog, CatalogRefusal, Change, MappingId};
use stator_cluster::{ChangeError, Deadline};
use stator_kinesis_model::state::Stream;
use stator_kinesis_service::shards::LogRange;
use stator_lambda_model::{
    api::{
        LambdaError,
        generated::{
            CreateEventSourceMappingRequest, EventSourceMappingConfiguration, UpdateEventSourceMappingRequest,
        },
        operation::{create_kinesis_mapping, create_mapping_error, describe_kinesis_mapping, update_kinesis_mapping},
    },
    state::{KinesisMapping, KinesisMappingChange, KinesisMappings, KinesisStart, MappingSettings},
};
use stator_messaging::{Messages, MessagesError};
use std::{collections::BTreeMap, sync::Arc};

const CONCURRENT_READS_MAX: usize = 64;

/// A request for the mapping of a Kinesis stream.
pub(super) struct KinesisMappingCall<'r, 'a, 'c>(pub &'r ControlCall<'a, 'c>);

impl KinesisMappingCall<'_, '_, '_> {
    pub async fn create(&self, input: &CreateEventSourceMappingRequest, catalog: &Catalog) -> Body {
        let ControlCall { functions, owner, deadline, .. } = self.0;
        let (random, now_ms) = (functions.environment.random.next_u128(), functions.environment.clock.wall_ms());
        let mut mapping = create_kinesis_mapping(input, catalog, owner, random, now_ms)?;
        self.0.authorizer().authorize_mapping_tags(mapping.id, &mapping.tags)?;
        self.check_caller(catalog, &mapping, &mapping.settings.function)?;
        self.check_settings(&mapping, None, &mapping.settings).await?;
        if let (KinesisStart::Latest(_), Some(stream)) = (&mapping.start, mapping.source(catalog)) {
            mapping.start = latest(&functions.messages, stream, *deadline).await.map_err(|error| {
                LambdaError::Service(format!("Cannot find the end of the stream: {error}. Try again."))
            })?;
        }
        let change = KinesisMappingChange::Create(Box::new(mapping));
        Ok(self.apply(change, |refusal| create_mapping_error(input, refusal)).await?.to_json())
    }

    pub async fn update(
        &self,
        input: UpdateEventSourceMappingRequest,
        known: &KinesisMapping,
        catalog: &Catalog,
    ) -> Body {
        let (enabled, expected) = (input.enabled, Box::new(known.settings.clone()));
        let settings = Box::new(update_kinesis_mapping(input, known.settings.clone(), catalog, &self.0.owner)?);
        if settings != expected || enabled == Some(true) {
            self.check_caller(catalog, known, &settings.function)?;
        }
        self.check_settings(known, Some(&known.settings), &settings).await?;
        let change = KinesisMappingChange::Update { id: known.id, expected, settings, enabled };
        Ok(self.apply(change, LambdaError::from).await?.to_json())
    }

    pub async fn delete(&self, id: MappingId) -> Body {
        let deleted = self.apply(KinesisMappingChange::Delete(id), LambdaError::from).await?;
        Ok(EventSourceMappingConfiguration { state: Some("Deleting".to_owned()), ..deleted }.to_json())
    }

    /// Applies a change, and returns once no node can read a record without seeing it.
    pub async fn apply(
        &self,
        change: KinesisMappingChange,
        refused: impl FnOnce(CatalogRefusal) -> LambdaError,
    ) -> Result<EventSourceMappingConfiguration, LambdaError> {
        let ControlCall { functions, owner, deadline, .. } = self.0;
        let outcome = match functions.lease.change(Change::from(change), *deadline).await {
            Ok(outcome) => outcome,
            // The outcome is unknown: the change may still be applied.
            Err(ChangeError::DeadlinePassed) => return Err(LambdaError::internal()),
            Err(ChangeError::Refused(refusal)) => return Err(refused(refusal)),
        };
        let mapping = outcome.get::<KinesisMappings>().ok_or_else(LambdaError::internal)?;
        Ok(describe_kinesis_mapping(mapping, &functions.tables.catalog(), owner))
    }

    fn check_caller(&self, catalog: &Catalog, mapping: &KinesisMapping, function: &str) -> Result<(), Error> {
        let source = mapping.source(catalog).map(|stream| MappingSource::Kinesis(stream, &mapping.source_arn));
        self.0.authorizer().check_mapping_caller(source, function)
    }

    /// Checks the function's role and the destination, as far as they differ from the `known` settings.
    async fn check_settings(
        &self,
        mapping: &KinesisMapping,
        known: Option<&MappingSettings>,
        settings: &MappingSettings,
    ) -> Result<(), LambdaError> {
        let authorizer = self.0.authorizer();
        if let Some(catalog) = authorizer.catalog_for_roles().await? {
            authorizer.authorize_mapping_role(&catalog, (mapping.id, known), settings, &|role| {
                mapping.source(&catalog).map_or(Ok(()), |stream| role.authorize_kinesis(stream, &mapping.source_arn))
            })?;
        }
        self.0.check_new_destination(known, settings).await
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
