//! Checks custom domains against the certificates and distributions, which are in other sections of the catalog.

use stator_acm_service::state::{Certificates, Status};
use stator_api_gateway_model::state::{Apis, ControlError, Write};
use stator_catalog::Catalog;
use stator_cloudfront_model::state::Distributions;

/// Fails unless each certificate that `writes` newly assign is issued and covers its domain. Unchanged ones are not
/// checked, so that mappings can still change after a certificate has expired. Also fails if a domain is an alias.
pub(super) fn check_certificates(writes: &[Write], catalog: &Catalog, now_ms: u64) -> Result<(), ControlError> {
    for write in writes {
        let Write::Domain { name, value: Some(domain) } = write else { continue };
        if let Some(distribution) = catalog.section::<Distributions>().with_alias(name) {
            let message = format!("{name} is an alias of the distribution {}. Remove it there.", distribution.id);
            return Err(ControlError::BadRequest(message));
        }
        let arn = &domain.certificate_arn;
        if catalog.section::<Apis>().domain(name).is_some_and(|old| old.certificate_arn == *arn) {
            continue;
        }
        let problem = match catalog.section::<Certificates>().get(arn) {
            None => "does not exist",
            Some(certificate) if certificate.status(now_ms) != Status::Issued => "does not have the status ISSUED",
            Some(certificate) if !certificate.covers(name) => "does not cover the domain name",
            Some(_) => continue,
        };
        return Err(ControlError::BadRequest(format!(
            "The certificate {arn:.200} {problem}. Specify an issued ACM certificate for {name}."
        )));
    }
    Ok(())
}
