use super::*;

async fn announcing(node: u64, start: u64) -> Node {
    Spec { start, announces: true, ..Spec::node(node) }.start().await
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_through_one_seed_finds_all_nodes_and_outlasts_stale_addresses() {
    let (one, two, three) = (announcing(1, 2).await, announcing(2, 2).await, announcing(3, 2).await);
    let seeds = [one.address.clone()];
    for node in [&one, &two] {
        assert_eq!(node.network.verify_start(&seeds).await, Ok(()));
    }
    two.reach(1).await;
    assert_eq!(three.network.verify_start(&seeds).await, Ok(()));
    three.network.introduce(NodeId(2), "127.0.0.1:1");
    three.network.set_address(NodeId(2), "127.0.0.1:1", 1);
    three.reach(2).await;
    two.reach(3).await;
    one.reach(2).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_that_one_node_refuses_is_not_recorded_by_a_node_that_knows_no_better() {
    let (witness, ignorant, original) = (announcing(1, 1).await, announcing(3, 1).await, announcing(2, 5).await);
    original.introduce(&witness);
    original.reach(1).await;
    original.network.set_generation(3);
    original.reach(1).await;
    assert_eq!(witness.network.incarnations()[&NodeId(2)].generation, 3);

    let copy = announcing(2, 5).await;
    copy.network.suspend_links();
    ignorant.introduce(&copy);
    assert_eq!(ignorant.unreachable(2).await, "the node is starting");
    let refusal = copy.network.verify_start(&[ignorant.address.clone(), witness.address.clone()]).await;
    assert!(refusal.is_err() && copy.network.is_stale(), "{refusal:?}");
    assert!(ignorant.network.incarnations().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn discovery_ignores_a_node_of_another_authority() {
    let one = announcing(1, 1).await;
    let foreign = Spec { credentials: credentials(&authority(), 2), announces: true, ..Spec::node(2) }.start().await;
    assert_eq!(one.network.verify_start(std::slice::from_ref(&foreign.address)).await, Ok(()));
    assert_eq!(one.unreachable(2).await, "its address is not known here");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_records_a_running_node_but_not_a_starting_one() {
    let (returning, running, starting) = (announcing(1, 1).await, announcing(2, 5).await, announcing(3, 5).await);
    running.network.set_generation(900);
    returning.network.suspend_links();
    starting.network.suspend_links();
    assert_eq!(returning.network.verify_start(&[running.address.clone(), starting.address.clone()]).await, Ok(()));
    let recorded = returning.network.incarnations();
    assert_eq!((recorded.len(), recorded[&NodeId(2)].generation), (1, 900));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_objects_to_a_probe_from_its_own_copy_unless_it_is_starting() {
    let (original, copy) = (announcing(2, 5).await, announcing(2, 6).await);
    let seeds = [original.address.clone()];
    assert_eq!(copy.network.discover(&seeds).await.as_deref(), Some("another process is running as node 2"));
    assert!(!copy.network.is_stale());
    original.network.suspend_links();
    assert_eq!(copy.network.discover(&seeds).await, None);
}
