use super::*;
use crate::testing::{MS, environment, sleep, timed};
use futures::FutureExt;
use stator_item::{IndexNumber, Key, KeyPart, TableId, key};
use stator_partition::RowWrite;

const PARTITION: PartitionId = PartitionId(4);
const TERM: u64 = 7;

fn written(name: &str) -> Effects {
    let key = Key { hash: KeyPart::String(name.to_owned()), range: None };
    let key = key::row_key(TableId(1), IndexNumber::ITEMS, &key).into();
    Effects { rows: vec![RowWrite { key, value: None }], ..Effects::default() }
}

struct World {
    environment: Environment,
    watchers: Watchers,
    watcher: Arc<Watcher>,
}

impl World {
    /// A partition that tells one cache.
    fn watched(holds: Holds) -> World {
        let world = World { environment: environment(), watchers: Watchers::default(), watcher: Arc::default() };
        world.watchers.begin(TERM, EntryNumber(3));
        assert_eq!(world.watchers.add(&world.watcher, holds), Some(EntryNumber(3)));
        world
    }

    fn lend(&self, time: Duration) -> bool {
        self.watchers.lend(&self.watcher, TERM, self.environment.clock.elapsed() + time)
    }

    fn tell(&self, entry: u64) {
        self.watchers.tell(PARTITION, EntryNumber(entry), &written("a"));
        self.watchers.announce();
    }

    /// How long a reply to a write would wait.
    async fn delay(&self) -> Duration {
        timed(self.watchers.settled(&self.environment, Holds::Writes)).await.1
    }

    /// Another cache that holds writes, with a loan of that time.
    fn another(&self, time: Duration) -> Arc<Watcher> {
        let watcher = Arc::default();
        self.watchers.add(&watcher, Holds::Writes).unwrap();
        assert!(self.watchers.lend(&watcher, TERM, self.environment.clock.elapsed() + time));
        watcher
    }

    fn is_settled(&self, holds: Holds) -> bool {
        self.watchers.settled(&self.environment, holds).now_or_never().is_some()
    }
}

const LONG: Duration = Duration::from_secs(3_600);

