//! Lets a function with a network namespace call the node over HTTPS under other host names, such as AWS's.

use crate::{
    deployment::{Deployment, Endpoint},
    interpreter::RuntimeFamily,
    layers::create_readable_folder,
    sandbox::plan::{Bind, HOSTS_FILE, HTTPS_ROOT, LOCAL_HOSTS},
};
use std::{
    fs, io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

const CA_FILE: &str = "ca.pem";

/// The server behind port 443 of each network namespace, and the files with which functions find and trust it.
pub struct HttpsEndpoint {
    /// Mounted as a whole, so that running instances see a file that has been replaced.
    folder: PathBuf,
    pub(crate) server: Arc<dyn Endpoint>,
}

impl HttpsEndpoint {
    /// Creates the files in the runner's folder. `ca_pem` is the certificate of the CA that signs for `server`.
    pub(crate) fn create(parent: &Path, ca_pem: &str, server: Arc<dyn Endpoint>) -> io::Result<HttpsEndpoint> {
        let endpoint = HttpsEndpoint { folder: parent.join("https"), server };
        create_readable_folder(&endpoint.folder)?;
        endpoint.replace(CA_FILE, ca_pem)?;
        endpoint.set_hosts(&[])?;
        Ok(endpoint)
    }

    /// Replaces the host names that resolve to this endpoint, also in running instances. Skips names that `/etc/hosts`
    /// cannot hold, such as wildcards. Does blocking file I/O, and must not be called concurrently.
    pub fn set_hosts(&self, names: &[String]) -> io::Result<()> {
        self.replace(HOSTS_FILE, &hosts_file(names))
    }

    fn replace(&self, name: &str, text: &str) -> io::Result<()> {
        let temporary = self.folder.join(".new");
        fs::write(&temporary, text)?;
        fs::set_permissions(&temporary, fs::Permissions::from_mode(0o644))?;
        fs::rename(temporary, self.folder.join(name))
    }

    pub(crate) fn bind(&self) -> Bind {
        Bind { source: self.folder.clone(), target: PathBuf::from(HTTPS_ROOT) }
    }
}

fn hosts_file(names: &[String]) -> String {
    let is_valid = |name: &&String| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
    let lines = names.iter().filter(is_valid).flat_map(|name| ["127.0.0.1 ", name.as_str(), "\n"]);
    [LOCAL_HOSTS].into_iter().chain(lines).collect()
}

/// Returns whether Node.js gets `--use-openssl-ca`, so that it reads `SSL_CERT_FILE` at its first TLS connection. With
/// `NODE_EXTRA_CA_CERTS`, Node.js 20 parses all of its own roots at startup, which takes about 70 ms.
pub(crate) fn uses_openssl_ca(deployment: &Deployment) -> bool {
    // Node.js refuses to start with both options.
    let is_bundled = |options: &String| options.replace('_', "-").contains("--use-bundled-ca");
    RuntimeFamily::of(&deployment.runtime) == Some(RuntimeFamily::Node)
        && !deployment.environment.contains_key("SSL_CERT_FILE")
        && !deployment.environment.get("NODE_OPTIONS").is_some_and(is_bundled)
}

/// Returns the default variables that make TLS clients trust the CA. The file needs no other roots, because the
/// namespace reaches no other server.
///
/// `AWS_CA_BUNDLE` is not set: botocore also reads `REQUESTS_CA_BUNDLE`, and the SDK for Go rejects `AWS_CA_BUNDLE` if
/// the application has its own HTTP client.
pub(crate) fn ca_variables(deployment: &Deployment) -> impl Iterator<Item = (String, String)> {
    let extra = (!uses_openssl_ca(deployment)).then_some("NODE_EXTRA_CA_CERTS");
    let names = ["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"].into_iter().chain(extra);
    names.map(|name| (name.to_owned(), format!("{HTTPS_ROOT}/{CA_FILE}")))
}

#[cfg(test)]
mod tests {
    use super::hosts_file;

    #[test]
    fn hosts_file_skips_wildcards_and_names_with_separators() {
        let names = ["*.example.com", "a\n10.0.0.1 b", "a-1.example.com"].map(str::to_owned);
        assert_eq!(hosts_file(&names), "127.0.0.1 localhost function\n127.0.0.1 a-1.example.com\n");
    }
}
