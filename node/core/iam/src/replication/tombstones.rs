//! Limits the size of the tombstones. They are never pruned, because a region may return after any time. A deletion
//! must never be refused either, so the limit applies to the creation of entities and keys.

use super::{Register, Replication, Subject};
use crate::{Entity, IamRefusal};
use stator_catalog::Catalog;

/// The size in bytes of the tombstones at which the IAM API stops creating entities and access keys.
pub const TOMBSTONE_BYTES_MAX: usize = 16 << 20;
/// The same limit for `stator keys create`. It is higher, so that an operator can still replace a leaked key.
pub const OPERATOR_TOMBSTONE_BYTES_MAX: usize = 20 << 20;
/// An estimate of the size of a value apart from its names, ids and documents.
const OVERHEAD_BYTES: usize = 128;
const WARNING_PERCENT: usize = 50;

fn register_bytes(subject: &Subject, register: &Register) -> usize {
    let (Subject::Id(name) | Subject::Name(_, name) | Subject::Key(name, _)) = subject;
    let contents = register.deleted_ids().map(String::len).chain(register.entities().map(Entity::bytes));
    name.len() + OVERHEAD_BYTES * register.0.len() + contents.sum::<usize>()
}

pub(super) fn tombstone_bytes(catalog: &Catalog) -> usize {
    let registers = catalog.section::<Replication>().registers.iter();
    let deleted = registers.filter(|(_, register)| register.has_tombstone());
    deleted.map(|(subject, register)| register_bytes(subject, register)).sum()
}

/// Checks that an entity or access key may be created.
///
/// # Errors
/// [`IamRefusal::LimitExceeded`] if the tombstones have `bytes_max` or more.
pub fn check_tombstones(catalog: &Catalog, bytes_max: usize) -> Result<(), IamRefusal> {
    if tombstone_bytes(catalog) < bytes_max {
        return Ok(());
    }
    Err(IamRefusal::LimitExceeded(format!(
        "Cannot exceed quota for DeletedEntityBytesPerAccount: {bytes_max}. Regions that share keys keep a record of \
         each deleted entity and access key. Reuse existing ones, or see docs/services/iam.md#limit-on-deletions"
    )))
}

/// Returns a log line once the tombstones have half of their limit. The line changes with every further 10 %.
pub fn tombstone_warning(catalog: &Catalog) -> Option<String> {
    let percent = tombstone_bytes(catalog).saturating_mul(10) / TOMBSTONE_BYTES_MAX * 10;
    (percent >= WARNING_PERCENT).then(|| {
        format!(
            "the records of deleted IAM entities and keys use {percent} % of their limit, at which no more can be \
             created: see docs/services/iam.md#limit-on-deletions"
        )
    })
}
