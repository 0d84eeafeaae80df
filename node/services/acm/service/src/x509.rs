//! Parses and checks certificates and their keys. No error message quotes its input.

use crate::state::{Certificate, Issued};
use rustls::sign::CertifiedKey;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use stator_catalog::Secret;
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, public_key::PublicKey,
    time::ASN1Time,
};

/// The most bytes of DER in a certificate and its issuers.
const CHAIN_BYTES_MAX: usize = 32 << 10;
const UNSUPPORTED_KEY: &str =
    "The private key is not supported. Use an unencrypted PEM key: RSA with 2048, 3072 or 4096 bits, P-256 or P-384.";

/// Returns a certificate in the form that rustls serves, even if it has expired, or `None` if it is not issued yet.
/// This parses the private key, so cache the result by the certificate's ARN and revision.
pub fn certified_key(certificate: &Certificate) -> Option<CertifiedKey> {
    // `inspect` has loaded every stored certificate in the same way.
    load(certificate.issued.as_ref()?).ok()
}

fn load(issued: &Issued) -> Result<CertifiedKey, String> {
    let chain = issued.chain.iter().cloned().map(CertificateDer::from).collect();
    let key = PrivateKeyDer::try_from(issued.private_key.0.clone()).map_err(|_| UNSUPPORTED_KEY)?;
    CertifiedKey::from_der(chain, key, &stator_gateway::provider()).map_err(|error| match error {
        rustls::Error::InconsistentKeys(_) => "The private key does not match the certificate's public key.".to_owned(),
        rustls::Error::InvalidCertificate(reason) => format!("The certificate is not valid X.509 version 3: {reason}."),
        _ => UNSUPPORTED_KEY.to_owned(),
    })
}

/// Returns the DER of the certificates in `pem`, at least one. Other sections, such as keys, are dropped.
pub(crate) fn parse_chain(pem: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    let chain: Option<Vec<_>> = CertificateDer::pem_slice_iter(pem).map(|der| Some(der.ok()?.to_vec())).collect();
    chain.filter(|chain| !chain.is_empty()).ok_or_else(|| "A certificate is not in PEM format.".to_owned())
}

/// Returns the DER of the first private key in `pem`.
pub(crate) fn parse_key(pem: &[u8]) -> Result<Secret<Vec<u8>>, String> {
    Ok(Secret(PrivateKeyDer::from_pem_slice(pem).map_err(|_| UNSUPPORTED_KEY)?.secret_der().to_vec()))
}

/// Checks that the first certificate of `chain` has not expired and can be served with `private_key`, and returns its
/// DNS names and its stored form. Clients verify the signatures.
pub(crate) fn inspect(
    chain: &[Vec<u8>],
    private_key: Secret<Vec<u8>>,
    now_ms: u64,
) -> Result<(Vec<String>, Issued), String> {
    if chain.iter().map(Vec::len).sum::<usize>() > CHAIN_BYTES_MAX {
        return Err(format!("A certificate and its chain can have at most {CHAIN_BYTES_MAX} bytes in DER."));
    }
    let parsed: Option<Vec<_>> = chain.iter().map(|der| Some(parse_x509_certificate(der).ok()?.1)).collect();
    let leaf = parsed.as_ref().and_then(|all| all.first()).ok_or("A certificate is not valid X.509.")?;
    let key_algorithm = match leaf.public_key().parsed() {
        Ok(PublicKey::RSA(key)) if [2048, 3072, 4096].contains(&key.key_size()) => format!("RSA_{}", key.key_size()),
        Ok(PublicKey::EC(point)) if point.key_size() == 256 => "EC_prime256v1".to_owned(),
        Ok(PublicKey::EC(point)) if point.key_size() == 384 => "EC_secp384r1".to_owned(),
        _ => return Err(UNSUPPORTED_KEY.to_owned()),
    };
    let milliseconds = |time: ASN1Time| u64::try_from(time.timestamp()).unwrap_or(0).saturating_mul(1_000);
    let issued = Issued {
        chain: chain.to_vec(),
        private_key,
        stored_ms: now_ms,
        not_before_ms: milliseconds(leaf.validity().not_before),
        not_after_ms: milliseconds(leaf.validity().not_after),
        serial: leaf.raw_serial_as_string(),
        subject: leaf.subject().to_string(),
        issuer: leaf.issuer().to_string(),
        key_algorithm,
    };
    load(&issued)?;
    if issued.not_after_ms <= now_ms {
        return Err("The certificate has expired.".to_owned());
    }
    let names = dns_names(leaf);
    if names.is_empty() {
        return Err("The certificate has no domain name. Add one as a subject alternative name.".to_owned());
    }
    Ok((names, issued))
}

/// Returns the subject alternative names, starting with the common name. Without any, the common name counts alone.
fn dns_names(leaf: &X509Certificate<'_>) -> Vec<String> {
    let common = leaf.subject().iter_common_name().find_map(|name| name.as_str().ok()).map(str::to_ascii_lowercase);
    let mut names = Vec::new();
    if let Ok(Some(extension)) = leaf.subject_alternative_name() {
        for name in &extension.value.general_names {
            if let GeneralName::DNSName(name) = name {
                names.push(name.to_ascii_lowercase());
            }
        }
    }
    names.sort_by_key(|name| Some(name) != common.as_ref());
    if names.is_empty() {
        names.extend(common);
    }
    names.retain(|name| crate::api::is_domain_name(name));
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    fn self_signed() -> (Vec<Vec<u8>>, Secret<Vec<u8>>) {
        let new = rcgen::generate_simple_self_signed(["Example.com".to_owned(), "*.example.com".to_owned()]).unwrap();
        let bundle = new.cert.pem() + &new.signing_key.serialize_pem();
        (parse_chain(bundle.as_bytes()).unwrap(), parse_key(bundle.as_bytes()).unwrap())
    }

    #[test]
    fn inspect_with_matching_key_returns_a_servable_certificate() {
        let (chain, key) = self_signed();
        let (names, issued) = inspect(&chain, key, 1).unwrap();
        assert_eq!(names, ["example.com", "*.example.com"]);
        assert!(format!("{issued:?}").contains("private_key: Secret,"));
        assert_eq!(certified_key(&Certificate { issued: Some(issued), ..Default::default() }).unwrap().cert.len(), 1);
    }

    #[test]
    fn inspect_rejects_other_key_expiry_and_truncation() {
        let (chain, key) = self_signed();
        assert!(inspect(&chain, self_signed().1, 1).unwrap_err().contains("does not match"));
        assert!(inspect(&chain, key.clone(), u64::MAX).unwrap_err().contains("expired"));
        for length in 0..chain[0].len() {
            assert!(inspect(&[chain[0][..length].to_vec()], key.clone(), 1).is_err());
        }
    }
}
