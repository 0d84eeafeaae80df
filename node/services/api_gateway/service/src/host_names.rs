//! Lists the host names that the data plane serves.

use stator_api_gateway_model::state::Apis;
use stator_catalog::Catalog;
use stator_lambda_model::state::LambdaCatalog;

/// Returns the custom domains, which may be wildcards, and the names of all APIs and function URLs under both `domain`
/// and AWS's domains. The order is stable.
pub fn host_names(catalog: &Catalog, domain: &str) -> Vec<String> {
    let Some(identity) = catalog.identity() else { return Vec::new() };
    let (section, region) = (catalog.section::<Apis>(), &identity.region);
    let names = |id: &str, service: &str, aws_domain: &str| {
        [domain, aws_domain].map(|suffix| format!("{id}.{service}.{region}.{suffix}"))
    };
    let apis = section.apis().flat_map(|api| names(&api.id, "execute-api", "amazonaws.com"));
    let urls = catalog.function_urls().ids().flat_map(|id| names(id, "lambda-url", "on.aws"));
    section.domains().map(|custom| custom.name.clone()).chain(apis).chain(urls).collect()
}
