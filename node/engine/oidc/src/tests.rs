use crate::{
    Claims, Fetcher, KeySet, Token, TokenError, Verifier,
    verifier::{AGE_MAX, FETCH_INTERVAL_MIN, REFRESH_AGE},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use http::Uri;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair},
};
use serde_json::{Value, json};
use stator_environment::{BoxFuture, Environment};
use stator_testkit::{TestClock, environment, simulate};
use std::{sync::Arc, time::Duration};

const ISSUER: &str = "https://issuer.test";

fn encode(value: &Value) -> String {
    URL_SAFE_NO_PAD.encode(value.to_string())
}

fn claims() -> Value {
    json!({ "iss": ISSUER, "sub": "ada", "exp": 1_u64 << 40 })
}

struct Signer {
    id: &'static str,
    pair: EcdsaKeyPair,
}

impl Signer {
    fn new(id: &'static str) -> Signer {
        let (algorithm, random) = (&ECDSA_P256_SHA256_FIXED_SIGNING, SystemRandom::new());
        let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        Signer { id, pair: EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).unwrap() }
    }

    fn jwk(&self) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        let (x, y) = (URL_SAFE_NO_PAD.encode(x), URL_SAFE_NO_PAD.encode(y));
        json!({ "kty": "EC", "crv": "P-256", "kid": self.id, "x": x, "y": y })
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let signed = format!("{}.{}", encode(header), encode(claims));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature))
    }

    fn token(&self) -> String {
        self.sign(&json!({ "alg": "ES256", "kid": self.id }), &claims())
    }
}

/// An issuer that responds after 100 ms, or never while it is down.
struct FakeIssuer {
    discovery: Value,
    keys: Vec<Value>,
    is_down: bool,
    requests: usize,
}

struct FakeFetcher(Arc<Mutex<FakeIssuer>>);

impl Fetcher for FakeFetcher {
    fn get(&self, url: Uri, _: usize) -> BoxFuture<'_, Result<Bytes, String>> {
        let mut issuer = self.0.lock();
        issuer.requests += 1;
        let body = if url.path() == "/keys" { json!({ "keys": issuer.keys }) } else { issuer.discovery.clone() };
        let delay = if issuer.is_down { Duration::from_secs(3_600) } else { Duration::from_millis(100) };
        Box::pin(async move {
            tokio::time::sleep(delay).await;
            Ok(body.to_string().into())
        })
    }
}

struct Fixture {
    environment: Environment,
    issuer: Arc<Mutex<FakeIssuer>>,
    verifier: Verifier,
}

impl Fixture {
    fn new(signer: &Signer) -> Fixture {
        let discovery = json!({ "issuer": ISSUER, "jwks_uri": format!("{ISSUER}/keys") });
        let issuer = FakeIssuer { discovery, keys: vec![signer.jwk()], is_down: false, requests: 0 };
        let (issuer, environment) = (Arc::new(Mutex::new(issuer)), environment(TestClock::new()));
        let fetcher = Box::new(FakeFetcher(issuer.clone()));
        Fixture { verifier: Verifier::new(environment.clone(), fetcher, &mut Registry::default()), environment, issuer }
    }

    async fn error(&self, token: &str) -> Option<TokenError> {
        self.verifier.verify(Token::parse(token).unwrap()).await.err()
    }

    fn requests(&self) -> usize {
        self.issuer.lock().requests
    }
}

#[test]
fn parse_rejects_unsigned_symmetric_and_malformed_tokens() {
    let signer = Signer::new("a");
    let error = |header: Value, claims: &Value| Token::parse(&signer.sign(&header, claims)).err();
    for algorithm in [json!("none"), json!("HS256"), json!("es256"), json!("ES512"), Value::Null] {
        assert_eq!(error(json!({ "alg": algorithm }), &claims()), Some(TokenError::UnsupportedAlgorithm));
    }
    assert_eq!(error(json!({ "alg": "ES256", "crit": ["b64"] }), &claims()), Some(TokenError::Malformed));
    for name in ["iss", "exp", "nbf", "iat"] {
        let mut claims = claims();
        claims[name] = Value::Null;
        assert_eq!(error(json!({ "alg": "ES256" }), &claims), Some(TokenError::InvalidClaim(name)));
    }
    let token = signer.token();
    for text in [String::new(), "a.b".into(), format!("{token}.AA"), format!("{token}{}", "A".repeat(20_000))] {
        assert_eq!(Token::parse(&text).err(), Some(TokenError::Malformed));
    }
    assert!(Token::parse(&format!("{token}\n")).is_ok());
}

