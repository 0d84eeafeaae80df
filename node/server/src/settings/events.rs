//! A node's settings for queues, topics, schedules, workflows and asynchronous invocations.

use super::values;
use crate::{resources::disk_space, webhooks::WebhookClient};
use clap::Args;
use rustls_pki_types::{PrivateKeyDer, pem::PemObject};
use stator_cluster::admin::Size;
use stator_sns_service::{AllowedHosts, HostPattern, Signer, SigningKey};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

/// By default, messages may take this fraction of the disk, so that the rest remains for tables.
const DEFAULT_QUOTA_DIVISOR: u64 = 4;

/// Settings for the services that are built on durable messages.
#[derive(Args, Debug)]
pub struct EventSettings {
    /// Size of all messages and schedules that a node may hold before new ones are refused; use the same value on all
    /// nodes [default: a quarter of the disk]
    #[arg(long, env = "STATOR_MESSAGES_QUOTA", value_name = "SIZE", help_heading = "Queues and topics")]
    #[arg(value_parser = values::quota)]
    pub messages_quota: Option<Size>,
    /// Hosts that topics may send HTTP requests to: names, *.DOMAIN, addresses or ranges. A name must resolve to a
    /// public or a listed address. Use the same value on all nodes [default: none]
    #[arg(long, env = "STATOR_WEBHOOK_HOSTS", value_name = "HOST", help_heading = "Queues and topics")]
    #[arg(value_delimiter = ',')]
    pub webhook_hosts: Vec<HostPattern>,
    /// PEM file with the RSA key that signs the notifications of topics [default: they are not signed]
    #[arg(long, env = "STATOR_SNS_SIGNING_KEY", value_name = "FILE", help_heading = "Queues and topics")]
    #[arg(value_parser = signing_key, requires = "sns_certificate_url")]
    pub sns_signing_key: Option<(PathBuf, SigningKey)>,
    /// URL at which subscribers download the certificate of --sns-signing-key
    #[arg(long, env = "STATOR_SNS_CERTIFICATE_URL", value_name = "URL", help_heading = "Queues and topics")]
    #[arg(value_parser = http_url, requires = "sns_signing_key")]
    pub sns_certificate_url: Option<String>,
    /// Address of the cluster in queue URLs and in the links of notifications, such as that of its load balancer
    /// [default: the address that the client called, or that of the node]
    #[arg(long, env = "STATOR_QUEUE_ENDPOINT", value_name = "URL", help_heading = "Queues and topics")]
    #[arg(value_parser = endpoint)]
    pub queue_endpoint: Option<String>,
    /// How long a closed execution and its history are kept; use the same value on all nodes
    #[arg(long, env = "STATOR_WORKFLOW_RETENTION", default_value = "90d", value_name = "TIME")]
    #[arg(help_heading = "Workflows", value_parser = values::positive_time)]
    pub workflow_retention: Duration,
    #[command(flatten)]
    pub usage: super::usage::UsageSettings,
}

fn endpoint(text: &str) -> Result<String, String> {
    let url = values::origin(text.trim_end_matches('/')).ok();
    url.filter(|url| url.starts_with("http://") || url.starts_with("https://"))
        .ok_or_else(|| "expected http://HOST[:PORT] or https://HOST[:PORT], without a path".to_owned())
}

impl EventSettings {
    /// Returns the file that functions must not read, if there is one.
    pub fn secret_file(&self) -> Option<PathBuf> {
        self.sns_signing_key.as_ref().map(|(path, _)| path.clone())
    }

    pub(crate) fn webhook_hosts(&self) -> AllowedHosts {
        AllowedHosts(self.webhook_hosts.clone())
    }

    /// Returns the settings of SNS for a node that serves its clients with or without TLS.
    pub(crate) fn sns(&self, is_tls: bool) -> stator_sns_service::Settings {
        let key_and_url = self.sns_signing_key.clone().zip(self.sns_certificate_url.clone());
        stator_sns_service::Settings {
            webhook_hosts: self.webhook_hosts(),
            http_client: Some(Arc::new(WebhookClient::new())),
            signer: key_and_url.map(|((_, key), certificate_url)| Signer { key, certificate_url }),
            endpoint_url: self.queue_endpoint.clone(),
            is_tls,
        }
    }

    /// Returns the quota in bytes of a node that keeps its data in `data`, unless the disk's size is unknown.
    pub(crate) fn quota_bytes(&self, data: &Path) -> Option<u64> {
        let default = || Some(disk_space(data)?.total_bytes / DEFAULT_QUOTA_DIVISOR);
        self.messages_quota.map(|quota| quota.0).or_else(default)
    }
}

fn http_url(text: &str) -> Result<String, String> {
    let url = text.parse::<http::Uri>().ok().filter(|url| matches!(url.scheme_str(), Some("http" | "https")));
    let advice = || "use a URL like https://example.com/sns.pem".to_owned();
    url.map(|_| text.to_owned()).ok_or_else(advice)
}

fn signing_key(path: &str) -> Result<(PathBuf, SigningKey), String> {
    let der = PrivateKeyDer::from_pem_file(path).map_err(|error| format!("cannot read a private key: {error}"))?;
    let advice = |reason| format!("use an unencrypted RSA key of 2,048 to 4,096 bits ({reason})");
    Ok((path.into(), SigningKey::from_der(der.secret_der()).map_err(advice)?))
}
