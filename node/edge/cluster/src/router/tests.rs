use super::*;
use crate::{Impairment, Node, testing::*};
use stator_partition::{
    Throttled,
    items::{Delete, Got},
    throttle::Limit,
    transactions::{Committed, Decide, Decision, Intended, Place, ShowDecision, TransactionId},
};

/// Node 5, whose copy of the catalog lags, and a table on nodes 2 to 4, for which the test answers.
async fn far(bench: &mut Bench) -> (Arc<Node>, TableId) {
    bench.add(&[1]).await;
    bench.admit(&[2, 3, 4]).await;
    let table = bench.listed_table(spec("t"), 1).await.id;
    bench.listed_table(spec("other"), 1).await;
    bench.change(Change::CreateSystemTable { table: SystemTable::RequestTokens, avoid: vec![NodeId(1)] }).await;
    bench.add(&[5]).await;
    bench.wires.watches_of(5, Fate::Late(ms(300)));
    sleep(3 * SECOND).await;
    (bench.node(5), table)
}

fn refused(refusal: Refusal) -> Fate {
    Fate::outcome(Err(refusal))
}

fn done() -> Fate {
    Fate::outcome(Ok(Reply::Done))
}

fn unavailable() -> Fate {
    refused(Refusal::Unavailable(String::new()))
}

fn not_leader(leader: Option<u64>) -> Fate {
    refused(Refusal::NotLeader { leader: leader.map(NodeId) })
}

/// Attempts that fail, and what the next one has to say of them.
fn beginnings() -> Vec<(Vec<Fate>, Attempt)> {
    vec![
        (vec![], Attempt::First),
        (vec![not_leader(None), refused(Refusal::StaleEpoch { current: 2 })], Attempt::First),
        (vec![Fate::NotSent], Attempt::First),
        (vec![Fate::Lost], Attempt::Repeated),
        (vec![Fate::Lost, Fate::NotSent], Attempt::Repeated),
        (vec![Fate::Answered(ms(1), vec![255].into())], Attempt::Repeated),
        (vec![refused(Refusal::DeadlinePassed)], Attempt::Repeated),
        (vec![unavailable(), not_leader(Some(4)), refused(Refusal::StaleEpoch { current: 2 })], Attempt::Repeated),
    ]
}

fn sent<T>(bench: &Bench, look: impl Fn(u64, Request) -> T) -> Vec<T> {
    bench.wires.take(|call| if let Said::Forward(sent) = call.said { Some(look(call.to, sent.request)) } else { None })
}

#[test]
fn a_client_hears_that_nothing_was_done_only_if_no_attempt_can_have_done_it() {
    let (kind, limit) = (CapacityKind::Write, Limit::Partition);
    let throttled = Throttled { table: "t".to_owned(), index: None, kind, limit, is_on_demand: true, entry: None };
    play(async |bench| {
        let (node, table) = far(bench).await;
        let mut ids = std::collections::BTreeSet::new();
        for (fates, attempt) in beginnings() {
            let failed = Refusal::ConditionFailed { old_item: None };
            for refusal in [
                Refusal::Overloaded,
                Refusal::Throttled(Box::new(throttled.clone())),
                Refusal::ChangeLogFull,
                Refusal::StreamFull,
                Refusal::DiskFull(NodeId(2)),
                failed.clone(),
            ] {
                bench.wires.script([fates.clone(), vec![refused(refusal.clone()), done()]].concat());
                let expected =
                    if attempt == Attempt::First || refusal == failed { Err(refusal) } else { Ok(Reply::Done) };
                let birth = Timestamp { wall_ms: bench.wires.clock.wall_ms(), counter: 0, node: 5 };
                assert_eq!(submit(&node, table, write("a")).await, expected);
                let sent = sent(bench, |_, request| request);
                assert_eq!((sent[0].attempt, sent[sent.len() - 1].attempt), (Attempt::First, attempt));
                assert!(sent.iter().all(|request| (request.id, request.birth) == (sent[0].id, birth)));
                assert!(ids.insert(sent[0].id), "each command has its own id");
            }
        }
    });
}

