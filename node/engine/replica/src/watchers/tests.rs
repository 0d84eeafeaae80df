use super::*;
use crate::testing::{MS, environment, sleep, timed};
use futures::FutureExt;
use stator_item::{IndexNumber, Key, KeyPart, TableId, key};
use stator_rows::RowWrite;

const PARTITION: PartitionId = PartitionId(4);
const TERM: u64 = 7;

fn written(name: &str) -> Effects {
    let key = Key { hash: KeyPart::String(name.to_owned()), range: None };
    let key = key::row_key(TableId(1), IndexNumber::ITEMS, &key).into();
    Effects { rows: vec![RowWrite { key, value: None }], ..Effects::default() }
}

struct Fixture {
    environment: Environment,
    watchers: Watchers,
    watcher: Arc<Watcher>,
}

impl Fixture {
    /// Creates a partition that one cache watches.
    fn watched(wait_policy: WaitPolicy) -> Fixture {
        let fixture = Fixture { environment: environment(), watchers: Watchers::default(), watcher: Arc::default() };
        fixture.start(TERM, 3);
        assert_eq!(fixture.watchers.add(&fixture.watcher, wait_policy), Some(EntryNumber(3)));
        fixture
    }

    fn start(&self, term: u64, last_entry: u64) {
        self.watchers.start(term, EntryNumber(last_entry), self.environment.clock.elapsed());
    }

    fn grant_lease(&self, time: Duration) -> bool {
        self.watchers.grant_lease(&self.watcher, TERM, self.environment.clock.elapsed() + time)
    }

    fn invalidate(&self, entry: u64) {
        self.watchers.invalidate(PARTITION, EntryNumber(entry), &written("a"));
        self.watchers.announce();
    }

    /// Returns how long the reply to a write would wait for the caches.
    async fn delay(&self) -> Duration {
        timed(self.watchers.wait_for_caches(&self.environment, WaitPolicy::Writes)).await.1
    }

    /// Adds another cache for which writes must wait, with a cache lease of the given duration.
    fn add_cache(&self, time: Duration) -> Arc<Watcher> {
        let watcher = Arc::default();
        self.watchers.add(&watcher, WaitPolicy::Writes).unwrap();
        assert!(self.watchers.grant_lease(&watcher, TERM, self.environment.clock.elapsed() + time));
        watcher
    }

    fn can_reply(&self, wait_policy: WaitPolicy) -> bool {
        self.watchers.wait_for_caches(&self.environment, wait_policy).now_or_never().is_some()
    }
}

const LONG: Duration = Duration::from_secs(3_600);

#[tokio::test(start_paused = true)]
async fn replies_wait_until_the_cache_confirms_invalidations() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    assert!(fixture.grant_lease(LONG) && fixture.can_reply(WaitPolicy::Writes));
    fixture.invalidate(4);
    assert!(
        !fixture.can_reply(WaitPolicy::Writes),
        "the reply must wait, because the cache may still serve the old value"
    );
    assert!(
        fixture.can_reply(WaitPolicy::WritesAndReads),
        "strong reads must not wait for a cache that delays only writes"
    );
    let (invalidations, last) = fixture.watcher.invalidations();
    assert_eq!(invalidations.iter().map(|invalidation| invalidation.entry).collect::<Vec<_>>(), [EntryNumber(4)]);
    fixture.invalidate(5);
    fixture.watcher.confirm(last);
    assert!(!fixture.can_reply(WaitPolicy::Writes));
    assert_eq!(fixture.watcher.invalidations().0.len(), 1, "a confirmed invalidation must not be sent again");
    fixture.watcher.confirm(last + 1);
    assert!(fixture.can_reply(WaitPolicy::Writes));
}

