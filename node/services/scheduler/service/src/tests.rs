//! Failure scenarios of schedules, on three real nodes with paused time.

use crate::{
    entities::{Snapshot, entity, offset_ms},
    list_schedules, restore_schedule,
    state::{DEFAULT_GROUP, GroupChange, Groups, Schedule, Tags, Target, Timing},
    store,
};
use parking_lot::Mutex;
use stator_cluster::Deadline;
use stator_environment::BoxFuture;
use stator_messaging::{Envelope, Messages, Messaging, SendError, SendResults, Sender, Settings};
use stator_testkit::simulate;
use stator_testkit_nodes::{TIMEOUT, TestNodes, wait_until};
use std::{sync::Arc, time::Duration};

const DAY_MS: i64 = 86_400_000;
const PAST: &str = "at(2020-01-01T00:00:00)";

/// Fake queues that record each envelope. The queue `full` is unavailable until the flag is set. Until then, `slow`
/// records an envelope but does not answer in time.
#[derive(Default)]
struct Queues(Mutex<Vec<Envelope>>, Mutex<bool>);

impl stator_messaging::AnyTarget for Queues {
    fn send<'a>(
        &'a self,
        messages: &'a Messages,
        arn: &'a str,
        _: &'a Sender,
        all: Vec<Envelope>,
        by: Deadline,
    ) -> BoxFuture<'a, Result<SendResults, SendError>> {
        Box::pin(async move {
            if arn.ends_with(":full") && !*self.1.lock() {
                return Err(SendError::Unavailable("the queue is full".to_owned()));
            }
            self.0.lock().extend(all);
            if arn.ends_with(":slow") && !*self.1.lock() {
                tokio::time::sleep(by.0.saturating_sub(messages.environment.clock.elapsed())).await;
                return Err(SendError::Unavailable("the queue did not answer".to_owned()));
            }
            Ok(vec![Ok(())])
        })
    }
}

struct Fixture {
    nodes: TestNodes<Messages>,
    queues: Arc<Queues>,
}

impl Fixture {
    async fn start() -> Fixture {
        Fixture::start_with(Settings::default()).await
    }

    async fn start_with(settings: Settings) -> Fixture {
        crate::state::register();
        let queues = Arc::new(Queues::default());
        let target = queues.clone();
        let nodes = TestNodes::start(3, move |jobs, registry| {
            let mut messaging = Messaging::new(jobs, &settings, registry);
            messaging.add_target("sqs", target.clone());
            crate::start_jobs(jobs, &mut messaging, registry);
            let messages = messaging.messages.clone();
            messaging.start(jobs, registry);
            messages
        });
        Fixture { nodes: nodes.await, queues }
    }

    fn messages(&self) -> &Messages {
        self.nodes.services(self.nodes.running()[0])
    }

    fn by(&self) -> Deadline {
        self.messages().deadline(TIMEOUT)
    }

    fn schedule(&self, expression: &str, queue: &str) -> Schedule {
        let input = Some("<aws.scheduler.scheduled-time>".to_owned());
        Schedule {
            group: DEFAULT_GROUP.to_owned(),
            name: "s".to_owned(),
            timing: Timing { expression: expression.into(), zone: "UTC".into(), is_enabled: true, ..Timing::default() },
            target: Target { arn: format!("arn:aws:sqs:::{queue}"), input, ..Target::default() },
            modified_ms: self.messages().environment.clock.wall_ms(),
            ..Schedule::default()
        }
    }

    async fn create(&self, schedule: &Schedule) {
        store::create(self.messages(), schedule, self.by()).await.expect("the schedule should be created");
    }

    async fn update(&self, schedule: &Schedule) {
        store::update(self.messages(), schedule, self.by()).await.expect("the schedule should be updated");
    }

    async fn read(&self) -> Snapshot {
        store::read(self.messages(), entity(0, "s"), self.by()).await.expect("the schedule should be readable")
    }

    async fn list(&self) -> Vec<Schedule> {
        let (mut all, mut from) = (Vec::new(), None);
        loop {
            let page = list_schedules(self.messages(), from, self.by()).await.expect("a page");
            all.extend(page.schedules.into_iter().map(|(_, schedule)| schedule));
            from = page.next;
            if from.is_none() {
                return all;
            }
        }
    }

    fn drain_full_queue(&self) {
        *self.queues.1.lock() = true;
    }

    /// Lets time pass, and returns the number of deliveries so far.
    async fn runs_after(&self, seconds: u64) -> usize {
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        self.queues.0.lock().len()
    }
}

