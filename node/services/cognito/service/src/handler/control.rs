//! Authorizes the signed operations, and answers those on the catalog.

use super::{Output, answer_admin, parse};
use crate::{
    Cognito,
    api::{Answer, Operation, attributes, clients, generated::*, page_of, pools, refuse, refused, require, tags_of},
    issuers::POOL_ID_SUFFIX_LENGTH,
    keys,
    operations::{Request, no_client},
    secrets::{LETTERS_AND_DIGITS, LOWERCASE_AND_DIGITS, random_text},
    triggers,
};
use serde_json::{Map, Value};
use stator_aws::{
    Error,
    arn::Owner,
    model::{Input, ToJson},
    tags::Tags,
};
use stator_catalog::{Catalog, Secret};
use stator_cognito_model::state::{
    AppClient, GroupSettings, PoolChange, PoolRefusal, PoolUpdate, Triggers, UserPool, UserPools, pool_arn,
};
use stator_gateway::{ANY_RESOURCE, Action, Allowed, Call, Guarded, Keys, Tagged, WithAnyTags};
use stator_lambda_model::state::{FunctionResource, direct_invocation_keys};
use std::sync::Arc;

/// A signed request, with the leader's catalog.
pub(super) struct Control<'a> {
    call: &'a Call<'a>,
    cognito: &'a Guarded<Arc<Cognito>>,
    operation: Operation,
    body: &'a [u8],
    catalog: Arc<Catalog>,
    owner: Owner,
}

/// The pool on which the operation has been authorized.
struct Permit {
    allowed: Allowed,
    pool: Arc<UserPool>,
}

fn not_found(kind: &str, name: &str) -> stator_aws::ErrorResponse {
    refused(PoolRefusal::not_found(kind, name).into())
}

fn action(operation: Operation) -> Action<'static> {
    Action { service: SIGNING_NAME, name: operation.name() }
}

