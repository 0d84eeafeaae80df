//! Verifies tokens with their issuers' keys, which it fetches and caches. Callers are unauthenticated, so they must not
//! be able to make a node send many requests to an issuer.

use crate::{
    keys::KeySet,
    metrics::Metrics,
    token::{Claims, Token, TokenError},
};
use bytes::Bytes;
use http::Uri;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use serde_json::Value;
use stator_environment::{BoxFuture, Environment};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::sync::OwnedMutexGuard;

/// The age at which keys are fetched again, and so the time for which a key that its issuer withdrew is still accepted.
pub(crate) const REFRESH_AGE: Duration = Duration::from_secs(5 * 60);
/// The age up to which keys are used while their issuer is unavailable.
pub(crate) const AGE_MAX: Duration = Duration::from_secs(6 * 60 * 60);
/// Minimum time from the end of one fetch to the start of the next, for each issuer.
pub(crate) const FETCH_INTERVAL_MIN: Duration = Duration::from_secs(5);
/// The time limit for fetching both the discovery document and the keys.
const FETCH_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum size of a discovery document or a key set.
const DOCUMENT_BYTES_MAX: usize = 256 << 10;
/// Maximum number of cached issuers. AWS allows an account 100 providers.
const ISSUERS_MAX: usize = 128;

/// An HTTPS client.
pub trait Fetcher: Send + Sync + 'static {
    /// Returns the body of a GET response with status 200 and at most `bytes_max` bytes. The error is for the log.
    fn get(&self, url: Uri, bytes_max: usize) -> BoxFuture<'_, Result<Bytes, String>>;
}

/// The issuers that the cluster itself runs, whose keys are never fetched.
pub trait LocalIssuers: Send + Sync + 'static {
    /// Returns the keys of `issuer`, or `None` if it is not local. Fails with `UnknownKey` if it certainly does not
    /// exist, and with `IssuerUnavailable` if this node cannot tell.
    fn keys<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Option<Result<KeySet, TokenError>>>;
}

/// Verifies the tokens of any number of issuers.
pub struct Verifier {
    local: Option<Arc<dyn LocalIssuers>>,
    client: Arc<IssuerClient>,
    issuers: Mutex<BTreeMap<String, Arc<Issuer>>>,
}

struct IssuerClient {
    environment: Environment,
    fetcher: Box<dyn Fetcher>,
    metrics: Metrics,
}

#[derive(Default)]
struct Issuer {
    cached: Mutex<Cached>,
    /// Locked while a fetch is in progress.
    fetch: Arc<tokio::sync::Mutex<()>>,
}

/// The results of an issuer's fetches. Times are monotonic.
#[derive(Clone, Default)]
struct Cached {
    /// The keys from the last successful fetch, and its time.
    keys: Option<(Arc<KeySet>, Duration)>,
    next_fetch_at: Duration,
    /// The error of the last fetch, if it failed.
    error: Option<Arc<str>>,
}

impl Cached {
    /// Returns the error of the last fetch, unless the issuer has had five minutes to recover.
    fn recent_error(&self, now: Duration) -> Option<Arc<str>> {
        self.error.clone().filter(|_| now < self.next_fetch_at + REFRESH_AGE)
    }

    /// Returns the keys if they are younger than `age_max` and include the token's key.
    fn keys_for(&self, token: &Token<'_>, now: Duration, age_max: Duration) -> Option<Arc<KeySet>> {
        let (keys, fetched_at) = self.keys.as_ref()?;
        (now.saturating_sub(*fetched_at) < age_max && keys.has_key_for(token)).then(|| keys.clone())
    }
}

impl Verifier {
    /// Creates a verifier with an empty cache, and registers its metrics.
    pub fn new(environment: Environment, fetcher: Box<dyn Fetcher>, registry: &mut Registry) -> Verifier {
        let client = Arc::new(IssuerClient { environment, fetcher, metrics: Metrics::new(registry) });
        Verifier { local: None, client, issuers: Mutex::default() }
    }

    /// Returns the verifier with `local` as the first source of keys.
    #[must_use]
    pub fn with_local_issuers(self, local: Arc<dyn LocalIssuers>) -> Verifier {
        Verifier { local: Some(local), ..self }
    }

    /// Checks the token's signature and validity period, and returns its claims. Waits at most five seconds.
    ///
    /// This sends requests to the URL in the token's `iss` claim, so check first that it is a trusted issuer's.
    pub async fn verify(&self, token: Token<'_>) -> Result<Claims, TokenError> {
        self.keys(&token).await?.check_signature(&token)?;
        token.claims.check_time(self.client.environment.clock.wall_ms())?;
        Ok(token.claims)
    }