#[test]
fn schedule_runs_once_per_interval_across_a_failover_and_once_after_an_outage() {
    simulate(1, async {
        let mut fixture = Fixture::start().await;
        fixture.create(&fixture.schedule("rate(1 minute)", "q")).await;
        assert_eq!(fixture.runs_after(55).await, 1);
        let catalog = fixture.messages().tables.catalog();
        let table = catalog.system_table(stator_catalog::SystemTable::MESSAGES).expect("the table").id;
        let leader = (1..=3).find(|id| fixture.nodes.node(*id).leads(table, entity(0, "s").token));
        fixture.nodes.kill(leader.expect("a leader"));
        assert_eq!(fixture.runs_after(95).await, 3);
        fixture.nodes.set_clocks_ahead(600_000);
        assert_eq!(fixture.runs_after(15).await, 4);
        assert_eq!(fixture.nodes.metric("stator_scheduler_skipped_runs_total"), 9.0);
    });
}

#[test]
fn update_keeps_the_next_run_unless_it_changes_the_timing() {
    simulate(2, async {
        let fixture = Fixture::start().await;
        let mut schedule = fixture.schedule("rate(1 minute)", "q");
        fixture.create(&schedule).await;
        assert_eq!(fixture.runs_after(30).await, 1);
        fixture.update(&fixture.schedule("rate(1 minute)", "other")).await;
        assert_eq!((fixture.runs_after(10).await, fixture.runs_after(30).await), (1, 2));
        schedule.timing.is_enabled = false;
        fixture.update(&schedule).await;
        assert_eq!((fixture.read().await.deliveries, fixture.runs_after(60).await), (0, 2));
    });
}

#[test]
fn completed_schedule_is_deleted_only_after_its_last_run_has_reached_the_dead_letter_queue() {
    simulate(3, async {
        let fixture = Fixture::start().await;
        let mut schedule = Schedule { is_deleted_after_completion: true, ..fixture.schedule(PAST, "full") };
        schedule.target.retry.age_seconds_max = Some(60);
        schedule.target.dead_letter_arn = Some("arn:aws:sqs:::dead".to_owned());
        fixture.create(&schedule).await;
        assert!(fixture.runs_after(50).await == 0 && fixture.read().await.schedule.is_some());
        wait_until("the deletion", async || fixture.runs_after(1).await > 0 && fixture.read().await.schedule.is_none())
            .await;
        let dead_letter = fixture.queues.0.lock()[0].clone();
        assert_eq!(dead_letter.body, "2020-01-01T00:00:00Z");
        assert_eq!(dead_letter.attributes["EXHAUSTED_RETRY_CONDITION"].value, "MaximumEventAgeInSeconds");
    });
}

#[test]
fn deleted_schedule_can_be_created_again_at_once_even_with_undelivered_runs() {
    simulate(4, async {
        let fixture = Fixture::start().await;
        for queue in ["full", "q", "q"] {
            fixture.create(&fixture.schedule(PAST, queue)).await;
            fixture.runs_after(2).await;
            store::delete(fixture.messages(), 0, "s", fixture.by()).await.expect("the schedule should be deleted");
        }
        let sequence = |envelope: &Envelope| envelope.origin.as_ref().map(|origin| origin.sequence);
        let sequences = Vec::from_iter(fixture.queues.0.lock().iter().map(sequence));
        assert!(matches!(sequences[..], [first, second] if first < second), "{sequences:?}");
        let totals = fixture.messages().environment.discards.totals();
        let discards = totals.iter().map(|(cause, total)| (&*cause.resource, &*cause.reason, total.count));
        assert_eq!(Vec::from_iter(discards), [("default/s", "deleted", 1)]);
    });
}

#[test]
fn flexible_window_delays_each_run_by_the_same_offset_and_skips_none() {
    simulate(5, async {
        let fixture = Fixture::start().await;
        let mut schedule = fixture.schedule("rate(1 minute)", "q");
        (schedule.timing.window_minutes, schedule.timing.end_ms) = (Some(2), Some(schedule.modified_ms + 60_000));
        fixture.create(&schedule).await;
        let offset_seconds = offset_ms(entity(0, "s"), &schedule) / 1_000;
        assert_eq!(fixture.runs_after(offset_seconds.saturating_sub(5)).await, 0);
        assert_eq!((fixture.runs_after(80).await, fixture.read().await.deliveries), (2, 0));
    });
}

