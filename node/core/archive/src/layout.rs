//! Where files lie in an archive:
//!
//! ```text
//! stator-archive.json                                      whose archive it is
//! stator-lease.json                                        which processes may write
//! manifests/TABLE/CHAIN/chain.json                         written when the copy is whole
//! manifests/TABLE/CHAIN/backup-ID.json                     written when a listing has shown all of its files
//! data/TABLE/CHAIN/PARTITION/copy-SHA256
//! data/TABLE/CHAIN/PARTITION/log-AFTER-UP_TO-SETTLED-SHA256
//! data/TABLE/CHAIN/forked-MS                               empty: behind that time the segments may be of two histories
//! data/TABLE/CHAIN/skew-FROM-UNTIL                         empty: changes between these times have wrong times
//! ```
//!
//! No file lists the segments of a chain that goes on: their names say what they have.

use crate::File;
use serde::{Deserialize, Serialize};
use stator_catalog::{
    JobId,
    archive::{Chain, ChainId},
};
use stator_changelog::SequenceNumber;

pub const CLAIM: &str = "stator-archive.json";
pub const LEASE: &str = "stator-lease.json";
/// What the keys of all manifests begin with.
pub const MANIFESTS: &str = "manifests/";

/// The place of one chain.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Folder(String);

impl From<&Chain> for Folder {
    fn from(chain: &Chain) -> Folder {
        Folder::new(&chain.table_name, chain.id)
    }
}

impl Folder {
    pub fn new(table: &str, chain: ChainId) -> Folder {
        Folder(format!("{table}/{chain}/"))
    }

    /// What the keys of its manifests begin with.
    pub fn manifests(&self) -> String {
        format!("{MANIFESTS}{}", self.0)
    }

    /// The key of the chain's own manifest, or of a backup's.
    pub fn manifest(&self, backup: Option<JobId>) -> String {
        self.manifests() + &backup.map_or("chain.json".to_owned(), |backup| format!("backup-{backup}.json"))
    }

    /// What the keys of all its other files begin with.
    pub fn data(&self) -> String {
        format!("data/{}", self.0)
    }

    /// The key of the mark of a fork, without its time.
    pub fn forked(&self) -> String {
        format!("{}forked-", self.data())
    }

    /// The key of the marker of a clock skew, without its times.
    pub fn skew(&self) -> String {
        format!("{}skew-", self.data())
    }

    /// The key of a file of a partition's copy, without the hash.
    pub fn copy(&self, partition: u64) -> String {
        format!("{}{partition}/copy-", self.data())
    }

    /// What the keys of a partition's segments begin with.
    pub fn log(&self, partition: u64) -> String {
        format!("{}{partition}/log-", self.data())
    }

    /// The same for those that begin behind this record.
    pub fn log_after(&self, partition: u64, after: SequenceNumber) -> String {
        format!("{}{:020}-", self.log(partition), after.0)
    }

    /// The key of a segment, without the hash.
    pub fn segment(&self, partition: u64, (after, up_to, settled_ms): (SequenceNumber, SequenceNumber, u64)) -> String {
        format!("{}{:020}-{settled_ms:014}-", self.log_after(partition, after), up_to.0)
    }
}

/// The changes of a partition behind one record and up to another.
///
/// What it says is true whoever wrote it, also a leader that was deposed, as it rests on committed entries alone. So segments may overlap.
/// One that a copy of the cluster wrote is not: `backups/src/fork.rs` keeps the two apart.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Segment {
    pub after: SequenceNumber,
    pub up_to: SequenceNumber,
    /// Whatever has happened at or before this millisecond lies at or before `up_to`.
    pub settled_ms: u64,
    pub file: File,
}

impl Segment {
    /// The segment whose key goes on so behind [`Folder::log`]; `None`: the object is no segment.
    pub fn parse(name: &str, bytes: u64) -> Option<Segment> {
        let mut parts = name.splitn(4, '-');
        let mut number = || parts.next()?.parse().ok();
        let (after, up_to, settled_ms) = (SequenceNumber(number()?), SequenceNumber(number()?), number()?);
        let sha256 = parts.next().filter(|hash| hash.len() == 64)?.to_owned();
        (after <= up_to).then_some(Segment { after, up_to, settled_ms, file: File { sha256, bytes } })
    }

    pub fn span(&self) -> (SequenceNumber, SequenceNumber, u64) {
        (self.after, self.up_to, self.settled_ms)
    }
}
