//! The throttling, caching and logging of a stage's methods. Their patch paths are `/METHOD_PATH/GROUP/NAME`, where the
//! method path is `*/*` or, for example, `pets/{id}/GET` or `~1pets~1{id}/GET`.

use crate::{
    state::{Api, Definition, RouteSettings, Stage},
    v1::{
        error::{Result, require},
        generated as wire,
        methods::HTTP_METHODS,
        patch::{Patch, unescape},
        values::{is_true, one_of, set_entry},
    },
};
use std::collections::BTreeMap;

const ALL_METHODS: &str = "*/*";
/// The method path as the client spelled it. Terraform looks the settings up by that spelling.
const METHOD_PATH: &str = "methodPath";
const METRICS: &str = "metricsEnabled";
const LOGGING_LEVEL: &str = "loggingLevel";
const DATA_TRACE: &str = "dataTraceEnabled";
const CACHE_ENCRYPTED: &str = "cacheDataEncrypted";
const DEFAULT_STRATEGY: &str = "SUCCEED_WITH_RESPONSE_HEADER";
const STRATEGIES: &[&str] = &["FAIL_WITH_403", DEFAULT_STRATEGY, "SUCCEED_WITHOUT_RESPONSE_HEADER"];

/// Converts a method path to the model's `METHOD /path`. Returns `None` unless it names one method of one resource.
pub fn route_key(method_path: &str) -> Option<String> {
    let method_path = unescape(method_path);
    let (path, method) = method_path.rsplit_once('/')?;
    (HTTP_METHODS.contains(&method) && !path.contains('*')).then(|| format!("{method} /{}", path.trim_matches('/')))
}

/// Fails if a key from [`route_key`] names no method of the API or of the stage's deployment, because its settings
/// would be stored without any effect.
pub fn check_methods<'a>(api: &Api, stage: &Stage, keys: impl Iterator<Item = &'a String>) -> Result<()> {
    let has = |definition: &Definition, key: &str| {
        let (method, path) = key.split_once(' ').unwrap_or_default();
        definition.routes.values().any(|route| route.path == path && [method, "ANY"].contains(&route.method.as_str()))
    };
    let missing = Vec::from_iter(keys.filter(|key| !has(&api.definition, key)));
    let deployment = stage.deployment_id.as_ref().and_then(|id| api.deployments.get(id));
    let deployed = deployment.filter(|_| !missing.is_empty()).map(|it| it.definition.decode()).transpose()?;
    missing.into_iter().try_for_each(|key| {
        let message = format!("Invalid method '{key}'. Create the method first, and spell its path as in its resource");
        require(deployed.as_ref().is_some_and(|deployed| has(deployed, key)), &message)
    })
}

pub fn apply(stage: &mut Stage, patch: &Patch) -> Result<()> {
    let key = |method_path: &str| route_key(method_path).ok_or_else(|| patch.invalid_path());
    if patch.is_remove {
        match patch.path.as_str() {
            ALL_METHODS => stage.default_route_settings = RouteSettings::default(),
            method_path => _ = stage.route_settings.remove(&key(method_path)?),
        }
        return Ok(());
    }
    let [name, group, method_path] = Vec::from_iter(patch.path.rsplitn(3, '/'))[..] else {
        return Err(patch.invalid_path());
    };
    let settings = match method_path {
        ALL_METHODS => &mut stage.default_route_settings,
        _ => stage.route_settings.entry(key(method_path)?).or_default(),
    };
    // Terraform does not send `caching_enabled = false`, so a method with its own settings must not inherit caching.
    settings.caching_enabled.get_or_insert(false);
    let mut store = |key: &str, value: String| set_entry(&mut settings.informational, key, Some(value));
    store(METHOD_PATH, method_path.into());
    let is_limit = patch.value.parse::<f64>() != Ok(-1.0);
    match (group, name) {
        ("metrics", "enabled") => store(METRICS, patch.boolean()?.to_string()),
        ("logging", "loglevel") => {
            store(LOGGING_LEVEL, one_of(&patch.value.to_uppercase(), &["OFF", "ERROR", "INFO"])?)
        }
        ("logging", "dataTrace") => store(DATA_TRACE, patch.boolean()?.to_string()),
        ("throttling", "burstLimit") => settings.burst_limit = is_limit.then(|| patch.integer()).transpose()?,
        ("throttling", "rateLimit") => settings.rate_limit = is_limit.then(|| patch.rate()).transpose()?,
        ("caching", "enabled") => settings.caching_enabled = Some(patch.boolean()?),
        ("caching", "ttlInSeconds") => settings.cache_ttl_s = Some(patch.integer()?),
        ("caching", "dataEncrypted") => store(CACHE_ENCRYPTED, patch.boolean()?.to_string()),
        ("caching", "requireAuthorizationForCacheControl") => {
            settings.require_authorization_for_cache_control = Some(patch.boolean()?)
        }
        ("caching", "unauthorizedCacheControlHeaderStrategy") => {
            settings.unauthorized_cache_control_strategy = Some(one_of(&patch.value, STRATEGIES)?)
        }
        _ => return Err(patch.invalid_path()),
    }
    require(settings.cache_ttl_s <= Some(3_600), "The cache's TTL must be between 0 and 3600 seconds")
}

/// Returns the settings by method path. A limit that is not set is -1.
pub fn describe(stage: &Stage) -> BTreeMap<String, wire::MethodSetting> {
    let defaults = &stage.default_route_settings;
    let entry = |settings: &RouteSettings| {
        let strategy =
            [settings, defaults].into_iter().find_map(|of| of.unauthorized_cache_control_strategy.as_deref());
        let requires_authorization =
            [settings, defaults].into_iter().find_map(|of| of.require_authorization_for_cache_control);
        let setting = wire::MethodSetting {
            cache_data_encrypted: Some(is_true(&settings.informational, CACHE_ENCRYPTED)),
            cache_ttl_in_seconds: settings.cache_ttl_s.or(defaults.cache_ttl_s).or(Some(300)),
            caching_enabled: settings.caching_enabled,
            data_trace_enabled: Some(is_true(&settings.informational, DATA_TRACE)),
            logging_level: settings.informational.get(LOGGING_LEVEL).cloned(),
            metrics_enabled: Some(is_true(&settings.informational, METRICS)),
            require_authorization_for_cache_control: requires_authorization.or(Some(true)),
            throttling_burst_limit: Some(settings.burst_limit.map_or(-1, |limit| limit as i64)),
            throttling_rate_limit: settings.rate_limit.or(Some(-1.0)),
            unauthorized_cache_control_header_strategy: Some(strategy.unwrap_or(DEFAULT_STRATEGY).into()),
        };
        Some((settings.informational.get(METHOD_PATH)?.clone(), setting))
    };
    stage.route_settings.values().chain([defaults]).filter_map(entry).collect()
}
