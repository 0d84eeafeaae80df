//! Predicts when the disk will be full.

use super::Disk;
use std::{collections::VecDeque, time::Duration};

/// The number of samples in `Settings::forecast_window`.
const SAMPLES_MAX: usize = 72;
/// There is no forecast from fewer samples.
const SAMPLES_MIN: usize = 12;
/// The status warns if the disk will be full within this many windows.
const WARNING_WINDOWS: u32 = 4;

impl Disk {
    pub(super) async fn forecast(&self) {
        let (deps, window) = (&self.host.deps, self.host.settings.forecast_window);
        let (interval, mut samples) = (window / SAMPLES_MAX as u32, VecDeque::new());
        loop {
            let full_in = time_until_full(samples.make_contiguous(), interval);
            self.metrics.full_in_seconds.set(full_in.map_or(-1, |time| time.as_secs().cast_signed()));
            {
                let mut status = self.status.lock();
                status.has_forecast = samples.len() >= SAMPLES_MIN;
                status.full_in = full_in;
                status.is_filling_fast = full_in.is_some_and(|time| time < window * WARNING_WINDOWS);
            }
            deps.environment.sleep(interval).await;
            let space = deps.rows.space().clone();
            let measured = deps.environment.blocking(move || space.measure()).await.flatten();
            samples.extend(measured.map(|space| space.spare_bytes()));
            samples.drain(..samples.len().saturating_sub(SAMPLES_MAX));
        }
    }
}

/// Extrapolates the spare bytes, which were sampled at `interval`, oldest first.
///
/// Each third of the samples counts with its highest, because compactions take space and return it. The lower of the
/// two rates between the thirds counts, because a single step, such as a restore, does not continue.
fn time_until_full(samples: &[u64], interval: Duration) -> Option<Duration> {
    if samples.len() < SAMPLES_MIN {
        return None;
    }
    let third = samples.len() / 3;
    let mut highest = samples.rchunks_exact(third).map(|part| part.iter().copied().max().unwrap_or(0));
    let (newest, middle, oldest) = (highest.next()?, highest.next()?, highest.next()?);
    let loss = oldest.saturating_sub(middle).min(middle.saturating_sub(newest));
    let thirds_left = *samples.last()? as f64 / loss as f64;
    Duration::try_from_secs_f64(thirds_left * third as f64 * interval.as_secs_f64()).ok().filter(|_| loss > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hours_left(samples: u64, spare_bytes: impl Fn(u64) -> u64) -> Option<u64> {
        let samples: Vec<u64> = (0..samples).map(spare_bytes).collect();
        time_until_full(&samples, Duration::from_secs(3_600)).map(|time| (time.as_secs() + 1_800) / 3_600)
    }

    #[test]
    fn steady_growth_is_extrapolated_once_there_are_enough_samples() {
        assert_eq!(hours_left(11, |hour| 1_000 - 10 * hour), None);
        assert_eq!(hours_left(31, |hour| 1_000 - 10 * hour), Some(70));
    }

    #[test]
    fn compactions_and_a_single_step_give_no_forecast() {
        assert_eq!(hours_left(72, |hour| 1_000 - 100 * (hour % 7)), None);
        for step_at in 1..72 {
            assert_eq!(hours_left(72, |hour| if hour < step_at { 1_000 } else { 100 }), None);
        }
    }
}
