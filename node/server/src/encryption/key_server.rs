//! Calls Vault's transit engine or a KMS-compatible server. Their addresses and credentials come from the environment
//! variables of their own tools.

use crate::{
    settings::{encryption::VAULT_TOKEN_FILE, variable},
    trust,
};
use bytes::Bytes;
use http::{Request, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use stator_aws::sigv4::{SignedRequest, Signer};
use stator_encryption::master::{MasterError, Operation, ServerKey};
use stator_environment::{Clock, SystemClock};
use stator_objects::S3;
use std::{error::Error, fs, net::IpAddr};
use zeroize::Zeroizing;

const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// The parts of a request that differ between the servers.
struct Head {
    url: Uri,
    headers: Vec<(&'static str, String)>,
    /// A file with further CAs to trust.
    ca_file: Option<String>,
}

/// Applies `operation` to `input` on the server. Opens a new connection, because calls are rare. Has no timeout.
pub(super) async fn call(
    key: &ServerKey,
    operation: Operation,
    input: &[u8],
) -> Result<Zeroizing<Vec<u8>>, MasterError> {
    let body = key.request(operation, input);
    let Head { url, headers, ca_file } = match key {
        ServerKey::Vault { mount, name } => vault_head(mount, name, operation)?,
        ServerKey::Kms(id) => kms_head(id, operation, &body).await?,
    };
    let request = headers.into_iter().fold(Request::post(url), |request, (name, value)| request.header(name, value));
    let request = request.body(Full::new(Bytes::from_owner(body)));
    let request = request.map_err(|error| MasterError::Refused(format!("invalid credentials: {error}")))?;

    let tls = trust::key_server_config(ca_file).map_err(MasterError::Refused)?;
    let connector = HttpsConnectorBuilder::new().with_tls_config(tls).https_or_http().enable_http1().build();
    let client = Client::builder(TokioExecutor::new()).pool_max_idle_per_host(0).build(connector);
    let response = client.request(request).await.map_err(|error| unavailable(&error))?;
    let status = response.status().as_u16();
    let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
    let body = Zeroizing::new(Vec::from(body.map_err(|error| unavailable(&*error))?.to_bytes()));
    key.response(operation, status, &body)
}

fn vault_head(mount: &str, name: &str, operation: Operation) -> Result<Head, MasterError> {
    let unset = |names: &str| MasterError::Refused(format!("set {names}"));
    let address = variable("VAULT_ADDR").ok_or_else(|| unset("VAULT_ADDR"))?;
    let token = match variable(VAULT_TOKEN_FILE) {
        // Vault's agent may not have written the file yet.
        Some(path) => fs::read_to_string(&path)
            .map_err(|error| MasterError::Unavailable(format!("cannot read the token in {path}: {error}")))?,
        None => variable("VAULT_TOKEN").ok_or_else(|| unset("VAULT_TOKEN or VAULT_TOKEN_FILE"))?,
    };
    let action = match operation {
        Operation::Encrypt => "encrypt",
        Operation::Decrypt => "decrypt",
    };
    let url = checked_url(&address, &format!("/v1/{mount}/{action}/{name}"))?;
    let mut headers = vec![("content-type", "application/json".to_owned()), ("x-vault-token", token.trim().to_owned())];
    headers.extend(variable("VAULT_NAMESPACE").map(|namespace| ("x-vault-namespace", namespace)));
    Ok(Head { url, headers, ca_file: variable("VAULT_CACERT") })
}

async fn kms_head(key_id: &str, operation: Operation, body: &[u8]) -> Result<Head, MasterError> {
    // Use the same credentials as for S3.
    let tls = trust::key_server_config(None).map_err(MasterError::Refused)?;
    let aws = S3::new(None, tls).map_err(MasterError::Refused)?;
    let region = key_id.strip_prefix("arn:").and_then(|arn| arn.split(':').nth(2)).unwrap_or(aws.region());
    // `AWS_ENDPOINT_URL` is ignored, because users typically point it at Stator itself.
    let address = variable("AWS_ENDPOINT_URL_KMS").unwrap_or_else(|| format!("https://kms.{region}.amazonaws.com"));
    let url = checked_url(&address, "/")?;
    let (id, secret, token) =
        aws.access_key().await.map_err(|error| MasterError::Unavailable(format!("no AWS credentials: {error}")))?;
    if !region.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return Err(MasterError::Refused("the key's ARN has an invalid region".to_owned()));
    }
    let target = match operation {
        Operation::Encrypt => "TrentService.Encrypt",
        Operation::Decrypt => "TrentService.Decrypt",
    };
    let mut headers = vec![
        ("host", url.authority().map(ToString::to_string).unwrap_or_default()),
        ("content-type", "application/x-amz-json-1.1".to_owned()),
        ("x-amz-target", target.to_owned()),
    ];
    headers.extend(token.map(|token| ("x-amz-security-token", token)));
    let signed: Vec<(&str, &[u8])> = headers.iter().map(|(name, value)| (*name, value.as_bytes())).collect();
    let request = SignedRequest { method: "POST", path: url.path(), query: "", headers: &signed, body };
    let signature = Signer::new(id, secret, region).with_service("kms").sign(&request, SystemClock.wall_ms());
    headers.extend([("x-amz-date", signature.date), ("authorization", signature.authorization)]);
    Ok(Head { url, headers, ca_file: None })
}

/// Joins a server's address and a path. Refuses plain HTTP to another machine, because keys would cross the network.
fn checked_url(address: &str, path: &str) -> Result<Uri, MasterError> {
    let is_loopback = |host: &str| {
        host == "localhost" || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    let is_safe = |url: &Uri| match url.scheme_str() {
        Some("https") => true,
        Some("http") => url.host().is_some_and(is_loopback),
        _ => false,
    };
    let url = format!("{}{path}", address.trim_end_matches('/')).parse::<Uri>().ok().filter(is_safe);
    url.ok_or_else(|| {
        MasterError::Refused("the key server's address must start with https://, or http:// on loopback".to_owned())
    })
}

/// Includes the error's causes, because hyper's own message omits the reason.
fn unavailable(error: &dyn Error) -> MasterError {
    let (mut text, mut cause) = (format!("cannot reach the key server: {error}"), error.source());
    while let Some(error) = cause {
        text = format!("{text}: {error}");
        cause = error.source();
    }
    MasterError::Unavailable(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plain_http_is_accepted_only_on_loopback() {
        for address in ["https://vault.example:8200/", "http://127.0.0.1:8200", "http://[::1]:1", "http://localhost"] {
            assert_eq!(checked_url(address, "/v1").expect(address).path(), "/v1");
        }
        for address in ["http://vault.example", "http://127.0.0.1.example", "vault.example:8200", ""] {
            assert!(checked_url(address, "/v1").is_err(), "{address}");
        }
    }
}
