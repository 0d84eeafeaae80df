//! Finds AWS credentials in the order of the AWS CLI: environment variables, a web identity, a profile, the container's
//! role, the instance's role.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Standardized credential providers". The `object_store` crate fetches
//! the credentials of a web identity, a container and an instance.

pub mod assume_role;
pub mod process;
pub mod profiles;
#[cfg(test)]
mod tests;

use crate::{Error, https::aws_host, wall_ms};
use assume_role::AssumeRole;
use object_store::{
    RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey as ConfigKey, AwsCredentialProvider},
};
use profiles::{Profile, Profiles};
use stator_objects::PooledConnector;
use std::{collections::BTreeMap, fs, io, path::PathBuf, time::Duration};
use tokio::{sync::Mutex, time::timeout};

const ROLE_TIMEOUT: Duration = Duration::from_secs(15);
/// A key is renewed this long before it expires.
const RENEWAL_MARGIN_MS: u64 = 300_000;
/// A key is used for at least this long, because a provider may return the same key until it expires.
const RENEWAL_INTERVAL_MIN_MS: u64 = 10_000;
/// Maximum number of roles that are assumed one after another. It ends a cycle of `source_profile` settings.
const ROLE_CHAIN_MAX: usize = 10;
const NO_CREDENTIALS: &str = "no AWS credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, name a \
                              profile with --source-profile, or run with an IAM role";

#[derive(Clone, PartialEq, Eq)]
pub struct AccessKey {
    pub id: String,
    pub secret: String,
    pub session_token: Option<String>,
}

/// A source of access keys.
pub struct Credentials {
    provider: Provider,
    /// The roles to assume: the first with the provider's key, and each further one with that of the previous role.
    roles: Vec<AssumeRole>,
    /// The latest key, and the wall time at which to renew it.
    cached: Mutex<Option<(AccessKey, u64)>>,
}

enum Provider {
    Static(AccessKey),
    /// The command of a `credential_process`.
    Process(String),
    Role(AwsCredentialProvider),
}

impl From<AccessKey> for Credentials {
    fn from(key: AccessKey) -> Credentials {
        Credentials::new(Provider::Static(key))
    }
}

impl Credentials {
    fn new(provider: Provider) -> Credentials {
        Credentials { provider, roles: Vec::new(), cached: Mutex::new(None) }
    }

    /// Returns a key that is valid now. Temporary keys are cached, and renewed before they expire.
    pub async fn access_key(&self) -> Result<AccessKey, String> {
        let mut cached = self.cached.lock().await;
        if let Some((key, _)) = cached.as_ref().filter(|(_, renewal_ms)| wall_ms() < *renewal_ms) {
            return Ok(key.clone());
        }
        let (mut key, mut expiry_ms) = self.provider.fetch().await?;
        for role in &self.roles {
            (key, expiry_ms) = role.call(key).await?;
        }
        let renewal_ms = expiry_ms.saturating_sub(RENEWAL_MARGIN_MS).max(wall_ms() + RENEWAL_INTERVAL_MIN_MS);
        *cached = Some((key.clone(), renewal_ms));
        Ok(key)
    }
}

impl Provider {
    /// Returns a key, and the wall time at which it expires.
    async fn fetch(&self) -> Result<(AccessKey, u64), String> {
        match self {
            Provider::Static(key) => Ok((key.clone(), u64::MAX)),
            Provider::Process(command) => process::fetch(command).await,
            Provider::Role(provider) => match timeout(ROLE_TIMEOUT, provider.get_credential()).await {
                Ok(Ok(role)) => {
                    let (id, secret) = (role.key_id.clone(), role.secret_key.clone());
                    // `object_store` does not reveal the expiry, but has its own cache, so it can be called often.
                    Ok((AccessKey { id, secret, session_token: role.token.clone() }, 0))
                }
                Ok(Err(error)) => Err(format!("{NO_CREDENTIALS} ({error})")),
                Err(_) => Err(format!("{NO_CREDENTIALS} (the request for a role's credentials timed out)")),
            },
        }
    }
}

/// The AWS settings of a process: its environment variables and the shared `config` and `credentials` files.
pub struct AwsConfig {
    variables: BTreeMap<String, String>,
    profiles: Profiles,
    connector: PooledConnector,
}

