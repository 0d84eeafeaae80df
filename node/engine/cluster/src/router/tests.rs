use super::*;
use crate::{Impairment, Node, testing::*};
use stator_commands::{
    capacity::{Limit, Throttled},
    items::{Delete, GetReply},
    transactions::{CommitRecord, Decide, Decision, GetDecision, IntentRead, ItemLocation, TransactionId},
};
use stator_item::KeyPosition;

/// Returns node 5, whose catalog copy lags, and a table hosted on nodes 2 to 4. The test scripts the replies of those
/// nodes.
async fn remote_table(cluster: &mut TestCluster) -> (Arc<Node>, TableId) {
    cluster.add(&[1]).await;
    cluster.admit(&[2, 3, 4]).await;
    let table = cluster.catalog_only_table(spec("t"), 1).await.id;
    cluster.catalog_only_table(spec("other"), 1).await;
    cluster.add(&[5]).await;
    cluster.network.set_watch_delivery(5, Delivery::Late(ms(300)));
    sleep(3 * SECOND).await;
    (cluster.node(5), table)
}

fn refused(refusal: Refusal) -> Delivery {
    Delivery::outcome(Err(refusal))
}

fn done() -> Delivery {
    Delivery::outcome(Ok(Reply::Done))
}

fn unavailable() -> Delivery {
    refused(Refusal::Unavailable(String::new()))
}

fn not_leader(leader: Option<u64>) -> Delivery {
    refused(Refusal::NotLeader { leader: leader.map(NodeId) })
}

/// Returns sequences of failed attempts, each with the `Attempt` flag that the following attempt must carry.
fn failed_attempts() -> Vec<(Vec<Delivery>, Attempt)> {
    vec![
        (vec![], Attempt::First),
        (vec![not_leader(None), refused(Refusal::StaleEpoch { current: 2 })], Attempt::First),
        (vec![Delivery::NotSent], Attempt::First),
        (vec![Delivery::Lost], Attempt::Repeated),
        (vec![Delivery::Lost, Delivery::NotSent], Attempt::Repeated),
        (vec![Delivery::Answered(ms(1), vec![255].into())], Attempt::Repeated),
        (vec![refused(Refusal::DeadlinePassed)], Attempt::Repeated),
        (vec![unavailable(), not_leader(Some(4)), refused(Refusal::StaleEpoch { current: 2 })], Attempt::Repeated),
    ]
}

fn sent<T>(cluster: &TestCluster, extract: impl Fn(u64, Request) -> T) -> Vec<T> {
    cluster.network.take(|call| {
        if let Payload::Forward(sent) = call.payload { Some(extract(call.to, sent.request)) } else { None }
    })
}

#[test]
fn throttled_write_is_retried_if_an_earlier_attempt_may_have_been_applied() {
    let (kind, limit) = (CapacityKind::Write, Limit::Partition);
    let throttled = Throttled { table: "t".to_owned(), index: None, kind, limit, is_on_demand: true, entry: None };
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let mut ids = std::collections::BTreeSet::new();
        for (deliveries, attempt) in failed_attempts() {
            let failed = Refusal::ConditionFailed { old_item: None };
            for refusal in [
                Refusal::Overloaded,
                Refusal::Throttled(Box::new(throttled.clone())),
                Refusal::ChangeLogFull,
                Refusal::StreamFull,
                Refusal::DiskFull(NodeId(2)),
                failed.clone(),
            ] {
                cluster.network.script([deliveries.clone(), vec![refused(refusal.clone()), done()]].concat());
                let expected =
                    if attempt == Attempt::First || refusal == failed { Err(refusal) } else { Ok(Reply::Done) };
                let start_ts = Timestamp { wall_ms: cluster.network.clock.wall_ms(), counter: 0, node: 5 };
                assert_eq!(submit(&node, table, write("a")).await, expected);
                let sent = sent(cluster, |_, request| request);
                assert_eq!((sent[0].attempt, sent[sent.len() - 1].attempt), (Attempt::First, attempt));
                assert!(sent.iter().all(|request| (request.id, request.start_ts) == (sent[0].id, start_ts)));
                assert!(ids.insert(sent[0].id), "each command must have a unique id");
            }
        }
    });
}

