//! The Application Auto Scaling API, which reads and changes scalable targets and scaling policies in the catalog. The
//! catalog leader does the scaling.

use crate::{
    dynamodb::OperationHandler,
    gateway::Gateway,
    reply::JSON_1_1,
    reply_body::ReplyBody,
    service::{Call, Refusal, Service, is_json, target},
};
use http::{Response, request};
use stator_catalog::Change;
use stator_dynamodb_api::{
    ApiError, Operation,
    operation::{DescribeReplicaAutoScaling, UpdateReplicaAutoScaling, targets_scaling},
    scaling::{
        ChangeScalingTags, DeleteScalingPolicy, DeregisterScalableTarget, DescribeScalableTargets,
        DescribeScalingActivities, DescribeScalingPolicies, ListScalingTags, PutScalingPolicy, RegisterScalableTarget,
        render_empty,
    },
};
use std::borrow::Cow;

/// An Application Auto Scaling request. Its operations share the `Operation` enum with DynamoDB's.
pub(crate) struct Scaling(Option<Operation>);

impl Service for Scaling {
    const NAME: &'static str = "application-autoscaling";
    type Error = ApiError;

    fn claim(head: &request::Parts) -> Option<Scaling> {
        let target = target(head).filter(|target| targets_scaling(target.as_bytes()) && is_json(head))?;
        Some(Scaling(Operation::from_target(target).ok()))
    }

    fn operation(&self) -> Option<Cow<'static, str>> {
        self.0.map(|operation| operation.name().into())
    }

    async fn answer(&mut self, gateway: &Gateway, call: &Call<'_>) -> Result<Response<ReplyBody>, ApiError> {
        gateway.answer_operation(self.0, call, &mut None, JSON_1_1).await
    }

    fn refuse(&self, gateway: &Gateway, error: ApiError) -> Refusal {
        gateway.json_refusal(error, JSON_1_1)
    }
}

impl OperationHandler<'_> {
    pub(crate) async fn register_scalable_target(&mut self) -> Result<(), ApiError> {
        let input = RegisterScalableTarget::parse(self.body)?;
        self.change(input.change()).await?;
        input.render(&self.gateway.tables.catalog(), &self.gateway.owner()?, &mut self.out)
    }

    pub(crate) async fn put_scaling_policy(&mut self) -> Result<(), ApiError> {
        let input = PutScalingPolicy::parse(self.body)?;
        self.change(input.change()).await?;
        input.render(&self.gateway.tables.catalog(), &self.gateway.owner()?, &mut self.out)
    }

    pub(crate) async fn deregister_scalable_target(&mut self) -> Result<(), ApiError> {
        self.change_without_result(DeregisterScalableTarget::parse(self.body)?.change()).await
    }

    pub(crate) async fn delete_scaling_policy(&mut self) -> Result<(), ApiError> {
        self.change_without_result(DeleteScalingPolicy::parse(self.body)?.change()).await
    }

    pub(crate) async fn change_scaling_tags(&mut self, input: ChangeScalingTags) -> Result<(), ApiError> {
        self.change_without_result(input.change(&self.gateway.owner()?)?).await
    }

    pub(crate) async fn describe_scalable_targets(&mut self) -> Result<(), ApiError> {
        let input = DescribeScalableTargets::parse(self.body)?;
        input.render(&*self.newest_catalog().await, &self.gateway.owner()?, &mut self.out);
        Ok(())
    }

    pub(crate) async fn describe_scaling_policies(&mut self) -> Result<(), ApiError> {
        let input = DescribeScalingPolicies::parse(self.body)?;
        input.render(&*self.newest_catalog().await, &self.gateway.owner()?, &mut self.out);
        Ok(())
    }

    pub(crate) async fn describe_scaling_activities(&mut self) -> Result<(), ApiError> {
        let input = DescribeScalingActivities::parse(self.body)?;
        input.render(&*self.newest_catalog().await, &self.gateway.owner()?, &mut self.out);
        Ok(())
    }

    pub(crate) async fn list_scaling_tags(&mut self) -> Result<(), ApiError> {
        let input = ListScalingTags::parse(self.body)?;
        input.render(&*self.newest_catalog().await, &self.gateway.owner()?, &mut self.out)
    }

    pub(crate) async fn describe_replica_scaling(&mut self) -> Result<(), ApiError> {
        let input = DescribeReplicaAutoScaling::parse(self.body)?;
        let table = self.require_table(&input.table).await?;
        input.render(&table, &*self.newest_catalog().await, &self.gateway.owner()?, &mut self.out);
        Ok(())
    }

    pub(crate) async fn update_replica_scaling(&mut self) -> Result<(), ApiError> {
        let input = UpdateReplicaAutoScaling::parse(self.body)?;
        let (owner, table) = (self.gateway.owner()?, self.require_table(&input.table).await?);
        for change in input.changes(&owner)? {
            self.change(change).await?;
        }
        input.render(&table, &self.gateway.tables.catalog(), &owner, &mut self.out);
        Ok(())
    }

    /// Applies a catalog change and replies with an empty JSON object.
    async fn change_without_result(&mut self, change: Change) -> Result<(), ApiError> {
        self.change(change).await?;
        render_empty(&mut self.out);
        Ok(())
    }
}
