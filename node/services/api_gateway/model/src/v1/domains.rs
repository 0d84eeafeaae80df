//! Custom domains and their base path mappings.

use crate::{
    state::{ApiMapping, ControlError, Domain, NO_BASE_PATH, PRIVATE_DOMAINS, Transaction},
    v1::{
        error::{Result, refuse_if, require},
        generated as wire, patch, tags,
        values::{non_empty, non_empty_map, page, timestamp},
    },
};

/// Only private domains have an `id`.
fn find(transaction: &Transaction, name: &str, id: Option<String>) -> Result<Domain> {
    refuse_if(non_empty(id).is_some(), PRIVATE_DOMAINS)?;
    transaction.domain(name)
}

pub fn create(transaction: &mut Transaction, input: wire::CreateDomainNameRequest) -> Result<wire::DomainName> {
    let mut domain = Domain::new(input.domain_name, tags::validated(input.tags)?, transaction)?;
    let (edge, regional) = (non_empty(input.certificate_arn), non_empty(input.regional_certificate_arn));
    let endpoint = input.endpoint_configuration.unwrap_or_default();
    let members = [
        ("certificateName", input.certificate_name),
        ("endpointAccessMode", input.endpoint_access_mode),
        ("endpointType", edge.is_some().then(|| "EDGE".into())),
        ("ipAddressType", endpoint.ip_address_type),
        ("mutualTlsAuthentication", input.mutual_tls_authentication.and_then(|tls| tls.truststore_uri)),
        ("ownershipVerificationCertificateArn", input.ownership_verification_certificate_arn),
        ("policy", input.policy),
        ("regionalCertificateName", input.regional_certificate_name),
        ("routingMode", input.routing_mode),
        ("securityPolicy", input.security_policy),
        ("vpcEndpointIds", endpoint.vpc_endpoint_ids.map(|ids| ids.concat())),
    ];
    members.into_iter().try_for_each(|(name, value)| domain.set_member(name, value))?;
    endpoint.types.into_iter().flatten().try_for_each(|name| domain.set_member("endpointType", Some(name)))?;
    let (arn, other) = if is_edge(&domain) { (edge, regional) } else { (regional, edge) };
    require(
        arn.is_some() && other.is_none(),
        "Specify either certificateArn for an EDGE endpoint, or regionalCertificateArn for a REGIONAL one",
    )?;
    domain.set_certificate(arn, transaction.now_ms);
    Ok(save(transaction, domain))
}

pub fn get(transaction: &Transaction, input: wire::GetDomainNameRequest) -> Result<wire::DomainName> {
    Ok(describe(transaction, &find(transaction, &input.domain_name, input.domain_name_id)?))
}

pub fn list(transaction: &Transaction, input: wire::GetDomainNamesRequest) -> Result<wire::DomainNames> {
    refuse_if(input.resource_owner.is_some_and(|owner| owner != "SELF"), PRIVATE_DOMAINS)?;
    let domains = transaction.domains().map(|domain| (&domain.name, domain));
    let (items, position) = page(domains, input.position, input.limit, |_, domain| describe(transaction, domain));
    Ok(wire::DomainNames { items: Some(items), position })
}

pub fn update(transaction: &mut Transaction, input: wire::UpdateDomainNameRequest) -> Result<wire::DomainName> {
    let mut domain = find(transaction, &input.domain_name, input.domain_name_id)?;
    for patch in patch::parse(input.patch_operations)? {
        match patch.split() {
            ("certificateArn" | "regionalCertificateArn", "") => {
                domain.set_certificate(patch.optional(), transaction.now_ms);
            }
            ("endpointConfiguration", "types" | "types/0" | "types/EDGE" | "types/REGIONAL") => {
                domain.set_member("endpointType", patch.optional())?;
            }
            ("endpointConfiguration", name) | (name, _) => domain.set_member(name, Some(patch.value.clone()))?,
        }
    }
    Ok(save(transaction, domain))
}

pub fn delete(transaction: &mut Transaction, input: wire::DeleteDomainNameRequest) -> Result<()> {
    find(transaction, &input.domain_name, input.domain_name_id)?;
    transaction.delete_domain(&input.domain_name);
    Ok(())
}

fn save(transaction: &mut Transaction, domain: Domain) -> wire::DomainName {
    let output = describe(transaction, &domain);
    transaction.put_domain(domain);
    output
}

fn is_edge(domain: &Domain) -> bool {
    domain.member("endpointType").is_some_and(|name| name == "EDGE")
}