#[test]
fn write_that_times_out_and_then_finds_log_full_has_unknown_outcome() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        for full in [Refusal::ChangeLogFull, Refusal::StreamFull] {
            cluster.network.script([vec![Delivery::Lost], vec![refused(full); 1_000]].concat());
            let deadline = node.deadline(3 * SECOND);
            let outcome = node
                .partition_client()
                .submit(table, KeyPosition::MIN, write("a"), Consistency::Strong, deadline)
                .await;
            assert_eq!(outcome, Err(Refusal::DeadlinePassed));
        }
    });
}

#[test]
fn write_that_may_have_been_applied_reports_a_timeout_if_its_table_is_then_deleted() {
    let decide = |verdict| Command::from(Decide { transaction: TransactionId::default(), verdict });
    let commit = decide(Verdict::Commit {
        prepared: Timestamp::default(),
        participants: Vec::new(),
        request: None,
        home: KeyPosition::MIN,
    });
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        for (deliveries, attempt) in failed_attempts() {
            for (command, writes) in
                [(write("a"), true), (commit.clone(), true), (get("a"), false), (decide(Verdict::Abort), false)]
            {
                cluster.network.script([deliveries.clone(), vec![refused(Refusal::NoSuchTable)]].concat());
                match submit(&node, table, command).await {
                    Err(Refusal::DeadlinePassed) if writes && attempt == Attempt::Repeated => {}
                    Err(Refusal::NoSuchTable) if !writes || attempt == Attempt::First => {}
                    other => panic!("{other:?}; writes: {writes}, {attempt:?}"),
                }
            }
        }
        let (outcome, ()) = tokio::join!(submit(&node, table, write("a")), cluster.delete_table("t"));
        assert_eq!(outcome, Err(Refusal::DeadlinePassed));
        assert_eq!(submit(&node, table, write("a")).await, Err(Refusal::NoSuchTable));
    });
}

#[test]
fn command_rejected_as_too_old_gets_a_new_start_timestamp_only_if_resending_is_safe() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let partition_client = node.partition_client();
        let too_old =
            |reported_ms| vec![refused(Refusal::TooOld), Delivery::outcome(Ok(Reply::StartTs(reported_ms))), done()];
        for (deliveries, attempt) in failed_attempts() {
            let reported_ms = partition_client.new_start_ts().wall_ms + HOUR_MS as u64;
            cluster.network.script([deliveries, too_old(reported_ms)].concat());
            let outcome = submit(&node, table, write("a")).await;
            let sent = sent(cluster, |to, request| (to, request));
            let at = sent.iter().position(|(_, request)| *request.command == GetLatestStartTs.into()).unwrap();
            assert_eq!(
                sent[at].0,
                sent[at - 1].0,
                "the timestamp request must go to the node that rejected the command"
            );
            assert!(partition_client.new_start_ts().wall_ms >= reported_ms);
            match attempt {
                Attempt::First => assert!(outcome == Ok(Reply::Done) && sent[at + 1].1.start_ts.wall_ms >= reported_ms),
                Attempt::Repeated => assert_eq!(outcome, Err(Refusal::TooOld)),
            }
        }
        let start_ts = Timestamp { wall_ms: 7, counter: 8, node: 9 };
        cluster.network.script(too_old(1));
        assert_eq!(
            partition_client
                .submit_with_start_ts(table, KeyPosition::MIN, get("a"), start_ts, node.deadline(LONG_TIMEOUT))
                .await,
            Err(Refusal::TooOld)
        );
        assert_eq!(
            sent(cluster, |_, request| (request.start_ts, request.consistency))[0],
            (start_ts, Consistency::Strong)
        );
    });
}

