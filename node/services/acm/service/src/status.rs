//! The lines about certificates in `stator status`.

use crate::state::{Certificate, Certificates, Status, domains_using};
use stator_catalog::Catalog;

/// Returns the problems of the certificates that custom domains use.
pub fn warnings(catalog: &Catalog, now_ms: u64) -> Vec<String> {
    problems(catalog, now_ms, true)
}

/// Returns the problems of unused certificates, which do not degrade the cluster.
pub fn notices(catalog: &Catalog, now_ms: u64) -> Vec<String> {
    problems(catalog, now_ms, false)
}

fn problems(catalog: &Catalog, now_ms: u64, in_use: bool) -> Vec<String> {
    let all = catalog.section::<Certificates>().iter();
    let selected = all.filter(|one| domains_using(catalog, &one.arn).next().is_some() == in_use);
    selected.filter_map(|one| problem(one, now_ms)).collect()
}

fn problem(certificate: &Certificate, now_ms: u64) -> Option<String> {
    let error = certificate.acme.as_ref().and_then(|acme| acme.error.as_deref());
    let problem = match (certificate.status(now_ms), error) {
        (Status::Expired, None) => "has expired: renew, reimport or delete it".to_owned(),
        (Status::Expired, Some(error)) => format!("has expired and cannot be renewed: {error}"),
        (Status::Issued, Some(error)) => format!("cannot be renewed: {error}"),
        (_, Some(error)) => format!("cannot be issued: {error}"),
        (_, None) => return None,
    };
    let domain = certificate.domain_name();
    Some(format!("the certificate for {domain} {problem}. docs/services/custom-domains.md#certificates"))
}
