//! The responses of the read operations.

use crate::{
    api::{REQUESTED_KEY_ALGORITHM, generated::*},
    state::{Acme, Certificate, Certificates, Status, domains_using},
};
use base64::{Engine, engine::general_purpose::STANDARD};
use stator_aws::{
    ErrorResponse,
    arn::Arn,
    model::Timestamp,
    pagination::{self, OffsetPage},
};
use stator_catalog::Catalog;
use stator_cloudfront_model::state::{Distributions, distribution_arn};

const PAGE_ITEMS_MAX: usize = 1_000;
const SUMMARY_NAMES_MAX: usize = 100;
/// The bytes that base64 encodes in one PEM line of 64 characters.
const PEM_LINE_BYTES: usize = 48;

/// Answers DescribeCertificate. The reasons for failures are the certificate authority's text instead of AWS's codes.
pub fn describe(certificate: &Certificate, catalog: &Catalog, region: &str, now_ms: u64) -> CertificateDetail {
    let (issued, acme) = (certificate.issued.as_ref(), certificate.acme.as_ref());
    let summary = summary(certificate, catalog, now_ms);
    let domain_arn = |name: &str| format!("arn:aws:apigateway:{region}::/domainnames/{name}");
    let distributions = catalog.section::<Distributions>();
    let account = Arn::parse(&certificate.arn).map_or("", |arn| arn.account_id);
    let domains = domains_using(catalog, &certificate.arn).filter(|name| distributions.with_alias(name).is_none());
    let distribution_arns =
        distributions.using_certificate(&certificate.arn).map(|one| distribution_arn(account, &one.id));
    let validation_status = match certificate.status(now_ms) {
        Status::PendingValidation => "PENDING_VALIDATION",
        Status::ValidationTimedOut => "FAILED",
        Status::Issued | Status::Expired => "SUCCESS",
    };
    let logging = if acme.is_some() { "ENABLED" } else { "DISABLED" };
    CertificateDetail {
        certificate_arn: summary.certificate_arn,
        created_at: summary.created_at,
        domain_name: summary.domain_name,
        domain_validation_options: acme.map(|acme| validations(certificate, acme, validation_status)),
        failure_reason: acme.filter(|_| issued.is_none()).and_then(|acme| acme.error.clone()),
        imported_at: summary.imported_at,
        in_use_by: Some(domains.map(domain_arn).chain(distribution_arns).collect()),
        issued_at: summary.issued_at,
        issuer: issued.map(|issued| issued.issuer.clone()),
        key_algorithm: summary.key_algorithm,
        not_after: summary.not_after,
        not_before: summary.not_before,
        options: Some(CertificateOptions {
            certificate_transparency_logging_preference: Some(logging.to_owned()),
            export: Some("DISABLED".to_owned()),
        }),
        renewal_eligibility: summary.renewal_eligibility,
        renewal_summary: renewal(certificate, now_ms),
        serial: issued.map(|issued| issued.serial.clone()),
        status: summary.status,
        subject: issued.map(|issued| issued.subject.clone()),
        subject_alternative_names: Some(certificate.names.clone()),
        r#type: summary.r#type,
    }
}

fn validations(certificate: &Certificate, acme: &Acme, status: &str) -> Vec<DomainValidation> {
    let validation = |name: &String| DomainValidation {
        domain_name: name.clone(),
        validation_method: Some(acme.validation_method.clone()),
        validation_status: Some(status.to_owned()),
    };
    certificate.names.iter().map(validation).collect()
}

fn renewal(certificate: &Certificate, now_ms: u64) -> Option<RenewalSummary> {
    let (issued, acme) = (certificate.issued.as_ref()?, certificate.acme.as_ref()?);
    let status = match acme.due_ms {
        Some(due_ms) if due_ms <= now_ms => "PENDING_VALIDATION",
        _ if acme.error.is_some() => "FAILED",
        _ if acme.is_renewed => "SUCCESS",
        _ => return None,
    };
    Some(RenewalSummary {
        domain_validation_options: validations(certificate, acme, status),
        renewal_status: status.to_owned(),
        renewal_status_reason: acme.error.clone(),
        updated_at: Timestamp(certificate.revision.max(issued.stored_ms)),
    })
}

