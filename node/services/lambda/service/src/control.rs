//! Dispatches Lambda API requests, and implements the operations that read or change functions.

use crate::{
    code::CODE_PATH,
    functions::{Functions, LambdaResponse, RequestContext},
};
use bytes::Bytes;
use serde_json::{Value, json};
use stator_catalog::{Change, Function, FunctionChange, LATEST, Outcome, ResolvedQualifier, UploadedCode};
use stator_cluster::{ChangeError, Deadline};
use stator_environment::Environment;
use stator_functions::missing_runtime;
use stator_lambda_api::{
    FunctionReference, HttpRequest, LambdaError, Operation, Reply,
    operation::{
        AddPermission, AliasReference, ChangeTags, CodeKey, ConfigureEvents, CreateAlias, CreateFunction, Destination,
        EventsReference, FunctionRequest, Invoke, ListAliases, ListFunctionEventInvokeConfigs, ListFunctions, ListTags,
        ListVersionsByFunction, PublishVersion, PutFunctionConcurrency, PutFunctionRecursionConfig,
        PutRuntimeManagementConfig, RemovePermission, UpdateAlias, UpdateFunctionCode, UpdateFunctionConfiguration,
        VersionView, account_settings_json, alias_json, concurrency_json, event_invoke_json, get_function_json,
        policy_json, recursion_json, runtime_management_json,
    },
    package,
};
use std::sync::Arc;

impl Functions {
    /// Handles an authenticated Lambda API request.
    pub async fn answer(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        context: RequestContext<'_>,
    ) -> Result<LambdaResponse, LambdaError> {
        let reply = match operation {
            Operation::Invoke => return self.invoke(Invoke::parse(request)?, request.body, context).await,
            Operation::InvokeAsync => return self.invoke(Invoke::parse_async(request)?, request.body, context).await,
            Operation::CreateFunction => self.create_function(request).await?,
            Operation::UpdateFunctionCode => self.update_code(request).await?,
            other => self.control(other, request, context).await?,
        };
        let content_type = ("content-type", "application/json".to_owned());
        let headers = if reply.body.is_empty() { Vec::new() } else { vec![content_type] };
        Ok(LambdaResponse { status: reply.status, headers, body: reply.body.into() })
    }

    /// Validates a code download token. Returns a future that reads the zip file when awaited, or `None` if the token
    /// is invalid.
    pub fn fetch_code(
        &self,
        token: &str,
    ) -> Result<Option<impl Future<Output = Result<Option<Bytes>, LambdaError>>>, LambdaError> {
        let now_ms = self.environment.clock.wall_ms();
        let key = CodeKey::of(&self.tables.catalog(), now_ms).ok_or_else(LambdaError::internal)?;
        let Some(sha256) = key.verify(token, now_ms) else { return Ok(None) };
        Ok(Some(async move { Ok(self.code.read(sha256, self.deadline(self.settings.upload_timeout)).await?) }))
    }

    async fn create_function(&self, request: &HttpRequest<'_>) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        let mut input = CreateFunction::parse(request, &owner)?;
        let deadline = self.deadline(self.settings.upload_timeout);
        input.function.check(&owner)?;
        self.check_runtime(input.runtime()).await?;
        if self.tables.catalog().functions().get(&input.function.name).is_some() {
            // Reject a duplicate name early, before the code is stored.
            let name = input.function.name.clone();
            return Err(LambdaError::Refused(stator_catalog::FunctionRefusal::FunctionExists(name)));
        }
        self.check_destinations(input.dead_letter().into_iter(), deadline).await?;
        let code = self.store(std::mem::take(&mut input.zip).into(), deadline).await?;
        let change = input.change(code, self.settings.code_bytes_max, self.revision());
        let function = self.change(change, deadline).await?;
        Ok(Reply::json(201, &input.json(&function, &owner)))
    }

    async fn update_code(&self, request: &HttpRequest<'_>) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        let mut input = UpdateFunctionCode::parse(request)?;
        let deadline = self.deadline(self.settings.upload_timeout);
        input.function.check(&owner)?;
        let known = self.resolve(&input.function, deadline).await?;
        let zip = std::mem::take(&mut input.zip).into();
        if input.is_dry_run {
            check_package(&self.environment, zip).await?;
            return Ok(Reply::json(200, &input.json(&known, &owner)));
        }
        let code = self.store(zip, deadline).await?;
        let function = self.change(input.change(code, self.settings.code_bytes_max, self.revision()), deadline).await?;
        Ok(Reply::json(200, &input.json(&function, &owner)))
    }