impl AwsConfig {
    /// Reads the files that the environment `variables` name, or those in `$HOME/.aws`. They need not exist.
    pub fn load(mut variables: BTreeMap<String, String>, connector: PooledConnector) -> Result<AwsConfig, Error> {
        variables.retain(|_, value| !value.is_empty());
        let read = |variable: &str, name: &str| {
            let default = || variables.get("HOME").map(|home| PathBuf::from(home).join(".aws").join(name));
            let Some(path) = variables.get(variable).map(PathBuf::from).or_else(default) else {
                return Ok(String::new());
            };
            match fs::read_to_string(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
                read => read.map_err(|error| Error::Precondition(format!("cannot read {}: {error}", path.display()))),
            }
        };
        let (config, credentials) =
            (read("AWS_CONFIG_FILE", "config")?, read("AWS_SHARED_CREDENTIALS_FILE", "credentials")?);
        Ok(AwsConfig { profiles: profiles::parse(&config, &credentials), variables, connector })
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Returns the named profile, or else the one in `AWS_PROFILE`, or else the default one, if it exists.
    fn profile<'a>(&'a self, name: Option<&'a str>) -> Result<Option<(&'a str, &'a Profile)>, Error> {
        let Some(name) = name.or(self.variable("AWS_PROFILE")) else {
            return Ok(self.profiles.get("default").map(|profile| ("default", profile)));
        };
        let missing = format!("the AWS profile {name} does not exist: `aws configure list-profiles` shows all");
        Ok(Some((name, self.profiles.get(name).ok_or(Error::Precondition(missing))?)))
    }

    /// Returns the setting `key` of a profile. Without a name, it is the profile in `AWS_PROFILE` or the default one.
    pub fn profile_setting(&self, name: Option<&str>, key: &str) -> Result<Option<String>, Error> {
        Ok(self.profile(name)?.and_then(|(_, profile)| profile.get(key).cloned()))
    }

    /// Returns the key in the variables `{prefix}_ACCESS_KEY_ID`, `{prefix}_SECRET_ACCESS_KEY` and
    /// `{prefix}_SESSION_TOKEN`. Fails if only one of the first two is set.
    pub fn key_in_variables(&self, prefix: &str) -> Result<Option<AccessKey>, Error> {
        let variable = |suffix: &str| self.variables.get(&format!("{prefix}_{suffix}")).cloned();
        match (variable("ACCESS_KEY_ID"), variable("SECRET_ACCESS_KEY")) {
            (Some(id), Some(secret)) => Ok(Some(AccessKey { id, secret, session_token: variable("SESSION_TOKEN") })),
            (None, None) => Ok(None),
            _ => Err(Error::Precondition(format!("set both {prefix}_ACCESS_KEY_ID and {prefix}_SECRET_ACCESS_KEY"))),
        }
    }

    /// Returns the key or the `credential_process` of the target's profile. A role is refused, because its key would be
    /// one of AWS, which Stator does not know and must not receive.
    pub fn target_credentials(&self, name: &str) -> Result<Credentials, Error> {
        let profile = self.profile(Some(name))?.map(|(_, profile)| profile);
        profile.filter(|profile| !profile.contains_key("role_arn")).and_then(key_or_process).ok_or_else(|| {
            Error::Precondition(format!(
                "the target's profile {name} must have a Stator access key or a credential_process, and no role_arn"
            ))
        })
    }

    /// Returns the credentials that the AWS CLI would use. A named profile takes precedence over the variables. STS is
    /// called in `region`.
    pub fn credentials(&self, profile: Option<&str>, region: &str) -> Result<Credentials, Error> {
        if profile.is_none() {
            if let Some(key) = self.key_in_variables("AWS")? {
                return Ok(key.into());
            }
            let has_role = self.profile(None)?.is_some_and(|(_, profile)| profile.contains_key("role_arn"));
            let identity = self.variable("AWS_WEB_IDENTITY_TOKEN_FILE").zip(self.variable("AWS_ROLE_ARN"));
            if let Some((file, arn)) = identity.filter(|_| !has_role) {
                return self.web_identity(file, arn, self.variable("AWS_ROLE_SESSION_NAME"), region);
            }
        }
        self.credentials_in_profile(profile, region, 0)?.map_or_else(|| self.container_or_instance_role(region), Ok)
    }

    /// `depth` is the number of `source_profile` settings that led to this profile.
    fn credentials_in_profile(
        &self,
        name: Option<&str>,
        region: &str,
        depth: usize,
    ) -> Result<Option<Credentials>, Error> {
        let Some((name, profile)) = self.profile(name)? else { return Ok(None) };
        let setting = |key: &str| profile.get(key).map(String::as_str);
        // The key of a source profile takes precedence over its role, so that a profile can be its own source.
        if depth > 0 && profile.contains_key("aws_access_key_id") {
            return Ok(key_or_process(profile));
        }
        let Some(arn) = setting("role_arn") else {
            refuse_settings(name, profile, &["sso_session", "sso_start_url", "login_session"])?;
            return Ok(key_or_process(profile));
        };
        if let Some(file) = setting("web_identity_token_file") {
            return self.web_identity(file, arn, setting("role_session_name"), region).map(Some);
        }
        refuse_settings(name, profile, &["mfa_serial"])?;
        let source = match (setting("source_profile"), setting("credential_source")) {
            (Some(source), None) if depth < ROLE_CHAIN_MAX => {
                self.credentials_in_profile(Some(source), region, depth + 1)?
            }
            (None, Some("Environment")) => self.key_in_variables("AWS")?.map(Credentials::from),
            (None, Some("EcsContainer" | "Ec2InstanceMetadata")) => Some(self.container_or_instance_role(region)?),
            _ => None,
        };
        let mut credentials = source.ok_or_else(|| {
            Error::Precondition(format!(
                "the AWS profile {name} has no credentials with which to assume its role: give it either a \
                 source_profile that leads to credentials, or a credential_source"
            ))
        })?;
        credentials.roles.push(AssumeRole::new(arn, profile, &self.sts_url(region), region, self.connector.clone())?);
        Ok(Some(credentials))
    }