#[test]
fn a_write_that_timed_out_and_then_finds_the_log_full_ends_with_an_unknown_outcome() {
    play(async |bench| {
        let (node, table) = far(bench).await;
        for full in [Refusal::ChangeLogFull, Refusal::StreamFull] {
            bench.wires.script([vec![Fate::Lost], vec![refused(full); 1_000]].concat());
            let deadline = node.deadline(3 * SECOND);
            let outcome = node.door().submit(table, Token(0), write("a"), Consistency::Strong, deadline).await;
            assert_eq!(outcome, Err(Refusal::DeadlinePassed));
        }
    });
}

#[test]
fn a_write_that_may_have_been_made_is_not_told_that_there_is_no_table() {
    let decide = |verdict| Command::from(Decide { transaction: TransactionId::default(), verdict });
    let commit = decide(Verdict::Commit { prepared: Timestamp::default(), participants: Vec::new(), request: None });
    play(async |bench| {
        let (node, table) = far(bench).await;
        for (fates, attempt) in beginnings() {
            for (command, writes) in
                [(write("a"), true), (commit.clone(), true), (get("a"), false), (decide(Verdict::Abort), false)]
            {
                bench.wires.script([fates.clone(), vec![refused(Refusal::NoSuchTable)]].concat());
                match submit(&node, table, command).await {
                    Err(Refusal::DeadlinePassed) if writes && attempt == Attempt::Repeated => {}
                    Err(Refusal::NoSuchTable) if !writes || attempt == Attempt::First => {}
                    other => panic!("{other:?}; writes: {writes}, {attempt:?}"),
                }
            }
        }
        let (outcome, ()) = tokio::join!(submit(&node, table, write("a")), bench.delete_table("t"));
        assert_eq!(outcome, Err(Refusal::DeadlinePassed));
        assert_eq!(submit(&node, table, write("a")).await, Err(Refusal::NoSuchTable));
    });
}

#[test]
fn a_command_is_born_again_only_if_it_surely_had_no_effect_and_is_of_no_transaction() {
    play(async |bench| {
        let (node, table) = far(bench).await;
        let door = node.door();
        let too_old = |told_ms| vec![refused(Refusal::TooOld), Fate::outcome(Ok(Reply::Birth(told_ms))), done()];
        for (fates, attempt) in beginnings() {
            let told_ms = door.birth().wall_ms + HOUR_MS as u64;
            bench.wires.script([fates, too_old(told_ms)].concat());
            let outcome = submit(&node, table, write("a")).await;
            let sent = sent(bench, |to, request| (to, request));
            let at = sent.iter().position(|(_, request)| *request.command == ShowLatestBirth.into()).unwrap();
            assert_eq!(sent[at].0, sent[at - 1].0, "who has refused is asked");
            assert!(door.birth().wall_ms >= told_ms);
            match attempt {
                Attempt::First => assert!(outcome == Ok(Reply::Done) && sent[at + 1].1.birth.wall_ms >= told_ms),
                Attempt::Repeated => assert_eq!(outcome, Err(Refusal::TooOld)),
            }
        }
        let birth = Timestamp { wall_ms: 7, counter: 8, node: 9 };
        bench.wires.script(too_old(1));
        assert_eq!(
            door.submit_born(table, Token(0), get("a"), birth, node.deadline(AMPLE)).await,
            Err(Refusal::TooOld)
        );
        assert_eq!(sent(bench, |_, request| (request.birth, request.consistency))[0], (birth, Consistency::Strong));
    });
}

#[test]
fn only_clusters_that_know_the_question_are_asked_for_births() {
    for (format, calls) in [(OPERATIONS_FORMAT - 1, 2), (OPERATIONS_FORMAT, 3)] {
        play(async |bench| {
            bench.format = format;
            let (node, table) = far(bench).await;
            bench.wires.script([refused(Refusal::TooOld), done(), done()]);
            assert_eq!(submit(&node, table, write("a")).await, Ok(Reply::Done));
            assert_eq!(sent(bench, |_, _| ()).len(), calls);
        });
    }
}

