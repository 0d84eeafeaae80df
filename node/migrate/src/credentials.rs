//! Finds AWS credentials in the order of the AWS CLI: environment variables, a web identity, a profile, the container's
//! role, the instance's role.
//!
//! Source: AWS SDKs and Tools Reference Guide, "Standardized credential providers".
//!
//! `aws-config` parses the profiles and fetches keys from AWS. This module chooses its providers and follows
//! `source_profile`, because the crate's default chain prefers the variables to a named profile, and ignores
//! `duration_seconds` and `mfa_serial`.

mod connector;
mod process;
pub mod profiles;
#[cfg(test)]
mod tests;

use crate::{Error, https::printable, wall_ms};
use aws_config::{
    BehaviorVersion, ConfigLoader, Region,
    identity::IdentityCache,
    profile::{Profile, ProfileSet},
    retry::RetryConfig,
    sts::AssumeRoleProvider,
};
use aws_credential_types::provider::{
    ProvideCredentials, SharedCredentialsProvider as Provider, error::CredentialsError,
};
use process::CredentialProcess;
use profiles::{ProfileFiles, encode_name};
use stator_http_client::HttpClient;
use std::{
    collections::HashMap,
    fs, io, iter,
    path::PathBuf,
    time::{Duration, UNIX_EPOCH},
};
use tokio::{sync::Mutex, time::timeout};

/// The time for fetching a key, which allows for a prompt of a `credential_process`.
const FETCH_TIMEOUT: Duration = Duration::from_secs(120);
/// A key is renewed this long before it expires.
const RENEWAL_MARGIN_MS: u64 = 300_000;
/// A key is used for at least this long, because a provider may return the same key until it expires.
const RENEWAL_INTERVAL_MIN_MS: u64 = 10_000;
/// Maximum number of roles that are assumed one after another. It ends a cycle of `source_profile` settings.
const ROLE_CHAIN_MAX: usize = 10;
const TOKEN_FILE: &str = "AWS_WEB_IDENTITY_TOKEN_FILE";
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
    /// The latest key, and the wall time at which to renew it.
    cached: Mutex<Option<(AccessKey, u64)>>,
}

impl AccessKey {
    fn into_provider(self) -> Provider {
        Provider::new(aws_credential_types::Credentials::new(self.id, self.secret, self.session_token, None, "stator"))
    }
}

impl From<AccessKey> for Credentials {
    fn from(key: AccessKey) -> Credentials {
        Credentials::new(key.into_provider())
    }
}

impl Credentials {
    fn new(provider: Provider) -> Credentials {
        Credentials { provider, cached: Mutex::new(None) }
    }

    /// Returns a key that is valid now. Temporary keys are cached, and renewed before they expire.
    pub async fn access_key(&self) -> Result<AccessKey, String> {
        let mut cached = self.cached.lock().await;
        if let Some((key, _)) = cached.as_ref().filter(|(_, renewal_ms)| wall_ms() < *renewal_ms) {
            return Ok(key.clone());
        }
        let fetched = timeout(FETCH_TIMEOUT, self.provider.provide_credentials()).await;
        let fetched =
            fetched.map_err(|_| "the request for credentials timed out")?.map_err(|error| describe(&error))?;
        let key = AccessKey {
            id: fetched.access_key_id().to_owned(),
            secret: fetched.secret_access_key().to_owned(),
            session_token: fetched.session_token().map(str::to_owned),
        };
        let expiry = fetched.expiry().map(|time| time.duration_since(UNIX_EPOCH).unwrap_or_default());
        let expiry_ms = expiry.map_or(u64::MAX, |expiry| expiry.as_millis() as u64);
        let renewal_ms = expiry_ms.saturating_sub(RENEWAL_MARGIN_MS).max(wall_ms() + RENEWAL_INTERVAL_MIN_MS);
        *cached = Some((key.clone(), renewal_ms));
        Ok(key)
    }
}

/// Joins the messages of an error's causes. Those of a `CredentialsError` itself give no reason.
fn describe(error: &CredentialsError) -> String {
    let causes = iter::successors(Some(error as &dyn std::error::Error), |&error| error.source());
    let mut reasons: Vec<_> = causes.filter(|cause| !cause.is::<CredentialsError>()).map(ToString::to_string).collect();
    reasons.dedup();
    let reason = printable(&reasons.join(": "));
    match error {
        CredentialsError::CredentialsNotLoaded(_) => format!("{NO_CREDENTIALS} ({reason})"),
        _ => {
            format!("cannot get credentials: {reason}. Check the profile. For SSO, run `aws sso login --profile NAME`")
        }
    }
}

