//! Custom domains and their API mappings.

use crate::{
    state::{ApiMapping, Domain},
    v2::{
        Call,
        collection::page,
        error::{Result, ensure, not_found},
        generated as wire,
        members::timestamp,
        tags,
    },
};
use stator_aws::rest::Response;
use std::collections::BTreeSet;

/// Returns a copy of the domain that the path names.
fn find(call: &Call<'_>) -> Result<Domain> {
    Ok(call.transaction.domain(call.label("domainName"))?)
}

pub fn create(call: &mut Call<'_>) -> Result<Response> {
    let mut input: wire::CreateDomainNameRequest = call.input()?;
    let (name, tags) = (input.domain_name.take().unwrap_or_default(), input.tags.take().unwrap_or_default());
    tags::check(&tags)?;
    let domain = Domain::new(name, tags, call.transaction)?;
    save(call, domain, input)
}

pub fn update(call: &mut Call<'_>) -> Result<Response> {
    let (domain, input) = (find(call)?, call.input()?);
    save(call, domain, input)
}

fn save(call: &mut Call<'_>, mut domain: Domain, input: wire::CreateDomainNameRequest) -> Result<Response> {
    let mut configurations = input.domain_name_configurations.unwrap_or_default();
    ensure(configurations.len() <= 1, "DomainNameConfigurations can have only one element.")?;
    let configuration = configurations.pop().unwrap_or_default();
    let members = [
        ("endpointType", configuration.endpoint_type),
        ("ipAddressType", configuration.ip_address_type),
        ("mutualTlsAuthentication", input.mutual_tls_authentication.and_then(|tls| tls.truststore_uri)),
        ("ownershipVerificationCertificateArn", configuration.ownership_verification_certificate_arn),
        ("regionalCertificateName", configuration.certificate_name),
        ("routingMode", input.routing_mode),
        ("securityPolicy", configuration.security_policy),
    ];
    members.into_iter().try_for_each(|(name, value)| domain.set_member(name, value))?;
    domain.set_certificate(configuration.certificate_arn, call.transaction.now_ms);
    ensure(!domain.certificate_arn.is_empty(), "Specify a CertificateArn in DomainNameConfigurations.")?;
    let output = describe(call, &domain);
    call.transaction.put_domain(domain);
    call.respond(output)
}

pub fn get(call: &mut Call<'_>) -> Result<Response> {
    call.respond(describe(call, &find(call)?))
}

pub fn list(call: &mut Call<'_>) -> Result<Response> {
    let (names, next_token) = page(call, call.transaction.domains().map(|domain| domain.name.clone()))?;
    let domains = call.transaction.domains().filter(|domain| names.contains(&domain.name));
    let items = Some(domains.map(|domain| describe(call, domain)).collect());
    call.respond(wire::GetDomainNamesResponse { items, next_token })
}

pub fn delete(call: &mut Call<'_>) -> Result<Response> {
    let domain = find(call)?;
    call.transaction.delete_domain(&domain.name);
    Ok(Response::empty(call.status))
}

fn describe(call: &Call<'_>, domain: &Domain) -> wire::DomainName {
    let configuration = wire::DomainNameConfiguration {
        api_gateway_domain_name: Some(call.transaction.domain_target()),
        certificate_arn: Some(domain.certificate_arn.clone()),
        certificate_name: domain.member("regionalCertificateName"),
        certificate_upload_date: timestamp(domain.certificate_set_ms),
        domain_name_status: Some("AVAILABLE".into()),
        endpoint_type: domain.member("endpointType"),
        ip_address_type: domain.member("ipAddressType"),
        security_policy: domain.member("securityPolicy"),
        ..Default::default()
    };
    wire::DomainName {
        api_mapping_selection_expression: Some("$request.basepath".into()),
        domain_name: domain.name.clone(),
        domain_name_arn: Some(domain.arn(&call.transaction.owner.region)),
        domain_name_configurations: Some(vec![configuration]),
        mutual_tls_authentication: None,
        routing_mode: Some("API_MAPPING_ONLY".into()),
        tags: Some(domain.tags.clone()),
    }
}

pub fn create_mapping(call: &mut Call<'_>) -> Result<Response> {
    let (input, domain) = (call.input::<wire::CreateApiMappingRequest>()?, find(call)?);
    let mapping = ApiMapping { id: call.transaction.new_id(), api_id: input.api_id, stage: Some(input.stage) };
    save_mapping(call, domain, input.api_mapping_key.unwrap_or_default(), mapping)
}

pub fn update_mapping(call: &mut Call<'_>) -> Result<Response> {
    let (input, mut domain) = (call.input::<wire::UpdateApiMappingRequest>()?, find(call)?);
    let (base_path, old) = take_mapping(&mut domain, &input.api_mapping_id)?;
    let mapping = ApiMapping { id: old.id, api_id: input.api_id, stage: input.stage.or(old.stage) };
    save_mapping(call, domain, input.api_mapping_key.unwrap_or(base_path), mapping)
}

pub fn get_mapping(call: &mut Call<'_>) -> Result<Response> {
    call.respond(describe_mapping(take_mapping(&mut find(call)?, call.label("apiMappingId"))?))
}

pub fn list_mappings(call: &mut Call<'_>) -> Result<Response> {
    let mappings = find(call)?.mappings;
    let (ids, next_token) = page(call, BTreeSet::from_iter(mappings.values().map(|mapping| mapping.id.clone())))?;
    let items = mappings.into_iter().filter(|(_, mapping)| ids.contains(&mapping.id)).map(describe_mapping);
    call.respond(wire::GetApiMappingsResponse { items: Some(items.collect()), next_token })
}

pub fn delete_mapping(call: &mut Call<'_>) -> Result<Response> {
    let mut domain = find(call)?;
    take_mapping(&mut domain, call.label("apiMappingId"))?;
    call.transaction.put_domain(domain);
    Ok(Response::empty(call.status))
}

/// Removes a mapping, and returns it after its base path.
fn take_mapping(domain: &mut Domain, id: &str) -> Result<(String, ApiMapping)> {
    let base_path = domain.mappings.iter().find(|(_, mapping)| mapping.id == id).map(|(path, _)| path.clone());
    let entry = base_path.and_then(|base_path| domain.mappings.remove_entry(&base_path));
    entry.ok_or_else(|| not_found(format!("Invalid API mapping identifier specified {id}")))
}

fn save_mapping(call: &mut Call<'_>, mut domain: Domain, base_path: String, mapping: ApiMapping) -> Result<Response> {
    domain.add_mapping(base_path.clone(), mapping.clone(), call.transaction)?;
    call.transaction.put_domain(domain);
    call.respond(describe_mapping((base_path, mapping)))
}

fn describe_mapping((base_path, mapping): (String, ApiMapping)) -> wire::ApiMapping {
    wire::ApiMapping {
        api_id: mapping.api_id,
        api_mapping_id: Some(mapping.id),
        api_mapping_key: Some(base_path),
        stage: mapping.stage.unwrap_or_default(),
    }
}
