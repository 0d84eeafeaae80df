use super::*;
use crate::{Tables, known_system_table, system_table, testing::*};
use stator_catalog::SystemTable;

fn is_change(call: &Call) -> bool {
    matches!(call.said, Said::Catalog(Message::Change(_)))
}

#[test]
fn a_change_whose_answer_is_lost_is_made_once() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let (node, mut fates) = (bench.node(2), vec![Fate::Late(AMPLE), Fate::Lost]);
        bench.wires.rule(move |call| if is_change(call) { fates.pop() } else { None });
        let made = node.change(create(spec("t"), 1), node.deadline(AMPLE)).await.unwrap();
        assert_eq!(made, Outcome::Table(node.catalog().table("t").unwrap().clone()));
        let again = node.change(create(spec("t"), 1), node.deadline(AMPLE)).await;
        assert!(matches!(again, Err(ChangeError::Refused(CatalogRefusal::TableExists(_)))), "{again:?}");
    });
}

#[test]
fn an_answer_waits_for_the_copy_that_shows_it() {
    play(async |bench| {
        bench.add(&[1, 2]).await;
        let node = bench.node(2);
        let knows = |catalog: Arc<Catalog>, name| catalog.table(name).is_some();
        bench.wires.watches_of(2, Fate::Late(ms(300)));
        sleep(3 * SECOND).await;
        node.change(create(spec("own"), 1), node.deadline(AMPLE)).await.unwrap();
        assert!(knows(node.catalog(), "own"));
        bench.change(create(spec("refused"), 1)).await;
        node.change(create(spec("refused"), 1), node.deadline(AMPLE)).await.unwrap_err();
        assert!(knows(node.catalog(), "refused"));
        bench.change(create(spec("fresh"), 1)).await;
        assert!(knows(node.fresh(node.deadline(AMPLE)).await.unwrap(), "fresh"));
        bench.change(create(spec("newest"), 1)).await;
        assert!(knows(node.newest(node.deadline(AMPLE)).await, "newest"));

        bench.wires.watches_of(2, Fate::Lost);
        sleep(3 * SECOND).await;
        let unseen = node.change(create(spec("unseen"), 1), node.deadline(SECOND)).await;
        assert!(matches!(unseen, Err(ChangeError::DeadlinePassed)), "{unseen:?}");
        assert_eq!(node.fresh(node.deadline(SECOND)).await, None);
    });
}

#[test]
fn a_leader_that_is_cut_off_has_no_fresh_catalog_and_gives_up_in_time() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        let node = bench.node(1);
        bench.wires.isolate(1);
        assert_eq!(node.fresh(node.deadline(5 * SECOND)).await, None);
        bench.wires.mend();
        sleep(5 * SECOND).await;
        bench.lead_on(CATALOG, 1).await;
        bench.wires.isolate(1);
        let begun = Instant::now();
        assert_eq!(node.fresh(node.deadline(ms(200))).await, None);
        assert_eq!(node.newest(node.deadline(ms(200))).await, node.catalog());
        let changed = node.change(create(spec("t"), 1), node.deadline(ms(200))).await;
        assert!(matches!(changed, Err(ChangeError::DeadlinePassed)), "{changed:?}");
        assert!(!node.becomes(&|catalog| catalog.table("t").is_some(), node.deadline(ms(200))).await);
        assert!((ms(800)..ms(900)).contains(&begun.elapsed()), "{:?}", begun.elapsed());
        node.newest(node.deadline(AMPLE)).await;
        assert!(begun.elapsed() < 2 * SECOND, "an old copy is good enough soon");
    });
}

#[test]
fn a_change_finds_the_leader_whatever_other_members_answer() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        bench.add(&[4]).await;
        bench.lead_on(CATALOG, 3).await;
        let node = bench.node(4);
        let names = |id| Fate::answer(ms(1), &Answer::NotLeader { leader: Some(NodeId(id)) });
        let failed = Fate::answer(ms(1), &Answer::Failed(String::new()));
        let cases = [
            (Fate::Late(ms(1)), vec![1, 3]),
            (names(1), vec![1, 2, 3]),
            (failed, vec![1, 2, 3]),
            (Fate::Lost, vec![1, 2, 3]),
        ];
        for (number, (fate, asked)) in cases.into_iter().enumerate() {
            bench.wires.take(Some);
            bench.wires.rule(move |call| (call.to == 1 && is_change(call)).then(|| fate.clone()));
            node.change(create(spec(&number.to_string()), 1), node.deadline(5 * SECOND)).await.unwrap();
            assert_eq!(bench.wires.take(|call| is_change(&call).then_some(call.to)), asked);
        }
    });
}

#[test]
fn a_sleeping_catalog_takes_a_change_and_stamps_it_with_the_time_of_the_cluster() {
    play(async |bench| {
        bench.add_voters(&[1, 2, 3]).await;
        until("sleep", || bench.replica(1, CATALOG).unwrap().asleep).await;
        bench.machines[&1].clock.set_ahead(4_000);
        let begun_ms = bench.wires.clock.wall_ms();
        bench.admit(&[4]).await;
        assert!(bench.catalog().node(NodeId(4)).unwrap().joined_ms.abs_diff(begun_ms) < 500);
    });
}

#[test]
fn a_change_that_older_nodes_could_not_read_is_refused() {
    for (format, is_taken) in [(3, false), (4, true)] {
        play(async |bench| {
            bench.format = format;
            bench.add(&[1]).await;
            let node = bench.node(1);
            let changed = node.change(Change::ReversePlan { partition: CATALOG, epoch: 1 }, node.deadline(AMPLE)).await;
            assert_eq!(changed.is_ok(), is_taken, "{changed:?}");
        });
    }
}

#[test]
fn a_system_table_is_made_when_it_is_needed_and_given_when_it_is_active() {
    play(async |bench| {
        bench.add(&[1]).await;
        let (node, code) = (bench.node(1), SystemTable::FunctionCode);
        assert!(matches!(system_table(&*node, code, node.deadline(SECOND)).await, Err(ChangeError::DeadlinePassed)));
        assert_eq!(known_system_table(&*node, code), None);
        let table = node.catalog().system_table(code).unwrap().clone();
        let ready = async {
            sleep(SECOND).await;
            bench.change(Change::TableReady { id: table.id, version: table.version }).await
        };
        assert_eq!(tokio::join!(system_table(&*node, code, node.deadline(AMPLE)), ready).0.unwrap(), table.id);
        bench.machines[&1].stalls.send_replace(true);
        assert_eq!(
            system_table(&*node, code, node.deadline(SECOND)).await.unwrap(),
            table.id,
            "it needs no leader now"
        );
    });
}
