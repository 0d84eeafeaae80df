//! Two clusters, each a region: what a node of one may do at the other.

use super::*;
use crate::{
    JoinSecret, TransportError,
    dial::{Demand, dial},
    hello::Introduction,
    lane::Lane,
    meet,
    security::client_of,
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
/// Of the other cluster. It gives its nodes the names that they would have in this one.
pub(super) static FOREIGN: LazyLock<Authority> = LazyLock::new(authority);

/// Answers with the region that asks, and the message.
struct Greeter;

impl RegionHandler for Greeter {
    fn handle(&self, from: RegionId, body: Bytes) -> BoxFuture<'static, Result<Bytes, String>> {
        let said = String::from_utf8_lossy(&body).into_owned();
        Box::pin(
            async move { if said == "no" { Err("said no".to_owned()) } else { Ok(format!("{from}: {said}").into()) } },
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

pub(super) fn address(id: RegionId, authority: &Authority, contacts: &[&str]) -> RegionAddress {
    let contacts = contacts.iter().map(|contact| (*contact).to_owned()).collect();
    RegionAddress { id, authority_pem: authority.certificate_pem().to_owned(), contacts }
}

/// A node of either cluster, linked with each other.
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
    Regions::call(&*node.network, to, Bytes::from_static(body.as_bytes()), AMPLE).await
}

async fn unreachable(node: &Node, to: RegionId) -> String {
    match ask(node, to, "are you there").await {
        Err(RegionError::Unreachable(region, reason)) if region == to => reason,
        other => panic!("not unreachable: {other:?}"),
    }
}

/// A connection to that node which proves to be of node 2, as that authority says.
async fn connection(to: &Node, authority: &Authority) -> Channel {
    let config =
        client_of(vec![AUTHORITY.fingerprint()], Some(&credentials(authority, 2))).expect("the settings are valid");
    let name = ServerName::try_from("node.stator").expect("it is a name");
    dial(Demand(config, name), &to.address).await.expect("it listens")
}

#[tokio::test(flavor = "multi_thread")]
async fn linked_regions_speak_both_ways_and_each_knows_who_asks() {
    let (us, eu) = linked().await;
    assert_eq!(ask(&us, EU, "hello").await, Ok(Bytes::from(format!("{US}: hello"))));
    assert_eq!(ask(&eu, US, "hello").await, Ok(Bytes::from(format!("{EU}: hello"))));
    assert_eq!(ask(&eu, US, "no").await, Err(RegionError::Refused(US, "said no".to_owned())));
    assert_eq!(unreachable(&eu, EU).await, "it is not linked");
    let large = Bytes::from(vec![0; stator_environment::REGION_BODY_BYTES_MAX + 1]);
    let refused = Regions::call(&*eu.network, US, large, AMPLE).await;
    assert!(matches!(refused, Err(RegionError::Refused(..))), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_linked_region_may_neither_join_nor_be_a_node() {
    let (us, _eu) = linked().await;
    let channel = connection(&us, &FOREIGN).await;
    // Without a sender, as an older release calls.
    let asked =
        RegionClient::new(channel.clone()).call(Message { body: Bytes::from_static(b"hello"), sender: None }).await;
    assert!(asked.is_ok(), "it is a node of the region: {asked:?}");

    let request = JoinRequest { token: "open sesame".to_owned(), ..JoinRequest::default() };
    let joined = JoinClient::new(channel.clone()).join(request).await;
    assert_eq!(joined.err().map(|status| status.code()), Some(Code::PermissionDenied));
    let identity = Spec::node(2).identity();
    let hello = Introduction { identity: &identity, generation: 0 }.hello(NodeId(1), Lane::Forward);
    let first = Batch { hello: Some(hello), ..Batch::default() };
    let opened = LinkClient::new(channel).open(futures::stream::iter([first])).await;
    assert_eq!(opened.err().map(|status| status.code()), Some(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_stranger_nor_a_node_of_the_own_cluster_is_a_region() {
    let (us, _eu) = linked().await;
    let asked = RegionClient::new(connection(&us, &AUTHORITY).await).call(Message::default()).await;
    assert_eq!(asked.err().map(|status| status.code()), Some(Code::PermissionDenied));
    let asked = RegionClient::new(connection(&us, &authority()).await).call(Message::default()).await;
    assert!(asked.is_err(), "nobody knows its authority");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_was_unlinked_is_cut_off_at_once() {
    let (us, eu) = linked().await;
    let gate = Gate::closed();
    Regions::serve(&*us.network, gate.clone());
    let waiting = tokio::spawn({
        let network = eu.network.clone();
        async move { Regions::call(&*network, US, Bytes::new(), AMPLE).await }
    });
    eventually("the message", async || gate.begun() == 1).await;
    us.network.link(Vec::new());
    let reason = unreachable(&eu, US).await;
    assert!(reason.starts_with("the region was unlinked"), "the connection stands for its last answers: {reason}");
    let cut = waiting.await.expect("it does not panic");
    assert!(matches!(cut, Err(RegionError::Unreachable(..))), "{cut:?}");
    assert_eq!(unreachable(&us, EU).await, "it is not linked");
    for _ in 0..3 {
        unreachable(&eu, US).await;
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    assert_eq!(gate.begun(), 1);
    eventually("the reason", async || unreachable(&eu, US).await.contains("it has removed the link")).await;

    us.network.link(vec![address(EU, &FOREIGN, &[&eu.address])]);
    gate.open();
    eventually("an answer", async || ask(&eu, US, "again").await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_is_found_by_any_of_its_contacts() {
    let (us, eu) = linked().await;
    let gone = TcpListener::bind("127.0.0.1:0").await.expect("a port").local_addr().expect("bound").to_string();
    // An address that belongs to another cluster by now, and one at which nobody listens.
    eu.network.link(vec![address(US, &AUTHORITY, &[&eu.address, &gone])]);
    let reason = unreachable(&eu, US).await;
    assert!(reason.contains("belongs to another cluster") && reason.contains(&gone), "{reason}");
    eu.network.link(vec![address(US, &AUTHORITY, &[&eu.address, &gone, &us.address])]);
    assert!(ask(&eu, US, "hello").await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_running_region_is_refused_and_its_answers_are_ignored() {
    let (us, eu) = linked().await;
    let copy = foreign(1).start().await;
    copy.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    Regions::serve(&*copy.network, Arc::new(Greeter));
    let reason = unreachable(&copy, US).await;
    assert!(reason.contains(&eu.address) && reason.contains("stator clone"), "{reason}");
    assert_eq!(us.network.local.metrics.refused_region_calls.get(), 1);
    ask(&eu, US, "hello").await.expect("the original is served");

    us.network.link(vec![address(EU, &FOREIGN, &[&copy.address])]);
    let reason = unreachable(&us, EU).await;
    assert!(reason.starts_with("a copy of it answers"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_that_has_moved_to_other_addresses_is_served() {
    let (us, eu) = linked().await;
    eu.network.stop(AMPLE).await;
    let moved = foreign(1).start().await;
    moved.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    ask(&moved, US, "hello").await.expect("nobody answers at the old address");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_secret_proves_each_cluster_to_the_other() {
    let us = Spec::node(1).start().await;
    let come = async |token: &str, authority: &Authority, back: &str| {
        let secret = JoinSecret::new(token.to_owned(), authority.fingerprint());
        let request = MeetRequest { account_id: back.to_owned(), ..MeetRequest::default() };
        meet(&Environment::system(), &us.address, &secret, request, AMPLE).await
    };
    let own = AUTHORITY.certificate_pem();
    assert!(come("open sesame", &AUTHORITY, own).await.is_ok());
    for (token, authority, back, words) in [
        ("guess", &*AUTHORITY, own, "the region secret is not (or no longer) valid"),
        ("open sesame", &*FOREIGN, own, "another cluster than the secret"),
        ("open sesame", &*AUTHORITY, FOREIGN.certificate_pem(), "certificate of another authority"),
        ("open sesame", &*AUTHORITY, "other", "the accounts differ"),
    ] {
        match come(token, authority, back).await {
            Err(TransportError::Meet { reason, .. }) => assert!(reason.contains(words), "{reason}"),
            other => panic!("{words}: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_to_a_region_survives_a_stall_that_would_end_a_link_between_nodes() {
    use crate::lane::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};
    use tokio::{io::copy_bidirectional, net::TcpStream, sync::oneshot};

    let (us, eu) = linked().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port is free");
    us.network.link(vec![address(EU, &FOREIGN, &[&listener.local_addr().expect("it is bound").to_string()])]);
    let (target, (stall, stalled)) = (eu.address.clone(), oneshot::channel::<()>());
    // The proxy serves one connection only, so the second call fails if either side has closed that.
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
    ask(&us, EU, "before").await.expect("the proxy passes it on");
    stall.send(()).expect("the proxy runs");
    for message in ["during", "after"] {
        ask(&us, EU, message).await.expect("the connection is kept");
    }
}
