//! Backups and restores meet a store that fails, nodes that die or wake, and the ends of chains.

mod chains;
pub(super) mod files;
pub(super) mod keeping;
pub(super) mod safeguards;
mod segments;
mod story;

pub(super) use chains::{ending_while_away, quota, restore_at_roll_over, retention, roll_over, scheduled_backups};
pub(super) use files::{dying_bulk_puts, dying_exporter, dying_importer, failing_bucket};
pub(super) use segments::{chain_begun_twice, forks, full_segment, segments, unknown_backup};

use super::{
    Played,
    stage::{HOLDERS, Stage},
};
use crate::{network::Moment, stores::Trouble};
use stator_api::Operation as Api;
use stator_environment::Service;
use stator_item::NodeId;
use stator_workloads::{
    Answer, Item, Operation,
    backup_wire::{BackupAnswer, BackupCall, BackupStatus, Source},
};
use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use story::{KEYS, Story, Told, ensure, of_backups, small, tell};
use tokio::time::sleep;

/// Long enough for whatever a node that wakes still does.
const AFTERMATH: Duration = Duration::from_secs(5);

/// Writes fail from the third file of the copy on; or those of segments, of the chain's manifest, of the backup's. Every item is written
/// meanwhile, so what is copied afterwards is not what the backup is to have.
pub(super) fn failing_store(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        for (name, mut spared) in [("/copy-", 2), ("/log-", 0), ("/chain.json", 0), ("/backup-", 0)] {
            let trouble = [Trouble::Away, Trouble::Stalled][(seed / 2 % 2) as usize];
            story.stores.trouble(move |call| {
                let is_met = call.is_write && call.key.contains(name);
                spared -= i32::from(is_met);
                (is_met && spared < 0).then_some(trouble)
            });
            let ((arn, _), expected) = (story.backup(BackupCall::Create).await?, story.items.clone());
            // The segment that settles the backup's moment is stored by then, and has none of these.
            sleep(Duration::from_secs(1)).await;
            story.write(KEYS).await?;
            sleep(Duration::from_secs(30)).await;
            let (_, status) = story.backup(BackupCall::Describe { arn: arn.clone() }).await?;
            ensure(status == BackupStatus::Creating, || {
                format!("a backup is {status:?} while {name} cannot be written")
            })?;
            story.stores.heal();
            let backup = story.available(&arn).await?;
            story.restores(&backup, &expected).await?;
            story.call(BackupCall::Delete { arn }).await?;
            story.comes_to_rest().await?;
        }
        Ok(())
    })
}

/// A leader stands still with uploads on their way: of the copy at first, then of segments. Its successor stores the same and more. Then
/// the uploads land, and the old leader wakes and goes on, while it hears nobody.
pub(super) fn old_uploader(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        let mut moments = Vec::new();
        for name in ["/copy-", "/log-"] {
            let old = story.stage.settled("key 0").await.leader;
            // That has written an item behind the story's back.
            story.write(KEYS).await?;
            let is_met = story.stall(old, name);
            story.call(BackupCall::Recovery { enabled: true }).await?;
            story.write(KEYS / 2).await?;
            story.until("an upload", |_| is_met.load(Ordering::Relaxed)).await?;
            moments.push(story.moment().await);
            story.stand_still(old);
            story.write(KEYS).await?;
            moments.push(story.moment().await);
            story.restores(&Source::Latest, &story.items).await?;
            story.stage.isolate(old);
            story.wake(old).await;
            story.stage.cluster.wires.mend_all();
            sleep(AFTERMATH).await;
        }
        moments.push(story.moment().await);
        for (time, expected) in &moments {
            story.restores(time, expected).await?;
        }
        Ok(())
    })
}

