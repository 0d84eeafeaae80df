use super::*;

const MS: Duration = Duration::from_millis(1);

struct Fixture {
    budget: BackgroundBudget,
    now: Duration,
}

impl Fixture {
    fn new(rate_max: u64) -> Fixture {
        let budget = BackgroundBudget::default();
        budget.configure(rate_max, &mut Registry::default());
        Fixture { budget, now: 1_000 * WINDOW }
    }

    /// Returns a budget whose baseline is 2 ms.
    fn with_baseline() -> Fixture {
        let mut fixture = Fixture::new(RATE_MAX_DEFAULT);
        fixture.window(100, 2 * MS, false);
        fixture
    }

    /// Runs one window with `writes` log writes that take `took` each. Returns the new rate in MiB/s.
    fn window(&mut self, writes: u32, took: Duration, has_background_work: bool) -> u64 {
        (0..writes).for_each(|_| self.budget.record_sync(took, self.now));
        if has_background_work {
            self.budget.reserve(self.budget.rate.get() as u64, Priority::Normal, self.now);
        }
        self.now += WINDOW;
        self.budget.advance(&mut self.budget.state.lock(), self.now);
        self.budget.rate.get() as u64 / MIB
    }

    /// Returns the time that a reservation of 1 MiB adds to the next wait.
    fn cost(&self, priority: Priority) -> Duration {
        let before = self.budget.reserve(MIB, priority, self.now);
        self.budget.reserve(0, priority, self.now) - before
    }
}

#[test]
fn reservations_wait_for_all_earlier_ones_up_to_the_longest_wait() {
    let Fixture { budget, now } = Fixture::new(MIB);
    let waits: Vec<_> = (0..13).map(|_| budget.reserve(MIB, Priority::Repair, now).as_secs()).collect();
    assert_eq!(waits, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 10, 10]);
    let later = now + 100 * WINDOW;
    let waits = [(); 2].map(|()| budget.reserve(MIB, Priority::Normal, later).as_secs());
    assert_eq!(waits, [0, 1], "idle time must not be saved up for a burst");
}

#[test]
fn rate_halves_above_one_and_a_half_times_the_baseline_and_otherwise_rises_by_a_tenth() {
    let mut fixture = Fixture::with_baseline();
    let rates = [3_000, 3_000, 3_001, 3_001, 2_000].map(|us| fixture.window(100, Duration::from_micros(us), true));
    assert_eq!(rates, [35, 38, 19, 9, 10]);
    assert_eq!(fixture.budget.slowdowns.get(), 2);
}

#[test]
fn slow_commits_halve_the_rate_that_was_used_even_if_syncs_are_fast() {
    let mut fixture = Fixture::with_baseline();
    let rates = [(10, 0), (10, 20), (16, 20)].map(|(ms, mib)| {
        (0..100).for_each(|_| fixture.budget.record_commit(ms * MS, fixture.now));
        if mib > 0 {
            fixture.budget.reserve(mib * MIB, Priority::Normal, fixture.now);
        }
        fixture.window(100, 2 * MS, false)
    });
    assert_eq!(rates, [32, 35, 10]);
}

#[test]
fn repair_keeps_its_minimum_rate_while_other_work_slows_down_further() {
    let mut fixture = Fixture::with_baseline();
    assert_eq!([(); 4].map(|()| fixture.window(100, 50 * MS, true)), [16, 8, 4, 4]);
    assert_eq!([Priority::Normal, Priority::Repair].map(|priority| fixture.cost(priority)), [WINDOW / 4, WINDOW / 16]);
}

#[test]
fn syncs_that_slow_down_gradually_under_background_work_do_not_raise_the_baseline() {
    let mut fixture = Fixture::with_baseline();
    for step in 0..=100 {
        fixture.window(100, 2 * MS + step * MS / 100, true);
    }
    assert_eq!(fixture.window(100, 3 * MS, true), 256);
    assert_eq!(fixture.window(100, 31 * MS / 10, true), 128);
}

#[test]
fn rate_recovers_if_syncs_stay_slow_at_the_lowest_rate() {
    let mut fixture = Fixture::with_baseline();
    let rates: Vec<_> = (0..60).map(|_| fixture.window(100, 10 * MS, true)).collect();
    assert!(rates[3] == 4 && rates[59] > 32, "{rates:?}");
}

#[test]
fn rate_quadruples_without_client_load_unless_syncs_are_very_slow() {
    let mut fixture = Fixture::with_baseline();
    assert_eq!([9, 0, 9].map(|writes| fixture.window(writes, 50 * MS, true)), [128, 256, 256]);
    assert_eq!(fixture.window(1, 101 * MS, true), 128);
}

#[test]
fn rate_ignores_syncs_without_background_work_and_then_returns_to_its_start() {
    let mut fixture = Fixture::with_baseline();
    assert_eq!(fixture.window(0, MS, true), 128);
    let rates: Vec<_> = (0..11).map(|_| fixture.window(100, 50 * MS, false)).collect();
    assert_eq!((rates[0], rates[8], rates[10]), (128, 128, 32));
}
