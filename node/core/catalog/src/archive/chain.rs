//! The life of a chain: it begins, gets its copy, ends, and is dropped.

use super::{BackupState, Inventory};
use crate::{Outcome, Stamp, TableDescription, step::done_if};
use serde::{Deserialize, Serialize};
use stator_item::TableId;
use std::{fmt, sync::Arc};

/// The [`Chain::failure`] of every chain that was open during `stator recover`. Catalogs store this text, and it
/// decides whether the chain's files may be deleted: never edit it.
pub const RECOVERED: &str = "the cluster was recovered from a lost majority";

/// About when the chain was asked for, in milliseconds since 1970. So ids are not used again even after `stator recover`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct ChainId(pub u64);

impl fmt::Display for ChainId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:014}", self.0)
    }
}

/// The key of a chain's files, encrypted with one of the operator's. It is no secret.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WrappedKey {
    /// The fingerprint of the operator's key.
    pub key_id: String,
    /// In hexadecimal digits.
    pub wrapped: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChainState {
    /// Not all partitions keep their changes for it yet.
    Beginning,
    Open,
    Ended {
        until_ms: u64,
    },
    /// Nothing needs it. Its files go a while later, as somebody may still read or write one.
    Dropped {
        since_ms: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chain {
    pub id: ChainId,
    pub table: TableId,
    pub table_name: String,
    pub state: ChainState,
    /// Whether it belongs to the table's point-in-time recovery.
    pub is_continuous: bool,
    /// The first moment that it has, in milliseconds since 1970; 0 while it begins.
    pub from_ms: u64,
    /// `None`: its files are not encrypted.
    pub key: Option<WrappedKey>,
    /// The version of the table's description in its manifest, which is written when the copy is whole.
    pub described: Option<u64>,
    /// It has grown so long that another one should take over.
    pub is_outgrown: bool,
    /// Why it lacks changes: it ended before all of them were stored, or its files are damaged.
    pub failure: Option<String>,
    /// The partitions know that they need keep nothing more for it.
    pub is_released: bool,
}

impl Chain {
    /// Whether the partitions keep their changes for it.
    pub fn is_written(&self) -> bool {
        matches!(self.state, ChainState::Beginning | ChainState::Open)
    }

    pub fn is_copied(&self) -> bool {
        self.described.is_some()
    }

    /// Its last moment; `None`: it goes on.
    pub fn until_ms(&self) -> Option<u64> {
        match self.state {
            ChainState::Beginning | ChainState::Open => None,
            ChainState::Ended { until_ms } => Some(until_ms),
            ChainState::Dropped { .. } => Some(0),
        }
    }

    pub(super) fn has(&self, at_ms: u64) -> bool {
        self.from_ms <= at_ms && self.until_ms().is_none_or(|until_ms| at_ms <= until_ms)
    }
}

/// A step in a chain's life. One that does not fit its state changes nothing.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ChainChange {
    /// All partitions keep their changes, and write nothing at or before `from_ms` any more.
    Begun {
        from_ms: u64,
        key: Option<WrappedKey>,
    },
    /// The manifest is written, with that version of the table's description.
    Described {
        version: u64,
    },
    Outgrown,
    /// All changes up to then are stored.
    End {
        until_ms: u64,
    },
    /// Changes cannot be kept for it any longer.
    Break {
        reason: String,
    },
    /// By the time of whoever asks, as the stamp's may be wrong.
    Drop {
        now_ms: u64,
    },
    Released,
    /// Its files are gone.
    Forget,
    /// Some of its files are missing or changed. Unlike `Break`, this also applies to a chain that has ended.
    Damaged {
        reason: String,
    },
}

impl Inventory {
    pub(super) fn add_chain(&mut self, table: &TableDescription, is_continuous: bool, at: &Stamp) -> ChainId {
        let id = ChainId(at.now_ms.max(self.last_chain.0 + 1));
        self.last_chain = id;
        let chain = Chain {
            id,
            table: table.id,
            table_name: table.name.clone(),
            state: ChainState::Beginning,
            is_continuous,
            from_ms: 0,
            key: None,
            described: None,
            is_outgrown: false,
            failure: None,
            is_released: false,
        };
        self.chains.insert((table.id, id), Arc::new(chain));
        id
    }

    /// `is_needed`: whether anybody needs what a [`ChainChange::End`] or [`ChainChange::Drop`] would give up.
    pub(super) fn change_chain(
        &mut self,
        (table, id): (TableId, ChainId),
        change: ChainChange,
        is_needed: bool,
        format: u32,
        at: &Stamp,
    ) -> Outcome {
        let Some(before) = self.chain(table, id).cloned() else { return Outcome::Unchanged };
        let has_unfinished_backups = self.backups_of(id).any(|backup| backup.state == BackupState::Creating);
        let is_damage = matches!(change, ChainChange::Damaged { .. });
        let mut chain = Chain::clone(&before);
        match (change, chain.state) {
            (ChainChange::Begun { from_ms, key }, ChainState::Beginning) => {
                (chain.state, chain.from_ms, chain.key) = (ChainState::Open, from_ms, key);
            }
            (ChainChange::Described { version }, ChainState::Open) => chain.described = Some(version),
            (ChainChange::Outgrown, ChainState::Open) => chain.is_outgrown = true,
            (ChainChange::End { until_ms }, ChainState::Open)
                if !has_unfinished_backups && !self.is_current(&chain) && !is_needed =>
            {
                chain.state = ChainState::Ended { until_ms };
            }
            (ChainChange::Damaged { reason }, ChainState::Ended { .. }) => {
                chain.failure.get_or_insert(reason);
            }
            (
                ChainChange::Break { reason } | ChainChange::Damaged { reason },
                ChainState::Beginning | ChainState::Open,
            ) => {
                // Without a copy it has nothing, and leaves no gap behind a chain that goes on.
                chain.is_continuous &= chain.is_copied();
                (chain.state, chain.failure) = (ChainState::Ended { until_ms: at.now_ms }, Some(reason.clone()));
                self.chains.insert((table, id), Arc::new(chain));
                self.fail_backups(id, &reason, is_damage, format, at);
                return Outcome::Done;
            }
            (ChainChange::Drop { now_ms }, ChainState::Beginning | ChainState::Open | ChainState::Ended { .. })
                if !is_needed =>
            {
                (chain.state, chain.is_continuous) = (ChainState::Dropped { since_ms: now_ms }, false);
            }
            (ChainChange::Released, ChainState::Ended { .. } | ChainState::Dropped { .. }) => chain.is_released = true,
            (ChainChange::Forget, ChainState::Dropped { .. }) if chain.is_released => {
                self.backups.retain(|_, backup| backup.chain != id);
                self.chains.remove(&(table, id));
                return Outcome::Done;
            }
            _ => {}
        }
        let is_changed = chain != *before;
        self.chains.insert((table, id), Arc::new(chain));
        done_if(is_changed)
    }

    /// Point-in-time recovery of a table ends, and forgets its history.
    pub(super) fn end_recovery(&mut self, table: TableId) {
        self.recovery_days.remove(&table);
        for (_, chain) in self.chains.range_mut((table, ChainId(0))..=(table, ChainId(u64::MAX))) {
            Arc::make_mut(chain).is_continuous = false;
        }
    }
}
