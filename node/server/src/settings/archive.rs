//! Settings for the archive's location and encryption, and for the buckets used by exports and imports.

use super::{secret, time};
use crate::error::ServerError;
use base64::{Engine, prelude::BASE64_STANDARD};
use clap::Args;
use stator_objects::{S3, S3Location};
use std::{path::PathBuf, str::FromStr, time::Duration};
use zeroize::Zeroizing;

const KEY_VARIABLE: &str = "STATOR_ARCHIVE_KEY";

/// A 256-bit key that encrypts (wraps) the archive's data keys.
pub type ArchiveKey = Zeroizing<[u8; 32]>;

#[derive(Args, Debug)]
pub struct ArchiveSettings {
    #[command(flatten)]
    pub access: ArchiveAccess,
    /// Maximum delay before a change is archived, for tables with point-in-time recovery [default: 60s; dev: 5s]
    #[arg(long, env = "STATOR_ARCHIVE_INTERVAL", value_name = "TIME")]
    #[arg(help_heading = "Backups", value_parser = interval)]
    pub archive_interval: Option<Duration>,
    /// Buckets for exports, imports and functions: a directory whose subdirectories are buckets, `s3://` for all
    /// buckets that the node's credentials can access, or `none`. Use the same value on all nodes [default: on a single
    /// node, buckets/ in the data directory]
    #[arg(long, env = "STATOR_BUCKETS", value_name = "LOCATION", help_heading = "Backups")]
    pub buckets: Option<BucketsLocation>,
    /// Where to store the objects of the cluster's own S3 buckets: a directory or `s3://BUCKET/PREFIX`. All nodes must
    /// use the same store [default: on a single node, objects/ in the data directory]
    #[arg(long, env = "STATOR_OBJECT_STORE", value_name = "LOCATION", help_heading = "Backups")]
    pub object_store: Option<ArchiveLocation>,
}

/// The location, keys and S3 endpoint needed to read an archive.
#[derive(Args, Clone, Debug)]
pub struct ArchiveAccess {
    /// Where to store backups: a directory or `s3://BUCKET/PREFIX`. All nodes must use the same archive [default: on a
    /// single node, archive/ in the data directory]
    #[arg(long, env = "STATOR_ARCHIVE", value_name = "LOCATION", help_heading = "Backups")]
    pub archive: Option<ArchiveLocation>,
    /// File containing the backup encryption key, such as the output of `openssl rand -hex 32`; additional lines are
    /// older keys, used only for reading [default: no encryption]
    #[arg(long, env = "STATOR_ARCHIVE_KEY_FILE", value_name = "FILE", help_heading = "Backups")]
    pub archive_key_file: Option<PathBuf>,
    /// S3 server for `s3://` locations; credentials and region come from the AWS environment variables [default:
    /// $AWS_ENDPOINT_URL_S3, else AWS]
    #[arg(long, env = "STATOR_S3_ENDPOINT", value_name = "URL")]
    #[arg(help_heading = "Backups", value_parser = S3::check_endpoint)]
    pub s3_endpoint: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ArchiveLocation {
    Folder(PathBuf),
    S3(S3Location),
}

impl FromStr for ArchiveLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<ArchiveLocation, String> {
        if text.starts_with("s3://") {
            text.parse().map(ArchiveLocation::S3)
        } else {
            folder(text).map(ArchiveLocation::Folder)
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum BucketsLocation {
    None,
    Folder(PathBuf),
    S3,
}

impl FromStr for BucketsLocation {
    type Err = String;

    fn from_str(text: &str) -> Result<BucketsLocation, String> {
        match text {
            "none" => Ok(BucketsLocation::None),
            "s3://" => Ok(BucketsLocation::S3),
            _ if text.starts_with("s3:") => {
                Err("clients choose the bucket in each request: pass only `s3://`".to_owned())
            }
            _ => folder(text).map(BucketsLocation::Folder),
        }
    }
}

fn folder(text: &str) -> Result<PathBuf, String> {
    let path = text.strip_prefix("file://").filter(|path| path.starts_with('/')).unwrap_or(text);
    if path.is_empty() || path.contains("://") || path.starts_with("s3:") {
        return Err("expected a directory, file:///DIRECTORY, or an s3:// URL".to_owned());
    }
    std::path::absolute(path).map_err(|error| error.to_string())
}

fn interval(text: &str) -> Result<Duration, String> {
    let interval = time::duration(text)?;
    if (1..=3_600).contains(&interval.as_secs()) {
        Ok(interval)
    } else {
        Err("the interval must be between 1s and 1h".to_owned())
    }
}

impl ArchiveAccess {
    /// Returns the backup archive's encryption keys. The first encrypts new data keys, and all are tried for reading.
    /// An empty list means no encryption.
    pub fn keys(&self) -> Result<Vec<ArchiveKey>, ServerError> {
        let text = Zeroizing::new(secret::read(self.archive_key_file.as_deref(), KEY_VARIABLE)?.unwrap_or_default());
        let keys: Option<Vec<_>> =
            text.split([',', ' ', '\t', '\r', '\n']).filter(|word| !word.is_empty()).map(key).collect();
        // An empty key file or variable is an error, so that a user who intended encryption does not get unencrypted
        // backups.
        let is_configured = self.archive_key_file.is_some() || std::env::var_os(KEY_VARIABLE).is_some();
        keys.filter(|keys| !is_configured || !keys.is_empty()).ok_or_else(|| {
            let source =
                self.archive_key_file.as_ref().map_or(KEY_VARIABLE.to_owned(), |file| file.display().to_string());
            ServerError::Usage(format!(
                "{source}: an archive key must be 32 bytes in hex or base64, such as the output of `openssl rand -hex \
                 32`"
            ))
        })
    }
}

fn key(text: &str) -> Option<ArchiveKey> {
    let bytes = Zeroizing::new(hex::decode(text).ok().or_else(|| BASE64_STANDARD.decode(text).ok())?);
    bytes.as_slice().try_into().ok().map(Zeroizing::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_file_accepts_hex_and_base64_and_rejects_empty_or_invalid_keys() {
        let file = tempfile::NamedTempFile::new().expect("create a temporary file");
        let read = |text: String| {
            std::fs::write(file.path(), text).expect("write the file");
            let access = ArchiveAccess { archive: None, archive_key_file: Some(file.path().into()), s3_endpoint: None };
            access.keys().map(|keys| keys.iter().map(|key| key[31]).collect::<Vec<u8>>()).ok()
        };
        assert_eq!(read(format!("{}\n{}\n", hex::encode([1; 32]), BASE64_STANDARD.encode([2; 32]))), Some(vec![1, 2]));
        for wrong in [String::new(), hex::encode([1; 31]), format!("{} password", hex::encode([1; 32]))] {
            assert_eq!(read(wrong), None);
        }
    }

    #[test]
    fn archive_location_accepts_only_directories_and_s3_urls() {
        assert_eq!("file:///a/b".parse(), Ok(ArchiveLocation::Folder("/a/b".into())));
        assert!(matches!("s3://bucket/a/".parse(), Ok(ArchiveLocation::S3(url)) if url.to_string() == "s3://bucket/a"));
        for wrong in ["", "s3://", "s3:/bucket", "s3://bucket//a", "s3://bucket/../a", "gs://bucket", "file://a"] {
            assert!(wrong.parse::<ArchiveLocation>().is_err(), "{wrong}");
        }
        assert!("s3://bucket".parse::<BucketsLocation>().is_err());
    }
}
