//! The lease that prevents a clone of the cluster from writing to or deleting from the archive
//! (`docs/design/archive.md`).
//!
//! A clone has the same identity and catalog as the original, so only in-memory state can distinguish them. Each
//! process generates a random *session* id and registers it in its catalog. The catalog leader periodically rewrites
//! the lease file with the sessions from its catalog, and a process writes only while the file lists its session. A
//! leader that is not listed may replace the file once it has seen it unchanged for the lease duration. The protocol
//! does not use wall clocks.

use crate::{Archive, ArchiveError, rollback::RollbackCheck};
use bytes::Bytes;
use futures::future::join;
use serde::{Deserialize, Serialize};
use stator_backup_model::archive::layout::LEASE;
use stator_catalog::{Catalog, archive::ArchiveChange};
use stator_environment::ObjectError;
use stator_item::NodeId;
use std::time::Duration;

const LEASE_BYTES_MAX: u64 = 1 << 20;
/// A lease lasts for this many renewal intervals.
const INTERVALS: u32 = 4;
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The archive lease counts as contested once another cluster has kept renewing it for this long. This cluster then
/// waits longer (`CONTESTED_DURATION`) before it takes over, so that it does not steal the lease while the other
/// cluster restarts.
const CONTESTED_AFTER: Duration = Duration::from_secs(60);
const CONTESTED_DURATION: Duration = Duration::from_secs(300);

#[derive(Serialize, Deserialize)]
struct LeaseFile {
    sessions: Vec<u64>,
    /// A random value, so that each renewal changes the file.
    renewal: u64,
    duration_ms: u64,
    /// Counts the renewals, so that a rollback of the archive can be detected. `None` if the file is unreadable.
    sequence: Option<u64>,
}

