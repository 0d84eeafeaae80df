//! Implements the operations on event source mappings.

use super::{Body, ControlCall, kinesis_mappings::KinesisMappingCall, queue_mappings::QueueMappingCall};
use stator_aws::model::ToJson;
use stator_catalog::{CatalogRefusal, Change};
use stator_cluster::ChangeError;
use stator_lambda_model::{
    api::{
        LambdaError,
        generated::UpdateEventSourceMappingRequest,
        operation::{
            create_mapping, create_mapping_error, describe_mapping, find_mapping, has_kinesis_source, has_queue_source,
            read_mapping_id, update_mapping,
        },
    },
    state::{Destination, LambdaCatalog, MappingChange, MappingSettings, Mappings},
};

impl ControlCall<'_, '_> {
    pub(super) async fn create_mapping(&self) -> Body {
        let (input, catalog, environment) = (self.input()?, self.catalog().await, &self.functions.environment);
        if has_queue_source(&input) {
            return QueueMappingCall(self).create(&input, &catalog).await;
        }
        if has_kinesis_source(&input) {
            return KinesisMappingCall(self).create(&input, &catalog).await;
        }
        let (random, now_ms) = (environment.random.next_u128(), environment.clock.wall_ms());
        let change = create_mapping(&input, &catalog, &self.owner, random, now_ms)?;
        self.change_mapping(change, |refusal| create_mapping_error(&input, refusal)).await
    }

    pub(super) async fn update_mapping(&self) -> Body {
        let (input, catalog): (UpdateEventSourceMappingRequest, _) = (self.input()?, self.catalog().await);
        if let Some(known) = input.uuid.parse().ok().and_then(|id| catalog.queue_mappings().get(id)) {
            return QueueMappingCall(self).update(input, known, &catalog).await;
        }
        if let Some(known) = input.uuid.parse().ok().and_then(|id| catalog.kinesis_mappings().get(id)) {
            return KinesisMappingCall(self).update(input, known, &catalog).await;
        }
        let change = update_mapping(input, &catalog, &self.owner)?;
        self.change_mapping(change, LambdaError::from).await
    }

    pub(super) async fn delete_mapping(&self) -> Body {
        let (id, catalog) = (read_mapping_id(self.request)?, self.catalog().await);
        if catalog.queue_mappings().get(id).is_some() {
            return QueueMappingCall(self).delete(id).await;
        }
        if catalog.kinesis_mappings().get(id).is_some() {
            return KinesisMappingCall(self).delete(id).await;
        }
        self.change_mapping(MappingChange::Delete { id }, LambdaError::from).await
    }

    pub(super) async fn get_mapping(&self) -> Body {
        let (id, catalog) = (read_mapping_id(self.request)?, self.catalog().await);
        Ok(find_mapping(id, &catalog, &self.owner).ok_or_else(LambdaError::no_such_mapping)?.to_json())
    }

    /// Checks the bucket, queue or topic that a change sets as the destination. An unchanged one is not checked, so
    /// that a mapping can be disabled while its destination is unavailable.
    pub(super) async fn check_new_destination(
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

    /// Applies a mapping change through the catalog leader, and describes the updated mapping.
    pub(super) async fn change_mapping(
        &self,
        change: MappingChange,
        refused: impl FnOnce(CatalogRefusal) -> LambdaError,
    ) -> Body {
        self.authorizer().authorize_mapping(&change).await?;
        if let MappingChange::Create { id, settings, .. } | MappingChange::Update { id, settings, .. } = &change {
            let known = self.functions.tables.catalog().mappings().get(*id).cloned();
            self.check_new_destination(known.as_ref().map(|known| &known.settings), settings).await?;
        }
        let outcome = match self.functions.tables.change(Change::from(change), self.deadline).await {
            Ok(outcome) => outcome,
            // The outcome is unknown: the change may still be applied.
            Err(ChangeError::DeadlinePassed) => return Err(LambdaError::internal()),
            Err(ChangeError::Refused(refusal)) => return Err(refused(refusal)),
        };
        Ok(describe_mapping(outcome.get::<Mappings>().ok_or_else(LambdaError::internal)?, &self.owner).to_json())
    }
}
