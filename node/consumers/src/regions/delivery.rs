//! Waits until the other regions have a partition's changes.

use stator_environment::Environment;
use stator_partition::{Refusal, regions::ShowRegionFeeds};
use stator_replica::Replica;
use std::time::Duration;

const POLL_EVERY: Duration = Duration::from_millis(250);
/// Senders save their cursors once a second, so a region that keeps up needs less than this.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Waits until every region has all changes that the partition has now. `false`: one of them is too far behind.
pub(super) async fn await_delivery(environment: &Environment, replica: &Replica) -> Result<bool, Refusal> {
    let deadline = environment.clock.elapsed() + WAIT_MAX;
    let mut feeds = replica.ask(ShowRegionFeeds).await?;
    let last_change = feeds.iter().map(|feed| feed.last_change).max().unwrap_or_default();
    while !feeds.iter().all(|feed| feed.has(last_change)) {
        let late_ms = environment.clock.wall_ms().saturating_sub(WAIT_MAX.as_millis() as u64);
        let is_behind = feeds.iter().any(|feed| feed.lacks_from_ms.is_some_and(|from_ms| from_ms < late_ms));
        if is_behind || environment.clock.elapsed() >= deadline {
            return Ok(false);
        }
        environment.sleep(POLL_EVERY).await;
        feeds = replica.ask(ShowRegionFeeds).await?;
    }
    Ok(true)
}