    /// Ignores `AWS_ENDPOINT_URL`, which may be the address of the target.
    fn sts_url(&self, region: &str) -> String {
        let default = || format!("https://{}", aws_host("sts", region));
        self.variable("AWS_ENDPOINT_URL_STS").map_or_else(default, str::to_owned)
    }

    fn web_identity(&self, file: &str, arn: &str, session: Option<&str>, region: &str) -> Result<Credentials, Error> {
        let url = self.sts_url(region);
        let settings = [
            (ConfigKey::WebIdentityTokenFile, Some(file)),
            (ConfigKey::RoleArn, Some(arn)),
            (ConfigKey::RoleSessionName, session),
            (ConfigKey::StsEndpoint, Some(url.as_str())),
        ];
        self.role(settings, region)
    }

    fn container_or_instance_role(&self, region: &str) -> Result<Credentials, Error> {
        let relative_uri = self.variable("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI");
        let full_uri = self.variable("AWS_CONTAINER_CREDENTIALS_FULL_URI");
        let token_file = self.variable("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
        let is_disabled = self.variable("AWS_EC2_METADATA_DISABLED").is_some_and(|of| of.eq_ignore_ascii_case("true"));
        let refusal = match (relative_uri, full_uri, token_file) {
            (None, Some(_), None) => {
                "AWS_CONTAINER_CREDENTIALS_FULL_URI is supported only with AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE: \
                 write the token to a file, and set that variable"
            }
            (None, None, _) if is_disabled => NO_CREDENTIALS,
            _ => {
                let metadata_url = self.variable("AWS_EC2_METADATA_SERVICE_ENDPOINT");
                let settings = [
                    (ConfigKey::ContainerCredentialsRelativeUri, relative_uri),
                    (ConfigKey::ContainerCredentialsFullUri, full_uri),
                    (ConfigKey::ContainerAuthorizationTokenFile, token_file),
                    (ConfigKey::MetadataEndpoint, metadata_url.map(|url| url.trim_end_matches('/'))),
                ];
                return self.role(settings, region);
            }
        };
        Err(Error::Precondition(refusal.to_owned()))
    }

    fn role(&self, settings: [(ConfigKey, Option<&str>); 4], region: &str) -> Result<Credentials, Error> {
        // `object_store` provides its credential providers only as part of an S3 client, which needs a bucket's name.
        let mut builder = AmazonS3Builder::new().with_bucket_name("any").with_region(region);
        for (key, value) in settings {
            if let Some(value) = value {
                builder = builder.with_config(key, value);
            }
        }
        let retry = RetryConfig { max_retries: 1, retry_timeout: ROLE_TIMEOUT, ..Default::default() };
        let store = builder.with_http_connector(self.connector.clone()).with_retry(retry).build();
        let store = store.map_err(|error| Error::Precondition(format!("invalid AWS settings: {error}")))?;
        Ok(Credentials::new(Provider::Role(store.credentials().clone())))
    }
}

/// Returns the access key of a profile, or else its `credential_process`.
fn key_or_process(profile: &Profile) -> Option<Credentials> {
    let setting = |key: &str| profile.get(key).cloned();
    match setting("aws_access_key_id").zip(setting("aws_secret_access_key")) {
        Some((id, secret)) => Some(AccessKey { id, secret, session_token: setting("aws_session_token") }.into()),
        None => setting("credential_process").map(|command| Credentials::new(Provider::Process(command))),
    }
}

/// Fails if the profile has one of the `unsupported` settings.
fn refuse_settings(name: &str, profile: &Profile, unsupported: &[&str]) -> Result<(), Error> {
    let Some(key) = unsupported.iter().find(|key| profile.contains_key(**key)) else { return Ok(()) };
    Err(Error::Precondition(format!(
        "the AWS profile {name} uses {key}, which this command does not support. Let the AWS CLI provide the \
         credentials: add another profile with the line `credential_process = aws configure export-credentials \
         --profile {name}`, and use that one"
    )))
}
