//! External databases (other than Stator). They are described by their endpoints and, optionally, by commands that
//! start their nodes.

use super::{Cluster, Node, NodeProcess, Plan, Roster};
use crate::{error::Error, leftovers::RunDirectory, sdk::AccessKey};
use serde::Deserialize;
use stator_launcher::{Process, command};
use stator_links::Links;
use std::path::Path;

/// An external database, as described by its TOML file.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct System {
    pub name: String,
    #[serde(rename = "node")]
    pub nodes: Vec<SystemNode>,
}

#[derive(Clone, PartialEq, Eq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SystemNode {
    /// HOST:PORT at which the node serves the DynamoDB API over plain HTTP.
    pub endpoint: String,
    /// Program and arguments that start the node, which must stay in the foreground. If empty, the node is already
    /// running and cannot be killed or paused.
    #[serde(default)]
    pub command: Vec<String>,
}

impl System {
    pub fn read(path: &Path) -> Result<System, Error> {
        let text = std::fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))?;
        let system: System =
            toml::from_str(&text).map_err(|error| Error::Usage(format!("{}: {error}", path.display())))?;
        if system.nodes.is_empty() {
            return Err(Error::Usage(format!("{}: at least one [[node]] is required", path.display())));
        }
        Ok(system)
    }

    /// Describes a database whose nodes are already running at `urls`.
    pub fn attached(urls: &[String]) -> Result<System, Error> {
        let nodes = urls.iter().map(|url| match url.strip_prefix("http://").map(|rest| rest.trim_end_matches('/')) {
            Some(endpoint) if endpoint.contains(':') && !endpoint.contains('/') => {
                Ok(SystemNode { endpoint: endpoint.to_owned(), command: Vec::new() })
            }
            _ => Err(Error::Usage(format!("invalid endpoint {url:?}: expected http://HOST:PORT"))),
        });
        Ok(System { name: urls.join(", "), nodes: nodes.collect::<Result<_, _>>()? })
    }

    /// Returns whether the harness starts all nodes of this database itself.
    pub fn is_managed(&self) -> bool {
        self.nodes.iter().all(|node| !node.command.is_empty())
    }
}

impl Cluster {
    /// Starts the nodes that have a command, and waits until all endpoints accept connections.
    pub async fn attach(plan: Plan, system: System, directory: RunDirectory, key: AccessKey) -> Result<Cluster, Error> {
        let links = Links::new(plan.seed);
        let mut cluster = Cluster {
            plan,
            nodes: Vec::new(),
            links,
            remote_links: None,
            bridge: None,
            directory,
            roster: Roster::default(),
            environment: Vec::new(),
            external: Some(system.clone()),
            key,
        };
        for (index, node) in system.nodes.into_iter().enumerate() {
            let data = cluster.directory.path().join(format!("node-{}", index + 1));
            let (client_address, proxy) = cluster.client_endpoint(index, &node.endpoint).await?;
            cluster.nodes.push(Node {
                process: Process::new(command(node.command), Some(data.with_extension("log"))),
                data,
                listen: node.endpoint,
                client_address,
                peer_address: String::new(),
                is_member: true,
                _proxies: proxy.into_iter().collect(),
            });
            cluster.launch(index)?;
        }
        for index in cluster.members() {
            cluster.wait_ready(index).await?;
        }
        Ok(cluster)
    }

    /// Registers a newly started process with the proxies, the shared process list and the run's directory.
    pub(super) fn register_process(&mut self, index: usize, pid: u32) -> Result<(), Error> {
        self.links.set_process(index, Some(pid));
        self.roster.set(NodeProcess { number: index + 1, data: self.nodes[index].data.clone(), pid });
        self.directory.record_process(pid)
    }
}

/// Returns whether `address` accepts TCP connections.
pub(super) async fn accepts(address: &str) -> bool {
    let connect = tokio::net::TcpStream::connect(address);
    matches!(tokio::time::timeout(std::time::Duration::from_secs(2), connect).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn external_systems_are_parsed_from_toml_and_urls() {
        let directory = tempfile::tempdir().expect("create a temporary directory");
        let path = directory.path().join("system.toml");
        let read = |text: &str| {
            std::fs::write(&path, text).expect("writable");
            System::read(&path)
        };
        let good = "name = 'x'\n[[node]]\nendpoint = '127.0.0.1:4567'\ncommand = ['npx', 'x']\n";
        assert!(read(good).is_ok_and(|system| system.is_managed()));
        assert!(read("name = 'x'\nnode = []\n").is_err());
        assert!(read(&good.replace("command", "comand")).is_err_and(|error| error.to_string().contains("comand")));
        assert!(System::attached(&["http://a:1/".to_owned()]).is_ok_and(|system| !system.is_managed()));
        assert!(System::attached(&["https://a:1".to_owned()]).is_err());
    }
}
