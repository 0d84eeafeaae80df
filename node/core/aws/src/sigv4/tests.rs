//! Tests SigV4 verification with AWS's published test vectors, requests signed by botocore and by aws-sigv4, and
//! invalid requests.

mod cached;

use super::*;
use proptest::prelude::*;
use stator_signer::{Signer, SigningError};
use std::cell::Cell;

const SECRET: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
/// The time at which the test vectors were signed: 20261124T093015Z.
const NOW_MS: u64 = 1_795_512_615_000;

struct OneKey {
    session_token: Option<String>,
    disabled: bool,
}

impl Keyring for OneKey {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        (access_key == "AKIDEXAMPLE").then(|| Credential {
            secret: SECRET.into(),
            session_token: self.session_token.as_deref().map(Into::into),
            disabled: self.disabled,
        })
    }
}

/// A keyring with the same access key as `KEY`, which counts how often a signing key is cached.
#[derive(Default)]
struct CountingKeyring(Cell<usize>);

impl Keyring for CountingKeyring {
    fn credential(&self, access_key: &str) -> Option<Credential> {
        KEY.credential(access_key)
    }

    fn cache_signing_key(&self, _credential_scope: &str, _secret: &Arc<str>, _key: SigningKey) {
        self.0.set(self.0.get() + 1);
    }
}

const KEY: OneKey = OneKey { session_token: None, disabled: false };

/// An owned request that tests can modify.
#[derive(Clone, Default, Debug)]
struct TestRequest {
    method: String,
    path: String,
    query: String,
    headers: Vec<(String, String)>,
    body: String,
    token: Option<String>,
}

impl TestRequest {
    fn verify_at(&self, keyring: &dyn Keyring, now_ms: u64) -> Result<Caller, Error> {
        let headers: Vec<(&str, &[u8])> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let request = SignedRequest {
            method: &self.method,
            path: &self.path,
            query: &self.query,
            headers: &headers,
            body: self.body.as_bytes(),
        };
        verify(&request, "dynamodb", keyring, Now { ms: now_ms, skew_ms: SKEW_MS })
    }

    /// Signs a request to `target`, which is a path with an optional query.
    fn signed(
        target: &str,
        headers: &[(&str, &str)],
        body: &str,
        token: Option<&str>,
        now_ms: u64,
    ) -> Result<TestRequest, SigningError> {
        let request =
            headers.iter().fold(http::Request::post(target), |request, (name, value)| request.header(*name, *value));
        let mut request = request.body(()).unwrap();
        let signer = Signer::new("AKIDEXAMPLE", SECRET, "eu-central-1").with_session_token(token);
        signer.sign(&mut request, body.as_bytes(), now_ms)?;
        let headers = request.headers().iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().into()));
        Ok(TestRequest {
            method: "POST".into(),
            path: request.uri().path().into(),
            query: request.uri().query().unwrap_or_default().into(),
            headers: headers.collect(),
            body: body.into(),
            token: token.map(Into::into),
        })
    }

    fn verify(&self) -> Result<Caller, Error> {
        self.verify_at(&OneKey { session_token: self.token.clone(), disabled: false }, NOW_MS)
    }

    fn set(&mut self, name: &str, value: &str) {
        self.headers.retain(|(other, _)| !other.eq_ignore_ascii_case(name));
        self.headers.push((name.to_owned(), value.to_owned()));
    }

    fn get(&self, name: &str) -> &str {
        self.headers.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map_or("", |(_, value)| value)
    }

    /// Returns a copy of the request with `from` replaced by `to` in its `Authorization` header.
    fn authorization(&self, from: &str, to: &str) -> TestRequest {
        let mut request = self.clone();
        assert!(request.get("authorization").contains(from), "nothing to replace: {from}");
        let tampered = request.get("authorization").replace(from, to);
        request.set("authorization", &tampered);
        request
    }

    fn query(&self, from: &str, to: &str) -> TestRequest {
        assert!(self.query.contains(from), "nothing to replace: {from}");
        TestRequest { query: self.query.replace(from, to), ..self.clone() }
    }
}

