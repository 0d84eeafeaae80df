//! Fetches the list of cluster nodes from one node.

use crate::{Address, Error};
use bytes::Bytes;
use http::{Request, StatusCode};
use serde::Deserialize;
use stator_http_client::{HttpClient, HttpOptions, read_body};
use std::time::Duration;
use tokio::time::timeout;

/// HTTP path that lists all nodes. Every node serves it on its DynamoDB port.
const PATH: &str = "/nodes";
/// A node that does not answer the discovery request within this time is considered dead.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const BODY_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of nodes that the client tracks.
pub const NODES_MAX: usize = 256;

#[derive(Deserialize)]
struct Nodes {
    nodes: Vec<String>,
}

/// Fetches the node list from the node at `address`. Returns `None` if the server responds without a list (for example
/// because it does not support discovery), and an error if it does not respond.
pub async fn fetch_nodes(address: &Address) -> Result<Option<Vec<Address>>, Error> {
    match timeout(REQUEST_TIMEOUT, fetch_nodes_without_timeout(address)).await {
        Ok(answer) => answer,
        Err(_) => Err(Error::unreachable(address, format!("no response within {} s", REQUEST_TIMEOUT.as_secs()))),
    }
}

async fn fetch_nodes_without_timeout(address: &Address) -> Result<Option<Vec<Address>>, Error> {
    let request = Request::get(format!("http://{}{PATH}", address.as_str())).body(Bytes::new());
    let request = request.map_err(|error| Error::unreachable(address, error))?;
    let client = HttpClient::new(HttpOptions::default()).map_err(|error| Error::unreachable(address, error))?;
    let response = client.send(request).await.map_err(|error| Error::unreachable(address, error))?;
    if response.status() != StatusCode::OK {
        return Ok(None);
    }
    // A response body that is too long or truncated is not an error, because it still shows that the server is alive.
    Ok(read_body(response.into_body(), BODY_BYTES_MAX).await.ok().and_then(|body| parse_nodes(&body)))
}

/// Parses `{"nodes":["host:port",...]}`. Returns `None` if the body has another format or contains no valid address.
fn parse_nodes(body: &[u8]) -> Option<Vec<Address>> {
    let nodes: Nodes = serde_json::from_slice(body).ok()?;
    let addresses: Vec<Address> =
        nodes.nodes.iter().take(NODES_MAX).filter_map(|text| Address::parse(text).ok()).collect();
    (!addresses.is_empty()).then_some(addresses)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_list_is_parsed_and_invalid_entries_are_skipped() {
        for (body, count) in [
            (r#"{"nodes":["127.0.0.1:8000","[::1]:8001"]}"#, Some(2)),
            (r#"{"nodes":["127.0.0.1:8000","no address"],"more":1}"#, Some(1)),
            (r#"{"nodes":[]}"#, None),
            (r#"{"nodes":"127.0.0.1:8000"}"#, None),
            ("<html>", None),
        ] {
            assert_eq!(parse_nodes(body.as_bytes()).map(|addresses| addresses.len()), count, "{body}");
        }
    }
}
