//! Another authority takes the place of a cluster's while nodes and regions speak with each other.

use super::{
    regions::{EU, FOREIGN, US, address, ask, foreign, linked},
    *,
};
use stator_environment::Regions;
use std::sync::atomic::{AtomicBool, Ordering};

/// Proves to be `node` by a new certificate of `signer`, and believes all of `believed`.
fn proof(node: u64, signer: &Authority, believed: &[&Authority]) -> Credentials {
    let ca_pem = believed.iter().map(|authority| authority.certificate_pem()).collect();
    Credentials { ca_pem, ..credentials(signer, node) }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_call_fails_while_the_authority_is_replaced_and_the_former_one_proves_nothing_at_the_end() {
    let (old, new) = (authority(), authority());
    let started = async |node: u64| Spec { credentials: proof(node, &old, &[&old]), ..Spec::node(node) }.start().await;
    let (one, two, thief) = (started(1).await, started(2).await, started(3).await);
    for (from, to) in [(&one, &two), (&two, &one), (&thief, &one), (&one, &thief)] {
        from.introduce(to);
    }
    thief.reach(1).await;
    one.reach(3).await;

    let is_over = Arc::new(AtomicBool::new(false));
    let speaking = [(&one, 2), (&two, 1)].map(|(from, to)| {
        let (network, is_over) = (from.network.clone(), is_over.clone());
        tokio::spawn(async move {
            while !is_over.load(Ordering::SeqCst) {
                let hello = Bytes::from_static(b"hello");
                let answer = Network::call(&*network, NodeId(to), Service::Forward, hello, AMPLE).await;
                assert!(answer.is_ok(), "{answer:?}");
            }
        })
    });
    let nodes = [&one, &two];
    for (signer, believed) in [(&old, &[&old, &new][..]), (&new, &[&old, &new]), (&new, &[&new])] {
        for node in nodes {
            assert!(thief.call(1, "I am a node").await.is_ok());
            node.network.renew(proof(node.id.0, signer, believed)).expect("the credentials are valid");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
    eventually("the end of the open connection", async || thief.call_for(1, "I am a node", SHORT).await.is_err()).await;
    for _ in 0..3 {
        thief.unreachable(1).await;
        one.unreachable(3).await;
        tokio::time::sleep(Duration::from_millis(60)).await;
    }
    is_over.store(true, Ordering::SeqCst);
    for speaking in speaking {
        speaking.await.expect("every call was answered");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_region_replaces_its_authority_and_is_spoken_with_all_the_time() {
    let ((us, eu), new) = (linked().await, authority());
    let thief = foreign(2).start().await;
    // A region's node is served only if the nodes at the linked addresses know it.
    thief.introduce(&eu);
    thief.reach(1).await;
    thief.network.link(vec![address(US, &AUTHORITY, &[&us.address])]);
    let speak = async || {
        assert!(ask(&us, EU, "hello").await.is_ok());
        assert!(ask(&eu, US, "hello").await.is_ok());
    };
    let mut told = address(EU, &FOREIGN, &[&eu.address]);
    told.authority_pem += new.certificate_pem();
    us.network.link(vec![told]);
    speak().await;
    assert!(ask(&thief, US, "I am of the region").await.is_ok());
    eu.network.renew(proof(1, &new, &[&FOREIGN, &new])).expect("the credentials are valid");
    speak().await;
    us.network.link(vec![address(EU, &new, &[&eu.address])]);
    assert!(ask(&thief, US, "I am of the region").await.is_err(), "nothing new of it is handled");
    speak().await;
    eventually("its refusal", async || match ask(&thief, US, "I am of the region").await {
        Err(error) => error.to_string().contains("it does not know this region"),
        Ok(answer) => panic!("{answer:?}"),
    })
    .await;
}
