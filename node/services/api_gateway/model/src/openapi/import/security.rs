//! Imports security schemes and requirements. A requirement that cannot be enforced fails the import.

use super::Importer;
use crate::{
    openapi::{
        Result,
        document::Node,
        invalid,
        names::{AUTHORIZER_TYPES, PAYLOAD_FORMATS, REQUEST_HEADER},
    },
    state::{AuthorizationType, Authorizer, AuthorizerType, Route},
};

const AUTHORIZER_MEMBERS: &[&str] = &[
    "authorizerCredentials",
    "authorizerPayloadFormatVersion",
    "authorizerResultTtlInSeconds",
    "authorizerUri",
    "enableSimpleResponses",
    "identitySource",
    "identityValidationExpression",
    "jwtConfiguration",
    "providerARNs",
    "type",
];
const RESULT_TTL_DEFAULT_S: u64 = 300;
const RESULT_TTL_MAX_S: u64 = 3600;

impl<'a> Importer<'a> {
    fn schemes(&self) -> Result<Node<'a>> {
        self.components("securityDefinitions", "securitySchemes")
    }

    pub(super) fn import_authorizers(&mut self) -> Result<()> {
        for scheme in self.schemes()?.members()? {
            let scheme = self.resolve(scheme)?;
            scheme.check_extensions(&["authorizer", "authtype"])?;
            if scheme.get(extension!("authorizer"))?.is_present() {
                let authorizer = read_authorizer(scheme)?;
                if let Some(problem) = authorizer_problem(&authorizer, self.is_rest()) {
                    return Err(invalid(format!("the authorizer '{}' {problem}", scheme.key)));
                }
                let id = self.ids.authorizers.entry(scheme.key.into()).or_insert_with(&mut self.new_id);
                self.api.definition.authorizers.insert(id.clone(), authorizer);
            }
        }
        Ok(())
    }

    /// Makes the route require every scheme that its `security` names. OpenAPI reads the list as alternatives, but
    /// Chalice lists an API key and an authorizer separately to require both.
    pub(super) fn apply_security(&self, route: &mut Route, operation: Node<'a>) -> Result<()> {
        for requirements in self.inherited(operation, "security")?.elements()? {
            requirements.members()?.try_for_each(|requirement| self.apply_requirement(route, requirement))?;
        }
        let auth = operation.get(extension!("auth"))?;
        auth.check_members(&["type"])?;
        if auth.get("type")?.one_of(&[("NONE", false), ("AWS_IAM", true)])? == Some(true) {
            set_authorization(route, AuthorizationType::Iam, None)?;
        }
        Ok(())
    }

    fn apply_requirement(&self, route: &mut Route, requirement: Node<'a>) -> Result<()> {
        let (name, scopes) = (requirement.key, requirement.texts()?);
        let scheme = self.resolve(self.schemes()?.get(name)?)?;
        let refuse = |reason| Err(invalid(format!("the security scheme '{name}' cannot be enforced: {reason}")));
        let has_authorizer = scheme.get(extension!("authorizer"))?.is_present();
        let authorizer_id = self.ids.authorizers.get(name).filter(|_| has_authorizer);
        let is_api_key =
            has(scheme, "type", "apiKey") && has(scheme, "in", "header") && has(scheme, "name", "x-api-key");
        if has(scheme.get(extension!("authorizer"))?, "type", "jwt") {
            route.scopes.extend(scopes);
            set_authorization(route, AuthorizationType::Jwt, authorizer_id)
        } else if has(scheme.get(extension!("authorizer"))?, "type", "cognito_user_pools") {
            route.scopes.extend(scopes);
            set_authorization(route, AuthorizationType::Cognito, authorizer_id)
        } else if !scheme.is_present() {
            refuse("it is not defined")
        } else if !scopes.is_empty() {
            refuse("only JWT and Cognito authorizers check scopes")
        } else if has_authorizer {
            set_authorization(route, AuthorizationType::Custom, authorizer_id)
        } else if has(scheme, extension!("authtype"), "awsSigv4") {
            set_authorization(route, AuthorizationType::Iam, None)
        } else if is_api_key && self.is_rest() && !scheme.get(extension!("authtype"))?.is_present() {
            route.api_key_required = true;
            Ok(())
        } else {
            refuse("use an authorizer, awsSigv4, or in a REST API the header x-api-key")
        }
    }
}