    /// Returns the URL and the error of each issuer whose last fetch failed, unless that was over five minutes ago.
    pub fn failures(&self) -> Vec<(String, Arc<str>)> {
        let (now, issuers) = (self.client.environment.clock.elapsed(), self.issuers.lock());
        issuers
            .iter()
            .filter_map(|(url, issuer)| Some((url.clone(), issuer.cached.lock().recent_error(now)?)))
            .collect()
    }

    async fn keys(&self, token: &Token<'_>) -> Result<Arc<KeySet>, TokenError> {
        if let Some(local) = &self.local
            && let Some(keys) = local.keys(&token.claims.issuer).await
        {
            return keys.map(Arc::new);
        }
        let (environment, issuer) = (&self.client.environment, self.issuer(&token.claims.issuer));
        let (cached, now) = (issuer.cached.lock().clone(), environment.clock.elapsed());
        if let Some(keys) = cached.keys_for(token, now, REFRESH_AGE) {
            return Ok(keys);
        }
        if let Ok(guard) = issuer.fetch.clone().try_lock_owned()
            && now >= issuer.cached.lock().next_fetch_at
        {
            // The fetch has its own task, because a caller could otherwise cancel it for everybody by disconnecting.
            let refresh = self.client.clone().refresh(token.claims.issuer.clone(), issuer.clone(), guard);
            environment.tasks.spawn("oidc key fetch", Box::pin(refresh));
        }
        // During an outage, do not make a request wait for a fetch that will probably time out.
        if cached.recent_error(now).is_some()
            && let Some(keys) = cached.keys_for(token, now, AGE_MAX)
        {
            return Ok(keys);
        }
        let is_finished = environment.timeout(FETCH_TIMEOUT, issuer.fetch.lock()).await.is_some();
        let cached = issuer.cached.lock().clone();
        let is_available = is_finished && cached.error.is_none();
        let error = if is_available { TokenError::UnknownKey } else { TokenError::IssuerUnavailable };
        cached.keys_for(token, environment.clock.elapsed(), AGE_MAX).ok_or(error)
    }

    /// Returns an issuer's cache entry. If the cache is full, a new entry replaces the least recently fetched one.
    fn issuer(&self, url: &str) -> Arc<Issuer> {
        let mut issuers = self.issuers.lock();
        if issuers.len() >= ISSUERS_MAX && !issuers.contains_key(url) {
            let oldest = issuers.iter().min_by_key(|(_, issuer)| issuer.cached.lock().next_fetch_at);
            if let Some(oldest) = oldest.map(|(url, _)| url.clone()) {
                issuers.remove(&oldest);
            }
        }
        issuers.entry(url.to_owned()).or_default().clone()
    }
}

impl IssuerClient {
    async fn refresh(self: Arc<Self>, url: String, issuer: Arc<Issuer>, _fetching: OwnedMutexGuard<()>) {
        self.metrics.key_fetches.inc();
        let outcome = self.environment.timeout(FETCH_TIMEOUT, self.fetch_keys(&url)).await;
        let outcome = outcome.unwrap_or_else(|| Err(format!("no response within {FETCH_TIMEOUT:?}")));
        if let Err(error) = &outcome {
            self.metrics.key_fetch_failures.inc();
            tracing::warn!(issuer = %url, %error, "cannot fetch the keys of an OpenID Connect issuer");
        }
        let (now, mut cached) = (self.environment.clock.elapsed(), issuer.cached.lock());
        cached.next_fetch_at = now + FETCH_INTERVAL_MIN;
        cached.error = outcome.as_ref().err().map(|error| error.as_str().into());
        if let Ok(keys) = outcome {
            cached.keys = Some((Arc::new(keys), now));
        }
    }

    async fn fetch_keys(&self, issuer: &str) -> Result<KeySet, String> {
        let url = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
        let document = self.get(&url).await?;
        let discovery: Value = serde_json::from_slice(&document).map_err(|_| format!("{url} is not JSON"))?;
        if discovery["issuer"] != issuer {
            return Err(format!("{url} names another issuer"));
        }
        let keys_url = discovery["jwks_uri"].as_str().ok_or_else(|| format!("{url} has no jwks_uri"))?;
        KeySet::parse(&self.get(keys_url).await?).ok_or_else(|| format!("{keys_url} is not a JSON Web Key Set"))
    }

    async fn get(&self, url: &str) -> Result<Bytes, String> {
        let parsed = url.parse::<Uri>().ok().filter(|url| url.scheme_str() == Some("https"));
        let parsed = parsed.ok_or_else(|| format!("{url:.200} is not an HTTPS URL"))?;
        self.fetcher.get(parsed, DOCUMENT_BYTES_MAX).await.map_err(|error| format!("GET {url:.200}: {error}"))
    }
}