#[test]
fn commands_go_to_the_last_known_leader_and_else_to_each_member_in_turn() {
    use Consistency::{Eventual, Strong};
    play(async |bench| {
        let (node, table) = far(bench).await;
        let partition = node.catalog().routing().partition(table, Token(0)).unwrap().clone();
        for (consistency, refusals, asked, leader) in [
            (Eventual, vec![unavailable()], vec![2, 3], 2),
            (Strong, vec![unavailable(), not_leader(None)], vec![2, 3, 4], 4),
            (Strong, vec![], vec![4], 4),
            (Strong, vec![not_leader(Some(2))], vec![4, 2], 2),
            (Strong, vec![not_leader(Some(2))], vec![2, 3], 3),
            (Strong, vec![Fate::Lost, Fate::Lost, Fate::Lost], vec![3, 3, 4, 2], 2),
        ] {
            bench.wires.script([refusals, vec![done()]].concat());
            node.door().submit(table, Token(0), get("a"), consistency, node.deadline(AMPLE)).await.unwrap();
            assert_eq!(
                sent(bench, |to, request| (to, request.consistency)),
                asked.iter().map(|to| (*to, consistency)).collect::<Vec<_>>()
            );
            assert_eq!(node.places().probable_leader(&partition), NodeId(leader));
        }
        bench.wires.script([done()]);
        node.door().submit(table, Token(0), ShowLatestBirth.into(), Eventual, node.deadline(AMPLE)).await.unwrap();
        assert_eq!(sent(bench, |_, request| request.consistency), [Strong], "only a leader may answer it");
    });
}

#[test]
fn attempts_get_rarer_and_end_with_the_deadline() {
    play(async |bench| {
        let (node, table) = far(bench).await;
        for (fate, within, count, refusal) in [
            (not_leader(None), 2_500, 25..40, Refusal::NotLeader { leader: None }),
            (Fate::NotSent, 2_500, 25..40, Refusal::NotLeader { leader: None }),
            (Fate::Lost, 2_500, 3..4, Refusal::DeadlinePassed),
            (done(), 0, 0..1, Refusal::DeadlinePassed),
        ] {
            bench.wires.script(vec![fate; 1_000]);
            let deadline = node.deadline(ms(within));
            let outcome = node.door().submit(table, Token(0), write("a"), Consistency::Strong, deadline).await;
            assert_eq!(outcome, Err(refusal));
            assert!((deadline.0 - bench.settings.retry_most..=deadline.0).contains(&bench.wires.clock.elapsed()));
            let ends = bench.wires.take(|call| match call.said {
                Said::Forward(sent) => Some((sent.request.deadline, call.at + bench.settings.attempt_max)),
                _ => None,
            });
            assert!(count.contains(&ends.len()), "{} attempts", ends.len());
            assert!(ends.iter().all(|(told, latest)| *told == deadline.0.min(*latest)), "{ends:?}");
        }
    });
}

#[test]
fn a_forwarded_read_is_not_retried_while_large_replies_of_its_node_arrive() {
    play(async |bench| {
        let (node, table) = far(bench).await;
        let item = stator_item::Item::from([("pk".into(), stator_item::Value::String("x".repeat(100_000)))]);
        let got = Got { item: Some(stator_item::row::item_encoding(&item).into()), read_bytes: 0 };
        let reply = bytes::Bytes::from(stator_partition::codec::encode_outcome(&Ok(Reply::Got(got))));
        bench.wires.script([800, 1_600, 2_400].map(|after| Fate::Answered(ms(after), reply.clone())));
        let outcomes = futures::future::join_all((0..3).map(|_| submit(&node, table, get("a")))).await;
        assert!(outcomes.iter().all(Result::is_ok));
        assert_eq!(sent(bench, |to, _| to), [2, 2, 2]);

        // No large reply follows, so a lost read is retried after the usual time.
        bench.wires.script([Fate::Lost, done()]);
        let deadline = node.deadline(bench.settings.attempt_max + ms(100));
        assert_eq!(node.door().submit(table, Token(0), get("a"), Consistency::Strong, deadline).await, Ok(Reply::Done));
    });
}

