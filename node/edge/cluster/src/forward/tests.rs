use super::*;
use crate::testing::*;
use stator_partition::{Command, transactions::Finish};

#[test]
fn a_node_without_room_takes_only_the_ends_of_transactions_and_has_room_again_afterwards() {
    play(async |bench| {
        bench.add(&[1]).await;
        let (table, node) = (bench.table(spec("t"), 1).await, bench.node(1));
        let message = |partition, command: Command| {
            let (id, birth, command) = (CommandId(1), node.door().birth(), Arc::new(command));
            let (attempt, consistency) = (Attempt::First, Consistency::Strong);
            let request = Request { id, birth, attempt, epoch: 1, deadline: Duration::ZERO, consistency, command };
            encode(&Forwarded { partition, request }, SECOND)
        };
        let partition = bench.partitions(table)[0];
        let read = message(partition, get("a"));
        let handler = ForwardHandler { host: node.host.clone(), room: Arc::new(Semaphore::new(read.len())) };
        let ask = async |body| codec::decode_outcome(&handler.handle(NodeId(2), body).await.unwrap()).unwrap();

        let under_way = handler.handle(NodeId(2), read.clone());
        assert_eq!(ask(read.clone()).await, Err(Refusal::Overloaded));
        let finish = Finish { transaction: Default::default(), committed: None };
        assert_ne!(ask(message(partition, finish.into())).await, Err(Refusal::Overloaded));
        under_way.await.unwrap();
        ask(read).await.unwrap();
        assert_eq!(ask(message(PartitionId(99), get("a"))).await, Err(Refusal::NotLeader { leader: None }));
    });
}
