//! Settings of the public listener, which serves APIs and function URLs.

use super::values;
use crate::error::ServerError;
use clap::Args;
use http::Uri;
use stator_api_gateway_service::listener::{HostPattern, IpNet, websocket::SocketLimits};
use stator_cluster::admin::Size;
use stator_gateway::{PublicEndpoint, Tls, TlsSettings};
use std::{net::SocketAddr, path::PathBuf, time::Duration};

const HEADING: &str = "APIs and function URLs";

#[derive(Args, Debug)]
pub struct WebSettings {
    /// Serve APIs and function URLs at this address [default: off; dev: 127.0.0.1:8400, or another free port]
    #[arg(long, env = "STATOR_WEB_LISTEN", value_name = "HOST:PORT", help_heading = HEADING)]
    #[arg(value_parser = values::address)]
    pub web_listen: Option<SocketAddr>,
    /// Domain in the URLs of APIs and functions; behind a load balancer, a URL with its scheme and port. Use the same
    /// value on all nodes [default: localhost]
    #[arg(long, env = "STATOR_WEB_DOMAIN", value_name = "DOMAIN", help_heading = HEADING, value_parser = domain)]
    pub web_domain: Option<Uri>,
    /// Answer ACME challenges and redirect other requests to HTTPS at this address, usually port 80 [default: off]
    #[arg(long, env = "STATOR_WEB_REDIRECT_LISTEN", value_name = "HOST:PORT", help_heading = HEADING)]
    #[arg(value_parser = values::address)]
    pub web_redirect_listen: Option<SocketAddr>,
    /// Serve HTTPS and HTTP/2 at --web-listen with the certificates of custom domains
    #[arg(long, env = "STATOR_WEB_TLS", help_heading = HEADING)]
    pub web_tls: bool,
    /// Certificate chain (PEM) for the names that are not custom domains; implies --web-tls
    #[arg(long, env = "STATOR_WEB_TLS_CERT", value_name = "FILE", help_heading = HEADING)]
    pub web_tls_cert: Option<PathBuf>,
    /// Private key for --web-tls-cert (PEM)
    #[arg(long, env = "STATOR_WEB_TLS_KEY", value_name = "FILE", help_heading = HEADING)]
    pub web_tls_key: Option<PathBuf>,
    /// Hosts that HTTP integrations and JWT authorizers may call, in the form of --webhook-hosts [default: none]
    #[arg(long, env = "STATOR_WEB_UPSTREAM_HOSTS", value_name = "HOST", help_heading = HEADING, value_delimiter = ',')]
    pub web_upstream_hosts: Vec<HostPattern>,
    /// Addresses or ranges of the proxies whose X-Forwarded-For and X-Forwarded-Proto are believed [default: none]
    #[arg(long, env = "STATOR_WEB_TRUSTED_PROXIES", value_name = "RANGE", help_heading = HEADING)]
    #[arg(value_delimiter = ',', value_parser = range)]
    pub web_trusted_proxies: Vec<IpNet>,
    /// Addresses or ranges of the clients that may call private APIs, in addition to functions [default: none]
    #[arg(long, env = "STATOR_WEB_PRIVATE_RANGES", value_name = "RANGE", help_heading = HEADING)]
    #[arg(value_delimiter = ',', value_parser = range)]
    pub web_private_ranges: Vec<IpNet>,
    /// Value of aws:SourceVpce in requests to private APIs; use the same value on all nodes
    #[arg(long, env = "STATOR_WEB_VPC_ENDPOINT", default_value = "vpce-00000000000000000", value_name = "ID")]
    #[arg(help_heading = HEADING)]
    pub web_vpc_endpoint: String,
    /// Maximum number of public connections, and of connections to upstream hosts
    #[arg(long, env = "STATOR_WEB_CONNECTIONS_MAX", default_value = "4096", value_name = "COUNT")]
    #[arg(help_heading = HEADING, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub web_connections_max: u32,
    /// Memory for the bodies of public requests and responses, in addition to --memory
    #[arg(long, env = "STATOR_WEB_MEMORY", default_value = "128MiB", value_name = "SIZE", help_heading = HEADING)]
    #[arg(value_parser = values::size)]
    pub web_memory: Size,
    /// Maximum size of a frame from a WebSocket client
    #[arg(long, env = "STATOR_WEB_SOCKET_FRAME_MAX", default_value = "32KiB", value_name = "SIZE")]
    #[arg(help_heading = HEADING, value_parser = message_size)]
    pub web_socket_frame_max: usize,
    /// Maximum size of a WebSocket message
    #[arg(long, env = "STATOR_WEB_SOCKET_MESSAGE_MAX", default_value = "128KiB", value_name = "SIZE")]
    #[arg(help_heading = HEADING, value_parser = message_size)]
    pub web_socket_message_max: usize,
    /// Close a WebSocket after this time without traffic
    #[arg(long, env = "STATOR_WEB_SOCKET_IDLE_TIMEOUT", default_value = "10m", value_name = "TIME")]
    #[arg(help_heading = HEADING, value_parser = values::positive_time)]
    pub web_socket_idle_timeout: Duration,
    /// Close a WebSocket after this time in total
    #[arg(long, env = "STATOR_WEB_SOCKET_DURATION_MAX", default_value = "2h", value_name = "TIME")]
    #[arg(help_heading = HEADING, value_parser = values::positive_time)]
    pub web_socket_duration_max: Duration,
    #[command(flatten)]
    pub acme: super::acme::AcmeSettings,
    #[command(flatten)]
    pub user_pools: super::user_pools::UserPoolSettings,
}