fn vectors() -> Vec<(String, TestRequest)> {
    let mut found: Vec<(String, TestRequest)> = Vec::new();
    for line in include_str!("vectors/botocore.txt").lines().filter(|line| !line.starts_with('#')) {
        let (field, value) = line.split_once(' ').unwrap_or((line, ""));
        if field == "name" {
            found.push((value.to_owned(), TestRequest::default()));
            continue;
        }
        let Some((_, request)) = found.last_mut() else { continue };
        match field {
            "method" => request.method = value.to_owned(),
            "path" => request.path = value.to_owned(),
            "query" => request.query = value.to_owned(),
            "body" => request.body = value.to_owned(),
            "token" => request.token = Some(value.to_owned()),
            "header" => {
                let (name, value) = value.split_once(": ").expect("headers are written as name: value");
                request.headers.push((name.to_owned(), value.to_owned()));
            }
            _ => assert!(line.is_empty(), "unknown line {line}"),
        }
    }
    assert!(found.len() > 5, "the test vector file must contain more than five requests");
    found
}

fn vector(name: &str) -> TestRequest {
    vectors().into_iter().find(|(other, _)| other == name).expect("a test vector with this name should exist").1
}

#[test]
fn botocore_requests_are_accepted_and_tampered_copies_are_rejected() {
    for (name, request) in vectors() {
        let caller = request.verify().expect(&name);
        assert_eq!(caller.access_key, "AKIDEXAMPLE", "{name}");
        assert!(["us-east-1", "eu-central-1"].contains(&caller.region.as_str()), "{name}");
        let mismatch = |tampered: TestRequest, what: &str| match tampered.verify() {
            Err(Error::InvalidSignature(text)) => {
                assert!(text.starts_with("The request signature we calculated"), "{name}, {what}: {text}")
            }
            other => panic!("{name}, {what}: {other:?}"),
        };
        mismatch(TestRequest { method: "PATCH".into(), ..request.clone() }, "method");
        mismatch(TestRequest { path: format!("{}x", request.path), ..request.clone() }, "path");
        mismatch(TestRequest { body: format!("{} ", request.body), ..request.clone() }, "body");
        mismatch(TestRequest { query: format!("{}&z=1", request.query), ..request.clone() }, "query");
        let mut tampered = request.clone();
        tampered.set("host", "elsewhere:8000");
        mismatch(tampered, "host");
        if !request.get("x-amz-target").is_empty() {
            let mut tampered = request.clone();
            tampered.set("x-amz-target", "DynamoDB_20120810.DeleteTable");
            mismatch(tampered, "target");
        }
    }
}

/// Checks canonicalization and signing against AWS's SigV4 test suite. It does not call `verify`, because the suite
/// signs for a service that Stator does not offer.
#[test]
fn signatures_match_the_aws_test_suite() {
    let check = |name: &str,
                 method: &str,
                 path: &str,
                 query: &str,
                 headers: &[(&str, &str)],
                 names: &[&str],
                 signature: &str| {
        let headers: Vec<(&str, &[u8])> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
        let request = SignedRequest { method, path, query, headers: &headers, body: b"" };
        let scope = "20150830/us-east-1/service/aws4_request";
        let key = SigningKey::derive(&format!("AKIDEXAMPLE/{scope}"), SECRET)
            .expect("the credential scope should have five parts");
        let text =
            canonical::canonical_request(&request, names, Form::Header).string_to_sign(scope, "20150830T123600Z");
        let canonical_text =
            String::from_utf8_lossy(&canonical::canonical_request(&request, names, Form::Header).bytes).into_owned();
        assert_eq!(key.sign(&text), signature, "{name}\n{canonical_text}");
    };
    let host = ("Host", "example.amazonaws.com");
    let date = ("X-Amz-Date", "20150830T123600Z");
    let usual = [host, date];
    let names = ["host", "x-amz-date"];
    let vanilla = "5fa00fa31553b73ebf1942676e86291e8372ff2a2260956d9b8aae1d763fbf31";
    check("get-vanilla", "GET", "/", "", &usual, &names, vanilla);
    check("get-slash", "GET", "//", "", &usual, &names, vanilla);
    check("get-relative", "GET", "/example/..", "", &usual, &names, vanilla);
    check(
        "post-vanilla",
        "POST",
        "/",
        "",
        &usual,
        &names,
        "5da7c1a2acd57cee7505fc6676e4e544621c30862966e37dddb68e92efbe5d6b",
    );
    check(
        "get-vanilla-query-order-key-case",
        "GET",
        "/",
        "Param2=value2&Param1=value1",
        &usual,
        &names,
        "b97d918cfa904a5beff61c982a1b6f458b799221646efd99d3219ec94cdf2500",
    );
    check(
        "get-utf8",
        "GET",
        "/\u{1234}",
        "",
        &usual,
        &names,
        "8318018e0b0f223aa2bbf98705b62bb787dc9c0e678f255a891fd03141be5d85",
    );
    let spaced = [host, ("My-Header1", " value1"), ("My-Header2", " \"a   b   c\""), date];
    check(
        "get-header-value-trim",
        "GET",
        "/",
        "",
        &spaced,
        &["host", "my-header1", "my-header2", "x-amz-date"],
        "acc3ed3afb60bb290fc8d2dd0098b9911fcaa05412b367055dee359757a9c736",
    );
}

