use super::*;
use stator_http_client::HttpOptions;
use std::{
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::mpsc,
};

const CONFIG: &str = r#"
# A comment
[default]
region = eu-west-1
s3 =
  region = ignored

[profile both]
aws_access_key_id = from-config
aws_secret_access_key = from-config
[profile process]
credential_process = echo '{"Version":1,"AccessKeyId":"printed","SecretAccessKey":"s","SessionToken":"t"}'
[profile failing]
credential_process = exit 3
[profile sso]
sso_session = company
[sso-session company]
region = ignored
[profile assumed]
role_arn = arn:aws:iam::123456789012:role/r
source_profile = default
[profile chained]
role_arn = second
source_profile = assumed
external_id = a&b
duration_seconds = 900
[profile own-source]
role_arn = r
source_profile = own-source
aws_access_key_id = own
aws_secret_access_key = s
[profile from-variables]
role_arn = r
credential_source = Environment
[profile cycle]
role_arn = r
source_profile = cycle
[profile mfa]
role_arn = r
source_profile = default
mfa_serial = m
[profile after-mfa]
role_arn = r
source_profile = mfa
[profile login]
login_session = l
[profile denied]
role_arn = denied
source_profile = default
[profile no-source]
role_arn = r
source_profile = missing
[profile endpoint]
  # An indented comment
  role_arn = r
  source_profile = default
  Endpoint_URL = http://127.0.0.1:8000
[profile "my büro"]
aws_access_key_id: a:b
web_identity_token_file = unused-without-a-role
[profile empty]
"#;
const CREDENTIALS: &str = "\u{feff}
[my büro]
aws_secret_access_key = s
[default]
  AWS_ACCESS_KEY_ID=default
  aws_secret_access_key = a=b
[both] ; A comment
aws_access_key_id = from-credentials
";

async fn config(variables: &[(&str, &str)]) -> AwsConfig {
    let home = tempfile::tempdir().unwrap();
    fs::create_dir(home.path().join(".aws")).unwrap();
    fs::write(home.path().join(".aws/config"), CONFIG).unwrap();
    fs::write(home.path().join(".aws/credentials"), CREDENTIALS).unwrap();
    let common = [("HOME", home.path().to_str().unwrap()), ("AWS_EC2_METADATA_DISABLED", "true")];
    let variables = common.iter().chain(variables).map(|(name, value)| (name.to_string(), value.to_string()));
    AwsConfig::load(variables.collect(), HttpClient::new(HttpOptions::default()).unwrap()).await.unwrap()
}

/// Returns the id of the access key, or the error.
async fn key_id(variables: &[(&str, &str)], profile: Option<&str>) -> String {
    match config(variables).await.credentials(profile, "eu-west-1").await {
        Ok(credentials) => credentials.access_key().await.map_or_else(|error| error, |key| key.id),
        Err(error) => error.to_string(),
    }
}

#[tokio::test]
async fn credentials_come_from_named_profile_then_variables_then_default_profile() {
    let keys = [("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s"), ("AWS_PROFILE", "process")];
    assert_eq!(key_id(&keys, Some("both")).await, "from-credentials");
    assert_eq!(key_id(&keys, None).await, "variable");
    assert_eq!(key_id(&keys[2..], None).await, "printed");
    assert_eq!(key_id(&[], None).await, "default");
    assert_eq!(config(&[]).await.profile_setting(None, "region").unwrap().as_deref(), Some("eu-west-1"));
}

#[tokio::test]
async fn profile_with_a_quoted_name_and_a_colon_is_read_as_by_the_aws_cli() {
    assert_eq!(key_id(&[], Some("my büro")).await, "a:b");
}

#[tokio::test]
async fn unusable_credentials_fail_with_advice() {
    for (profile, expected) in [
        ("sso", "needs sso_account_id"),
        ("login", "aws configure export-credentials --profile login"),
        ("after-mfa", "uses mfa_serial"),
        ("no-source", "missing does not exist"),
        ("mfa", "uses mfa_serial"),
        ("cycle", "no credentials with which to assume its role"),
        ("from-variables", "no credentials with which to assume its role"),
        ("failing", "exit status: 3"),
        ("company", "does not exist"),
        ("empty", "no AWS credentials were found"),
    ] {
        let error = key_id(&[], Some(profile)).await;
        assert!(error.contains(expected), "{error}");
    }
    let keys = [("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")];
    assert!(key_id(&keys, Some("empty")).await.starts_with(NO_CREDENTIALS));
    assert!(key_id(&[("AWS_ACCESS_KEY_ID", "a")], None).await.starts_with("set both"));
}

