use super::*;
use crate::testing::*;
use stator_commands::{
    Command,
    items::{Delete, Put},
    transactions::{Finish, ItemLocation, Prepare, TransactionWrite},
};

#[test]
fn node_over_memory_budget_accepts_only_commands_that_complete_a_transaction() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        let message = |partition, command: Command| {
            let (id, start_ts, command) = (CommandId(1), node.partition_client().new_start_ts(), Arc::new(command));
            let (attempt, consistency) = (Attempt::First, Consistency::Strong);
            let request = Request { id, start_ts, attempt, epoch: 1, deadline: Duration::ZERO, consistency, command };
            encode(&Forwarded { partition, request }, SECOND)
        };
        let partition = cluster.partitions(table)[0];
        let read = message(partition, get("a"));
        let handler =
            ForwardHandler { budget: Arc::new(Semaphore::new(read.len())), ..ForwardHandler::new(node.host.clone()) };
        let ask = async |body| codec::decode_outcome(&handler.handle(NodeId(2), body).await.unwrap()).unwrap();

        let in_flight = handler.handle(NodeId(2), read.clone());
        assert_eq!(ask(read.clone()).await, Err(Refusal::Overloaded));
        let finish = Finish::of(Default::default(), None);
        assert_ne!(ask(message(partition, finish.into())).await, Err(Refusal::Overloaded));
        in_flight.await.unwrap();
        ask(read).await.unwrap();
        assert_eq!(ask(message(PartitionId(99), get("a"))).await, Err(Refusal::NotLeader { leader: None }));
    });
}

#[test]
fn large_forwarded_read_waits_until_earlier_replies_are_sent() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        let text = |text: &str| stator_item::Value::String(text.to_owned());
        let item = stator_item::Item::from([("pk".into(), text("a")), ("text".into(), text(&"x".repeat(10_000)))]);
        let item = stator_item::row::item_encoding(&item).into();
        submit(&node, table, Put { key: key("a"), item, options: Default::default() }.into()).await.unwrap();
        let replica = node.host.replica(cluster.partitions(table)[0]).unwrap();
        let replies = ReplyMemory::new(15_000);
        let read = |pk| {
            let (id, start_ts, command) = (CommandId(1), node.partition_client().new_start_ts(), Arc::new(get(pk)));
            let (attempt, consistency, deadline) = (Attempt::First, Consistency::Strong, node.deadline(SECOND).0);
            replies.read(
                &node.host,
                &replica,
                Request { id, start_ts, attempt, epoch: 1, deadline, consistency, command },
            )
        };
        let outcome = |reply: Bytes| codec::decode_outcome(&reply).unwrap();

        let unsent = read("a").await;
        assert_eq!(outcome(read("a").await), Err(Refusal::Overloaded));
        outcome(read("missing").await).unwrap();
        let (waited, first) = futures::future::join(read("a"), async move { outcome(unsent) }).await;
        assert_eq!(outcome(waited), first);
    });
}

#[test]
fn node_with_no_memory_budget_left_accepts_only_one_forwarded_transaction_at_a_time() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        let (partition, start_ts) = (cluster.partitions(table)[0], node.partition_client().new_start_ts());
        let message = |id, command: Command| {
            let (id, command) = (CommandId(id), Arc::new(command));
            let (attempt, consistency) = (Attempt::First, Consistency::Strong);
            let request = Request { id, start_ts, attempt, epoch: 1, deadline: Duration::ZERO, consistency, command };
            encode(&Forwarded { partition, request }, SECOND)
        };
        let prepare = |number, pk: &str| {
            let home = ItemLocation { table, position: key(pk).position() };
            let writes = vec![TransactionWrite::Delete(Delete { key: key(pk), options: Default::default() })];
            Command::from(Prepare { transaction: TransactionId { start_ts, number }, home, writes, request: None })
        };
        let budget = Arc::new(Semaphore::new(8));
        let handler = ForwardHandler { budget, bytes_max: 8, ..ForwardHandler::new(node.host.clone()) };
        let ask = async |body| codec::decode_outcome(&handler.handle(NodeId(2), body).await.unwrap()).unwrap();
        ask(message(1, get("a"))).await.unwrap();

        let _holds_the_budget = handler.handle(NodeId(2), message(2, get("a")));
        let permit = handler.overdraft.admit(&prepare(1, "a"));
        assert_eq!(ask(message(3, get("a"))).await, Err(Refusal::Overloaded));
        assert_ne!(ask(message(4, prepare(1, "b"))).await, Err(Refusal::Overloaded));
        assert_eq!(ask(message(5, prepare(2, "c"))).await, Err(Refusal::Overloaded));
        drop(permit);
        assert_ne!(ask(message(6, prepare(2, "c"))).await, Err(Refusal::Overloaded));
    });
}