/// The node that restores is killed after a sixth of the time that a restore takes, after two sixths, and so on.
pub(super) fn dying_restorer(seed: u64) -> Played {
    const STEPS: u32 = 6;
    tell(seed, small(), async |story| {
        story.recover().await?;
        story.write(KEYS / 2).await?;
        let name = story.begin_restore(&Source::Latest).await?;
        let begun = story.stage.now();
        story.until("a restore's end", |story| story.catalog().archive.restores.is_empty()).await?;
        let step = (story.stage.now() - begun) / STEPS;
        story.holds(&name, &[&story.items]).await?;
        for steps in 0..STEPS {
            let restorer = story.controller().await?;
            story.write(2).await?;
            let (name, expected) = (story.begin_restore(&Source::Latest).await?, story.items.clone());
            sleep(step * steps + story.stage.cluster.world.throw(|dice| dice.between(Duration::ZERO, step))).await;
            story.stage.cluster.crash(restorer);
            story.write(2).await?;
            story.holds(&name, &[&expected]).await?;
            story.stage.cluster.start(restorer).await?;
            sleep(AFTERMATH).await;
        }
        Ok(())
    })
}

/// The node that restores a backup stands still while it reads the last file before its first items, or the manifest. Its successor ends the
/// restore, clients write to the table and delete the backup, and it wakes.
pub(super) fn late_restorer(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.recover().await?;
        for name in ["/copy-", "/backup-"] {
            let (arn, _) = story.backup(BackupCall::Create).await?;
            let (backup, old) = (story.available(&arn).await?, story.controller().await?);
            let is_met = story.stall(old, name);
            let table = story.begin_restore(&backup).await?;
            story.until("a read", |_| is_met.load(Ordering::Relaxed)).await?;
            story.stand_still(old);
            for item in story.read(&table).await? {
                let key: Item = item.into_iter().filter(|(name, _)| name == "pk").collect();
                story.ask(Operation::Delete { table: table.clone(), key, condition: None }).await?;
            }
            story.call(BackupCall::Delete { arn }).await?;
            story.until("the end of a backup", |story| story.catalog().archive.backups.is_empty()).await?;
            story.wake(old).await;
            story.holds(&table, &[&Default::default()]).await?;
            story.comes_to_rest().await?;
        }
        Ok(())
    })
}

/// A table with point-in-time recovery is written and deleted while the store is away, and all nodes lose their power.
pub(super) fn deleted_while_away(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        story.recover().await?;
        story.stores.trouble(|_| Some(Trouble::Away));
        story.write(KEYS).await?;
        story.ask(Operation::DeleteTable { table: Stage::TABLE.to_owned() }).await?;
        sleep(Duration::from_secs(15)).await;
        story.start_all_again(0).await?;
        sleep(Duration::from_secs(15)).await;
        let (arn, status) = story.backup(BackupCall::List).await?;
        ensure(status == BackupStatus::Creating, || format!("a backup is {status:?} while the store is away"))?;
        story.stores.heal();
        story.until("the end of the table", |story| story.catalog().table(Stage::TABLE).is_none()).await?;
        let backup = story.available(&arn).await?;
        story.restores(&backup, &story.items).await
    })
}

/// The node that is asked for the latest time has a clock that is a little ahead. Nothing is stored until later writes are done.
pub(super) fn cut_ahead(seed: u64) -> Played {
    tell(seed, stator_backups::Settings::default(), async |story| {
        story.recover().await?;
        for ahead in HOLDERS {
            story.stores.trouble(|call| call.is_write.then_some(Trouble::Away));
            story.stage.cluster.jump(ahead, 200);
            let (target, expected) = (story.target(), story.items.clone());
            let restore = of_backups(BackupCall::Restore { source: Source::Latest, target: target.clone() });
            let answer = story.ask_through(ahead, &restore).await;
            ensure(matches!(answer, Ok(Answer::Backups(BackupAnswer::Restoring { .. }))), || format!("{answer:?}"))?;
            story.stage.cluster.set_clocks_right();
            story.write(KEYS / 2).await?;
            story.stores.heal();
            story.holds(&target, &[&expected]).await?;
        }
        Ok(())
    })
}

