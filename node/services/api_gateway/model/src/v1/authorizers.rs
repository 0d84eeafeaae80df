//! Lambda and Cognito authorizers.

use crate::{
    state::{Api, Authorizer, AuthorizerType, Part, Transaction},
    v1::{
        error::{Result, conflict_if, not_found, refuse_if, require},
        generated as wire, patch,
        values::{Names, non_empty, page},
    },
};

const TYPES: Names<AuthorizerType> = Names(&[
    ("TOKEN", AuthorizerType::Token),
    ("REQUEST", AuthorizerType::Request),
    ("COGNITO_USER_POOLS", AuthorizerType::Cognito),
]);
const DEFAULT_TTL_S: u64 = 300;

fn find<'a>(api: &'a Api, id: &str) -> Result<&'a Authorizer> {
    api.definition.authorizers.get(id).ok_or_else(|| not_found("Authorizer identifier"))
}

fn parse_type(name: &str) -> Result<AuthorizerType> {
    refuse_if(name == "JWT", "JWT authorizers in REST APIs")?;
    TYPES.parse(name)
}

fn set_identity_source(authorizer: &mut Authorizer, text: Option<String>) {
    let sources = text.iter().flat_map(|text| text.split(','));
    authorizer.identity_sources = sources.map(|source| source.trim().to_owned()).collect();
    authorizer.identity_source_text = text;
}

pub fn create(
    api: &mut Api,
    input: wire::CreateAuthorizerRequest,
    transaction: &mut Transaction,
) -> Result<wire::Authorizer> {
    let mut authorizer = Authorizer {
        name: input.name,
        kind: parse_type(&input.r#type)?,
        uri: non_empty(input.authorizer_uri),
        credentials: non_empty(input.authorizer_credentials),
        identity_validation_expression: non_empty(input.identity_validation_expression),
        result_ttl_s: input.authorizer_result_ttl_in_seconds.unwrap_or(DEFAULT_TTL_S),
        provider_arns: input.provider_arns.unwrap_or_default(),
        auth_type: non_empty(input.auth_type),
        ..Authorizer::default()
    };
    set_identity_source(&mut authorizer, non_empty(input.identity_source));
    store(api, transaction.new_id(), authorizer)
}

pub fn get(api: &Api, input: wire::GetAuthorizerRequest) -> Result<wire::Authorizer> {
    Ok(describe(&input.authorizer_id, find(api, &input.authorizer_id)?))
}

pub fn list(api: &Api, input: wire::GetAuthorizersRequest, transaction: &Transaction) -> Result<wire::Authorizers> {
    let listed = api.definition.authorizers.iter().filter(|(id, _)| transaction.may_show(api, Part::Authorizer, id));
    let (items, position) = page(listed, input.position, input.limit, describe);
    Ok(wire::Authorizers { items: Some(items), position })
}

pub fn update(api: &mut Api, input: wire::UpdateAuthorizerRequest) -> Result<wire::Authorizer> {
    let mut authorizer = find(api, &input.authorizer_id)?.clone();
    for patch in patch::parse(input.patch_operations)? {
        match patch.path.as_str() {
            "name" => authorizer.name = patch.text()?,
            "type" => authorizer.kind = parse_type(&patch.value)?,
            "authType" => authorizer.auth_type = patch.optional(),
            "authorizerUri" => authorizer.uri = patch.optional(),
            "authorizerCredentials" => authorizer.credentials = patch.optional(),
            "authorizerResultTtlInSeconds" => authorizer.result_ttl_s = patch.integer()?,
            "identitySource" => set_identity_source(&mut authorizer, patch.optional()),
            "identityValidationExpression" => authorizer.identity_validation_expression = patch.optional(),
            "providerARNs" => patch.apply_value_to_list(&mut authorizer.provider_arns),
            _ => return Err(patch.invalid_path()),
        }
    }
    store(api, input.authorizer_id, authorizer)
}

pub fn delete(api: &mut Api, input: wire::DeleteAuthorizerRequest) -> Result<()> {
    find(api, &input.authorizer_id)?;
    let is_used =
        api.definition.routes.values().any(|route| route.authorizer_id.as_ref() == Some(&input.authorizer_id));
    conflict_if(is_used, "Cannot delete authorizer: remove it from the methods that use it first")?;
    api.definition.authorizers.remove(&input.authorizer_id);
    Ok(())
}

fn store(api: &mut Api, id: String, authorizer: Authorizer) -> Result<wire::Authorizer> {
    let authorizers = &mut api.definition.authorizers;
    let is_unique = authorizers.iter().all(|(other_id, other)| *other_id == id || other.name != authorizer.name);
    require(is_unique && !authorizer.name.is_empty(), "Authorizer name must be unique and not empty")?;
    let output = describe(&id, &authorizer);
    authorizers.insert(id, authorizer);
    Ok(output)
}

fn describe(id: &str, authorizer: &Authorizer) -> wire::Authorizer {
    let sources = authorizer.identity_source_text.clone().unwrap_or_else(|| authorizer.identity_sources.join(","));
    wire::Authorizer {
        auth_type: Some(authorizer.auth_type().into()),
        authorizer_credentials: authorizer.credentials.clone(),
        authorizer_result_ttl_in_seconds: Some(authorizer.result_ttl_s),
        authorizer_uri: authorizer.uri.clone(),
        id: Some(id.into()),
        identity_source: non_empty(Some(sources)),
        identity_validation_expression: authorizer.identity_validation_expression.clone(),
        name: Some(authorizer.name.clone()),
        provider_arns: Some(authorizer.provider_arns.clone()).filter(|arns| !arns.is_empty()),
        r#type: TYPES.name(authorizer.kind),
    }
}