fn has(node: Node<'_>, key: &str, expected: &str) -> bool {
    node.value[key].as_str().is_some_and(|text| text.eq_ignore_ascii_case(expected))
}

fn set_authorization(route: &mut Route, kind: AuthorizationType, authorizer_id: Option<&String>) -> Result<()> {
    if route.authorization != AuthorizationType::None && route.authorizer_id.as_ref() != authorizer_id {
        return Err(invalid("an operation can have only one authorizer, or IAM authorization"));
    }
    (route.authorization, route.authorizer_id) = (kind, authorizer_id.cloned());
    Ok(())
}

fn read_authorizer(scheme: Node<'_>) -> Result<Authorizer> {
    let node = scheme.get(extension!("authorizer"))?;
    node.check_members(AUTHORIZER_MEMBERS)?;
    let kind = node.get("type")?.one_of(AUTHORIZER_TYPES)?.ok_or_else(|| invalid("an authorizer must have a type"))?;
    let source = node.get("identitySource")?;
    let identity_sources = match source.value.as_str() {
        _ if matches!(kind, AuthorizerType::Token | AuthorizerType::Cognito) => {
            vec![format!("{REQUEST_HEADER}{}", scheme.get("name")?.required_text()?)]
        }
        Some(list) => list.split(',').map(str::trim).filter(|source| !source.is_empty()).map(str::to_owned).collect(),
        None => source.texts()?,
    };
    let default_ttl_s =
        if kind == AuthorizerType::Jwt || identity_sources.is_empty() { 0 } else { RESULT_TTL_DEFAULT_S };
    let jwt = node.get("jwtConfiguration")?;
    jwt.check_members(&["audience", "issuer"])?;
    let discovery_url = scheme.get("openIdConnectUrl")?.text()?.unwrap_or_default();
    let discovered_issuer = discovery_url.strip_suffix("/.well-known/openid-configuration").map(str::to_owned);
    Ok(Authorizer {
        name: scheme.key.into(),
        kind,
        uri: node.get("authorizerUri")?.text()?,
        credentials: node.get("authorizerCredentials")?.text()?,
        identity_sources,
        identity_source_text: None,
        identity_validation_expression: node.get("identityValidationExpression")?.text()?,
        result_ttl_s: node.get("authorizerResultTtlInSeconds")?.integer()?.unwrap_or(default_ttl_s),
        payload_format: node.get("authorizerPayloadFormatVersion")?.one_of(PAYLOAD_FORMATS)?.unwrap_or_default(),
        simple_responses: node.get("enableSimpleResponses")?.flag()? == Some(true),
        issuer: jwt.get("issuer")?.text()?.or(discovered_issuer),
        audiences: jwt.get("audience")?.texts()?,
        provider_arns: node.get("providerARNs")?.texts()?,
        auth_type: scheme.get(extension!("authtype"))?.text()?,
    })
}

fn authorizer_problem(authorizer: &Authorizer, is_rest: bool) -> Option<&'static str> {
    use AuthorizerType::{Cognito, Jwt, Request, Token};
    Some(match authorizer.kind {
        Jwt if is_rest => "needs an HTTP API",
        Token | Cognito if !is_rest => "needs a REST API",
        Cognito if authorizer.provider_arns.is_empty() => "needs providerARNs",
        Jwt if authorizer.issuer.is_none() || authorizer.audiences.is_empty() => "needs an issuer and an audience",
        Jwt if authorizer.identity_sources.len() != 1 => "needs exactly one identitySource",
        Token | Request if authorizer.uri.is_none() => "needs an authorizerUri",
        Token | Request | Cognito if authorizer.issuer.is_some() || !authorizer.audiences.is_empty() => {
            "needs the type jwt to check an issuer or audience"
        }
        Jwt | Request if authorizer.identity_validation_expression.is_some() => {
            "needs the type token to check identityValidationExpression"
        }
        _ if authorizer.result_ttl_s > RESULT_TTL_MAX_S => "can cache results for at most an hour",
        _ if authorizer.result_ttl_s > 0 && authorizer.identity_sources.is_empty() => {
            "needs an identitySource to cache results"
        }
        _ => return None,
    })
}