#[test]
fn node_asks_for_a_newer_timestamp_for_a_too_old_write() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        cluster.network.script([refused(Refusal::TooOld), done(), done()]);
        assert_eq!(submit(&node, table, write("a")).await, Ok(Reply::Done));
        assert_eq!(sent(cluster, |_, _| ()).len(), 3);
    });
}

#[test]
fn commands_go_to_last_known_leader_or_else_to_each_member_in_turn() {
    use Consistency::{Eventual, Strong};
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let partition = node.catalog().routing().partition(table, KeyPosition::MIN).unwrap().clone();
        for (consistency, refusals, expected_calls, leader) in [
            (Eventual, vec![unavailable()], vec![2, 3], 2),
            (Strong, vec![unavailable(), not_leader(None)], vec![2, 3, 4], 4),
            (Strong, vec![], vec![4], 4),
            (Strong, vec![not_leader(Some(2))], vec![4, 2], 2),
            (Strong, vec![not_leader(Some(2))], vec![2, 3], 3),
            (Strong, vec![Delivery::Lost, Delivery::Lost, Delivery::Lost], vec![3, 3, 4, 2], 2),
        ] {
            cluster.network.script([refusals, vec![done()]].concat());
            node.partition_client()
                .submit(table, KeyPosition::MIN, get("a"), consistency, node.deadline(LONG_TIMEOUT))
                .await
                .unwrap();
            assert_eq!(
                sent(cluster, |to, request| (to, request.consistency)),
                expected_calls.iter().map(|to| (*to, consistency)).collect::<Vec<_>>()
            );
            assert_eq!(node.locator().probable_leader(&partition), NodeId(leader));
        }
        cluster.network.script([done()]);
        node.partition_client()
            .submit(table, KeyPosition::MIN, GetLatestStartTs.into(), Eventual, node.deadline(LONG_TIMEOUT))
            .await
            .unwrap();
        assert_eq!(
            sent(cluster, |_, request| request.consistency),
            [Strong],
            "a leader-only command must be upgraded to strong consistency"
        );
    });
}

#[test]
fn retries_back_off_and_stop_at_the_deadline() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        for (delivery, within, count, refusal) in [
            (not_leader(None), 2_500, 25..40, Refusal::NotLeader { leader: None }),
            (Delivery::NotSent, 2_500, 25..40, Refusal::NotLeader { leader: None }),
            (Delivery::Lost, 2_500, 3..4, Refusal::DeadlinePassed),
            (done(), 0, 0..1, Refusal::DeadlinePassed),
        ] {
            cluster.network.script(vec![delivery; 1_000]);
            let deadline = node.deadline(ms(within));
            let outcome = node
                .partition_client()
                .submit(table, KeyPosition::MIN, write("a"), Consistency::Strong, deadline)
                .await;
            assert_eq!(outcome, Err(refusal));
            assert!(
                (deadline.0 - cluster.settings.retry_delay_max..=deadline.0).contains(&cluster.network.clock.elapsed())
            );
            let ends = cluster.network.take(|call| match call.payload {
                Payload::Forward(sent) => Some((sent.request.deadline, call.at + cluster.settings.attempt_timeout)),
                _ => None,
            });
            assert!(count.contains(&ends.len()), "{} attempts", ends.len());
            assert!(ends.iter().all(|(sent_deadline, latest)| *sent_deadline == deadline.0.min(*latest)), "{ends:?}");
        }
    });
}

#[test]
fn slow_forwarded_read_is_not_retried_while_its_target_keeps_sending_large_replies() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let item = stator_item::Item::from([("pk".into(), stator_item::Value::String("x".repeat(100_000)))]);
        let get_reply = GetReply { item: Some(stator_item::row::item_encoding(&item).into()), read_bytes: 0 };
        let reply = bytes::Bytes::from(stator_commands::codec::encode_outcome(&Ok(Reply::Get(get_reply))));
        cluster.network.script([800, 1_600, 2_400].map(|after| Delivery::Answered(ms(after), reply.clone())));
        let outcomes = futures::future::join_all((0..3).map(|_| submit(&node, table, get("a")))).await;
        assert!(outcomes.iter().all(Result::is_ok));
        assert_eq!(sent(cluster, |to, _| to), [2, 2, 2]);

        // No more large replies arrive, so a lost read is retried after the normal attempt timeout.
        cluster.network.script([Delivery::Lost, done()]);
        let deadline = node.deadline(cluster.settings.attempt_timeout + ms(100));
        assert_eq!(
            node.partition_client().submit(table, KeyPosition::MIN, get("a"), Consistency::Strong, deadline).await,
            Ok(Reply::Done)
        );
    });
}