#[tokio::test(start_paused = true)]
async fn replies_wait_until_the_cache_knows() {
    let world = World::watched(Holds::Writes);
    assert!(world.lend(LONG) && world.is_settled(Holds::Writes));
    world.tell(4);
    assert!(!world.is_settled(Holds::Writes), "the cache may still answer with what was there before");
    assert!(world.is_settled(Holds::Everything), "it was not promised for reads");
    let (news, last) = world.watcher.news();
    assert_eq!(news.iter().map(|news| news.entry).collect::<Vec<_>>(), [EntryNumber(4)]);
    world.tell(5);
    world.watcher.confirm(last);
    assert!(!world.is_settled(Holds::Writes));
    assert_eq!(world.watcher.news().0.len(), 1, "what is confirmed is not told again");
    world.watcher.confirm(last + 1);
    assert!(world.is_settled(Holds::Writes));
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_may_not_answer_any_more_delays_nobody() {
    let world = World::watched(Holds::Writes);
    world.tell(4);
    assert!(world.is_settled(Holds::Writes), "nothing was lent yet");
    assert!(world.lend(Duration::from_millis(30)));
    assert_eq!(world.delay().await, 30 * MS);
    world.watchers.remove(&world.watcher);
    assert!(!world.lend(LONG) && world.is_settled(Holds::Writes));
}

#[tokio::test(start_paused = true)]
async fn a_cache_of_another_term_is_lent_nothing() {
    let world = World::watched(Holds::Writes);
    world.watchers.end();
    assert_eq!(world.watchers.add(&Arc::default(), Holds::Writes), None, "nobody evaluates now");
    world.watchers.begin(TERM, EntryNumber(8));
    assert!(world.lend(LONG), "the same leader goes on");
    world.watchers.begin(TERM + 1, EntryNumber(9));
    assert!(!world.lend(LONG), "another one may have written meanwhile");
    assert_eq!(world.watchers.add(&world.watcher, Holds::Writes), Some(EntryNumber(9)));
    assert!(!world.lend(LONG), "the lease of the former term says nothing of this one");
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_confirms_nothing_is_bounded_and_lent_no_more() {
    let world = World::watched(Holds::Writes);
    assert!(world.lend(Duration::from_millis(30)));
    let many = Effects { rows: vec![written("a").rows[0].clone(); 10_000], ..Effects::default() };
    for entry in 4..20 {
        world.watchers.tell(PARTITION, EntryNumber(entry), &many);
    }
    assert!(!world.lend(LONG), "it was not told everything");
    assert!(world.watcher.unconfirmed.lock().bytes <= UNCONFIRMED_BYTES_MAX);
    world.watcher.confirm(world.watcher.news().1);
    world.tell(20);
    assert!(!world.lend(LONG), "what it has missed is not made up for");
    assert_eq!(world.delay().await, 30 * MS);
    world.watchers.add(&world.watcher, Holds::Writes).unwrap();
    for entry in 21..40 {
        world.watchers.tell(PARTITION, EntryNumber(entry), &many);
        world.watcher.confirm(world.watcher.news().1);
    }
    assert!(world.lend(LONG) && world.is_settled(Holds::Writes), "it has begun anew, and keeps up");
}

#[tokio::test(start_paused = true)]
async fn replies_wait_for_each_cache_by_its_own_loan() {
    let world = World::watched(Holds::Writes);
    assert!(world.lend(10 * MS));
    let [confirming, silent, leaving] = [LONG, 40 * MS, LONG].map(|time| world.another(time));
    world.tell(4);
    for watcher in [&world.watcher, &confirming, &silent, &leaving] {
        assert!(watcher.has_news().now_or_never().is_some());
    }
    confirming.confirm(1);
    world.watchers.remove(&leaving);
    assert_eq!(world.delay().await, 40 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_reply_waits_for_a_renewed_loan_but_not_for_later_news() {
    let world = World::watched(Holds::Writes);
    assert!(world.lend(30 * MS));
    (4..=5).for_each(|entry| world.tell(entry));
    let cache = async {
        sleep(20 * MS).await;
        world.watcher.confirm(1);
        assert!(world.lend(LONG));
        sleep(50 * MS).await;
        world.tell(6);
        world.watcher.confirm(2);
    };
    assert_eq!(tokio::join!(world.delay(), cache).0, 70 * MS);
}

#[tokio::test(start_paused = true)]
async fn a_cache_hears_of_written_items_when_they_are_announced_until_it_confirms() {
    let world = World::watched(Holds::Writes);
    let has_news = || world.watcher.has_news().now_or_never().is_some();
    world.watchers.tell(PARTITION, EntryNumber(4), &Effects::default());
    world.watchers.announce();
    assert!(!has_news(), "no item was written");
    let both = Effects { rows: [written("a").rows, written("b").rows].concat(), ..Effects::default() };
    world.watchers.tell(PARTITION, EntryNumber(5), &both);
    assert!(!has_news());
    let (_, time) = timed(async { tokio::join!(world.watcher.has_news(), async { world.watchers.announce() }) }).await;
    let row_keys = both.rows.iter().map(|row| row.key.to_vec()).collect();
    assert_eq!(world.watcher.news(), (vec![News { partition: PARTITION, entry: EntryNumber(5), row_keys }], 1));
    assert!(time.is_zero() && has_news());
    for number in [1, 0] {
        world.watcher.confirm(number);
        assert!(!has_news() && world.watcher.news() == (Vec::new(), 1), "a late confirmation takes nothing back");
    }
}

#[tokio::test(start_paused = true)]
async fn a_cache_that_begins_anew_is_told_once_and_from_the_last_entry_on() {
    let world = World::watched(Holds::Writes);
    world.watchers.remove(&world.watcher);
    world.tell(4);
    for holds in [Holds::Everything, Holds::Writes] {
        assert_eq!(world.watchers.add(&world.watcher, holds), Some(EntryNumber(4)));
    }
    assert!(world.lend(LONG));
    world.tell(5);
    assert_eq!(world.watcher.news().0.len(), 1);
    assert!(world.is_settled(Holds::Everything) && !world.is_settled(Holds::Writes), "its last promise counts");
    world.watchers.end();
    world.watchers.begin(TERM, EntryNumber(5));
    assert!(!world.is_settled(Holds::Writes), "it still answers under the same lease");
}

#[tokio::test(start_paused = true)]
async fn caches_from_before_a_restart_are_waited_for_once() {
    let world = World { environment: environment(), watchers: Watchers::default(), watcher: Arc::default() };
    world.watchers.inherit(&world.environment, 50 * MS);
    sleep(20 * MS).await;
    world.watchers.begin(TERM, EntryNumber(3));
    assert_eq!((world.delay().await, world.delay().await), (30 * MS, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn a_reply_after_a_close_does_not_wait_for_the_lease_of_a_new_watch() {
    let world = World::watched(Holds::Writes);
    assert!(world.lend(30 * MS));
    world.watchers.tell(PARTITION, EntryNumber(4), &Effects { state: Some(StateChange::Close), ..Effects::default() });
    assert!(!world.lend(LONG));
    let cache = async {
        sleep(10 * MS).await;
        assert_eq!(world.watchers.add(&world.watcher, Holds::Writes), Some(EntryNumber(4)));
        assert!(world.lend(LONG));
    };
    assert_eq!(tokio::join!(world.delay(), cache).0, 30 * MS);
}
