use super::*;

async fn announcing(node: u64, start: u64) -> Node {
    Spec { start, announces: true, ..Spec::node(node) }.start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_through_one_seed_finds_all_nodes_and_ignores_stale_addresses() {
    let (one, two, three) = (announcing(1, 2).await, announcing(2, 2).await, announcing(3, 2).await);
    let seeds = [one.address.clone()];
    for node in [&one, &two] {
        assert_eq!(node.network.verify_start(&seeds).await, Ok(()));
    }
    two.wait_until_reachable(1).await;
    assert_eq!(three.network.verify_start(&seeds).await, Ok(()));
    three.network.register_peer(NodeId(2), "127.0.0.1:1");
    three.network.set_address(NodeId(2), "127.0.0.1:1", 1);
    three.wait_until_reachable(2).await;
    two.wait_until_reachable(3).await;
    one.wait_until_reachable(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn duplicate_of_a_running_node_fails_to_start_if_any_peer_knows_the_original() {
    let (witness, unaware, original) = (announcing(1, 1).await, announcing(3, 1).await, announcing(2, 5).await);
    original.introduce(&witness);
    original.wait_until_reachable(1).await;
    original.network.set_generation(3);
    original.wait_until_reachable(1).await;
    assert_eq!(witness.network.incarnations()[&NodeId(2)].generation, 3);

    let copy = announcing(2, 5).await;
    copy.network.suspend_links();
    unaware.introduce(&copy);
    assert_eq!(unaware.unreachable(2).await, "the node is starting");
    let refusal = copy.network.verify_start(&[unaware.address.clone(), witness.address.clone()]).await;
    assert!(refusal.is_err() && copy.network.is_stale(), "{refusal:?}");
    assert!(unaware.network.incarnations().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_ignores_node_with_certificate_from_another_ca() {
    let one = announcing(1, 1).await;
    let foreign = Spec { credentials: credentials(&authority(), 2), announces: true, ..Spec::node(2) }.start().await;
    assert_eq!(one.network.verify_start(std::slice::from_ref(&foreign.address)).await, Ok(()));
    assert_eq!(one.unreachable(2).await, "the node's address is unknown");
}

#[tokio::test(flavor = "multi_thread")]
async fn starting_node_records_the_identity_of_a_peer_only_if_that_peer_has_finished_starting() {
    let (returning, running, starting) = (announcing(1, 1).await, announcing(2, 5).await, announcing(3, 5).await);
    running.network.set_generation(900);
    returning.network.suspend_links();
    starting.network.suspend_links();
    assert_eq!(returning.network.verify_start(&[running.address.clone(), starting.address.clone()]).await, Ok(()));
    let recorded = returning.network.incarnations();
    assert_eq!((recorded.len(), recorded[&NodeId(2)].generation), (1, 900));
}

#[tokio::test(flavor = "multi_thread")]
async fn cloned_node_detects_that_it_is_a_duplicate_only_if_the_original_node_has_started() {
    let (original, copy) = (announcing(2, 5).await, announcing(2, 6).await);
    let seeds = [original.address.clone()];
    assert_eq!(copy.network.discover(&seeds).await.as_deref(), Some("another process is running as node 2"));
    assert!(!copy.network.is_stale());
    original.network.suspend_links();
    assert_eq!(copy.network.discover(&seeds).await, None);
}