#[test]
fn deleting_a_group_deletes_only_its_schedules_and_a_restored_one_is_disabled() {
    simulate(6, async {
        let fixture = Fixture::start().await;
        let tables = &fixture.messages().tables;
        let create = GroupChange::Create { name: "g".to_owned(), client_token: None, tags: Tags::new() };
        tables.change(create.into(), fixture.by()).await.expect("a group");
        for (group, name) in [("g", "a"), ("g", "b"), (DEFAULT_GROUP, "a")] {
            let schedule = Schedule { group: group.into(), name: name.into(), ..fixture.schedule(PAST, "q") };
            restore_schedule(fixture.messages(), schedule, fixture.by()).await.expect("a restore");
        }
        assert_eq!(fixture.list().await.len(), 3);
        tables.change(GroupChange::Delete("g".to_owned()).into(), fixture.by()).await.expect("a deletion");
        wait_until("the deletion", async || tables.catalog().section::<Groups>().group("g").is_none()).await;
        assert_eq!((fixture.list().await.len(), fixture.runs_after(5).await), (1, 0));
    });
}

#[test]
fn repeated_creation_of_a_completed_schedule_does_not_run_it_again() {
    simulate(7, async {
        let fixture = Fixture::start().await;
        let client_token = Some("token".to_owned());
        let schedule = Schedule { is_deleted_after_completion: true, client_token, ..fixture.schedule(PAST, "q") };
        fixture.create(&schedule).await;
        assert_eq!(fixture.runs_after(50).await, 1);
        fixture.create(&schedule).await;
        assert_eq!(fixture.runs_after(20).await, 1);
        assert!(fixture.read().await.schedule.is_none());
    });
}

#[test]
fn runs_of_a_schedule_have_sequence_numbers_that_follow_the_clock() {
    simulate(8, async {
        let fixture = Fixture::start().await;
        fixture.create(&fixture.schedule("rate(1 minute)", "q")).await;
        assert_eq!(fixture.runs_after(130).await, 3);
        let runs = fixture.queues.0.lock().clone();
        let sequence = |index: usize| runs[index].origin.as_ref().expect("an origin").sequence;
        assert!(sequence(2) - sequence(1) >= 50_000 << 10);
    });
}

#[test]
fn run_whose_target_takes_it_at_once_is_never_stored() {
    simulate(12, async {
        let fixture = Fixture::start().await;
        fixture.create(&fixture.schedule("rate(1 minute)", "q")).await;
        assert_eq!(fixture.runs_after(130).await, 3);
        assert_eq!(fixture.nodes.metric("stator_messages_pushed_total"), 3.0);
    });
}

#[test]
fn schedule_whose_group_is_beyond_its_share_of_the_quota_goes_on_running() {
    simulate(14, async {
        let fixture = Fixture::start_with(Settings { quota_bytes: 100_000, ..Settings::default() }).await;
        fixture.create(&fixture.schedule("rate(1 minute)", "q")).await;
        let mut large = Schedule { name: "large".to_owned(), ..fixture.schedule("at(2200-01-01T00:00:00)", "q") };
        large.target.input = Some("x".repeat(95_000));
        fixture.create(&large).await;
        assert_eq!(fixture.runs_after(130).await, 3);
        assert_eq!(fixture.nodes.metric("stator_messages_pushed_total"), 3.0);
    });
}

#[test]
fn run_that_is_repeated_after_an_update_or_a_timeout_keeps_its_id_and_its_position() {
    simulate(13, async {
        let fixture = Fixture::start().await;
        let mut schedule = fixture.schedule(PAST, "slow");
        fixture.create(&schedule).await;
        while fixture.queues.0.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        for is_enabled in [false, true] {
            schedule.timing.is_enabled = is_enabled;
            fixture.update(&schedule).await;
        }
        assert!(fixture.runs_after(10).await >= 3);
        let position = |run: &Envelope| (run.id, run.origin.clone().map(|origin| (origin.sender, origin.sequence)));
        let runs = fixture.queues.0.lock();
        assert!(runs.iter().all(|run| position(run) == position(&runs[0])), "{runs:?}");
    });
}

#[test]
fn schedule_with_a_slow_target_does_not_hold_back_another_of_its_token() {
    simulate(13, async {
        let fixture = Fixture::start().await;
        let mut names = (0..).map(|number| format!("s{number}"));
        let name = names.find(|name| entity(0, name).token == entity(0, "s").token).expect("a name");
        fixture.create(&fixture.schedule(PAST, "slow")).await;
        while fixture.queues.0.lock().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        fixture.create(&Schedule { name, ..fixture.schedule(PAST, "q") }).await;
        assert_eq!(fixture.runs_after(1).await, 2);
    });
}

