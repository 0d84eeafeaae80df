//! Implements the operations on the tags of functions and event source mappings.

use super::{Body, ControlCall};
use crate::permissions::MappingResource;
use stator_aws::model::ToJson;
use stator_lambda_model::api::{
    LambdaError,
    generated::{ListTagsRequest, ListTagsResponse},
    operation::{TagRequest, TaggedResource},
};

impl ControlCall<'_, '_> {
    pub(super) async fn change_tags(&self, request: TagRequest) -> Body {
        match request {
            TagRequest::Function(change) => self.apply(change).await,
            TagRequest::Mapping(change) => self.change_mapping(change, LambdaError::from).await.map(|_| Vec::new()),
        }
    }

    pub(super) async fn list_tags(&self) -> Body {
        let input: ListTagsRequest = self.input()?;
        let tags = match TaggedResource::parse(&input.resource, &self.owner)? {
            TaggedResource::Function(function) => self.find(&function).await?.tags.clone(),
            TaggedResource::Mapping(id) => {
                MappingResource(id).tags(&*self.catalog().await).ok_or_else(LambdaError::no_such_mapping)?.clone()
            }
        };
        Ok(ListTagsResponse { tags: Some(tags) }.to_json())
    }
}
