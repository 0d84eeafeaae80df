//! The response cache of REST APIs. Each node has its own entries.
//!
//! Source: API Gateway Developer Guide, "Cache settings for REST APIs in API Gateway".

use super::{
    Result,
    pipeline::{Call, RoutedCall},
};
use crate::listener::Body;
use bytes::Bytes;
use http::{HeaderValue, Method, Response, StatusCode, header};
use stator_api_gateway_model::{
    protocol::{Context, policy::INVOKE},
    state::{Route, Stage},
};
use stator_policy::Action;
use std::{sync::Arc, time::Duration};

const INVALIDATE_CACHE: Action<'static> = Action { name: "InvalidateCache", ..INVOKE };
const DEFAULT_TTL_S: u64 = 300;
/// AWS's quota for a cached response.
const BODY_BYTES_MAX: usize = 1 << 20;
/// The estimated size of a header without its name and value.
const HEADER_BYTES: usize = 192;
const UNAUTHORIZED_WARNING: &str = "199 Cache-control headers were ignored because the caller was unauthorized.";

/// The effective settings of a cached method.
pub struct CacheSettings<'a> {
    ttl: Duration,
    requires_authorization: bool,
    /// `None` stands for `SUCCEED_WITH_RESPONSE_HEADER`.
    unauthorized_strategy: Option<&'a str>,
}

impl<'a> CacheSettings<'a> {
    /// Returns `None` if the request is not cached. A method other than GET is cached only if a setting names it.
    fn find(stage: &'a Stage, route: &Route, method: &Method) -> Option<CacheSettings<'a>> {
        if !stage.cache_enabled {
            return None;
        }
        let named = |method: &str| stage.route_settings.get(&format!("{method} {}", route.path));
        let own = named(method.as_str());
        let levels = [own, named(&route.method), Some(&stage.default_route_settings)];
        let levels = || levels.into_iter().flatten();
        let is_enabled = match *method {
            Method::GET => levels().find_map(|level| level.caching_enabled)?,
            _ => own?.caching_enabled?,
        };
        let ttl = Duration::from_secs(levels().find_map(|level| level.cache_ttl_s).unwrap_or(DEFAULT_TTL_S));
        let requires_authorization =
            levels().find_map(|level| level.require_authorization_for_cache_control).unwrap_or(true);
        let unauthorized_strategy = levels().find_map(|level| level.unauthorized_cache_control_strategy.as_deref());
        (is_enabled && !ttl.is_zero()).then_some(CacheSettings { ttl, requires_authorization, unauthorized_strategy })
    }
}

impl RoutedCall<'_> {
    /// Returns `None` if the request is not cached.
    pub fn cache_settings(&self) -> Option<CacheSettings<'_>> {
        CacheSettings::find(&self.call.stage.settings, self.route, &self.call.received.request.method)
            .filter(|_| self.compiled.integration().is_ok_and(|integration| integration.is_cacheable))
    }

    /// Returns the cached response, or calls the integration and caches its response.
    pub async fn integrate_with_cache(
        &self,
        context: &mut Context<'_>,
        settings: CacheSettings<'_>,
    ) -> Result<Response<Body>> {
        let (Call { plane, stage, .. }, revision) = (self.call, self.call.stage.revision);
        let key = if context.request.body.is_empty() {
            self.compiled.integration()?.cache_key(context, revision)?
        } else {
            self.offload(context, move |context, route| route.integration()?.cache_key(context, revision)).await?
        };
        let Some(key) = key else { return self.integrate(context, None, false).await };
        let key = self.call.received.track(key)?;
        let warning = self.apply_cache_control(context, &settings, &key)?;
        let cached = plane.responses.get(&key, plane.now());
        if let Some(metrics) = plane.metrics.route(stage, &self.compiled.key) {
            let counter = if cached.is_some() { &metrics.cache_hits } else { &metrics.cache_misses };
            counter.inc();
        }
        let mut response = match cached {
            Some(response) => Arc::unwrap_or_clone(response).map(Body::from),
            None => {
                let response = self.integrate(context, None, true).await?;
                // The default integration response turns a backend's error into 200.
                if context.outcome.backend_error.is_none()
                    && let Some((copy, bytes)) = cacheable_copy(&response)
                {
                    plane.responses.insert(key.to_vec(), Arc::new(copy), bytes, plane.now() + settings.ttl);
                }
                response
            }
        };
        if let Some(warning) = warning {
            response.headers_mut().append(header::WARNING, warning);
        }
        Ok(response)
    }

    /// Removes the entry if an authorized client sends `max-age=0`. Returns the response's `Warning` header, if any.
    fn apply_cache_control(
        &self,
        context: &Context<'_>,
        settings: &CacheSettings<'_>,
        key: &[u8],
    ) -> Result<Option<HeaderValue>> {
        let mut directives = context.request.header(header::CACHE_CONTROL).unwrap_or_default().split(',');
        if !directives.any(|directive| directive.trim().eq_ignore_ascii_case("max-age=0")) {
            return Ok(None);
        }
        if settings.requires_authorization {
            let caller = self.call.authenticate(&context.request.body, INVOKE.service);
            if let Err(error) = caller.and_then(|caller| self.call.authorize(context, &caller, INVALIDATE_CACHE)) {
                return match settings.unauthorized_strategy {
                    Some("FAIL_WITH_403") => Err(error),
                    Some("SUCCEED_WITHOUT_RESPONSE_HEADER") => Ok(None),
                    _ => Ok(Some(HeaderValue::from_static(UNAUTHORIZED_WARNING))),
                };
            }
        }
        self.call.plane.responses.remove(key);
        Ok(None)
    }
}

/// Returns a deep copy of a response with its size, or `None` if it is not cached. A clone would hold on to a
/// connection's buffer and to a part of the listener's budget.
fn cacheable_copy(response: &Response<Body>) -> Option<(Response<Bytes>, usize)> {
    let body = response.body().as_full()?;
    if response.status() != StatusCode::OK || body.len() > BODY_BYTES_MAX {
        return None;
    }
    let (mut copy, mut bytes) = (Response::new(Bytes::copy_from_slice(body)), body.len());
    for (name, value) in response.headers() {
        copy.headers_mut().try_append(name, HeaderValue::from_bytes(value.as_bytes()).ok()?).ok()?;
        bytes += HEADER_BYTES + name.as_str().len() + value.len();
    }
    Some((copy, bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use stator_api_gateway_model::state::RouteSettings;

    #[test]
    fn find_on_an_any_route_caches_only_get_unless_a_setting_names_the_method() {
        let caching = |is_enabled| RouteSettings { caching_enabled: Some(is_enabled), ..RouteSettings::default() };
        let route = Route { method: "ANY".into(), path: "/{proxy+}".into(), ..Route::default() };
        for (key, is_enabled, expected) in [
            ("GET /other", false, [true, false]),
            ("GET /{proxy+}", false, [false, false]),
            ("ANY /{proxy+}", true, [true, false]),
            ("POST /{proxy+}", true, [true, true]),
        ] {
            let mut stage = Stage { cache_enabled: true, default_route_settings: caching(true), ..Stage::default() };
            stage.route_settings.insert(key.into(), caching(is_enabled));
            let is_cached = |method: Method| CacheSettings::find(&stage, &route, &method).is_some();
            assert_eq!([Method::GET, Method::POST].map(is_cached), expected, "{key}");
        }
    }
}