fn summary(certificate: &Certificate, catalog: &Catalog, now_ms: u64) -> CertificateSummary {
    let (issued, is_imported) = (certificate.issued.as_ref(), certificate.acme.is_none());
    let stored_at = issued.map(|issued| Timestamp(issued.stored_ms));
    let is_eligible = issued.is_some() && certificate.due_ms().is_some();
    let text = |text: &str| Some(text.to_owned());
    CertificateSummary {
        certificate_arn: text(&certificate.arn),
        created_at: Some(Timestamp(certificate.created_ms)),
        domain_name: text(certificate.domain_name()),
        has_additional_subject_alternative_names: Some(certificate.names.len() > SUMMARY_NAMES_MAX),
        imported_at: stored_at.filter(|_| is_imported),
        in_use: Some(
            domains_using(catalog, &certificate.arn).next().is_some()
                || catalog.section::<Distributions>().using_certificate(&certificate.arn).next().is_some(),
        ),
        issued_at: stored_at.filter(|_| !is_imported),
        key_algorithm: text(issued.map_or(REQUESTED_KEY_ALGORITHM, |issued| issued.key_algorithm.as_str())),
        not_after: issued.map(|issued| Timestamp(issued.not_after_ms)),
        not_before: issued.map(|issued| Timestamp(issued.not_before_ms)),
        renewal_eligibility: text(if is_eligible { "ELIGIBLE" } else { "INELIGIBLE" }),
        status: text(match certificate.status(now_ms) {
            Status::PendingValidation => "PENDING_VALIDATION",
            Status::ValidationTimedOut => "VALIDATION_TIMED_OUT",
            Status::Issued => "ISSUED",
            Status::Expired => "EXPIRED",
        }),
        subject_alternative_name_summaries: Some(certificate.names.iter().take(SUMMARY_NAMES_MAX).cloned().collect()),
        r#type: text(if is_imported { "IMPORTED" } else { "AMAZON_ISSUED" }),
    }
}

/// Answers ListCertificates. Without `keyTypes` it lists all types, because AWS's default of RSA would hide every
/// requested certificate. Fails with `InvalidArgsException` for a malformed token.
pub fn list(
    input: ListCertificatesRequest,
    catalog: &Catalog,
    now_ms: u64,
) -> Result<ListCertificatesResponse, ErrorResponse> {
    let page = OffsetPage::new(input.next_token.as_deref(), pagination::limit(input.max_items, PAGE_ITEMS_MAX));
    let page = page.ok_or_else(|| errors::INVALID_ARGS.response("The NextToken is invalid."))?;
    let statuses = input.certificate_statuses.unwrap_or_default();
    let key_types = input.includes.and_then(|filters| filters.key_types).unwrap_or_default();
    let passes = |filter: &[String], value: &Option<String>| {
        filter.is_empty() || value.as_ref().is_some_and(|value| filter.contains(value))
    };
    let mut all: Vec<_> = catalog.section::<Certificates>().iter().map(|one| summary(one, catalog, now_ms)).collect();
    all.retain(|one| passes(&statuses, &one.status) && passes(&key_types, &one.key_algorithm));
    all.sort_by_key(|one| one.created_at);
    if input.sort_order.as_deref() == Some("DESCENDING") {
        all.reverse();
    }
    let (listed, next_token) = page.select(all);
    Ok(ListCertificatesResponse { certificate_summary_list: Some(listed), next_token })
}

/// Answers GetCertificate. Fails with `RequestInProgressException` until the certificate is issued.
pub fn get(certificate: &Certificate) -> Result<GetCertificateResponse, ErrorResponse> {
    let pending = || errors::REQUEST_IN_PROGRESS.response("The certificate has not been issued yet.");
    let mut chain = certificate.issued.as_ref().ok_or_else(pending)?.chain.iter().map(|der| {
        let lines: Vec<String> = der.chunks(PEM_LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
        format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", lines.join("\n"))
    });
    let certificate = chain.next();
    let issuers: String = chain.collect();
    Ok(GetCertificateResponse { certificate, certificate_chain: (!issuers.is_empty()).then_some(issuers) })
}