#[test]
fn node_refreshes_its_outdated_catalog_instead_of_rejecting_a_request() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let partition_client = node.partition_client();
        let status =
            async |name| Ok(partition_client.table(name, node.deadline(SECOND)).await?.map(|table| table.status));
        let partition = cluster.partitions(table)[0];
        cluster.report_plan(partition, cluster.plan(partition, &[2, 3]).await).await;
        cluster.network.script([refused(Refusal::StaleEpoch { current: 2 }), done()]);
        submit(&node, table, write("a")).await.unwrap();
        assert_eq!(sent(cluster, |_, request| request.epoch), [1, 2]);

        let Outcome::Table(new) = cluster.change(create(spec("new"), 1)).await else {
            panic!("expected a table description")
        };
        assert_eq!(status("new").await, Ok(Some(TableStatus::Creating)));
        cluster.change(Change::TableReady { id: new.id, version: new.version }).await;
        assert_eq!(status("new").await, Ok(Some(TableStatus::Active)));
        cluster.change(Change::DeleteTable { name: "new".to_owned() }).await;
        node.fresh_catalog(node.deadline(LONG_TIMEOUT)).await;
        cluster.change(Change::TableDeleted { id: new.id }).await;
        assert_eq!(status("new").await, Ok(None));
        let newer = cluster.catalog_only_table(spec("newer"), 1).await.id;
        assert_eq!(
            partition_client
                .submit(newer, KeyPosition::MIN, get("a"), Consistency::Strong, node.deadline(SECOND))
                .await,
            Err(Refusal::DeadlinePassed)
        );

        let (name, update) =
            ("other".to_owned(), stator_catalog::TableUpdate { deletion_protection: Some(true), ..Default::default() });
        let update = Change::UpdateTable { name, update: Box::new(update), partitions: None, avoid: Vec::new() };
        node.change(update, node.deadline(LONG_TIMEOUT)).await.unwrap();
        cluster.network.isolate(1);
        assert_eq!(status("t").await, Ok(Some(TableStatus::Active)));
        assert_eq!(status("other").await, Ok(Some(TableStatus::Updating)));
        assert_eq!(status("unknown").await, Err(Refusal::DeadlinePassed));
        assert_eq!(submit(&node, TableId(99), get("a")).await, Err(Refusal::DeadlinePassed));
    });
}

#[test]
fn full_disks_reject_new_puts_but_allow_deletes_and_storing_client_request_tokens() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let fill = async { [2, 3].map(|id| cluster.fake_heartbeats(id, 0, &[Impairment::DiskFull])) };
        cluster.network.script([Delivery::Lost, done(), done(), done(), done()]);
        assert_eq!(tokio::join!(submit(&node, table, write("a")), fill).0, Ok(Reply::Done));
        assert_eq!(submit(&node, table, write("a")).await, Err(Refusal::DiskFull(NodeId(2))));
        assert_eq!(
            submit(&node, table, Delete { key: key("a"), options: Default::default() }.into()).await,
            Ok(Reply::Done)
        );
        let claims = stator_commands::transactions::ClaimTokens { claims: Vec::new() };
        assert_eq!(submit(&node, table, claims.into()).await, Ok(Reply::Done));
    });
}