    /// Validates a zip file and stores it.
    async fn store(&self, zip: Bytes, deadline: Deadline) -> Result<UploadedCode, LambdaError> {
        check_package(&self.environment, zip.clone()).await?;
        self.code.write(zip, deadline).await
    }

    async fn control(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        context: RequestContext<'_>,
    ) -> Result<Reply, LambdaError> {
        let deadline = self.deadline(self.settings.control_timeout);
        match operation {
            Operation::GetFunction
            | Operation::GetFunctionConfiguration
            | Operation::ListFunctions
            | Operation::UpdateFunctionConfiguration
            | Operation::DeleteFunction
            | Operation::PublishVersion
            | Operation::ListVersionsByFunction => self.versions(operation, request, context, deadline).await,
            Operation::CreateAlias
            | Operation::GetAlias
            | Operation::UpdateAlias
            | Operation::DeleteAlias
            | Operation::ListAliases => self.aliases(operation, request, deadline).await,
            Operation::AddPermission
            | Operation::RemovePermission
            | Operation::GetPolicy
            | Operation::TagResource
            | Operation::UntagResource
            | Operation::ListTags => self.permissions_and_tags(operation, request, deadline).await,
            Operation::PutFunctionEventInvokeConfig
            | Operation::UpdateFunctionEventInvokeConfig
            | Operation::GetFunctionEventInvokeConfig
            | Operation::DeleteFunctionEventInvokeConfig
            | Operation::ListFunctionEventInvokeConfigs => self.event_configs(operation, request, deadline).await,
            Operation::CreateEventSourceMapping
            | Operation::GetEventSourceMapping
            | Operation::ListEventSourceMappings
            | Operation::UpdateEventSourceMapping
            | Operation::DeleteEventSourceMapping => self.mappings(operation, request, deadline).await,
            Operation::PutFunctionConcurrency
            | Operation::GetFunctionConcurrency
            | Operation::DeleteFunctionConcurrency
            | Operation::GetFunctionCodeSigningConfig
            | Operation::GetAccountSettings
            | Operation::PutFunctionRecursionConfig
            | Operation::GetFunctionRecursionConfig
            | Operation::PutRuntimeManagementConfig
            | Operation::GetRuntimeManagementConfig => self.other_settings(operation, request, deadline).await,
            Operation::Invoke | Operation::InvokeAsync | Operation::CreateFunction | Operation::UpdateFunctionCode => {
                Err(LambdaError::UnknownOperation)
            }
        }
    }