/// The AWS settings of a process: its environment variables and the shared `config` and `credentials` files.
pub struct AwsConfig {
    variables: HashMap<String, String>,
    files: ProfileFiles,
    profiles: ProfileSet,
    http: HttpClient,
}

impl AwsConfig {
    /// Reads the files that the environment `variables` name, or those in `$HOME/.aws`. They need not exist.
    pub async fn load(mut variables: HashMap<String, String>, http: HttpClient) -> Result<AwsConfig, Error> {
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
        let files = ProfileFiles::new(&config, &credentials);
        Ok(AwsConfig { profiles: files.parse().await?, variables, files, http })
    }

    fn variable(&self, name: &str) -> Option<&str> {
        self.variables.get(name).map(String::as_str)
    }

    /// Returns the named profile, or else the one in `AWS_PROFILE`, or else the default one, if it exists.
    fn profile(&self, name: Option<&str>) -> Result<Option<&Profile>, Error> {
        let Some(name) = name.or(self.variable("AWS_PROFILE")) else {
            return Ok(self.profiles.get_profile("default"));
        };
        let missing = format!("the AWS profile {name} does not exist: `aws configure list-profiles` shows all");
        self.profiles.get_profile(&encode_name(name)).map(Some).ok_or(Error::Precondition(missing))
    }

