//! Nodes of pre-release builds, which call and serve earlier gRPC packages, are refused in both directions.

use super::{
    regions::{FOREIGN, connection, linked},
    *,
};
use crate::{JoinSecret, TransportError, join::call_unauthenticated};
use stator_format::PRE_RELEASE_ADVICE;
use tonic::{Code, Response, Status, body::Body, codegen::http, transport::Channel};
use tower::ServiceExt;

/// Calls `path` without a message, and returns the status with which the node refuses it.
async fn refusal(channel: Channel, path: &str) -> Status {
    let request = http::Request::post(path).body(Body::empty()).expect("the path should be valid");
    let response = channel.oneshot(request).await.expect("the node should respond");
    Status::from_header_map(response.headers()).expect("the call should be refused")
}

/// Calls `path` as joins and region links do, and checks that the error is final and has the advice.
async fn check_unauthenticated_call_is_refused(node: &Node, path: &str) {
    let secret = JoinSecret::new("open sesame".to_owned(), AUTHORITY.fingerprint());
    let rpc = |channel| async move { Err::<Response<()>, _>(refusal(channel, path).await) };
    match call_unauthenticated(&Environment::system(), (&node.address, &secret), LONG_TIMEOUT, rpc).await {
        Err(TransportError::JoinRefused { reason, .. }) => assert!(reason.ends_with(PRE_RELEASE_ADVICE), "{reason}"),
        other => panic!("expected {path} to be refused, got {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_call_from_a_pre_release_build_is_refused_with_advice() {
    let (us, _eu) = linked().await;
    for path in ["/stator.join.v1.Join/Join", "/stator.join.v10.Join/Join", "/stator.region.v1.Region/Meet"] {
        check_unauthenticated_call_is_refused(&us, path).await;
    }
    for (ca, path) in [
        (&*AUTHORITY, "/stator.link.v1.Link/Open"),
        (&*AUTHORITY, "/stator.link.v10.Link/Open"),
        (&*FOREIGN, "/stator.region.v2.Region/Call"),
    ] {
        let status = refusal(connection(&us, ca).await, path).await;
        assert_eq!(status.code(), Code::FailedPrecondition, "{path}");
        assert!(status.message().ends_with(PRE_RELEASE_ADVICE), "{status}");
    }
}

/// This node answers an unknown package as a pre-release build answers ours.
#[tokio::test(flavor = "multi_thread")]
async fn join_through_a_node_that_lacks_the_service_is_refused_with_advice() {
    check_unauthenticated_call_is_refused(&Spec::node(1).start().await, "/stator.join.unknown.Join/Join").await;
}