#[test]
fn an_old_copy_of_the_catalog_decides_no_refusal() {
    play(async |bench| {
        let (node, table) = far(bench).await;
        let door = node.door();
        let status = async |name| Ok(door.table(name, node.deadline(SECOND)).await?.map(|table| table.status));
        let partition = bench.partitions(table)[0];
        bench.report_plan(partition, bench.plan(partition, &[2, 3]).await).await;
        bench.wires.script([refused(Refusal::StaleEpoch { current: 2 }), done()]);
        submit(&node, table, write("a")).await.unwrap();
        assert_eq!(sent(bench, |_, request| request.epoch), [1, 2]);

        let Outcome::Table(new) = bench.change(create(spec("new"), 1)).await else { panic!("no table") };
        assert_eq!(status("new").await, Ok(Some(TableStatus::Creating)));
        bench.change(Change::TableReady { id: new.id, version: new.version }).await;
        assert_eq!(status("new").await, Ok(Some(TableStatus::Active)));
        bench.change(Change::DeleteTable { name: "new".to_owned() }).await;
        node.fresh_catalog(node.deadline(AMPLE)).await;
        bench.change(Change::TableDeleted { id: new.id }).await;
        assert_eq!(status("new").await, Ok(None));
        let newer = bench.listed_table(spec("newer"), 1).await.id;
        assert_eq!(
            door.submit(newer, Token(0), get("a"), Consistency::Strong, node.deadline(SECOND)).await,
            Err(Refusal::DeadlinePassed)
        );

        let (name, update) =
            ("other".to_owned(), stator_catalog::TableUpdate { deletion_protection: Some(true), ..Default::default() });
        let update = Change::UpdateTable { name, update: Box::new(update), partitions: None, avoid: Vec::new() };
        node.change(update, node.deadline(AMPLE)).await.unwrap();
        bench.wires.isolate(1);
        assert_eq!(status("t").await, Ok(Some(TableStatus::Active)));
        assert_eq!(status("other").await, Ok(Some(TableStatus::Updating)));
        assert_eq!(status("unknown").await, Err(Refusal::DeadlinePassed));
        assert_eq!(submit(&node, TableId(99), get("a")).await, Err(Refusal::DeadlinePassed));
    });
}

#[test]
fn full_disks_refuse_new_data_but_no_delete_no_request_token_and_no_write_that_may_be_made() {
    play(async |bench| {
        let (node, table) = far(bench).await;
        let fill = async { [2, 3].map(|id| bench.beat(id, 0, &[Impairment::DiskFull])) };
        bench.wires.script([Fate::Lost, done(), done(), done(), done()]);
        assert_eq!(tokio::join!(submit(&node, table, write("a")), fill).0, Ok(Reply::Done));
        assert_eq!(submit(&node, table, write("a")).await, Err(Refusal::DiskFull(NodeId(2))));
        assert_eq!(
            submit(&node, table, Delete { key: key("a"), options: Default::default() }.into()).await,
            Ok(Reply::Done)
        );
        let tokens = node.catalog().system_table(SystemTable::RequestTokens).unwrap().id;
        assert_eq!(submit(&node, tokens, write("a")).await, Ok(Reply::Done));
    });
}

#[test]
fn a_follower_answers_eventual_reads_itself_unless_the_leader_has_to_count_them() {
    use stator_replica::Throttling::{Count, Enforce};
    for (throttling, asked) in [(Count, vec![]), (Enforce, vec![3])] {
        play(async |bench| {
            bench.replica_settings.throttling = throttling;
            bench.add(&[1, 2, 3]).await;
            let (table, node) = (bench.table(spec("t"), 1).await, bench.node(2));
            let partition = node.catalog().routing().partition(table, Token(0)).unwrap().clone();
            bench.lead_on(partition.id, 3).await;
            assert_eq!(node.places().probable_leader(&partition), NodeId(3));
            bench.wires.take(Some);
            node.door().submit(table, Token(0), get("a"), Consistency::Eventual, node.deadline(AMPLE)).await.unwrap();
            assert_eq!(sent(bench, |to, _| to), asked);
            submit(&node, table, get("a")).await.unwrap();
            assert_eq!(sent(bench, |to, _| to), [3]);
        });
    }
}

#[test]
fn a_follower_that_knows_no_leader_has_its_eventual_reads_answered_by_others() {
    play(async |bench| {
        bench.add(&[1, 2, 3]).await;
        let (table, node) = (bench.table(spec("t"), 1).await, bench.node(2));
        bench.lead_on(bench.partitions(table)[0], 3).await;
        bench
            .wires
            .rule(|call| (matches!(call.said, Said::Raft) && (call.from == 2 || call.to == 2)).then_some(Fate::Lost));
        submit(&node, table, write("a")).await.unwrap();
        bench.stop(2);
        bench.start(2).await.unwrap();
        let node = bench.node(2);
        let read =
            node.door().submit(table, Token(0), get("a"), Consistency::Eventual, node.deadline(5 * SECOND)).await;
        assert!(matches!(read, Ok(Reply::Got(Got { item: Some(_), .. }))), "{read:?}");
    });
}