    /// Returns the setting `key` of a profile. Without a name, it is the profile in `AWS_PROFILE` or the default one.
    pub fn profile_setting(&self, name: Option<&str>, key: &str) -> Result<Option<String>, Error> {
        Ok(self.profile(name)?.and_then(|profile| setting(profile, key)).map(str::to_owned))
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

    /// Returns the key or the `credential_process` of the target's profile. A role or SSO is refused, because its key
    /// would be one of AWS, which Stator does not know and must not receive.
    pub fn target_credentials(&self, name: &str) -> Result<Credentials, Error> {
        let profile = self.profile(Some(name))?.filter(|profile| setting(profile, "role_arn").is_none());
        profile.and_then(key_or_process).map(Credentials::new).ok_or_else(|| {
            Error::Precondition(format!(
                "the target's profile {name} must have a Stator access key or a credential_process, and no role_arn"
            ))
        })
    }

    /// Returns the credentials that the AWS CLI would use. A named profile takes precedence over the variables. STS is
    /// called in `region`.
    pub async fn credentials(&self, name: Option<&str>, region: &str) -> Result<Credentials, Error> {
        if name.is_none()
            && let Some(key) = self.key_in_variables("AWS")?
        {
            return Ok(key.into());
        }
        let profile = self.profile(name)?;
        let has_role = profile.is_some_and(|profile| setting(profile, "role_arn").is_some());
        let token_file = self.variable(TOKEN_FILE).filter(|_| self.variable("AWS_ROLE_ARN").is_some());
        let provider = match profile {
            _ if name.is_none() && !has_role && token_file.is_some() => {
                Some(default_chain(self.loader(region, None, token_file)).await?)
            }
            Some(profile) => self.profile_provider(profile, region, 0).await?,
            None => None,
        };
        Ok(Credentials::new(match provider {
            Some(provider) => provider,
            None => self.container_or_instance_role(region).await?,
        }))
    }

    /// `depth` is the number of `source_profile` settings that led to this profile.
    async fn profile_provider(&self, profile: &Profile, region: &str, depth: usize) -> Result<Option<Provider>, Error> {
        let (name, get) = (profile.name(), |key| setting(profile, key));
        // The key of a source profile takes precedence over its role, so that a profile can be its own source.
        if depth > 0 && get("aws_access_key_id").is_some() {
            return Ok(key_or_process(profile));
        }
        let uses_sso = get("role_arn").is_none() && get("sso_session").or(get("sso_start_url")).is_some();
        if uses_sso && get("sso_account_id").and(get("sso_role_name")).is_none() {
            return Err(Error::Precondition(format!(
                "the AWS profile {name} needs sso_account_id and sso_role_name: run `aws configure sso`"
            )));
        }
        if uses_sso || get("role_arn").and(get("web_identity_token_file")).is_some() {
            return default_chain(self.loader(region, Some(name), None)).await.map(Some);
        }
        let Some(arn) = get("role_arn") else {
            refuse_setting(profile, "login_session")?;
            return Ok(key_or_process(profile));
        };
        refuse_setting(profile, "mfa_serial")?;
        let source_profile = get("source_profile").map_or(Ok(None), |source| self.profile(Some(source)))?;
        let source = match (source_profile, get("credential_source")) {
            (Some(source), None) if depth < ROLE_CHAIN_MAX => {
                Box::pin(self.profile_provider(source, region, depth + 1)).await?
            }
            (None, Some("Environment")) => self.key_in_variables("AWS")?.map(AccessKey::into_provider),
            (None, Some("EcsContainer" | "Ec2InstanceMetadata")) => {
                Some(self.container_or_instance_role(region).await?)
            }
            _ => None,
        };
        let source = source.ok_or_else(|| {
            Error::Precondition(format!(
                "the AWS profile {name} has no credentials with which to assume its role: give it either a \
                 source_profile that leads to credentials, or a credential_source"
            ))
        })?;
        let mut role = AssumeRoleProvider::builder(arn)
            .configure(&self.loader(region, Some(name), None).load().await)
            .session_name(get("role_session_name").unwrap_or("stator-migrate"));
        if let Some(id) = get("external_id") {
            role = role.external_id(id);
        }
        if let Some(seconds) = get("duration_seconds") {
            let invalid = format!("set duration_seconds in the AWS profile {name} to a number from 900 to 43200");
            let seconds: u16 = seconds.parse().map_err(|_| Error::Precondition(invalid))?;
            role = role.session_length(Duration::from_secs(seconds.into()));
        }
        Ok(Some(Provider::new(role.build_from_provider(source).await)))
    }

    async fn container_or_instance_role(&self, region: &str) -> Result<Provider, Error> {
        default_chain(self.loader(region, None, None)).await
    }

    /// Configures `aws-config`, which sees a profile or a web identity's token file only if it is given here.
    ///
    /// It never sees `AWS_ENDPOINT_URL` or a profile's `endpoint_url`. They may point to the target, which would
    /// then receive the tokens for STS and SSO.
    fn loader(&self, region: &str, profile: Option<&str>, token_file: Option<&str>) -> ConfigLoader {
        let mut variables = self.variables.clone();
        for name in ["AWS_ENDPOINT_URL", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", TOKEN_FILE] {
            variables.remove(name);
        }
        variables.extend(token_file.map(|path| (TOKEN_FILE.to_owned(), path.to_owned())));
        let files = profile.map(|_| self.files.without_endpoint_urls()).unwrap_or_default();
        aws_config::defaults(BehaviorVersion::latest())
            .env(variables.into())
            .profile_files(files.for_sdk())
            .profile_name(profile.unwrap_or("default"))
            .region(Region::new(region.to_owned()))
            .http_client(connector::sdk_client(self.http.clone()))
            // `Credentials` caches the key, and the migration retries.
            .identity_cache(IdentityCache::no_cache())
            .retry_config(RetryConfig::disabled())
    }
}

async fn default_chain(loader: ConfigLoader) -> Result<Provider, Error> {
    loader.load().await.credentials_provider().ok_or_else(|| Error::Precondition(NO_CREDENTIALS.to_owned()))
}

/// Treats an empty setting as absent.
fn setting<'p>(profile: &'p Profile, key: &str) -> Option<&'p str> {
    profile.get(key).filter(|value| !value.is_empty())
}

/// Returns the access key of a profile, or else its `credential_process`.
fn key_or_process(profile: &Profile) -> Option<Provider> {
    let get = |key| setting(profile, key).map(str::to_owned);
    match get("aws_access_key_id").zip(get("aws_secret_access_key")) {
        Some((id, secret)) => Some(AccessKey { id, secret, session_token: get("aws_session_token") }.into_provider()),
        None => get("credential_process").map(|command| Provider::new(CredentialProcess(command))),
    }
}

/// Fails if the profile has the unsupported setting `key`.
fn refuse_setting(profile: &Profile, key: &str) -> Result<(), Error> {
    if setting(profile, key).is_none() {
        return Ok(());
    }
    let name = profile.name();
    Err(Error::Precondition(format!(
        "the AWS profile {name} uses {key}, which this command does not support. Let the AWS CLI provide the \
         credentials: add another profile with the line `credential_process = aws configure export-credentials \
         --profile {name}`, and use that one"
    )))
}