impl<'a> Control<'a> {
    pub async fn new(
        call: &'a Call<'a>,
        cognito: &'a Guarded<Arc<Cognito>>,
        operation: Operation,
        body: &'a [u8],
    ) -> Answer<Control<'a>> {
        Ok(Control { call, cognito, operation, body, catalog: call.refresh().await?, owner: call.gateway.owner()? })
    }

    pub async fn answer(&self) -> Answer<Vec<u8>> {
        use Operation::*;
        match self.operation {
            CreateUserPool => return self.create_pool().await,
            ListUserPools => return self.list_pools(),
            DescribeUserPoolDomain => return self.describe_domain(),
            TagResource | UntagResource | ListTagsForResource => return self.answer_tags().await,
            UpdateUserPool => return self.update_pool().await,
            _ => {}
        }
        let id = self.call.string_field("UserPoolId")?.unwrap_or_default();
        let permit = &self.authorize(self.operation, &id, &Keys::default())?;
        match self.operation {
            DescribeUserPool | DeleteUserPool | AddCustomAttributes | GetUserPoolMfaConfig | SetUserPoolMfaConfig
            | CreateUserPoolDomain | DeleteUserPoolDomain => self.answer_pool(permit).await,
            CreateUserPoolClient
            | DescribeUserPoolClient
            | ListUserPoolClients
            | UpdateUserPoolClient
            | DeleteUserPoolClient => self.answer_clients(permit).await,
            CreateGroup | GetGroup | ListGroups | UpdateGroup | DeleteGroup => self.answer_groups(permit).await,
            CreateResourceServer
            | DescribeResourceServer
            | ListResourceServers
            | UpdateResourceServer
            | DeleteResourceServer => self.answer_servers(permit).await,
            operation => {
                let (cognito, lineage) = (self.cognito.get(permit.allowed), self.call.lineage());
                let request = Request { cognito, lineage, network: None };
                answer_admin(request.in_pool(permit.pool.clone()), operation, self.body).await
            }
        }
    }

    fn input<I: Input>(&self) -> Answer<I> {
        parse(self.body)
    }

    /// Parses a request that creates a resource as the one that updates it, which has the same settings, and also
    /// needs the members in `ids`.
    fn input_as_update<I: Input>(&self, ids: &[&str]) -> Answer<I> {
        let mut members: Map<String, Value> =
            serde_json::from_slice(self.body).map_err(|_| Error::Serialization(None))?;
        members.extend(ids.iter().map(|name| ((*name).to_owned(), Value::from("new_0"))));
        parse(Value::from(members).to_string().as_bytes())
    }

    fn authorize(&self, operation: Operation, id: &str, keys: &Keys) -> Answer<Permit> {
        let pool = self.catalog.section::<UserPools>().get(id);
        let resource = Tagged(pool_arn(&self.owner, id), pool.map(|pool| &pool.tags));
        let allowed = self.call.authorize_with(action(operation), &resource, keys)?;
        Ok(Permit { allowed, pool: pool.ok_or_else(|| not_found("User pool", id))?.clone() })
    }

    /// A caller who may not invoke a function must not get it invoked by a pool.
    fn check_triggers(&self, triggers: &Triggers) -> Result<(), Error> {
        let (invoke, keys) = (Action { service: "lambda", name: "InvokeFunction" }, direct_invocation_keys());
        pools::functions(triggers).try_for_each(|arn| match FunctionResource::find(&self.catalog, arn) {
            Some(function) => self.call.check_not_denied(invoke, &function, &keys),
            None => self.call.check_not_denied(invoke, &WithAnyTags(arn.to_owned()), &keys),
        })
    }

    async fn change(&self, allowed: Allowed, change: PoolChange) -> Answer<()> {
        let gateway = self.call.gateway;
        gateway.change_catalog(allowed, change.into(), gateway.request_deadline(), refused).await.map(drop)
    }

    /// Changes the pool, and returns its new state.
    async fn update(&self, permit: &Permit, update: PoolUpdate) -> Answer<Arc<UserPool>> {
        let id = &permit.pool.id;
        self.change(permit.allowed, PoolChange::Update(id.clone(), Box::new(update))).await?;
        let pool = self.call.gateway.tables.catalog().section::<UserPools>().get(id).cloned();
        pool.ok_or_else(|| not_found("User pool", id))
    }

    async fn update_without_output(&self, permit: &Permit, update: PoolUpdate) -> Answer<Vec<u8>> {
        self.update(permit, update).await.map(|_| ().json())
    }

    async fn create_pool(&self) -> Answer<Vec<u8>> {
        let input: CreateUserPoolRequest = self.input()?;
        let pool = pools::pool_of(input, pools::settings_of(self.input_as_update(&["UserPoolId"])?)?)?;
        let (environment, tag_keys) = (&self.call.gateway.environment, Keys::tagging(&pool.tags));
        let id = format!(
            "{}_{}",
            self.owner.region,
            random_text(&*environment.random, LETTERS_AND_DIGITS, POOL_ID_SUFFIX_LENGTH)
        );
        let allowed = self.call.authorize_with(action(self.operation), &ANY_RESOURCE, &tag_keys)?;
        if !pool.tags.is_empty() {
            let resource = Tagged(pool_arn(&self.owner, &id), None::<&Tags>);
            self.call.authorize_with(action(Operation::TagResource), &resource, &tag_keys)?;
        }
        self.check_triggers(&pool.settings.triggers)?;
        let (keys, now_ms) = (keys::generate(self.cognito.get(allowed)).await?, environment.clock.wall_ms());
        let pool = Arc::new(UserPool { id, keys: Arc::new(keys), created_ms: now_ms, modified_ms: now_ms, ..pool });
        self.change(allowed, PoolChange::Create(pool.clone())).await?;
        Ok(CreateUserPoolResponse { user_pool: Some(pools::describe(&self.owner, &pool)) }.to_json())
    }

    async fn update_pool(&self) -> Answer<Vec<u8>> {
        let input: UpdateUserPoolRequest = self.input()?;
        let tags = input.user_pool_tags.as_ref().map(tags_of).transpose()?;
        let keys = Keys::tagging(tags.iter().flatten());
        let permit = self.authorize(self.operation, &input.user_pool_id, &keys)?;
        let (pool, tags) = (&permit.pool, tags.filter(|tags| *tags != permit.pool.tags));
        if let Some(tags) = &tags {
            self.authorize(Operation::TagResource, &pool.id, &keys)?;
            let removed: Vec<_> = pool.tags.keys().filter(|key| !tags.contains_key(*key)).cloned().collect();
            if !removed.is_empty() {
                self.authorize(Operation::UntagResource, &pool.id, &Keys::untagging(&removed))?;
            }
        }
        let settings = pools::settings_of(input)?;
        self.check_triggers(&settings.triggers)?;
        self.update_without_output(&permit, PoolUpdate::Settings(Box::new(settings), tags)).await
    }

    fn list_pools(&self) -> Answer<Vec<u8>> {
        self.call.authorize(action(self.operation), &ANY_RESOURCE)?;
        let input: ListUserPoolsRequest = self.input()?;
        let all = self.catalog.section::<UserPools>().iter().map(|pool| (&pool.id, pool));
        let (page, next_token) = page_of(all, (input.next_token, Some(input.max_results)), |_, it| pools::summary(it));
        Ok(ListUserPoolsResponse { user_pools: Some(page), next_token }.to_json())
    }

    fn describe_domain(&self) -> Answer<Vec<u8>> {
        self.call.authorize(action(self.operation), &ANY_RESOURCE)?;
        let DescribeUserPoolDomainRequest { domain } = self.input()?;
        // As at AWS, the description of an unknown domain is empty.
        let found = self.catalog.section::<UserPools>().with_domain(&domain).map(|pool| DomainDescriptionType {
            aws_account_id: Some(self.owner.account_id.clone()),
            domain: pool.domain.clone(),
            status: Some("ACTIVE".to_owned()),
            user_pool_id: Some(pool.id.clone()),
            ..DomainDescriptionType::default()
        });
        Ok(DescribeUserPoolDomainResponse { domain_description: Some(found.unwrap_or_default()) }.to_json())
    }

    async fn answer_tags(&self) -> Answer<Vec<u8>> {
        let arn = self.call.string_field("ResourceArn")?.unwrap_or_default();
        let id = arn.strip_prefix(&pool_arn(&self.owner, "")).ok_or_else(|| not_found("User pool", &arn))?;
        let (keys, update) = match self.operation {
            Operation::TagResource => {
                let set = tags_of(&self.input::<TagResourceRequest>()?.tags)?;
                (Keys::tagging(&set), PoolUpdate::Tag(set, Vec::new()))
            }
            Operation::UntagResource => {
                let remove = self.input::<UntagResourceRequest>()?.tag_keys;
                (Keys::untagging(&remove), PoolUpdate::Tag(Tags::new(), remove))
            }
            _ => {
                let tags = self.authorize(self.operation, id, &Keys::default())?.pool.tags.clone();
                return Ok(ListTagsForResourceResponse { tags: Some(tags) }.to_json());
            }
        };
        self.update_without_output(&self.authorize(self.operation, id, &keys)?, update).await
    }

    async fn answer_pool(&self, permit: &Permit) -> Answer<Vec<u8>> {
        let without_mfa = GetUserPoolMfaConfigResponse { mfa_configuration: Some("OFF".into()), ..Default::default() };
        let update = match self.operation {
            Operation::DeleteUserPool => {
                return self
                    .change(permit.allowed, PoolChange::Delete(permit.pool.id.clone()))
                    .await
                    .map(|()| ().json());
            }
            Operation::AddCustomAttributes => {
                let given = self.input::<AddCustomAttributesRequest>()?.custom_attributes;
                PoolUpdate::AddAttributes(given.into_iter().map(attributes::custom).collect::<Answer<_>>()?)
            }
            Operation::CreateUserPoolDomain => {
                PoolUpdate::CreateDomain(self.input::<CreateUserPoolDomainRequest>()?.domain)
            }
            Operation::DeleteUserPoolDomain => {
                PoolUpdate::DeleteDomain(self.input::<DeleteUserPoolDomainRequest>()?.domain)
            }
            Operation::GetUserPoolMfaConfig => return Ok(without_mfa.to_json()),
            Operation::SetUserPoolMfaConfig => {
                let input: SetUserPoolMfaConfigRequest = self.input()?;
                let has_tokens = input.software_token_mfa_configuration.and_then(|it| it.enabled) == Some(true);
                refuse([(has_tokens || input.mfa_configuration.is_some_and(|mode| mode != "OFF"), "MFA")])?;
                return Ok(without_mfa.to_json());
            }
            _ => {
                let user_pool = Some(pools::describe(&self.owner, &permit.pool));
                return Ok(DescribeUserPoolResponse { user_pool }.to_json());
            }
        };
        self.update_without_output(permit, update).await
    }

    fn new_client(&self, pool: &UserPool) -> Answer<AppClient> {
        let (input, environment) = (self.input::<CreateUserPoolClientRequest>()?, &self.call.gateway.environment);
        let random = |length| random_text(&*environment.random, LOWERCASE_AND_DIGITS, length);
        let generated = (input.generate_secret == Some(true)).then(|| random(51));
        require(generated.is_none() || input.client_secret.is_none(), "GenerateSecret excludes ClientSecret.")?;
        let (secret, now_ms) = (generated.or(input.client_secret).map(Secret), environment.clock.wall_ms());
        let settings = clients::settings_of(pool, secret.is_some(), self.input_as_update(&["ClientId"])?)?;
        Ok(AppClient { id: random(26), secret, created_ms: now_ms, modified_ms: now_ms, settings })
    }

    async fn answer_clients(&self, permit: &Permit) -> Answer<Vec<u8>> {
        let (id, pool) = match self.operation {
            Operation::CreateUserPoolClient => {
                let client = self.new_client(&permit.pool)?;
                (client.id.clone(), self.update(permit, PoolUpdate::CreateClient(Arc::new(client))).await?)
            }
            Operation::UpdateUserPoolClient => {
                let input: UpdateUserPoolClientRequest = self.input()?;
                let id = input.client_id.clone();
                let has_secret = permit.pool.clients.get(&id).ok_or_else(|| no_client(&id))?.secret.is_some();
                let settings = Box::new(clients::settings_of(&permit.pool, has_secret, input)?);
                (id.clone(), self.update(permit, PoolUpdate::UpdateClient(id, settings)).await?)
            }
            Operation::DeleteUserPoolClient => {
                let id = self.input::<DeleteUserPoolClientRequest>()?.client_id;
                return self.update_without_output(permit, PoolUpdate::DeleteClient(id)).await;
            }
            Operation::ListUserPoolClients => {
                let input: ListUserPoolClientsRequest = self.input()?;
                let describe = |id: &str, client: &AppClient| UserPoolClientDescription {
                    client_id: Some(id.to_owned()),
                    client_name: Some(client.settings.name.clone()),
                    user_pool_id: Some(permit.pool.id.clone()),
                };
                let (page, next_token) = page_of(&permit.pool.clients, (input.next_token, input.max_results), describe);
                return Ok(ListUserPoolClientsResponse { user_pool_clients: Some(page), next_token }.to_json());
            }
            _ => (self.input::<DescribeUserPoolClientRequest>()?.client_id, permit.pool.clone()),
        };
        let client = clients::describe(&pool, pool.clients.get(&id).ok_or_else(|| no_client(&id))?);
        Ok(DescribeUserPoolClientResponse { user_pool_client: Some(client) }.to_json())
    }

    async fn answer_groups(&self, permit: &Permit) -> Answer<Vec<u8>> {
        let (name, pool) = match self.operation {
            Operation::CreateGroup | Operation::UpdateGroup => {
                let CreateGroupRequest { group_name, description, role_arn, precedence, .. } = self.input()?;
                if let Some(role_arn) = &role_arn {
                    let source_arn = pool_arn(&self.owner, &permit.pool.id);
                    self.call.authorize_pass_role(role_arn, triggers::PRINCIPAL, &source_arn)?;
                }
                let is_new = self.operation == Operation::CreateGroup;
                let update = if is_new { PoolUpdate::CreateGroup } else { PoolUpdate::UpdateGroup };
                let update = update(group_name.clone(), GroupSettings { description, role_arn, precedence });
                (group_name, self.update(permit, update).await?)
            }
            Operation::DeleteGroup => {
                let name = self.input::<DeleteGroupRequest>()?.group_name;
                return self.update_without_output(permit, PoolUpdate::DeleteGroup(name)).await;
            }
            Operation::ListGroups => {
                let (input, pool) = (self.input::<ListGroupsRequest>()?, &permit.pool);
                let describe = |name: &str, group: &_| pools::describe_group(pool, name, group);
                let (page, next_token) = page_of(&pool.groups, (input.next_token, input.limit), describe);
                return Ok(ListGroupsResponse { groups: Some(page), next_token }.to_json());
            }
            _ => (self.input::<GetGroupRequest>()?.group_name, permit.pool.clone()),
        };
        let group = pool.groups.get(&name).ok_or_else(|| not_found("Group", &name))?;
        Ok(GetGroupResponse { group: Some(pools::describe_group(&pool, &name, group)) }.to_json())
    }

    async fn answer_servers(&self, permit: &Permit) -> Answer<Vec<u8>> {
        let (identifier, pool) = match self.operation {
            Operation::CreateResourceServer | Operation::UpdateResourceServer => {
                let CreateResourceServerRequest { identifier, name, scopes, .. } = self.input()?;
                let is_new = self.operation == Operation::CreateResourceServer;
                let update = if is_new { PoolUpdate::CreateResourceServer } else { PoolUpdate::UpdateResourceServer };
                let update = update(identifier.clone(), pools::server_of(name, scopes)?);
                (identifier, self.update(permit, update).await?)
            }
            Operation::DeleteResourceServer => {
                let identifier = self.input::<DeleteResourceServerRequest>()?.identifier;
                return self.update_without_output(permit, PoolUpdate::DeleteResourceServer(identifier)).await;
            }
            Operation::ListResourceServers => {
                let (input, pool) = (self.input::<ListResourceServersRequest>()?, &permit.pool);
                let describe = |identifier: &str, server: &_| pools::describe_server(pool, identifier, server);
                let (page, next_token) =
                    page_of(&pool.resource_servers, (input.next_token, input.max_results), describe);
                return Ok(ListResourceServersResponse { resource_servers: page, next_token }.to_json());
            }
            _ => (self.input::<DescribeResourceServerRequest>()?.identifier, permit.pool.clone()),
        };
        let server = pool.resource_servers.get(&identifier).ok_or_else(|| not_found("Resource server", &identifier))?;
        let resource_server = pools::describe_server(&pool, &identifier, server);
        Ok(DescribeResourceServerResponse { resource_server }.to_json())
    }
}
