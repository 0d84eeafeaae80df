//! Implements the operations on the tags of functions and event source mappings.

use super::{Body, ControlCall};
use stator_aws::model::ToJson;
use stator_lambda_api::{
    LambdaError,
    generated::{ListTagsRequest, ListTagsResponse},
    operation::{TagRequest, TaggedResource},
};
use stator_lambda_state::LambdaCatalog;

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
                self.catalog().await.mappings().get(id).ok_or_else(LambdaError::no_such_mapping)?.tags.clone()
            }
        };
        Ok(ListTagsResponse { tags: Some(tags) }.to_json())
    }
}