#[test]
fn a_follower_gives_up_on_a_former_leader_and_tells_the_next_that_the_write_may_be_made() {
    play(async |bench| {
        bench.settings.attempt_max = AMPLE;
        bench.add(&[1, 2, 3]).await;
        let (table, node) = (bench.table(spec("t"), 1).await, bench.node(2));
        let partition = bench.partitions(table)[0];
        bench.lead_on(partition, 3).await;
        bench.wires.script([Fate::Late(AMPLE), Fate::Late(ms(1))]);
        tokio::join!(submit(&node, table, write("a")), bench.lead_on(partition, 1)).0.unwrap();
        assert_eq!(sent(bench, |to, request| (to, request.attempt)), [(3, Attempt::First), (1, Attempt::Repeated)]);

        // The next change of leader it hears of only from the former one.
        bench.wires.mend();
        bench
            .wires
            .rule(|call| (matches!(call.said, Said::Raft) && (call.from == 2 || call.to == 2)).then_some(Fate::Lost));
        bench.lead_on(partition, 3).await;
        submit(&node, table, write("a")).await.unwrap();
        assert_eq!(sent(bench, |to, _| to), [1, 3]);
    });
}

#[test]
fn a_command_waits_until_the_only_replica_is_open() {
    play(async |bench| {
        bench.add(&[1]).await;
        let (table, node) = (bench.table(spec("t"), 1).await, bench.node(1));
        let replicas = std::mem::take(&mut *node.host.replicas.write());
        let open = async { *node.host.replicas.write() = replicas };
        tokio::join!(biased; submit(&node, table, write("a")), open).0.unwrap();
    });
}

#[test]
fn a_read_that_meets_an_intent_answers_by_the_decision_in_its_home() {
    let got = |read_bytes| Got { item: None, read_bytes };
    let transaction = |number: u64| TransactionId { number: number.into(), ..TransactionId::default() };
    let committed = Ok(Reply::Decided(Decision::Committed(Committed {
        timestamp: Timestamp::default(),
        participants: Vec::new(),
    })));
    let aborted = Ok(Reply::Decided(Decision::Aborted));
    play(async |bench| {
        let (node, table) = far(bench).await;
        let home = Place { table: node.catalog().table("other").unwrap().id, token: Token(0) };
        let met = |number, old, new| {
            Ok(Reply::Intended(Box::new(Intended {
                transaction: transaction(number),
                home,
                old: got(old),
                new: got(new),
            })))
        };
        // What follows the first intent, and which item is read.
        for (outcomes, read) in [
            (vec![committed.clone()], Ok(11)),
            (vec![aborted.clone(), met(1, 12, 13)], Ok(12)),
            (vec![Ok(Reply::Undecided), met(1, 12, 13)], Ok(12)),
            (vec![Ok(Reply::Undecided), Ok(Reply::Got(got(14)))], Ok(14)),
            (vec![Err(Refusal::NoSuchTable), Ok(Reply::Got(got(14)))], Ok(14)),
            (vec![Ok(Reply::Undecided), met(2, 20, 21), committed], Ok(21)),
            (vec![Ok(Reply::Undecided), met(2, 20, 21), aborted.clone(), met(2, 20, 21)], Ok(20)),
            (vec![Err(Refusal::Overloaded)], Err(Refusal::Overloaded)),
            (vec![aborted, Err(Refusal::NoSuchTable)], Err(Refusal::NoSuchTable)),
        ] {
            let count = 1 + outcomes.len();
            bench.wires.script([met(1, 10, 11)].into_iter().chain(outcomes).map(Fate::outcome));
            assert_eq!(submit(&node, table, get("a")).await, read.map(|read| Reply::Got(got(read))));
            let asked = bench.wires.take(|call| match call.said {
                Said::Forward(sent) => {
                    Some((sent.partition, Command::clone(&sent.request.command), sent.request.consistency))
                }
                _ => None,
            });
            let item = (bench.partitions(table)[0], get("a"), Consistency::Strong);
            let decision = |number| {
                (
                    bench.partitions(home.table)[0],
                    ShowDecision { transaction: transaction(number) }.into(),
                    Consistency::Strong,
                )
            };
            assert_eq!(asked, [item.clone(), decision(1), item.clone(), decision(2), item][..count]);
        }
    });
}
