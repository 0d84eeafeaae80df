use super::*;
use crate::{JoinSecret, TransportError, join};

/// Builds a join request that makes the test server return `ca` as the cluster's CA certificate.
fn request(zone: &str, ca: &CertificateAuthority) -> JoinRequest {
    JoinRequest { zone: zone.to_owned(), version: ca.certificate_pem().to_owned(), ..JoinRequest::default() }
}

fn secret(token: &str, ca: &CertificateAuthority) -> JoinSecret {
    JoinSecret::new(token.to_owned(), ca.fingerprint())
}

async fn ask(address: &str, secret: &JoinSecret, request: JoinRequest) -> Result<JoinReply, TransportError> {
    join(&Environment::system(), address, secret, request, LONG_TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn join_secret_authenticates_both_node_and_cluster() {
    let (one, other) = (Spec::node(1).start().await, authority());
    let right = secret("open sesame", &AUTHORITY);
    let reply = ask(&one.address, &right, request("a", &AUTHORITY)).await.expect("the join should succeed");
    assert_eq!(reply.node_id, 7);

    let check_wrong = async |secret: &JoinSecret, ca: &CertificateAuthority, expected: &str| match ask(
        &one.address,
        secret,
        request("a", ca),
    )
    .await
    {
        Err(TransportError::SecretWrong { reason, .. }) => assert!(reason.contains(expected), "{reason}"),
        other => panic!("expected an error containing {expected}, got {other:?}"),
    };
    check_wrong(&secret("guess", &AUTHORITY), &AUTHORITY, "not (or no longer) valid").await;
    check_wrong(&secret("", &AUTHORITY), &AUTHORITY, "not (or no longer) valid").await;
    check_wrong(&secret("open sesame", &other), &AUTHORITY, "another cluster than the secret").await;
    check_wrong(&right, &other, "CA certificate that does not match the secret").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_error_distinguishes_permanent_from_retryable_failures() {
    let (one, right) = (Spec::node(1).start().await, secret("open sesame", &AUTHORITY));
    let join_zone = async |zone: &str| ask(&one.address, &right, request(zone, &AUTHORITY)).await;
    assert!(matches!(join_zone("full").await, Err(TransportError::JoinRefused { .. })));
    assert!(matches!(join_zone("busy").await, Err(TransportError::JoinUnreachable { .. })));
}

#[test]
fn join_secret_round_trips_as_text_and_malformed_text_is_rejected() {
    let secret = secret("a.b", &AUTHORITY);
    let text = secret.reveal();
    assert_eq!(format!(" {text}\n").parse::<JoinSecret>().expect("the printed secret should parse"), secret);
    assert!(!format!("{secret:?}").contains("a.b"));
    let short = &text[..text.len() - 1];
    for damaged in ["", "token", ".", "token.", short, &text[3..]] {
        assert!(damaged.parse::<JoinSecret>().is_err(), "{damaged}");
    }
}