#[tokio::test(start_paused = true)]
async fn cache_without_a_lease_does_not_delay_replies() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    fixture.invalidate(4);
    assert!(fixture.can_reply(WaitPolicy::Writes), "the cache has no lease yet, so replies must not wait");
    assert!(fixture.grant_lease(Duration::from_millis(30)));
    assert_eq!(fixture.delay().await, 30 * MS);
    fixture.watchers.remove(&fixture.watcher);
    assert!(!fixture.grant_lease(LONG) && fixture.can_reply(WaitPolicy::Writes));
}

#[tokio::test(start_paused = true)]
async fn cache_that_subscribed_in_another_term_gets_no_lease() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    fixture.watchers.end();
    assert_eq!(
        fixture.watchers.add(&Arc::default(), WaitPolicy::Writes),
        None,
        "a watch cannot start between evaluations"
    );
    fixture.start(TERM, 8);
    assert!(fixture.grant_lease(LONG), "a watch must survive a new evaluation in the same term");
    fixture.start(TERM + 1, 9);
    assert!(
        !fixture.grant_lease(LONG),
        "a watch must end with its term, because another leader may have written since"
    );
    assert_eq!(fixture.watchers.add(&fixture.watcher, WaitPolicy::Writes), Some(EntryNumber(9)));
    assert!(!fixture.grant_lease(LONG), "a leader lease of the previous term must not back a cache lease in this term");
}

#[tokio::test(start_paused = true)]
async fn cache_that_never_confirms_has_a_bounded_queue_and_gets_no_new_lease() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    assert!(fixture.grant_lease(Duration::from_millis(30)));
    let many = Effects { rows: vec![written("a").rows[0].clone(); 10_000], ..Effects::default() };
    for entry in 4..20 {
        fixture.watchers.invalidate(PARTITION, EntryNumber(entry), &many);
    }
    assert!(!fixture.grant_lease(LONG), "a cache that missed invalidations must get no lease");
    assert!(fixture.watcher.unconfirmed.lock().bytes <= UNCONFIRMED_BYTES_MAX);
    fixture.watcher.confirm(fixture.watcher.invalidations().1);
    fixture.invalidate(20);
    assert!(!fixture.grant_lease(LONG), "confirming the queue must not revive a watch that missed invalidations");
    assert_eq!(fixture.delay().await, 30 * MS);
    fixture.watchers.add(&fixture.watcher, WaitPolicy::Writes).unwrap();
    for entry in 21..40 {
        fixture.watchers.invalidate(PARTITION, EntryNumber(entry), &many);
        fixture.watcher.confirm(fixture.watcher.invalidations().1);
    }
    assert!(
        fixture.grant_lease(LONG) && fixture.can_reply(WaitPolicy::Writes),
        "a cache that resubscribed and keeps up must get a lease"
    );
}

#[tokio::test(start_paused = true)]
async fn write_stops_waiting_for_an_unresponsive_cache_when_the_lease_of_that_cache_expires() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    assert!(fixture.grant_lease(10 * MS));
    let [confirming, silent, leaving] = [LONG, 40 * MS, LONG].map(|time| fixture.add_cache(time));
    fixture.invalidate(4);
    for watcher in [&fixture.watcher, &confirming, &silent, &leaving] {
        assert!(watcher.wait_for_invalidations().now_or_never().is_some());
    }
    confirming.confirm(1);
    fixture.watchers.remove(&leaving);
    assert_eq!(fixture.delay().await, 40 * MS);
}

#[tokio::test(start_paused = true)]
async fn write_reply_waits_for_its_own_cache_invalidations_but_not_for_later_ones() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    assert!(fixture.grant_lease(30 * MS));
    (4..=5).for_each(|entry| fixture.invalidate(entry));
    let cache = async {
        sleep(20 * MS).await;
        fixture.watcher.confirm(1);
        assert!(fixture.grant_lease(LONG));
        sleep(50 * MS).await;
        fixture.invalidate(6);
        fixture.watcher.confirm(2);
    };
    assert_eq!(tokio::join!(fixture.delay(), cache).0, 70 * MS);
}

