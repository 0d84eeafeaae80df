//! The way to a running node: the socket in its data directory, or its port for clients.

pub mod dynamodb;
mod remote;
pub mod trust;

pub use remote::metrics;

use crate::{
    admin::{Token, socket_path},
    error::ServerError,
    settings::{AnyTarget, Target, data_directory, status::endpoint_of_clients},
};
use hyper_util::rt::TokioIo;
use stator_proto::admin::{DiscoverRequest, admin_client::AdminClient};
use std::{io, path::Path, time::Duration};
use tokio::net::UnixStream;
use tonic::{Code, Status, body::Body, service::interceptor::InterceptedService, transport::Endpoint};
use tower::{ServiceExt, service_fn, util::BoxService};

/// To a node, with its token or a signature in every call.
pub type Channel = BoxService<http::Request<Body>, http::Response<Body>, Status>;

/// Longer than the node itself tries.
const ANSWER_MAX: Duration = Duration::from_secs(20);
const REPLY_BYTES_MAX: usize = 64 << 20;

/// Connects to a node, wherever it is.
pub async fn reach(target: &AnyTarget) -> Result<AdminClient<Channel>, ServerError> {
    match target.endpoint() {
        Some(url) => remote::channel(&url).map(client),
        None => connect(&target.here).await,
    }
}

fn client(channel: Channel) -> AdminClient<Channel> {
    AdminClient::new(channel).max_decoding_message_size(REPLY_BYTES_MAX)
}

/// Connects to the node of that data directory.
pub async fn connect(target: &Target) -> Result<AdminClient<Channel>, ServerError> {
    socket_channel(target, ANSWER_MAX).await.map(client)
}

pub async fn socket_channel(target: &Target, answer_max: Duration) -> Result<Channel, ServerError> {
    let data = data_directory(target.data.clone())?;
    // Other commands follow AWS's variables. Who has set them to a cluster does not mean the `stator dev` that runs as well.
    if let Some(meant) = endpoint_of_clients().filter(|_| target.data.is_none()) {
        let (served, _) = endpoint(&mut client(open_socket(&data, ANSWER_MAX).await?)).await?;
        if meant.trim_end_matches('/').replace("//localhost:", "//127.0.0.1:") != served {
            return Err(ServerError::Usage(format!(
                "AWS's variables name {meant}, but this command would ask the node at {served}: name a node's data directory with \
                 --data. That of this one is {}",
                data.display()
            )));
        }
    }
    open_socket(&data, answer_max).await
}

async fn open_socket(data: &Path, answer_max: Duration) -> Result<Channel, ServerError> {
    let path = socket_path(data)?;
    // Tried by itself first, for its error says more than the channel's.
    UnixStream::connect(&path).await.map_err(|error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory | io::ErrorKind::ConnectionRefused => {
            ServerError::Administration(format!(
                "no stator runs on the data directory {}: start it, or name another one with --data or STATOR_DATA",
                data.display()
            ))
        }
        io::ErrorKind::PermissionDenied => ServerError::Administration(format!(
            "{} may be opened only by the user who runs that stator: call this as that user",
            path.display()
        )),
        _ => ServerError::io(format!("connect to {}", path.display()))(error),
    })?;
    let token = Token::read(&path)?;
    let connector = service_fn(move |_| {
        let path = path.clone();
        async move { UnixStream::connect(path).await.map(TokioIo::new) }
    });
    // The name is required and never looked up.
    let endpoint = Endpoint::from_static("http://admin.stator").timeout(answer_max);
    let channel = endpoint
        .connect_with_connector(connector)
        .await
        .map_err(|error| ServerError::Administration(error.to_string()))?;
    let channel = InterceptedService::new(channel, token).map_response(|response| response.map(Body::new));
    // Never UNAVAILABLE, which is a node's own word.
    let silent = |error| {
        Status::unknown(format!(
            "the node does not answer ({}): try another one",
            Status::from_error(Box::new(error)).message()
        ))
    };
    Ok(channel.map_err(silent).boxed())
}

/// Where clients find the node, and its region.
pub async fn endpoint(admin: &mut AdminClient<Channel>) -> Result<(String, String), ServerError> {
    let place = admin.discover(DiscoverRequest {}).await.map_err(told)?.into_inner();
    let scheme = if place.tls { "https" } else { "http" };
    Ok((format!("{scheme}://{}", place.addresses.first().map_or("", String::as_str)), place.region))
}

/// The node's own words.
pub fn told(status: Status) -> ServerError {
    ServerError::Administration(status.message().to_owned())
}

/// Like [`told`], for a call that changes the cluster. Only a refusal shows that nothing was changed; a timeout or a
/// lost connection does not.
pub fn change_failed(status: Status) -> ServerError {
    match status.code() {
        Code::Unknown | Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled | Code::Internal => {
            let advice = "The change may have been made, or may still be made: check before you repeat the command";
            ServerError::Administration(format!("{}\n{advice}", status.message()))
        }
        _ => told(status),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_that_times_out_is_reported_as_uncertain_and_a_refused_one_is_not() {
        let is_uncertain = |status| change_failed(status).to_string().contains("may still be made");
        assert!(is_uncertain(Status::unavailable("no majority")) && is_uncertain(Status::unknown("no answer")));
        assert!(!is_uncertain(Status::not_found("no such key")));
    }
}
