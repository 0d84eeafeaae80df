use super::*;
use stator_api_gateway_model::state::{ApiChange, Domain, Write};
use stator_catalog::testing;

const DAY_MS: u64 = 86_400_000;

fn requested(name: &str) -> Certificate {
    let acme = Acme { idempotency_token: Some("token".into()), due_ms: Some(0), ..Acme::default() };
    Certificate { arn: "a".into(), revision: 1, names: vec![name.into()], acme: Some(acme), ..Certificate::default() }
}

fn catalog_with(certificate: Certificate) -> Catalog {
    let mut catalog = testing::cluster(1);
    testing::step_at(&mut catalog, CertificateChange::Create(certificate.into()), 1).unwrap();
    catalog
}

#[test]
fn covers_with_wildcard_matches_exactly_one_label() {
    let wildcard = requested("*.example.com");
    assert!(wildcard.covers("A.Example.com") && wildcard.covers("*.example.com"));
    for domain in ["example.com", ".example.com", "a.b.example.com", "aexample.com", ""] {
        assert!(!wildcard.covers(domain), "{domain}");
    }
    assert!(!requested("a.example.com").covers("*.example.com"));
}

#[test]
fn certificate_in_use_cannot_be_deleted_or_lose_its_name() {
    let (mut catalog, name) = (catalog_with(requested("example.com")), "example.com".to_owned());
    let domain = Domain { name: name.clone(), certificate_arn: "a".into(), ..Domain::default() };
    let writes = vec![Write::Domain { name: name.clone(), value: Some(domain.into()) }];
    testing::step_at(&mut catalog, ApiChange { expected_revision: None, uses_reserve: false, writes }, 2).unwrap();
    let revision = catalog.section::<Certificates>().get("a").unwrap().revision;
    let replace = CertificateChange::Replace(Certificate { revision, ..requested("example.org") }.into());
    assert_eq!(changed(&catalog, replace, 3), Err(CertificateRefusal::DomainNotCovered(name.clone())));
    let delete = CertificateChange::Delete { arn: "a".into() };
    assert_eq!(changed(&catalog, delete, 3), Err(CertificateRefusal::InUse(name)));
}

#[test]
fn stale_replace_and_repeated_request_are_refused() {
    let catalog = catalog_with(requested("example.com"));
    let replace = CertificateChange::Replace(Certificate { revision: 0, ..requested("example.com") }.into());
    assert_eq!(changed(&catalog, replace, 2), Err(CertificateRefusal::Conflict));
    let create = CertificateChange::Create(Certificate { arn: "b".into(), ..requested("example.com") }.into());
    assert_eq!(changed(&catalog, create, 2), Err(CertificateRefusal::Repeated("a".into())));
}

#[test]
fn failing_request_is_tried_five_times_in_the_first_hour_and_times_out() {
    let (mut certificate, mut minutes) = (requested("example.com"), Vec::new());
    while let Some(now_ms) = certificate.due_ms() {
        minutes.push(now_ms / 60_000);
        certificate.record_failure("refused", now_ms, 0);
    }
    assert_eq!(minutes[..6], [0, 2, 6, 14, 30, 62]);
    assert_eq!(certificate.status(0), Status::ValidationTimedOut);
}

#[test]
fn failed_renewal_keeps_the_certificate_and_obeys_retry_after() {
    let mut certificate = requested("example.com");
    certificate.record_success(Issued { not_after_ms: 90 * DAY_MS, ..Issued::default() });
    assert_eq!(certificate.due_ms(), Some(60 * DAY_MS));
    let backup = certificate.for_backup();
    certificate.record_failure("rate limited", 60 * DAY_MS, 62 * DAY_MS);
    assert_eq!((certificate.status(61 * DAY_MS), certificate.due_ms()), (Status::Issued, Some(62 * DAY_MS)));
    assert_eq!(certificate.for_backup(), backup);
}

#[test]
fn renewal_that_failed_under_a_wrong_clock_is_on_time_after_the_correction() {
    let mut certificate = requested("example.com");
    certificate.record_success(Issued { not_after_ms: 90 * DAY_MS, ..Issued::default() });
    certificate.record_failure("expired", 1_000 * DAY_MS, 0);
    assert_eq!(certificate.next_attempt_ms(1_000 * DAY_MS), certificate.due_ms());
    assert_eq!(certificate.next_attempt_ms(DAY_MS), Some(60 * DAY_MS));
}

#[test]
fn domain_that_was_checked_before_its_certificate_was_deleted_is_refused() {
    let mut catalog = catalog_with(requested("example.com"));
    let expected_revision = Some(catalog.section::<Apis>().revision());
    testing::step_at(&mut catalog, CertificateChange::Delete { arn: "a".into() }, 2).unwrap();
    let domain = Domain { certificate_arn: "a".into(), ..Domain::default() };
    let writes = vec![Write::Domain { name: "example.com".into(), value: Some(domain.into()) }];
    assert!(testing::step_at(&mut catalog, ApiChange { expected_revision, uses_reserve: false, writes }, 3).is_err());
}