#[tokio::test(start_paused = true)]
async fn invalidation_stays_queued_until_the_cache_acknowledges_it() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    let has_invalidations = || fixture.watcher.wait_for_invalidations().now_or_never().is_some();
    fixture.watchers.invalidate(PARTITION, EntryNumber(4), &Effects::default());
    fixture.watchers.announce();
    assert!(!has_invalidations(), "a command that writes no item must cause no invalidation");
    let both = Effects { rows: [written("a").rows, written("b").rows].concat(), ..Effects::default() };
    fixture.watchers.invalidate(PARTITION, EntryNumber(5), &both);
    assert!(!has_invalidations());
    let (_, time) =
        timed(async { tokio::join!(fixture.watcher.wait_for_invalidations(), async { fixture.watchers.announce() }) })
            .await;
    let row_keys = both.rows.iter().map(|row| row.key.to_vec()).collect();
    assert_eq!(
        fixture.watcher.invalidations(),
        (vec![Invalidation { partition: PARTITION, entry: EntryNumber(5), row_keys }], 1)
    );
    assert!(time.is_zero() && has_invalidations());
    for number in [1, 0] {
        fixture.watcher.confirm(number);
        assert!(
            !has_invalidations() && fixture.watcher.invalidations() == (Vec::new(), 1),
            "an out-of-order confirmation must not undo a later one"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn resubscribed_cache_starts_at_the_last_log_entry_and_gets_no_duplicate_invalidations() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    fixture.watchers.remove(&fixture.watcher);
    fixture.invalidate(4);
    for wait_policy in [WaitPolicy::WritesAndReads, WaitPolicy::Writes] {
        assert_eq!(fixture.watchers.add(&fixture.watcher, wait_policy), Some(EntryNumber(4)));
    }
    assert!(fixture.grant_lease(LONG));
    fixture.invalidate(5);
    assert_eq!(fixture.watcher.invalidations().0.len(), 1);
    assert!(
        fixture.can_reply(WaitPolicy::WritesAndReads) && !fixture.can_reply(WaitPolicy::Writes),
        "the wait policy of the latest subscription must apply"
    );
    fixture.watchers.end();
    fixture.start(TERM, 5);
    assert!(
        !fixture.can_reply(WaitPolicy::Writes),
        "replies must still wait, because the cache lease outlives the evaluation"
    );
}

#[tokio::test(start_paused = true)]
async fn restarted_leader_delays_replies_until_its_earlier_cache_leases_have_expired() {
    let fixture = Fixture { environment: environment(), watchers: Watchers::default(), watcher: Arc::default() };
    fixture.watchers.inherit(&fixture.environment, 50 * MS);
    sleep(20 * MS).await;
    fixture.start(TERM, 3);
    assert_eq!((fixture.delay().await, fixture.delay().await), (30 * MS, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn leader_that_is_elected_again_at_once_delays_replies_until_its_earlier_cache_leases_have_expired() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    assert!(fixture.grant_lease(30 * MS));
    fixture.start(TERM + 1, 3);
    assert_eq!((fixture.delay().await, fixture.delay().await), (30 * MS, Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn closing_a_partition_waits_only_for_cache_leases_granted_before_it_was_closed() {
    let fixture = Fixture::watched(WaitPolicy::Writes);
    assert!(fixture.grant_lease(30 * MS));
    fixture.watchers.invalidate(
        PARTITION,
        EntryNumber(4),
        &Effects { state: Some(StateChange::Close), ..Effects::default() },
    );
    assert!(!fixture.grant_lease(LONG));
    let cache = async {
        sleep(10 * MS).await;
        assert_eq!(fixture.watchers.add(&fixture.watcher, WaitPolicy::Writes), Some(EntryNumber(4)));
        assert!(fixture.grant_lease(LONG));
    };
    assert_eq!(tokio::join!(fixture.delay(), cache).0, 30 * MS);
}