#[test]
fn follower_forwards_eventually_consistent_reads_to_the_leader_only_if_throttling_is_on() {
    use stator_replica::Throttling::{Count, Enforce};
    for (throttling, expected_calls) in [(Count, vec![]), (Enforce, vec![3])] {
        run_test(async |cluster| {
            cluster.replica_settings.throttling = throttling;
            cluster.add(&[1, 2, 3]).await;
            let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(2));
            let partition = node.catalog().routing().partition(table, KeyPosition::MIN).unwrap().clone();
            cluster.move_leader(partition.id, 3).await;
            assert_eq!(node.locator().probable_leader(&partition), NodeId(3));
            cluster.network.take(Some);
            node.partition_client()
                .submit(table, KeyPosition::MIN, get("a"), Consistency::Eventual, node.deadline(LONG_TIMEOUT))
                .await
                .unwrap();
            assert_eq!(sent(cluster, |to, _| to), expected_calls);
            submit(&node, table, get("a")).await.unwrap();
            assert_eq!(sent(cluster, |to, _| to), [3]);
        });
    }
}

#[test]
fn follower_without_known_leader_forwards_eventual_reads() {
    run_test(async |cluster| {
        cluster.add(&[1, 2, 3]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(2));
        cluster.move_leader(cluster.partitions(table)[0], 3).await;
        cluster.network.rule(|call| {
            (matches!(call.payload, Payload::Raft) && (call.from == 2 || call.to == 2)).then_some(Delivery::Lost)
        });
        submit(&node, table, write("a")).await.unwrap();
        cluster.stop(2);
        cluster.start(2).await.unwrap();
        let node = cluster.node(2);
        let read = node
            .partition_client()
            .submit(table, KeyPosition::MIN, get("a"), Consistency::Eventual, node.deadline(5 * SECOND))
            .await;
        assert!(matches!(read, Ok(Reply::Get(GetReply { item: Some(_), .. }))), "{read:?}");
    });
}

#[test]
fn write_is_resent_to_new_leader_and_flagged_as_a_retry_after_leader_change() {
    run_test(async |cluster| {
        cluster.settings.attempt_timeout = LONG_TIMEOUT;
        cluster.add(&[1, 2, 3]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(2));
        let partition = cluster.partitions(table)[0];
        cluster.move_leader(partition, 3).await;
        cluster.network.script([Delivery::Late(LONG_TIMEOUT), Delivery::Late(ms(1))]);
        tokio::join!(submit(&node, table, write("a")), cluster.move_leader(partition, 1)).0.unwrap();
        assert_eq!(sent(cluster, |to, request| (to, request.attempt)), [(3, Attempt::First), (1, Attempt::Repeated)]);

        // Node 2 gets no Raft messages now, so it learns of the next leader change only from the former leader's
        // redirect.
        cluster.network.heal();
        cluster.network.rule(|call| {
            (matches!(call.payload, Payload::Raft) && (call.from == 2 || call.to == 2)).then_some(Delivery::Lost)
        });
        cluster.move_leader(partition, 3).await;
        submit(&node, table, write("a")).await.unwrap();
        assert_eq!(sent(cluster, |to, _| to), [1, 3]);
    });
}

#[test]
fn writes_through_a_node_without_a_replica_resume_within_a_second_after_the_leader_is_isolated() {
    for idle in [Duration::ZERO, 60 * SECOND] {
        run_test(async |cluster| {
            cluster.add(&[1, 2, 3]).await;
            let table = cluster.table(spec("t"), 1).await;
            cluster.move_leader(cluster.partitions(table)[0], 3).await;
            cluster.add(&[4]).await;
            let node = cluster.node(4);
            submit(&node, table, write("a")).await.unwrap();
            sleep(idle).await;
            cluster.network.isolate(3);
            cluster.network.take(Some);
            let isolated_at = cluster.network.clock.elapsed();
            futures::future::try_join_all((0..20).map(|_| submit(&node, table, write("b")))).await.unwrap();
            let outage = cluster.network.clock.elapsed() - isolated_at;
            let probes = cluster.network.take(|call| matches!(call.payload, Payload::Probe).then_some(())).len();
            assert!(outage < SECOND && probes <= 12, "{outage:?} and {probes} probes after {idle:?}");
        });
    }
}

