//! Tests with two clusters (regions) that check which calls a node of one may make to the other.

use super::*;
use crate::{
    JoinSecret, TransportError,
    dial::{TlsTarget, dial},
    hello::LocalHandshake,
    lane::Lane,
    link_region,
    security::pinned_client_config,
};
use rustls_pki_types::ServerName;
use stator_environment::{RegionAddress, RegionError, RegionHandler, Regions};
use stator_item::RegionId;
use stator_proto::{
    join::join_client::JoinClient,
    link::{Batch, link_client::LinkClient},
    region::{Message, region_client::RegionClient},
};
use tonic::{Code, transport::Channel};

pub(super) const US: RegionId = RegionId(1);
pub(super) const EU: RegionId = RegionId(2);
/// The CA of the second cluster. Its node certificates have the same names as those of the first cluster.
pub(super) static FOREIGN: LazyLock<CertificateAuthority> = LazyLock::new(authority);

/// A handler that responds with the caller's region id and the request body.
struct Greeter;

impl RegionHandler for Greeter {
    fn handle(&self, from: RegionId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let text = String::from_utf8_lossy(&body).into_owned();
        Box::pin(
            async move { if text == "no" { Err("said no".to_owned()) } else { Ok(format!("{from}: {text}").into()) } },
        )
    }
}

impl RegionHandler for Gate {
    fn handle(&self, _from: RegionId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        Handler::handle(self, NodeId(0), body)
    }
}

pub(super) fn foreign(node: u64) -> Spec {
    Spec { credentials: credentials(&FOREIGN, node), ..Spec::node(node) }
}

pub(super) fn address(id: RegionId, authority: &CertificateAuthority, contacts: &[&str]) -> RegionAddress {
    let contacts = contacts.iter().map(|contact| (*contact).to_owned()).collect();
    RegionAddress { id, ca_pem: authority.certificate_pem().to_owned(), contacts }
}

/// Starts one node in each of two clusters, and links the clusters.
pub(super) async fn linked() -> (Node, Node) {
    let (us, eu) = (Spec::node(1).start().await, foreign(1).start().await);
    us.network.link(vec![address(EU, &FOREIGN, &[&eu.address])]);
    eu.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    for node in [&us, &eu] {
        Regions::serve(&*node.network, Arc::new(Greeter));
    }
    (us, eu)
}

pub(super) async fn ask(node: &Node, to: RegionId, body: &'static str) -> Result<Bytes, RegionError> {
    Regions::call(&*node.network, to, Bytes::from_static(body.as_bytes()), LONG_TIMEOUT).await
}

async fn unreachable(node: &Node, to: RegionId) -> String {
    match ask(node, to, "are you there").await {
        Err(RegionError::Unreachable(region, reason)) if region == to => reason,
        other => panic!("expected the region to be unreachable, got {other:?}"),
    }
}

