//! Gives the keys of the cluster's own user pools to the verifiers of tokens: the authorizers of APIs, and STS.

use crate::{Cognito, keys};
use stator_environment::BoxFuture;
use stator_oidc::{KeySet, LocalIssuers, TokenError};

/// The length of a pool's id after its region. At AWS it is 9, so a deleted pool is never mistaken for one there.
pub(crate) const POOL_ID_SUFFIX_LENGTH: usize = 12;

impl LocalIssuers for Cognito {
    fn keys<'a>(&'a self, issuer: &'a str) -> BoxFuture<'a, Option<Result<KeySet, TokenError>>> {
        Box::pin(async move {
            let id = local_pool_id(issuer, self.issuer_url.as_deref())?;
            Some(match self.find(|pools| pools.get(id).cloned()).await {
                Ok(Some(pool)) => {
                    let pool = keys::wait(self, &pool).await.ok();
                    pool.and_then(|pool| KeySet::parse(pool.jwks().as_bytes())).ok_or(TokenError::IssuerUnavailable)
                }
                Ok(None) => Err(TokenError::UnknownKey),
                Err(_) => Err(TokenError::IssuerUnavailable),
            })
        })
    }
}

/// Returns the id of the pool of ours that an issuer's URL names. The pool need not exist.
fn local_pool_id<'a>(issuer: &'a str, issuer_url: Option<&str>) -> Option<&'a str> {
    let (base, id) = issuer.rsplit_once('/')?;
    let region = pool_region(id)?;
    let is_aws = |prefix| base == format!("https://{prefix}cognito-idp.{region}.amazonaws.com");
    (issuer_url == Some(base) || is_aws("") || is_aws("issuer-")).then_some(id)
}

/// Returns the region in `id` if it has the form of our pools' ids.
pub(crate) fn pool_region(id: &str) -> Option<&str> {
    id.rsplit_once('_').filter(|(_, suffix)| suffix.len() == POOL_ID_SUFFIX_LENGTH).map(|(region, _)| region)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_pool_id_needs_our_form_of_id_under_a_known_url() {
        for (issuer, is_local) in [
            ("https://cognito-idp.r.amazonaws.com/r_0123456789ab", true),
            ("https://issuer-cognito-idp.r.amazonaws.com/r_0123456789ab", true),
            ("https://login.example.com/r_0123456789ab", true),
            ("https://cognito-idp.r.amazonaws.com/r_012345678", false),
            ("https://cognito-idp.other.amazonaws.com/r_0123456789ab", false),
            ("https://login.example.com/other/r_0123456789ab", false),
            ("https://example.com/r_0123456789ab", false),
        ] {
            assert_eq!(local_pool_id(issuer, Some("https://login.example.com")).is_some(), is_local, "{issuer}");
        }
    }
}
