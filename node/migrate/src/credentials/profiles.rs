//! Prepares AWS's shared `config` and `credentials` files for the parser of `aws-config`.

use crate::{Error, https::printable};
use aws_config::profile::{self, ProfileSet};
use aws_runtime::env_config::file::{EnvConfigFileKind, EnvConfigFiles};
use aws_types::os_shim_internal::{Env, Fs};

/// The contents of both files.
#[derive(Default)]
pub struct ProfileFiles {
    config: String,
    credentials: String,
}

impl ProfileFiles {
    pub fn new(config: &str, credentials: &str) -> ProfileFiles {
        ProfileFiles { config: normalize(config, "[profile "), credentials: normalize(credentials, "[") }
    }

    /// Merges the profiles of both files. It never waits.
    pub async fn parse(&self) -> Result<ProfileSet, Error> {
        profile::load(&Fs::from_slice(&[]), &Env::from_slice(&[]), &self.for_sdk(), None).await.map_err(|error| {
            let reason = printable(&std::error::Error::source(&error).unwrap_or(&error).to_string());
            Error::Precondition(format!("correct AWS's config or credentials file: {reason}"))
        })
    }

    /// Leaves out each profile's `endpoint_url`, but not the indented ones of a `services` section.
    pub fn without_endpoint_urls(&self) -> ProfileFiles {
        let is_kept = |line: &&str| !line.to_ascii_lowercase().starts_with("endpoint_url");
        let kept = |text: &str| text.split_inclusive('\n').filter(is_kept).collect();
        ProfileFiles { config: kept(&self.config), credentials: kept(&self.credentials) }
    }

    pub fn for_sdk(&self) -> EnvConfigFiles {
        EnvConfigFiles::builder()
            .with_contents(EnvConfigFileKind::Config, &self.config)
            .with_contents(EnvConfigFileKind::Credentials, &self.credentials)
            .build()
    }
}

/// Percent-encodes the characters of a profile's name for which `aws-config` would ignore the profile.
pub fn encode_name(name: &str) -> String {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"_-/.@:+".contains(&byte);
    name.bytes().map(|byte| if is_allowed(byte) { char::from(byte).into() } else { format!("%{byte:02X}") }).collect()
}

/// Rewrites what the AWS CLI accepts and `aws-config` does not: indentation, a colon in place of `=`, and any character
/// in a profile's name, which follows `prefix`. Lines that are indented below a setting, such as `s3 =`, belong to that
/// setting and stay.
fn normalize(text: &str, prefix: &str) -> String {
    let mut setting_indent = None;
    let lines = text.trim_start_matches('\u{feff}').lines().map(|line| {
        let content = line.trim_start();
        let indent = line.len() - content.len();
        if content.is_empty() || content.starts_with(['#', ';']) {
            return String::new();
        }
        if setting_indent.is_some_and(|outer| indent > outer) {
            return line.to_owned();
        }
        setting_indent = (!content.starts_with('[')).then_some(indent);
        if let Some((name, _)) = content.strip_prefix(prefix).and_then(|rest| rest.split_once(']')) {
            format!("{prefix}{}]", encode_name(name.trim().trim_matches(['"', '\''])))
        } else if setting_indent.is_some() {
            content.replacen([':', '='], "=", 1)
        } else {
            content.to_owned()
        }
    });
    lines.collect::<Vec<_>>().join("\n")
}