#[test]
fn run_that_was_claimed_before_an_outage_is_sent_beyond_its_maximum_age() {
    simulate(9, async {
        let fixture = Fixture::start().await;
        fixture.nodes.set_clocks_ahead(-2 * DAY_MS);
        fixture.runs_after(10).await;
        fixture.create(&fixture.schedule(PAST, "full")).await;
        assert_eq!(fixture.runs_after(20).await, 0);
        fixture.nodes.set_clocks_ahead(0);
        fixture.drain_full_queue();
        assert_eq!(fixture.runs_after(40).await, 1);
    });
}

#[test]
fn dead_letter_for_a_full_queue_is_retried_for_more_than_a_day() {
    simulate(10, async {
        let fixture = Fixture::start().await;
        fixture.nodes.set_clocks_ahead(-2 * DAY_MS);
        fixture.runs_after(10).await;
        let mut schedule = fixture.schedule(PAST, "full");
        schedule.target.retry.retries_max = Some(0);
        schedule.target.dead_letter_arn = Some("arn:aws:sqs:::full".to_owned());
        fixture.create(&schedule).await;
        assert_eq!(fixture.runs_after(20).await, 0);
        fixture.nodes.set_clocks_ahead(0);
        assert_eq!(fixture.runs_after(40).await, 0);
        fixture.drain_full_queue();
        assert_eq!(fixture.runs_after(40).await, 1);
    });
}

#[test]
fn clock_jump_past_the_end_date_completes_a_schedule_only_when_that_time_has_elapsed() {
    simulate(11, async {
        let fixture = Fixture::start().await;
        let mut schedule = Schedule { is_deleted_after_completion: true, ..fixture.schedule("rate(1 minute)", "q") };
        schedule.timing.end_ms = Some(schedule.modified_ms + 180_000);
        fixture.create(&schedule).await;
        assert_eq!(fixture.runs_after(10).await, 1);
        fixture.nodes.set_clocks_ahead(DAY_MS);
        assert_eq!((fixture.runs_after(130).await, fixture.read().await.schedule.is_some()), (1, true));
        assert!(fixture.nodes.metric("stator_messages_pushed_total") < 20.0);
        assert_eq!((fixture.runs_after(150).await, fixture.read().await.schedule.is_some()), (2, false));
    });
}

#[test]
fn runs_that_a_full_schedule_skips_are_counted_as_discarded() {
    simulate(5, async {
        let fixture = Fixture::start().await;
        fixture.create(&fixture.schedule("rate(1 minute)", "full")).await;
        fixture.runs_after(5).await;
        let full = stator_messages::Settings { version: 2, bytes_max: 1, ..crate::entities::SETTINGS };
        fixture.messages().configure(entity(0, "s"), full, fixture.by()).await.expect("the new settings");
        fixture.runs_after(130).await;
        let totals = (1..=3).flat_map(|id| fixture.nodes.node(id).environment().discards.totals());
        let of_full = totals.filter(|(cause, _)| cause.resource == "default/s" && cause.reason == "full");
        assert_eq!(of_full.map(|(_, total)| total.count).sum::<u64>(), 2);
    });
}

#[test]
fn update_keeps_a_run_that_waits_in_its_window_unless_it_changes_the_times() {
    simulate(5, async {
        let fixture = Fixture::start().await;
        let mut schedule = fixture.schedule("rate(1 day)", "q");
        (schedule.timing.start_ms, schedule.timing.window_minutes) = (Some(schedule.modified_ms), Some(600));
        assert!(offset_ms(entity(0, "s"), &schedule) > 10_000);
        fixture.create(&schedule).await;
        assert_eq!(fixture.runs_after(5).await, 0);
        let deleted = || fixture.messages().environment.discards.totals().iter().map(|(_, all)| all.count).sum::<u64>();
        (schedule.modified_ms, schedule.timing.end_ms) = (schedule.modified_ms + 5_000, Some(u64::MAX / 2));
        fixture.update(&schedule).await;
        assert_eq!((fixture.read().await.progress.next_run_ms, deleted()), (schedule.timing.start_ms, 0));
        schedule.timing.expression = "rate(2 days)".to_owned();
        fixture.update(&schedule).await;
        assert_eq!(deleted(), 1);
    });
}

#[test]
fn due_runs_are_those_from_the_next_run_until_now() {
    simulate(5, async {
        let fixture = Fixture::start().await;
        fixture.create(&fixture.schedule("rate(1 minute)", "q")).await;
        fixture.runs_after(5).await;
        let snapshot = fixture.read().await;
        let next_ms = snapshot.progress.next_run_ms.expect("a next run");
        assert_eq!([next_ms - 1, next_ms, next_ms + 130_000].map(|now_ms| snapshot.due_runs(now_ms)), [0, 1, 3]);
    });
}