    async fn versions(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        context: RequestContext<'_>,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        match operation {
            Operation::ListFunctions => {
                let input = ListFunctions::parse(request)?;
                Ok(Reply::json(200, &input.json(&*self.tables.newest(deadline).await, &owner)))
            }
            Operation::UpdateFunctionConfiguration => {
                let input = UpdateFunctionConfiguration::parse(request, &owner)?;
                input.function.check(&owner)?;
                if let Some(runtime) = input.runtime() {
                    self.check_runtime(runtime).await?;
                }
                self.check_destinations(input.dead_letter().into_iter(), deadline).await?;
                let function = self.change(input.change(self.revision()), deadline).await?;
                Ok(Reply::json(200, &latest_json(&function, &owner)))
            }
            Operation::DeleteFunction => {
                let FunctionRequest { function } = FunctionRequest::parse(request)?;
                function.check(&owner)?;
                let change = FunctionRequest { function: function.clone() }.delete(self.revision())?;
                self.apply(change, deadline).await?;
                // AWS's latest API model specifies status 200 here. Return 204, which older SDKs also accept.
                Ok(Reply { status: 204, body: Vec::new() })
            }
            Operation::PublishVersion => {
                let input = PublishVersion::parse(request)?;
                input.function.check(&owner)?;
                let change = input.change(self.settings.code_bytes_max, self.revision());
                let function = self.change(change, deadline).await?;
                Ok(Reply::json(201, &input.json(&function, &owner)))
            }
            Operation::ListVersionsByFunction => {
                let input = ListVersionsByFunction::parse(request)?;
                let function = self.newest(&input.function, deadline).await?;
                Ok(Reply::json(200, &input.json(&function, &owner)))
            }
            _ => {
                let FunctionRequest { function: reference } = FunctionRequest::parse(request)?;
                let function = self.newest(&reference, deadline).await?;
                let view = view(&function, reference.qualifier.as_deref(), &owner)?;
                if operation == Operation::GetFunctionConfiguration {
                    return Ok(Reply::json(200, &view.json()));
                }
                let location = self.code_location(&view.version.code.sha256, context)?;
                Ok(Reply::json(200, &get_function_json(&view, &location)))
            }
        }
    }

    /// Returns a temporary URL for downloading a function's zip file.
    fn code_location(&self, sha256: &[u8; 32], context: RequestContext<'_>) -> Result<String, LambdaError> {
        let now_ms = self.environment.clock.wall_ms();
        let key = CodeKey::of(&self.tables.catalog(), now_ms).ok_or_else(LambdaError::internal)?;
        let token = key.token(sha256, now_ms);
        let scheme = if self.settings.is_tls { "https" } else { "http" };
        Ok(format!("{scheme}://{}{CODE_PATH}{token}", context.host))
    }

    async fn aliases(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        let render = |function: &Function, name: &str, status: u16| match function.aliases.get(name) {
            Some(alias) => Ok(Reply::json(status, &alias_json(function, name, alias, &owner))),
            None => Err(LambdaError::Refused(stator_catalog::FunctionRefusal::NoSuchAlias {
                function: function.name.clone(),
                alias: name.to_owned(),
            })),
        };
        match operation {
            Operation::CreateAlias => {
                let input = CreateAlias::parse(request)?;
                input.function.check(&owner)?;
                let function = self.change(input.change(self.revision()), deadline).await?;
                render(&function, &input.name, 201)
            }
            Operation::UpdateAlias => {
                let input = UpdateAlias::parse(request)?;
                input.function.check(&owner)?;
                let function = self.change(input.change(self.revision()), deadline).await?;
                render(&function, &input.name, 200)
            }
            Operation::DeleteAlias => {
                let input = AliasReference::parse(request)?;
                input.function.check(&owner)?;
                self.apply(input.delete(self.revision()), deadline).await?;
                Ok(Reply::no_content())
            }
            Operation::ListAliases => {
                let input = ListAliases::parse(request)?;
                let function = self.newest(&input.function, deadline).await?;
                Ok(Reply::json(200, &input.json(&function, &owner)))
            }
            _ => {
                let input = AliasReference::parse(request)?;
                let function = self.newest(&input.function, deadline).await?;
                render(&function, &input.name, 200)
            }
        }
    }

    async fn permissions_and_tags(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        match operation {
            Operation::AddPermission => {
                let input = AddPermission::parse(request, &owner)?;
                input.function.check(&owner)?;
                self.apply(input.change(self.revision()), deadline).await?;
                Ok(Reply::json(201, &input.json()))
            }
            Operation::RemovePermission => {
                let input = RemovePermission::parse(request)?;
                input.function.check(&owner)?;
                self.apply(input.change(self.revision()), deadline).await?;
                Ok(Reply::no_content())
            }
            Operation::GetPolicy => {
                let FunctionRequest { function: reference } = FunctionRequest::parse(request)?;
                let function = self.newest(&reference, deadline).await?;
                Ok(Reply::json(200, &policy_json(&function, reference.qualifier.as_deref())?))
            }
            Operation::ListTags => {
                let function = self.newest(&ListTags::parse(request)?.function, deadline).await?;
                Ok(Reply::json(200, &ListTags::json(&function)))
            }
            _ => {
                let input = match operation {
                    Operation::UntagResource => ChangeTags::parse_untag(request)?,
                    _ => ChangeTags::parse_tag(request)?,
                };
                input.function.check(&owner)?;
                self.apply(input.change(self.revision()), deadline).await?;
                Ok(Reply::no_content())
            }
        }
    }

    async fn event_configs(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        let render = |function: &Function, qualifier: &str| match function.event_invoke_configs.get(qualifier) {
            Some(events) => Ok(Reply::json(200, &event_invoke_json(function, qualifier, events, &owner))),
            None => Err(LambdaError::Refused(stator_catalog::FunctionRefusal::NoEventInvokeConfig {
                function: function.name.clone(),
                qualifier: qualifier.to_owned(),
            })),
        };
        match operation {
            Operation::ListFunctionEventInvokeConfigs => {
                let input = ListFunctionEventInvokeConfigs::parse(request)?;
                let function = self.newest(&input.function, deadline).await?;
                Ok(Reply::json(200, &input.json(&function, &owner)))
            }
            Operation::GetFunctionEventInvokeConfig => {
                let input = EventsReference::parse(request)?;
                let function = self.newest(&input.function, deadline).await?;
                render(&function, &input.qualifier())
            }
            Operation::DeleteFunctionEventInvokeConfig => {
                let input = EventsReference::parse(request)?;
                input.function.check(&owner)?;
                self.apply(input.delete(self.revision()), deadline).await?;
                Ok(Reply::no_content())
            }
            _ => {
                let input = match operation {
                    Operation::UpdateFunctionEventInvokeConfig => ConfigureEvents::parse_update(request, &owner)?,
                    _ => ConfigureEvents::parse_put(request, &owner)?,
                };
                input.function.check(&owner)?;
                self.check_destinations(input.destinations(), deadline).await?;
                let function = self.change(input.change(self.revision()), deadline).await?;
                render(&function, input.function.qualifier.as_deref().unwrap_or(LATEST))
            }
        }
    }

    async fn other_settings(
        &self,
        operation: Operation,
        request: &HttpRequest<'_>,
        deadline: Deadline,
    ) -> Result<Reply, LambdaError> {
        let owner = self.owner()?;
        match operation {
            Operation::GetAccountSettings => {
                let catalog = self.tables.newest(deadline).await;
                Ok(Reply::json(200, &account_settings_json(&catalog, self.settings.code_bytes_max)))
            }
            Operation::PutFunctionConcurrency => {
                let input = PutFunctionConcurrency::parse(request)?;
                input.function.check(&owner)?;
                let function = self.change(input.change(self.revision()), deadline).await?;
                Ok(Reply::json(200, &concurrency_json(&function)))
            }
            Operation::DeleteFunctionConcurrency => {
                let FunctionRequest { function } = FunctionRequest::parse_unqualified(request)?;
                function.check(&owner)?;
                self.apply(PutFunctionConcurrency::reserve(&function, None, self.revision()), deadline).await?;
                Ok(Reply::no_content())
            }
            Operation::GetFunctionConcurrency | Operation::GetFunctionRecursionConfig => {
                let FunctionRequest { function } = FunctionRequest::parse_unqualified(request)?;
                let function = self.newest(&function, deadline).await?;
                let body = match operation {
                    Operation::GetFunctionConcurrency => concurrency_json(&function),
                    _ => recursion_json(&function),
                };
                Ok(Reply::json(200, &body))
            }
            Operation::PutFunctionRecursionConfig => {
                let input = PutFunctionRecursionConfig::parse(request)?;
                input.function.check(&owner)?;
                let function = self.change(input.change(self.revision()), deadline).await?;
                Ok(Reply::json(200, &recursion_json(&function)))
            }
            Operation::PutRuntimeManagementConfig => {
                let reference = PutRuntimeManagementConfig::parse(request)?.function;
                let function = self.newest(&reference, deadline).await?;
                let qualifier = reference.qualifier.as_deref();
                Ok(Reply::json(200, &runtime_management_json(&function, qualifier, &owner)))
            }
            _ => {
                let FunctionRequest { function: reference } = FunctionRequest::parse(request)?;
                let function = self.newest(&reference, deadline).await?;
                let body = match operation {
                    // No function has a code signing configuration. Clients only need success.
                    Operation::GetFunctionCodeSigningConfig => json!({ "FunctionName": function.name }),
                    _ => runtime_management_json(&function, reference.qualifier.as_deref(), &owner),
                };
                Ok(Reply::json(200, &body))
            }
        }
    }

    fn revision(&self) -> u128 {
        self.environment.random.next_u128()
    }

    /// Fetches a function from the catalog leader, including changes just made through other nodes.
    async fn newest(&self, reference: &FunctionReference, deadline: Deadline) -> Result<Arc<Function>, LambdaError> {
        reference.check(&self.owner()?)?;
        let catalog = self.tables.newest(deadline).await;
        let found = catalog.functions().get(&reference.name).cloned();
        found.ok_or_else(|| LambdaError::no_such_function(&reference.name, None))
    }

    /// Applies a function change through the catalog leader.
    async fn apply(&self, change: FunctionChange, deadline: Deadline) -> Result<Outcome, LambdaError> {
        self.lease.change(Change::Function(Box::new(change)), deadline).await.map_err(|error| match error {
            ChangeError::Refused(refusal) => refusal.into(),
            // The outcome is unknown: the change may still be applied.
            ChangeError::DeadlinePassed => LambdaError::internal(),
        })
    }

    /// Applies a function change through the catalog leader, and returns the updated function.
    async fn change(&self, change: FunctionChange, deadline: Deadline) -> Result<Arc<Function>, LambdaError> {
        let name = change.function.clone();
        match self.apply(change, deadline).await? {
            Outcome::Function(function) => Ok(function),
            // The change had no effect, so return the function as it is.
            _ => {
                let catalog = self.tables.newest(deadline).await;
                catalog.functions().get(&name).cloned().ok_or_else(|| LambdaError::no_such_function(&name, None))
            }
        }
    }

    /// Rejects a runtime that this node cannot run.
    async fn check_runtime(&self, runtime: &str) -> Result<(), LambdaError> {
        let refused = |reason: &str| LambdaError::invalid(format!("The runtime {runtime} is unavailable: {reason}"));
        if let Some(reason) = missing_runtime(runtime) {
            return Err(refused(reason));
        }
        self.runner.refusal(runtime).await.map_or(Ok(()), |error| Err(refused(&error.to_string())))
    }

    /// Rejects destinations that do not exist or cannot receive events.
    async fn check_destinations<'a>(
        &self,
        arns: impl Iterator<Item = &'a str>,
        deadline: Deadline,
    ) -> Result<(), LambdaError> {
        let owner = self.owner()?;
        for arn in arns {
            let refused = |why: &str| Err(LambdaError::invalid(format!("The destination ARN {arn} is invalid: {why}")));
            match Destination::parse(arn, &owner) {
                None => return refused("it names neither a function nor a table of this cluster"),
                Some(Destination::Function(reference)) => match self.resolve(&reference, deadline).await {
                    Ok(_) => {}
                    Err(LambdaError::Refused(_)) => return refused("there is no such function"),
                    Err(error) => return Err(error),
                },
                Some(Destination::Table(name)) => {
                    let Some(table) = self.partition_client.table(&name, deadline).await? else {
                        return refused("there is no such table");
                    };
                    if !table.has_only_string_hash_key() {
                        return refused("the table must have a string hash key and no range key");
                    }
                }
            }
        }
        Ok(())
    }
}