fn describe(transaction: &Transaction, domain: &Domain) -> wire::DomainName {
    let common = wire::DomainName {
        certificate_name: domain.member("certificateName"),
        certificate_upload_date: Some(timestamp(domain.certificate_set_ms)),
        domain_name: Some(domain.name.clone()),
        domain_name_arn: Some(domain.arn(&transaction.owner.region)),
        domain_name_status: Some("AVAILABLE".into()),
        endpoint_configuration: Some(wire::EndpointConfiguration {
            ip_address_type: domain.member("ipAddressType"),
            types: Some(Vec::from_iter(domain.member("endpointType"))),
            vpc_endpoint_ids: None,
        }),
        regional_certificate_name: domain.member("regionalCertificateName"),
        routing_mode: Some("BASE_PATH_MAPPING_ONLY".into()),
        security_policy: domain.member("securityPolicy"),
        tags: non_empty_map(&domain.tags),
        ..Default::default()
    };
    let (arn, target) = (Some(domain.certificate_arn.clone()), Some(transaction.domain_target()));
    if is_edge(domain) {
        wire::DomainName { certificate_arn: arn, distribution_domain_name: target, ..common }
    } else {
        wire::DomainName { regional_certificate_arn: arn, regional_domain_name: target, ..common }
    }
}

pub fn create_mapping(
    transaction: &mut Transaction,
    input: wire::CreateBasePathMappingRequest,
) -> Result<wire::BasePathMapping> {
    let domain = find(transaction, &input.domain_name, input.domain_name_id)?;
    let mapping = ApiMapping { id: transaction.new_id(), api_id: input.rest_api_id, stage: non_empty(input.stage) };
    save_mapping(transaction, domain, &input.base_path.unwrap_or_default(), mapping)
}

pub fn get_mapping(transaction: &Transaction, input: wire::GetBasePathMappingRequest) -> Result<wire::BasePathMapping> {
    let mut domain = find(transaction, &input.domain_name, input.domain_name_id)?;
    Ok(describe_mapping(&input.base_path, &take_mapping(&mut domain, &input.base_path)?))
}

pub fn list_mappings(
    transaction: &Transaction,
    input: wire::GetBasePathMappingsRequest,
) -> Result<wire::BasePathMappings> {
    let domain = find(transaction, &input.domain_name, input.domain_name_id)?;
    // The position is an id, because clients take an empty position for the end of the list.
    let mappings = domain.mappings.iter().map(|(path, mapping)| (&mapping.id, describe_mapping(path, mapping)));
    let (items, position) = page(mappings, input.position, input.limit, |_, mapping| mapping);
    Ok(wire::BasePathMappings { items: Some(items), position })
}

pub fn update_mapping(
    transaction: &mut Transaction,
    input: wire::UpdateBasePathMappingRequest,
) -> Result<wire::BasePathMapping> {
    let mut domain = find(transaction, &input.domain_name, input.domain_name_id)?;
    let (mut mapping, mut base_path) = (take_mapping(&mut domain, &input.base_path)?, input.base_path);
    for patch in patch::parse(input.patch_operations)? {
        match patch.path.as_str() {
            "basePath" => base_path = patch.value,
            "restapiId" | "restApiId" => mapping.api_id = patch.text()?,
            "stage" => mapping.stage = patch.optional(),
            _ => return Err(patch.invalid_path()),
        }
    }
    save_mapping(transaction, domain, &base_path, mapping)
}

pub fn delete_mapping(transaction: &mut Transaction, input: wire::DeleteBasePathMappingRequest) -> Result<()> {
    let mut domain = find(transaction, &input.domain_name, input.domain_name_id)?;
    take_mapping(&mut domain, &input.base_path)?;
    transaction.put_domain(domain);
    Ok(())
}

fn stored_base_path(base_path: &str) -> &str {
    if base_path == NO_BASE_PATH { "" } else { base_path }
}

fn take_mapping(domain: &mut Domain, base_path: &str) -> Result<ApiMapping> {
    let mapping = domain.mappings.remove(stored_base_path(base_path));
    mapping.ok_or_else(|| ControlError::NotFound("Invalid base path mapping identifier specified".into()))
}

fn save_mapping(
    transaction: &mut Transaction,
    mut domain: Domain,
    base_path: &str,
    mapping: ApiMapping,
) -> Result<wire::BasePathMapping> {
    let output = describe_mapping(base_path, &mapping);
    domain.add_mapping(stored_base_path(base_path).into(), mapping, transaction)?;
    transaction.put_domain(domain);
    Ok(output)
}

fn describe_mapping(base_path: &str, mapping: &ApiMapping) -> wire::BasePathMapping {
    wire::BasePathMapping {
        base_path: Some(if base_path.is_empty() { NO_BASE_PATH } else { base_path }.into()),
        rest_api_id: Some(mapping.api_id.clone()),
        stage: mapping.stage.clone(),
    }
}