#[tokio::test]
async fn target_profile_needs_a_key_and_may_not_have_a_role() {
    for (profile, is_accepted) in
        [("both", true), ("process", true), ("empty", false), ("sso", false), ("own-source", false)]
    {
        assert_eq!(config(&[]).await.target_credentials(profile).is_ok(), is_accepted, "{profile}");
    }
}

/// Starts a fake STS that issues the keys `role-0`, `role-1` and so on. Returns its URL and the requests that it gets.
fn fake_sts(requests_max: usize) -> (String, mpsc::Receiver<String>) {
    let (listener, (sender, requests)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let url = format!("http://{}", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        for (number, stream) in listener.incoming().take(requests_max).enumerate() {
            let (mut reader, mut request) = (BufReader::new(stream.unwrap()), String::new());
            while !request.ends_with("\r\n\r\n") {
                assert!(reader.read_line(&mut request).unwrap() > 0);
            }
            let length = request.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
            let mut form = vec![0_u8; length.parse::<usize>().unwrap()];
            reader.read_exact(&mut form).unwrap();
            request.push_str(&String::from_utf8(form).unwrap());
            let action = request.split_once("Action=").and_then(|(_, rest)| rest.split('&').next()).unwrap();
            let (status, body) = if request.contains("RoleArn=denied") {
                let error = "<Error><Code>AccessDenied</Code><Message>no</Message></Error>";
                ("403 Forbidden", format!("<ErrorResponse>{error}</ErrorResponse>"))
            } else {
                let key = format!(
                    "<Credentials><AccessKeyId>role-{number}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
                     <SessionToken>token-{number}</SessionToken><Expiration>2100-01-01T00:00:00Z</Expiration>\
                     </Credentials>"
                );
                ("200 OK", format!("<{action}Response><{action}Result>{key}</{action}Result></{action}Response>"))
            };
            sender.send(request).unwrap();
            let head = format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {}", body.len());
            reader.get_mut().write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        }
    });
    (url, requests)
}

#[tokio::test]
async fn roles_are_assumed_in_order_and_renewed_before_they_expire() {
    let (url, requests) = fake_sts(4);
    let config = config(&[("AWS_ENDPOINT_URL_STS", url.as_str())]).await;
    let credentials = config.credentials(Some("chained"), "eu-west-1").await.unwrap();
    for _ in 0..2 {
        assert_eq!(credentials.access_key().await.unwrap().id, "role-1");
    }
    let (first, second) = (requests.recv().unwrap(), requests.recv().unwrap());
    assert!(first.contains("Credential=default/") && first.contains("/eu-west-1/sts/aws4_request"), "{first}");
    assert!(second.contains("Credential=role-0/") && second.contains("x-amz-security-token: token-0"), "{second}");
    for parameter in ["&RoleArn=second", "&RoleSessionName=stator-migrate", "&ExternalId=a%26b", "&DurationSeconds=900"]
    {
        assert!(second.contains(parameter), "{second}");
    }

    let renewal_ms = std::mem::take(&mut credentials.cached.lock().await.as_mut().unwrap().1);
    assert_eq!(renewal_ms, 4_102_444_800_000 - RENEWAL_MARGIN_MS);
    assert_eq!(credentials.access_key().await.unwrap().id, "role-3");
}

#[tokio::test]
async fn role_is_assumed_with_the_key_of_its_own_profile_or_of_the_variables() {
    let (url, requests) = fake_sts(2);
    let variables =
        [("AWS_ENDPOINT_URL_STS", url.as_str()), ("AWS_ACCESS_KEY_ID", "variable"), ("AWS_SECRET_ACCESS_KEY", "s")];
    for (profile, signer) in [("own-source", "Credential=own/"), ("from-variables", "Credential=variable/")] {
        assert!(key_id(&variables, Some(profile)).await.starts_with("role-"));
        assert!(requests.recv().unwrap().contains(signer), "{profile}");
    }
}

