//! Selects an API or a function URL by the host of a request: a generated name or a custom domain.

use super::{DataPlane, Result};
use http::header;
use stator_api_gateway_model::{
    protocol::{GatewayError, Request, domain::select_mapping},
    state::{Apis, Domain},
};
use stator_cloudfront_model::state::distribution_for_alias;
use stator_gateway::PublicService;
use std::sync::Arc;

/// The length of a function URL's id. The ids of APIs are shorter.
const URL_ID_LENGTH: usize = 32;

impl DataPlane {
    /// Returns the id of the API or function URL that a request names. Removes `/_api/ID` from its path, or sets its
    /// mapped stage.
    pub(super) async fn select(&self, request: &mut Request) -> Result<(String, PublicService)> {
        if let Some(named) = request.header(header::HOST).and_then(|host| self.parse_generated_host(host)) {
            return Ok(named);
        }
        if self.path_routing && request.path().starts_with("/_api/") && self.domain(request.domain_name()).is_none() {
            request.take_segment();
            let id = request.take_segment();
            let service = if id.len() == URL_ID_LENGTH { PublicService::LambdaUrl } else { PublicService::ExecuteApi };
            return Ok((id.to_owned(), service));
        }
        let find = || select_mapping(&*self.domain(request.domain_name())?, request).transpose();
        let stage = self.find_or_refresh(find).await.ok_or(GatewayError::UnknownEndpoint)??;
        Ok((request.mapped_stage.insert(stage).api_id.clone(), PublicService::ExecuteApi))
    }

    /// Returns whether a host without a port is a generated name or a custom domain, or the path selects an API.
    pub fn serves(&self, host: &str, path: &str) -> bool {
        (self.path_routing && path.starts_with("/_api/"))
            || self.domain(host).is_some()
            || self.parse_generated_host(host).is_some()
    }

    /// Returns the id and the service in the generated name of an API or a function URL, which need not exist.
    pub fn parse_generated_host(&self, host: &str) -> Option<(String, PublicService)> {
        let catalog = self.gateway.tables.catalog();
        self.gateway.settings.public_endpoint.parse_host(host, &catalog.identity()?.region)
    }

    /// Returns the custom domain of a host without a port. Ignores case and a final dot.
    ///
    /// A wildcard does not cover the alias of a distribution. Requests from sandboxes come straight to this handler,
    /// and would avoid the distribution's functions.
    pub(super) fn domain(&self, host: &str) -> Option<Arc<Domain>> {
        let host = host.strip_suffix('.').unwrap_or(host).to_ascii_lowercase();
        let catalog = self.gateway.tables.catalog();
        let domain = catalog.section::<Apis>().domain_for_host(&host);
        domain.filter(|_| distribution_for_alias(&catalog, &host).is_none()).cloned()
    }

    /// Runs a lookup in the catalog. After a miss, refreshes the catalog and runs it again.
    pub async fn find_or_refresh<T>(&self, find: impl Fn() -> Option<T>) -> Option<T> {
        if let Some(found) = find() {
            return Some(found);
        }
        self.endpoints.refresh_catalog().await;
        find()
    }
}