#[test]
fn signing_region_holds_any_name_up_to_the_limit() {
    for name in ["eu-west-1".to_owned(), "é".repeat(REGION_BYTES_MAX / 2)] {
        assert_eq!(SigningRegion::new(&name).as_ref().map(SigningRegion::as_str), Some(name.as_str()));
    }
    assert_eq!(SigningRegion::new(&"x".repeat(REGION_BYTES_MAX + 1)), None);
}

#[test]
fn requests_signed_by_aws_sigv4_are_accepted() {
    let headers = [("Host", "127.0.0.1:8000"), ("X-Amz-Target", "DynamoDB_20120810.GetItem")];
    let keyring = OneKey { session_token: Some("token".into()), disabled: false };
    for target in ["/", "/tags/arn%3Aaws%3Alambda%2Ff", "/a..b/?b=%2B%20&a", "/bucket?notification"] {
        for (days, body) in [(0, "{}"), (0, ""), (1, "{\"a\":1}")] {
            let now_ms = NOW_MS + days * 86_400_000;
            let request = TestRequest::signed(target, &headers, body, Some("token"), now_ms).unwrap();
            assert!(request.verify_at(&keyring, now_ms).is_ok(), "{target}");
        }
    }
}

#[test]
fn signing_refuses_a_raw_plus_a_dot_segment_and_a_token_that_is_not_ascii() {
    for (target, token, reason) in [("/?a=b+c", None, "%2B"), ("/a/..", None, "path"), ("/", Some("é"), "invalid")] {
        let error = TestRequest::signed(target, &[("host", "h")], "", token, NOW_MS).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

/// Asserts that verification failed with an error of the given `kind`, whose message starts with `text`.
fn check(name: &str, outcome: Result<Caller, Error>, kind: &str, text: &str) {
    let error = outcome.expect_err(name);
    let (found, message) = match &error {
        Error::MissingAuthenticationToken => ("missing", ""),
        Error::UnrecognizedClient => ("unrecognized", ""),
        Error::DummyAccessKey => ("made up", ""),
        Error::UnexpectedSessionToken => ("needless token", ""),
        Error::IncompleteSignature(text) => ("incomplete", text.as_str()),
        Error::InvalidSignature(text) => ("invalid", text.as_str()),
        other => panic!("{name}: {other:?}"),
    };
    assert_eq!(found, kind, "{name}: {message}");
    assert!(message.starts_with(text), "{name}: {message}");
}

#[test]
fn missing_or_malformed_signature_parameters_are_reported() {
    let put = vector("put");
    let mut bare = put.clone();
    bare.headers.retain(|(name, _)| name != "Authorization");
    check("no authorization", bare.verify(), "missing", "");
    for other in ["", "Basic dXNlcjpwYXNz", "Bearer x"] {
        let mut request = put.clone();
        request.set("authorization", other);
        check(other, request.verify(), "missing", "");
    }
    check("algorithm", put.authorization("SHA256", "SHA1").verify(), "incomplete", "Unsupported AWS 'algorithm'");
    for name in ["Credential", "Signature", "SignedHeaders"] {
        let text = format!("Authorization header requires '{name}' parameter. Authorization=AWS4-HMAC-SHA256");
        check(name, put.authorization(name, "Other").verify(), "incomplete", &text);
    }
    check("no =", put.authorization("Credential=", "Credential").verify(), "incomplete", "'CredentialAKID");
    let mut request = put.clone();
    request.set("authorization", "AWS4-HMAC-SHA256");
    request.headers.retain(|(name, _)| name != "X-Amz-Date");
    let text = "Authorization header requires 'Credential' parameter. Authorization header requires 'Signature' \
                parameter. Authorization header requires 'SignedHeaders' parameter. Authorization header requires \
                existence of either a 'X-Amz-Date' or a 'Date' header. Authorization=AWS4-HMAC-SHA256";
    check("nothing", request.verify(), "incomplete", text);
    let mut request = put.clone();
    request.set("x-amz-date", "yesterday");
    check("date", request.verify(), "incomplete", "Date must be in ISO-8601 'basic format'. Got 'yesterday'.");
    check(
        "credential",
        put.authorization("/aws4_request", "").verify(),
        "incomplete",
        "Credential must have exactly 5",
    );
    check("no key", put.authorization("AKIDEXAMPLE/", "/").verify(), "incomplete", "Credential must have exactly 5");
    let many = format!("SignedHeaders={}content-type", "a;".repeat(1_000));
    check("many", put.authorization("SignedHeaders=content-type", &many).verify(), "incomplete", "'SignedHeaders' may");

    let presigned = vector("presigned");
    for name in ["X-Amz-Credential", "X-Amz-Signature", "X-Amz-SignedHeaders", "X-Amz-Date"] {
        let text = format!("AWS query-string parameters must include '{name}'. Re-examine");
        check(name, presigned.query(name, "X-Other").verify(), "incomplete", &text);
    }
    check("no algorithm", presigned.query("X-Amz-Algorithm", "X-Other").verify(), "missing", "");
    check("expires", presigned.query("Expires=300", "Expires=soon").verify(), "incomplete", "X-Amz-Expires should be");
    check("expires", presigned.query("Expires=300", "Expires=604801").verify(), "incomplete", "X-Amz-Expires must be");
    let mut both = presigned.clone();
    both.set("authorization", put.get("authorization"));
    check("both forms", both.verify(), "invalid", "Found both 'X-Amz-Algorithm'");
}

#[test]
fn signing_key_is_cached_only_after_a_valid_signature() {
    let (put, keyring) = (vector("put"), CountingKeyring::default());
    let other_region = put.authorization("/us-east-1/", "/us-east-2/");
    check("forged", other_region.verify_at(&keyring, NOW_MS), "invalid", "The request signature we");
    assert_eq!(keyring.0.get(), 0);
    assert!(put.verify_at(&keyring, NOW_MS).is_ok());
    assert_eq!(keyring.0.get(), 1);
}

#[test]
fn authorization_header_accepts_spaces_or_commas_as_separators() {
    let put = vector("put");
    assert!(put.authorization(", ", " ").verify().is_ok());
    assert!(put.authorization(", ", ",").verify().is_ok());
}

#[test]
fn wrong_credential_scope_unsigned_headers_and_clock_skew_are_rejected() {
    let put = vector("put");
    let text = "Credential should be scoped to correct service: 'dynamodb'. ";
    check("service", put.authorization("/dynamodb/", "/s3/").verify(), "invalid", text);
    check(
        "region",
        put.authorization("/us-east-1/", "//").verify(),
        "invalid",
        "Credential should be scoped to a valid",
    );
    let long = format!("/{}/", "x".repeat(REGION_BYTES_MAX + 1));
    check(
        "long region",
        put.authorization("/us-east-1/", &long).verify(),
        "invalid",
        "Credential should be scoped to a valid region",
    );
    check(
        "term",
        put.authorization("aws4_request", "aws5").verify(),
        "invalid",
        "Credential should be scoped with a valid",
    );
    check(
        "day",
        put.authorization("/20261124/", "/20261123/").verify(),
        "invalid",
        "Date in Credential scope does not",
    );
    check("host", put.authorization(";host", "").verify(), "invalid", "'Host' or ':authority' must be");
    check("target", put.authorization(";x-amz-target", "").verify(), "invalid", "'X-Amz-Target' must be");

    let minute = 60_000;
    assert!(put.verify_at(&KEY, NOW_MS + 15 * minute).is_ok());
    assert!(put.verify_at(&KEY, NOW_MS - 15 * minute).is_ok());
    let text = "Signature expired: 20261124T093015Z is now earlier than 20261124T093115Z (20261124T094615Z - 15 min.)";
    check("late", put.verify_at(&KEY, NOW_MS + 16 * minute), "invalid", text);
    let text =
        "Signature not yet current: 20261124T093015Z is still later than 20261124T092915Z (20261124T091415Z + 15 min.)";
    check("early", put.verify_at(&KEY, NOW_MS - 16 * minute), "invalid", text);

    let presigned = vector("presigned");
    assert!(presigned.verify_at(&KEY, NOW_MS + 5 * minute).is_ok());
    check("presigned late", presigned.verify_at(&KEY, NOW_MS + 6 * minute), "invalid", "Signature expired: ");
    check("longer", presigned.query("Expires=300", "Expires=3000").verify(), "invalid", "The request signature we");
}

#[test]
fn unknown_or_disabled_keys_and_wrong_tokens_or_signatures_are_rejected() {
    let put = vector("put");
    check("unknown", put.authorization("AKIDEXAMPLE", "AKIDOTHEREXAMPLE").verify(), "unrecognized", "");
    check("made up", put.authorization("AKIDEXAMPLE", "any").verify(), "made up", "");
    check("disabled", put.verify_at(&OneKey { session_token: None, disabled: true }, NOW_MS), "unrecognized", "");
    let token = vector("session token");
    check("token not asked for", token.verify_at(&KEY, NOW_MS), "needless token", "");
    let other = OneKey { session_token: Some("other".into()), disabled: false };
    check("wrong token", token.verify_at(&other, NOW_MS), "unrecognized", "");
    check("no token", put.verify_at(&other, NOW_MS), "unrecognized", "");
    check("forged", put.authorization("Signature=e", "Signature=f").verify(), "invalid", "The request signature we");
    check("short", put.authorization("Signature=ea32", "Signature=").verify(), "invalid", "The request signature we");
    check(
        "empty",
        put.authorization("Signature=ea32", "Signature=,x=").verify(),
        "invalid",
        "The request signature we",
    );
}

#[test]
fn date_header_is_accepted_instead_of_x_amz_date() {
    let mut request = TestRequest { method: "POST".into(), path: "/".into(), ..TestRequest::default() };
    request.set("host", "localhost");
    request.set("date", "Tue, 24 Nov 2026 09:30:15 GMT");
    let headers: Vec<(&str, &[u8])> = request.headers.iter().map(|(n, v)| (n.as_str(), v.as_bytes())).collect();
    let plain = SignedRequest { method: "POST", path: "/", query: "", headers: &headers, body: b"" };
    let scope = "20261124/x/dynamodb/aws4_request";
    let text =
        canonical::canonical_request(&plain, &["date", "host"], Form::Header).string_to_sign(scope, "20261124T093015Z");
    let signature = SigningKey::derive(&format!("AKIDEXAMPLE/{scope}"), SECRET)
        .expect("the credential scope should have five parts")
        .sign(&text);
    request.set(
        "authorization",
        &format!("AWS4-HMAC-SHA256 Credential=AKIDEXAMPLE/{scope},SignedHeaders=date;host,Signature={signature}"),
    );
    assert_eq!(request.verify().map(|caller| caller.access_key), Ok("AKIDEXAMPLE".into()));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    /// Replaces a random part of a valid request with arbitrary text. Verification must not panic, and must not accept
    /// a changed signed header.
    #[test]
    fn randomly_tampered_requests_are_rejected_without_panicking(
        name in prop::sample::select(vec!["put", "session token", "presigned", "presigned GET"]),
        at in any::<prop::sample::Index>(),
        length in 0usize..40,
        put in ".{0,20}",
        part in 0usize..4,
    ) {
        let mut request = vector(name);
        let bend = |text: &str| {
            let characters: Vec<char> = text.chars().collect();
            let from = at.index(characters.len() + 1);
            let rest = characters.iter().skip(from + length);
            characters.iter().take(from).copied().chain(put.chars()).chain(rest.copied()).collect::<String>()
        };
        let before = (request.query.clone(), request.headers.clone(), request.path.clone());
        match part {
            0 => request.query = bend(&request.query),
            1 => request.path = bend(&request.path),
            _ => {
                let count = request.headers.len();
                let header = &mut request.headers[at.index(count)];
                header.1 = bend(&header.1);
            }
        }
        let changed = before != (request.query.clone(), request.headers.clone(), request.path.clone());
        if request.verify().is_ok() && changed {
            // Changes to whitespace, to dot segments in the path and to unsigned parts leave the signature valid.
            let authorized = before.1.iter().zip(&request.headers).all(|(old, new)| {
                old == new || old.0 == "User-Agent" || old.1.split_whitespace().eq(new.1.split_whitespace())
                    || (old.0 == "Content-Type" && name.starts_with("session"))
                    || old.0 == "Authorization"
            });
            prop_assert!(authorized, "{request:?}");
        }
    }
}