impl WebSettings {
    pub(crate) fn socket_limits(&self) -> SocketLimits {
        SocketLimits {
            frame_bytes_max: self.web_socket_frame_max,
            message_bytes_max: self.web_socket_message_max,
            idle_timeout: self.web_socket_idle_timeout,
            duration_max: self.web_socket_duration_max,
        }
    }

    /// Returns the files that functions must not read.
    pub fn secret_files(&self) -> Vec<PathBuf> {
        self.web_tls_key.iter().chain(&self.user_pools.smtp_password_file).cloned().collect()
    }

    /// Returns whether `--web-listen` serves HTTPS.
    pub fn has_tls(&self) -> bool {
        self.web_tls || self.web_tls_cert.is_some()
    }

    pub(crate) fn load_tls(&self) -> Result<Option<Tls>, ServerError> {
        match (self.web_tls_cert.clone(), self.web_tls_key.clone()) {
            (None, None) => Ok(None),
            (Some(certificate), Some(key)) => Ok(Some(Tls::load(&TlsSettings { certificate, key })?)),
            _ => Err(ServerError::Usage("pass both --web-tls-cert and --web-tls-key, or neither".to_owned())),
        }
    }

    /// Returns the address in URLs. A node without a listener has one only if `--web-domain` determines the port.
    pub(crate) fn endpoint(&self, listening_port: Option<u16>) -> PublicEndpoint {
        let given = self.web_domain.as_ref();
        let is_https = given.and_then(Uri::scheme_str).map(|scheme| scheme == "https");
        let scheme_port = is_https.map(|is_https| if is_https { 443 } else { 80 });
        let Some(port) = given.and_then(Uri::port_u16).or(scheme_port).or(listening_port) else {
            return PublicEndpoint::Disabled;
        };
        let domain = given.and_then(Uri::host).unwrap_or("localhost").to_owned();
        PublicEndpoint::Enabled { is_https: is_https.unwrap_or(self.has_tls()), domain, port }
    }
}

fn domain(text: &str) -> Result<Uri, &'static str> {
    let text = text.trim_end_matches('/').to_ascii_lowercase();
    let authority = text.strip_prefix("https://").or(text.strip_prefix("http://")).unwrap_or(&text);
    let (name, port) = authority.split_once(':').unwrap_or((authority, "0"));
    let is_valid = matches!(name.parse::<HostPattern>(), Ok(HostPattern::Name(_))) && port.parse::<u16>().is_ok();
    text.parse().ok().filter(|_| is_valid).ok_or("use a domain such as example.com, or a URL without a path")
}

fn message_size(text: &str) -> Result<usize, String> {
    match values::size(text)?.0 {
        bytes @ 1_024..=1_048_576 => Ok(bytes as usize),
        _ => Err("use a size from 1KiB to 1MiB".to_owned()),
    }
}

fn range(text: &str) -> Result<IpNet, &'static str> {
    match text.parse::<HostPattern>() {
        Ok(HostPattern::Range(range)) => Ok(range),
        _ => Err("use an address, or a range such as 10.0.0.0/8"),
    }
}