/// The coordinator of a transaction stands still when the one partition has prepared, or when the other has decided, too. Meanwhile the table
/// is cut, and other items are written.
pub(super) fn cut_in_transaction(seed: u64) -> Played {
    tell(seed, stator_backups::Settings::default(), async |story| {
        story.recover().await?;
        // It holds nothing of the table, so that every command of its transactions is a message.
        let coordinator = story.stage.cluster.add(1.0).await?;
        for answers in [1, 2] {
            let pks = [true, false].map(|is_beside| story.stage.pk(KEYS as usize + answers, is_beside));
            let pks = [pks[0].as_str(), pks[1].as_str()];
            // From now on it knows who leads.
            story.stage.ask(coordinator, Api::TransactGetItems, Stage::get_all(&pks), AFTERMATH).await;
            let (world, heard) = (story.stage.cluster.world.clone(), AtomicUsize::new(0));
            story.stage.cluster.wires.watch(Some(Arc::new(move |from, _, service, moment| {
                if (from, service, moment) == (coordinator, Service::Forward, Moment::Answered)
                    && heard.fetch_add(1, Ordering::Relaxed) + 1 == answers
                {
                    world.life(coordinator).inspect(|life| life.pause());
                }
            })));
            let begun = story.stage.begin(coordinator, Api::TransactWriteItems, Stage::put_all(&pks, 1));
            sleep(Duration::from_millis(100)).await;
            let (name, without) = (story.begin_restore(&Source::Latest).await?, story.items.clone());
            story.write(KEYS / 2).await?;
            story.stage.cluster.wires.watch(None);
            story.stage.cluster.resume(coordinator);
            let answer = story.stage.end(begun.ok_or("the coordinator is down")?, AFTERMATH).await;
            ensure(matches!(answer, Some((200, _))), || format!("the transaction is answered {answer:?}"))?;
            let written = pks.map(|pk| Item::from([("pk".to_owned(), pk.into()), ("n".to_owned(), 1.into())]));
            story.items.extend(written.clone());
            story.holds(&name, &[&without.iter().cloned().chain(written).collect(), &without]).await?;
        }
        Ok(())
    })
}

/// A backup is made and point-in-time recovery enabled behind a node's back.
pub(super) fn old_copy_of_archive(seed: u64) -> Played {
    tell(seed, small(), async |story| {
        let controller = story.controller().await?;
        let behind = story.stage.others(controller)[0];
        story.stage.isolate(behind);
        story.avoided = Some(behind);
        story.write(KEYS / 2).await?;
        story.recover().await?;
        let (arn, _) = story.backup(BackupCall::Create).await?;
        let restore = |source| BackupCall::Restore { source, target: "restored".to_owned() };
        let restores = [story.available(&arn).await?, Source::Latest].map(restore);
        for call in [BackupCall::Describe { arn }, BackupCall::Window].into_iter().chain(restores) {
            let answer = story.ask_through(behind, &of_backups(call.clone())).await;
            ensure(answer.is_err(), || format!("a node that is cut off answers {call:?} with {answer:?}"))?;
        }
        story.stage.cluster.wires.mend_all();
        Ok(())
    })
}

impl Story<'_> {
    /// Stalls a node's calls for files with that in their names. What is returned tells whether there was one.
    fn stall(&self, node: NodeId, name: &'static str) -> Arc<AtomicBool> {
        let is_met = Arc::new(AtomicBool::new(false));
        let met = is_met.clone();
        self.stores.trouble(move |call| {
            let is_stalled = call.node == node && call.key.contains(name);
            met.fetch_or(is_stalled, Ordering::Relaxed);
            is_stalled.then_some(Trouble::Stalled)
        });
        is_met
    }

    fn stand_still(&mut self, node: NodeId) {
        self.stage.cluster.pause(node);
        self.avoided = Some(node);
    }

    /// The node goes on, and finds the answers of its stalled calls.
    async fn wake(&mut self, node: NodeId) {
        self.stores.heal();
        sleep(Duration::from_millis(100)).await;
        self.stage.cluster.resume(node);
        sleep(AFTERMATH).await;
        self.avoided = None;
    }

    /// All nodes lose their power, and start so many milliseconds later by their clocks.
    async fn start_all_again(&self, later_ms: i64) -> Told {
        let cluster = &self.stage.cluster;
        HOLDERS.into_iter().for_each(|node| cluster.crash(node));
        for node in HOLDERS {
            cluster.jump(node, later_ms);
            cluster.launch(node)?;
        }
        self.until("a start", |_| HOLDERS.iter().all(|node| cluster.node(*node).is_some())).await
    }
}
