//! Connects CLI commands to a running node, through the admin socket in its data directory or through its client port.

pub mod dynamodb;
mod remote;
pub mod trust;

pub use remote::metrics;

use crate::{
    admin::{Token, socket_path},
    error::ServerError,
    settings::{AnyTarget, Target, data_directory, status::endpoint_from_env},
};
use hyper_util::rt::TokioIo;
use stator_proto::admin::{DiscoverRequest, admin_client::AdminClient};
use std::{io, path::Path, time::Duration};
use tokio::net::UnixStream;
use tonic::{Code, Status, body::Body, service::interceptor::InterceptedService, transport::Endpoint};
use tower::{ServiceExt, service_fn, util::BoxService};

/// A gRPC channel to a node that adds the admin token or a request signature to every call.
pub type Channel = BoxService<http::Request<Body>, http::Response<Body>, Status>;

/// Timeout of an admin call. It is longer than the node's own timeouts, so that the node's error arrives first.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Connects to a node through its client port if an endpoint is set, and through the local admin socket otherwise.
pub async fn connect_any(target: &AnyTarget) -> Result<AdminClient<Channel>, ServerError> {
    match target.endpoint() {
        Some(url) => remote::channel(&url).map(client),
        None => connect(&target.local).await,
    }
}

fn client(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX)
}

/// Connects to the admin socket of the node that runs on the target's data directory.
pub async fn connect(target: &Target) -> Result<AdminClient<Channel>, ServerError> {
    socket_channel(target, CALL_TIMEOUT).await.map(client)
}

pub async fn socket_channel(target: &Target, call_timeout: Duration) -> Result<Channel, ServerError> {
    let data = data_directory(target.data.clone())?;
    // Other commands follow the AWS endpoint variables. If these point to a different cluster, the user does not mean
    // the `stator dev` that also runs here.
    if let Some(configured) = endpoint_from_env().filter(|_| target.data.is_none()) {
        let (served, _) = endpoint(&mut client(open_socket(&data, CALL_TIMEOUT).await?)).await?;
        if configured.trim_end_matches('/').replace("//localhost:", "//127.0.0.1:") != served {
            return Err(ServerError::Usage(format!(
                "the AWS environment variables point to {configured}, but this command would use the node at {served}: choose a node by passing its data directory to --data. The data directory of this node is {}",
                data.display()
            )));
        }
    }
    open_socket(&data, call_timeout).await
}

async fn open_socket(data: &Path, call_timeout: Duration) -> Result<Channel, ServerError> {
    let path = socket_path(data)?;
    // Connect directly first, because the socket's error is more specific than the gRPC channel's.
    UnixStream::connect(&path).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::ConnectionRefused => {
            ServerError::Administration(format!(
                "no stator node is running on the data directory {}: start one, or choose another directory with --data or STATOR_DATA",
                data.display()
            ))
        }
        io::ErrorKind::PermissionDenied => ServerError::Administration(format!(
            "only the user who runs the node may open {}: run this command as that user",
            path.display()
        )),
        _ => ServerError::io(format!("cannot connect to {}", path.display()))(error),
    })?;
    let token = Token::read(&path)?;
    let connector = service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    // tonic requires a host name, but never resolves it.
    let endpoint = Endpoint::from_static("http://admin.stator").timeout(call_timeout);
    let channel = endpoint
        .connect_with_connector(connector)
        .await
        .map_err(|error| ServerError::Administration(error.to_string()))?;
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
pub async fn endpoint(admin: &mut AdminClient<Channel>) -> Result<(String, String), ServerError> {
    let discovered = admin.discover(DiscoverRequest {}).await.map_err(call_failed)?.into_inner();
    let scheme = if discovered.tls { "https" } else { "http" };
    Ok((format!("{scheme}://{}", discovered.addresses.first().map_or("", String::as_str)), discovered.region))
}

/// Converts a failed admin call into an error that carries the node's message unchanged.
pub fn call_failed(status: Status) -> ServerError {
    ServerError::Administration(status.message().to_owned())
}

/// Like [`call_failed`], but for a call that changes the cluster. After a timeout or a lost connection, adds a warning
/// that the change may have been applied.
pub fn change_failed(status: Status) -> ServerError {
    match status.code() {
        Code::Unknown | Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Internal => {
            let advice = "The change may have been made, or may still be made: check before you repeat the command";
            ServerError::Administration(format!("{}\n{advice}", status.message()))
        }
        _ => call_failed(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timed_out_change_is_reported_as_uncertain_but_rejected_change_is_not() {
        let is_uncertain = |status| change_failed(status).to_string().contains("may still be made");
        assert!(is_uncertain(Status::unavailable("no majority")) && is_uncertain(Status::unknown("no answer")));
        assert!(!is_uncertain(Status::not_found("no such key")));
    }
}