#[test]
fn validity_period_is_extended_by_five_minutes_on_each_side() {
    let claims = json!({ "iss": ISSUER, "sub": "ada", "iat": 900, "nbf": 1_000, "exp": 2_000 });
    let token = Signer::new("a").sign(&json!({ "alg": "ES256" }), &claims);
    let claims: Claims = Token::parse(&token).unwrap().claims;
    let outcomes = [699_999, 700_000, 2_299_999, 2_300_000].map(|now_ms| claims.check_time(now_ms));
    assert_eq!(outcomes, [Err(TokenError::NotYetValid), Ok(()), Ok(()), Err(TokenError::Expired)]);
}

#[test]
fn signature_check_uses_only_the_named_key_with_its_own_algorithm() {
    let (a, b) = (Signer::new("a"), Signer::new("b"));
    let check = |keys: &[Value], token: String| {
        let keys = KeySet::parse(json!({ "keys": keys }).to_string().as_bytes()).unwrap();
        keys.check_signature(&Token::parse(&token).unwrap()).err()
    };
    let both = [a.jwk(), json!({ "kty": "oct", "kid": "b", "k": "AA" }), b.jwk()];
    assert_eq!(check(&both, b.token()), None);
    let forged = b.sign(&json!({ "alg": "ES256", "kid": "a" }), &claims());
    assert_eq!(check(&both, forged), Some(TokenError::InvalidSignature));
    assert_eq!(check(&both, a.sign(&json!({ "alg": "RS256", "kid": "a" }), &claims())), Some(TokenError::UnknownKey));
    let without_id = a.sign(&json!({ "alg": "ES256" }), &claims());
    assert_eq!(check(&both, without_id.clone()), Some(TokenError::UnknownKey));
    assert_eq!(check(&[a.jwk()], without_id), None);
    for (member, value) in [("use", "enc"), ("alg", "ES384")] {
        let mut key = a.jwk();
        key[member] = value.into();
        assert_eq!(check(&[key], a.token()), Some(TokenError::UnknownKey));
    }
}

#[test]
fn concurrent_requests_share_one_fetch_even_if_the_first_is_cancelled() {
    simulate(1, async {
        let signer = Signer::new("a");
        let (fixture, token) = (Fixture::new(&signer), signer.token());
        assert_eq!(fixture.environment.timeout(Duration::from_millis(10), fixture.error(&token)).await, None);
        assert_eq!(tokio::join!(fixture.error(&token), fixture.error(&token)), (None, None));
        assert_eq!((fixture.error(&token).await, fixture.requests()), (None, 2));
    });
}

#[test]
fn unknown_key_id_causes_at_most_one_fetch_per_interval() {
    simulate(1, async {
        let (old, new) = (Signer::new("old"), Signer::new("new"));
        let fixture = Fixture::new(&old);
        assert_eq!(fixture.error(&new.token()).await, Some(TokenError::UnknownKey));
        fixture.issuer.lock().keys = vec![new.jwk()];
        assert_eq!((fixture.error(&new.token()).await, fixture.requests()), (Some(TokenError::UnknownKey), 2));
        fixture.environment.sleep(FETCH_INTERVAL_MIN).await;
        assert_eq!((fixture.error(&new.token()).await, fixture.requests()), (None, 4));
    });
}

#[test]
fn withdrawn_key_is_refused_once_the_cache_is_due_for_refresh() {
    simulate(1, async {
        let signer = Signer::new("a");
        let (fixture, token) = (Fixture::new(&signer), signer.token());
        assert_eq!(fixture.error(&token).await, None);
        fixture.issuer.lock().keys.clear();
        fixture.environment.sleep(REFRESH_AGE).await;
        assert_eq!(fixture.error(&token).await, Some(TokenError::UnknownKey));
    });
}

#[test]
fn withdrawn_key_is_refused_in_the_first_request_long_after_an_outage() {
    simulate(1, async {
        let signer = Signer::new("a");
        let (fixture, token) = (Fixture::new(&signer), signer.token());
        for is_down in [true, false] {
            assert_eq!(fixture.error(&token).await, None);
            fixture.issuer.lock().is_down = is_down;
            fixture.environment.sleep(2 * REFRESH_AGE).await;
        }
        fixture.issuer.lock().keys.clear();
        assert_eq!(fixture.error(&token).await, Some(TokenError::UnknownKey));
    });
}

#[test]
fn cached_keys_survive_an_outage_for_a_bounded_time() {
    simulate(1, async {
        let signer = Signer::new("a");
        let (fixture, token) = (Fixture::new(&signer), signer.token());
        assert_eq!(fixture.error(&token).await, None);
        fixture.issuer.lock().is_down = true;
        fixture.environment.sleep(REFRESH_AGE).await;
        assert_eq!(fixture.error(&token).await, None);
        fixture.environment.sleep(REFRESH_AGE).await;
        let without_waiting = fixture.environment.timeout(Duration::from_millis(1), fixture.error(&token)).await;
        assert_eq!(without_waiting, Some(None));
        fixture.environment.sleep(AGE_MAX).await;
        assert_eq!(fixture.error(&token).await, Some(TokenError::IssuerUnavailable));
        fixture.issuer.lock().is_down = false;
        fixture.environment.sleep(REFRESH_AGE).await;
        assert_eq!(fixture.error(&token).await, None);
    });
}

