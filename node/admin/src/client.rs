//! The client side of the admin socket, used by the CLI and by nodes that join a node on the same machine.

use crate::{SocketError, socket_path, token::Token};
use hyper_util::rt::TokioIo;
use stator_proto::admin::{DiscoverRequest, admin_client::AdminClient};
use stator_storage::DataDirectory;
use std::{io, path::Path, time::Duration};
use tokio::net::UnixStream;
use tonic::{Status, body::Body, service::interceptor::InterceptedService, transport::Endpoint};
use tower::{ServiceExt, service_fn, util::BoxService};

/// A gRPC channel to a node that adds the admin token or a request signature to every call.
pub type Channel = BoxService<http::Request<Body>, http::Response<Body>, Status>;

/// Timeout of an admin call. It is longer than the node's own timeouts, so that the node's error arrives first.
pub const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Maximum size of a reply.
pub const REPLY_BYTES_MAX: usize = 64 << 20;

/// Returns a client of the `Admin` service that uses `channel`.
pub fn client(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX)
}

/// Connects to the `Admin` service of the node that runs on the data directory `data`.
pub async fn connect(data: &Path) -> Result<AdminClient<Channel>, SocketError> {
    open_socket(data, CALL_TIMEOUT).await.map(client)
}

/// Opens a channel to the admin socket in the data directory `data`.
pub async fn open_socket(data: &Path, call_timeout: Duration) -> Result<Channel, SocketError> {
    let path = socket_path(data)?;
    // Connect directly first, because the socket's error is more specific than the gRPC channel's.
    UnixStream::connect(&path).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::ConnectionRefused => {
            // The advice to start a node would not help if the node refuses the directory.
            if let Err(refusal) = DataDirectory::check_supported(data) {
                return SocketError::Call(refusal.to_string());
            }
            SocketError::Call(format!(
                "no stator node is running on the data directory {}: start one, or choose another directory with \
                 --data or STATOR_DATA",
                data.display()
            ))
        }
        io::ErrorKind::PermissionDenied => SocketError::Call(format!(
            "only the user who runs the node may open {}: run this command as that user",
            path.display()
        )),
        _ => SocketError::io(format!("cannot connect to {}", path.display()))(error),
    })?;
    let token = Token::read(&path)?;
    let connector = service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    // tonic requires a host name, but never resolves it.
    let endpoint = Endpoint::from_static("http://admin.stator").timeout(call_timeout);
    let channel =
        endpoint.connect_with_connector(connector).await.map_err(|error| SocketError::Call(error.to_string()))?;
    let channel = InterceptedService::new(channel, token).map_response(|response| response.map(Body::new));
    // Report transport errors as UNKNOWN, so that UNAVAILABLE always comes from the node itself.
    let transport_error = |error| {
        Status::unknown(format!(
            "the node is not responding ({}): try another node",
            Status::from_error(Box::new(error)).message()
        ))
    };
    Ok(channel.map_err(transport_error).boxed())
}

/// Returns the node's client endpoint URL and its region.
pub async fn endpoint(admin: &mut AdminClient<Channel>) -> Result<(String, String), SocketError> {
    let discovered = admin.discover(DiscoverRequest {}).await;
    let discovered = discovered.map_err(|status| SocketError::Call(status.message().to_owned()))?.into_inner();
    let scheme = if discovered.tls { "https" } else { "http" };
    Ok((format!("{scheme}://{}", discovered.addresses.first().map_or("", String::as_str)), discovered.region))
}