impl LeaseFile {
    /// Decodes a lease file. A corrupt file is treated as a lease that lists no processes and expires normally.
    fn decode(stored: &[u8]) -> LeaseFile {
        let duration_ms = (INTERVALS * INTERVAL_MAX).as_millis() as u64;
        serde_json::from_slice(stored).unwrap_or(LeaseFile {
            sessions: Vec::new(),
            renewal: 0,
            duration_ms,
            sequence: None,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
enum LeaseState {
    /// The lease file lists this process.
    Held,
    /// The lease file does not exist or has expired.
    Free,
    /// The lease file lists other processes but not this one. They may be processes that this cluster ran before a
    /// restart.
    #[default]
    Waiting,
    /// Another cluster keeps renewing the lease file, which does not list this process.
    HeldByOther,
}

/// Tracks changes to the archive's lease file while the file does not list this process as a writer. Times are on the
/// monotonic clock.
struct UnlistedLease {
    content: Bytes,
    first_seen: Duration,
    changed: Duration,
    /// The time since which the lease file is known to be unchanged.
    unchanged_since: Duration,
    renewals: u32,
}

/// Tracks the state of the archive's lease across successive reads of the lease file.
#[derive(Default)]
pub(crate) struct LeaseObserver {
    state: LeaseState,
    unlisted: Option<UnlistedLease>,
    /// Incremented whenever the lease file does not list this process, because another cluster may then write to the
    /// archive.
    pub(crate) epoch: u64,
    /// The lease file's renewal counter as this process last read or wrote it, or 0 if there is none.
    sequence: u64,
    pub(crate) rollback: RollbackCheck,
}

impl LeaseObserver {
    fn observe(&mut self, stored: Option<Bytes>, session: u64, now: Duration) -> LeaseState {
        let file = stored.map(|content| (LeaseFile::decode(&content), content));
        if let Some(sequence) = file.as_ref().map_or(Some(0), |(file, _)| file.sequence) {
            self.rollback.is_due |= sequence < self.sequence;
            self.sequence = sequence;
        }
        (self.state, self.unlisted) = match file {
            None => (LeaseState::Free, None),
            Some((file, _)) if file.sessions.contains(&session) => (LeaseState::Held, None),
            Some((file, content)) => {
                let unlisted = match self.unlisted.take() {
                    Some(known) if known.content == content => known,
                    Some(UnlistedLease { first_seen, renewals, .. }) => {
                        let renewals = renewals.saturating_add(1);
                        UnlistedLease { content, first_seen, changed: now, unchanged_since: now, renewals }
                    }
                    None => UnlistedLease { content, first_seen: now, changed: now, unchanged_since: now, renewals: 0 },
                };
                (unlisted.state(Duration::from_millis(file.duration_ms), now), Some(unlisted))
            }
        };
        self.epoch += u64::from(self.state != LeaseState::Held);
        self.state
    }

    /// Restarts the wait for the archive lease to expire. Called after object store errors, because the same outage may
    /// have kept the leaseholder from renewing.
    fn restart_wait(&mut self, now: Duration) {
        self.unlisted.iter_mut().for_each(|unlisted| unlisted.unchanged_since = now);
    }
}

impl UnlistedLease {
    fn state(&self, duration: Duration, now: Duration) -> LeaseState {
        let is_contested = self.changed.saturating_sub(self.first_seen) >= CONTESTED_AFTER && self.renewals > 1;
        let wait = if is_contested { CONTESTED_DURATION } else { duration.min(CONTESTED_DURATION) };
        match self.renewals {
            _ if now.saturating_sub(self.unchanged_since) >= wait => LeaseState::Free,
            // Tolerate one lease renewal that omits this process, because this cluster's catalog leader may have
            // started the renewal before it learned of this process.
            0 | 1 => LeaseState::Waiting,
            _ => LeaseState::HeldByOther,
        }
    }
}

/// The lease operations of a node's [`Archive`].
#[derive(Clone, Copy)]
pub struct Lease<'a>(pub &'a Archive);

impl Lease<'_> {
    /// Returns the interval at which [`Lease::maintain`] must be called.
    pub fn interval(self) -> Duration {
        self.0.settings.interval.clamp(INTERVAL_MIN, INTERVAL_MAX)
    }

    /// Returns whether the archive uses a lease. The default archive needs none, because it is in the data directory
    /// and each clone has its own.
    fn applies(self) -> bool {
        !self.0.is_default
    }

    /// Whether the cluster uses its archive, and so has to hold the lease.
    pub fn is_needed(self, catalog: &Catalog) -> bool {
        let inventory = &catalog.archive;
        self.applies() && (inventory.has_files() || !inventory.chains.is_empty() || !inventory.schedules.is_empty())
    }

    /// Registers this process in the catalog and reads the archive's lease file. If `is_leader`, also renews the lease
    /// or acquires it when it is free. If the lease file was rolled back to an older renewal, checks the archive for
    /// missing files.
    ///
    /// # Errors
    /// [`ArchiveError::Leased`] while another cluster renews the lease.
    pub async fn maintain(self, node: NodeId, is_leader: bool) -> Result<(), ArchiveError> {
        match self.try_maintain(node, is_leader).await {
            Ok(LeaseState::Held) => self.check_rollback().await,
            Ok(_) => self.0.check_not_leased(),
            Err(error) => {
                self.0.lease.lock().restart_wait(self.0.environment.clock.elapsed());
                Err(error)
            }
        }
    }

    /// Reads the lease and renews it if allowed. Returns the lease's state before the renewal.
    async fn try_maintain(self, node: NodeId, is_leader: bool) -> Result<LeaseState, ArchiveError> {
        if self.0.tables.catalog().archive_sessions.get(&node) != Some(&self.0.session) {
            self.0.change(ArchiveChange::Session { node, id: self.0.session }).await?;
        }
        self.0.check().await?;
        let stored = self.read().await?;
        let state = self.0.lease.lock().observe(stored, self.0.session, self.0.environment.clock.elapsed());
        if !is_leader || !matches!(state, LeaseState::Held | LeaseState::Free) {
            return Ok(state);
        }
        let sequence = self.0.lease.lock().sequence.saturating_add(1);
        let file = LeaseFile {
            sequence: Some(sequence),
            sessions: self.0.tables.catalog().archive_sessions.values().copied().collect(),
            renewal: self.0.environment.random.next_u64(),
            duration_ms: (INTERVALS * self.interval()).as_millis() as u64,
        };
        self.0
            .store
            .objects
            .put(LEASE, serde_json::to_vec(&file).expect("numbers always serialize to JSON").into())
            .await?;
        self.0.lease.lock().sequence = sequence;
        if state == LeaseState::Free {
            tracing::info!(
                archive = self.0.store.objects.location(),
                "this cluster acquired the lease that lets it write to the backup archive"
            );
        }
        Ok(state)
    }

    async fn read(self) -> Result<Option<Bytes>, ArchiveError> {
        match self.0.store.objects.get(LEASE, 0..LEASE_BYTES_MAX, None).await {
            Err(ObjectError::NotFound(_)) => Ok(None),
            stored => Ok(Some(stored?)),
        }
    }
}

impl Archive {
    /// Fails if another cluster is known to hold the lease. Used for client requests, which need not wait until this
    /// node holds it.
    pub fn check_not_leased(&self) -> Result<(), ArchiveError> {
        if self.lease.lock().state == LeaseState::HeldByOther && Lease(self).is_needed(&self.tables.catalog()) {
            return Err(ArchiveError::Leased { location: self.store.objects.location() });
        }
        Ok(())
    }

    /// Runs [`Archive::check`] and verifies that the lease file currently lists this process. Call this before any
    /// write or deletion.
    pub async fn check_writable(&self) -> Result<(), ArchiveError> {
        if !Lease(self).applies() {
            return self.check().await;
        }
        let (checked, stored) = join(self.check(), Lease(self).read()).await;
        checked?;
        if stored?.is_some_and(|stored| LeaseFile::decode(&stored).sessions.contains(&self.session)) {
            return Ok(());
        }
        self.check_not_leased()?;
        Err(ArchiveError::NotYet("this node is waiting for the archive's lease"))
    }
}

#[cfg(test)]
mod tests {
    use super::{LeaseState::*, *};

    const OWN: u64 = 1;

    /// Simulates reading, at the given second, the file of a 20-second lease that lists one process.
    fn read(observer: &mut LeaseObserver, second: u64, session: u64, renewal: u64) -> LeaseState {
        let file = LeaseFile { sessions: vec![session], renewal, duration_ms: 20_000, sequence: Some(renewal) };
        observer.observe(Some(serde_json::to_vec(&file).unwrap().into()), OWN, Duration::from_secs(second))
    }

    #[test]
    fn unrenewed_lease_becomes_free_after_its_duration() {
        let mut observer = LeaseObserver::default();
        assert_eq!(observer.observe(None, OWN, Duration::ZERO), Free);
        assert_eq!([5, 24, 25].map(|second| read(&mut observer, second, 2, 0)), [Waiting, Waiting, Free]);
        assert_eq!(read(&mut observer, 26, OWN, 1), Held);
    }

    #[test]
    fn lease_of_another_cluster_becomes_free_only_five_minutes_after_its_last_renewal() {
        let mut observer = LeaseObserver::default();
        let states = Vec::from_iter((0..=12).map(|renewal| read(&mut observer, 5 * renewal, 2, renewal)));
        assert_eq!(states[..2], [Waiting, Waiting]);
        assert!(states[2..].iter().all(|state| *state == HeldByOther));
        assert_eq!([359, 360].map(|second| read(&mut observer, second, 2, 12)), [HeldByOther, Free]);
    }

    #[test]
    fn wait_for_another_nodes_archive_lease_to_expire_restarts_after_a_storage_outage() {
        let mut observer = LeaseObserver::default();
        read(&mut observer, 0, 2, 0);
        observer.restart_wait(Duration::from_secs(100));
        assert_eq!([119, 120].map(|second| read(&mut observer, second, 2, 0)), [Waiting, Free]);
    }

    #[test]
    fn lease_epoch_changes_only_when_the_lease_is_lost() {
        let mut observer = LeaseObserver::default();
        let epochs = [OWN, OWN, 2, OWN].map(|session| {
            read(&mut observer, 0, session, 0);
            observer.epoch
        });
        assert_eq!(epochs, [0, 0, 1, 1]);
    }

    #[test]
    fn observer_suspects_an_archive_rollback_when_the_lease_renewal_count_decreases() {
        let mut observer = LeaseObserver::default();
        let is_due = [4, 4, 6, 5].map(|renewal| {
            read(&mut observer, 0, OWN, renewal);
            observer.rollback.is_due
        });
        assert_eq!(is_due, [false, false, false, true]);
    }

    #[test]
    fn lease_file_without_a_sequence_number_is_not_mistaken_for_a_rolled_back_archive() {
        let mut observer = LeaseObserver::default();
        read(&mut observer, 0, OWN, 4);
        let stored = r#"{"sessions":[1],"renewal":7,"duration_ms":20000}"#;
        assert_eq!(observer.observe(Some(stored.into()), OWN, Duration::ZERO), Held);
        assert!(!observer.rollback.is_due);
    }

    #[test]
    fn corrupt_lease_file_expires() {
        let mut observer = LeaseObserver::default();
        let states = [0, 20].map(|second| observer.observe(Some("{".into()), OWN, Duration::from_secs(second)));
        assert_eq!(states, [Waiting, Free]);
    }
}