#[tokio::test]
async fn web_identity_in_the_variables_precedes_the_default_profile_but_not_a_named_one() {
    let ((url, requests), file) = (fake_sts(1), tempfile::NamedTempFile::new().unwrap());
    fs::write(&file, "jwt").unwrap();
    let variables =
        [("AWS_ENDPOINT_URL_STS", &*url), ("AWS_ROLE_ARN", "r"), (TOKEN_FILE, file.path().to_str().unwrap())];
    assert!(key_id(&variables, Some("empty")).await.starts_with(NO_CREDENTIALS));
    assert_eq!(key_id(&variables, None).await, "role-0");
    assert!(requests.recv().unwrap().contains("WebIdentityToken=jwt"));
}

#[tokio::test]
async fn error_of_sts_is_reported() {
    let (url, _requests) = fake_sts(1);
    let error = key_id(&[("AWS_ENDPOINT_URL_STS", &url)], Some("denied")).await;
    assert!(error.contains("AccessDenied"), "{error}");
}

#[tokio::test]
async fn sts_is_called_in_the_given_region_and_never_at_the_general_endpoint() {
    let mut config = config(&[("AWS_ENDPOINT_URL", "http://127.0.0.1:8000")]).await;
    // Without addresses nothing is sent, and the error names the host.
    config.http = HttpClient::new(HttpOptions { addresses: Some(Vec::new()), ..HttpOptions::default() }).unwrap();
    for profile in ["assumed", "endpoint"] {
        let credentials = config.credentials(Some(profile), "cn-north-1").await.unwrap();
        let error = credentials.access_key().await.err().unwrap();
        assert!(error.contains("no response from sts.cn-north-1.amazonaws.com.cn:"), "{error}");
    }
}

#[tokio::test]
async fn sso_token_is_never_sent_to_the_general_endpoint() {
    let home = tempfile::tempdir().unwrap();
    let (cache, endpoint) = (home.path().join(".aws/sso/cache"), "http://127.0.0.1:8000");
    fs::create_dir_all(&cache).unwrap();
    // The file's name is the SHA-1 of `sso_start_url`.
    let token = r#"{"accessToken":"t","expiresAt":"2100-01-01T00:00:00Z"}"#;
    fs::write(cache.join("51e69892ab49df85c6230ccc57f8e1d1606caccc.json"), token).unwrap();
    let profile = "[default]\nsso_start_url=u\nsso_region=eu-west-1\nsso_account_id=1\nsso_role_name=r";
    fs::write(home.path().join(".aws/config"), format!("{profile}\nendpoint_url={endpoint}")).unwrap();
    let mut config = config(&[("HOME", home.path().to_str().unwrap()), ("AWS_ENDPOINT_URL", endpoint)]).await;
    config.http = HttpClient::new(HttpOptions { addresses: Some(Vec::new()), ..HttpOptions::default() }).unwrap();
    let error = config.credentials(None, "eu-west-1").await.unwrap().access_key().await.err().unwrap();
    assert!(error.contains("no response from portal.sso.eu-west-1.amazonaws.com:"), "{error}");
}

#[tokio::test]
async fn process_output_needs_version_1_and_a_valid_expiration_and_is_never_quoted() {
    let renewal_ms = async |rest: &str| {
        let command = format!(r#"echo '{{"AccessKeyId":"a","SecretAccessKey":"hidden",{rest}}}'"#);
        let credentials = Credentials::new(Provider::new(CredentialProcess(command)));
        assert!(!credentials.access_key().await.is_err_and(|error| error.contains("hidden")));
        credentials.cached.into_inner().map(|(_, renewal_ms)| renewal_ms)
    };
    let expected = Some(4_102_444_800_000 - RENEWAL_MARGIN_MS);
    assert_eq!(renewal_ms(r#""Version":1,"Expiration":"2100-01-01T00:00:00+00:00""#).await, expected);
    assert_eq!(renewal_ms(r#""Version":1,"Expiration":"soon""#).await, None);
    assert_eq!(renewal_ms(r#""Version":2"#).await, None);
    assert_eq!(renewal_ms(&format!(r#""Version":1{}"#, " ".repeat(70_000))).await, None, "the output is too long");
}
