//! Tests that cached headers give the same results as a full verification.

use super::*;

const HOST: (&str, &str) = ("host", "localhost");
const GET: (&str, &str) = ("x-amz-target", "DynamoDB_20120810.GetItem");

impl TestRequest {
    fn with_head<T>(&self, action: impl FnOnce(&SignedRequest<'_>) -> T) -> T {
        let headers: Vec<(&str, &[u8])> =
            self.headers.iter().map(|(name, value)| (name.as_str(), value.as_bytes())).collect();
        let (method, path, query, body) = (&self.method, &self.path, &self.query, self.body.as_bytes());
        action(&SignedRequest { method, path, query, headers: &headers, body })
    }

    fn with(mut self, name: &str, value: &str) -> TestRequest {
        self.set(name, value);
        self
    }

    fn cache(&self) -> Result<Option<Arc<CachedHeaders>>, Error> {
        let keyring = OneKey { session_token: self.token.clone(), disabled: false };
        self.with_head(|head| {
            let claim = claim(head, "dynamodb", &keyring, Now { ms: NOW_MS, skew_ms: SKEW_MS })?;
            Ok(claim.verify_and_cache(head.body, &keyring)?.1)
        })
    }

    /// Returns `None` if the request does not match the cached headers.
    fn verify_cached(&self, cached: &Arc<CachedHeaders>, service: &str, ms: u64) -> Option<Result<Caller, Error>> {
        let now = Now { ms, skew_ms: SKEW_MS };
        self.with_head(|head| Some(cached.clone().claim(head, service, now)?.verify_signature(head.body)))
    }
}

fn signed(token: Option<&str>, headers: &[(&str, &str)]) -> TestRequest {
    TestRequest::signed("/", headers, "{}", token, NOW_MS).unwrap()
}

#[test]
fn cached_headers_match_no_request_that_fails_a_check_of_the_headers() {
    let request = signed(Some("token"), &[HOST]);
    let cached = request.cache().unwrap().unwrap();
    assert_eq!(request.verify_cached(&cached, "dynamodb", NOW_MS), Some(request.verify()));
    assert_eq!(request.verify_cached(&cached, "sts", NOW_MS), None);
    for ms in [NOW_MS - SKEW_MS - 1, NOW_MS + SKEW_MS + 1] {
        assert_eq!(request.verify_cached(&cached, "dynamodb", ms), None);
    }
    let mut without_token = request.clone();
    without_token.headers.retain(|(name, _)| name != "x-amz-security-token");
    let more_parameters = format!("{},SignedHeaders=host", request.get("authorization"));
    for other in [
        without_token,
        request.clone().with("x-amz-security-token", "tokem"),
        request.clone().with(GET.0, GET.1),
        request.clone().with("authorization", &more_parameters),
        request.authorization("AKIDEXAMPLE", "AKIDEXAMPLF"),
        TestRequest { query: "X-Amz-Algorithm=AWS4-HMAC-SHA256".into(), ..request.clone() },
    ] {
        assert_eq!(other.verify_cached(&cached, "dynamodb", NOW_MS), None, "{other:?}");
    }
    // The signing key of one day must not be usable on the next day.
    let tomorrow = request.with("x-amz-date", "20261125T093015Z");
    assert_eq!(tomorrow.verify_cached(&cached, "dynamodb", NOW_MS + 86_400_000), None);

    let long_term = signed(None, &[HOST]);
    let cached = long_term.cache().unwrap().unwrap();
    assert_eq!(long_term.with("x-amz-security-token", "token").verify_cached(&cached, "dynamodb", NOW_MS), None);
}

#[test]
fn forged_presigned_oversized_and_reordered_requests_are_not_cached() {
    let request = signed(None, &[HOST]);
    assert!(TestRequest { body: "forged".into(), ..request.clone() }.cache().is_err());
    let (_, signature) = request.get("authorization").rsplit_once('=').unwrap();
    let not_last = format!("{}, OtherSignature={signature}", request.get("authorization"));
    for uncached in [
        vector("presigned"),
        request.clone().with("authorization", &not_last),
        signed(None, &[HOST, ("x".repeat(1_000).as_str(), "value")]),
        signed(Some(&"x".repeat(3_000)), &[HOST]),
    ] {
        assert!(uncached.cache().unwrap().is_none(), "{uncached:?}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    #[test]
    fn sequence_of_valid_and_tampered_requests_gets_the_results_of_a_full_verification(
        token in prop::sample::select(vec![None, Some("token")]),
        steps in prop::collection::vec((0usize..3, 0usize..3, 0u64..2, 0usize..12), 1..16),
    ) {
        let long = "x".repeat(3_000);
        let values = ["one", "two  blanks", long.as_str()];
        let headers = |id: usize, target: usize| [("amz-sdk-invocation-id", values[id]), HOST, (GET.0, values[target])];
        let cached = signed(token, &headers(0, 0)).cache().unwrap().unwrap();
        for (id, target, second, change) in steps {
            let now_ms = NOW_MS + second * 1_000;
            let mut request = TestRequest::signed("/", &headers(id, target), "{}", token, now_ms).unwrap();
            match change {
                0 => request.body.push(' '),
                1 => request.path.push('x'),
                2 => request.method = "PUT".into(),
                3 => request.set("amz-sdk-invocation-id", values[(id + 1) % 3]),
                4 => request.set(GET.0, values[(target + 1) % 3]),
                5 => request.set("x-amz-date", &date::basic(NOW_MS + (1 - second) * 1_000)),
                6 => request.headers.push((GET.0.into(), GET.1.into())),
                _ => {}
            }
            prop_assert_eq!(request.verify().is_ok(), change > 6);
            prop_assert_eq!(request.verify_cached(&cached, "dynamodb", NOW_MS), Some(request.verify()));
        }
    }
}