#[test]
fn discovery_document_with_another_issuer_or_a_plain_http_url_is_refused() {
    simulate(1, async {
        for (member, value) in [("issuer", "https://other.test"), ("jwks_uri", "http://issuer.test/keys")] {
            let signer = Signer::new("a");
            let fixture = Fixture::new(&signer);
            fixture.issuer.lock().discovery[member] = value.into();
            assert_eq!(fixture.error(&signer.token()).await, Some(TokenError::IssuerUnavailable));
            assert_eq!(fixture.requests(), 1);
        }
    });
}

/// A modulus with a leading zero and with padding, and a token that Python's `cryptography` signed with its key.
const RSA_MODULUS: &str = "\
    APYqmVAgesmS7iFL3vVsZOfkhMD7qTSZWwH2TgGjixi0ehuhDTvTUbvouO8w13Cid9NGlXxM0eKZDVS-JMjqygTj_3qkiPJQFBkhRUCxn-195VzO\
    aiVeP2fTCgQrrrfzx8_eOkpaPzPgl3NvA0m5dedhqit1WqS6iXns46byAlXDcY-h0pBpUwj5ghZGGhZ5xIUp5ypGM_vUb-ABK9KQSWvs6YkyLpY-\
    JpCR1tdUzTV6x2OtyqS7RwgCb5SZ8rUAicwxPqOSahPZt6L44dwQQ2VUjDJyDbwtlCKudxO3uoj626FIUXdQG864sa4CcMbVUlsCSQcP6oX4aDT6\
    XzIIras=";
const RSA_TOKEN: &str = "\
    eyJhbGciOiAiUlMyNTYiLCAia2lkIjogInIifQ.eyJpc3MiOiAiaSIsICJleHAiOiAxfQ.Jx7fNQgNwaDnpeg-E8yC0ZBVQMzUCr4IPutB9HeWXX\
    1fN-YIfWcCZpAvd2JGIUWtUub8LUOUwQwUlRhBrT7gSHCuiKtn70Zj0EV0bQKW8Ya0V59CUgud_s8QzQhuxRzBqG4NpEtCRkOmv-tnIFYZ5U-fro\
    gWCLVkuMFtPvuINWM58G-h3g9XLz76YpFVK3t-F5NDL8l1uXsHYMY916SBVRhOGurVcdv6XNfqUK1t9IPpPplmueFMupSlB9lsq9-_1niq6TohEP\
    tTsbQ5afSmaHr-2f02TmgpNdp-HpP16Lyl6usbX6doW4lbyYeKURaWI5hOGXigab35UJLgbtfhuQ";

#[test]
fn signature_check_accepts_rsa_beside_ec_with_padded_keys_a_leading_zero_and_a_final_newline() {
    let signer = Signer::new("a");
    let mut padded = signer.jwk();
    padded["x"] = format!("{}=", padded["x"].as_str().unwrap()).into();
    let keys = json!({ "keys": [{ "kid": 1 }, padded, { "kty": "RSA", "kid": "r", "n": RSA_MODULUS, "e": "AQAB" }] });
    let keys = KeySet::parse(keys.to_string().as_bytes()).unwrap();
    let check = |token: String| keys.check_signature(&Token::parse(&token).unwrap());
    for token in [RSA_TOKEN, &signer.token()] {
        assert_eq!(check(format!("{token}\n")), Ok(()));
        let other_claims = encode(&json!({ "iss": ISSUER, "sub": "eve", "exp": 1 }));
        let forged = token.replace(token.split('.').nth(1).unwrap(), &other_claims);
        assert_eq!(check(forged), Err(TokenError::InvalidSignature));
    }
}

#[test]
fn signature_check_leaves_the_time_and_the_audience_to_its_callers() {
    let signer = Signer::new("a");
    let keys = KeySet::parse(json!({ "keys": [signer.jwk()] }).to_string().as_bytes()).unwrap();
    let header = json!({ "alg": "ES256", "version": 2 });
    let token = signer.sign(&header, &json!({ "iss": ISSUER, "aud": ["a", "b"], "exp": 1.5 }));
    let token = Token::parse(&token).unwrap();
    assert_eq!(keys.check_signature(&token), Ok(()));
    assert_eq!([301_499, 301_500].map(|now_ms| token.claims.check_time(now_ms)), [Ok(()), Err(TokenError::Expired)]);
}
