use super::*;
use crate::{
    dial::{TlsTarget, dial},
    hello::LocalHandshake,
    lane::Lane,
    security::pinned_client_config,
};
use rustls_pki_types::ServerName;
use stator_proto::link::{Batch, link_client::LinkClient};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::Code;

/// Returns the configuration of node `node` with a certificate that the given CA issued for the node id `certified`.
fn certified(node: u64, authority: &CertificateAuthority, certified: u64) -> Spec {
    Spec { credentials: credentials(authority, certified), ..Spec::node(node) }
}

/// Asserts that neither of the two nodes can call the other.
async fn check_refused(one: Spec, two: Spec) {
    let (one, two) = pair(one, two).await;
    one.unreachable(two.id.0).await;
    two.unreachable(one.id.0).await;
}

/// Calls node 1 until it refuses the calling node for good, and returns the reason.
async fn call_until_refused(node: &Node) -> String {
    let is_refused = || node.network.local.fatal_refusal.borrow().is_some();
    eventually("the fatal refusal", async || node.call_for(1, "old", SHORT_TIMEOUT).await.is_err() && is_refused())
        .await;
    node.network.wait_for_fatal_refusal().await
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_with_valid_certificates_can_call_each_other() {
    let created = authority();
    // Reload the CA from its PEM encoding, as if it had been read from storage.
    let reloaded = CertificateAuthority::open(CLUSTER, created.certificate_pem(), &created.key_pem())
        .expect("the CA should load from its own PEM encoding");
    assert_eq!(created.fingerprint(), reloaded.fingerprint());
    let (one, two) = pair(certified(1, &created, 1), certified(2, &reloaded, 2)).await;
    let large = "x".repeat(3 << 20);
    for body in ["hello", &large] {
        assert!(one.call(2, body).await.is_ok_and(|answer| answer == body.as_bytes()));
        assert!(two.call(1, body).await.is_ok_and(|answer| answer == body.as_bytes()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_from_another_ca_is_refused() {
    check_refused(Spec::node(1), certified(2, &authority(), 2)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_using_another_nodes_certificate_is_refused() {
    check_refused(Spec::node(1), certified(2, &AUTHORITY, 3)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_of_another_cluster_is_refused() {
    check_refused(Spec::node(1), Spec { cluster: "c2", ..Spec::node(2) }).await;
    let other = CertificateAuthority::create("c2").expect("the cluster id should be valid");
    check_refused(Spec::node(1), Spec { cluster: "c2", ..certified(2, &other, 2) }).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn call_fails_if_the_address_belongs_to_another_node() {
    let (one, two) = pair(Spec::node(1), Spec::node(2)).await;
    one.network.register_peer(NodeId(3), &two.address);
    let reason = one.unreachable(3).await;
    assert!(reason.contains("only valid for DnsName(\"node-2.c1.stator\")"), "{reason}");
    one.wait_until_reachable(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unauthenticated_client_cannot_open_a_link() {
    let one = Spec::node(1).start().await;
    let config =
        pinned_client_config(vec![AUTHORITY.fingerprint()], None).expect("the TLS configuration should be valid");
    let name = ServerName::try_from("node.stator").expect("the DNS name should be valid");
    let channel = dial(TlsTarget(config, name), &one.address)
        .await
        .expect("a client without a certificate should be able to connect");
    let identity = Spec::node(2).identity();
    let hello = LocalHandshake { identity: &identity, generation: 0, is_shared: false }.hello(NodeId(1), Lane::Forward);
    let first = Batch { hello: Some(hello), ..Batch::default() };
    let refused = LinkClient::new(channel).open(futures::stream::iter([first])).await;
    assert_eq!(refused.err().map(|status| status.code()), Some(Code::PermissionDenied));
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_or_rolled_back_data_directory_is_refused() {
    let (one, two) = pair(Spec::node(1), Spec { start: 5, ..Spec::node(2) }).await;
    two.wait_until_reachable(1).await;
    for (start, why) in [(4, "a rolled-back directory"), (5, "a copy with the same start counter as the original")] {
        let stale = Spec { start, ..Spec::node(2) }.start().await;
        stale.introduce(&one);
        let reason = stale.unreachable(1).await;
        assert!(reason.contains("outdated data directory"), "{why}: {reason}");
        assert_eq!(stale.network.wait_for_fatal_refusal().await, reason);
    }
    assert!(two.call(1, "undisturbed").await.is_ok());

    let later = Spec { start: 6, ..Spec::node(2) }.start().await;
    later.introduce(&one);
    assert!(two.call(1, "alive").await.is_ok());
    assert_eq!(later.unreachable(1).await, "another process is running as node 2");
    assert!(two.call(1, "undisturbed").await.is_ok() && !later.network.is_stale());
    two.network.stop(LONG_TIMEOUT).await;
    later.wait_until_reachable(1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn outgoing_call_to_node_with_outdated_data_directory_fails() {
    let (one, two) = pair(Spec::node(1), Spec { start: 5, ..Spec::node(2) }).await;
    one.wait_until_reachable(2).await;
    one.network.require_start(NodeId(2), 6);
    eventually("the link to close", async || one.call_for(2, "old", SHORT_TIMEOUT).await.is_err()).await;
    eventually("the refusal", async || one.unreachable(2).await.contains("outdated data directory")).await;
    let later = Spec { start: 6, ..Spec::node(2) }.start().await;
    one.introduce(&later);
    one.wait_until_reachable(2).await;
    two.network.stop(LONG_TIMEOUT).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn removed_node_is_refused_permanently() {
    let (one, two) = pair(Spec::node(1), Spec::node(2)).await;
    one.wait_until_reachable(2).await;
    two.wait_until_reachable(1).await;
    one.network.forget(NodeId(2));
    assert_eq!(one.unreachable(2).await, "the node's address is unknown");
    assert_eq!(call_until_refused(&two).await, "node 2 was removed from the cluster");
    one.introduce(&two);
    assert_eq!(one.unreachable(2).await, "node 2 was removed from the cluster");
}

#[test]
fn cluster_id_must_be_valid_in_a_certificate_name() {
    for (id, is_valid) in [("c1", true), ("0-f", true), (&"a".repeat(40), true), ("", false), (&"a".repeat(41), false)]
    {
        assert_eq!(CertificateAuthority::create(id).is_ok(), is_valid, "{id:?}");
    }
    for id in ["-a", "a-", "A", "a.b", "a b", "ä"] {
        assert!(CertificateAuthority::create(id).is_err(), "{id:?}");
    }
}

#[test]
fn ca_refuses_to_sign_malformed_public_key() {
    let authority = authority();
    for key in [&b""[..], &[4; 64], &[4; 66], &[3; 65]] {
        assert!(authority.sign(NodeId(1), key).is_err(), "a malformed key of {} bytes should be rejected", key.len());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn plaintext_client_gets_no_response() {
    let one = Spec::node(1).start().await;
    let mut stream = TcpStream::connect(&one.address).await.expect("the node should accept the connection");
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await.expect("the write should succeed");
    let mut answer = Vec::new();
    // Both a TCP reset and a TLS alert are acceptable.
    let _ = tokio::time::timeout(LONG_TIMEOUT, stream.read_to_end(&mut answer))
        .await
        .expect("the node should close the connection");
    assert!(answer.first().is_none_or(|kind| *kind == 21), "{answer:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_unauthenticated_connections_do_not_lock_out_nodes() {
    let (one, two) = pair(Spec::node(1), Spec::node(2)).await;
    let mut idle = Vec::new();
    for _ in 0..600 {
        idle.push(TcpStream::connect(&one.address).await.expect("the node should accept the connection"));
    }
    two.wait_until_reachable(1).await;
}