#[test]
fn command_waits_until_the_only_replica_is_open() {
    run_test(async |cluster| {
        cluster.add(&[1]).await;
        let (table, node) = (cluster.table(spec("t"), 1).await, cluster.node(1));
        let replicas = std::mem::take(&mut *node.host.replicas.write());
        let open = async { *node.host.replicas.write() = replicas };
        tokio::join!(biased; submit(&node, table, write("a")), open).0.unwrap();
    });
}

#[test]
fn read_of_a_locked_item_returns_the_new_value_only_if_the_transaction_committed() {
    let get_reply = |read_bytes| GetReply { item: None, read_bytes };
    let transaction = |number: u64| TransactionId { number: number.into(), ..TransactionId::default() };
    let committed = Ok(Reply::Decided(Decision::Committed(CommitRecord {
        timestamp: Timestamp::default(),
        participants: Vec::new(),
    })));
    let aborted = Ok(Reply::Decided(Decision::Aborted));
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let home = ItemLocation { table: node.catalog().table("other").unwrap().id, position: KeyPosition::MIN };
        let intent = |number, old, new| {
            Ok(Reply::Intended(Box::new(IntentRead {
                transaction: transaction(number),
                home,
                old: get_reply(old),
                new: get_reply(new),
            })))
        };
        // In each case, the first read finds an intent. A case lists the scripted replies that follow, and the expected
        // result. Items are identified by their `read_bytes`.
        for (outcomes, read) in [
            (vec![committed.clone()], Ok(11)),
            (vec![aborted.clone(), intent(1, 12, 13)], Ok(12)),
            (vec![Ok(Reply::Undecided), intent(1, 12, 13)], Ok(12)),
            (vec![Ok(Reply::Undecided), Ok(Reply::Get(get_reply(14)))], Ok(14)),
            (vec![Err(Refusal::NoSuchTable), Ok(Reply::Get(get_reply(14)))], Ok(14)),
            (vec![Ok(Reply::Undecided), intent(2, 20, 21), committed], Ok(21)),
            (vec![Ok(Reply::Undecided), intent(2, 20, 21), aborted.clone(), intent(2, 20, 21)], Ok(20)),
            (vec![Err(Refusal::Overloaded)], Err(Refusal::Overloaded)),
            (vec![aborted, Err(Refusal::NoSuchTable)], Err(Refusal::NoSuchTable)),
        ] {
            let count = 1 + outcomes.len();
            cluster.network.script([intent(1, 10, 11)].into_iter().chain(outcomes).map(Delivery::outcome));
            assert_eq!(submit(&node, table, get("a")).await, read.map(|read| Reply::Get(get_reply(read))));
            let expected_calls = cluster.network.take(|call| match call.payload {
                Payload::Forward(sent) => {
                    Some((sent.partition, Command::clone(&sent.request.command), sent.request.consistency))
                }
                _ => None,
            });
            let item = (cluster.partitions(table)[0], get("a"), Consistency::Strong);
            let decision = |number| {
                (
                    cluster.partitions(home.table)[0],
                    GetDecision { transaction: transaction(number) }.into(),
                    Consistency::Strong,
                )
            };
            assert_eq!(expected_calls, [item.clone(), decision(1), item.clone(), decision(2), item][..count]);
        }
    });
}

#[test]
fn router_knows_the_table_of_a_successor_that_the_catalog_copy_lacks() {
    run_test(async |cluster| {
        let (node, table) = remote_table(cluster).await;
        let (catalog, id) = (node.catalog(), PartitionId(1_000));
        let source = catalog.routing().partition(table, KeyPosition::MIN).unwrap();
        assert_eq!([source.id, id].map(|one| node.router.table_of(one)), [Some(table), None]);
        let mut successor = PartitionDescription::clone(source);
        successor.id = id;
        node.router.successors.insert(&catalog, source.id, &[successor]);
        assert_eq!(node.router.table_of(id), Some(table));
    });
}