/// Validates a zip file on the blocking thread pool, so that other requests are not delayed.
async fn check_package(environment: &Environment, zip: Bytes) -> Result<(), LambdaError> {
    let checked = environment.blocking(move || package::check(&zip)).await;
    checked.unwrap_or_else(|| Err(LambdaError::internal()))
}

fn latest_json(function: &Function, owner: &stator_dynamodb_api::arn::Owner) -> Value {
    VersionView { function, number: None, version: &function.latest, qualifier: None, owner }.json()
}

/// Resolves a qualifier to the function version that API responses describe.
fn view<'a>(
    function: &'a Function,
    qualifier: Option<&'a str>,
    owner: &'a stator_dynamodb_api::arn::Owner,
) -> Result<VersionView<'a>, LambdaError> {
    let missing = || LambdaError::no_such_function(&function.name, qualifier);
    let (number, version) = match function.resolve_qualifier(qualifier.unwrap_or(LATEST)).ok_or_else(missing)? {
        ResolvedQualifier::Latest(version) => (None, version),
        ResolvedQualifier::Version(number, version) => (Some(number), version),
        ResolvedQualifier::Alias(alias) => (alias.version, function.version(alias.version).ok_or_else(missing)?),
    };
    Ok(VersionView { function, number, version, qualifier, owner })
}
