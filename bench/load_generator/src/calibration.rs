//! Calibration: measures the current CPU speed by timing a fixed amount of work.
//!
//! A virtual CPU may share a core with another virtual machine. This does not show up as steal time, but the same work
//! can take up to twice the CPU time. CPU times are therefore only comparable if their calibration times are equal.

use super::tally::Window;
use std::{
    hint::black_box,
    thread,
    time::{Duration, Instant},
};

/// Iterations of the calibration loop. They take about 10 µs, so the loop is rarely interrupted.
const STEPS: u32 = 5_000;
/// Number of runs per sample. The fastest one is used, because a run may still be interrupted.
const TRIES: u32 = 3;
/// Pause between samples, which limits calibration to less than 1 % of one CPU.
const INTERVAL: Duration = Duration::from_millis(20);

/// The calibration loop: enough independent additions and rotations to saturate a core.
fn work(mut states: [u64; 8]) -> [u64; 8] {
    for _ in 0..STEPS {
        for state in &mut states {
            *state = state.rotate_left(13).wrapping_add(99);
        }
    }
    states
}

fn work_us() -> f64 {
    let timed = |_| {
        let started = Instant::now();
        black_box(work(black_box([1; 8])));
        started.elapsed()
    };
    (0..TRIES).map(timed).min().unwrap_or_default().as_secs_f64() * 1e6
}

/// Returns the mean duration of the calibration loop during `window`, in microseconds. Blocks until the window ends.
pub fn measure_us(window: Window) -> f64 {
    thread::sleep(window.from.saturating_duration_since(Instant::now()));
    let (mut sum_us, mut count) = (0.0, 0);
    loop {
        sum_us += work_us();
        count += 1;
        if Instant::now() + INTERVAL >= window.until {
            return sum_us / f64::from(count);
        }
        thread::sleep(INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_speed_measurement_does_real_work_and_takes_measurable_time() {
        assert_ne!(work([1; 8]), work([2; 8]));
        let now = Instant::now();
        assert!(measure_us(Window { from: now, until: now }) > 0.0);
    }
}