/// Connects to node `to` with a certificate for node 2 that the given CA has signed.
pub(super) async fn connection(to: &Node, authority: &CertificateAuthority) -> Channel {
    let config = pinned_client_config(vec![AUTHORITY.fingerprint()], Some(&credentials(authority, 2)))
        .expect("the TLS configuration should be valid");
    let name = ServerName::try_from("node.stator").expect("the DNS name should be valid");
    dial(TlsTarget(config, name), &to.address).await.expect("the node should accept the connection")
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_regions_can_call_each_other_and_identify_the_caller() {
    let (us, eu) = linked().await;
    assert_eq!(ask(&us, EU, "hello").await, Ok(Bytes::from(format!("{US}: hello"))));
    assert_eq!(ask(&eu, US, "hello").await, Ok(Bytes::from(format!("{EU}: hello"))));
    assert_eq!(ask(&eu, US, "no").await, Err(RegionError::Refused(US, "said no".to_owned())));
    assert_eq!(unreachable(&eu, EU).await, "the region is not linked");
    let large = Bytes::from(vec![0; stator_environment::REGION_BODY_BYTES_MAX + 1]);
    let refused = Regions::call(&*eu.network, US, large, LONG_TIMEOUT).await;
    assert!(matches!(refused, Err(RegionError::Refused(..))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_region_cannot_join_or_open_a_node_link() {
    let (us, _eu) = linked().await;
    let channel = connection(&us, &FOREIGN).await;
    let result =
        RegionClient::new(channel.clone()).call(Message { body: Bytes::from_static(b"hello"), sender: None }).await;
    assert!(result.is_ok(), "a node of the linked region should be served: {result:?}");

    let request = JoinRequest { token: "open sesame".to_owned(), ..JoinRequest::default() };
    let joined = JoinClient::new(channel.clone()).join(request).await;
    assert_eq!(joined.err().map(|status| status.code()), Some(Code::PermissionDenied));
    let identity = Spec::node(2).identity();
    let hello = LocalHandshake { identity: &identity, generation: 0, is_shared: false }.hello(NodeId(1), Lane::Forward);
    let first = Batch { hello: Some(hello), ..Batch::default() };
    let opened = LinkClient::new(channel).open(futures::stream::iter([first])).await;
    assert_eq!(opened.err().map(|status| status.code()), Some(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn region_call_from_own_cluster_or_unknown_ca_is_refused() {
    let (us, _eu) = linked().await;
    let result = RegionClient::new(connection(&us, &AUTHORITY).await).call(Message::default()).await;
    assert_eq!(result.err().map(|status| status.code()), Some(Code::PermissionDenied));
    let result = RegionClient::new(connection(&us, &authority()).await).call(Message::default()).await;
    assert!(result.is_err(), "a certificate from an unknown CA should be refused");
}

#[tokio::test(flavor = "multi_thread")]
async fn unlinked_region_is_refused_immediately() {
    let (us, eu) = linked().await;
    let gate = Gate::closed();
    Regions::serve(&*us.network, gate.clone());
    let waiting = tokio::spawn({
        let network = eu.network.clone();
        async move { Regions::call(&*network, US, Bytes::new(), LONG_TIMEOUT).await }
    });
    eventually("the handler to start", async || gate.started() == 1).await;
    us.network.link(Vec::new());
    let reason = unreachable(&eu, US).await;
    assert!(
        reason.starts_with("the region was unlinked"),
        "the connection should stay open for final responses: {reason}"
    );
    let interrupted = waiting.await.expect("the calling task should not panic");
    assert!(matches!(interrupted, Err(RegionError::Unreachable(..))), "{interrupted:?}");
    assert_eq!(unreachable(&us, EU).await, "the region is not linked");
    for _ in 0..3 {
        unreachable(&eu, US).await;
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    assert_eq!(gate.started(), 1);
    eventually("the error to mention the removed link", async || {
        unreachable(&eu, US).await.contains("it has removed the link")
    })
    .await;

    us.network.link(vec![address(EU, &FOREIGN, &[&eu.address])]);
    gate.open();
    eventually("a successful call", async || ask(&eu, US, "again").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn region_is_reachable_through_any_of_its_addresses() {
    let (us, eu) = linked().await;
    let gone = TcpListener::bind("127.0.0.1:0")
        .await
        .expect("a local port should be free")
        .local_addr()
        .expect("the listener should have a local address")
        .to_string();
    // The first address now belongs to another cluster, and nothing listens at the second.
    eu.network.link(vec![address(US, &AUTHORITY, &[&eu.address, &gone])]);
    let reason = unreachable(&eu, US).await;
    assert!(reason.contains("belongs to another cluster") && reason.contains(&gone), "{reason}");
    eu.network.link(vec![address(US, &AUTHORITY, &[&eu.address, &gone, &us.address])]);
    assert!(ask(&eu, US, "hello").await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_region_refuses_to_communicate_with_a_duplicate_of_a_running_cluster() {
    let (us, eu) = linked().await;
    let copy = foreign(1).start().await;
    copy.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    Regions::serve(&*copy.network, Arc::new(Greeter));
    let reason = unreachable(&copy, US).await;
    assert!(reason.contains(&eu.address) && reason.contains("stator clone"), "{reason}");
    assert_eq!(us.network.local.metrics.refused_region_calls.get(), 1);
    ask(&eu, US, "hello").await.expect("the original region should be served");

    us.network.link(vec![address(EU, &FOREIGN, &[&copy.address])]);
    let reason = unreachable(&us, EU).await;
    assert!(reason.starts_with("a copy of the region responds"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_region_can_still_send_requests_after_it_moves_to_a_new_address() {
    let (us, eu) = linked().await;
    eu.network.stop(LONG_TIMEOUT).await;
    let moved = foreign(1).start().await;
    moved.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    ask(&moved, US, "hello")
        .await
        .expect("the moved region should be served, because nothing responds at its old address");
}

#[tokio::test(flavor = "multi_thread")]
async fn region_secret_authenticates_both_clusters() {
    let us = Spec::node(1).start().await;
    let try_link = async |token: &str, authority: &CertificateAuthority, returned_ca: &str| {
        let secret = JoinSecret::new(token.to_owned(), authority.fingerprint());
        let request = LinkRegionRequest { account_id: returned_ca.to_owned(), ..LinkRegionRequest::default() };
        link_region(&Environment::system(), &us.address, &secret, request, LONG_TIMEOUT).await
    };
    let own = AUTHORITY.certificate_pem();
    assert!(try_link("open sesame", &AUTHORITY, own).await.is_ok());
    for (token, authority, returned_ca, expected) in [
        ("guess", &*AUTHORITY, own, "the region secret is not (or no longer) valid"),
        ("open sesame", &*FOREIGN, own, "another cluster than the secret"),
        ("open sesame", &*AUTHORITY, FOREIGN.certificate_pem(), "CA certificate that does not match the secret"),
        ("open sesame", &*AUTHORITY, "other", "the accounts differ"),
    ] {
        match try_link(token, authority, returned_ca).await {
            Err(TransportError::LinkFailed { reason, .. }) => assert!(reason.contains(expected), "{reason}"),
            other => panic!("expected an error containing {expected}, got {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_between_regions_survives_a_stall_that_would_close_one_between_local_nodes() {
    use crate::lane::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};
    use tokio::{io::copy_bidirectional, net::TcpStream, sync::oneshot};

    let (us, eu) = linked().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a local port should be free");
    us.network.link(vec![address(
        EU,
        &FOREIGN,
        &[&listener.local_addr().expect("the listener should have a local address").to_string()],
    )]);
    let (target, (stall, stalled)) = (eu.address.clone(), oneshot::channel::<()>());
    // The proxy serves only one connection, so later calls fail if either side has closed it.
    tokio::spawn(async move {
        let (mut inner, _) = listener.accept().await?;
        let mut outer = TcpStream::connect(&target).await?;
        let mut copy = std::pin::pin!(copy_bidirectional(&mut inner, &mut outer));
        tokio::select! {
            biased;
            _ = stalled => tokio::time::sleep(2 * KEEP_ALIVE_INTERVAL + KEEP_ALIVE_TIMEOUT).await,
            copied = &mut copy => return copied,
        }
        copy.await
    });
    ask(&us, EU, "before").await.expect("the proxy should forward the call");
    stall.send(()).expect("the proxy should be running");
    for message in ["during", "after"] {
        ask(&us, EU, message).await.expect("the connection should survive the stall");
    }
}
