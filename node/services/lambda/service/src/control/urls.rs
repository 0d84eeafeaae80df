//! The operations on function URLs.

use super::{Body, ControlCall, change_error};
use stator_aws::model::ToJson;
use stator_gateway::PublicService;
use stator_lambda_model::{
    api::{
        FunctionReference, LambdaError,
        generated::{ListFunctionUrlConfigsRequest, Operation, UpdateFunctionUrlConfigRequest},
        operation::{create_url, describe_url, list_urls, read_function, update_url},
    },
    state::{FunctionUrl, LambdaCatalog, UrlChange},
};

pub(super) async fn answer(control: &ControlCall<'_, '_>, operation: Operation) -> Body {
    let (owner, environment) = (&control.owner, &control.functions.environment);
    let endpoint = &control.call.gateway.settings.public_endpoint;
    let describe =
        |url: &FunctionUrl| describe_url(url, &endpoint.url(&url.id, PublicService::LambdaUrl, &owner.region), owner);
    let url = match operation {
        Operation::CreateFunctionUrlConfig => {
            let url = create_url(control.input()?, owner, environment.random.next_u128(), environment.clock.wall_ms())?;
            apply(control, UrlChange::Create(url.clone())).await?;
            url
        }
        Operation::GetFunctionUrlConfig => find(control, &read_function(control.request)?).await?,
        Operation::UpdateFunctionUrlConfig => {
            let input: UpdateFunctionUrlConfigRequest = control.input()?;
            let function = FunctionReference::with_qualifier(&input.function_name, input.qualifier.as_deref())?;
            let change = update_url(input, find(control, &function).await?.id)?;
            apply(control, change).await?;
            find(control, &function).await?
        }
        Operation::DeleteFunctionUrlConfig => {
            let url = find(control, &read_function(control.request)?).await?;
            return apply(control, UrlChange::Delete(url.id)).await.map(|()| Vec::new());
        }
        Operation::ListFunctionUrlConfigs => {
            let input: ListFunctionUrlConfigsRequest = control.input()?;
            let function = control.find(&FunctionReference::whole(&input.function_name)?).await?;
            let catalog = control.functions.tables.catalog();
            return Ok(list_urls(input, catalog.function_urls().of(&function.name), describe).to_json());
        }
        other => return control.answer_settings(other).await,
    };
    Ok(describe(&url).to_json())
}

async fn find(control: &ControlCall<'_, '_>, function: &FunctionReference) -> Result<FunctionUrl, LambdaError> {
    function.check(&control.owner)?;
    Ok(control.catalog().await.function_urls().find(&function.name, function.qualifier.as_deref())?.clone())
}

async fn apply(control: &ControlCall<'_, '_>, change: UrlChange) -> Result<(), LambdaError> {
    control.functions.lease.change(change.into(), control.deadline).await.map(drop).map_err(change_error)
}
