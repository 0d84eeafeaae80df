//! Tests that rotate a cluster's CA while nodes and regions keep calling each other.

use super::{
    regions::{EU, FOREIGN, US, address, ask, foreign, linked},
    *,
};
use stator_environment::Regions;
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns credentials for `node` with a new certificate from `signer` that trust all CAs in `trusted`.
fn signed_credentials(node: u64, signer: &CertificateAuthority, trusted: &[&CertificateAuthority]) -> Credentials {
    let ca_pem = trusted.iter().map(|authority| authority.certificate_pem()).collect();
    Credentials { ca_pem, ..credentials(signer, node) }
}

#[tokio::test(flavor = "multi_thread")]
async fn ca_rotation_fails_no_calls_and_then_rejects_old_certificates() {
    let (old, new) = (authority(), authority());
    let started = async |node: u64| {
        Spec { credentials: signed_credentials(node, &old, &[&old]), ..Spec::node(node) }.start().await
    };
    let (one, two, attacker) = (started(1).await, started(2).await, started(3).await);
    for (from, to) in [(&one, &two), (&two, &one), (&attacker, &one), (&one, &attacker)] {
        from.introduce(to);
    }
    attacker.wait_until_reachable(1).await;
    one.wait_until_reachable(3).await;

    let is_done = Arc::new(AtomicBool::new(false));
    let traffic = [(&one, 2), (&two, 1)].map(|(from, to)| {
        let (network, is_done) = (from.network.clone(), is_done.clone());
        tokio::spawn(async move {
            while !is_done.load(Ordering::SeqCst) {
                let hello = Bytes::from_static(b"hello");
                let answer = Network::call(&*network, NodeId(to), Service::Forward, hello, LONG_TIMEOUT).await;
                assert!(answer.is_ok(), "{answer:?}");
            }
        })
    });
    let nodes = [&one, &two];
    for (signer, trusted) in [(&old, &[&old, &new][..]), (&new, &[&old, &new]), (&new, &[&new])] {
        for node in nodes {
            assert!(attacker.call(1, "I am a node").await.is_ok());
            node.network
                .renew(signed_credentials(node.id.0, signer, trusted))
                .expect("the new credentials should be valid");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    eventually("the connection with the old certificate to close", async || {
        attacker.call_for(1, "I am a node", SHORT_TIMEOUT).await.is_err()
    })
    .await;
    for _ in 0..3 {
        attacker.unreachable(1).await;
        one.unreachable(3).await;
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    is_done.store(true, Ordering::SeqCst);
    for traffic in traffic {
        traffic.await.expect("every call should succeed during the rotation");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn region_stays_reachable_while_it_rotates_its_ca() {
    let ((us, eu), new) = (linked().await, authority());
    let attacker = foreign(2).start().await;
    // First connect the attacker's node to the cluster that it claims to belong to. A caller from another region is
    // served only if the nodes at that region's contact addresses know the caller.
    attacker.introduce(&eu);
    attacker.wait_until_reachable(1).await;
    attacker.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    let call_both_ways = async || {
        assert!(ask(&us, EU, "hello").await.is_ok());
        assert!(ask(&eu, US, "hello").await.is_ok());
    };
    let mut updated = address(EU, &FOREIGN, &[&eu.address]);
    updated.ca_pem += new.certificate_pem();
    us.network.link(vec![updated]);
    call_both_ways().await;
    assert!(ask(&attacker, US, "I am of the region").await.is_ok());
    eu.network.renew(signed_credentials(1, &new, &[&FOREIGN, &new])).expect("the new credentials should be valid");
    call_both_ways().await;
    us.network.link(vec![address(EU, &new, &[&eu.address])]);
    assert!(
        ask(&attacker, US, "I am of the region").await.is_err(),
        "new requests with the old certificate should be refused"
    );
    call_both_ways().await;
    eventually("the old certificate to be rejected by TLS", async || {
        match ask(&attacker, US, "I am of the region").await {
            Err(error) => error.to_string().contains("the remote region does not trust this region"),
            Ok(answer) => panic!("{answer:?}"),
        }
    })
    .await;
}
