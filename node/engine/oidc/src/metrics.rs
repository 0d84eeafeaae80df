//! The metrics of the key cache.

use prometheus_client::metrics::counter::Counter;

stator_environment::metrics! {
    pub(crate) struct Metrics in "stator_oidc" {
        pub key_fetches: Counter => "Attempts to fetch the keys of an OpenID Connect issuer",
        pub key_fetch_failures: Counter => "Failed attempts to fetch the keys of an OpenID Connect issuer",
    }
}
