//! One certificate, and the schedule of its orders. Times are in milliseconds since 1970.

use serde::{Deserialize, Serialize};
use stator_backoff::Backoff;
use stator_catalog::Secret;
use std::collections::BTreeMap;

const HOUR_MS: u64 = 3_600_000;
/// The delays after failures, which keep within Let's Encrypt's five failed validations an hour.
const BACKOFF: Backoff = Backoff::from_millis(120_000, 6 * HOUR_MS);
/// The longest `Retry-After` that is obeyed, which is the longest period of Let's Encrypt's rate limits.
const RETRY_AFTER_MS_MAX: u64 = 7 * 24 * HOUR_MS;
/// The time after which AWS stops validating a certificate that was never issued.
const VALIDATION_TIMEOUT_MS: u64 = 72 * HOUR_MS;
const ERROR_CHARS_MAX: usize = 500;

/// An imported or requested certificate. A reimport or renewal keeps its ARN.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Certificate {
    pub arn: String,
    /// Increases with every change except to the tags. It is a time, so that `stator recover` causes no reuse.
    pub revision: u64,
    pub created_ms: u64,
    /// The DNS names in lowercase, starting with ACM's `DomainName`. A wildcard starts with `*.`.
    pub names: Vec<String>,
    pub tags: BTreeMap<String, String>,
    /// `None` until the first order of a requested certificate succeeds.
    pub issued: Option<Issued>,
    /// `None` for an imported certificate.
    pub acme: Option<Acme>,
}

/// An X.509 certificate with its private key. The strings have the forms of DescribeCertificate.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Issued {
    /// The certificate followed by its issuers, in DER.
    pub chain: Vec<Vec<u8>>,
    /// In PKCS #1, PKCS #8 or SEC 1 DER.
    pub private_key: Secret<Vec<u8>>,
    /// The time of the import or download.
    pub stored_ms: u64,
    pub not_before_ms: u64,
    pub not_after_ms: u64,
    pub serial: String,
    pub subject: String,
    pub issuer: String,
    pub key_algorithm: String,
}

/// The state of a requested certificate.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Acme {
    pub idempotency_token: Option<String>,
    /// The request's `ValidationMethod`. It is only reported back, so that Terraform sees no drift.
    pub validation_method: String,
    /// The time of the next attempt, or `None` if only RenewCertificate starts one.
    pub due_ms: Option<u64>,
    /// The number of consecutive failed attempts.
    pub failures: u32,
    /// The reason why the last attempt failed.
    pub error: Option<String>,
    pub order: Option<Order>,
    pub is_renewed: bool,
}

/// An unfinished order, with everything that another leader needs to finish it.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub struct Order {
    /// The URL of the directory in which the order was placed.
    pub directory: String,
    pub url: String,
    /// The new certificate's key, in PKCS #8 DER.
    pub private_key: Secret<Vec<u8>>,
    /// The key authorizations of the http-01 challenges, by token.
    pub challenges: BTreeMap<String, String>,
}

/// ACM's `CertificateStatus`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Status {
    PendingValidation,
    ValidationTimedOut,
    Issued,
    Expired,
}

impl Certificate {
    /// Returns the first of the certificate's names.
    pub fn domain_name(&self) -> &str {
        self.names.first().map_or("", String::as_str)
    }

    /// Returns whether one of the names matches `domain`, ignoring case. A wildcard matches exactly one label
    /// (RFC 9525), and a wildcard domain needs the same wildcard. The certificate need not be issued yet.
    pub fn covers(&self, domain: &str) -> bool {
        let parent = domain.split_once('.').filter(|(label, _)| !label.is_empty()).map(|(_, parent)| parent);
        self.names.iter().any(|name| match name.strip_prefix("*.") {
            Some(suffix) => parent.is_some_and(|parent| parent.eq_ignore_ascii_case(suffix)),
            None => name.eq_ignore_ascii_case(domain),
        })
    }

    pub fn status(&self, now_ms: u64) -> Status {
        match &self.issued {
            Some(issued) if now_ms > issued.not_after_ms => Status::Expired,
            Some(_) => Status::Issued,
            None if self.due_ms().is_some() => Status::PendingValidation,
            None => Status::ValidationTimedOut,
        }
    }

    /// Returns the time of the next attempt to order the certificate, if one is planned.
    pub fn due_ms(&self) -> Option<u64> {
        self.acme.as_ref()?.due_ms
    }

    /// Like [`due_ms`](Self::due_ms), but ignores a retry that is further away than any backoff. A clock that was ahead
    /// has planned such a retry, and the certificate could expire before it.
    pub fn next_attempt_ms(&self, now_ms: u64) -> Option<u64> {
        let due_ms = self.due_ms()?;
        let is_plausible = due_ms <= now_ms + RETRY_AFTER_MS_MAX + HOUR_MS;
        Some(if is_plausible { due_ms } else { self.issued.as_ref().map_or(0, Issued::renewal_ms) })
    }

    /// Stores the result of an order, and plans its renewal.
    pub fn record_success(&mut self, issued: Issued) {
        let Some(acme) = &mut self.acme else { return };
        acme.reset(Some(issued.renewal_ms()));
        acme.is_renewed = self.issued.replace(issued).is_some();
    }

    /// Plans the next attempt, no earlier than the certificate authority's `retry_at_ms`.
    pub fn record_failure(&mut self, error: &str, now_ms: u64, retry_at_ms: u64) {
        let Some(acme) = &mut self.acme else { return };
        let backoff_ms = BACKOFF.delay(acme.failures).as_millis() as u64;
        let continues = self.issued.is_some() || now_ms.saturating_sub(self.created_ms) < VALIDATION_TIMEOUT_MS;
        acme.due_ms = continues.then_some(retry_at_ms.clamp(now_ms + backoff_ms, now_ms + RETRY_AFTER_MS_MAX));
        acme.failures = acme.failures.saturating_add(1);
        // The text can quote any web server's response, and is printed in terminals.
        acme.error = Some(error.replace(char::is_control, " ").chars().take(ERROR_CHARS_MAX).collect());
    }

    /// Returns the certificate without the progress of its attempts, so that an attempt causes no new backup.
    pub fn for_backup(&self) -> Certificate {
        let mut copy = Certificate { revision: 0, ..self.clone() };
        if let Some(acme) = &mut copy.acme {
            acme.reset(self.due_ms().map(|_| self.issued.as_ref().map_or(0, Issued::renewal_ms)));
        }
        copy
    }
}

impl Issued {
    /// Returns the time at two thirds of the lifetime. A backdated certificate is kept for at least half of its
    /// remaining time, so that it is not renewed in a loop.
    pub fn renewal_ms(&self) -> u64 {
        let third_ms = self.not_after_ms.saturating_sub(self.not_before_ms) / 3;
        (self.not_after_ms - third_ms).max(self.stored_ms.midpoint(self.not_after_ms))
    }
}

impl Acme {
    pub(crate) fn reset(&mut self, due_ms: Option<u64>) {
        (self.due_ms, self.failures, self.error, self.order) = (due_ms, 0, None, None);
    }
}
