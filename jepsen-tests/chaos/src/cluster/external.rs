//! External databases (other than Stator). They are described by their endpoints and, optionally, by commands that
//! start their nodes.

use super::{Cluster, Node, NodeProcess};
use crate::error::Error;
use stator_experiment::{Invalid, System, SystemNode};
use stator_launcher::{Process, command, free_address};
use std::path::Path;

/// Reads the file of `--system`, which has the keys of an experiment's `[system]`.
pub fn read_system(path: &Path) -> Result<System, Error> {
    let text = std::fs::read_to_string(path).map_err(Error::io(format!("read {}", path.display())))?;
    let refused = |message: String| Error::Usage(format!("{}: {message}", path.display()));
    let system: System = toml::from_str(&text).map_err(|error| refused(error.to_string()))?;
    system.validate().map_err(|Invalid { path, message }| refused(format!("{path}: {message}")))?;
    Ok(system)
}

/// Describes a database whose nodes are already running at `urls`.
pub fn attached_system(urls: &[String]) -> Result<System, Error> {
    let nodes = urls.iter().map(|url| match url.strip_prefix("http://").map(|rest| rest.trim_end_matches('/')) {
        Some(endpoint) if endpoint.contains(':') && !endpoint.contains('/') => {
            Ok(SystemNode { endpoint: Some(endpoint.to_owned()), command: Vec::new() })
        }
        _ => Err(Error::Usage(format!("invalid endpoint {url:?}: expected http://HOST:PORT"))),
    });
    Ok(System { name: urls.join(", "), region: None, nodes: nodes.collect::<Result<_, _>>()? })
}

impl Cluster {
    /// Starts the nodes that have a command, and waits until all endpoints accept connections.
    pub async fn attach(mut self, system: &System) -> Result<Cluster, Error> {
        self.external = Some(system.clone());
        for (index, node) in system.nodes.iter().enumerate() {
            let listen = node.endpoint.clone().map_or_else(free_address, Ok).map_err(Error::io("reserve a port"))?;
            match (node.command.is_empty(), accepts(&listen).await) {
                (true, false) => return Err(Error::Cluster(format!("nothing listens at {listen}: start the server"))),
                (false, true) => return Err(Error::Cluster(format!("{listen} is in use: stop that server first"))),
                _ => {}
            }
            let data = self.directory.path().join(format!("node-{}", index + 1));
            std::fs::create_dir(&data).map_err(Error::io(format!("create {}", data.display())))?;
            let port = listen.rsplit(':').next().unwrap_or_default();
            let expand = |word: &String| word.replace("{port}", port).replace("{data}", &data.to_string_lossy());
            let process = Process::new(command(node.command.iter().map(expand)), Some(data.with_extension("log")));
            let (client_address, proxy) = self.client_endpoint(index, &listen).await?;
            self.nodes.push(Node {
                process: process.with_group(),
                data,
                listen,
                client_address,
                peer_address: String::new(),
                is_member: true,
                _proxies: proxy.into_iter().collect(),
            });
            self.launch(index)?;
        }
        for index in self.members() {
            self.wait_ready(index).await?;
        }
        Ok(self)
    }

    /// Registers a newly started process with the proxies, the shared process list and the run's directory.
    pub(super) fn register_process(&mut self, index: usize, pid: u32) -> Result<(), Error> {
        self.links.set_process(self.proxy_number(index), Some(pid));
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
            read_system(&path)
        };
        let good = "name = 'x'\n[[node]]\nendpoint = '127.0.0.1:4567'\ncommand = ['npx', 'x']\n";
        assert!(read(good).is_ok_and(|system| system.is_managed()));
        assert!(read("name = 'x'\nnode = []\n").is_err());
        assert!(read(&good.replace("command", "comand")).is_err_and(|error| error.to_string().contains("comand")));
        assert!(attached_system(&["http://a:1/".to_owned()]).is_ok_and(|system| !system.is_managed()));
        assert!(attached_system(&["https://a:1".to_owned()]).is_err());
    }
}
